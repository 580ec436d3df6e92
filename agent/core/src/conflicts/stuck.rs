//! Apply workers that give up at one transaction again and again, and what helps.

use super::WorkerFailure;
use super::remedy::is_transient;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::{Lsn, NodeId};
use crate::observed::ApplyFailure;
use crate::schema::order::Diverged;
use crate::time::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

/// pglogical tries again after 180 s at the latest: one that is silent for longer is over it.
pub const SILENT_MAX: Duration = Duration::from_secs(240);

/// Why a stream doesn't continue past a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckReason {
    /// The explanation for the operator.
    pub why: String,
    /// The end of the edge that has to be resynchronised.
    pub diverged: Option<Diverged>,
}

/// An edge that stands still.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckEdge {
    /// The last failure.
    pub failure: WorkerFailure,
    /// The stream's provider, if it is known.
    pub provider: Option<NodeId>,
    /// Since when it fails at this transaction.
    pub since: Mono,
    /// When it last did.
    pub last: Mono,
    /// How often it did.
    pub times: u32,
    /// Why the agent doesn't go past it by itself, where that was decided.
    pub unsettled: Option<StuckReason>,
    /// A description of the sessions whose locks it waits for.
    pub lock_holders: Vec<String>,
}

/// Only statements have a lock timeout; rows wait without one.
const LOCK_TIMEOUT: &str = "55P03";

/// The marker that `pgaa.fail_change()` puts before the failed statement in an error's detail.
const STATEMENT: &str = "Statement: ";

/// The agent takes up to this long to notice and build a small index.
const INDEX_WAIT_USUAL: Duration = Duration::from_secs(10);

impl WorkerFailure {
    /// Is it a schema change that waits for the agent to build an earlier index?
    #[must_use]
    pub fn waits_for_index(&self) -> bool {
        self.sqlstate == "55000"
            && self.relation.as_deref() == Some("pgaa.schema_change")
            && !self.detail.contains(STATEMENT)
    }
}

impl StuckEdge {
    /// Is it a transaction that changes the schema, and that no waiting helps?
    fn is_failed_statement(&self) -> bool {
        let failure = &self.failure;
        let lasts = match failure.relation.as_deref() {
            Some("pgaa.schema_change") => failure.detail.contains(STATEMENT),
            Some("pgaa.stream_truncate") => false,
            _ => failure.is_of_mesh(),
        };
        lasts && !is_transient(&failure.sqlstate) && self.diverged().is_none()
    }

    /// Is it a schema change that waits for a lock?
    #[must_use]
    pub fn waits_for_lock(&self) -> bool {
        self.failure.sqlstate == LOCK_TIMEOUT
    }

    /// Is it a schema change that waits for the agent to build an earlier index?
    #[must_use]
    pub fn waits_for_index(&self) -> bool {
        self.failure.waits_for_index()
    }

    /// Does it only wait, for a lock or an index?
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.waits_for_lock() || self.waits_for_index()
    }

    /// The end of the edge that has to be resynchronised.
    #[must_use]
    pub fn diverged(&self) -> Option<Diverged> {
        self.unsettled.as_ref()?.diverged
    }

    /// PostgreSQL's error message.
    #[must_use]
    pub fn reason(&self) -> String {
        if self.failure.detail.is_empty() {
            self.failure.message.clone()
        } else {
            format!("{}: {}", self.failure.message, self.failure.detail)
        }
    }
}

/// The edges that stand still, by pglogical's number of the subscription.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StuckEdges {
    edges: BTreeMap<u32, StuckEdge>,
    /// The last transaction that each has left behind: its last error may be read late.
    passed: BTreeMap<u32, Lsn>,
}

impl StuckEdges {
    /// Notes that a worker gave up.
    pub fn note_failure(&mut self, failure: WorkerFailure, provider: Option<NodeId>, now: Mono) {
        let passed = self.passed.get(&failure.subscription);
        if passed.is_some() && passed == failure.commit.map(|commit| commit.lsn).as_ref() {
            return;
        }
        let before = self.edges.get(&failure.subscription);
        let same =
            before.filter(|stuck| failure_identity(&stuck.failure) == failure_identity(&failure));
        let (since, times) = same.map_or((now, 0), |stuck| (stuck.since, stuck.times));
        let unsettled = same.and_then(|stuck| stuck.unsettled.clone());
        let lock_holders = same.map_or_else(Vec::new, |stuck| stuck.lock_holders.clone());
        let stuck = StuckEdge {
            provider,
            since,
            last: now,
            times: times.saturating_add(1).max(failure.attempts),
            unsettled,
            lock_holders,
            failure,
        };
        self.edges.insert(stuck.failure.subscription, stuck);
    }

    /// The stream of this subscription continues behind the transaction with this commit.
    pub fn note_passed(&mut self, subscription: u32, commit: Lsn) {
        self.edges.remove(&subscription);
        self.passed.insert(subscription, commit);
    }

    /// Forgets the failures of dropped subscriptions, whose origins are `retired`. Returns whether there was one.
    ///
    /// A new subscription to the same provider would otherwise be refused for its predecessor's transaction.
    pub fn forget_retired(&mut self, retired: &[u32]) -> bool {
        let before = self.edges.len();
        self.edges
            .retain(|_, stuck| !retired.contains(&stuck.failure.stream_origin));
        self.edges.len() < before
    }

    /// Forgets those that have got over it: `applied` says how far the changes of an origin have been applied here.
    pub fn forget_recovered(&mut self, now: Mono, applied: impl Fn(u32) -> Option<Lsn>) {
        self.edges.retain(|_, stuck| {
            let is_passed = stuck.failure.commit.is_some_and(|commit| {
                // A relayed transaction may also come from its author, or from another node.
                let by_author = commit.relayed_end.zip(applied(commit.origin));
                applied(stuck.failure.stream_origin) > Some(commit.lsn)
                    || by_author.is_some_and(|(end, at)| at >= end)
            });
            now.since(stuck.last) < SILENT_MAX && !is_passed
        });
    }

    /// The one whose changes are a node's.
    #[must_use]
    pub fn of_provider(&self, provider: NodeId) -> Option<&StuckEdge> {
        self.edges
            .values()
            .find(|stuck| stuck.provider == Some(provider))
    }

    /// All of them, by pglogical's number of the subscription.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &StuckEdge)> {
        self.edges.iter().map(|(number, stuck)| (*number, stuck))
    }

    /// Notes why the agent doesn't go past one by itself.
    pub fn note_unsettled(&mut self, subscription: u32, why: StuckReason) {
        if let Some(stuck) = self.edges.get_mut(&subscription) {
            stuck.unsettled = Some(why);
        }
    }

    /// Notes whose locks one waits for.
    pub fn note_lock_holders(&mut self, subscription: u32, holders: Vec<String>) {
        if let Some(stuck) = self.edges.get_mut(&subscription) {
            stuck.lock_holders = holders;
        }
    }

    /// The node whose statement can't run here.
    #[must_use]
    pub fn author_of_failed(&self) -> Option<NodeId> {
        let mut failed = self.edges.values().filter(|one| one.is_failed_statement());
        failed.find_map(|stuck| stuck.provider)
    }

    /// Is there none?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.edges.is_empty()
    }

    /// The findings for `status` on the node `own`. `names` returns a node's name, and `held` describes the WAL that it
    /// retains for this one.
    #[must_use]
    pub fn findings(
        &self,
        now: Mono,
        own: &str,
        names: &dyn Fn(NodeId) -> String,
        held: &dyn Fn(NodeId) -> Option<String>,
    ) -> Vec<Finding> {
        let one = |stuck: &StuckEdge| {
            let name = stuck.provider.map(names);
            let held = stuck.provider.and_then(held);
            let (severity, code) = match stuck.is_waiting() {
                true if stuck.waits_for_index() && now.since(stuck.since) < INDEX_WAIT_USUAL => {
                    (Health::Ok, FindingCode::SchemaWaits)
                }
                true => (Health::Degraded, FindingCode::SchemaWaits),
                false => (Health::Critical, FindingCode::ApplyStuck),
            };
            Finding {
                severity,
                code: code.into(),
                text: finding_text(stuck, name.as_deref(), held.as_deref(), now),
                command: remedy_command(stuck, own, name.as_deref()),
                subject: Subject::peers(name),
            }
        };
        self.edges.values().map(one).collect()
    }

    /// The failures for this node's record, by provider. Their texts don't change between retries, because each change
    /// is gossiped to all members.
    #[must_use]
    pub fn failures(
        &self,
        own: &str,
        names: &dyn Fn(NodeId) -> String,
    ) -> BTreeMap<NodeId, ApplyFailure> {
        let one = |stuck: &StuckEdge| {
            let provider = stuck.provider?;
            let reason = if stuck.is_waiting() {
                format!(
                    "{} waits for {}",
                    describe_waiter(stuck),
                    describe_awaited(stuck)
                )
            } else {
                format!(
                    "{} fails: {}",
                    describe_change(&stuck.failure),
                    failure_message(stuck)
                )
            };
            let failure = ApplyFailure {
                reason,
                // With a command the other nodes report it as critical.
                command: if stuck.waits_for_index() {
                    String::new()
                } else {
                    remedy_command(stuck, own, Some(&names(provider)))
                },
                halts: false,
                diverged: stuck.diverged(),
            };
            Some((provider, failure))
        };
        self.edges.values().filter_map(one).collect()
    }
}

/// The fields by which two failures count as the same.
fn failure_identity(failure: &WorkerFailure) -> (Option<Lsn>, &str) {
    let commit = failure.commit.map(|commit| commit.lsn);
    // Without a transaction it is the words that say what fails.
    let words = if commit.is_some() {
        ""
    } else {
        &failure.message
    };
    (commit, words)
}

/// "INSERT in public.u of transaction 744 (commit 0/64)"
fn describe_change(failure: &WorkerFailure) -> String {
    let mut text = failure.action.as_deref().unwrap_or("a change").to_owned();
    if let Some(relation) = &failure.relation {
        text += &format!(" in {relation}");
    }
    if let Some(commit) = failure.commit {
        text += &format!(" of transaction {} (commit {})", commit.xid, commit.lsn);
    }
    text
}

/// PostgreSQL's error message, and why the agent can't resolve it.
fn failure_message(stuck: &StuckEdge) -> String {
    let mut text = stuck.reason();
    if let Some(StuckReason { why, .. }) = &stuck.unsettled {
        text += &format!("; the agent doesn't skip it: {why}");
    }
    text
}

fn describe_waiter(stuck: &StuckEdge) -> &'static str {
    match stuck.failure.relation.as_deref() {
        Some("pgaa.stream_truncate") => "a TRUNCATE",
        _ => "a schema change",
    }
}

/// "a lock of shop (process 4711, active: SELECT 1)"
fn describe_awaited(stuck: &StuckEdge) -> String {
    match stuck.lock_holders.is_empty() {
        _ if stuck.waits_for_index() => "an index that is being built".to_owned(),
        true => "a lock".to_owned(),
        false => format!("a lock of {}", stuck.lock_holders.join(" and of ")),
    }
}

fn finding_text(stuck: &StuckEdge, name: Option<&str>, held: Option<&str>, now: Mono) -> String {
    let whose = name.unwrap_or("another node");
    if stuck.is_waiting() {
        return format!(
            "{} of {whose} has been waiting for {} s, and all later changes of {whose} with it: \
             for {}",
            describe_waiter(stuck),
            now.since(stuck.since).as_secs(),
            describe_awaited(stuck)
        );
    }
    let mut text = format!(
        "changes of {whose} can't be applied: {} has failed {} times in {} s: {}",
        describe_change(&stuck.failure),
        stuck.times,
        now.since(stuck.since).as_secs(),
        failure_message(stuck)
    );
    if let Some(held) = held {
        text += &format!("; {whose} retains {held} for it");
    }
    text
}

/// Chooses the remedy by the failure's SQLSTATE.
fn remedy_command(stuck: &StuckEdge, own: &str, name: Option<&str>) -> String {
    if stuck.waits_for_lock() {
        return "end that transaction, or the agent terminates it after postgres.schema_wait_s"
            .to_owned();
    }
    if stuck.waits_for_index() {
        return "nothing: it runs when the index is ready".to_owned();
    }
    if stuck.diverged().is_some() {
        return "nothing: the agents resolve this; pgaa-agent schema log shows the changes"
            .to_owned();
    }
    if let Some(author) = name.filter(|_| stuck.is_failed_statement()) {
        return format!(
            "on {own}, correct the cause as a superuser after SET pgaa.replicate_schema = off; or copy {own} from \
             {author}, which keeps its writes: pgaa-agent node reinit {own}"
        );
    }
    let failure = &stuck.failure;
    if failure.attempts == 0 && !failure.is_of_mesh() {
        return "pgaa-agent node restart, which loads the module that continues past it".to_owned();
    }
    let first = match failure.sqlstate.as_str() {
        "23505" => {
            "change the local row that already has this value, and do the same on all other nodes"
        }
        "42P01" | "3F000" => "create the table here as it is on the other node",
        "42703" | "42804" | "22P02" => "alter the table here to match the other node's",
        "42501" => {
            "pgaa-agent verify shows which owner or privilege differs: correct it here as a superuser"
        }
        state if state.starts_with("23") || state == "P0001" => {
            "make the row here satisfy the constraint or trigger, or correct those"
        }
        _ => "correct the cause in the error message",
    };
    let by_hand = !failure.is_of_mesh();
    match (failure.commit, name) {
        (Some(commit), Some(name)) if by_hand => format!(
            "{first}; or export and skip the transaction: pgaa-agent conflict skip-transaction {name} {}",
            commit.lsn
        ),
        _ => format!("{first}; see the server's log for details"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Commit;
    use super::*;
    use uuid::Uuid;

    fn failure(lsn: u64) -> WorkerFailure {
        WorkerFailure {
            logged: 0,
            subscription: 7,
            stream_origin: 3,
            sqlstate: "23505".to_owned(),
            message: "duplicate key value violates unique constraint \"u_mail_key\"".to_owned(),
            detail: "Key (mail)=(x) already exists.".to_owned(),
            action: Some("INSERT".to_owned()),
            relation: Some("public.u".to_owned()),
            attempts: 1,
            is_retried_at_once: false,
            schema_change: None,
            commit: Some(Commit {
                lsn: Lsn(lsn),
                xid: 744,
                at_us: 0,
                origin: 3,
                relayed_end: None,
            }),
        }
    }

    #[test]
    fn a_stuck_worker_is_named_until_it_has_passed() {
        let provider = NodeId(Uuid::from_u128(2));
        let mut edges = StuckEdges::default();
        edges.note_failure(failure(100), Some(provider), Mono(1_000));
        edges.note_failure(failure(100), Some(provider), Mono(6_000));
        edges.forget_recovered(Mono(6_000), |_| Some(Lsn(90)));
        let found = edges.findings(Mono(8_000), "db1", &|_| "db2".to_owned(), &|_| {
            Some("2.0 MB".to_owned())
        });
        assert_eq!(
            found[0].text,
            "changes of db2 can't be applied: INSERT in public.u of transaction 744 (commit 0/64) \
             has failed 2 times in 7 s: duplicate key value violates unique constraint \
             \"u_mail_key\": Key (mail)=(x) already exists.; db2 retains 2.0 MB for it"
        );
        let reported = edges.failures("db1", &|_| "db2".to_owned());
        edges.note_failure(failure(100), Some(provider), Mono(9_000));
        assert_eq!(reported, edges.failures("db1", &|_| "db2".to_owned()));
        assert_eq!(
            reported[&provider].reason,
            "INSERT in public.u of transaction 744 (commit 0/64) fails: duplicate key value violates \
             unique constraint \"u_mail_key\": Key (mail)=(x) already exists."
        );
        assert!(
            found[0]
                .command
                .ends_with("pgaa-agent conflict skip-transaction db2 0/64")
        );
        // Another transaction begins to count anew.
        edges.note_failure(failure(200), Some(provider), Mono(9_000));
        assert_eq!(edges.of_provider(provider).unwrap().times, 1);
        edges.forget_recovered(Mono(9_000), |_| Some(Lsn(201)));
        assert!(edges.is_empty());
        edges.note_failure(failure(300), None, Mono(9_000));
        edges.forget_recovered(Mono(9_000 + 240_000), |_| None);
        assert!(edges.is_empty());
        let change = WorkerFailure {
            relation: Some("pgaa.schema_change".to_owned()),
            ..failure(300)
        };
        edges.note_failure(change, Some(provider), Mono(9_000));
        let never = StuckReason {
            why: "it changes the schema".to_owned(),
            diverged: None,
        };
        edges.note_unsettled(7, never);
        let found = edges
            .failures("db1", &|_| "db2".to_owned())
            .remove(&provider);
        let found = found.unwrap();
        assert!(found.reason.ends_with("it changes the schema"), "{found:?}");
        assert!(!found.command.contains("skip-transaction"), "{found:?}");
        edges.note_passed(7, Lsn(300));
        assert!(edges.is_empty());
    }

    #[test]
    fn a_schema_change_that_waits_for_a_lock_names_who_has_it() {
        let provider = NodeId(Uuid::from_u128(2));
        let waits = WorkerFailure {
            sqlstate: "55P03".to_owned(),
            ..failure(100)
        };
        let mut edges = StuckEdges::default();
        edges.note_failure(waits.clone(), Some(provider), Mono(1_000));
        edges.note_lock_holders(7, vec!["shop (process 4711, active: SELECT 1)".to_owned()]);
        edges.note_failure(waits, Some(provider), Mono(6_000));
        let found = edges.findings(Mono(8_000), "db1", &|_| "db2".to_owned(), &|_| None);
        assert_eq!(found[0].severity, Health::Degraded);
        assert_eq!(
            found[0].text,
            "a schema change of db2 has been waiting for 7 s, and all later changes of db2 with it: for a \
             lock of shop (process 4711, active: SELECT 1)"
        );
    }

    #[test]
    fn only_a_statement_that_fails_for_good_gets_the_way_out() {
        let provider = NodeId(Uuid::from_u128(2));
        for (sqlstate, detail, offered) in [
            ("42883", "Statement: ALTER TABLE t", true),
            ("55000", "Statement: ALTER TABLE t", true),
            ("55000", "", false),
            ("40P01", "Statement: ALTER TABLE t", false),
            ("53100", "Statement: ALTER TABLE t", false),
        ] {
            let change = WorkerFailure {
                sqlstate: sqlstate.to_owned(),
                detail: detail.to_owned(),
                relation: Some("pgaa.schema_change".to_owned()),
                ..failure(100)
            };
            let mut edges = StuckEdges::default();
            edges.note_failure(change, Some(provider), Mono(0));
            let command = &edges.failures("db1", &|_| "db2".to_owned())[&provider].command;
            assert_eq!(command.ends_with("node reinit db1"), offered, "{command}");
            assert_eq!(edges.author_of_failed().is_some(), offered, "{sqlstate}");
        }
    }

    #[test]
    fn a_relayed_transaction_is_over_when_its_author_or_its_stream_has_passed_it() {
        let mut relayed = failure(100);
        let commit = relayed.commit.as_mut().unwrap();
        (commit.origin, commit.relayed_end) = (4, Some(Lsn(5_000)));
        for (stream, author, is_over) in [(100, 4_999, false), (100, 5_000, true), (101, 0, true)] {
            let mut edges = StuckEdges::default();
            edges.note_failure(relayed.clone(), None, Mono(0));
            edges.forget_recovered(Mono(0), |origin| {
                Some(Lsn(if origin == 3 { stream } else { author }))
            });
            assert_eq!(edges.is_empty(), is_over, "{stream} {author}");
        }
    }

    #[test]
    fn an_error_that_is_read_late_is_ignored() {
        let provider = NodeId(Uuid::from_u128(2));
        let mut edges = StuckEdges::default();
        edges.note_passed(7, Lsn(300));
        edges.note_failure(failure(300), Some(provider), Mono(9_100));
        assert!(edges.is_empty());
        edges.note_failure(failure(301), Some(provider), Mono(9_200));
        assert!(!edges.is_empty());
    }
}
