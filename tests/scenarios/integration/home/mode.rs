//! `[writes]` changes while applications write, and while members are cut off or behind.

use super::{await_home, others, play_with};
use crate::{RECOVERY_MAX, seconds};
use anyhow::{Context, Result, bail, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::session::{Session, sqlstate};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

const ONE_WRITER: &str = "[writes]\nmode = \"home\"\n";

const TABLES: &str = "
    create table orders (id bigserial primary key, ticket int unique); create sequence ticket;
    create table total (id int primary key, n int not null); comment on column total.n is '@merge(add)'; insert into total values (1, 0);
    create table account (id int primary key, balance int); insert into account values (1, 0), (2, 0);
    create table obstacle (id int primary key)";

const ORDER: &str = "update total set n = n + 1; insert into orders (ticket) values (nextval('ticket')) returning id";
const DEPOSIT: &str = "update account set balance = balance + 1 where id = 1 returning balance";
const BOOKS: &str = "select count(*), (select n from total) from orders";
const READ_ONLY: &str = "read-only transaction";

fn create_tables(cluster: &Cluster, author: &Node, members: &[&Node]) -> Result<()> {
    author.application_sql(TABLES)?;
    await_answer(cluster, members, "select count(*) from obstacle", "0")
}

fn set(node: &Node, setting: &str) -> Result<()> {
    let output = node.ask_within(120, &["config", "set", setting])?;
    ensure!(output.status.success(), "{setting}: {output:?}");
    Ok(())
}

/// The error of a command that must fail.
fn refusal(node: &Node, arguments: &[&str]) -> Result<String> {
    let output = node.ask_within(60, arguments)?;
    ensure!(!output.status.success(), "{arguments:?}: {output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

/// Gives nodes other settings by their files, as if the others had been cut off just after `config set` has asked them.
fn restart_with(cluster: &Cluster, nodes: &[&Node], settings: &str) -> Result<()> {
    nodes.iter().try_for_each(|node| {
        node.stop_agent()?;
        node.configure_agent(&cluster.config(3))?;
        node.amend_agent(settings)?;
        node.start_agent()
    })
}

fn await_writable(cluster: &Cluster, nodes: &[&Node]) -> Result<()> {
    await_answer(cluster, nodes, "show transaction_read_only", "off")
}

/// Waits until the node names this as the reason why it refuses writes.
fn await_refusal(cluster: &Cluster, node: &Node, code: &str, words: &str) -> Result<()> {
    cluster.eventually(RECOVERY_MAX, words, |_| node.tells(code, words))?;
    node.refuses(ORDER, READ_ONLY)
}

/// Keeps a node from applying what `author` writes from now on, until the session ends.
fn hold_back(node: &Node, author: &Node) -> Result<Session> {
    let lock = Session::open_as_admin(node)?;
    lock.query("begin; lock obstacle in share mode")?;
    author.application_sql("insert into obstacle select count(*) from obstacle")?;
    Ok(lock)
}

fn await_books(cluster: &Cluster, members: &[&Node], orders: usize) -> Result<()> {
    await_answer(cluster, members, BOOKS, &format!("{orders}|{orders}"))?;
    let withdrawn = members[0].sql("select count(*) from pgaa.withdrawn_change")?;
    ensure!(withdrawn == "0", "{withdrawn} changes were withdrawn");
    members[0].order(&["verify"]).map(drop)
}

/// Returns the keys of the orders that have returned. The only errors are those of a node that takes no writes.
fn place_orders(node: &Node, count: &AtomicUsize, is_over: &AtomicBool) -> Result<Vec<String>> {
    let (mut keys, mut session) = (Vec::new(), Session::open(node)?);
    while !is_over.load(SeqCst) {
        match session.text(ORDER) {
            Ok(key) => {
                keys.push(key);
                count.fetch_add(1, SeqCst);
            }
            Err(error) if sqlstate(&error) == Some("25006") => {}
            Err(error) if sqlstate(&error).is_none_or(|it| it == "57P01") => {
                session = Session::open(node)?
            }
            Err(error) => return Err(error.context(node.name().to_owned())),
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(keys)
}

#[test]
fn the_mode_changes_in_both_directions_while_all_nodes_take_orders() -> Result<()> {
    play_with("", |cluster, members, _| {
        create_tables(cluster, members[0], members)?;
        let (count, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
        let change = |(round, setting): (usize, &str)| {
            set(members[round % 3], setting)?;
            if setting == "writes.mode=any" {
                let is_off = |it: &&Node| {
                    it.application_sql("show transaction_read_only")
                        .is_ok_and(|it| it == "off")
                };
                ensure!(members.iter().all(is_off), "the command has returned early");
            }
            let before = count.load(SeqCst);
            cluster.eventually(RECOVERY_MAX, "orders succeed", |_| {
                ensure!(count.load(SeqCst) > before + 60);
                Ok(())
            })?;
            anyhow::Ok(())
        };
        let keys = thread::scope(|scope| {
            let (count, is_over) = (&count, &is_over);
            let spawn = |node| scope.spawn(move || place_orders(node, count, is_over));
            let clients: Vec<_> = members.iter().copied().map(spawn).collect();
            let settings = ["writes.mode=home", "writes.mode=any"].repeat(2);
            let changed = settings.into_iter().enumerate().try_for_each(change);
            is_over.store(true, SeqCst);
            let keys = clients
                .into_iter()
                .map(|it| it.join().ok().context("panicked")?);
            let keys = keys.collect::<Result<Vec<_>>>()?.concat();
            changed.map(|()| keys)
        })?;
        let kept = format!(
            "select count(*) filter (where id in ({})), count(*) = (select n from total) from orders",
            keys.join(",")
        );
        await_answer(cluster, members, &kept, &format!("{}|t", keys.len()))?;
        members[0].order(&["verify"]).map(drop)
    })
}

#[test]
fn the_first_home_waits_for_a_member_that_is_cut_off_and_writes() -> Result<()> {
    play_with("", |cluster, members, _| {
        create_tables(cluster, members[0], members)?;
        let (rest, away) = (&members[..2], members[2]);
        away.application_sql(ORDER)?;
        await_answer(cluster, members, BOOKS, "1|1")?;
        cluster.net.isolate(away.name())?;
        let waits = || {
            await_refusal(
                cluster,
                rest[0],
                "no_home",
                &format!("{} doesn't answer", away.name()),
            )
        };
        restart_with(cluster, rest, ONE_WRITER)?;
        waits()?;
        away.application_sql(ORDER)?;

        // The way back needs only a majority, and leaves the ranges alone.
        let range = "select min_value from pg_sequences where sequencename = 'ticket'";
        let before = rest[0].application_sql(range)?;
        restart_with(cluster, rest, "")?;
        await_writable(cluster, rest)?;
        ensure!(rest[0].application_sql(range)? == before);
        let said = refusal(rest[0], &["config", "set", "writes.mode=home"])?;
        ensure!(said.contains("nothing was changed"), "{said}");
        members
            .iter()
            .try_for_each(|it| it.application_sql(ORDER).map(drop))?;

        restart_with(cluster, rest, ONE_WRITER)?;
        waits()?;
        away.application_sql(DEPOSIT)?;
        restart_with(cluster, &[away], ONE_WRITER)?;
        cluster.net.heal()?;
        let home = await_home(cluster, members)?;
        ensure!(home.application_sql(DEPOSIT)? == "2");
        home.application_sql(ORDER)?;
        await_books(cluster, members, 6)
    })
}

#[test]
fn no_transaction_of_the_mode_any_commits_behind_the_first_home() -> Result<()> {
    play_with("", |cluster, members, _| {
        create_tables(cluster, members[0], members)?;
        let [brief, lasting] = [Session::open(members[1])?, Session::open(members[2])?];
        brief.query("begin; update account set balance = 10 where id = 2")?;
        lasting.query("begin; update account set balance = 100 where id = 1")?;
        thread::scope(|scope| {
            let change = scope.spawn(|| set(members[0], "writes.mode=home"));
            await_answer(cluster, &members[1..2], "show transaction_read_only", "on")?;
            brief.query("commit")?;
            change.join().ok().context("panicked")?
        })?;
        let home = await_home(cluster, members)?;
        if lasting.query("commit").is_ok() {
            bail!("a transaction has committed without the lease");
        }
        let balances =
            home.application_sql("update account set balance = balance + 1 returning balance")?;
        ensure!(balances.lines().any(|it| it == "11"), "{balances}");
        await_answer(
            cluster,
            members,
            "select balance from account order by id",
            "1 11",
        )
    })
}

#[test]
fn a_member_that_was_cut_off_writes_only_with_the_homes_commits_and_its_own_keys() -> Result<()> {
    play_with(ONE_WRITER, |cluster, members, _| {
        let home = await_home(cluster, members)?;
        create_tables(cluster, home, members)?;
        let away = others(members, home)[1];
        let rest = others(members, away);
        cluster.net.isolate(away.name())?;
        let lock = hold_back(away, home)?;
        home.application_sql(ORDER)?;
        home.application_sql(DEPOSIT)?;
        set(home, "writes.mode=any")?;
        rest.iter()
            .try_for_each(|it| it.application_sql(ORDER).map(drop))?;
        away.refuses(ORDER, READ_ONLY)?;
        let said = refusal(home, &["sequences", "fix"])?;
        ensure!(
            said.contains(&format!("{} may still give", away.name())),
            "{said}"
        );

        cluster.net.heal()?;
        await_refusal(cluster, away, "write_mode_differs", "lacks changes")?;
        drop(lock);
        await_writable(cluster, &[away])?;
        ensure!(away.application_sql(DEPOSIT)? == "2");
        members
            .iter()
            .try_for_each(|it| it.application_sql(ORDER).map(drop))?;
        home.order(&["sequences", "fix"])?;
        await_books(cluster, members, 6)
    })
}

#[test]
fn a_majority_returns_to_any_when_the_lease_of_a_home_that_is_cut_off_has_ended() -> Result<()> {
    play_with(ONE_WRITER, |cluster, members, _| {
        let home = await_home(cluster, members)?;
        create_tables(cluster, home, members)?;
        let rest = others(members, home);
        let has_lease_ended = "select (select max(term) from pgaa.schema_term) >= (select max(term) from pgaa.schema_change)";
        await_admin_answer(cluster, &rest, has_lease_ended, "t")?;
        // Their last grants let the home go on for some seconds.
        rest.iter().try_for_each(|it| it.stop_agent())?;
        cluster.net.isolate(home.name())?;
        (0..50).try_fold(Session::open(home)?, |it, _| it.query(ORDER).map(|_| it))?;
        for node in &rest {
            node.configure_agent(&cluster.config(3))?;
            node.start_agent()?;
        }
        await_writable(cluster, &rest)?;
        home.refuses(ORDER, READ_ONLY)?;
        rest.iter()
            .try_for_each(|it| it.application_sql(ORDER).map(drop))?;
        cluster.net.heal()?;
        restart_with(cluster, &[home], "")?;
        await_writable(cluster, members)?;
        home.application_sql(ORDER)?;
        await_books(cluster, members, 53)
    })
}

/// The others' agents restart for the new setting, and so forget which of the home's schema changes was the last.
#[test]
fn status_names_the_remedy_if_the_home_was_cut_off_with_the_schema_lease() -> Result<()> {
    play_with(ONE_WRITER, |cluster, members, _| {
        let home = await_home(cluster, members)?;
        let migration = Session::open(home)?;
        migration.query("begin; create function unfinished() returns int return 1")?;
        create_tables(cluster, home, members)?;
        let rest = others(members, home);
        cluster.net.isolate(home.name())?;
        restart_with(cluster, &rest, "")?;
        let is_stuck = |it: &&&Node| it.tells("write_mode_differs", "not done within").is_ok();
        let divider = || rest.iter().find(is_stuck).context("no node says so");
        cluster.eventually(RECOVERY_MAX * 2, "the division is stuck", |_| {
            divider().map(drop)
        })?;
        // The reason outlasts the start of the next attempt.
        thread::sleep(seconds(3));
        await_refusal(cluster, divider()?, "schema_queued", "allow-without")?;
        divider()?.order(&["schema", "allow-without", home.name()])?;
        await_writable(cluster, &rest)?;
        rest.iter()
            .try_for_each(|it| it.application_sql(ORDER).map(drop))?;
        await_answer(cluster, &rest, BOOKS, "2|2")
    })
}

#[test]
fn home_roles_are_set_and_cleared_behind_the_last_write() -> Result<()> {
    play_with("", |cluster, members, _| {
        create_tables(cluster, members[0], members)?;
        let (rest, away) = (&members[..2], members[2]);
        // As with the mode, the first home needs all servers. So it does when a further role is added.
        for (roles, balance) in [
            (r#"["pg_monitor"]"#, "1"),
            (r#"["pg_monitor", "app"]"#, "2"),
        ] {
            let settings = format!("[writes]\nhome_roles = {roles}\n");
            cluster.net.isolate(away.name())?;
            restart_with(cluster, rest, &settings)?;
            cluster.eventually(RECOVERY_MAX, "there is no home", |_| {
                rest[0].tells("no_home", &format!("{} doesn't answer", away.name()))
            })?;
            ensure!(away.application_sql(DEPOSIT)? == balance);
            restart_with(cluster, &[away], &settings)?;
            cluster.net.heal()?;
            await_home(cluster, members)?;
        }
        let home = await_home(cluster, members)?;
        let behind = others(members, home)[1];
        let lock = hold_back(behind, home)?;
        ensure!(home.application_sql(DEPOSIT)? == "3");
        restart_with(cluster, members, "")?;
        await_refusal(cluster, behind, "write_mode_differs", "lacks changes")?;
        drop(lock);
        await_writable(cluster, members)?;
        ensure!(behind.application_sql(DEPOSIT)? == "4");
        await_answer(cluster, members, "select sum(balance) from account", "4")
    })
}
