//! This node as the protocol in `pgaa_core::failover::home_lease` sees it. Makes no choices.

use crate::failover::drain::await_poolers;
use crate::failover::{durability, pings, sickness::health_of};
use crate::local::{blockers::end_blockers, providers};
use crate::state::agent::AgentState;
use crate::state::context::FailoverContext;
use crate::state::home_lease::LeaseState;
use log::debug;
use pgaa_base::config::NetworkProfile;
use pgaa_core::cluster::lifecycle::Stage;
use pgaa_core::cluster::membership::membership_voters;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::{HomeKey, HomePace};
use pgaa_core::failover::home_lease::{
    HomeLeaseHost, HomeLeaseView, HomeRequest, LeasePace, Phase, Positions, Readiness, Renewal,
    Reply, ServerLease, SiteId, TermStart, Voter, survives_any_site,
};
use pgaa_core::failover::sickness::{ServerHealth, Sickness};
use pgaa_core::ids::{Lsn, NodeId, pglogical_node_name};
use pgaa_core::status::SiteFailover;
use pgaa_core::time::{Mono, Wall};
use pgaa_network::peer::PeerError;
use pgaa_postgres::HomeConnection;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

/// A restart or upgrade of an agent takes less.
const AGENT_DOWN_MAX: Duration = Duration::from_secs(15);

/// The code with which a member refuses a request of a node with another `[writes]` setting.
pub(super) const OTHER_MODE: &str = "other_mode";

/// The interval between two checks whether transactions have ended.
const WRITERS_PERIOD: Duration = Duration::from_millis(5);

pub(in crate::failover) struct LeaseHost<'a> {
    node: &'a FailoverContext,
    pub(super) state: Arc<LeaseState>,
    /// The connection to the server of the home that this host renews.
    connection: Mutex<Option<HomeConnection>>,
}

/// The lease state of a witness, which has no server.
const NO_LEASE: ServerLease = ServerLease {
    term: 0,
    phase: Phase::Closed,
    has_majority: false,
};

/// May a home commit without its synchronous copies, once a majority has stored a floor? With one writer and no witness, commits wait for
/// the copies instead.
pub fn may_commit_alone(node: &AgentState) -> bool {
    let has = |roster: &Roster| {
        membership_voters(roster)
            .iter()
            .any(|voter| roster.is_witness(*voter))
    };
    node.settings.writes.has_site_lease() || node.cluster.with_roster(has) == Some(true)
}

pub(super) fn lease_pace(node: &FailoverContext) -> LeasePace {
    let answers = &node.failover.answers;
    match node.settings.network.profile {
        NetworkProfile::Lan => LeasePace::LAN,
        NetworkProfile::Wan => answers
            .round_trip(node.clocks.mono(), HomePace::SLOW.answer_age_max)
            .map_or(LeasePace::WAN, LeasePace::for_round_trip),
    }
}

/// `writes.site_failover`, or its default for the current members.
///
/// The result is `Auto` while the site of any voter is unknown, because the electorate of a site is then unknown too.
pub fn site_failover(node: &AgentState) -> SiteFailover {
    let choose = |roster: &Roster| {
        let site_of = |voter| Some(roster.record(voter)?.site.as_str());
        let sites: Option<Vec<&str>> = membership_voters(roster).into_iter().map(site_of).collect();
        let default = match survives_any_site(&sites?) {
            true => SiteFailover::Auto,
            false => SiteFailover::Manual,
        };
        Some(node.settings.writes.site_failover.unwrap_or(default))
    };
    node.cluster
        .with_roster(choose)
        .flatten()
        .unwrap_or(SiteFailover::Auto)
}

/// While this exists, a home's load balancers send no new connections here.
struct BalancerExclusion<'a>(&'a LeaseHost<'a>);

impl Drop for BalancerExclusion<'_> {
    fn drop(&mut self) {
        self.0
            .node
            .failover
            .balancers
            .set_leaving(self.0.key(), false);
    }
}

fn ok_or_log<T>(what: &str, result: Result<T, impl Display>) -> Option<T> {
    result
        .inspect_err(|error| debug!("home: {what} failed: {error:#}"))
        .ok()
}

impl<'a> LeaseHost<'a> {
    pub(in crate::failover) fn new(node: &'a FailoverContext, key: &HomeKey) -> Self {
        LeaseHost {
            node,
            state: node.home_lease.of(key),
            connection: Mutex::default(),
        }
    }

    /// One host for each enforced home.
    pub(in crate::failover) fn all(node: &'a FailoverContext) -> Vec<Self> {
        let keys = node.settings.writes.leased_homes();
        keys.iter().map(|key| LeaseHost::new(node, key)).collect()
    }

    pub(super) fn key(&self) -> &HomeKey {
        &self.state.key
    }

    /// This home's roles, or `None` for all roles. During a change of `[writes]`, these are the roles that the server still enforces.
    fn roles(&self) -> Option<Vec<String>> {
        let former = self
            .node
            .home_lease
            .pending_change()
            .and_then(|it| it.former);
        let writes = former.as_ref().unwrap_or(&self.node.settings.writes);
        writes.roles_of(self.key()).map(<[String]>::to_vec)
    }

    async fn step(&self, step: Option<(u64, Phase, Duration)>) -> Option<ServerLease> {
        if self.node.settings.policy.is_witness {
            return Some(NO_LEASE);
        }
        let electorate = self.voter(|voter| voter.stored().electorate)?;
        let lease = self
            .node
            .postgres
            .home
            .home_lease(self.key(), step, electorate);
        ok_or_log("a step of the lease", lease.await)
    }

    /// Takes positions by the providers' names in pglogical. Removed nodes count while any member subscribes to them.
    fn by_member(
        &self,
        positions: &BTreeMap<String, Lsn>,
        when_dropped: Option<Lsn>,
    ) -> Option<Positions> {
        self.node.cluster.with_roster(|roster| {
            let position = |author: NodeId| {
                let streamed = positions.get(&pglogical_node_name(author, roster.epoch(author)?));
                Some((author, *streamed?))
            };
            let removed = roster.tombstones.iter().filter_map(|(author, it)| {
                let streamed = positions
                    .get(&pglogical_node_name(*author, it.epoch))
                    .copied();
                Some((*author, streamed.or(when_dropped)?))
            });
            let recent = removed.filter(|(author, _)| {
                roster
                    .records
                    .values()
                    .any(|it| it.edges.contains_key(author))
            });
            roster
                .members()
                .into_iter()
                .filter_map(position)
                .chain(recent)
                .collect()
        })
    }

    async fn renew_once(
        &self,
        home: NodeId,
        term: u64,
        length: Duration,
    ) -> anyhow::Result<Renewal> {
        let mut kept = self.connection.lock().await;
        // Taken out, so that an error or a timeout drops it.
        let mut connection = match kept.take() {
            Some(connection) => connection,
            None => HomeConnection::open(&providers::member_server(self.node, home)?).await?,
        };
        let renewal = connection
            .renew((self.key(), term), self.me(), length)
            .await?;
        *kept = Some(connection);
        Ok(renewal)
    }
}

impl HomeLeaseHost for LeaseHost<'_> {
    fn me(&self) -> NodeId {
        self.node.id()
    }

    fn pace(&self) -> LeasePace {
        lease_pace(self.node)
    }

    fn now(&self) -> Mono {
        self.node.clocks.mono()
    }

    fn wall(&self) -> Wall {
        self.node.clocks.wall()
    }

    fn voters(&self) -> Vec<NodeId> {
        let ordered = |roster: &Roster| {
            let mut voters: Vec<NodeId> = membership_voters(roster).into_iter().collect();
            let (health, now) = (self.node.failover.health.lock(), self.now());
            voters.sort_by_key(|voter| {
                let record = roster.records.get(voter);
                (
                    health.was_sick(*voter, now),
                    self.key()
                        .site()
                        .is_some_and(|site| record.is_none_or(|it| it.site != site)),
                    record.and_then(|it| it.ordinal),
                )
            });
            voters
        };
        self.node.cluster.with_roster(ordered).unwrap_or_default()
    }

    fn is_witness(&self, voter: NodeId) -> bool {
        self.node
            .cluster
            .with_roster(|roster| roster.is_witness(voter))
            == Some(true)
    }

    fn site_of(&self, voter: NodeId) -> Option<SiteId> {
        let site = |roster: &Roster| Some(SiteId::of(&roster.records.get(&voter)?.site));
        self.node.cluster.with_roster(site)?
    }

    fn preferred_site(&self) -> Option<SiteId> {
        self.key().site().map(SiteId::of)
    }

    fn is_manual(&self) -> bool {
        self.key().site().is_some() && site_failover(self.node) == SiteFailover::Manual
    }

    fn wake_floor_keeper(&self) {
        self.node.home_lease.floors.send_replace(());
    }

    fn is_recovering(&self, member: NodeId) -> bool {
        self.node
            .failover
            .health
            .lock()
            .is_recovering(member, self.now())
    }

    fn keeps_floor(&self) -> bool {
        let is_alone = || {
            self.voter(|voter| voter.floor())
                .flatten()
                .is_some_and(|floor| floor.is_alone())
        };
        self.node.settings.policy.durability.trusts_witness
            && (may_commit_alone(self.node) || is_alone())
    }

    fn is_reachable(&self, member: NodeId) -> bool {
        // A home whose lease has expired must count as unreachable, so that no election waits for it. Its last renewal may be one period
        // older than its last answer to a ping, so the limit is one period shorter than a lease.
        let pace = self.pace();
        let age_max = pings::home_pace(self.node)
            .answer_age_max
            .min(pace.length.saturating_sub(pace.period));
        self.node
            .failover
            .answers
            .recent(self.now(), age_max)
            .contains(&member)
            || self.state.has_other_mode(member)
    }

    /// A healthy server whose agent is down counts as sick here, because load balancers can't find a server without its agent.
    fn health(&self, member: NodeId) -> ServerHealth {
        let (node, health) = (self.node, health_of(self.node, member));
        let is_unroutable = health.keeps_up()
            && member != self.me()
            && node.settings.network.probes.is_some()
            && !node.settings.stall_timeout.is_zero()
            && self.now().since(Mono(0)) > AGENT_DOWN_MAX
            && !node
                .failover
                .answers
                .recent(self.now(), AGENT_DOWN_MAX)
                .contains(&member);
        if is_unroutable {
            Sickness::NoAgent.into()
        } else {
            health
        }
    }

    fn readiness(&self) -> Readiness {
        match self.health(self.me()) {
            _ if self.node.failover.draining().is_some() => Readiness::Retiring,
            health if !health.commits() => Readiness::Unable,
            health if !health.keeps_up() => Readiness::Retiring,
            _ => self.node.home_lease.readiness(),
        }
    }

    fn voter<T>(&self, change: impl FnOnce(&mut Voter) -> T) -> Option<T> {
        self.state.change_voter(change)
    }

    fn report(&self, change: impl FnOnce(&mut HomeLeaseView)) {
        if self.state.update_view(self.now(), change) {
            self.node.cluster.changed.notify_one();
        }
    }

    async fn sleep(&self, time: Duration) {
        if !time.is_zero() {
            sleep(time).await;
        }
    }

    async fn rest(&self, time: Duration) {
        let _ = timeout(time, self.state.woken()).await;
    }

    fn wake(&self) {
        self.state.wake();
    }

    async fn request(&self, member: NodeId, request: HomeRequest) -> Reply {
        let known = |roster: &Roster| Some(roster.record(member)?.endpoints.grpc);
        let Some(address) = self.node.cluster.with_roster(known).flatten() else {
            return Reply::Silent;
        };
        // A silent member normally counts as having another `[writes]` if its last answer said so. That doesn't apply to a release: a
        // silent member with the former setting must not keep a majority from admitting more writes.
        let remembers = request != HomeRequest::Release;
        let reply = match self
            .node
            .peers
            .home_lease(
                member,
                address,
                request,
                &super::own_writes(self.node, &self.state),
            )
            .await
        {
            Err(PeerError::Refused { refusal, .. }) if refusal.code == OTHER_MODE => {
                Reply::OtherMode
            }
            Err(_) if remembers && self.state.has_other_mode(member) => Reply::OtherMode,
            answer => ok_or_log("a request", answer).map_or(Reply::Silent, Reply::Answered),
        };
        self.state.set_other_mode(member, reply == Reply::OtherMode);
        reply
    }

    async fn renew(&self, home: NodeId, term: u64, length: Duration) -> Option<Renewal> {
        let renewed = timeout(self.pace().length, self.renew_once(home, term, length)).await;
        let renewal = ok_or_log("a renewal", ok_or_log("a renewal", renewed)?)?;
        if renewal.phase == Phase::Open && renewal.has_majority {
            self.state.forget_other_modes();
        }
        Some(renewal)
    }

    async fn describe(&self, home: Option<NodeId>) -> Option<ServerLease> {
        if self.node.settings.policy.is_witness {
            return Some(NO_LEASE);
        }
        let mut others = self.voters();
        // A server with no other voters would be a majority by itself.
        others.contains(&self.me()).then_some(())?;
        others.retain(|voter| *voter != self.me());
        let name =
            home.and_then(|home| self.node.cluster.with_roster(|roster| roster.name_of(home)));
        let name = name.unwrap_or_default();
        let (own_site, mut local) = (self.site_of(self.me()), others.clone());
        local.retain(|voter| self.site_of(*voter) == own_site);
        let lease = self
            .node
            .postgres
            .home
            .describe_home(self.key(), [&others, &local], &name);
        ok_or_log("naming the voters", lease.await)
    }

    async fn lease(&self) -> Option<ServerLease> {
        self.step(None).await
    }

    async fn enter(
        &self,
        term: u64,
        phase: Phase,
        length: Option<Duration>,
    ) -> Option<ServerLease> {
        self.step(Some((term, phase, length.unwrap_or(Duration::MAX))))
            .await
    }

    async fn has_pending_commits(&self) -> bool {
        let pending = self.node.postgres.home.has_pending_commits(self.key());
        pending.await.unwrap_or(true)
    }

    /// Does nothing during a drain, which already refuses the balancers of all homes.
    async fn turn_balancers_away(&self) -> impl Sized {
        let turned_away = BalancerExclusion(self);
        if self.key().site().is_some() && self.node.failover.draining().is_none() {
            self.node.failover.balancers.set_leaving(self.key(), true);
            await_poolers(self.node, Some(self.key())).await;
        }
        turned_away
    }

    async fn await_writers(&self, at_most: Duration) {
        let (postgres, began) = (&self.node.postgres, self.now());
        let roles = self.roles();
        let mut writers = postgres
            .home
            .open_writers(roles.as_deref(), None)
            .await
            .unwrap_or_default();
        while !writers.is_empty() && self.now().since(began) < at_most {
            sleep(WRITERS_PERIOD).await;
            writers = postgres
                .home
                .open_writers(roles.as_deref(), Some(&writers))
                .await
                .unwrap_or_default();
        }
    }

    fn drain_time(&self) -> Duration {
        self.node.settings.network.drain
    }

    async fn positions(&self) -> Option<Positions> {
        if self.node.settings.policy.is_witness {
            return Some(Positions::new());
        }
        let applied = ok_or_log(
            "reading positions",
            self.node.postgres.home.applied_positions().await,
        )?;
        // A subscription to a removed node is dropped when there is no more to get.
        self.by_member(&applied, Some(Lsn(u64::MAX)))
    }

    async fn spooled(&self) -> Option<Positions> {
        let policy = &self.node.settings.policy;
        if policy.is_witness {
            return Some(Positions::new());
        }
        // Without copies nothing was promised, so a transaction that keeps failing blocks no election.
        let spooled = self
            .node
            .postgres
            .replication
            .spooled_positions(durability::has_copies(self.node));
        self.by_member(&ok_or_log("reading the spools", spooled.await)?, None)
    }

    async fn fence(&self) -> Option<(Lsn, String)> {
        if self.node.settings.policy.is_witness {
            return Some((Lsn::default(), "{}".to_owned()));
        }
        let writes = &self.node.settings.writes;
        if writes.has_lease_for(self.key())
            && self.node.home_lease.pending_for(self.key()).is_none()
        {
            let enforces = self.node.postgres.home.enforces(self.key(), writes).await;
            ok_or_log("the fence", enforces)?.then_some(())?;
        }
        let lifecycle = self.node.cluster.lifecycle();
        if lifecycle.quarantined.is_some()
            || !matches!(lifecycle.stage, Stage::Ready | Stage::Leaving)
        {
            // Its streams may have stopped, and it takes no writes.
            return Some((Lsn::default(), "{}".to_owned()));
        }
        let cause = self.health(self.me()).cause;
        if matches!(cause, Some(Sickness::DiskFull | Sickness::OutOfIds)) {
            // Its streams may have stopped too. As after a crash, the next home has what any other member has.
            let sequences = self.node.postgres.home.sequence_values().await;
            return Some((Lsn::default(), ok_or_log("reading sequences", sequences)?));
        }
        let position = ok_or_log(
            "the fence",
            self.node.postgres.copier.insert_position().await,
        )?;
        let (beat, sequences) = tokio::join!(
            self.node.write_heartbeat(),
            self.node.postgres.home.sequence_values()
        );
        ok_or_log("the fence", beat)?;
        Some((position, ok_or_log("reading sequences", sequences)?))
    }

    async fn end_blockers(&self) -> bool {
        let ended = async {
            let holders = self.node.postgres.replication.lock_holders(true).await?;
            let holders: Vec<_> = holders.iter().collect();
            end_blockers(self.node, &holders, "the election of a home").await
        };
        ok_or_log("ending blockers", ended.await) == Some(true)
    }

    async fn begin_term(&self, start: TermStart) -> Option<()> {
        let term = self.state.vote().term;
        let home = &self.node.postgres.home;
        ok_or_log(
            "beginning the term",
            home.begin_term(self.key(), term, start.missing).await,
        )?;
        if *self.key() == HomeKey::Mesh {
            let followed = home.follow_sequences(&start.values, start.succession);
            ok_or_log("advancing sequences", followed.await)?;
        }
        Some(())
    }
}
