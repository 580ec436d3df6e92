//! One node's state for one home, and the step that updates it.

use super::balancers::{Answer, BalancerLog};
use super::bid::Bid;
use super::closing::Closing;
use super::members::{HomeInputs, HomeMember};
use super::message::{Acknowledgement, HomeKey, HomeView, Standing, Tenure};
use super::route::Route;
use crate::ids::NodeId;
use crate::time::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What a node keeps of a home across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredHome {
    pub(super) latest: Option<Tenure>,
    /// See [`HomeView::is_unfenced`].
    pub(super) is_unfenced: bool,
    /// May this node lack commits that the home made while it was away?
    pub(super) is_behind: bool,
}

/// Why this node doesn't take a home over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HomeObstacle {
    /// This member's server doesn't answer, and may have commits that this node has missed.
    Silent(NodeId),
    /// This node has yet to apply changes of this member.
    Behind(NodeId),
    /// This member has yet to end the sessions of the home's applications.
    Open(NodeId),
}

/// An operator's wish that this node takes a home over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Move,
    /// Take the home over even if this node lacks commits.
    Force,
}

#[derive(Debug)]
pub(super) struct Home {
    pub key: HomeKey,
    pub stored: StoredHome,
    pub started_at: Mono,
    /// When any node last said yes, as far as this one can tell.
    pub served_at: Mono,
    /// The tenure in which this node says yes.
    pub serving: Option<Tenure>,
    pub bid: Option<Bid>,
    pub closing: Option<Closing>,
    pub request: Option<Request>,
    pub quorum_since: Option<Mono>,
    hears_holder: bool,
    /// `holder_ran_at` is when the holder's server was last known to run. `holder_heard_at` is when this node last heard the holder's
    /// agent.
    holder_ran_at: Option<Mono>,
    holder_heard_at: Mono,
    pub has_heard_all: bool,
    pub acknowledgement: Option<Acknowledgement>,
    /// The last bid for which this node has closed.
    pub closed_for: Option<Tenure>,
    pub highest_term: u64,
    behind_since: Mono,
    pub occasion_since: Option<Mono>,
    /// The members that this node must catch up with.
    pub followed: BTreeSet<NodeId>,
    pub obstacle: Option<HomeObstacle>,
    pub route: Route,
    /// Is this node the holder, while it hears no majority of the members and at least one server is silent?
    pub is_isolated: bool,
}

impl Home {
    pub fn new(key: HomeKey, stored: StoredHome, now: Mono) -> Home {
        Home {
            key,
            stored,
            started_at: now,
            served_at: now,
            serving: None,
            bid: None,
            closing: None,
            request: None,
            quorum_since: None,
            hears_holder: false,
            holder_ran_at: None,
            holder_heard_at: now,
            has_heard_all: false,
            acknowledgement: None,
            closed_for: None,
            highest_term: 0,
            behind_since: now,
            occasion_since: None,
            followed: BTreeSet::new(),
            obstacle: None,
            route: Route::Refuse(Answer::Avoid),
            is_isolated: false,
        }
    }

    pub fn step(&mut self, inputs: &HomeInputs<'_>, log: &mut BalancerLog) {
        (self.followed, self.obstacle) = (BTreeSet::new(), None);
        self.learn(inputs);
        self.track_holder(inputs);
        if self.must_stop(inputs) {
            self.serving = None;
        }
        self.continue_bid(inputs, log);
        if self.bid.is_none() {
            self.consider_bid(inputs, log);
        }
        self.make_way(inputs, log);
        self.route = self.choose_route(inputs, log);
        self.stored.is_unfenced |=
            self.route == Route::LastResort && log.may_have_sessions(&self.key);
        if self.serving.is_some() || self.server(inputs).is_some() {
            self.served_at = inputs.now.mono;
        }
    }

    pub fn view(&self, inputs: &HomeInputs<'_>) -> HomeView {
        HomeView {
            is_enforced: inputs.standing == Standing::Enforced,
            latest: self.stored.latest,
            bid: self.bid.map(|it| it.tenure),
            acknowledgement: self.acknowledgement,
            is_serving: self.serving.is_some(),
            is_unfenced: self.stored.is_unfenced,
            hears_holder: self.holder(inputs).is_some_and(|it| it.is_heard),
            is_holder_serving: self.holder(inputs).is_some_and(|it| self.is_served_by(it)),
        }
    }

    /// Is a hand-over in a phase that advances with time or with probes, so that no message will trigger the next step?
    pub fn is_in_motion(&self) -> bool {
        let is_refusing = matches!(self.closing, Some(Closing::Refusing { .. }));
        self.bid.is_some() || self.occasion_since.is_some() || is_refusing
    }

    /// The node that says yes now, as far as this one can tell.
    pub fn server(&self, inputs: &HomeInputs<'_>) -> Option<NodeId> {
        let is_served = match self.holder(inputs) {
            Some(holder) => {
                self.is_served_by(holder) || self.second_hand(inputs).any(|it| it.is_holder_serving)
            }
            None => self.is_holder(inputs) && self.serving.is_some(),
        };
        let holder = self.stored.latest.map(|it| it.node);
        holder.filter(|_| is_served && !self.lacks_majority(inputs))
    }

    /// The holder, if it is another member.
    pub fn holder<'a>(&self, inputs: &'a HomeInputs<'_>) -> Option<&'a HomeMember<'a>> {
        inputs.other(self.stored.latest?.node)
    }

    pub fn is_holder(&self, inputs: &HomeInputs<'_>) -> bool {
        self.stored.latest.map(|it| it.node) == Some(inputs.me.node)
    }

    pub fn is_served_by(&self, member: &HomeMember<'_>) -> bool {
        member.is_heard && member.view(&self.key).is_serving
    }

    /// The views of the members that hear the holder, if this node doesn't.
    pub fn second_hand(&self, inputs: &HomeInputs<'_>) -> impl Iterator<Item = HomeView> {
        let is_silent = self.holder(inputs).is_some_and(|it| !it.is_heard);
        let views = inputs.heard().map(|it| it.view(&self.key));
        views.filter(move |it| is_silent && it.hears_holder && it.latest == self.stored.latest)
    }

    /// The highest bid of another member, unless a tenure has overtaken it.
    pub fn rival_bid(&self, inputs: &HomeInputs<'_>) -> Option<Tenure> {
        let bids = inputs.heard().filter_map(|it| it.view(&self.key).bid);
        bids.max().filter(|it| Some(*it) > self.stored.latest)
    }

    /// The members that may have written for this home after this node's last fence.
    pub fn rivals<'a>(
        &self,
        inputs: &'a HomeInputs<'_>,
    ) -> impl Iterator<Item = &'a HomeMember<'a>> {
        inputs.heard_servers().filter(|member| {
            let view = member.view(&self.key);
            view.is_unfenced && view.acknowledgement.map(|it| it.bid) != self.serving
        })
    }

    pub fn lacks_majority(&self, inputs: &HomeInputs<'_>) -> bool {
        self.key == HomeKey::Mesh && !inputs.has_quorum(|_| true)
    }

    pub fn is_eligible(&self, inputs: &HomeInputs<'_>) -> bool {
        inputs.standing == Standing::Able && !self.lacks_majority(inputs)
    }

    fn learn(&mut self, inputs: &HomeInputs<'_>) {
        let (key, now) = (&self.key, inputs.now.mono);
        let known = inputs.others.iter().filter_map(|it| it.view(key).latest);
        let announced = inputs.everyone().filter_map(|it| it.announced(key));
        let latest = known.chain(announced).max();
        if latest > self.stored.latest {
            let before = std::mem::replace(&mut self.stored.latest, latest);
            if self.is_holder(inputs) {
                self.stored.is_unfenced = true;
            } else if before.map(|it| it.node) != latest.map(|it| it.node) {
                self.fall_behind(now);
            }
        }
        let tenures = self.stored.latest.into_iter().chain(self.rival_bid(inputs));
        self.highest_term = tenures.map(|it| it.term).fold(self.highest_term, u64::max);
        let has_quorum = match &self.key {
            HomeKey::Mesh => inputs.has_quorum(|_| true),
            key @ HomeKey::Site(_) => inputs.has_quorum(|it| it.is_preferred(key)),
        };
        self.quorum_since = has_quorum.then(|| self.quorum_since.unwrap_or(now));
        self.has_heard_all |= inputs.hears_all_servers();
        self.is_isolated =
            self.is_holder(inputs) && !inputs.hears_all_servers() && !inputs.hears_most(|_| true);
    }

    fn fall_behind(&mut self, now: Mono) {
        (self.stored.is_behind, self.behind_since) = (true, now);
    }

    /// Updates `is_behind`. If the holder may have written while this node was down or out of reach, this node is behind until it has
    /// caught up once.
    fn track_holder(&mut self, inputs: &HomeInputs<'_>) {
        let Some(holder) = self.holder(inputs).filter(|_| inputs.me.site.is_some()) else {
            return;
        };
        let has_returned = holder.is_heard && !self.hears_holder;
        self.hears_holder = holder.is_heard;
        let (now, pace) = (inputs.now.mono, inputs.pace);
        self.holder_ran_at = holder.has_server().then_some(now).or(self.holder_ran_at);
        self.holder_heard_at = if holder.is_heard {
            now
        } else {
            self.holder_heard_at
        };
        // Has the holder's server run while the local server was down? Each agent notices a little late that a server has stopped, so the
        // order of two stops is uncertain, and a recent sign of life counts too.
        let has_outlived = inputs.standing == Standing::Down
            && self
                .holder_ran_at
                .is_some_and(|at| now.since(at) <= pace.answer_age_max);
        // Does the holder serve although this node can't hear it? The members notice a failure at slightly different times. If another
        // member still hears the holder after that margin, only the link to this node has failed.
        let serves_unheard = now.since(self.holder_heard_at) > pace.silent_max + pace.ping_period
            && self.second_hand(inputs).any(|it| it.is_holder_serving);
        if has_returned || has_outlived || serves_unheard {
            self.fall_behind(now);
        } else if holder.caught_up.with_server >= Some(self.behind_since) {
            self.stored.is_behind = false;
        }
        if self.stored.is_behind && holder.has_server() && inputs.standing.can_serve() {
            self.followed.insert(holder.node);
        }
    }
}
