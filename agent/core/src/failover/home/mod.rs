//! The homes that no lease enforces: that of the mesh, and one for each site. `docs/design/hand-over.md` has the protocol.
//!
//! A node takes a home over in three steps. It bids for the home. All members then turn that home's load balancers away, and end their
//! sessions. Finally it applies what those sessions have written, and only then does it say yes.
//!
//! Must not know how messages travel, how sessions are ended, or how positions are compared.

mod balancers;
mod bid;
mod closing;
mod keeper;
mod members;
mod message;
mod route;
mod state;
mod takeover;

pub use balancers::{Answer, Probe};
pub use closing::SessionsToEnd;
pub use keeper::{HomeKeeper, StoredHomes};
pub use members::{CaughtUp, HomeInputs, HomeMember};
pub use message::{Acknowledgement, HomeKey, HomeMessage, HomeView, Standing, Tenure};
pub use state::HomeObstacle;

use std::time::Duration;

/// How long the others wait for a home whose agent starts, or applies new settings.
pub const AGENT_START_MAX: Duration = Duration::from_secs(10);

/// How fast the home moves. It depends on how long messages need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HomePace {
    /// The interval between two questions to each member.
    pub ping_period: Duration,
    /// A member whose last answer is older doesn't answer.
    pub answer_age_max: Duration,
    /// How long the others leave a home that doesn't answer: it has to notice that it has lost the majority.
    pub silent_max: Duration,
}

impl HomePace {
    /// The pace for load balancers in the site of all nodes.
    pub const FAST: HomePace = HomePace {
        ping_period: Duration::from_millis(200),
        answer_age_max: Duration::from_millis(1000),
        silent_max: Duration::from_millis(600),
    };

    /// The pace between sites, where messages may have to be repeated, and where no load balancer asks.
    pub const SLOW: HomePace = HomePace {
        ping_period: Duration::from_millis(1000),
        answer_age_max: Duration::from_millis(4000),
        silent_max: Duration::from_millis(2000),
    };

    /// How long a node must have seen the majority, or a load balancer, before a member's silence counts. When a partition heals, the
    /// connections return one by one, and a member that is still silent may be healthy.
    #[must_use]
    pub fn majority_min(&self) -> Duration {
        (self.answer_age_max + self.silent_max) * 2
    }
}
