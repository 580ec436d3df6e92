//! Gathers the inputs of each step of the keeper, and starts the work that it asks for. Makes no choices.

use super::{catch_up, sessions};
use crate::failover::pings::home_pace;
use crate::failover::sickness::health_of;
use crate::state::context::FailoverContext;
use crate::state::homes::{FIRST_OBSERVATION_MAX, HAND_OVER_MAX, PeerHomes, server_run};
use log::{debug, warn};
use pgaa_base::config::WriteMode;
use pgaa_base::events::EventKind;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::record::HomeAnnouncement;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::{
    HomeInputs, HomeKeeper, HomeKey, HomeMember, HomeMessage, SessionsToEnd, Standing, StoredHomes,
};
use pgaa_core::ids::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// The interval between two steps during a hand-over.
const STEP_PERIOD: Duration = Duration::from_millis(50);

/// Runs until the agent stops.
pub async fn run(node: Arc<FailoverContext>) {
    await_same_state(&node).await;
    let mut runner = Runner::default();
    let homes = &node.failover.homes;
    loop {
        step(&node);
        runner.start_work(&node);
        runner.announce(&node);
        runner.store(&node);
        homes.steps.send_replace(());
        let is_in_motion = homes.keeper.with(|keeper, _| keeper.is_in_motion());
        tokio::select! {
            () = homes.woken.notified() => {}
            () = sleep(STEP_PERIOD), if is_in_motion => {}
            () = node.clocks.pulse(home_pace(&node).ping_period) => {}
        }
    }
}

/// Returns when `is_reached` is true of the keeper.
pub async fn await_keeper(node: &FailoverContext, is_reached: impl Fn(&HomeKeeper) -> bool) {
    let homes = &node.failover.homes;
    let mut steps = homes.steps.subscribe();
    while !homes.keeper.with(|keeper, _| is_reached(keeper)) && steps.changed().await.is_ok() {}
}

/// Delays the keeper's first step after a restart for new settings.
///
/// The first observations after such a restart show a node that is not ready yet. The answers from before the restart stay valid meanwhile.
async fn await_same_state(node: &FailoverContext) {
    let (homes, pace) = (&node.failover.homes, home_pace(node));
    let was_serving = homes
        .keeper
        .with(|it, _| it.servers().values().any(|it| *it == Some(node.id())));
    if !was_serving || node.settings.writes.mode == WriteMode::Home {
        return;
    }
    let hears_all = || {
        let (others, peers) = (node.cluster.others(), homes.peers.lock());
        let is_heard = |member| {
            peers
                .get(member)
                .is_some_and(|it| it.is_heard(&pace, homes.now()))
        };
        others.iter().all(|(member, _)| is_heard(member))
    };
    let settle = async {
        let _ = timeout(FIRST_OBSERVATION_MAX, node.await_first_observation()).await;
        let same_state = async {
            let begun = homes.now();
            let has_waited = || homes.now().since(begun) > pace.answer_age_max;
            while *homes.observed.lock() != Standing::Able || !hears_all() && !has_waited() {
                sleep(STEP_PERIOD).await;
            }
        };
        let _ = timeout(HAND_OVER_MAX, same_state).await;
    };
    let renew = async {
        loop {
            homes
                .keeper
                .with(|keeper, now| keeper.announce_restart(now));
            sleep(pace.ping_period).await;
        }
    };
    tokio::select! {
        () = settle => {}
        () = renew => {}
    }
}

/// What the roster says of a member.
struct Listed {
    node: NodeId,
    ordinal: u16,
    site: Option<String>,
    announcement: HomeAnnouncement,
}

fn list_members(roster: &Roster) -> Vec<Listed> {
    let list = |node: NodeId| {
        let record = roster.record(node);
        Listed {
            node,
            ordinal: record.and_then(|it| it.ordinal).map_or(u16::MAX, |it| it.0),
            site: roster.records.get(&node).map(|it| it.site.clone()),
            announcement: record.map(|it| it.home).unwrap_or_default(),
        }
    };
    roster.everyone().into_iter().map(list).collect()
}

fn own_standing(node: &FailoverContext) -> Standing {
    let observed = *node.failover.homes.observed.lock();
    let is_ready = *node.cluster.stage.borrow() == Stage::Ready;
    match observed {
        _ if node.settings.writes.mode == WriteMode::Home => Standing::Enforced,
        Standing::Able if !is_ready || node.failover.is_retired() => Standing::Unable,
        Standing::Able if node.failover.draining().is_some() => Standing::Retiring,
        Standing::Able
        | Standing::Starting
        | Standing::Retiring
        | Standing::Unable
        | Standing::Down
        | Standing::Enforced => observed,
    }
}

fn step(node: &FailoverContext) {
    let listed = node.cluster.with_roster(list_members).unwrap_or_default();
    let (homes, pace, standing) = (&node.failover.homes, home_pace(node), own_standing(node));
    let answering = node
        .failover
        .answers
        .recent(node.clocks.mono(), pace.answer_age_max);
    // Only an unambiguous sickness counts, because this node acts on its own verdict, and no majority checks it.
    let is_sick = |member: &NodeId| {
        let health = health_of(node, *member);
        health.is_reachable() && !health.keeps_up() && !health.is_ambiguous
    };
    let sick: Vec<NodeId> = answering.iter().copied().filter(is_sick).collect();
    let peers = homes.peers.lock();
    let (unknown, no_message, now) = (
        PeerHomes::default(),
        HomeMessage::default(),
        homes.keeper.clocks.now(),
    );
    let members = listed.iter().map(|it| {
        let peer = peers.get(&it.node).unwrap_or(&unknown);
        HomeMember {
            node: it.node,
            ordinal: it.ordinal,
            site: it.site.as_deref(),
            is_heard: it.node == node.id() || peer.is_heard(&pace, now.mono),
            is_sick: sick.contains(&it.node),
            is_enforced: false,
            message: peer.envelope.message.as_ref().unwrap_or(&no_message),
            announcement: it.announcement,
            caught_up: peer.caught_up,
        }
    });
    let (own, others): (Vec<_>, Vec<_>) = members.partition(|it| it.node == node.id());
    let Some(&me) = own.first() else {
        return;
    };
    let inputs = HomeInputs {
        now,
        pace,
        me,
        standing,
        enforced: &node.settings.writes.leased_homes(),
        others: &others,
    };
    homes.keeper.with(|keeper, _| keeper.step(&inputs));
    let is_down = |it: &&HomeMember<'_>| !it.is_heard || it.message.standing == Standing::Down;
    let down = others.iter().filter(|it| it.site.is_some()).filter(is_down);
    let down: Vec<NodeId> = down.map(|it| it.node).collect();
    drop(peers);
    *homes.received.lock() = catch_up::received_of(node, &down);
}

/// The work that runs, and what was last announced and stored.
#[derive(Default)]
struct Runner {
    tasks: JoinSet<()>,
    followed: BTreeMap<NodeId, AbortHandle>,
    ending: Vec<(SessionsToEnd, AbortHandle)>,
    message: Option<HomeMessage>,
    servers: BTreeMap<HomeKey, Option<NodeId>>,
    /// The last node that has served each home.
    last_servers: BTreeMap<HomeKey, NodeId>,
    stored: (StoredHomes, Option<String>),
}

impl Runner {
    fn start_work(&mut self, node: &Arc<FailoverContext>) {
        let wanted = |keeper: &mut HomeKeeper, _| {
            (
                keeper.followed(),
                keeper.sessions_to_end().cloned().collect(),
            )
        };
        let (followed, mut ending): (_, Vec<_>) = node.failover.homes.keeper.with(wanted);
        for (_, task) in self
            .followed
            .extract_if(.., |member, _| !followed.contains(member))
        {
            task.abort();
        }
        for member in followed {
            let start = || self.tasks.spawn(catch_up::follow(Arc::clone(node), member));
            self.followed.entry(member).or_insert_with(start);
        }
        for (_, task) in self.ending.extract_if(.., |(it, _)| !ending.contains(it)) {
            task.abort();
        }
        ending.retain(|it| self.ending.iter().all(|(started, _)| started != it));
        for it in ending {
            let task = self
                .tasks
                .spawn(sessions::end_sessions(Arc::clone(node), it.clone()));
            self.ending.push((it, task));
        }
        while self.tasks.try_join_next().is_some() {}
    }

    fn announce(&mut self, node: &FailoverContext) {
        let homes = &node.failover.homes;
        let (message, servers) = homes
            .keeper
            .with(|it, now| (it.message(now).cloned(), it.servers().clone()));
        if message != self.message {
            debug!("homes: {message:?}");
            self.message = message;
            homes.message_changed.notify_one();
        }
        if servers == self.servers {
            return;
        }
        for (key, server) in servers.iter().filter_map(|(key, it)| Some((key, (*it)?))) {
            let before = self.last_servers.insert(key.clone(), server);
            if server == node.id() && before != Some(server) {
                record_takeover(node, key, before);
            }
        }
        self.servers = servers;
        node.cluster.changed.notify_one();
    }

    /// Stores the keeper's state in the background, because a hung disk must not delay a hand-over. If a crash loses the last change, the
    /// other members still know it.
    fn store(&mut self, node: &FailoverContext) {
        let homes = node.failover.homes.keeper.with(|keeper, _| keeper.stored());
        let standing = *node.failover.homes.observed.lock();
        let server = match &self.stored.1 {
            _ if standing == Standing::Down => None,
            Some(known) => Some(known.clone()),
            None => server_run(node),
        };
        let stored = (homes, server);
        if stored != self.stored {
            self.stored = stored.clone();
            let store = node.store.clone();
            pgaa_base::durable::in_background(move || {
                if let Err(error) = store.set_homes(&stored) {
                    warn!("the homes could not be stored: {error}");
                }
            });
        }
    }
}

fn record_takeover(node: &FailoverContext, key: &HomeKey, before: Option<NodeId>) {
    match key {
        HomeKey::Mesh => {
            let text = "this node is now the home (/home): applications that use a single writer write here";
            node.record_event(EventKind::HomeTaken, text);
        }
        HomeKey::Site(site) if *site != node.settings.node.site => {
            node.record_event(
                EventKind::SiteHomeTaken,
                format!("this node stands in for the site {site}"),
            );
        }
        HomeKey::Site(site) if !site.is_empty() && before.is_some() => {
            node.record_event(
                EventKind::SiteHomeTaken,
                format!("this node is now the home of its site, {site}"),
            );
        }
        HomeKey::Site(_) => {}
    }
}
