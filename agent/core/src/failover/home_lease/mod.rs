//! An enforced home: a lease that a majority renews on the home's server. See `docs/design/home-lease.md`. The mesh and each site can
//! have one, and each runs this protocol by itself.
//!
//! Every agent runs [`maintain_lease`], runs [`renew_grant`] for its current vote, and gives members' requests to [`answer_request`].

mod answers;
mod change;
mod election;
mod electorate;
mod floor;
mod hand_over;
mod host;
mod keeper;
mod pace;
mod voter;

pub use change::{Release, catch_up_for_release, close_own_term};
pub use electorate::{Electorate, SiteId, survives_any_site};
pub use floor::{Commits, Floor, keep_floors};
pub use hand_over::await_successor_backlog;
pub use host::{
    HomeLeaseHost, HomeLeaseView, HomeRequest, HomeResponse, Obstacle, Phase, Positions, Readiness,
    Renewal, Reply, ServerLease, Succession, TermStart,
};
pub use keeper::{force_election, maintain_lease, move_home};
pub use pace::{LeasePace, RoundTrips};
pub use voter::{StoredVote, Vote, Voter, answer_request, extend_for_restart, renew_grant};

use std::time::Duration;

/// The last renewal of an agent that stops: it covers the agent's restart.
pub const RESTART_LEASE: Duration = Duration::from_secs(10);

/// The interval between two attempts at what should succeed in a moment.
const RETRY: Duration = Duration::from_millis(10);

/// How long the server stays in a phase that the agent should leave soon.
const PHASE_MAX: Duration = Duration::from_secs(5);
