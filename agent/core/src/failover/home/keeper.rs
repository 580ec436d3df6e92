//! Runs the hand-overs of all homes on one node, and answers load balancers from the result.

use super::AGENT_START_MAX;
use super::balancers::{Admission, Answer, BalancerLog, Probe};
use super::closing::{Closing, SessionsToEnd};
use super::members::{HomeInputs, HomeMember};
use super::message::{HomeKey, HomeMessage, Standing};
use super::route::Route;
use super::state::{Home, HomeObstacle, Request, StoredHome};
use crate::ids::NodeId;
use crate::time::Mono;
use crate::timer::LongTimer;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A home that no node has served for this long is reported as vacant. A hand-over or a failover takes less time.
const VACANCY_MAX: Duration = Duration::from_secs(10);

/// A load balancer that asks other servers but not this one is reported after this time. A balancer that tracks the mesh's members finds a
/// new member sooner.
const ABSENCE_MAX: LongTimer = LongTimer::seconds(60, 15);

/// What a node keeps of its homes across restarts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredHomes {
    homes: Vec<(HomeKey, StoredHome)>,
    /// The other servers that answered at the last step.
    heard: BTreeSet<NodeId>,
}

/// All homes, as one node sees them.
#[derive(Debug)]
pub struct HomeKeeper {
    homes: BTreeMap<HomeKey, Home>,
    log: BalancerLog,
    message: HomeMessage,
    heard: BTreeSet<NodeId>,
    /// The node that serves each home.
    servers: BTreeMap<HomeKey, Option<NodeId>>,
    own_site: HomeKey,
    /// The answers of the last step are valid until this time. If no further step follows, another member may take over afterwards.
    valid_until: Mono,
    /// How long this node must be silent before another takes over.
    failover_time: Duration,
    has_successor: bool,
    /// See [`HomeInputs::enforced`].
    enforced: BTreeSet<HomeKey>,
    /// The load balancers that ask another server but not this node, and the time since which that set has not been empty.
    absent: Option<(BTreeSet<IpAddr>, Mono)>,
}

impl HomeKeeper {
    /// Restores the state from `stored`.
    ///
    /// `has_server_restarted` is true if the local server has restarted since `stored` was written. The server may then have missed commits
    /// of the members that answered at the last step.
    #[must_use]
    pub fn new(me: NodeId, stored: StoredHomes, has_server_restarted: bool, now: Mono) -> Self {
        let restore = |(key, mut home): (HomeKey, StoredHome)| {
            let may_have_written = |holder: NodeId| {
                stored.heard.contains(&holder) || holder == me && !stored.heard.is_empty()
            };
            home.is_behind |=
                has_server_restarted && home.latest.is_some_and(|it| may_have_written(it.node));
            (key.clone(), Home::new(key, home, now))
        };
        HomeKeeper {
            homes: stored.homes.iter().cloned().map(restore).collect(),
            log: BalancerLog::default(),
            message: HomeMessage::default(),
            heard: BTreeSet::new(),
            servers: BTreeMap::new(),
            own_site: HomeKey::Mesh,
            valid_until: Mono(0),
            failover_time: Duration::ZERO,
            has_successor: false,
            enforced: BTreeSet::new(),
            absent: None,
        }
    }

    /// Decides for all homes.
    pub fn step<'a>(&mut self, inputs: &HomeInputs<'a>) {
        let now = inputs.now.mono;
        let site_of = |it: &HomeMember<'_>| Some(HomeKey::Site(it.site?.to_owned()));
        // A site whose last server was removed still has applications.
        let known = inputs.others.iter().flat_map(|it| it.message.homes.keys());
        let sites = inputs.everyone().filter_map(site_of).chain(known.cloned());
        for key in sites
            .chain(inputs.enforced.iter().cloned())
            .chain([HomeKey::Mesh])
        {
            let new = || Home::new(key.clone(), StoredHome::default(), now);
            self.homes.entry(key.clone()).or_insert_with(new);
        }
        self.own_site = site_of(&inputs.me).unwrap_or(HomeKey::Mesh);
        self.forgive_gaps(inputs);
        self.enforced.clone_from(inputs.enforced);
        for (key, home) in &mut self.homes {
            let for_home = |it: &HomeMember<'a>| HomeMember {
                is_enforced: it.view(key).is_enforced,
                ..*it
            };
            let others: Vec<_> = inputs.others.iter().map(for_home).collect();
            let is_enforced = inputs.enforced.contains(key);
            let inputs = HomeInputs {
                standing: if is_enforced {
                    Standing::Enforced
                } else {
                    inputs.standing
                },
                others: &others,
                ..*inputs
            };
            home.step(&inputs, &mut self.log);
            let view = home.view(&inputs);
            self.servers.insert(key.clone(), home.server(&inputs));
            self.message.homes.insert(key.clone(), view);
        }
        self.message.standing = inputs.standing;
        self.heard = inputs.heard_servers().map(|it| it.node).collect();
        self.has_successor = inputs
            .heard_servers()
            .any(|it| it.standing() == Standing::Able);
        self.failover_time = inputs.pace.answer_age_max + inputs.pace.silent_max;
        self.valid_until = now.plus(self.failover_time);
        self.compare_balancers(inputs);
    }

    /// Finds the balancers that ask another server but not this node.
    ///
    /// A balancer counts as absent only if another server has more balancers than this node. Different addresses alone prove nothing,
    /// because one balancer may reach two sites from different addresses.
    fn compare_balancers(&mut self, inputs: &HomeInputs<'_>) {
        let (now, own) = (inputs.now.mono, self.log.of_all_servers(inputs.now.mono));
        let others = inputs.heard_servers().map(|it| &it.message.balancers);
        let most = others.max_by_key(|it| it.len());
        let most = most.filter(|it| it.len() > own.len() && inputs.me.site.is_some());
        let since = self.absent.as_ref().map_or(now, |it| it.1);
        self.absent = most.map(|it| (it - &own, since));
        self.message.balancers = own;
    }

    /// The load balancers that have been asking other servers for a while, but not this one.
    #[must_use]
    pub fn absent_balancers(&self, now: Mono) -> Option<&BTreeSet<IpAddr>> {
        let (addresses, since) = self.absent.as_ref()?;
        (now.since(*since) > ABSENCE_MAX.get()).then_some(addresses)
    }

    /// Disregards the gaps in the balancers' probes while all servers answer, because the servers' messages then show which of them has
    /// served.
    fn forgive_gaps(&mut self, inputs: &HomeInputs<'_>) {
        for home in self.homes.values().filter(|_| inputs.hears_all_servers()) {
            if home.serving.is_some() && home.rivals(inputs).next().is_some() {
                continue;
            }
            for (_, balancer) in self.log.of_mut(&home.key) {
                balancer.has_returned = false;
            }
        }
    }

    /// Answers a load balancer. For a home with a lease, `by_lease` gives the answer, and this method only records it.
    pub fn answer_probe(
        &mut self,
        probe: &Probe,
        from: IpAddr,
        by_lease: impl Fn(&HomeKey) -> Answer,
        now: Mono,
    ) -> Answer {
        let key = match probe {
            Probe::Home(key) => key.clone(),
            Probe::OwnSite => self.own_site.clone(),
            Probe::LastResort => return self.answer_last_resort(from, by_lease, now),
        };
        let route = self.route(&key);
        let known = Some(&key).filter(|it| self.homes.contains_key(it));
        let known = known.unwrap_or(&self.own_site);
        let by_lease = self.is_enforced(known).then(|| by_lease(known));
        let balancer = self.log.note_probe((key, from), self.failover_time, now);
        balancer.is_local = *probe == Probe::OwnSite;
        let answer = by_lease.unwrap_or_else(|| match route {
            Route::Serve(_) if now > self.valid_until => Answer::Avoid,
            Route::Serve(admission) if balancer.admit(admission, now) => Answer::Yes,
            Route::Serve(_) | Route::LastResort => Answer::No,
            Route::Refuse(answer) => answer,
        });
        balancer.note_answer(answer);
        answer
    }

    /// The route for a balancer that asks for the home `key`. If the mesh keeps no home for the balancer's site, this node answers as it
    /// does for its own site.
    fn route(&self, key: &HomeKey) -> Route {
        match self.homes.get(key) {
            Some(home) => home.route,
            None if self.is_serving(&self.own_site) => Route::Serve(Admission {
                new: Some(Duration::ZERO),
                // A balancer that returns after a gap may have used a server that is silent now.
                returned: Some(self.failover_time * 2),
            }),
            None => self
                .homes
                .get(&self.own_site)
                .map_or(Route::Refuse(Answer::No), |it| it.route),
        }
    }

    /// Answers a balancer that asks for a node of last resort.
    ///
    /// For a home with a lease, `by_lease` gives the answer. Otherwise a site's balancer gets a yes only from the holder of its site's
    /// home, and only while that holder lacks the majority that it needs to admit the balancer normally.
    fn answer_last_resort(
        &mut self,
        from: IpAddr,
        by_lease: impl Fn(&HomeKey) -> Answer,
        now: Mono,
    ) -> Answer {
        let key = self.log.home_of(from, now).unwrap_or(HomeKey::Mesh);
        if self.is_enforced(&key) {
            return by_lease(&key);
        }
        let Some(home) = self.homes.get(&key) else {
            return Answer::No;
        };
        let answer = match home.route {
            Route::LastResort => Answer::Yes,
            Route::Serve(_) if key != HomeKey::Mesh && home.is_isolated => Answer::Yes,
            Route::Serve(_) => Answer::No,
            Route::Refuse(answer) => answer,
        };
        for (_, balancer) in self
            .log
            .of_mut(&key)
            .filter(|it| it.0 == from && answer == Answer::Yes)
        {
            balancer.note_answer(answer);
        }
        answer
    }

    fn is_enforced(&self, key: &HomeKey) -> bool {
        self.message.standing == Standing::Enforced || self.enforced.contains(key)
    }

    fn is_serving(&self, key: &HomeKey) -> bool {
        self.homes.get(key).is_some_and(|it| it.serving.is_some())
    }

    /// Announces that the agent restarts with new settings. This node's answers stay valid meanwhile, and the other members wait for it.
    pub fn announce_restart(&mut self, now: Mono) {
        if self.message.standing != Standing::Enforced {
            self.message.standing = Standing::Starting;
        }
        self.valid_until = now.plus(AGENT_START_MAX);
    }

    /// This node's message. `None` if the keeper's steps have not started or have stalled, so that the other members don't wait for this
    /// node.
    #[must_use]
    pub fn message(&self, now: Mono) -> Option<&HomeMessage> {
        (now < self.valid_until).then_some(&self.message)
    }

    /// The state to store.
    #[must_use]
    pub fn stored(&self) -> StoredHomes {
        let homes = self.homes.iter();
        StoredHomes {
            homes: homes
                .map(|(key, it)| (key.clone(), it.stored.clone()))
                .collect(),
            heard: self.heard.clone(),
        }
    }

    /// The node that serves each home now, as far as this one can tell.
    #[must_use]
    pub fn servers(&self) -> &BTreeMap<HomeKey, Option<NodeId>> {
        &self.servers
    }

    /// Should the next step follow soon?
    #[must_use]
    pub fn is_in_motion(&self) -> bool {
        self.homes.values().any(Home::is_in_motion)
    }

    /// The members that this node must keep catching up with.
    #[must_use]
    pub fn followed(&self) -> BTreeSet<NodeId> {
        self.homes
            .values()
            .flat_map(|it| &it.followed)
            .copied()
            .collect()
    }

    /// The sessions that must end now.
    pub fn sessions_to_end(&self) -> impl Iterator<Item = &SessionsToEnd> {
        self.homes.values().filter_map(|home| match &home.closing {
            Some(Closing::Ending(sessions)) => Some(sessions),
            Some(Closing::Refusing { .. } | Closing::Closed) | None => None,
        })
    }

    /// Records that `sessions` have ended, and that none of them can commit any more.
    pub fn note_ended(&mut self, sessions: SessionsToEnd) {
        let key = sessions.home.clone();
        let ending = Some(Closing::Ending(sessions));
        if let Some(home) = self.homes.get_mut(&key).filter(|it| it.closing == ending) {
            home.closing = Some(Closing::Closed);
            self.log
                .of_mut(&key)
                .for_each(|(_, it)| it.may_have_sessions = false);
        }
    }

    /// Asks this node to take over the mesh's home and its site's home, or `only` one of them. Returns the homes that were requested.
    ///
    /// With `force`, the request is instead for the homes that this node would take by itself if it didn't lack commits, if there are any.
    /// Homes with a lease are left out.
    pub fn request_move(&mut self, only: Option<&HomeKey>, force: bool) -> Vec<HomeKey> {
        let is_meant =
            |it: &Home| only.is_none_or(|key| *key == it.key) && !self.enforced.contains(&it.key);
        let is_stuck = |it: &Home| {
            force && is_meant(it) && it.obstacle.is_some() && self.servers[&it.key].is_none()
        };
        let is_forced = self.homes.values().any(is_stuck);
        let mut requested = Vec::new();
        for home in self.homes.values_mut().filter(|it| is_meant(it)) {
            if is_stuck(home) {
                home.request = Some(Request::Force);
            } else if !is_forced && (home.key == HomeKey::Mesh || home.key == self.own_site) {
                home.request = home.serving.is_none().then_some(Request::Move);
            } else {
                continue;
            }
            requested.push(home.key.clone());
        }
        requested
    }

    /// Withdraws the request that `request_move` has made.
    pub fn cancel_move(&mut self) {
        self.homes.values_mut().for_each(|it| it.request = None);
    }

    /// Why this node doesn't take a home over.
    #[must_use]
    pub fn obstacle(&self, key: &HomeKey) -> Option<HomeObstacle> {
        self.homes.get(key)?.obstacle
    }

    /// The homes that a load balancer has been asking for in vain, with this node's reason not to take them.
    #[must_use]
    pub fn vacancies(&self, now: Mono) -> Vec<(HomeKey, HomeObstacle)> {
        let is_missed = |home: &&Home| {
            let mut balancers = self.log.of(&home.key);
            now.since(home.served_at) > VACANCY_MAX
                && balancers.any(|(_, it)| it.asking_for(now).is_some())
        };
        let missed = self.homes.values().filter(is_missed);
        missed
            .filter_map(|it| Some((it.key.clone(), it.obstacle?)))
            .collect()
    }

    /// Does this node still serve a load balancer, while another node is able to take over?
    #[must_use]
    pub fn awaits_successor(&self) -> bool {
        let is_used = |it: &Home| it.serving.is_some() && self.log.may_have_sessions(&it.key);
        self.has_successor && self.homes.values().any(is_used)
    }

    /// Is another node taking a home over, and may it still need this node for the fence?
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.homes
            .values()
            .any(|it| it.closing.is_some() && it.stored.is_unfenced)
    }
}
