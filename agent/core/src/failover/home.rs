//! Chooses the *home* of the mesh or of a site: the node for applications that write to one node at a time.
//!
//! There is no election. The highest claim among the records counts. While its node is well it stays,
//! whoever else comes or returns. When that node can't serve any more, the first other member that can
//! makes a higher claim. A member that sees no majority claims nothing, and doesn't call itself the home:
//! so the two sides of a partition come to one home. The others take over only when the old home must have
//! noticed the partition.
//!
//! Must not know how records travel, nor how members find out who answers.

use crate::ids::{NodeId, Ordinal};
use crate::quorum::is_majority;
use crate::time::Mono;
use std::cmp::Reverse;
use std::time::Duration;

/// How long the server of the home may be down while its agent answers: the crash of a server is over within a
/// second or two.
pub const SERVER_DOWN_MAX: Duration = Duration::from_secs(2);

/// How much longer each further candidate waits than the one before it, in case that one doesn't see
/// what it should do.
const STAGGER: Duration = Duration::from_secs(2);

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

    /// How long a node must have seen the majority before it takes over from a silent home. Who has just come from
    /// the other side of a partition hasn't seen the home for long, but the home itself may have lost the majority
    /// only now, and not know yet.
    #[must_use]
    pub fn majority_min(&self) -> Duration {
        (self.answer_age_max + self.silent_max) * 2
    }
}

/// Can applications write to a member?
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writable {
    /// Yes.
    Able,
    /// It answers, and says that they should go elsewhere: it leaves, or is about to restart.
    Retires,
    /// It doesn't answer, or its server doesn't.
    Silent,
}

/// One member of the mesh or of the site, as the deciding node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HomeCandidate {
    /// The node's ID.
    pub node: NodeId,
    /// The ordinal: the lowest comes first.
    pub ordinal: Option<Ordinal>,
    /// Does its agent answer?
    pub reachable: bool,
    /// Can applications write there?
    pub writable: Writable,
    /// The claim; 0: none.
    pub claim: u64,
}

impl HomeCandidate {
    fn rank(&self) -> (u16, NodeId) {
        (self.ordinal.map_or(u16::MAX, |o| o.0), self.node)
    }
}

/// The state between two decisions. A restart of the agent restarts the wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HomeVacancy {
    /// The claim whose holder is absent, and since when.
    since: Option<(u64, Mono)>,
    /// Since when this node has seen the majority.
    majority_since: Option<Mono>,
}

impl HomeVacancy {
    /// Does this node wait for its turn to take over? Then it has to decide again soon.
    #[must_use]
    pub fn awaits_turn(&self) -> bool {
        self.since.is_some()
    }
}

/// The decision about the home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HomeVerdict {
    /// The home; `None` while there is none, or this node can't tell because it sees no majority.
    pub home: Option<NodeId>,
    /// This node's claim from now on.
    pub claim: u64,
}

/// Decides for the members of a mesh or of a site, this node (`me`) among them.
#[must_use]
pub fn decide_home(
    now: Mono,
    me: NodeId,
    members: &[HomeCandidate],
    pace: &HomePace,
    vacancy: &mut HomeVacancy,
) -> HomeVerdict {
    let own = members.iter().find(|member| member.node == me);
    let claim = own.map_or(0, |own| own.claim);
    let nobody = HomeVerdict { home: None, claim };
    let Some(own) = own.filter(|_| sees_majority(members)) else {
        *vacancy = HomeVacancy::default();
        return nobody;
    };
    let majority_since = *vacancy.majority_since.get_or_insert(now);
    let holder = claim_holder(members);
    if let Some(holder) = holder.filter(|holder| holder.writable == Writable::Able) {
        vacancy.since = None;
        return HomeVerdict {
            home: Some(holder.node),
            claim,
        };
    }
    let highest = holder.map_or(0, |holder| holder.claim);
    // A newer claim that fails as well begins a new wait.
    let since = match vacancy.since {
        Some((of, since)) if of == highest => since,
        Some(_) | None => now,
    };
    vacancy.since = Some((highest, since));
    let silent = holder.is_some_and(|holder| holder.writable == Writable::Silent);
    let newcomer = silent && now.since(majority_since) < pace.majority_min();
    let waits = now.since(since) < takeover_delay(own, members, holder, pace);
    if own.writable != Writable::Able || newcomer || waits {
        return nobody;
    }
    vacancy.since = None;
    HomeVerdict {
        home: Some(me),
        claim: highest.saturating_add(1),
    }
}

/// The member with the highest claim, even if it is unreachable. Two that claimed at the same moment have the same one:
/// the first of them counts.
fn claim_holder(members: &[HomeCandidate]) -> Option<&HomeCandidate> {
    let claimed = members.iter().filter(|member| member.claim > 0);
    claimed.max_by_key(|member| (member.claim, Reverse(member.rank())))
}

/// More than half of the members answer; or exactly half, and the first of all is among them, so that one
/// of two nodes can go on alone.
fn sees_majority(members: &[HomeCandidate]) -> bool {
    let seen = members.iter().filter(|member| member.reachable).count();
    let first = members.iter().min_by_key(|member| member.rank());
    let with_first = first.is_some_and(|first| first.reachable);
    is_majority(seen, members.len()) || (2 * seen == members.len() && with_first)
}

/// How long this node waits before it takes over.
fn takeover_delay(
    own: &HomeCandidate,
    members: &[HomeCandidate],
    holder: Option<&HomeCandidate>,
    pace: &HomePace,
) -> Duration {
    let before = members.iter().filter(|member| {
        member.reachable && member.writable == Writable::Able && member.rank() < own.rank()
    });
    let before = u32::try_from(before.count()).unwrap_or(u32::MAX);
    let first = match holder {
        Some(holder) if holder.writable == Writable::Retires => Duration::ZERO,
        Some(holder) if holder.reachable => SERVER_DOWN_MAX,
        Some(_) | None => pace.silent_max,
    };
    first.saturating_add(STAGGER.saturating_mul(before))
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn node(n: u16) -> NodeId {
        NodeId(Uuid::from_u128(u128::from(n)))
    }

    /// Members 1, 2, 3, ... in this standing, with these claims.
    fn members(all: &[(Writable, u64)]) -> Vec<HomeCandidate> {
        let member = |(number, (writable, claim)): (u16, &(Writable, u64))| HomeCandidate {
            node: node(number),
            ordinal: Some(Ordinal(number)),
            reachable: *writable != Writable::Silent,
            writable: *writable,
            claim: *claim,
        };
        (1..).zip(all).map(member).collect()
    }

    /// What a node comes to that sees the same members for some seconds, and after how many.
    fn after(me: u16, all: &[(Writable, u64)], seconds: u64) -> HomeVerdict {
        // It has been there for a minute.
        let mut vacancy = HomeVacancy {
            since: None,
            majority_since: Some(Mono(0)),
        };
        let members = members(all);
        let at = |s| Mono((60 + s) * 1_000);
        let turns = (0..=seconds)
            .map(|s| decide_home(at(s), node(me), &members, &HomePace::FAST, &mut vacancy));
        turns.last().unwrap()
    }

    use Writable::{Able, Retires, Silent};

    #[test]
    fn a_home_that_is_well_stays_whoever_comes_back() {
        let all = [(Able, 1), (Able, 2), (Able, 0)];
        for me in 1..=3 {
            assert_eq!(after(me, &all, 60).home, Some(node(2)));
        }
        assert_eq!(after(1, &all, 60).claim, 1, "nobody claims anew");
    }

    #[test]
    fn the_first_that_is_able_takes_over_from_a_silent_one() {
        let all = [(Silent, 4), (Able, 2), (Able, 0)];
        let nobody = HomeVerdict {
            home: None,
            claim: 2,
        };
        assert_eq!(after(2, &all, 0), nobody);
        let taken = HomeVerdict {
            home: Some(node(2)),
            claim: 5,
        };
        assert_eq!(after(2, &all, 1), taken);
        assert_eq!(
            after(3, &all, 2).home,
            None,
            "the third leaves it to the second"
        );
        assert_eq!(after(3, &all, 3).home, Some(node(3)), "unless it doesn't");
    }

    #[test]
    fn a_server_that_has_crashed_has_two_seconds() {
        let mut all = members(&[(Silent, 4), (Able, 2), (Able, 0)]);
        all[0].reachable = true;
        let mut vacancy = HomeVacancy {
            since: None,
            majority_since: Some(Mono(0)),
        };
        let mut home = |s: u64| {
            let now = Mono((60 + s) * 1_000);
            decide_home(now, node(2), &all, &HomePace::FAST, &mut vacancy).home
        };
        assert_eq!((0..60).find(|s| home(*s).is_some()), Some(2));
    }

    #[test]
    fn a_newcomer_does_not_take_over_at_once() {
        let members = members(&[(Silent, 4), (Able, 0), (Able, 0)]);
        let mut vacancy = HomeVacancy::default();
        let mut home = |s: u64| {
            let now = Mono(s * 100);
            decide_home(now, node(2), &members, &HomePace::FAST, &mut vacancy).home
        };
        let first = (0..600).find(|s| home(*s).is_some());
        assert_eq!(first, Some(32));
    }

    #[test]
    fn one_that_retires_is_followed_at_once() {
        let all = [(Retires, 1), (Able, 0), (Able, 0)];
        assert_eq!(after(2, &all, 0).home, Some(node(2)));
        assert_eq!(after(3, &all, 0).home, None);
        assert_eq!(
            after(1, &all, 0).home,
            None,
            "it is no home any more itself"
        );
    }

    #[test]
    fn without_a_majority_nobody_is_home() {
        assert_eq!(
            after(1, &[(Able, 1), (Silent, 0), (Silent, 0)], 60).home,
            None
        );
        let half = [(Able, 0), (Silent, 3)];
        assert_eq!(after(1, &half, 1).home, Some(node(1)), "the first of two");
        let other_half = [(Silent, 3), (Able, 4)];
        assert_eq!(after(2, &other_half, 60).home, None, "the second of two");
    }

    #[test]
    fn of_two_equal_claims_the_first_counts() {
        let all = [(Able, 0), (Able, 7), (Able, 7)];
        for me in 1..=3 {
            assert_eq!(after(me, &all, 9).home, Some(node(2)));
        }
    }

    #[test]
    fn nobody_that_is_unable_takes_over() {
        let all = [(Silent, 1), (Retires, 0), (Able, 0)];
        assert_eq!(after(2, &all, 60).home, None);
        assert_eq!(after(3, &all, 1).home, Some(node(3)));
    }
}
