//! Tracks the load balancers that ask this node for a home, by their address.
//!
//! A balancer's probes show two things that no member can report. One is that the balancer has seen this node's refusal. The other is that
//! the balancer could not reach this node for a while, and may have used another node.

use super::message::HomeKey;
use crate::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// Anybody may ask, so the number of entries is limited.
const ENTRIES_MAX: usize = 1024;

/// A balancer has ceased to ask after this many periods without a probe. An address with fewer probes is no balancer.
const MISSED_MAX: u32 = 3;

/// After this many periods without a probe, two of a balancer's checks have timed out, and it considers this node down.
const TIMED_OUT: u32 = 6;

/// The probe period that is assumed for a balancer that asks more often. The balancer configurations that pgaa prints use this period.
const PERIOD_MIN: Duration = Duration::from_millis(500);

/// A hand-over doesn't wait for a balancer that asks less often than HAProxy does by default, which is every 2 s.
const PERIOD_MAX: Duration = Duration::from_millis(2500);

/// How many refusals a balancer must get before this node relies on its reaction.
///
/// One answer may be lost, and a balancer tolerates one failed check. The third probe shows that the balancer has acted on the first two
/// answers.
const REFUSALS_MIN: u32 = 3;

/// The question of a load balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// Does this node serve the given home?
    Home(HomeKey),
    /// Does this node serve the home of its own site?
    OwnSite,
    /// Does this node take writes from a balancer that finds no home?
    LastResort,
}

/// The answer to a load balancer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// Connect here.
    Yes,
    /// Open no connections here, and keep those that are open.
    Avoid,
    /// Close all connections.
    No,
}

/// Which balancers a serving node admits. An admitted balancer stays admitted for as long as it keeps asking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Admission {
    /// How long a balancer that is new to this node must have been asking before it is admitted. `None` refuses such balancers.
    pub new: Option<Duration>,
    /// How long a balancer that has returned after a gap in its probes must have been asking. `None` refuses such balancers.
    pub returned: Option<Duration>,
}

/// One address that asks for one home.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Balancer {
    /// `first_at` and `last_at` are the times of the first and the last probe since the last gap. `probes` counts those probes.
    first_at: Mono,
    last_at: Mono,
    probes: u32,
    period: Option<Duration>,
    /// The refusals since the last yes.
    refusals: u32,
    /// Has the balancer returned after a gap in its probes, with no fence since then?
    pub has_returned: bool,
    pub is_admitted: bool,
    /// Has it got a yes since its sessions were last ended?
    pub may_have_sessions: bool,
    /// Was its last question [`Probe::OwnSite`]? Such a balancer may list only the servers of one site.
    pub is_local: bool,
}

impl Balancer {
    fn has_asked_within(&self, periods: u32, now: Mono) -> bool {
        now.since(self.last_at) <= self.period.unwrap_or_default().max(PERIOD_MIN) * periods
    }

    pub fn is_asking(&self, now: Mono) -> bool {
        self.has_asked_within(MISSED_MAX, now)
    }

    /// For how long it has been asking without a gap.
    pub fn asking_for(&self, now: Mono) -> Option<Duration> {
        (self.is_asking(now) && self.probes >= MISSED_MAX).then(|| now.since(self.first_at))
    }

    fn note_probe(&mut self, harmless_gap: Duration, now: Mono) {
        if self.period.is_some() && !self.is_asking(now) && now.since(self.last_at) >= harmless_gap
        {
            self.has_returned |= self.probes >= MISSED_MAX;
            (self.first_at, self.probes, self.is_admitted) = (now, 0, false);
        }
        let elapsed = now.since(self.last_at);
        // One late probe must not make a balancer look slow.
        let bounded = |period: Duration| elapsed.min(period.max(PERIOD_MIN) * 2);
        self.period = Some(self.period.map_or(elapsed, bounded));
        (self.last_at, self.probes) = (now, self.probes.saturating_add(1));
    }

    /// Admits the balancer if it has been asking for as long as `admission` requires. Returns whether it is admitted.
    pub fn admit(&mut self, admission: Admission, now: Mono) -> bool {
        let probation = if self.has_returned {
            admission.returned
        } else {
            admission.new
        };
        self.is_admitted |= probation.is_some_and(|it| now.since(self.first_at) >= it);
        self.has_returned &= !self.is_admitted;
        self.is_admitted
    }

    pub fn note_answer(&mut self, answer: Answer) {
        if answer == Answer::Yes {
            (self.refusals, self.may_have_sessions) = (0, true);
        } else {
            self.refusals = self.refusals.saturating_add(1);
        }
    }

    /// Can a hand-over stop waiting for this balancer? It can if the balancer has had enough refusals, has stopped asking, or asks too
    /// rarely.
    pub fn is_turned_away(&self, now: Mono) -> bool {
        let is_gone =
            !self.has_asked_within(TIMED_OUT, now) || self.probes == 1 && !self.is_asking(now);
        self.refusals >= REFUSALS_MIN || is_gone || self.period > Some(PERIOD_MAX)
    }
}

/// All of them.
#[derive(Debug, Default)]
pub(super) struct BalancerLog(BTreeMap<(HomeKey, IpAddr), Balancer>);

impl BalancerLog {
    /// Records a probe, and returns the entry of its balancer.
    ///
    /// A gap between probes that is shorter than `harmless_gap` is ignored, because the balancer had no time to use another node. One lost
    /// packet causes such a gap.
    pub fn note_probe(
        &mut self,
        id: (HomeKey, IpAddr),
        harmless_gap: Duration,
        now: Mono,
    ) -> &mut Balancer {
        if self.0.len() >= ENTRIES_MAX && !self.0.contains_key(&id) {
            let entries = self.0.iter();
            let least = entries.min_by_key(|(_, it)| (it.may_have_sessions, it.probes, it.last_at));
            if let Some(least) = least.map(|(id, _)| id.clone()) {
                self.0.remove(&least);
            }
        }
        let first = Balancer {
            first_at: now,
            last_at: now,
            probes: 1,
            ..Balancer::default()
        };
        let entry = self
            .0
            .entry(id)
            .and_modify(|it| it.note_probe(harmless_gap, now));
        entry.or_insert(first)
    }

    pub fn of(&self, key: &HomeKey) -> impl Iterator<Item = (IpAddr, &Balancer)> {
        let entries = self.0.iter().filter(move |((home, _), _)| home == key);
        entries.map(|((_, address), it)| (*address, it))
    }

    pub fn of_mut(&mut self, key: &HomeKey) -> impl Iterator<Item = (IpAddr, &mut Balancer)> {
        let entries = self.0.iter_mut().filter(move |((home, _), _)| home == key);
        entries.map(|((_, address), it)| (*address, it))
    }

    pub fn may_have_sessions(&self, key: &HomeKey) -> bool {
        self.of(key).any(|(_, it)| it.may_have_sessions)
    }

    /// The home that the balancer at `address` asks for now. If it asks for several homes, a site's home is returned.
    pub fn home_of(&self, address: IpAddr, now: Mono) -> Option<HomeKey> {
        let mut entries = self.0.iter().rev();
        let found = entries
            .find(|((_, other), it)| *other == address && it.has_asked_within(TIMED_OUT, now));
        found.map(|((key, _), _)| key.clone())
    }

    /// The balancers that ask now, and are expected to ask every server.
    pub fn of_all_servers(&self, now: Mono) -> BTreeSet<IpAddr> {
        let entries = self.0.iter();
        let wide = entries.filter(|(_, it)| !it.is_local && it.asking_for(now).is_some());
        wide.map(|((_, address), _)| *address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const NO_RETURN: Admission = Admission {
        new: Some(Duration::ZERO),
        returned: None,
    };

    /// Is a balancer that probes at these times admitted at its last probe?
    fn is_admitted(times_ms: impl IntoIterator<Item = u64>) -> bool {
        let mut log = BalancerLog::default();
        let mut admit = |ms| {
            let balancer = log.note_probe(
                (HomeKey::Mesh, ADDRESS),
                Duration::from_millis(1600),
                Mono(ms),
            );
            balancer.admit(NO_RETURN, Mono(ms))
        };
        let answers: Vec<bool> = times_ms.into_iter().map(&mut admit).collect();
        *answers.last().unwrap()
    }

    #[test]
    fn a_gap_is_measured_by_the_period_of_the_balancer() {
        assert!(is_admitted([0, 500, 1000, 2550]));
        assert!(!is_admitted([0, 500, 1000, 2600]));
        assert!(!is_admitted([0, 500, 1000, 9000, 9500, 10_000]));
        assert!(is_admitted([0, 10_000, 20_000, 45_000]));
        assert!(!is_admitted([0, 10_000, 20_000, 55_000]));
        assert!(is_admitted([0, 100, 60_000]), "two probes are no balancer");
    }

    #[test]
    fn a_balancer_that_has_lost_one_check_may_still_connect() {
        let mut balancer = Balancer::default();
        for ms in [0, 500, 1000] {
            balancer.note_probe(Duration::ZERO, Mono(ms));
            balancer.note_answer(Answer::Yes);
        }
        assert!(!balancer.is_turned_away(Mono(3000)));
        assert!(balancer.is_turned_away(Mono(4100)));
    }

    #[test]
    fn strangers_do_not_displace_a_balancer() {
        let mut log = BalancerLog::default();
        let balancer = log.note_probe((HomeKey::Mesh, ADDRESS), Duration::ZERO, Mono(0));
        balancer.note_answer(Answer::Yes);
        for number in 0..2 * ENTRIES_MAX {
            log.note_probe(
                (HomeKey::Site(number.to_string()), ADDRESS),
                Duration::ZERO,
                Mono(1),
            );
        }
        assert_eq!(log.0.len(), ENTRIES_MAX);
        assert!(log.may_have_sessions(&HomeKey::Mesh));
    }
}
