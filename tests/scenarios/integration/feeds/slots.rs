//! The life of one slot: its copies, the refusals that prevent a gap, its budget and its end.

use super::{await_copies, received, start_reader};
use crate::keyless::await_ok;
use crate::resync::was_recreated;
use crate::upkeep::{await_row, play_on};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;

const NOTE: &str = "create table note (id int primary key, body text)";
const CREATE: &str = "select from pg_create_logical_replication_slot('events', 'test_decoding')";
const DROP: &str = "select pg_drop_replication_slot('events')";
const COUNT: &str = "select count(*) from pg_replication_slots where slot_name = 'events'";
const JOINED_LATER: &str = "has joined or was resynchronised after";

fn create_slot(cluster: &Cluster, members: &[&Node]) -> Result<()> {
    members[0].sql("alter role app replication")?;
    for node in members {
        await_row(
            cluster,
            node,
            "select from pg_roles where rolname = 'app' and rolreplication",
        )?;
    }
    members[0].application_sql(CREATE)?;
    await_admin_answer(cluster, members, COUNT, "1")
}

/// The changes that the host's reader has got, such as `INSERT 1`.
fn changes(host: &Node) -> String {
    let text = received(host);
    let change = |line: &str| {
        let (action, rest) = line
            .strip_prefix("table public.note: ")?
            .split_once(": id[integer]:")?;
        Some(format!("{action} {}", rest.split(' ').next()?))
    };
    Vec::from_iter(text.lines().filter_map(change)).join(", ")
}

fn await_changes(cluster: &Cluster, host: &Node, expected: &str) -> Result<()> {
    let has_all = |_: &Cluster| {
        ensure!(changes(host) == expected, "{}", changes(host));
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, expected, has_all)
        .map(drop)
}

/// Reads on `server` until the host has got exactly these changes, and all members know that.
fn read(
    cluster: &Cluster,
    [host, server]: [&Node; 2],
    members: &[&Node],
    expected: &str,
) -> Result<()> {
    let reader = start_reader(host, server, &[])?;
    await_changes(cluster, host, expected)?;
    let end = server.sql("select pg_current_wal_lsn() - '0/0'")?;
    let is_known = format!(
        "select from pgaa.feed_term where node_name = '{}' and is_confirmed and confirmed >= {end}",
        server.name()
    );
    members
        .iter()
        .try_for_each(|node| await_row(cluster, node, &is_known))?;
    await_copies(cluster, members, 1)?;
    reader.kill9()?;
    ensure!(changes(host) == expected, "{}", changes(host));
    await_row(
        cluster,
        server,
        "select from pg_replication_slots where slot_name = 'events' and not active",
    )
}

fn ensure_refused(cluster: &Cluster, node: &Node, start: &str, words: &str) -> Result<()> {
    // The agent may be advancing the slot.
    let is_refused = |_: &Cluster| {
        let mut command = node.application(node, "pg_recvlogical");
        command.args([
            "--dbname=shop",
            "--slot=events",
            "--no-loop",
            "--file=-",
            "--start",
        ]);
        let outcome = run(command.args(["--startpos", start, "--endpos=0/1"]));
        let error = format!("{:#}", outcome.err().context("it was not refused")?);
        ensure!(error.contains(words), "{error}");
        Ok(())
    };
    cluster.eventually(seconds(5), words, is_refused).map(drop)
}

#[test]
fn a_slot_continues_on_each_node_that_has_its_changes() -> Result<()> {
    play_on(2, NOTE, |cluster, all @ [a, b, late]| {
        create_slot(cluster, &[a, b])?;
        a.application_sql("insert into note values (1)")?;
        read(cluster, [a, a], &[a, b], "INSERT 1")?;

        b.application_sql("insert into note values (2)")?;
        cluster.boot(&[late])?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.eventually(RECOVERY_MAX, "status names it", |_| {
            late.tells("consumer_stale", "events")
        })?;
        ensure_refused(cluster, late, "0/0", JOINED_LATER)?;
        ensure_refused(cluster, b, "FFFF/0", "is unknown on this node")?;
        b.refuses(
            "select pg_logical_slot_get_changes('events', null, null)",
            "is read on the node a",
        )?;
        read(cluster, [a, b], &all, "INSERT 1, INSERT 2")?;
        b.refuses(
            "select pg_replication_slot_advance('events', '10000/1')",
            "no LSN of this server",
        )?;
        b.refuses(
            "select pg_logical_emit_message(true, 'pgaa.resent_row', 'x')",
            "is reserved",
        )?;

        a.application_sql("delete from note where id = 1")?;
        read(cluster, [a, late], &all, "INSERT 1, INSERT 2, DELETE 1")?;
        let metrics = [
            "netns",
            "exec",
            a.namespace(),
            "curl",
            "-s",
            "http://127.0.0.1:7433/metrics",
        ];
        ensure!(
            run(clean("ip").args(metrics))?.contains("pgaa_consumer_lag_bytes{slot=\"events\"}")
        );
        ensure!(String::from_utf8(a.ask(&["status"])?.stdout)?.contains("CONSUMERS"));

        a.application_sql("insert into note values (3)")?;
        late.order(&["node", "reinit", late.name()])?;
        was_recreated(cluster, late)?;
        ensure_refused(cluster, late, "0/0", JOINED_LATER)?;
        read(
            cluster,
            [a, a],
            &all,
            "INSERT 1, INSERT 2, DELETE 1, INSERT 3",
        )?;

        // The new slot is another one, although no agent has seen the name free.
        b.application_sql("insert into note values (4)")?;
        await_answer(cluster, &all, "select max(id) from note", "4")?;
        a.sql(&format!("{DROP}; {CREATE}"))?;
        a.application_sql("insert into note values (5)")?;
        read(
            cluster,
            [a, a],
            &all,
            "INSERT 1, INSERT 2, DELETE 1, INSERT 3, INSERT 5",
        )?;
        cluster.eventually(RECOVERY_MAX, "it is dropped", |_| b.sql(DROP).map(drop))?;
        await_admin_answer(cluster, &all, COUNT, "0")?;
        await_admin_answer(cluster, &all, "select count(*) from pgaa.feed_term", "0")?;
        await_ok(cluster, &all)
    })
}

#[test]
fn a_position_of_another_server_stays_refused() -> Result<()> {
    play_on(1, NOTE, |cluster, [a]| {
        create_slot(cluster, &[a])?;
        let foreign = a.sql("select pg_current_wal_lsn() + 1000000")?;
        a.application_sql("insert into note values (1)")?;
        ensure_refused(cluster, a, &foreign, "is from another server")?;
        a.sql("select pg_logical_emit_message(true, 'padding', repeat('x', 2000000))")?;
        ensure_refused(cluster, a, &foreign, "is from another server")?;
        read(cluster, [a, a], &[a], "INSERT 1")
    })
}

#[test]
fn a_consumer_gets_only_what_another_node_has_and_each_contested_row_again() -> Result<()> {
    play_on(3, NOTE, |cluster, all @ [a, b, _]| {
        create_slot(cluster, &all)?;
        a.application_sql("insert into note values (1, 'first'), (2, 'first')")?;
        read(cluster, [a, a], &all, "INSERT 1, INSERT 2")?;

        let reader = start_reader(a, a, &[])?;
        await_row(
            cluster,
            a,
            "select from pg_stat_replication where usename = 'app' and state = 'streaming'",
        )?;
        cluster.net.isolate(a.name())?;
        let local = "set synchronous_commit = local";
        let (one, other) = (
            Session::open(a)?.for_long_statements(),
            Session::open(b)?.for_long_statements(),
        );
        other.query(&format!("{local}; delete from note where id = 1; update note set body = 'b' where id = 2; insert into note values (3, 'b')"))?;
        one.query(&format!(
            "{local}; update note set body = 'a'; insert into note values (3, 'a')"
        ))?;
        await_row(
            cluster,
            a,
            "select from pgaa.feed_term where read_at < now() - interval '3 s'",
        )?;
        ensure!(changes(a) == "INSERT 1, INSERT 2", "{}", changes(a));

        // It stops before the other side's transaction, which precedes this one on the next node.
        let lock = Session::open_as_admin(a)?;
        lock.query("begin; lock note in share mode")?;
        cluster.net.heal()?;
        await_changes(
            cluster,
            a,
            "INSERT 1, INSERT 2, UPDATE 1, UPDATE 2, INSERT 3",
        )?;
        let end = a.sql("select pg_current_wal_lsn() - '0/0'")?;
        await_row(
            cluster,
            b,
            &format!("select from pgaa.feed_term where confirmed >= {end}"),
        )?;
        reader.kill9()?;
        drop(lock);
        await_answer(
            cluster,
            &all,
            "select string_agg(id || body, ',' order by id) from note",
            "1a,2a,3a",
        )?;

        let _reader = start_reader(a, b, &[])?;
        cluster
            .eventually(RECOVERY_MAX, "it ends with the mesh's rows", |_| {
                let text = received(a);
                let rows = super::replay(&text, "note")?;
                ensure!(
                    rows == "1 'a',2 'a',3 'a'" && text.contains("'b'"),
                    "{text}"
                );
                Ok(())
            })
            .map(drop)
    })
}

#[test]
fn feeds_that_stand_still_are_reported_and_fill_no_disk() -> Result<()> {
    play_on(2, NOTE, |cluster, all @ [a, b]| {
        a.order(&["config", "set", "slots.budget_mb=64"])?;
        create_slot(cluster, &all)?;
        a.sql("create subscription feed connection 'host=127.0.0.1 port=1' publication all_of_it with (connect = false)")?;
        a.sql("alter subscription feed enable")?;
        let fill = "select pg_logical_emit_message(false, 'padding', repeat('x', 40000000))";
        b.sql(fill)?;
        cluster.eventually(RECOVERY_MAX, "status warns", |_| {
            b.tells("consumer_behind", "events is behind")
        })?;
        b.sql(fill)?;
        cluster.eventually(RECOVERY_MAX, "its WAL is discarded", |_| {
            let consumers = b.status()?.consumers;
            ensure!(
                consumers
                    .iter()
                    .any(|it| it.retained_bytes < 64 << 20 && !it.can_continue_here),
                "{consumers:?}"
            );
            Ok(())
        })?;
        ensure_refused(cluster, b, "0/0", "has discarded them")?;
        cluster.eventually(seconds(90), "status names it", |_| {
            a.tells("consumer_behind", "has not been read")
        })?;
        a.tells("subscription_stopped", "feed keeps failing")?;
        a.sql("alter subscription feed disable; alter subscription feed set (slot_name = none); drop subscription feed")?;
        b.application_sql("insert into note values (1)")?;
        read(cluster, [a, a], &all, "INSERT 1")?;
        a.sql(DROP)?;
        await_ok(cluster, &all)
    })
}
