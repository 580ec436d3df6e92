//! Takes a home over: catches up, bids for it, and waits for the fence.

use super::balancers::BalancerLog;
use super::members::{HomeInputs, HomeMember};
use super::message::{Acknowledgement, Standing, Tenure};
use super::state::{Home, HomeObstacle, Request};
use crate::time::Mono;
use std::time::Duration;

/// How long a bid waits at the fence for the last commits, which may wait for a lock, for example. After this time the bid is dropped
/// if the holder is healthy, and the holder resumes.
const FENCE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub(super) struct Bid {
    pub tenure: Tenure,
    /// The time at which all members had closed, that is, had ended the sessions of the home's balancers.
    closed_at: Option<Mono>,
    /// Has the holder answered during this bid?
    has_heard_holder: bool,
}

impl Home {
    /// The members whose commits a bid needs.
    fn writers<'a>(&self, inputs: &'a HomeInputs<'_>) -> impl Iterator<Item = &'a HomeMember<'a>> {
        let has_written = |it: &&HomeMember<'_>| it.view(&self.key).is_unfenced;
        let is_forced = self.request == Some(Request::Force);
        let silent_holder = self.holder(inputs).filter(|it| !it.is_heard);
        let writers = inputs
            .heard_servers()
            .filter(has_written)
            .chain(silent_holder);
        writers.filter(move |_| !is_forced)
    }

    /// Bids for the home if there is an occasion and this node has caught up. Applications keep their old home while this node applies its
    /// backlog.
    pub fn consider_bid(&mut self, inputs: &HomeInputs<'_>, log: &BalancerLog) {
        let occasion = self.find_occasion(inputs, log).unwrap_or_else(|obstacle| {
            self.obstacle = Some(obstacle);
            None
        });
        let Some(occasion) = occasion else {
            self.occasion_since = None;
            return;
        };
        let now = inputs.now.mono;
        let since = *self.occasion_since.get_or_insert(now);
        let needed = occasion.needs_commits_until(since, now);
        let writers: Vec<_> = self.writers(inputs).collect();
        self.followed.extend(writers.iter().map(|it| it.node));
        let ahead = writers.iter().find(|it| !it.is_applied_as_of(needed));
        self.obstacle = ahead.map(|it| HomeObstacle::Behind(it.node));
        if ahead.is_none() && now.since(since) >= occasion.delay {
            self.highest_term = self.highest_term.saturating_add(1);
            let tenure = Tenure {
                term: self.highest_term,
                ordinal: inputs.me.ordinal,
                node: inputs.me.node,
            };
            self.occasion_since = None;
            self.bid = Some(Bid {
                tenure,
                closed_at: None,
                has_heard_holder: self.holder(inputs).is_some_and(|it| it.is_heard),
            });
        }
    }

    pub fn continue_bid(&mut self, inputs: &HomeInputs<'_>, log: &mut BalancerLog) {
        let is_beaten = self.rival_bid(inputs).max(self.stored.latest);
        let hears_holder = self.holder(inputs).map(|it| it.is_heard);
        // The bid is dropped in two cases. If other members still hear a silent holder, the holder has not failed, so this node needs a
        // fence that it can't get. If the holder falls silent during the bid, this node may be the one that is cut off, so it must check
        // again whether it has an occasion to bid.
        let is_out_of_reach = |it: &Bid| {
            let has_fallen_silent = it.has_heard_holder && hears_holder == Some(false);
            (has_fallen_silent || self.second_hand(inputs).next().is_some())
                && self.request != Some(Request::Force)
        };
        let is_valid = |it: &Bid| {
            Some(it.tenure) > is_beaten && self.is_eligible(inputs) && !is_out_of_reach(it)
        };
        let Some(mut bid) = self.bid.filter(is_valid) else {
            self.bid = None;
            return;
        };
        bid.has_heard_holder |= hears_holder == Some(true);
        let writers: Vec<_> = self.writers(inputs).filter(|it| it.is_heard).collect();
        self.followed.extend(writers.iter().map(|it| it.node));
        let closed = Some(Acknowledgement {
            bid: bid.tenure,
            is_closed: true,
        });
        let mut members = inputs.heard_servers();
        if let Some(open) = members.find(|it| it.view(&self.key).acknowledgement != closed) {
            self.obstacle = Some(HomeObstacle::Open(open.node));
            bid.closed_at = None;
            self.bid = Some(bid);
            return;
        }
        let now = inputs.now.mono;
        // Times are whole milliseconds. A WAL position that was read in the current millisecond may be older than the fence, so the fence
        // counts from the next millisecond.
        let closed_at = *bid.closed_at.get_or_insert(Mono(now.0 + 1));
        let Some(ahead) = writers.iter().find(|it| !it.is_applied_as_of(closed_at)) else {
            return self.begin_tenure(bid.tenure, inputs, log);
        };
        self.obstacle = Some(HomeObstacle::Behind(ahead.node));
        let can_resume = |it: &HomeMember<'_>| it.has_server() && it.standing() == Standing::Able;
        let gives_up =
            now.since(closed_at) > FENCE_MAX && self.holder(inputs).is_some_and(can_resume);
        self.bid = (!gives_up).then_some(bid);
    }

    fn begin_tenure(&mut self, tenure: Tenure, inputs: &HomeInputs<'_>, log: &mut BalancerLog) {
        (self.serving, self.stored.latest) = (Some(tenure), Some(tenure));
        (self.bid, self.closing, self.request) = (None, None, None);
        (self.stored.is_unfenced, self.stored.is_behind) = (true, false);
        for (_, balancer) in log.of_mut(&self.key) {
            if balancer.is_asking(inputs.now.mono) {
                (balancer.is_admitted, balancer.has_returned) = (true, false);
            }
        }
    }
}
