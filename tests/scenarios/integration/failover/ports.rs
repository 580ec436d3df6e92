//! A connection through each port of the printed load balancer has the outcome of a direct one.

use super::following::{behind_the_balancer, is_refused};
use super::{PGBOUNCER, assemble, home, moved, others, pgbouncer};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use pgaa_harness::balancer::Pooler;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server_in, run, server_file};
use pgaa_harness::node::{DATABASE, Node};
use pgaa_harness::scenario::play_unstarted;
use std::{fs, thread};

const LOGIN: (&str, &str) = ("pooled:secret", "sslmode=require");

/// Statements whose effect outlasts their transaction, each with a query that shows the effect.
const LASTING: [(&str, &str); 12] = [
    (
        "set app.tenant = 'acme'",
        "select current_setting('app.tenant', true) = 'acme'",
    ),
    (
        "set extra_float_digits = 0",
        "select 0.1::float8 + 0.2 || '' = '0.3'",
    ),
    (
        "set role pooled",
        "select current_setting('role') = 'pooled'",
    ),
    (
        "set session characteristics as transaction read only",
        "select current_setting('transaction_read_only')::bool",
    ),
    (
        "select from set_config('search_path', 'other', false)",
        "select current_setting('search_path') = 'other'",
    ),
    (
        "do $$ begin set work_mem = '5MB'; end $$",
        "select current_setting('work_mem') = '5MB'",
    ),
    (
        "create temporary table scratch (id int)",
        "select to_regclass('scratch') is not null",
    ),
    (
        "select from pg_advisory_lock(1)",
        "select true from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()",
    ),
    ("listen news", "select true from pg_listening_channels()"),
    (
        "prepare one as select 1",
        "select true from pg_prepared_statements where name = 'one'",
    ),
    (
        "declare open cursor with hold for select 1",
        "select true from pg_cursors where name = 'open'",
    ),
    (
        "select from nextval('ticket'); select from lastval()",
        "select lastval() > 0",
    ),
];

/// What every port allows, each with a query that shows whether it has had its effect.
const ALLOWED: [(&str, &str); 4] = [
    ("set time zone 'Asia/Tokyo'", "select current_setting('timezone') = 'Asia/Tokyo'"),
    ("set intervalstyle = iso_8601", "select interval '1 day' || '' = 'P1D'"),
    ("set extra_float_digits = 3", "select 0.1::float8 + 0.2 || '' <> '0.3'"),
    (
        "begin; set transaction isolation level repeatable read; set local app.tenant = 'acme';
         select from set_config('work_mem', '5MB', true), pg_advisory_xact_lock(2); create temporary table scratch on commit drop as select 1",
        "select current_setting('app.tenant') = 'acme' from scratch",
    ),
];

type Port<'a> = (&'a Node, u16);

fn url((server, port): Port, (login, options): (&str, &str)) -> String {
    format!(
        "postgresql://{login}@{}:{port}/{DATABASE}?{options}",
        server.address()
    )
}

/// Sends each statement by itself, on one connection.
fn psql(client: &Node, url: &str, statements: &[&str]) -> Result<String> {
    let mut command = as_server_in(client.namespace(), "psql");
    command.args(["-XAtq", "-vON_ERROR_STOP=1", url]);
    let output = run(command.args(statements.iter().flat_map(|it| ["-c", it])))?;
    Ok(output.trim().to_owned())
}

#[test]
fn each_port_is_like_a_direct_one_with_the_installed_pooler() -> Result<()> {
    compare_ports(Pooler::Installed)
}

#[test]
fn each_port_is_like_a_direct_one_with_a_recent_pooler() -> Result<()> {
    compare_ports(Pooler::Recent)
}

fn compare_ports(pooler: Pooler) -> Result<()> {
    behind_the_balancer(6, pooler, |cluster, nodes, writers| {
        let (members, host, insider, outsider) = (&nodes[..3], nodes[3], nodes[4], nodes[5]);
        writers.stop()?;
        let first = members[0];
        first.sql(
            "create sequence ticket; grant usage on sequence ticket to pooled; create role report login password 'other'",
        )?;
        cluster.await_schema_on(first, members)?;
        let ports = [(first, 5432), (host, 5432), (host, 5433), (host, 6432)];
        let expect = |client: &Node, login: (&str, &str), admitted: [bool; 4]| {
            let agree = |_: &Cluster| {
                let outcomes = ports.map(|port| psql(client, &url(port, login), &["select"]));
                ensure!(
                    outcomes.each_ref().map(Result::is_ok) == admitted,
                    "{outcomes:?}"
                );
                Ok(())
            };
            let what = format!("{login:?} from {} gets {admitted:?}", client.name());
            cluster.eventually(RECOVERY_MAX, &what, agree).map(drop)
        };
        let set = |setting: String| first.order(&["config", "set", &setting]);
        let report = ("report:other", "sslmode=require");

        set(format!("postgres.clients={}/32", host.address()))?;
        expect(insider, LOGIN, [false; 4])?;
        set(format!("postgres.clients+={}/32", insider.address()))?;
        set(format!(
            "postgres.access_rules+=hostssl all report {}/32 scram-sha-256",
            outsider.address()
        ))?;
        // HAProxy sees no role, so it admits this machine for none.
        expect(outsider, report, [true, false, false, true])?;
        expect(outsider, LOGIN, [false; 4])?;
        expect(insider, LOGIN, [true; 4])?;
        expect(insider, ("pooled:wrong", LOGIN.1), [false; 4])?;
        expect(insider, (LOGIN.0, "sslmode=disable"), [false; 4])?;

        for port in ports {
            let refuses_state = port.1 == 6432 && pooler.pools_transactions()?;
            check_state(insider, &url(port, LOGIN), refuses_state)
                .with_context(|| format!("{}:{}", port.0.name(), port.1))?;
        }

        first.sql("alter role report valid until '2020-01-01'")?;
        expect(insider, report, [false; 4])?;
        first.sql(&format!(
            "revoke connect on database {DATABASE} from public"
        ))?;
        expect(insider, LOGIN, [false; 4])
    })
}

/// Session state works or is refused, and reaches no other client. A driver's prepared statements work.
fn check_state(client: &Node, url: &str, refuses_state: bool) -> Result<()> {
    for (statement, effect) in LASTING {
        let outcome = psql(client, url, &["reset all", statement, effect]);
        if !refuses_state {
            ensure!(outcome? == "t", "{statement} has no effect");
        } else if statement.contains("lastval") {
            is_refused(outcome, "not yet defined")?;
        } else {
            is_refused(outcome, "would pass to another client")?;
        }
        match psql(client, url, &[effect]) {
            Ok(answer) => ensure!(
                answer != "t",
                "the next client has the effect of {statement}"
            ),
            failure => is_refused(failure, "not yet defined")?,
        }
    }
    for (statement, effect) in ALLOWED {
        ensure!(
            psql(client, url, &[statement, effect])? == "t",
            "{statement}"
        );
    }
    // The clients of both runs give their statements the same names.
    for number in [1, 2] {
        let script = client.file("prepared.sql");
        let check =
            format!("select {number} as answer \\gset\nselect 1 / (:answer = {number})::int\n");
        server_file(&script, &check, 0o644)?;
        let mut pgbench = as_server_in(client.namespace(), "pgbench");
        run(pgbench
            .args(["-nMprepared", "-c4", "-t10", "-f"])
            .arg(script)
            .arg(url))?;
    }
    Ok(())
}

/// Clients connect and run a transaction. After `fault` each begins another one, at its own moment.
fn stay_connected(
    cluster: &Cluster,
    host: &Node,
    fault: impl FnOnce() -> Result<()>,
) -> Result<()> {
    const DELAYS_S: [&str; 5] = ["0.05", "0.2", "0.5", "1", "2"];
    let (url, directory) = (url((host, 6432), LOGIN), host.file("pgbouncer"));
    let (go, idle) = (directory.join("go"), |it| {
        directory.join(format!("idle-{it}"))
    });
    thread::scope(|scope| {
        let clients = DELAYS_S.map(|delay| {
            let (url, idle, go) = (&url, idle(delay), go.display());
            let wait = format!(
                "\\! touch {}; until [ -e {go} ]; do sleep 0.02; done; sleep {delay}",
                idle.display()
            );
            scope.spawn(move || psql(host, url, &["select", &wait, "select 'stayed'"]))
        });
        let all_idle = |_: &Cluster| {
            DELAYS_S
                .iter()
                .all(|it| idle(it).exists())
                .then_some(())
                .context("not yet")
        };
        let outcome = cluster
            .eventually(seconds(30), "the clients are idle", all_idle)
            .and_then(|_| fault());
        fs::write(&go, "")?;
        for client in clients {
            ensure!(client.join().ok().context("panicked")?? == "stayed");
        }
        outcome
    })?;
    Ok(DELAYS_S
        .map(idle)
        .iter()
        .chain([&go])
        .try_for_each(fs::remove_file)?)
}

/// A full pool opens no connection. If the server fails during a login, PgBouncer disconnects clients until the next one succeeds.
fn fill_pool(cluster: &Cluster, home: &Node, host: &Node) -> Result<()> {
    let script = host.file("slow.sql");
    server_file(&script, "select pg_sleep(1)", 0o644)?;
    let pool = "select count(*) from pg_stat_activity where usename = 'pooled' and state is not null and query <> ''";
    let filled = |_: &Cluster| {
        let mut pgbench = as_server_in(host.namespace(), "pgbench");
        pgbench.args(["-nc20", "-t1", "-f"]).arg(&script);
        run(pgbench.arg(url((host, 6432), LOGIN)))?;
        ensure!(home.sql(pool)? == "20");
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, "the pool is full", filled)
        .map(drop)
}

#[test]
fn idle_clients_survive_a_crash_and_a_failover() -> Result<()> {
    behind_the_balancer(4, Pooler::Recent, |cluster, nodes, writers| {
        let (members, host) = (&nodes[..3], nodes[3]);
        // A transaction that begins before the last of these sessions has ended is an open one.
        let end_sessions = |node: &Node, fault: &dyn Fn(Pid) -> Result<()>| {
            let pids = node.sql("select pid from pg_stat_activity where usename = 'pooled'")?;
            let pids: Vec<i32> = pids.lines().map(str::parse).collect::<Result<_, _>>()?;
            fault(Pid::from_raw(*pids.first().context("the pool is empty")?))?;
            let has_ended = |pid| fs::read_link(format!("/proc/{pid}/exe")).is_err();
            let ended = |_: &Cluster| pids.iter().all(has_ended).then_some(()).context("not yet");
            cluster
                .eventually(seconds(30), "the sessions have ended", ended)
                .map(drop)
        };
        let crashing = home(members)?;
        fill_pool(cluster, crashing, host)?;
        stay_connected(cluster, host, || {
            end_sessions(crashing, &|pid| Ok(kill(pid, Signal::SIGKILL)?))
        })?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole again", |c| {
            c.assembled_among(members)?;
            home(members).map(drop)
        })?;
        let lost = home(members)?;
        fill_pool(cluster, lost, host)?;
        stay_connected(cluster, host, || {
            end_sessions(lost, &|_| lost.kill9_postmaster())
        })?;
        moved(cluster, &others(members, lost), &writers)
    })
}

#[test]
fn idle_clients_of_the_installed_pooler_survive_a_reload() -> Result<()> {
    behind_the_balancer(4, Pooler::Installed, |cluster, nodes, writers| {
        let (members, host) = (&nodes[..3], nodes[3]);
        let since = writers.clocks.mono();
        stay_connected(cluster, host, || {
            // The same password gets another salt.
            home(members)?
                .sql("alter role pooled password 'secret'; create role late login password 'y'")?;
            let late = url((host, 6432), ("late:y", LOGIN.1));
            let reloaded = |_: &Cluster| psql(host, &late, &["select"]).map(drop);
            cluster
                .eventually(seconds(30), "the pooler has reloaded", reloaded)
                .map(drop)
        })?;
        writers.none_failed(since)
    })
}

#[test]
fn a_pool_whose_first_login_was_read_only_does_not_stay_so() -> Result<()> {
    play_unstarted(4, |cluster| {
        let nodes: [&Node; 4] = cluster.each()?;
        let (members, host) = (&nodes[..3], nodes[3]);
        assemble(cluster, members)?;
        members[0].order(&["config", "set", "writes.mode=home"])?;
        let reader = others(members, crate::home::await_home(cluster, members)?)[0];
        let example = PGBOUNCER.replace("host=127.0.0.1", &format!("host={}", reader.address()));
        let _pooler = pgbouncer(cluster, host, members, &example, Pooler::Installed)?;
        let is_read_only = |options, expected: &str| {
            let url = url((host, 6432), (LOGIN.0, options));
            ensure!(psql(host, &url, &["show transaction_read_only"])? == expected);
            Ok(())
        };
        cluster.eventually(seconds(30), "the first client only reads", |_| {
            is_read_only(LOGIN.1, "on")
        })?;
        reader.order(&["home", "move", reader.name()])?;
        is_read_only("sslmode=require&target_session_attrs=read-write", "off")
    })
}
