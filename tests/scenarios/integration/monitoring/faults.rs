//! Twenty faults. For each, `status` on the other nodes, the page and an alert name the cause, and the remedy works.

use super::stage::{Stage, play_watched, problems};
use crate::RECOVERY_MAX;
use crate::findings::await_finding;
use Remedy::{Described, Printed, PrintedAnd};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pgaa_core::finding::Finding;
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::command::server_file;
use pgaa_harness::node::Node;
use std::cell::RefCell;
use std::fs;

type Step = fn(&Stage<'_>, [&Node; 3]) -> Result<()>;

enum Remedy {
    /// The statement or command that `status` prints is run.
    Printed,
    /// The same, and then a step for another finding.
    PrintedAnd(Step),
    /// `status` has these words, and the step does what they ask for.
    Described(&'static str, Step),
}

struct Fault {
    name: &'static str,
    code: &'static str,
    /// They are in the finding's text.
    words: &'static str,
    inject: Step,
    remedy: Remedy,
}

const SCHEMA: &str = "
    create table note (id int primary key, n int); insert into note values (1, 0);
    create table fresh (id int primary key);
    create table wrapper (id int primary key, content fresh);
    create table slow (id int primary key);
    create table keyless (n int); insert into keyless values (0);
    create table person (id int primary key, mail text unique);
    create table pet (id int primary key, person int references person)";

/// A hundred rows take as long as some million.
const SLOW: &str = "
    create function dawdle() returns trigger language plpgsql set search_path = '' as 'begin perform pg_sleep(0.15); return new; end';
    create trigger dawdle before insert on slow for each row execute function dawdle();
    alter table slow enable replica trigger dawdle";

const FAULTS: [Fault; 20] = [
    Fault {
        name: "a row lock",
        code: "apply_blocked",
        words: "on public.note that role app (process",
        inject: |stage, [a, b, _]| {
            stage.hold(b, "select from note for update")?;
            a.application_sql("update note set n = 1").map(drop)
        },
        remedy: Printed,
    },
    Fault {
        name: "a prepared transaction",
        code: "apply_blocked",
        words: "a prepared transaction",
        inject: |_, [a, b, _]| {
            b.application_sql("begin; select from note for update; prepare transaction 'it''s'")?;
            a.application_sql("update note set n = 2").map(drop)
        },
        remedy: Printed,
    },
    Fault {
        name: "a lock on a row type of the provider",
        code: "sender_blocked",
        words: "on public.fresh that role app",
        inject: |stage, [a, _, _]| {
            // The senders are a moment behind when the next transaction locks the table.
            let senders = a.sql("select pid from pg_stat_replication")?;
            let signal = |signal| {
                senders
                    .lines()
                    .try_for_each(|pid| anyhow::Ok(kill(Pid::from_raw(pid.parse()?), signal)?))
            };
            signal(Signal::SIGSTOP)?;
            let held = a
                .application_sql(
                    "insert into fresh values (1); insert into wrapper values (1, row(1))",
                )
                .and_then(|_| stage.hold(a, "truncate fresh"));
            signal(Signal::SIGCONT).and(held)
        },
        remedy: Printed,
    },
    Fault {
        name: "a large transaction",
        code: "large_transaction",
        words: "of a on public.slow",
        inject: |_, [a, _, _]| {
            a.application_sql("insert into slow select generate_series(1, 100)")
                .map(drop)
        },
        remedy: Printed,
    },
    Fault {
        name: "a firewall",
        code: "provider_unreachable",
        words: "reach PostgreSQL on a",
        inject: |stage, [a, _, _]| stage.cluster.net.block_port(a.name(), 5432, Some("drop")),
        remedy: Described("open TCP port 5432 of a", |stage, [a, _, _]| {
            stage.cluster.net.block_port(a.name(), 5432, None)
        }),
    },
    Fault {
        name: "a provider without TLS",
        code: "sender_failed",
        words: "TLS",
        inject: |_, [a, _, _]| {
            typed(
                a,
                "alter system set ssl = off; select pg_reload_conf(); select pg_sleep(0.2); select pg_terminate_backend(pid) from pg_stat_replication",
            )
        },
        remedy: Described("correct that on a", |_, [a, _, _]| {
            typed(a, "alter system reset ssl; select pg_reload_conf()")
        }),
    },
    Fault {
        name: "a machine is cut off",
        code: "peer_unreachable",
        words: "b does not answer",
        inject: |stage, [_, b, _]| stage.cluster.net.isolate(b.name()),
        remedy: Described("start b again", |stage, _| stage.cluster.net.heal()),
    },
    Fault {
        name: "an agent is killed",
        code: "peer_unreachable",
        words: "b does not answer",
        inject: |_, [_, b, _]| b.kill9_agent(),
        remedy: Described("start b again", |_, [_, b, _]| b.start_agent()),
    },
    Fault {
        name: "PostgreSQL is killed",
        code: "not_ready",
        words: "PostgreSQL does not answer",
        inject: |_, [_, b, _]| b.kill9_postmaster(),
        remedy: Described("systemctl start postgresql", |_, [_, b, _]| {
            b.start_postgres()
        }),
    },
    Fault {
        name: "a wrong setting",
        code: "setting_drift",
        words: "wal_sender_timeout",
        inject: |_, [_, b, _]| {
            typed(
                b,
                "alter system set wal_sender_timeout = '20s'; select pg_reload_conf()",
            )
        },
        remedy: Printed,
    },
    Fault {
        name: "a wrong access rule",
        code: "hba_error",
        words: "nonsense",
        inject: |_, [_, b, _]| {
            b.amend("pg_hba.conf", "nonsense\n")?;
            typed(b, "select pg_reload_conf()")
        },
        remedy: Described("pg_hba_file_rules", |_, [_, b, _]| {
            let file = b.data_directory().join("pg_hba.conf");
            server_file(
                &file,
                &fs::read_to_string(&file)?.replace("nonsense\n", ""),
                0o600,
            )?;
            typed(b, "select pg_reload_conf()")
        }),
    },
    Fault {
        name: "a plain sequence",
        code: "plain_sequence",
        words: "public.plain",
        inject: |_, [a, b, c]| {
            [a, b, c].iter().try_for_each(|node| {
                node.sql_here("create table plain (id serial primary key)")
                    .map(drop)
            })
        },
        remedy: Printed,
    },
    Fault {
        name: "a row that differs",
        code: "rows_differ",
        words: "public.note",
        inject: |_, [_, b, _]| {
            b.sql_unsent("update note set n = 9")?;
            b.ask(&["verify", "note"]).map(drop)
        },
        remedy: Printed,
    },
    Fault {
        name: "two changes of a row without a key",
        code: "table_diverged",
        words: "public.keyless",
        inject: |stage, _| {
            stage.concurrently("update keyless set n = 1", "update keyless set n = 2")
        },
        remedy: PrintedAnd(|stage, [_, _, c]| {
            await_finding(stage.cluster, &[c], "writes_lost", ": 1")?;
            ensure!(c.order(&["conflict", "show"])?.contains("public.keyless"));
            c.order(&["conflict", "accept", "--all"]).map(drop)
        }),
    },
    Fault {
        name: "one unique value twice",
        code: "rows_removed",
        words: "unique value",
        inject: |stage, _| {
            stage.concurrently(
                "insert into person values (1, 'kim@example.org')",
                "insert into person values (2, 'kim@example.org')",
            )
        },
        remedy: Described("pgaa-agent conflict show", |_, [_, _, c]| accept(c)),
    },
    Fault {
        name: "an orphan",
        code: "rows_orphaned",
        words: "doesn't exist",
        inject: |stage, _| {
            stage.concurrently("insert into pet values (1, 2)", "delete from person")
        },
        remedy: Described("pgaa-agent conflict show", |_, [_, _, c]| accept(c)),
    },
    Fault {
        name: "a schema change waits",
        code: "schema_waits",
        words: "a lock of app",
        inject: |stage, [a, b, _]| {
            stage.hold(b, "select from note where 'kim@example.org' <> ''")?;
            a.application_sql("alter table note add more int").map(drop)
        },
        remedy: Described("end that transaction", |_, [_, b, _]| {
            typed(
                b,
                "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'",
            )
        }),
    },
    Fault {
        name: "a schema change fails",
        code: "apply_stuck",
        words: "already exists",
        inject: |_, [a, b, _]| {
            b.sql_here("create table twice (id int primary key)")?;
            a.application_sql(
                "create table twice (id int primary key, mail text default 'kim@example.org')",
            )
            .map(drop)
        },
        remedy: Described("SET pgaa.replicate_schema = off", |_, [_, b, _]| {
            b.sql_here("drop table twice").map(drop)
        }),
    },
    Fault {
        name: "WAL is retained",
        code: "slot_retains",
        words: "WAL is retained for b",
        inject: |stage, [a, b, _]| {
            b.kill9_agent()?;
            b.kill9_postmaster()?;
            stage.cluster.eventually(RECOVERY_MAX, "b is missed", |_| {
                a.tells("peer_unreachable", "")
            })?;
            (0..7).try_for_each(|_| typed(a, "update note set n = n + 1; select pg_switch_wal()"))
        },
        remedy: Described("start b again", |_, [_, b, _]| {
            b.start_postgres()?;
            b.start_agent()
        }),
    },
    Fault {
        name: "a wrong clock",
        code: "clock_odd",
        words: "ahead of the 2 others",
        inject: |_, [_, b, _]| b.shift_clock(5.0),
        remedy: Described("chrony", |_, [_, b, _]| b.shift_clock(0.0)),
    },
];

/// Runs statements one by one, as psql does with typed ones.
fn typed(node: &Node, statements: &str) -> Result<()> {
    statements
        .split("; ")
        .try_for_each(|statement| node.sql(statement).map(drop))
}

fn accept(node: &Node) -> Result<()> {
    ensure!(node.order(&["conflict", "show"])?.contains("public.pe"));
    node.order(&["conflict", "accept", "--all"]).map(drop)
}

fn run_printed(stage: &Stage<'_>, finder: &Node, command: &str) -> Result<()> {
    let elsewhere = |node: &&Node| command.starts_with(&format!("on {}: ", node.name()));
    let (node, command) = match stage.members.into_iter().find(elsewhere) {
        Some(node) => (node, command.split_once(": ").context("no command")?.1),
        None => (finder, command.trim_end_matches(", on this node")),
    };
    let Some(arguments) = command.strip_prefix("pgaa-agent ") else {
        return typed(node, command);
    };
    let arguments = arguments.replace("NODE", "a").replace('\'', "");
    node.order(&arguments.split(' ').collect::<Vec<_>>())
        .map(drop)
}

impl Fault {
    /// The first node that has found it itself, when all that answer and are reached show it.
    fn shown<'a>(&self, stage: &Stage<'a>) -> Result<(&'a Node, Finding)> {
        let [a, b, c] = stage.members;
        let is_away = ["peer_unreachable", "slot_retains"].contains(&self.code);
        let nodes = if is_away { vec![a, c] } else { vec![a, b, c] };
        let mut first = None;
        for node in nodes {
            let problems = problems(node)?;
            let has_words = |finding: &&Finding| finding.text.contains(self.words);
            let own = problems
                .iter()
                .filter(has_words)
                .find(|finding| finding.code == self.code);
            let is_relayed = |finding: &Finding| {
                finding.code == "subscriber_stuck"
                    || finding.code == "member_problem" && finding.text.starts_with(self.code)
            };
            ensure!(
                own.is_some() || problems.iter().filter(has_words).any(is_relayed),
                "{}: {problems:?}",
                node.name()
            );
            first = first.or(own.map(|finding| (node, finding.clone())));
        }
        first.context("no node has found it itself")
    }

    fn play(&self, stage: &Stage<'_>) -> Result<()> {
        let (cluster, observer) = (stage.cluster, stage.members[2]);
        let alerts = || {
            stage
                .prometheus
                .query(&format!("ALERTS{{code='{}'}}", self.code))
        };
        cluster.eventually(RECOVERY_MAX, "no alert has this code", |_| {
            ensure!(alerts()?.is_empty());
            Ok(())
        })?;
        (self.inject)(stage, stage.members)?;
        let found = RefCell::new(None);
        let took = cluster.eventually(RECOVERY_MAX, "status and the page name it", |_| {
            let (finder, finding) = self.shown(stage)?;
            let page = stage.page(observer)?;
            ensure!(
                !page.contains("example.org"),
                "the page shows a value or SQL: {page}"
            );
            let shown = page
                .split("<article")
                .find(|part| part.contains(&format!(">{} on ", self.code)));
            let remedy: String = finding
                .command
                .chars()
                .take_while(|c| !c.is_ascii_digit() && *c != '"')
                .collect();
            ensure!(
                shown.is_some_and(|part| part.contains(&remedy)),
                "{shown:?}"
            );
            found.replace(Some((finder, finding)));
            Ok(())
        })?;
        let later = cluster.eventually(RECOVERY_MAX, "an alert names it", |_| {
            ensure!(!alerts()?.is_empty());
            Ok(())
        })?;
        let (finder, finding) = found.into_inner().context("not found")?;
        println!(
            "fault {:.1} s, alert {:.1} s: {}: {} -> {}",
            took.as_secs_f64(),
            (took + later).as_secs_f64(),
            self.name,
            finding.text,
            finding.command
        );
        match self.remedy {
            Printed => run_printed(stage, finder, &finding.command)?,
            PrintedAnd(step) => {
                run_printed(stage, finder, &finding.command)?;
                step(stage, stage.members)?;
            }
            Described(words, step) => {
                ensure!(finding.command.contains(words), "{finding:?}");
                step(stage, stage.members)?;
            }
        }
        stage.await_health()
    }
}

#[test]
fn each_fault_is_named_everywhere_and_its_remedy_works() -> Result<()> {
    let prepare = |node: &Node| {
        node.amend("postgresql.conf", "max_prepared_transactions = 2\n")?;
        node.amend_agent("[slots]\nbudget_mb = 200\n")?;
        if node.name() == "b" {
            node.shift_clock(0.0)
        } else {
            Ok(())
        }
    };
    play_watched(prepare, |stage| {
        stage.change_schema(SCHEMA)?;
        stage.change_schema(SLOW)?;
        stage.await_health()?;
        // `FAULT` chooses some by their name.
        let chosen = std::env::var("FAULT").unwrap_or_default();
        for fault in FAULTS
            .iter()
            .filter(|fault| chosen.split(',').any(|part| fault.name.contains(part)))
        {
            fault.play(stage).context(fault.name)?;
        }
        if chosen.is_empty() {
            let rows = "select (select n from note), (select count(*) from fresh), (select count(*) from slow),
                (select n from keyless), (select count(*) from person)";
            await_admin_answer(stage.cluster, &[stage.members[0]], rows, "9|1|100|1|0")?;
        }
        stage.members[0]
            .order(&["verify", "note", "fresh", "slow", "keyless", "person"])
            .map(drop)
    })
}
