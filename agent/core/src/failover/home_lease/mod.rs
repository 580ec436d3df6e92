//! The home as the only writer (`writes.mode = "home"`): a lease that a majority renews on the home's server. See
//! `docs/design/home-lease.md`.
//!
//! Every agent runs [`maintain_lease`], runs [`renew_grant`] for its current vote, and gives members' requests to [`answer_request`].

mod change;
mod election;
mod floor;
mod host;
mod keeper;
mod voter;

pub use change::{Release, catch_up_for_release, close_own_term};
pub use floor::{Commits, Floor, FloorKeeper};
pub use host::{
    HomeLeaseHost, HomeLeaseView, HomeRequest, HomeResponse, Obstacle, Phase, Positions, Readiness,
    Renewal, Reply, ServerLease, Succession,
};
pub use keeper::{maintain_lease, move_home};
pub use voter::{Vote, Voter, answer_request, extend_for_restart, renew_grant};

use std::time::Duration;

/// How long a lease lasts. It depends on how long messages need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeasePace {
    /// The interval between two renewals.
    pub period: Duration,
    /// How long one renewal lasts.
    pub length: Duration,
}

impl LeasePace {
    /// Within a site.
    pub const LAN: LeasePace = LeasePace {
        period: Duration::from_millis(250),
        length: Duration::from_secs(2),
    };

    /// The timing between sites.
    pub const WAN: LeasePace = LeasePace {
        period: Duration::from_secs(1),
        length: Duration::from_secs(6),
    };
}

/// The last renewal of an agent that stops: it covers the agent's restart.
pub const RESTART_LEASE: Duration = Duration::from_secs(10);

/// The interval between two attempts at what should succeed in a moment.
const RETRY: Duration = Duration::from_millis(10);

/// How long the server stays in a phase that the agent should leave soon.
const PHASE_MAX: Duration = Duration::from_secs(5);
