//! Checks the preconditions of a copy, and reports all problems at once.

use super::JoinFailure;
use super::host::{JoinHost, MemberStep, OtherMember, StepAnswer};
use super::leases::HeldLeases;
use crate::schema::untrusted;
use futures_util::future::{try_join, try_join_all};
use std::collections::BTreeSet;

/// The facts of a server that matter to a join.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServerFacts {
    /// `server_version_num`.
    pub version_num: u32,
    /// The database's encoding, collation and character type: "UTF8, C.UTF-8, C.UTF-8".
    pub locale: String,
    /// The name of the bootstrap superuser, which doesn't replicate. Empty if a member's agent doesn't report it.
    pub superuser: String,
    /// The version of the collation that the operating system gives; empty where it has none.
    pub collation_version: String,
    /// The version by which the database's indexes on text were built, where it keeps one; of
    /// another member empty when its agent doesn't tell.
    pub collation_recorded: String,
    /// Bytes of the database.
    pub database_bytes: u64,
    /// Bytes free where the data directory is, if that could be seen.
    pub free_bytes: Option<u64>,
    /// Replication slots that may still be made.
    pub slots_free: u32,
    /// Senders that may still start.
    pub senders_free: u32,
    /// Background workers that may still start.
    pub workers_free: u32,
    /// Can pg_walinspect be created? Joiners of release 0.2 and earlier require that.
    pub wal_can_be_read: bool,
    /// The tables in the replication set "default".
    pub replicated: BTreeSet<String>,
    /// Transactions a new slot has to wait for, and for how long they have run: "pid 77 (app,
    /// psql), 1810 s".
    pub blockers: Vec<String>,
    /// Prepared transactions, which keep a new slot from ever being ready.
    pub prepared: Vec<String>,
    /// Extensions that the database uses (on a member), or that can be created (on a joiner).
    pub extensions: BTreeSet<String>,
    /// Code of ordinary roles that a copy of this database would run as superuser; empty where its agent trusts them.
    pub untrusted_code: Vec<String>,
}

impl ServerFacts {
    /// Counts the database's space as free. A node drops its former data, or an abandoned copy, before it copies.
    fn reclaim_database(&mut self) {
        self.free_bytes = self
            .free_bytes
            .map(|it| it.saturating_add(self.database_bytes));
    }
}

/// The file system that takes a node's exports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportDisk {
    /// The exports' directory.
    pub directory: String,
    /// The space that is available to the agent.
    pub free_bytes: u64,
    /// Is the data directory on the same file system?
    pub has_database: bool,
}

impl ExportDisk {
    /// An export can be as large as its database.
    #[must_use]
    pub fn shortage(&self, database_bytes: u64) -> Option<JoinProblem> {
        (self.free_bytes < database_bytes).then(|| JoinProblem {
            text: format!(
                "the export of this database may take {} MiB in {}, and {} MiB are free",
                database_bytes >> 20,
                self.directory,
                self.free_bytes >> 20
            ),
            command: format!("enlarge the disk of {}", self.directory),
        })
    }
}

/// A problem that blocks a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinProblem {
    /// The problem's description.
    pub text: String,
    /// The remedy.
    pub command: String,
}

/// Copied rows need this much of their size on the source: indexes are rebuilt, and WAL is written meanwhile.
const ROOM_PERCENT: u64 = 120;

/// Queries every member, and fails if anything blocks the join.
pub(super) async fn run_preflight<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let theirs = try_join_all(members.iter().map(|m| facts_of(host, held, m)));
    let (mut own, mut theirs) = try_join(host.facts(), theirs).await?;
    own.reclaim_database();
    // An empty node can wait for them.
    theirs
        .iter_mut()
        .for_each(|(_, facts)| facts.blockers.clear());
    let mut problems = find_problems(&own, source, &theirs);
    problems.extend(try_extensions(host, &own, source, &theirs).await?);
    report_problems(host, problems)?;
    for remark in find_remarks(&own, source, &theirs) {
        host.remark(remark);
    }
    Ok(())
}

/// The preflight of a resynchronising member, whose old edges are dropped before the new ones are created.
pub(super) async fn run_resync_preflight<H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    source: &OtherMember,
    members: &[OtherMember],
) -> Result<(), JoinFailure> {
    let mut own = host.facts().await?;
    let mut theirs = try_join_all(members.iter().map(|m| facts_of(host, held, m))).await?;
    let edges = u32::try_from(members.len()).unwrap_or(u32::MAX);
    for (facts, edges) in theirs
        .iter_mut()
        .map(|(_, facts)| (facts, 1))
        .chain([(&mut own, edges)])
    {
        facts.slots_free = facts.slots_free.saturating_add(edges);
        facts.senders_free = facts.senders_free.saturating_add(edges);
        facts.workers_free = facts.workers_free.saturating_add(edges);
    }
    let exports = host.export_disk()?;
    // On the same disk, the export can take all that is reclaimed.
    if !exports.has_database {
        own.reclaim_database();
    }
    let mut problems = find_problems(&own, source, &theirs);
    problems.extend(exports.shortage(own.database_bytes));
    problems.extend(try_extensions(host, &own, source, &theirs).await?);
    for prepared in &own.prepared {
        problems.push(JoinProblem {
            text: format!("a prepared transaction here is on no other member yet: {prepared}"),
            command: "COMMIT PREPARED or ROLLBACK PREPARED on this node".to_owned(),
        });
    }
    report_problems(host, problems)
}

/// An extension that is installed may still need a preloaded library, or settings.
async fn try_extensions<H: JoinHost>(
    host: &H,
    own: &ServerFacts,
    source: &OtherMember,
    members: &[(&OtherMember, ServerFacts)],
) -> Result<Vec<JoinProblem>, JoinFailure> {
    let theirs = members
        .iter()
        .filter(|(member, _)| member.node == source.node);
    let names = theirs
        .flat_map(|(_, facts)| &facts.extensions & &own.extensions)
        .collect();
    let problem = |(name, why)| JoinProblem {
        text: format!(
            "{} uses the extension {name}, which can't be created here: {why}",
            source.name
        ),
        command: format!(
            "give this server the shared_preload_libraries and the settings for {name} that {} has, then pgaa-agent node restart",
            source.name
        ),
    };
    Ok(host
        .try_extensions(&names)
        .await?
        .into_iter()
        .map(problem)
        .collect())
}

/// A member must not be emptied unless it can be filled. The trial locks all tables, so clients must be blocked.
pub(super) async fn try_structure<H: JoinHost>(
    host: &H,
    source: &OtherMember,
) -> Result<(), JoinFailure> {
    let problem = host.try_structure(source).await?.map(|why| JoinProblem {
        text: format!("the schema of {} can't be restored here, so this node keeps its data: {why}", source.name),
        command: format!(
            "give this server what it lacks, or drop the object on {}; then systemctl restart pgaa-agent",
            source.name
        ),
    });
    report_problems(host, Vec::from_iter(problem))
}

/// Reports all problems at once, here and in `status`.
fn report_problems<H: JoinHost>(host: &H, problems: Vec<JoinProblem>) -> Result<(), JoinFailure> {
    host.show(problems.clone());
    if problems.is_empty() {
        return Ok(());
    }
    let texts: Vec<String> = problems.into_iter().map(|problem| problem.text).collect();
    Err(JoinFailure::new(texts.join("; ")))
}

pub(super) async fn facts_of<'a, H: JoinHost>(
    host: &H,
    held: &HeldLeases,
    member: &'a OtherMember,
) -> Result<(&'a OtherMember, ServerFacts), JoinFailure> {
    match held.request_step(host, member, MemberStep::Facts).await? {
        StepAnswer::Facts(facts) => Ok((member, *facts)),
        StepAnswer::Done
        | StepAnswer::Absent
        | StepAnswer::Position(_)
        | StepAnswer::Heartbeat(_)
        | StepAnswer::Origins(_)
        | StepAnswer::Dump(_) => Err(JoinFailure::new(format!(
            "{} is of another version",
            member.name
        ))),
    }
}

/// Finds all problems that block a join from `source`.
#[must_use]
pub fn find_problems(
    own: &ServerFacts,
    source: &OtherMember,
    members: &[(&OtherMember, ServerFacts)],
) -> Vec<JoinProblem> {
    let mut problems = Vec::new();
    for (member, facts) in members {
        check_headroom(&member.name, facts, &mut problems);
        if member.node == source.node {
            check_source_compatible(own, &member.name, facts, &mut problems);
        }
    }
    for (name, free) in [
        ("max_replication_slots", own.slots_free),
        ("max_wal_senders", own.senders_free),
        ("max_worker_processes", own.workers_free),
    ] {
        if usize::try_from(free).is_ok_and(|free| free < members.len()) {
            problems.push(JoinProblem {
                text: format!(
                    "{name} leaves room for {free} of {} members on this node",
                    members.len()
                ),
                command: "raise cluster.max_nodes, then pgaa-agent node restart".to_owned(),
            });
        }
    }
    check_entering_tables(members, &mut problems);
    problems
}

/// Finds the remarks that don't block the join.
#[must_use]
pub fn find_remarks(
    own: &ServerFacts,
    source: &OtherMember,
    members: &[(&OtherMember, ServerFacts)],
) -> Vec<JoinProblem> {
    let of_source = members
        .iter()
        .filter(|(member, _)| member.node == source.node);
    let differs = of_source.filter(|(_, theirs)| {
        own.locale == theirs.locale && own.collation_version != theirs.collation_version
    });
    let remark = |(member, theirs): &(&OtherMember, ServerFacts)| JoinProblem {
        text: format!(
            "text sorts by collation version {:?} on this node, and by {:?} on {}: the same query may return rows \
             in a different order",
            own.collation_version, theirs.collation_version, member.name
        ),
        command: "run the same release of the operating system on all nodes, or a database with \
                  the locale C.UTF-8"
            .to_owned(),
    };
    differs.map(remark).collect()
}

fn check_headroom(name: &str, facts: &ServerFacts, problems: &mut Vec<JoinProblem>) {
    for (setting, free) in [
        ("max_replication_slots", facts.slots_free),
        ("max_wal_senders", facts.senders_free),
        ("max_worker_processes", facts.workers_free),
    ] {
        if free == 0 {
            problems.push(JoinProblem {
                text: format!("{setting} of {name} leaves no room for another node"),
                command: format!("raise cluster.max_nodes on {name}, then pgaa-agent node restart"),
            });
        }
    }
    for prepared in &facts.prepared {
        problems.push(JoinProblem {
            text: format!(
                "{name} has a prepared transaction, and no slot can be created until it ends: {prepared}"
            ),
            command: format!("COMMIT PREPARED or ROLLBACK PREPARED on {name}"),
        });
    }
    problems.extend(old_transactions(name, facts));
}

/// The transactions that a new slot waits for.
pub(super) fn old_transactions(name: &str, facts: &ServerFacts) -> Vec<JoinProblem> {
    let problem = |blocker| JoinProblem {
        text: format!(
            "{name} has an old transaction, and no slot can be created until it ends: {blocker}"
        ),
        command: format!("SELECT pg_terminate_backend(<pid>) on {name}, or wait for it"),
    };
    facts.blockers.iter().map(problem).collect()
}

/// Checks what the source and the copy must have in common.
fn check_source_compatible(
    own: &ServerFacts,
    name: &str,
    theirs: &ServerFacts,
    problems: &mut Vec<JoinProblem>,
) {
    let mut problem = |text: String, command: &str| {
        problems.push(JoinProblem {
            text,
            command: command.to_owned(),
        });
    };
    if own.version_num / 10_000 < theirs.version_num / 10_000 {
        problem(
            format!(
                "PostgreSQL here is {}, older than {} on {name}",
                own.version_num / 10_000,
                theirs.version_num / 10_000
            ),
            "install the newer PostgreSQL on this node",
        );
    }
    if own.locale != theirs.locale {
        problem(
            format!(
                "the database here is {}, on {name} {}",
                own.locale, theirs.locale
            ),
            "create the database with the same encoding and locale",
        );
    }
    if !theirs.superuser.is_empty() && own.superuser != theirs.superuser {
        problem(
            format!(
                "the superuser here is {}, on {name} {}",
                own.superuser, theirs.superuser
            ),
            "set postgres.superuser to the same name, and create the server with that superuser",
        );
    }
    let recorded = &theirs.collation_recorded;
    if !recorded.is_empty() && *recorded != theirs.collation_version {
        problem(
            format!(
                "the indexes on text of {name} were built by collation version {recorded:?}, and its operating \
                 system sorts by {:?}: they may return wrong rows, or contain duplicates that would fail the copy",
                theirs.collation_version
            ),
            &format!(
                "REINDEX DATABASE <database>, then ALTER DATABASE <database> REFRESH COLLATION \
                 VERSION, on {name}"
            ),
        );
    }
    if let Some(places) = untrusted::summarize_untrusted(&theirs.untrusted_code) {
        problem(
            format!("{name} has code that this node would run as superuser: {places}"),
            untrusted::REMEDY,
        );
    }
    let lacking: Vec<&str> = theirs
        .extensions
        .difference(&own.extensions)
        .map(String::as_str)
        .collect();
    if !lacking.is_empty() {
        problem(
            format!(
                "{name} uses extensions that are not installed here: {}",
                lacking.join(", ")
            ),
            "install their packages on this node",
        );
    }
    let needed = theirs.database_bytes.saturating_mul(ROOM_PERCENT) / 100;
    if let Some(free) = own.free_bytes
        && free < needed
    {
        const MIB: u64 = 1024 * 1024;
        problem(
            format!(
                "the copy of {name} needs {} MiB here, and {} MiB are free",
                needed / MIB,
                free / MIB
            ),
            "give this node a larger disk",
        );
    }
}

/// A table that has entered the replication set of some members only: rows of the others that
/// have gone to the source would be copied by nobody.
fn check_entering_tables(members: &[(&OtherMember, ServerFacts)], problems: &mut Vec<JoinProblem>) {
    let all: BTreeSet<&String> = members
        .iter()
        .flat_map(|(_, facts)| &facts.replicated)
        .collect();
    for table in all {
        let lacking: Vec<&str> = members
            .iter()
            .filter(|(_, facts)| !facts.replicated.contains(table))
            .map(|(member, _)| member.name.as_str())
            .collect();
        if !lacking.is_empty() {
            problems.push(JoinProblem {
                text: format!(
                    "table {table} is not replicated by {} yet",
                    lacking.join(", ")
                ),
                command: "pgaa-agent status, on a member, shows why".to_owned(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{DataEpoch, NodeId};
    use uuid::Uuid;

    fn member(number: u128) -> OtherMember {
        OtherMember {
            node: NodeId(Uuid::from_u128(number)),
            epoch: DataEpoch(Uuid::from_u128(number + 100)),
            name: format!("db{number}"),
            postgres: ([127, 0, 0, 1], 5432).into(),
        }
    }

    fn sound() -> ServerFacts {
        ServerFacts {
            version_num: 150_020,
            locale: "UTF8, C.UTF-8, C.UTF-8".to_owned(),
            database_bytes: 1_000,
            free_bytes: Some(1_000_000),
            slots_free: 10,
            senders_free: 10,
            workers_free: 10,
            wal_can_be_read: true,
            ..ServerFacts::default()
        }
    }

    #[test]
    fn nothing_is_in_the_way_of_like_servers() {
        let (a, b) = (member(1), member(2));
        assert!(find_problems(&sound(), &a, &[(&a, sound()), (&b, sound())]).is_empty());
    }

    #[test]
    fn indexes_of_another_collation_are_refused_and_another_order_is_remarked() {
        let a = member(1);
        let sorted_by = |recorded: &str, now: &str| ServerFacts {
            collation_recorded: recorded.to_owned(),
            collation_version: now.to_owned(),
            ..sound()
        };
        let facts = |own: ServerFacts, source: ServerFacts| {
            let theirs = [(&a, source)];
            (
                find_problems(&own, &a, &theirs),
                find_remarks(&own, &a, &theirs),
            )
        };
        let (problems, remarked) = facts(sorted_by("2.36", "2.36"), sorted_by("2.31", "2.36"));
        assert_eq!(problems.len(), 1);
        assert!(problems[0].text.contains("db1") && problems[0].text.contains("2.31"));
        assert!(
            problems[0]
                .command
                .contains("REFRESH COLLATION VERSION, on db1")
        );
        assert!(remarked.is_empty());
        let (problems, remarked) = facts(sorted_by("2.36", "2.36"), sorted_by("2.41", "2.41"));
        assert!(problems.is_empty());
        assert_eq!(remarked.len(), 1);
        // Text that sorts by its bytes has no version. A source may report only one of the two versions.
        for (own, source) in [(("", ""), ("", "")), (("2.36", "2.36"), ("", "2.36"))] {
            let (problems, remarked) =
                facts(sorted_by(own.0, own.1), sorted_by(source.0, source.1));
            assert!(problems.is_empty() && remarked.is_empty());
        }
    }

    #[test]
    fn everything_is_told_at_once() {
        let (a, b) = (member(1), member(2));
        let own = ServerFacts {
            version_num: 140_010,
            locale: "LATIN1, C, C".to_owned(),
            free_bytes: Some(1_100),
            slots_free: 1,
            ..sound()
        };
        let source = ServerFacts {
            slots_free: 0,
            blockers: vec!["pid 77 (app, psql), 1810 s".to_owned()],
            extensions: BTreeSet::from(["postgis".to_owned()]),
            untrusted_code: vec!["index i (f(text) belongs to the role shop)".to_owned()],
            ..sound()
        };
        let other = ServerFacts {
            prepared: vec!["two_phase_1".to_owned()],
            replicated: BTreeSet::from(["public.items".to_owned()]),
            ..sound()
        };
        let problems = find_problems(&own, &a, &[(&a, source), (&b, other)]);
        let texts: Vec<&str> = problems.iter().map(|p| p.text.as_str()).collect();
        let expected = [
            "max_replication_slots of db1 leaves no room for another node",
            "db1 has an old transaction, and no slot can be created until it ends: pid 77 (app, psql), 1810 s",
            "PostgreSQL here is 14, older than 15 on db1",
            "the database here is LATIN1, C, C, on db1 UTF8, C.UTF-8, C.UTF-8",
            "db1 has code that this node would run as superuser: index i (f(text) belongs to the role \
             shop)",
            "db1 uses extensions that are not installed here: postgis",
            "the copy of db1 needs 0 MiB here, and 0 MiB are free",
            "db2 has a prepared transaction, and no slot can be created until it ends: two_phase_1",
            "max_replication_slots leaves room for 1 of 2 members on this node",
            "table public.items is not replicated by db1 yet",
        ];
        assert_eq!(texts, expected);
        assert!(problems.iter().all(|problem| !problem.command.is_empty()));
    }
}
