//! The loop: observe, plan, act, report. Events only wake it.

use super::act::{self, Dsns};
use super::blocked;
use super::observation::{NodeObserver, Observation};
use super::upgrade;
use super::upgrade::MigratedDatabase;
use crate::cluster::heartbeat;
use crate::failover::home;
use crate::local::server_conf::run_blocking;
use crate::state::agent::AgentState;
use crate::state::context::DaemonContext;
use crate::{clock, join};
use log::{debug, error, warn};
use parking_lot::Mutex;
use pgaa_base::config::PostgresSettings;
use pgaa_base::durable::DurableError;
use pgaa_base::events::EventKind;
use pgaa_core::clock::distrust::Distrust;
use pgaa_core::cluster::record::{HomeAnnouncement, NodeRecord};
use pgaa_core::cluster::state::NodeState;
use pgaa_core::plan::action::Action;
use pgaa_core::plan::check::check_plan;
use pgaa_core::plan::memory::Memory;
use pgaa_core::plan::{Plan, make_plan, roles, state_of};
use pgaa_core::reconcile::idle::{IDLE_PERIOD, IdleTimer};
use pgaa_core::reconcile::overload::ObservationDurations;
use pgaa_core::reconcile::publish::{PublishedFacts, Publisher};
use pgaa_core::reconcile::report::build_report;
use pgaa_core::reconcile::{self, IDLE_INTERVAL, PlanOutcome};
use pgaa_core::status::{HomeReport, StatusReport, shared};
use pgaa_core::time::{Mono, Wall};
use pgaa_network::telemetry::Systemd;
use pgaa_postgres as postgres;
use pgaa_postgres::instance::owner_password::{Verifier, Verifiers};
use pgaa_postgres::instance::provision::needed_now;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The interval between two wakes of pglogical's manager.
const WAKE_PERIOD: Duration = Duration::from_millis(10);

/// The time that workers get to start before the next observation, while pglogical's manager is woken.
const WORKERS_START: Duration = Duration::from_millis(1500);

/// The interval at which the status and the watchdog are renewed during a long turn.
const RENEWAL: Duration = Duration::from_secs(2);

/// Each statement has a deadline below this one, so a longer turn hangs.
const TURN_MAX: Duration = Duration::from_hours(2);

/// The loop and what it remembers.
pub struct Reconciler {
    node: Arc<DaemonContext>,
    systemd: Systemd,
    memory: Memory,
    observer: NodeObserver,
    publisher: Publisher,
    state: Option<NodeState>,
    since: Wall,
    last_failure: Option<String>,
    upgrade_failure: Option<String>,
    status_line: String,
    /// When clocks were too far apart.
    distrust: Distrust,
    /// Has the schema been brought up to this agent's version since it started?
    migrated: bool,
    /// Survives the restart of the tasks after a change of the settings.
    last_migrated: Arc<Mutex<Option<MigratedDatabase>>>,
    /// When roles were published and applied last.
    roles_carried: Option<Mono>,
    idle: IdleTimer,
    /// How long the last observations took.
    observation_durations: ObservationDurations,
}

impl Reconciler {
    /// A loop that has not turned yet.
    #[must_use]
    pub fn new(
        node: Arc<DaemonContext>,
        systemd: Systemd,
        last_migrated: Arc<Mutex<Option<MigratedDatabase>>>,
    ) -> Reconciler {
        let publisher = Publisher {
            node: node.id(),
            name: node.settings.node.name.clone(),
            site: node.settings.node.site.clone(),
            generation: node.identity.generation(),
            key: node.credentials.key_print(),
            agent_version: env!("CARGO_PKG_VERSION").to_owned(),
            schema: node.store.format().unwrap_or(0),
        };
        let since = node.clocks.wall();
        let distrust = node.store.distrust().unwrap_or_else(|error| {
            warn!("the stored periods in which clocks differed can't be read: {error}");
            Distrust::default()
        });
        Reconciler {
            distrust,
            node,
            systemd,
            memory: Memory::default(),
            observer: NodeObserver::default(),
            publisher,
            state: None,
            since,
            last_failure: None,
            upgrade_failure: None,
            status_line: String::new(),
            migrated: false,
            last_migrated,
            roles_carried: None,
            idle: IdleTimer::default(),
            observation_durations: ObservationDurations::default(),
        }
    }

    /// Turns until the task is dropped.
    pub async fn run(mut self) {
        let node = Arc::clone(&self.node);
        if !node.settings.policy.is_witness {
            prepare_settings(&node).await;
        }
        pgaa_base::failpoint::reached("before_first_observation").await;
        // After a restart for new settings, the database is already known. Migrating it now saves one observation of all its tables.
        let known = *self.last_migrated.lock();
        if let Some(known) = known
            && node.postgres.observer.epoch().await == Some(known.epoch)
        {
            self.migrate(known).await;
        }
        loop {
            let systemd = self.systemd.clone();
            let pause = tokio::select! {
                pause = self.run_once() => pause,
                never = pet_watchdog(&systemd) => match never {},
            };
            self.systemd.ready();
            self.systemd.watchdog();
            // Every change of a member's record wakes the loop. The pause leaves an overloaded machine time for the work that the loop
            // awaits.
            let woken = async {
                sleep(self.observation_durations.last().min(IDLE_INTERVAL)).await;
                node.cluster.changed.notified().await;
            };
            tokio::select! {
                () = woken => {}
                () = self.await_next_run(pause) => {}
            }
        }
    }

    /// Waits for the next run. An idle agent wakes all its periodic jobs together.
    async fn await_next_run(&self, pause: Duration) {
        let node = &self.node;
        if pause != IDLE_INTERVAL {
            return sleep(pause).await;
        }
        let has_commits = async {
            node.clocks.pulse(IDLE_INTERVAL).await;
            let is_idle = *node.server.watch_idle().borrow();
            !is_idle || node.postgres.observer.has_new_activity().await
        };
        tokio::select! {
            biased;
            () = node.clocks.pulse(IDLE_PERIOD) => {}
            true = has_commits => {}
        }
    }

    /// One turn. Returns how long the next may wait when nothing wakes it.
    async fn run_once(&mut self) -> Duration {
        let began = self.node.clocks.mono();
        let mut observation = self.observer.observe(&self.node).await;
        self.observation_durations
            .note(self.node.clocks.mono().since(began));
        *self.node.server.poll_pause.lock() = self.observation_durations.poll_pause();
        if blocked::keep_last_report(&self.node, &observation.observed) {
            return IDLE_INTERVAL;
        }
        if self.upgrade_if_due(&observation).await {
            observation = self.observer.observe(&self.node).await;
        }
        self.note_observation(&observation);
        let node = Arc::clone(&self.node);
        let inputs = observation.inputs(&node, &self.memory);
        let mut plan = make_plan(&inputs);
        node.server
            .set_idle(self.idle.note_iteration(&inputs, &plan));
        if plan.waiting.iter().any(|on| on.kind == "clock") {
            node.for_clock.skew.request_measurement();
        }
        clock::note_distrust(&node.for_clock, &mut self.distrust, &inputs);
        let (announcement, home) = home::describe_homes(&node.for_failover, &inputs);
        let report = self.report(&observation, &plan, home);
        self.publish(&observation, announcement, &report);
        node.set_status(Arc::new(report));
        if let Err(flaw) = check_plan(&plan, &observation.inputs(&node, &self.memory)) {
            error!("a plan was refused, please report this: {flaw}");
            node.record_event(EventKind::PlanRefused, flaw.to_string());
            return IDLE_INTERVAL;
        }
        self.sync_roles(&observation).await;
        // Observe again before a slot or session is sacrificed. On a full disk the steps above can take long, and somebody may have made
        // room meanwhile.
        if plan.frees_wal() {
            let newer = self.observer.observe(&self.node).await;
            plan.confirm(&make_plan(&newer.inputs(&node, &self.memory)));
        }
        let outcome = self
            .report_during(Self::execute_plan(&node, &plan, &observation.dsns))
            .await;
        self.note_outcome(&observation, &outcome);
        let started = enabled_subscriptions(&outcome.done);
        if !started.is_empty() {
            self.start_workers(&started).await;
        }
        debug!(
            "a turn of {:?}: {} of {} actions done, {} waits",
            node.clocks.mono().since(observation.now.mono),
            outcome.done.len(),
            plan.actions.len(),
            plan.waiting.len()
        );
        let inputs = observation.inputs(&node, &self.memory);
        reconcile::requeue_after(&inputs, &plan, &outcome)
    }

    /// Keeps the status and the answers to load balancers current while an action takes long. Other nodes must not see half of an
    /// action, so the record waits.
    async fn report_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let (node, mut work) = (Arc::clone(&self.node), std::pin::pin!(work));
        loop {
            if let Ok(outcome) = tokio::time::timeout(RENEWAL, &mut work).await {
                return outcome;
            }
            let observation = self.observer.observe(&self.node).await;
            if blocked::keep_last_report(&node, &observation.observed) {
                continue;
            }
            let inputs = observation.inputs(&node, &self.memory);
            let (plan, (_, home)) = (
                make_plan(&inputs),
                home::describe_homes(&node.for_failover, &inputs),
            );
            node.set_status(Arc::new(self.report(&observation, &plan, home)));
        }
    }

    /// Migrates the database if that is due, and returns whether it has. A new agent may bring migrations and
    /// functions, so the database is prepared again once after each start, and when the server has loaded the module.
    async fn upgrade_if_due(&mut self, observation: &Observation) -> bool {
        let facts = observation.observed.postgres.known();
        let Some((facts, epoch)) = facts.and_then(|it| Some((it, it.epoch?))) else {
            return false;
        };
        let has_module = upgrade::has_module(facts);
        let had_module = self.last_migrated.lock().is_some_and(|it| it.had_module);
        let is_due = !self.migrated || has_module && !had_module;
        is_due
            && self
                .migrate(MigratedDatabase {
                    epoch,
                    had_module: has_module,
                })
                .await
    }

    async fn migrate(&mut self, database: MigratedDatabase) -> bool {
        let node = Arc::clone(&self.node);
        let done = upgrade::migrate_schema(&node).await;
        self.upgrade_failure = done
            .err()
            .map(|error| format!("the database could not be upgraded: {error:#}"));
        if let Some(failure) = &self.upgrade_failure {
            warn!("{failure}");
            return false;
        }
        (self.migrated, *self.last_migrated.lock()) = (true, Some(database));
        self.publisher.schema = postgres::newest_migration();
        node.server.set_migrated(true);
        true
    }

    /// Publishes and applies roles, before the plan lets applications in.
    async fn sync_roles(&mut self, observation: &Observation) {
        let node = Arc::clone(&self.node);
        if !self.migrated
            || !roles::are_due(&observation.inputs(&node, &self.memory), self.roles_carried)
        {
            return;
        }
        self.roles_carried = Some(observation.now.mono);
        let postgres = observation.observed.postgres.known();
        let passwords = if postgres.is_some_and(|postgres| postgres.roles.travel) {
            Verifiers::new()
        } else {
            first_passwords(&node.settings.postgres)
        };
        if let Err(error) = node.postgres.ddl.sync_roles(&passwords).await {
            warn!("roles could not be published or applied; the next attempt follows: {error}");
        }
    }

    /// Carries the plan out. pglogical's manager sleeps for up to a second, with its node locked,
    /// when it has looked too early for a worker that it started; enabling the next subscription
    /// would wait for that. So it is woken all the while.
    async fn execute_plan(node: &Arc<DaemonContext>, plan: &Plan, dsns: &Dsns) -> PlanOutcome {
        let names = enabled_subscriptions(&plan.actions);
        let acting = act::perform_actions(node, &plan.actions, dsns);
        if names.is_empty() {
            return acting.await;
        }
        let waking = async {
            loop {
                sleep(WAKE_PERIOD).await;
                // If waking the manager fails, it wakes by itself later.
                let _ = node.postgres.replication.wake_workers(&names).await;
            }
        };
        tokio::select! {
            outcome = acting => outcome,
            () = waking => PlanOutcome::default(),
        }
    }

    fn note_observation(&mut self, observation: &Observation) {
        reconcile::note_observation(
            &mut self.memory,
            self.node.id(),
            observation.lifecycle.stage,
            observation.roster.as_deref(),
            &observation.observed,
            observation.now.mono,
        );
        let forming = heartbeat::is_forming(&self.node, observation.lifecycle.stage);
        self.node
            .server
            .update_forming(|was| std::mem::replace(was, forming) != forming);
    }

    fn note_outcome(&mut self, observation: &Observation, outcome: &PlanOutcome) {
        let now = self.node.clocks.mono();
        reconcile::note_outcome(
            &mut self.memory,
            outcome,
            observation.roster.as_deref(),
            now,
        );
        if outcome.failure != self.last_failure {
            if let Some(failure) = &outcome.failure {
                warn!("{failure}");
            }
            self.last_failure.clone_from(&outcome.failure);
        }
    }

    /// pglogical's manager sleeps a second between two workers; it is woken until every
    /// subscription that was just enabled has one.
    async fn start_workers(&self, names: &[&str]) {
        match self
            .node
            .postgres
            .replication
            .start_workers(names, WORKERS_START)
            .await
        {
            Ok(missing) if missing.is_empty() => {}
            Ok(missing) => debug!("no apply worker yet for {}", missing.join(", ")),
            Err(error) => debug!("pglogical's manager could not be woken: {error}"),
        }
    }

    fn publish(
        &mut self,
        observation: &Observation,
        home: HomeAnnouncement,
        report: &StatusReport,
    ) {
        let node = &self.node;
        self.publisher.generation = node.identity.generation();
        let facts = PublishedFacts {
            now: observation.now,
            endpoints: node.endpoints(),
            backup: node.for_backup.backups.announcement.borrow().clone(),
            home,
            compares_lost: node.for_rows.rows.view().lost,
            copied_percent: join::current_progress(&node.for_join)
                .and_then(|copy| copy.percent().try_into().ok()),
            findings: shared::to_send(report),
        };
        let inputs = observation.inputs(node, &self.memory);
        let Some(update) = reconcile::record_update(&self.publisher, &inputs, facts) else {
            return;
        };
        match next_version(node, update.version_floor) {
            Ok(version) => {
                let record = NodeRecord {
                    version,
                    ..update.record
                };
                let heartbeat = record.heartbeat;
                node.cluster
                    .publish(record, update.announce, observation.now.mono);
                if update.persist {
                    node.cluster.store_roster();
                }
                self.memory.note_published(heartbeat, &observation.observed);
                if let Some(series) = self.memory.series {
                    node.server.set_series(series);
                }
            }
            Err(error) => warn!("the node record can't be published: {error}"),
        }
    }

    fn report(&mut self, observation: &Observation, plan: &Plan, home: HomeReport) -> StatusReport {
        let node = Arc::clone(&self.node);
        let inputs = observation.inputs(&node, &self.memory);
        let (mut state, _, _) = state_of(&inputs);
        let around = super::status::status_inputs(&node, observation.now, self.since);
        if let (Some((_, founding, _)), NodeState::Discovering) = (&around.founding, state) {
            state = *founding;
        }
        let mut around = around;
        around.home = home;
        if self.state != Some(state) {
            self.since = observation.now.wall;
            around.since = observation.now.wall;
            let from = self.state.map_or("started", NodeState::label);
            let text = format!("{from} -> {}", state.label());
            node.record_event(EventKind::StateChanged, text);
            self.state = Some(state);
        }
        for failure in self.upgrade_failure.iter().chain(&self.last_failure) {
            around
                .findings
                .push(super::status::failure_finding(failure));
        }
        let mut report = build_report(&inputs, plan, around);
        if node.settings.paths.is_container() {
            crate::container::remedies::translate_report(&mut report);
        }
        let line = super::status::status_line(&report);
        if line != self.status_line {
            self.systemd.status(&line);
            self.status_line = line;
        }
        report
    }
}

async fn pet_watchdog(systemd: &Systemd) -> std::convert::Infallible {
    for _ in 0..TURN_MAX.as_secs() / RENEWAL.as_secs() {
        sleep(RENEWAL).await;
        systemd.watchdog();
    }
    std::future::pending().await
}

async fn prepare_settings(node: &AgentState) {
    if let Err(error) = act::upgrade_module(node).await {
        warn!("the server module can't be installed: {error:#}");
    }
    let _alone = node.config.writing.lock().await;
    match run_blocking(node, needed_now).await {
        Ok(needed) => node.postgres.observer.compare_settings_with(needed).await,
        Err(error) => warn!("the settings can't be checked: {error:#}"),
    }
}

/// The names of the subscriptions that `actions` enable.
fn enabled_subscriptions(actions: &[Action]) -> Vec<&str> {
    let names = actions.iter().filter_map(|action| {
        let Action::EnableSubscription { subscription, .. } = action else {
            return None;
        };
        Some(subscription.as_str())
    });
    names.collect()
}

/// The next version of our own record: above every one that was ever sent.
fn next_version(node: &AgentState, floor: u64) -> Result<u64, DurableError> {
    node.identity.raise_record_version(floor)?;
    node.identity.next_record_version()
}

/// The first passwords of the owner and of the sites' roles, as far as they can be read.
fn first_passwords(settings: &PostgresSettings) -> Verifiers {
    let mut passwords = Verifier::read_site_passwords(settings).unwrap_or_else(|error| {
        error!("the sites' roles get no passwords; set them with ALTER ROLE: {error}");
        Verifiers::new()
    });
    match Verifier::configured(settings) {
        Ok(password) => passwords.extend(settings.owner.clone().zip(password)),
        Err(error) => error!("the owner gets no password; set it with ALTER ROLE: {error}"),
    }
    passwords
}
