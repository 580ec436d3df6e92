//! The members' answers to one request, and what follows from them.

use super::Floor;
use super::election::Occasion;
use super::electorate::{Electorate, VoterSites};
use super::host::{
    HomeLeaseHost, HomeRequest, HomeResponse, Obstacle, Positions, Reply, Succession, TermStart,
};
use super::voter::answer_request;
use crate::ids::{Lsn, NodeId};
use crate::quorum::is_majority;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};

/// The answers of the voters that can be reached, this node's among them.
#[derive(Clone)]
pub(super) struct Answers {
    pub(super) of: BTreeMap<NodeId, HomeResponse>,
    pub(super) other_mode: Option<NodeId>,
    pub(super) voters: Vec<NodeId>,
    sites: VoterSites,
    /// A decision needs a quorum of each of these electorates.
    electorates: BTreeSet<Electorate>,
}

impl Answers {
    pub(super) async fn gather_answers(host: &impl HomeLeaseHost, request: HomeRequest) -> Answers {
        let voters = host.voters();
        let reachable = voters
            .iter()
            .filter(|voter| **voter == host.me() || host.is_reachable(**voter));
        let is_fence = matches!(request, HomeRequest::Fence | HomeRequest::Release);
        // A slow node still has its last commits and sequence values to contribute.
        let is_well = |voter: &&NodeId| {
            let health = host.health(**voter);
            **voter == host.me() || health.keeps_up() || is_fence && health.commits()
        };
        let has_changed = host.voter(|voter| voter.changed_in().is_some()) == Some(true);
        let needs_all = has_changed && request != HomeRequest::Release
            || !is_majority(reachable.clone().filter(is_well).count(), voters.len());
        let replies = join_all(reachable.filter(|it| needs_all || is_well(it)).map(
            |voter| async move {
                if *voter == host.me() {
                    (
                        *voter,
                        Reply::Answered(answer_request(host, *voter, request).await),
                    )
                } else {
                    (*voter, host.request(*voter, request).await)
                }
            },
        ));
        let (mut of, mut other_mode) = (BTreeMap::new(), None);
        for (voter, reply) in replies.await {
            match reply {
                Reply::Answered(answer) => drop(of.insert(voter, answer)),
                Reply::OtherMode => other_mode = Some(voter),
                Reply::Silent => {}
            }
        }
        let have_voted = of.values().filter(|it| it.term > 0);
        let mut electorates: BTreeSet<Electorate> = have_voted
            .flat_map(|it| it.earlier_electorates.iter().chain([&it.electorate]))
            .copied()
            .collect();
        if electorates.is_empty() {
            // No voter that answered has ever voted. They may all be new, while a home that they don't know of runs in its preferred site.
            let own_site = host.preferred_site().filter(|_| host.is_manual());
            electorates.extend(own_site.map(Electorate::Site));
            electorates.insert(Electorate::Mesh);
        }
        Answers {
            of,
            other_mode,
            sites: voters.iter().map(|it| (*it, host.site_of(*it))).collect(),
            voters,
            electorates,
        }
    }

    /// The same answers, for a decision that needs this electorate too.
    pub(super) fn with_electorate(&self, electorate: Electorate) -> Answers {
        let mut answers = self.clone();
        answers.electorates.insert(electorate);
        answers
    }

    /// Leaves the decision to this electorate alone.
    pub(super) fn limit_to(&mut self, electorate: Electorate) {
        self.electorates = [electorate].into();
    }

    /// For a forced election: requires a quorum of the candidate's `own` electorate only, and ignores the floors. So the election needs
    /// nothing that only the former home can provide.
    pub(super) fn overrule(&mut self, own: Electorate) {
        self.limit_to(own);
        for answer in self.of.values_mut() {
            (answer.floor, answer.is_newcomer) = (None, false);
        }
    }

    pub(super) fn require_majority(
        &self,
        counts: impl Fn(&HomeResponse) -> bool,
    ) -> Result<(), Obstacle> {
        let counts = |voter| self.of.get(&voter).is_some_and(&counts);
        // The home may or may not count each newcomer. A quorum that needs no newcomer is valid in either case.
        let has_had_home = self.of.values().any(|it| !it.is_newcomer);
        let mut sites = self.sites.clone();
        sites.retain(|voter, _| !(has_had_home && counts(*voter) && self.of[voter].is_newcomer));
        let mut electorates = self.electorates.iter().rev();
        let lacking = electorates.find(|it| !it.has_quorum(&sites, counts));
        match (self.other_mode, lacking) {
            (Some(member), _) => Err(Obstacle::OtherMode(member)),
            (None, Some(Electorate::Site(site))) => Err(Obstacle::NoQuorumIn(*site)),
            (None, Some(Electorate::Mesh)) => Err(Obstacle::NoMajority),
            (None, None) => Ok(()),
        }
    }

    /// After a change of `[writes]`, any server may have taken writes without the lease. So the first home after the change needs an answer
    /// from every server.
    pub(super) fn require_all_after_change(
        &self,
        host: &impl HomeLeaseHost,
        counts: impl Fn(NodeId) -> bool,
    ) -> Result<(), Obstacle> {
        let has_changed = self.of.values().any(|it| it.changed_in.is_some());
        let mut servers = self.voters.iter().filter(|it| !host.is_witness(**it));
        let missing = servers.find(|it| has_changed && !counts(**it));
        missing.map_or(Ok(()), |it| Err(Obstacle::Unfenced(*it)))
    }

    /// The answer of `voter`, if the answer includes the positions of its server.
    pub(super) fn fenced(&self, voter: NodeId) -> Option<&HomeResponse> {
        self.of.get(&voter).filter(|it| it.positions.is_some())
    }

    /// Has `voter` reported a position in its own WAL that covers all its commits?
    pub(super) fn has_own_position(&self, voter: NodeId) -> bool {
        let own = self
            .fenced(voter)
            .and_then(|it| it.positions.as_ref()?.get(&voter));
        own.is_some_and(|own| *own > Lsn(0))
    }

    /// What `node` must have applied before it takes writes.
    pub(super) fn needed_by(&self, node: NodeId) -> Result<Positions, Obstacle> {
        let needed = self.furthest_positions();
        let alone = needed
            .iter()
            .find(|(author, position)| **author != node && **position == Floor::ALONE);
        match alone {
            Some((author, _)) => Err(Obstacle::Alone(*author)),
            None => Ok(needed),
        }
    }

    pub(super) fn sequence_values(&self) -> Vec<String> {
        let answers = self.voters.iter().filter_map(|it| self.fenced(*it));
        answers.map(|answer| answer.sequences.clone()).collect()
    }

    /// Do the answers cover every server that may have used sequence values? That includes the `former` home, which is no longer a voter if
    /// it was removed.
    pub(super) fn succession(
        &self,
        host: &impl HomeLeaseHost,
        former: Option<NodeId>,
    ) -> Succession {
        let mut writers = self.voters.iter().chain(&former);
        if writers.all(|it| host.is_witness(*it) || self.fenced(*it).is_some()) {
            Succession::Complete
        } else {
            Succession::Incomplete
        }
    }

    pub(super) fn term_start(
        &self,
        host: &impl HomeLeaseHost,
        former: Option<NodeId>,
        occasion: Occasion,
    ) -> TermStart {
        let is_handed_over = matches!(occasion, Occasion::Released(_))
            && former.is_some_and(|it| self.fenced(it).is_some())
            && self.of.values().all(|it| it.changed_in.is_none());
        let writers: BTreeSet<&NodeId> = self.voters.iter().chain(&former).collect();
        let is_missing = |it: &&&NodeId| !host.is_witness(***it) && !self.has_own_position(***it);
        TermStart {
            values: self.sequence_values(),
            succession: if is_handed_over {
                Succession::Planned
            } else {
                self.succession(host, former)
            },
            missing: (occasion != Occasion::Forced)
                .then(|| writers.iter().filter(is_missing).count()),
        }
    }

    /// Would an election succeed if `home` contributed nothing to it?
    pub(super) fn can_elect_without(&self, home: NodeId) -> bool {
        let mut others = self.clone();
        others.of.remove(&home);
        others
            .require_majority(|answer| answer.positions.is_some())
            .is_ok()
            && self.of.values().all(|it| it.changed_in.is_none())
            && !others.floor().is_some_and(|floor| floor.is_alone())
            && !others.candidates().is_empty()
    }

    pub(super) fn highest_term(&self) -> u64 {
        self.of
            .values()
            .map(|answer| answer.term)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn floor(&self) -> Option<Floor> {
        self.of.values().filter_map(|answer| answer.floor).max()
    }

    /// The most that any of them has of each voter, and the floor. Its author's own fence replaces that.
    pub(super) fn furthest_positions(&self) -> Positions {
        let mut furthest = Positions::new();
        for (author, position) in self
            .of
            .values()
            .filter_map(HomeResponse::received_positions)
            .flatten()
        {
            let known = furthest.entry(author).or_default();
            *known = position.max(*known);
        }
        if let Some(floor) = self
            .floor()
            .filter(|floor| !self.has_own_position(floor.author))
        {
            let known = furthest.entry(floor.author).or_default();
            *known = floor.position.max(*known);
        }
        furthest.retain(|author, _| self.voters.contains(author));
        // Removing the former home must not end the wait for what is left of it in the spools.
        for (author, position) in self.of.values().flat_map(|it| &it.spooled) {
            let known = furthest.entry(*author).or_default();
            *known = (*position).max(*known);
        }
        furthest
    }

    /// A voter whose server is down, and of whose changes `node` has less than another member.
    pub(super) fn lost_author(&self, node: NodeId) -> Option<NodeId> {
        first_lacking_author(
            node,
            &self.of.get(&node)?.received_positions()?,
            &self.of_lost_authors(),
        )
    }

    fn of_lost_authors(&self) -> Positions {
        let mut furthest = self.furthest_positions();
        furthest.retain(|author, _| self.of.get(author).is_none_or(|it| it.positions.is_none()));
        furthest
    }

    pub(super) fn has_applied(&self, node: NodeId, needed: &Positions) -> bool {
        let applied = self.of.get(&node).and_then(|it| it.positions.as_ref());
        applied.is_some_and(|applied| first_lacking_author(node, applied, needed).is_none())
    }

    /// The nodes that could be the home, the best first.
    pub(super) fn candidates(&self) -> Vec<NodeId> {
        let can = |voter: &NodeId| {
            self.of
                .get(voter)
                .is_some_and(|it| it.able && it.positions.is_some())
        };
        let mut candidates: Vec<NodeId> = self.voters.iter().copied().filter(can).collect();
        let lost = self.of_lost_authors();
        candidates.sort_by_key(|it| {
            (
                self.needed_by(*it).is_err(),
                self.lost_author(*it).is_some(),
                !self.has_applied(*it, &lost),
            )
        });
        candidates
    }

    /// The node that `home` hands over to when it retires.
    pub(super) fn successor_of(&self, home: NodeId) -> Option<NodeId> {
        self.candidates().into_iter().find(|it| *it != home)
    }
}

pub(super) fn first_lacking_author(
    node: NodeId,
    has: &Positions,
    needed: &Positions,
) -> Option<NodeId> {
    let mut others = needed.iter().filter(|(author, _)| **author != node);
    let behind =
        others.find(|(author, position)| has.get(author).copied().unwrap_or_default() < **position);
    behind.map(|(author, _)| *author)
}
