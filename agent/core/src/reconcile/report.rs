//! The status report, made from the same inputs as the plan.

use crate::cluster::lifecycle::Stage;
use crate::cluster::reachability::Reach;
use crate::cluster::record::{EdgeState, NodeRecord};
use crate::cluster::roster::Roster;
use crate::cluster::state::NodeState;
use crate::conflicts::report::ConflictsReport;
use crate::failover::durability::DurabilityReport;
use crate::finding::{Finding, FindingCode, Health, Subject, WaitingOn};
use crate::ids::NodeId;
use crate::observed::{Fact, PostgresFacts};
use crate::plan::{Inputs, Plan, clock, desired_providers, retained_wal, state_of};
use crate::replication::flow::FlowReport;
use crate::replication::locks::LocksReport;
use crate::restore::proof::Proofs;
use crate::rows::RowsView;
use crate::status::{
    AnsweredBy, BackupReport, ClockRow, ClocksReport, ClusterReport, EdgeRow, FoundingReport,
    HomeReport, LocalReport, MemberReport, Progress, SCHEMA_VERSION, StatusReport, causes,
    health_of, shared,
};
use crate::time::Wall;
use std::collections::BTreeMap;
use std::time::Duration;

/// The report's inputs beside the plan and its own.
#[derive(Debug, Clone)]
pub struct StatusInputs {
    /// Has the last observation of the server ended with a timeout?
    pub has_server_timed_out: bool,
    /// The reporting node.
    pub answered_by: AnsweredBy,
    /// How often the agent has started.
    pub generation: u64,
    /// Since when the node is in its state.
    pub since: Wall,
    /// How long ago each record arrived, milliseconds.
    pub ages_ms: BTreeMap<NodeId, u64>,
    /// When the node's certificate expires.
    pub certificate_expires: Option<Wall>,
    /// The founding, while it is under way, and the state it stands for.
    pub founding: Option<(FoundingReport, NodeState, String)>,
    /// The conditions that the founding waits for.
    pub founding_waiting: Vec<WaitingOn>,
    /// Findings of the shell.
    pub findings: Vec<Finding>,
    /// How the row check stands.
    pub rows: RowsView,
    /// Progress of something long.
    pub progress: Option<Progress>,
    /// The results of this node's backup verifications, if any.
    pub proofs: Option<Proofs>,
    /// The backups, where there is a repository.
    pub backup: Option<BackupReport>,
    /// The conflict statistics.
    pub conflicts: ConflictsReport,
    /// Why load balancers should avoid this node, although it takes writes.
    pub withheld: Option<String>,
    /// See [`LocalReport::oldest_transaction_ms`].
    pub oldest_transaction_ms: Option<u64>,
    /// See [`LocalReport::flush_us`].
    pub flush_us: Option<u64>,
    /// See [`LocalReport::commit_us`].
    pub commit_us: Option<u64>,
    /// Where applications write that write to one node at a time.
    pub home: HomeReport,
    /// How many nodes have a commit before it returns, where more than one should.
    pub durability: Option<DurabilityReport>,
    /// See [`StatusReport::flow`].
    pub flow: FlowReport,
    /// See [`StatusReport::locks`].
    pub locks: Option<LocksReport>,
}

/// Makes the report.
#[must_use]
pub fn build_report(inputs: &Inputs<'_>, plan: &Plan, mut around: StatusInputs) -> StatusReport {
    let postgres = inputs.observed.postgres.known();
    let awaits_restart = postgres.is_some_and(PostgresFacts::awaits_first_restart);
    if awaits_restart {
        // One line says what to do, and everything else follows from it.
        around.founding = None;
        around.founding_waiting.clear();
    }
    let everyone = inputs
        .roster
        .map_or_else(Vec::new, |r| member_rows(inputs, r, &around));
    let mut findings = plan.findings.clone();
    findings.extend(clock::clock_findings(inputs));
    findings.extend(around.findings.iter().cloned());
    findings.extend(state_finding(inputs, &around).filter(|_| !awaits_restart));
    findings.extend(
        around
            .durability
            .as_ref()
            .and_then(DurabilityReport::finding),
    );
    findings.extend(around.flow.finding());
    let certificate = around
        .certificate_expires
        .filter(|_| inputs.lifecycle.stage == crate::cluster::lifecycle::Stage::Ready);
    findings.extend(
        certificate.and_then(|it| super::limits::certificate_finding(it, around.answered_by.at)),
    );
    findings.extend(
        postgres.and_then(|it| super::limits::wraparound_finding(it.storage.oldest_id.as_ref()?)),
    );
    findings.extend(shared::of_members(&findings, &everyone));
    let is_witness = |row: &MemberReport| inputs.roster.is_some_and(|it| it.is_witness(row.node));
    let (witnesses, members): (Vec<_>, Vec<_>) = everyone.into_iter().partition(is_witness);
    let causes = causes::fold_findings(&findings, &around.answered_by.name).into_iter();
    let ordered = causes.flat_map(|it| [it.finding].into_iter().chain(it.consequences));
    let findings: Vec<Finding> = ordered.cloned().collect();
    let mut waiting_on = around.founding_waiting.clone();
    waiting_on.extend(plan.waiting.iter().cloned());
    StatusReport {
        schema_version: SCHEMA_VERSION,
        health: health_of(&findings),
        cluster: inputs
            .roster
            .map(|roster| cluster_row(inputs, roster, &members)),
        node: local_row(inputs, &around),
        home: around.home.clone(),
        edges: inputs
            .roster
            .map_or_else(Vec::new, |r| edge_rows(inputs, r, &around)),
        members,
        witnesses,
        clock: clock_report(inputs, &around),
        tables: plan.tables.clone(),
        rows: around.rows,
        waiting_on,
        findings,
        doing: plan.actions.iter().map(ToString::to_string).collect(),
        conflicts: around.conflicts,
        durability: around.durability,
        flow: around.flow,
        locks: around.locks,
        consumers: postgres.map_or_else(Vec::new, |it| it.storage.consumers.clone()),
        founding: around.founding.map(|(founding, _, _)| founding),
        proofs: around.proofs,
        backup: around.backup,
        answered_by: around.answered_by,
    }
}

fn local_row(inputs: &Inputs<'_>, around: &StatusInputs) -> LocalReport {
    let (mut state, phase, mut reason) = state_of(inputs);
    if let (Some((_, founding, why)), NodeState::Discovering) = (&around.founding, state) {
        state = *founding;
        reason.clone_from(why);
    }
    if state == NodeState::Ready && !inputs.policy.is_witness {
        if around.home.is_reader(inputs.me) {
            "in the mesh, serving reads".clone_into(&mut reason);
        } else if around
            .durability
            .as_ref()
            .is_some_and(DurabilityReport::blocks_commits)
        {
            "in the mesh, but commits wait for other nodes".clone_into(&mut reason);
        }
    }
    let postgres = inputs.observed.postgres.known();
    LocalReport {
        state,
        phase,
        progress: around.progress.clone(),
        reason,
        since: around.since,
        gate_open: postgres.is_some_and(|p| p.gate_open),
        ordinal: inputs.lifecycle.ordinal,
        generation: around.generation,
        postgres_error: match &inputs.observed.postgres {
            Fact::Known(_) => None,
            Fact::Unknown(why) => (!inputs.policy.is_witness).then(|| why.clone()),
        },
        drifts: postgres.map(|p| p.drifts.clone()).unwrap_or_default(),
        restart_pending: postgres
            .map(|p| p.restart_pending.clone())
            .unwrap_or_default(),
        clock: inputs.observed.clock.local,
        withheld: around
            .withheld
            .clone()
            .or_else(|| clock::unready_reason(inputs)),
        behind_ms: behind_ms(inputs),
        certificate_expires: around.certificate_expires,
        wal_disk: inputs.observed.wal_disk.known().copied(),
        oldest_transaction_ms: around.oldest_transaction_ms,
        flush_us: around.flush_us,
        commit_us: around.commit_us,
    }
}

/// Heartbeats are written once a second, and observed once a second.
const HEARTBEAT_SEEN_WITHIN: Duration = Duration::from_secs(2);

/// How far this node is behind the member that it lags most, of those that answer, are ready and can send.
fn behind_ms(inputs: &Inputs<'_>) -> Option<u64> {
    let (roster, postgres) = (inputs.roster?, inputs.observed.postgres.known()?);
    let up = |record: &&NodeRecord| {
        let reach = inputs.observed.peers.get(&record.node);
        record.node != inputs.me
            && record.state == NodeState::Ready
            && reach == Some(&Reach::Up)
            && !inputs.observed.probed.faltering.contains(&record.node)
    };
    let behind = |record: &NodeRecord| {
        let (_, _, arrived) = inputs.memory.heartbeats.get(&record.node)?;
        let lag_ms = postgres.heartbeats.get(&record.node)?.lag_ms.max(0);
        let silent = inputs.now.since(*arrived);
        let overdue = silent.saturating_sub(HEARTBEAT_SEEN_WITHIN).as_millis();
        let overdue_ms = u64::try_from(overdue).unwrap_or(u64::MAX);
        Some(lag_ms.unsigned_abs().saturating_add(overdue_ms))
    };
    let providers = roster.records.values().filter(up);
    providers
        .map(behind)
        .try_fold(0, |most, one| Some(most.max(one?)))
}

fn cluster_row(inputs: &Inputs<'_>, roster: &Roster, members: &[MemberReport]) -> ClusterReport {
    ClusterReport {
        id: roster.decree.cluster,
        name: roster.decree.cluster_name.to_string(),
        database: inputs.policy.database.clone(),
        founder: roster.decree.founder,
        ready: members
            .iter()
            .filter(|m| m.state == Some(NodeState::Ready) && m.reach == Reach::Up)
            .count(),
        members: members.len(),
        max_nodes: inputs.policy.max_nodes,
        conflict_resolution: inputs.policy.conflict_resolution.label().to_owned(),
    }
}

fn member_rows(inputs: &Inputs<'_>, roster: &Roster, around: &StatusInputs) -> Vec<MemberReport> {
    let mut rows: Vec<MemberReport> = roster
        .everyone()
        .into_iter()
        .map(|node| member_row(inputs, roster, around, node))
        .collect();
    rows.sort_by(|a, b| (&a.name, a.node).cmp(&(&b.name, b.node)));
    rows
}

fn member_row(
    inputs: &Inputs<'_>,
    roster: &Roster,
    around: &StatusInputs,
    node: NodeId,
) -> MemberReport {
    let record = roster.record(node);
    let local = node == inputs.me;
    let decreed = || roster.decree.member(node).map(|m| m.ordinal);
    let reach = inputs
        .observed
        .peers
        .get(&node)
        .copied()
        .unwrap_or(Reach::Unknown);
    MemberReport {
        node,
        name: roster.name_of(node),
        site: record.map(|r| r.site.clone()).unwrap_or_default(),
        ordinal: record.and_then(|r| r.ordinal).or_else(decreed),
        state: if local {
            Some(state_of(inputs).0)
        } else {
            record.map(|r| r.state)
        },
        phase: if local {
            state_of(inputs).1
        } else {
            record.and_then(|r| r.phase)
        },
        reach: if local { Reach::Up } else { reach },
        local,
        endpoints: record.map(|r| r.endpoints),
        versions: record.map(|r| r.versions.clone()).unwrap_or_default(),
        clock: if local {
            inputs.observed.clock.local
        } else {
            record.map(|r| r.clock).unwrap_or_default()
        },
        gate_open: record.is_some_and(|r| r.gate_open),
        compares_lost: if local {
            around.rows.lost
        } else {
            record.is_some_and(|r| r.compares_lost)
        },
        queued_indexes: match inputs.observed.postgres.known().filter(|_| local) {
            Some(postgres) => postgres.queued_indexes,
            None => record.map_or(0, |r| r.queued_indexes),
        },
        copied_percent: record.and_then(|r| r.copied_percent),
        findings: match record.filter(|_| !local && reach == Reach::Up) {
            Some(record) => record.findings.clone(),
            None => Vec::new(),
        },
        wal: match inputs.observed.postgres.known().filter(|_| local) {
            Some(postgres) => postgres.wal,
            None => record.map(|r| r.wal).unwrap_or_default(),
        },
        age_ms: if local {
            0
        } else {
            around.ages_ms.get(&node).copied().unwrap_or(0)
        },
    }
}

fn edge_rows(inputs: &Inputs<'_>, roster: &Roster, around: &StatusInputs) -> Vec<EdgeRow> {
    let members = roster.members();
    let mut rows = Vec::new();
    for subscriber in &members {
        for provider in members.iter().filter(|provider| *provider != subscriber) {
            rows.push(edge_row(inputs, roster, around, *subscriber, *provider));
        }
    }
    for held in retained_wal(inputs) {
        let own =
            |row: &&mut EdgeRow| row.provider == inputs.me && row.subscriber == held.subscriber;
        if let Some(row) = rows.iter_mut().find(own) {
            row.applied = row.applied.max(held.confirmed);
            row.received = row.received.max(row.applied);
            row.retained_bytes = Some(held.judged.held_bytes);
            row.budget_bytes = Some(held.judged.budget_bytes);
            row.full_in_s = held.judged.full_within.map(|within| within.as_secs());
        }
    }
    rows
}

fn edge_row(
    inputs: &Inputs<'_>,
    roster: &Roster,
    around: &StatusInputs,
    subscriber: NodeId,
    provider: NodeId,
) -> EdgeRow {
    let own = (subscriber == inputs.me).then(|| crate::plan::edge_reports(inputs));
    let reported = roster
        .records
        .get(&subscriber)
        .map(|r: &NodeRecord| &r.edges);
    let report = own
        .as_ref()
        .or(reported)
        .and_then(|edges| edges.get(&provider));
    // The last report of an unreachable member is stale.
    let silent = inputs.observed.peers.get(&subscriber) == Some(&Reach::Down);
    let report = report.filter(|_| !silent);
    EdgeRow {
        subscriber,
        provider,
        state: report.map_or(EdgeState::Unknown, |r| r.state),
        desired: desired_edge_state(inputs, roster, subscriber, provider),
        lag_ms: report.and_then(|r| r.lag_ms),
        detail: report.map(|r| r.detail.clone()).unwrap_or_default(),
        command: report.map(|r| r.command.clone()).unwrap_or_default(),
        applied: report.map(|r| r.position).unwrap_or_default(),
        received: report
            .map(|r| r.position.max(r.spool.received))
            .unwrap_or_default(),
        receiving: report.is_some_and(|r| r.spool.is_receiving),
        spool_bytes: report.map_or(0, |r| r.spool.bytes),
        relayed_by: report.and_then(|r| r.relayed_by),
        age_ms: around
            .ages_ms
            .get(&subscriber)
            .copied()
            .filter(|_| own.is_none())
            .unwrap_or(0),
        retained_bytes: None,
        budget_bytes: None,
        full_in_s: None,
    }
}

/// The desired state of an edge: replicating between members that are ready or joining.
fn desired_edge_state(
    inputs: &Inputs<'_>,
    roster: &Roster,
    subscriber: NodeId,
    provider: NodeId,
) -> EdgeState {
    let stage = if subscriber == inputs.me {
        inputs.lifecycle.stage
    } else {
        match roster.records.get(&subscriber).map(|r| (r.state, r.phase)) {
            Some((NodeState::Joining, Some(crate::cluster::record::JoinPhase::Founding))) => {
                Stage::Founding
            }
            Some((NodeState::Joining, Some(phase))) => Stage::Joining(phase),
            Some((NodeState::Left | NodeState::Leaving, _)) => Stage::Leaving,
            Some((NodeState::Resyncing, _)) => Stage::Resyncing,
            Some(_) => Stage::Ready,
            None => return EdgeState::Missing,
        }
    };
    let follows = desired_providers(subscriber, stage, roster).contains_key(&provider);
    if follows {
        EdgeState::Replicating
    } else {
        EdgeState::Missing
    }
}

/// The matrix of clocks: this node's row as just measured, the others' by their records.
fn clock_report(inputs: &Inputs<'_>, around: &StatusInputs) -> ClocksReport {
    let policy = &inputs.policy.clock;
    let mut rows = Vec::new();
    if let Some(roster) = inputs.roster {
        let members = roster.members();
        for from in &members {
            let (pairs, age_ms) = match roster.records.get(from) {
                _ if *from == inputs.me => (&inputs.observed.clock.pairs, 0),
                Some(record) => (
                    &record.clock_pairs,
                    around.ages_ms.get(from).copied().unwrap_or(0),
                ),
                None => continue,
            };
            let known = pairs.iter().filter(|(to, _)| members.contains(to));
            rows.extend(known.map(|(to, pair)| ClockRow {
                from: *from,
                to: *to,
                offset_us: pair.offset_us,
                error_us: pair.error_us,
                round_trip_us: pair.round_trip_us,
                age_ms: pair.age_ms.saturating_add(age_ms),
                tolerance_us: policy.tolerance_us(pair.round_trip_us),
            }));
        }
    }
    ClocksReport {
        error_us_max: policy.error_us_max(),
        strict: policy.strict,
        odd: clock::odd_clocks(inputs),
        rows,
    }
}

/// A node that isn't ready is at least degraded, and a server that doesn't answer critical.
fn state_finding(inputs: &Inputs<'_>, around: &StatusInputs) -> Option<Finding> {
    let row = local_row(inputs, around);
    let severity = match row.state {
        NodeState::Ready => return None,
        NodeState::Quarantined => Health::Critical,
        NodeState::Booting if inputs.lifecycle.stage.took_writes() => Health::Critical,
        NodeState::Booting
        | NodeState::Configuring
        | NodeState::Discovering
        | NodeState::Forming
        | NodeState::Enrolling
        | NodeState::WaitingForClock
        | NodeState::Joining
        | NodeState::Resyncing
        | NodeState::Leaving
        | NodeState::Left => Health::Degraded,
    };
    Some(Finding {
        severity,
        code: FindingCode::NotReady.into(),
        text: format!("this node is {}: {}", row.state.label(), row.reason),
        command: match row.state {
            NodeState::Quarantined => quarantine_remedy(inputs, around),
            NodeState::Booting if around.has_server_timed_out => {
                "SELECT pid, pg_blocking_pids(pid), query FROM pg_stat_activity -- or restart a server that doesn't answer".to_owned()
            }
            NodeState::Booting if severity == Health::Critical => {
                "systemctl start postgresql, unless it is starting; /var/log/postgresql shows why it has stopped".to_owned()
            }
            NodeState::Leaving => "pgaa-agent wait --for=left".to_owned(),
            NodeState::Left => {
                "delete this machine; or apt purge pgaa-agent, which lists what is left to clean up"
                    .to_owned()
            }
            NodeState::Booting
            | NodeState::Configuring
            | NodeState::Discovering
            | NodeState::Forming
            | NodeState::Enrolling
            | NodeState::WaitingForClock
            | NodeState::Joining
            | NodeState::Resyncing
            | NodeState::Ready => "pgaa-agent wait --for=ready".to_owned(),
        },
        subject: Subject::default(),
    })
}

/// The remedy by which a quarantined machine becomes a new node.
fn quarantine_remedy(inputs: &Inputs<'_>, around: &StatusInputs) -> String {
    // The member itself is well, and must not be forgotten.
    if inputs.lifecycle.copied {
        return "systemctl stop pgaa-agent && pg_dropcluster --stop $(ls /etc/postgresql) main && pgaa-agent image prepare \
         && reboot: the machine then joins this mesh as a new node. For a staging copy, restore a backup with --drill instead"
            .to_owned();
    }
    // Nobody knows whose rows these are, so that no cluster could be joined again.
    if inputs.lifecycle.quarantined.is_none() || inputs.lifecycle.replaced {
        return "save this database with pg_dump if you need its data; then systemctl stop pgaa-agent && pg_dropcluster \
         --stop $(ls /etc/postgresql) main && pgaa-agent image prepare && reboot: the machine then joins empty"
            .to_owned();
    }
    format!(
        "pgaa-agent node reinit {}: exports this database, empties it, and lets the node join again",
        around.answered_by.name
    )
}
