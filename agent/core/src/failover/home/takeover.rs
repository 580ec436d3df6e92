//! Decides whether it is this node's turn to bid for a home.

use super::AGENT_START_MAX;
use super::balancers::BalancerLog;
use super::members::{HomeInputs, HomeMember};
use super::message::{HomeKey, Standing};
use super::state::{Home, HomeObstacle, Request};
use crate::time::Mono;
use std::time::Duration;

/// How long the server of the home may be down while its agent answers: the crash of a server is over within a second or two.
const SERVER_DOWN_MAX: Duration = Duration::from_secs(2);

/// How much longer each candidate waits than the previous candidate. A later candidate bids in case an earlier one doesn't notice that it
/// should.
const STAGGER: Duration = Duration::from_secs(2);

/// A node takes the home from a healthy holder only when it lags by less than this. The lag adds to the pause in writes.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Why this node bids for a home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Occasion {
    /// How long the occasion must last before this node bids.
    pub delay: Duration,
    /// Can the bid wait until this node has nearly caught up, because the applications have a home meanwhile?
    pub can_wait: bool,
}

impl Occasion {
    fn after(delay: Duration) -> Occasion {
        Occasion {
            delay,
            can_wait: false,
        }
    }

    /// The time up to which this node must have the other writers' commits before it bids.
    pub fn needs_commits_until(self, since: Mono, now: Mono) -> Mono {
        let recently = Mono(now.0.saturating_sub(LAG_MAX.as_millis() as u64));
        if self.can_wait {
            since.max(recently)
        } else {
            since
        }
    }
}

impl Home {
    /// Finds this node's reason to bid for the home.
    ///
    /// Returns `None` if another node serves the home, or should serve it. Returns an error if this node would bid for the home, but may lack
    /// commits.
    pub(super) fn find_occasion(
        &self,
        inputs: &HomeInputs<'_>,
        log: &BalancerLog,
    ) -> Result<Option<Occasion>, HomeObstacle> {
        let is_enforced = inputs.heard().any(|it| it.standing() == Standing::Enforced);
        if !self.is_eligible(inputs) || is_enforced || self.rival_bid(inputs).is_some() {
            return Ok(None);
        }
        if self.request == Some(Request::Force) {
            return Ok(Some(Occasion::after(Duration::ZERO)));
        }
        if self.is_holder(inputs) {
            return self.to_continue(inputs, log);
        }
        let occasion = match self.holder(inputs) {
            Some(holder) if holder.is_heard => self.to_replace(holder, inputs),
            // Another member hears the holder. So the holder has not failed, but this node can't fence it.
            Some(holder) if self.second_hand(inputs).next().is_some() => {
                return Err(HomeObstacle::Silent(holder.node));
            }
            Some(_) | None => (inputs.hears_all_servers() || self.trusts_silence(inputs, log))
                .then(|| Occasion::after(inputs.pace.silent_max)),
        };
        // If most servers run, one of them has received what the holder sent while this node was away.
        let has_missed = self.stored.is_behind && !inputs.has_most_servers();
        if let Some(lost) = self.holder(inputs).filter(|it| !it.has_server())
            && has_missed
            && occasion.is_some()
        {
            return Err(HomeObstacle::Silent(lost.node));
        }
        Ok(occasion.map(|it| Occasion {
            delay: it.delay + self.stagger(inputs),
            ..it
        }))
    }

    /// This node is the holder. It bids for the home again after an interruption, or to fence another writer.
    fn to_continue(
        &self,
        inputs: &HomeInputs<'_>,
        log: &BalancerLog,
    ) -> Result<Option<Occasion>, HomeObstacle> {
        let now = inputs.now.mono;
        if self.serving.is_some() {
            // A preferred node takes the home back anyway.
            let takes_over =
                |it: &HomeMember<'_>| self.prefers(it, &inputs.me) && it.view(&self.key).is_serving;
            let has_rival = self.rivals(inputs).any(|it| !takes_over(it));
            let mut balancers = log.of(&self.key);
            let has_refused = balancers.any(|(_, it)| it.has_returned && it.is_asking(now));
            let is_due = has_rival || has_refused && inputs.hears_all_servers();
            return Ok(is_due.then_some(Occasion {
                delay: Duration::ZERO,
                can_wait: !has_refused,
            }));
        }
        // A silent server may have stood in for this node meanwhile. If a majority of the members answers, one of them would know of that.
        let mut servers = inputs.others.iter().filter(|it| it.site.is_some());
        let delay = match servers.find(|it| !it.is_heard) {
            None => Duration::ZERO,
            Some(_) if inputs.hears_most(|_| true) => inputs.pace.answer_age_max,
            Some(silent) if self.stored.is_behind => return Err(HomeObstacle::Silent(silent.node)),
            Some(_) => inputs.pace.majority_min(),
        };
        Ok((now.since(self.started_at) >= delay).then(|| Occasion::after(Duration::ZERO)))
    }

    fn to_replace(&self, holder: &HomeMember<'_>, inputs: &HomeInputs<'_>) -> Option<Occasion> {
        // A holder in the home's own site still serves that site's applications well if it looks sick only from other sites.
        let is_sick = holder.is_sick && !self.prefers(holder, &inputs.me);
        let is_serving = holder.view(&self.key).is_serving;
        let delay = match holder.standing() {
            // A verdict of sickness has already waited for the trouble to pass.
            _ if self.request.is_some() || is_sick => Duration::ZERO,
            Standing::Retiring | Standing::Unable => Duration::ZERO,
            Standing::Starting => AGENT_START_MAX,
            Standing::Down | Standing::Enforced => SERVER_DOWN_MAX,
            Standing::Able if !is_serving => SERVER_DOWN_MAX,
            Standing::Able => {
                return self.prefers(&inputs.me, holder).then_some(Occasion {
                    delay: Duration::ZERO,
                    can_wait: true,
                });
            }
        };
        Some(Occasion::after(delay))
    }

    /// May this node take the holder's silence for a failure? It may if it is on the side of a partition where the home is needed.
    ///
    /// A site's home follows the site's load balancer, so a site that is merely cut off gets no stand-in.
    fn trusts_silence(&self, inputs: &HomeInputs<'_>, log: &BalancerLog) -> bool {
        let (now, settled) = (inputs.now.mono, inputs.pace.majority_min());
        let has_quorum = self.quorum_since.is_some_and(|it| now.since(it) >= settled);
        if self.key == HomeKey::Mesh {
            return has_quorum;
        }
        let has_company =
            inputs.hears_most(|_| true) || inputs.heard().any(|it| it.is_preferred(&self.key));
        let mut balancers = log.of(&self.key);
        has_quorum && has_company && inputs.me.is_preferred(&self.key)
            || balancers.any(|(_, it)| it.asking_for(now) >= Some(settled))
    }

    /// Does this home prefer `one` to `other`?
    pub(super) fn prefers(&self, one: &HomeMember<'_>, other: &HomeMember<'_>) -> bool {
        one.is_preferred(&self.key) && !other.is_preferred(&self.key)
    }

    /// How long this node waits so that the candidates that rank before it can bid first.
    fn stagger(&self, inputs: &HomeInputs<'_>) -> Duration {
        let rank = |it: &HomeMember<'_>| (!it.is_preferred(&self.key), it.ordinal, it.node);
        let holder = self.stored.latest.map(|it| it.node);
        let before = inputs.heard_servers().filter(|it| {
            it.standing() == Standing::Able
                && Some(it.node) != holder
                && rank(it) < rank(&inputs.me)
        });
        match self.request {
            Some(_) => Duration::ZERO,
            None => STAGGER.saturating_mul(u32::try_from(before.count()).unwrap_or(u32::MAX)),
        }
    }
}
