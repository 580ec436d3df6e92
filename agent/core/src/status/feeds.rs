//! Derives from the report how long a consumer of a logical slot waits: see `docs/design/feeds.md`.

use super::{MemberReport, StatusReport};
use crate::cluster::reachability::Reach;
use crate::cluster::state::NodeState;

/// How many other servers must have received a transaction before a consumer gets it. Together with this server they form a majority of the
/// servers. While witnesses complete a majority of the members, the servers that are up suffice.
#[must_use]
pub fn required_copies(report: &StatusReport) -> u16 {
    let has_joined = |it: &&MemberReport| {
        let joining = [
            NodeState::Enrolling,
            NodeState::WaitingForClock,
            NodeState::Joining,
            NodeState::Left,
        ];
        it.state.is_none_or(|state| !joining.contains(&state))
    };
    let is_up = |it: &&MemberReport| !it.local && it.reach != Reach::Down;
    let servers = report.members.iter().filter(has_joined);
    let ready = servers
        .clone()
        .filter(is_up)
        .filter(|it| it.state == Some(NodeState::Ready));
    let witnesses = report.witnesses.iter();
    count_copies(
        [servers.count(), witnesses.len()],
        [ready.count(), witnesses.filter(is_up).count()],
    )
}

fn count_copies([servers, witnesses]: [usize; 2], [peers_up, witnesses_up]: [usize; 2]) -> u16 {
    let has_majority = 2 * (1 + peers_up + witnesses_up) > servers + witnesses;
    let copies = (servers / 2).min(if has_majority { peers_up } else { servers });
    u16::try_from(copies).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_waits_for_a_majority_of_the_servers_unless_witnesses_complete_one() {
        for (all, up, copies) in [
            ([1, 0], [0, 0], 0),
            ([2, 0], [0, 0], 1),
            ([2, 1], [1, 1], 1),
            ([2, 1], [0, 1], 0),
            ([2, 1], [0, 0], 1),
            ([3, 0], [1, 0], 1),
            ([3, 0], [0, 0], 1),
            ([4, 1], [3, 1], 2),
            ([4, 1], [1, 1], 1),
            ([4, 1], [1, 0], 2),
        ] {
            assert_eq!(count_copies(all, up), copies, "{up:?} of {all:?}");
        }
    }
}
