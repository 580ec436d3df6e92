//! Does what an operator asks for over the control socket.

use crate::cluster::membership::{self, Removal, Rotation};
use crate::failover::drain::{self, drain_node};
use crate::failover::home;
use crate::health::doctor;
use crate::rows::{incidents, verify};
use crate::schema::{self, failed_statement, history};
use crate::state::agent::AgentState;
use crate::state::context::DaemonContext;
use crate::{backup, config, conflicts, join};
use anyhow::{Context, bail};
use pgaa_base::config::WriteMode;
use pgaa_base::events::{EventKind, Events};
use pgaa_base::trust::TokenId;
use pgaa_base::trust::tokens::{TokenListing, TokenRefused};
use pgaa_core::cluster::lifecycle::{Lifecycle, Stage};
use pgaa_core::cluster::reachability::Reach;
use pgaa_core::cluster::record::{EdgeState, NodeRecord};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::state::NodeState;
use pgaa_core::conflicts::report::{ConflictQuery, ConflictReport};
use pgaa_core::founding::Released;
use pgaa_core::ids::NodeId;
use pgaa_core::status::StatusReport;
use pgaa_core::time::Wall;
use pgaa_core::verify::{ComparisonRequest, ComparisonUpdate};
use pgaa_network::control::{Act, ActOutcome, ConfigAct, ControlHost};
use pgaa_postgres::SequenceFix;
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

/// How long a join token lives when the operator names no time: long enough to boot machines,
/// short enough not to matter when it leaks.
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);

/// The allowed lifetimes of a join token.
const TTL_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(3650 * 24 * 3600);

/// How long a command waits for an agent that has just started. Some commands repair a server that hangs.
const FIRST_OBSERVATION_MAX: Duration = Duration::from_secs(8);

/// How long a command that watches the status waits for a fresh report. After that it starts with an older one.
const REFRESH_MAX: Duration = Duration::from_secs(2);

const SHARED_SEQUENCES: &str =
    "only the home takes writes, and all sequences continue there: none needs ranges";

/// The acts of one agent.
pub struct ControlService(pub Arc<DaemonContext>);

#[tonic::async_trait]
impl ControlHost for ControlService {
    fn status(&self) -> watch::Receiver<Arc<StatusReport>> {
        self.0.watch_status()
    }

    async fn refresh_status(&self) {
        let mut reports = self.0.watch_status();
        reports.mark_unchanged();
        // Wait for two reports, because the first may come from an iteration of the loop that is already running.
        let observed = async {
            for _ in 0..2 {
                self.0.cluster.changed.notify_one();
                let _ = reports.changed().await;
            }
        };
        let _ = tokio::time::timeout(REFRESH_MAX, observed).await;
    }

    fn events(&self) -> &Events {
        &self.0.events
    }

    async fn act(&self, act: Act) -> ActOutcome {
        let _ = tokio::time::timeout(FIRST_OBSERVATION_MAX, self.0.await_first_observation()).await;
        match perform_act(&self.0, act).await {
            Ok(outcome) => outcome,
            Err(error) => ActOutcome::refused(format!("{error:#}")),
        }
    }

    fn verify(
        &self,
        request: ComparisonRequest,
    ) -> anyhow::Result<mpsc::Receiver<ComparisonUpdate>> {
        ensure_server(&self.0)?;
        verify::start_comparison(&self.0.for_rows, request)
    }

    async fn conflicts(&self, query: ConflictQuery) -> anyhow::Result<ConflictReport> {
        ensure_server(&self.0)?;
        conflicts::build_report(&self.0.for_conflicts, query).await
    }
}

/// Would it be done in the name of the member whose copy this machine is?
fn uses_member_identity(act: &Act) -> bool {
    match act {
        Act::TokenCreate { .. }
        | Act::TokenRevoke { .. }
        | Act::Leave { .. }
        | Act::Forget { .. }
        | Act::RotateKeys { .. }
        | Act::FoundOnlyMe { .. }
        | Act::PromiseRelease { .. }
        | Act::SkipTransaction { .. }
        | Act::DecideConflict { .. }
        | Act::BackupRun { .. }
        | Act::SchemaAllowWithout { .. }
        | Act::HomeMove { .. }
        | Act::Purge { .. }
        | Act::Rejoin { .. } => true,
        Act::Incident(act) => !matches!(act, pgaa_network::control::IncidentAct::Show(_)),
        Act::Config(act) => matches!(
            act,
            ConfigAct::Change { .. } | ConfigAct::Restart(_) | ConfigAct::UserDataToken
        ),
        Act::BackupOwner { move_to } => move_to.is_some(),
        Act::TokenList
        | Act::BackupList
        | Act::SequencesList
        | Act::SequencesFix { .. }
        | Act::SchemaLog { .. }
        | Act::SchemaCheck
        | Act::Doctor
        | Act::CheckRepairs
        | Act::RestartPostgres
        | Act::Drain
        | Act::PromiseShow => false,
    }
}

/// Is it something that a witness can do?
fn needs_no_server(act: &Act) -> bool {
    matches!(
        act,
        Act::TokenCreate { .. }
            | Act::TokenList
            | Act::TokenRevoke { .. }
            | Act::Leave { .. }
            | Act::Forget { .. }
            | Act::RotateKeys { .. }
            | Act::HomeMove { .. }
            | Act::PromiseShow
            | Act::PromiseRelease { .. }
            | Act::Doctor
    ) || matches!(act, Act::Config(act) if !matches!(act, ConfigAct::ForceRestart | ConfigAct::AllowWithoutModule | ConfigAct::Balancer { .. }))
}

fn ensure_server(node: &AgentState) -> anyhow::Result<()> {
    anyhow::ensure!(
        !node.settings.policy.is_witness,
        "this node is a witness, and has no database: run it on another node"
    );
    Ok(())
}

async fn perform_act(node: &Arc<DaemonContext>, act: Act) -> anyhow::Result<ActOutcome> {
    if node.cluster.lifecycle().copied && uses_member_identity(&act) {
        bail!("this machine is a copy of a member and can't act as that member: pgaa-agent status");
    }
    if !needs_no_server(&act) {
        ensure_server(node)?;
    }
    match act {
        Act::TokenCreate { ttl, machines } => {
            token_create(node, ttl.unwrap_or(TOKEN_TTL), machines)
        }
        Act::TokenList => token_list(node),
        Act::TokenRevoke { id } => token_revoke(node, &id),
        Act::SequencesList => sequences_list(node).await,
        Act::SequencesFix {
            sequences: names,
            dry_run,
        } => assign_ranges(node, &names, dry_run).await,
        Act::SchemaLog { limit } => history::show_log(&node.for_schema, limit).await,
        Act::Doctor => doctor::run_checkup(&node.for_health).await,
        Act::Purge {
            older_than,
            dry_run,
        } => conflicts::expiry::purge_history(&node.for_conflicts, older_than, dry_run).await,
        Act::SchemaCheck => history::check_schemas(&node.for_schema).await,
        Act::SchemaAllowWithout { node: wanted } => {
            schema::allow_without(&node.for_schema, &wanted)
        }
        Act::Leave { force } => begin_leave(node, force).await,
        Act::Forget {
            node: wanted,
            force,
            compromised,
        } => {
            let roster = node
                .cluster
                .roster()
                .context("this node is in no cluster")?;
            let target = match silent_namesake(node, &roster, &wanted).filter(|_| !compromised) {
                Some(silent) => silent,
                None => membership::find_member(&roster, &wanted)?,
            };
            let how = Removal { force, compromised };
            let removed = membership::remove_member(&node.for_cluster, target, how).await;
            removed.map(ActOutcome::done)
        }
        Act::RotateKeys { force, routine, ca } => {
            let ca = ca.as_ref().map(|ca| ca.0.as_bytes());
            let how = Rotation { force, routine, ca };
            let rotated = membership::rotate_keys(&node.for_cluster, how).await;
            rotated.map(ActOutcome::done)
        }
        Act::HomeMove {
            node: wanted,
            site,
            force,
        } => home::move_to(&node.for_failover, &wanted, site, force).await,
        Act::RestartPostgres => config::restart::on_request(&node.for_config, false)
            .await
            .map(ActOutcome::done),
        Act::Config(act) => config::perform_act(&node.for_config, act).await,
        Act::CheckRepairs => crate::rows::check::ensure_repaired(&node.for_rows)
            .await
            .map(|()| ActOutcome::done("")),
        Act::Drain => Ok(drain::before_stop(&node.for_failover).await),
        Act::FoundOnlyMe { promise_holder } => found_single_node(node, promise_holder),
        Act::PromiseShow => promise_show(node),
        Act::SkipTransaction {
            node: provider,
            transaction,
        } => conflicts::skip_transaction(&node.for_conflicts, &provider, &transaction).await,
        Act::DecideConflict {
            conflict,
            apply_remote,
        } => conflicts::decide_conflict(&node.for_conflicts, conflict, apply_remote).await,
        Act::Incident(act) => incidents::perform_act(&node.for_rows, act).await,
        Act::PromiseRelease { candidate } => promise_release(node, candidate),
        Act::BackupOwner { move_to: None } => backup::show_owner(&node.for_backup),
        Act::BackupOwner {
            move_to: Some(wanted),
        } => backup::move_to(&node.for_backup, &wanted).await,
        Act::BackupList => backup::list_backups(&node.for_backup).await,
        Act::BackupRun { kind } => backup::run_now(&node.for_backup, kind),
        Act::Rejoin { node: named } => begin_rejoin(node, &named).await,
    }
}

/// The only member with this name that doesn't answer. A dead node's successor often has its name.
fn silent_namesake(node: &AgentState, roster: &Roster, name: &str) -> Option<NodeId> {
    let reach = node.cluster.reach(node.clocks.mono()).into_iter();
    let mut silent = reach.filter(|(it, reach)| *reach != Reach::Up && roster.name_of(*it) == name);
    let (member, reach) = silent.next()?;
    (reach == Reach::Down && silent.next().is_none()).then_some(member)
}

fn token_create(
    node: &DaemonContext,
    ttl: Duration,
    machines: Option<u32>,
) -> anyhow::Result<ActOutcome> {
    if !TTL_RANGE.contains(&ttl) {
        bail!("a token can be valid for one minute (1m) to ten years (3650d)");
    }
    if node.cluster.roster().is_none() {
        bail!("this node is in no cluster yet; its token is the one in its configuration");
    }
    let token = node
        .for_cluster
        .trust
        .tokens
        .create(node.clocks.wall(), ttl, machines)?;
    node.for_cluster.trust.notify_tokens_changed();
    let text = token.reveal();
    node.record_event(EventKind::TokenCreated, "a join token was created");
    let document = json!({ "token": text.as_str(), "ttl_s": ttl.as_secs(), "machines": machines });
    Ok(ActOutcome::done(text.as_str()).with_json(document))
}

fn token_list(node: &DaemonContext) -> anyhow::Result<ActOutcome> {
    let now = node.clocks.wall();
    let listing = node.for_cluster.trust.tokens.list(now);
    let document = serde_json::to_value(&listing)?;
    let text = match listing.len() {
        0 => "no join token is known here: pgaa-agent token create".to_owned(),
        _ => {
            let lines = listing.iter().map(|token| token_line(token, now));
            lines.collect::<Vec<_>>().join("\n")
        }
    };
    Ok(ActOutcome::done(text).with_json(document))
}

/// Describes a token: its ID, its lifetime, and whom it admits.
fn token_line(token: &TokenListing, now: Wall) -> String {
    let until = match (&token.refused, token.expires_at) {
        (Some(why), _) => why.to_string(),
        (None, Some(at)) => match (at.0 - now.0) / 60_000 {
            minutes @ 0..120 => format!("valid for {minutes} min"),
            minutes @ 120..2880 => format!("valid for {} h", minutes / 60),
            minutes => format!("valid for {} d", minutes / 1440),
        },
        (None, None) => "valid until the cluster has formed".to_owned(),
    };
    let machines = match token.machines_max {
        // The founder counts without having used it.
        Some(max) if token.refused == Some(TokenRefused::UsedUp) => {
            format!("{max} of {max} machines")
        }
        Some(max) => format!("{} of {max} machines", token.uses),
        None => format!("{} machines, any number", token.uses),
    };
    format!("{}  {until}  used by {machines}", token.id.as_str())
}

fn token_revoke(node: &DaemonContext, id: &str) -> anyhow::Result<ActOutcome> {
    let id = TokenId::new(id)?;
    node.for_cluster.trust.tokens.revoke(&id)?;
    node.for_cluster.trust.notify_tokens_changed();
    let text = format!(
        "join token {} is revoked; members enrolled with it stay",
        id.as_str()
    );
    node.record_event(EventKind::TokenRevoked, text.clone());
    Ok(ActOutcome::done(text))
}

/// The sequences that were named, with their schemas.
fn full_names(names: &[String], known: &[SequenceFix]) -> anyhow::Result<Vec<String>> {
    let full = |name: &String| {
        let mut found = known.iter().map(|fix| &fix.sequence).filter(|full| {
            let bare = full
                .strip_suffix(name.as_str())
                .and_then(|rest| rest.strip_suffix('.'));
            *full == name || bare.is_some_and(|schema| !schema.is_empty())
        });
        match (found.next(), found.next()) {
            (Some(one), None) => Ok(one.clone()),
            (Some(one), Some(other)) => {
                bail!("{name} can be {one} or {other}: write it with its schema")
            }
            (None, _) => bail!(
                "no primary key takes its values from a sequence {name}; see pgaa-agent sequences list"
            ),
        }
    };
    names.iter().map(full).collect()
}

async fn assign_ranges(
    node: &DaemonContext,
    names: &[String],
    dry_run: bool,
) -> anyhow::Result<ActOutcome> {
    if node.settings.writes.mode == WriteMode::Home {
        return Ok(ActOutcome::done(SHARED_SEQUENCES).with_json(json!([])));
    }
    let pending = node.for_failover.home_lease.pending_change();
    if let Some(pending) = pending.filter(|it| it.former.is_some()) {
        bail!(
            "the change of [writes] is not complete, and gives each node its ranges by itself: {}",
            pending.why
        );
    }
    let wanted = match names {
        [] => Vec::new(),
        names => full_names(names, &node.postgres.ddl.fix_sequences(&[], true).await?)?,
    };
    let fixes = node.postgres.ddl.fix_sequences(&wanted, dry_run).await?;
    let changed = fixes.iter().filter(|fix| !fix.ranged);
    let mut changed: Vec<String> = changed.map(|fix| fix.sequence.clone()).collect();
    if names.is_empty() {
        changed.extend(node.postgres.ddl.separate_ranges(dry_run).await?);
        changed.sort();
        changed.dedup();
    }
    let names = changed.join(", ");
    let text = match (changed.len(), dry_run) {
        (0, _) => "each node has its own values of every sequence that feeds a key".to_owned(),
        (_, true) => format!("would give each node its own values of {names}"),
        (_, false) => format!("gave each node its own values of {names}"),
    };
    if !dry_run && !changed.is_empty() {
        node.record_event(EventKind::SequencesFixed, text.clone());
    }
    if !dry_run {
        schema::confirm_ranges(&node.for_schema, &wanted).await?;
    }
    Ok(ActOutcome::done(text).with_json(sequence_rows(&fixes)))
}

async fn sequences_list(node: &DaemonContext) -> anyhow::Result<ActOutcome> {
    let known = node.postgres.ddl.fix_sequences(&[], true).await?;
    let line = |one: &SequenceFix| {
        let values = if one.ranged {
            "each node has its own values"
        } else {
            "all nodes give the same values: pgaa-agent sequences fix"
        };
        format!(
            "{}  for {}.{}  {values}",
            one.sequence, one.table, one.column
        )
    };
    let text = match known.as_slice() {
        [] if node.settings.writes.mode == WriteMode::Home => SHARED_SEQUENCES.to_owned(),
        [] => "no primary key takes its values from a sequence".to_owned(),
        known => known.iter().map(line).collect::<Vec<_>>().join("\n"),
    };
    Ok(ActOutcome::done(text).with_json(sequence_rows(&known)))
}

fn sequence_rows(fixes: &[SequenceFix]) -> Value {
    let row = |fix: &SequenceFix| {
        json!({
            "sequence": fix.sequence,
            "table": fix.table,
            "column": fix.column,
            "narrow": fix.narrow,
            "ranged": fix.ranged,
        })
    };
    fixes.iter().map(row).collect()
}

/// Blocks client connections, notes the heartbeat that closes the stream, and lets the plan do the rest.
async fn begin_leave(node: &Arc<DaemonContext>, force: bool) -> anyhow::Result<ActOutcome> {
    match node.cluster.lifecycle().stage {
        Stage::Ready | Stage::Leaving => {}
        Stage::Left => return Ok(ActOutcome::done("this node has left already")),
        Stage::Single | Stage::Founding | Stage::Joining(_) => {
            bail!("this node is not a member yet: stop its agent instead")
        }
        Stage::Resyncing => {
            bail!("this node is resynchronising: wait with pgaa-agent wait --for=ready")
        }
    }
    if node.settings.policy.is_witness {
        node.cluster.update_lifecycle(|lifecycle| {
            lifecycle.stage = Stage::Leaving;
            lifecycle.leave_by_force |= force;
        })?;
        return Ok(ActOutcome::done(
            "leaving: pgaa-agent wait --for=left returns when it is done",
        ));
    }
    if node.cluster.with_roster(|roster| roster.records.len()) == Some(1) {
        bail!(
            "this is the last node, and applications would lose their database. The page Uninstall of the \
             documentation describes how to return to plain PostgreSQL"
        );
    }
    membership::ensure_removable(node)?;
    let lacking = members_with_gaps(node);
    if !force && !lacking.is_empty() {
        bail!(
            "{} changes of this node, and would lack them for good: see pgaa-agent status there. To leave anyway: \
             pgaa-agent node leave --force, and then, on another node, pgaa-agent verify --repair",
            match lacking.as_slice() {
                [one] => format!("{one} lacks"),
                several => format!("{} lack", several.join(" and ")),
            }
        );
    }
    let mut drained = None;
    if node.cluster.lifecycle().stage == Stage::Ready {
        drained = Some(drain_node(&node.for_failover, "this node leaves the mesh").await);
    }
    // Change the stage before blocking, because the plan of a ready node would allow connections again.
    node.cluster.enter_stage(Stage::Leaving)?;
    let blocked = join::block_applications(&node.for_join).await;
    blocked.context("correct this, and run pgaa-agent node leave again")?;
    let last = node.write_heartbeat().await?;
    node.cluster.update_lifecycle(|lifecycle| {
        lifecycle.leave_after.get_or_insert(last);
        lifecycle.leave_by_force |= force;
    })?;
    node.record_event(
        EventKind::Leaving,
        "this node leaves the mesh: client connections are blocked",
    );
    drop(drained);
    let text = "leaving: client connections are blocked; pgaa-agent status shows which changes are still \
         sent, pgaa-agent wait --for=left returns when it is done";
    Ok(ActOutcome::done(text))
}

/// The ready members that have lost what they need next from this node.
fn members_with_gaps(node: &AgentState) -> Vec<String> {
    let me = node.id();
    let lacks = |record: &NodeRecord| {
        let edge = record.edges.get(&me);
        let lost = edge.is_some_and(|edge| edge.state == EdgeState::NeedsResync);
        record.state == NodeState::Ready && lost
    };
    let names = node.cluster.with_roster(|roster| {
        let lacking = roster.records.values().filter(|record| lacks(record));
        lacking.map(|record| record.name.to_string()).collect()
    });
    names.unwrap_or_default()
}

fn found_single_node(node: &DaemonContext, holder: Option<NodeId>) -> anyhow::Result<ActOutcome> {
    let now = node.clocks.mono();
    let mut machine = node.for_cluster.formation.founding();
    let step = machine.found_single_node(now, holder, &mut Uuid::new_v4)?;
    if step.persist {
        node.store.set_founding(machine.durable())?;
        machine.note_saved();
    }
    drop(machine);
    node.for_cluster.formation.wake();
    node.record_event(
        EventKind::SingleNode,
        "the operator lets this node form a cluster alone",
    );
    Ok(ActOutcome::done(
        "this node alone becomes the cluster; others join it when they start",
    ))
}

fn promise_show(node: &DaemonContext) -> anyhow::Result<ActOutcome> {
    let promise = node
        .for_cluster
        .formation
        .founding()
        .durable()
        .promise
        .clone();
    let text = promise.as_ref().map_or_else(
        || "this node has not voted".to_owned(),
        |p| {
            format!(
                "this node has voted for {} ({}) at {}",
                p.name, p.candidate, p.at
            )
        },
    );
    Ok(ActOutcome::done(text).with_json(serde_json::to_value(&promise)?))
}

fn promise_release(node: &DaemonContext, candidate: NodeId) -> anyhow::Result<ActOutcome> {
    let now = node.clocks.mono();
    let mut machine = node.for_cluster.formation.founding();
    let released = machine.release_promise(now, candidate)?;
    node.store.set_founding(machine.durable())?;
    machine.note_saved();
    drop(machine);
    node.for_cluster.formation.wake();
    let text = match released {
        Released::Promise => format!("the vote for {candidate} is withdrawn"),
        Released::Decree => format!(
            "this node has discarded the cluster that {candidate} formed; repeat this on every founding member, \
             then: systemctl restart pgaa-agent"
        ),
    };
    node.record_event(EventKind::VoteReleased, text.clone());
    Ok(ActOutcome::done(text))
}

async fn begin_rejoin(node: &DaemonContext, named: &str) -> anyhow::Result<ActOutcome> {
    let name = node.settings.node.name.as_str();
    if named == name
        && node.cluster.lifecycle().quarantined.is_none()
        && let Some(author) = failed_statement::start_resync(&node.for_schema).await?
    {
        return Ok(ActOutcome::done(format!(
            "when the others have its changes, {name} blocks clients, is exported and emptied, and is copied from \
             {author}: pgaa-agent status shows the progress and the file"
        )));
    }
    let in_cluster = node.cluster.roster().is_some();
    if let Some(refusal) = reason_to_keep_data(&node.cluster.lifecycle(), in_cluster, name, named) {
        bail!(refusal);
    }
    join::start_over(&node.for_join);
    Ok(ActOutcome::done(format!(
        "the data of {name} is exported, then the node is emptied and joins again: pgaa-agent status \
         shows the progress and the file"
    )))
}

/// The reason why a node that is no ready member must keep its data. Only a quarantined one discards it, and only if the
/// operator has named it.
fn reason_to_keep_data(
    lifecycle: &Lifecycle,
    in_cluster: bool,
    name: &str,
    named: &str,
) -> Option<String> {
    if named != name {
        return Some(format!(
            "this node is {name}, not {named}; to confirm that its data is replaced: pgaa-agent node \
             reinit {name}"
        ));
    }
    if lifecycle.replaced {
        return Some(format!(
            "{name} was removed, and can only join as a new node: pgaa-agent status"
        ));
    }
    if lifecycle.quarantined.is_none() {
        return Some(format!(
            "{name} is not quarantined, and no ready member: pgaa-agent status"
        ));
    }
    (!in_cluster)
        .then(|| format!("{name} is in no cluster that it could join again: pgaa-agent status"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_is_set_apart_and_named_gives_up_what_it_holds() {
        let apart = Lifecycle {
            quarantined: Some("it was rolled back".to_owned()),
            ..Lifecycle::default()
        };
        let refusal = |lifecycle: &Lifecycle, in_cluster, named| {
            reason_to_keep_data(lifecycle, in_cluster, "c", named).unwrap_or_default()
        };
        assert_eq!(refusal(&apart, true, "c"), "");
        let another = refusal(&apart, true, "a");
        assert!(another.contains("this node is c, not a"), "{another}");
        assert!(another.ends_with("pgaa-agent node reinit c"), "{another}");
        let member = refusal(&Lifecycle::default(), true, "c");
        assert!(member.starts_with("c is not quarantined"), "{member}");
        let nobody = refusal(&apart, false, "c");
        assert!(nobody.starts_with("c is in no cluster"), "{nobody}");
    }

    #[test]
    fn sequences_are_found_by_their_names_with_and_without_schema() {
        let known = ["public.a_seq", "x.a_seq", "x.b_a_seq"].map(|sequence| SequenceFix {
            sequence: sequence.to_owned(),
            table: "t".to_owned(),
            column: "c".to_owned(),
            narrow: false,
            ranged: false,
        });
        let found = |name: &str| full_names(&[name.to_owned()], &known).map_err(|e| e.to_string());
        assert_eq!(found("x.a_seq"), Ok(vec!["x.a_seq".to_owned()]));
        assert_eq!(found("b_a_seq"), Ok(vec!["x.b_a_seq".to_owned()]));
        assert!(
            found("a_seq")
                .unwrap_err()
                .starts_with("a_seq can be public.a_seq or x.a_seq")
        );
        for unknown in ["nope", "", "seq", ".a_seq"] {
            assert!(
                found(unknown).unwrap_err().starts_with("no primary key"),
                "{unknown:?}"
            );
        }
    }

    #[test]
    fn a_clone_gives_up_nothing_in_the_name_of_its_original() {
        let node = "c".to_owned();
        assert!(uses_member_identity(&Act::Rejoin { node }));
        assert!(!uses_member_identity(&Act::TokenList));
    }
}
