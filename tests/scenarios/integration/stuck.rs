//! A worker continues past a row that it can't write. A transaction that stops it is named, and can be skipped.

mod apply_delay;
mod causes;

use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::finding::Finding;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::server_file;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::{play, play_unstarted};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

const PEOPLE: &str = "
    create table public.people (
        id int primary key, mail text unique, note text, phone text unique, nick text);
    create unique index people_nick on public.people (lower(nick)) where phone is null;";

/// Each row that is met stops a stream anew, and pglogical may wait before it tries again.
const SETTLED_MAX: Duration = Duration::from_secs(180);

fn finding(node: &Node) -> Result<Option<Finding>> {
    let mut found = node.status()?.findings.into_iter();
    Ok(found.find(|f| f.code == "apply_stuck"))
}

#[test]
fn a_transaction_that_can_not_be_applied_is_named_exported_and_skipped() -> Result<()> {
    play_unstarted(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        for node in all {
            let (file, policy) = (
                node.config_file(),
                "[cluster]\nconflict_resolution = \"error\"\n",
            );
            server_file(
                &file,
                &fs::read_to_string(&file)?.replacen("[cluster]\n", policy, 1),
                0o644,
            )?;
        }
        cluster.boot(&all)?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(PEOPLE)?;
        cluster.change_schema(
            "create table public.letters (id int primary key, person int references public.people)",
        )?;
        cluster.eventually(seconds(30), "the tables are replicated", |c| {
            c.replicates(&["public.people", "public.letters"])
        })?;
        a.sql("insert into public.people values (1, 'one'), (2, 'two'), (4, 'four')")?;
        a.sql("insert into public.letters values (1, 1)")?;
        cluster.eventually(seconds(30), "b has the rows", |_| {
            let letters = b.sql("select count(*) from public.letters")?;
            ensure!(letters == "1", "{letters} letters");
            has(b, "1 one,2 two,4 four")
        })?;
        // Here alone a row has the value that an update brings.
        b.sql_unsent("update public.people set mail = 'new' where id = 1")?;
        a.sql(
            "begin; delete from public.people where id = 4; truncate public.letters;
             update public.people set mail = 'new', note = E'two\\nlines' where id = 2; commit",
        )?;
        let (transaction, lsn) = named(cluster, b)?;
        told_by_the_provider(cluster, a)?;
        refusals(a, b, &transaction)?;
        let told = b.order(&["conflict", "skip-transaction", "a", &lsn, "-o", "json"])?;
        exported(&told, &transaction)?;
        a.sql("insert into public.people values (3, 'three')")?;
        // The older row stays as it was where it was written: the value was never its own there.
        // What was deleted doesn't come back.
        cluster.eventually(RECOVERY_MAX, "all follows, and the rows are equal", |_| {
            for node in [a, b] {
                has(node, "1 one,2 new,3 three")?;
                let letters = node.sql("select count(*) from public.letters")?;
                ensure!(letters == "0", "{} has {letters} letters", node.name());
            }
            Ok(())
        })?;
        cluster.eventually(RECOVERY_MAX, "the mesh is whole", |_| {
            ensure!(finding(b)?.is_none(), "it is still called stuck");
            let rows = b.status()?.rows;
            ensure!(rows.is_clean(), "{rows:?}");
            Cluster::assembled(cluster)
        })?;
        let events = b.order(&["events"])?;
        ensure!(events.contains("transaction_skipped"), "{events}");
        ensure!(events.contains("apply_stuck"), "{events}");
        Ok(())
    })
}

/// The link between a and c is broken, so b relays. First c can't apply a transaction of a, then b can't.
#[test]
fn a_relayed_transaction_is_skipped_and_a_skipped_one_is_relayed() -> Result<()> {
    play(3, |cluster| {
        let nodes @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(PEOPLE)?;
        a.application_sql("insert into people values (1, 'one'), (2, 'two'), (3, 'three')")?;
        let all_have = |rows| {
            let check = |_: &Cluster| nodes.iter().try_for_each(|node| has(node, rows));
            cluster.eventually(RECOVERY_MAX, rows, check).map(drop)
        };
        all_have("1 one,2 two,3 three")?;
        cluster.net.cut("a", "c")?;
        for (refuses, id) in [(c, 2), (b, 3)] {
            refuses.sql_unsent(&format!("update people set mail = 'new{id}' where id = 1"))?;
            a.application_sql(&format!(
                "update people set mail = 'new{id}' where id = {id}"
            ))?;
            a.application_sql(&format!("insert into people values (1{id}, 'next{id}')"))?;
            let query = format!(
                "select (select count(*) from pgaa.conflict_history where conflict_type = 'skipped_change' and object_key = 'id={id}'
                            and remote_node = '{}'), (select count(*) from people where id = 1{id}),
                        (select mail from people where id = 3)",
                a.sql("select node from pgaa.local")?
            );
            // What b has refused reaches c as a has written it.
            let expected = if id == 2 { "1|1|" } else { "0|1|new3" };
            cluster.eventually(RECOVERY_MAX, "c has the next transaction", |_| {
                let found = c.sql(&query)?;
                ensure!(found.starts_with(expected), "{found}");
                Ok(())
            })?;
        }
        cluster.net.heal()?;
        all_have("1 one,2 new2,3 new3,12 next2,13 next3")
    })
}

#[test]
fn the_other_rows_of_a_skipped_transaction_become_visible_together() -> Result<()> {
    play(3, |cluster| {
        let nodes @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(&format!(
            "{PEOPLE} insert into people select i, 'p' || i from generate_series(1, 6) as i"
        ))?;
        // c gets the transaction from b, and refuses another row of it.
        cluster.net.cut("a", "c")?;
        b.sql_unsent("update people set mail = 'new' where id = 1")?;
        c.sql_unsent("update people set phone = 'new' where id = 1")?;
        a.application_sql(
            "begin; update people set note = 'first' where id in (2, 3); update people set mail = 'new' where id = 2;
             update people set note = 'it''s' where id in (3, 4); delete from people where id = 5;
             update people set phone = 'new' where id = 6; insert into people values (7, 'p5', 'added'); commit",
        )?;
        let query = "select count(distinct pg_xact_commit_timestamp(xmin)), min(pg_xact_commit_timestamp(xmin)),
                            string_agg(concat_ws(' ', id, note), ',' order by id) from people where id in (3, 4, 5, 7)";
        let wanted = a.sql(query)?;
        ensure!(wanted.ends_with("|3 it's,4 it's,7 added"), "{wanted}");
        for node in [b, c] {
            cluster.eventually(RECOVERY_MAX, "one commit has written the rows", |_| {
                let found = node.sql(query)?;
                ensure!(found == wanted, "{}: {found}", node.name());
                Ok(())
            })?;
        }
        let refused = "select string_agg(object_key, ' ') from pgaa.conflict_history where conflict_type = 'skipped_change'";
        let refused = [b.sql(refused)?, c.sql(refused)?];
        ensure!(refused == ["id=2", "id=6"], "{refused:?}");
        cluster.net.heal()?;
        let rows = "1 p1,2 new,3 p3,4 p4,6 p6,7 p5";
        let all_have = |_: &Cluster| nodes.iter().try_for_each(|node| has(node, rows));
        cluster.eventually(RECOVERY_MAX, rows, all_have)?;
        for node in nodes {
            let repaired =
                node.sql("select count(*) from pgaa.repairs where key && '{3,4,5,7}'")?;
            ensure!(
                repaired == "0",
                "{} has repaired {repaired} of them",
                node.name()
            );
        }
        Ok(())
    })
}

#[test]
fn two_rows_with_one_unique_value_are_settled_alike_on_all_nodes() -> Result<()> {
    play(3, |cluster| {
        let nodes: [&Node; 3] = cluster.each()?;
        let [a, b, _] = nodes;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(PEOPLE)?;
        cluster.change_schema(
            "create table public.letters (
                 id int primary key, person int references public.people on delete cascade);
             create table public.rooms (id int primary key, door text unique)",
        )?;
        cluster.eventually(seconds(30), "the tables are replicated", |c| {
            c.replicates(&["public.people", "public.letters", "public.rooms"])
        })?;
        // That tables refer to one another is in nobody's way: only rows are.
        a.sql(
            "insert into public.people select i, 'p' || i from generate_series(1, 20) as i;
             insert into public.letters values (1, 2), (2, 16);
             insert into public.rooms values (1, 'one'), (2, 'two')",
        )?;
        cluster.eventually(seconds(30), "all have the rows", |_| same(&nodes).map(drop))?;
        cluster.net.isolate("a")?;
        take_values(a, b)?;
        cluster.net.heal()?;
        cluster.eventually(SETTLED_MAX, "the mesh is whole, untouched by hand", |cl| {
            whole(cl, &nodes)
        })?;
        let left = a.sql(
            "select string_agg(concat_ws(' ', id, mail, phone), ',' order by id) from public.people
              where id < 14 or id > 18",
        )?;
        ensure!(
            left == "1 p1,2 one,3 two,4 p4,5 three,6 p6,7 six,8 p8,9 p9,10 eight nine,11 ten,12 p12,13 p13 eleven,19 p19,20 p20",
            "the older updates should be undone: {left}"
        );
        let others = a.sql("select string_agg(note, '' order by id) from public.people")?;
        ensure!(others == "xy", "what came with them is lost: {others}");
        let rooms =
            a.sql("select string_agg(id || ' ' || door, ',' order by id) from public.rooms")?;
        ensure!(rooms == "1 one,2 three", "{rooms}");
        let told = nodes.iter().any(|node| {
            let events = node.order(&["events"]).unwrap_or_default();
            events.contains("unique_settled")
        });
        ensure!(told, "no node tells of it");
        Ok(())
    })
}

/// Each takes the value for a row of its own: in one transaction with others, and alone.
fn take_values(a: &Node, b: &Node) -> Result<()> {
    a.sql(
        "begin; update public.people set note = 'x' where id = 15;
         update public.people set mail = 'one' where id = 1;
         update public.people set note = 'y' where id = 16; commit;
         update public.people set mail = 'two' where id = 4;
         begin; update public.people set mail = 'six' where id = 6;
         update public.rooms set door = 'three' where id = 1; commit;
         update public.people set mail = 'eight' where id = 8;
         update public.people set phone = 'nine' where id = 9;
         update public.people set mail = 'ten' where id = 11;
         update public.people set nick = 'Nick' where id = 19",
    )?;
    sleep(seconds(1));
    // Rows of two tables in one transaction; two rows here in the way of one there; one that is
    // older than another, and newer than a third; an index on an expression, and on a part.
    b.sql(
        "update public.people set mail = 'one' where id = 2;
         update public.people set mail = 'two' where id = 3;
         insert into public.people values (21, 'three');
         begin; update public.people set mail = 'six' where id = 7;
         update public.rooms set door = 'three' where id = 2; commit;
         update public.people set mail = 'eight', phone = 'nine' where id = 10;
         update public.people set mail = 'ten', phone = 'eleven' where id = 12;
         update public.people set nick = 'nICK' where id = 20",
    )?;
    sleep(seconds(1));
    a.sql(
        "update public.people set mail = 'three' where id = 5;
         update public.people set phone = 'eleven' where id = 13",
    )?;
    Ok(())
}

fn whole(cluster: &Cluster, nodes: &[&Node; 3]) -> Result<()> {
    for node in nodes {
        ensure!(finding(node)?.is_none(), "{:?}", node.status()?.findings);
        let rows = node.status()?.rows;
        ensure!(rows.is_clean(), "{}: {rows:?}", node.name());
    }
    Cluster::assembled(cluster)?;
    same(nodes).map(drop)
}

/// The rows, if they are the same on all nodes.
fn same(nodes: &[&Node]) -> Result<String> {
    let all =
        "select concat_ws(' ', (select string_agg(p::text, ';' order by id) from people as p),
        (select string_agg(l::text, ';' order by id) from letters as l),
        (select string_agg(r::text, ';' order by id) from rooms as r))";
    let first = nodes[0].sql(all)?;
    for node in &nodes[1..] {
        let rows = node.sql(all)?;
        ensure!(rows == first, "{} has {rows}, not {first}", node.name());
    }
    Ok(first)
}

fn has(node: &Node, expected: &str) -> Result<()> {
    let found =
        node.sql("select string_agg(id || ' ' || mail, ',' order by id) from public.people")?;
    ensure!(found == expected, "{} has {found}", node.name());
    Ok(())
}

/// Returns the transaction's number and the LSN of its commit.
fn named(cluster: &Cluster, node: &Node) -> Result<(String, String)> {
    // pglogical may have met it just after the last look at the log.
    cluster.eventually(seconds(15), "status names the transaction", |_| {
        finding(node)?.context("it isn't stuck").map(drop)
    })?;
    let found = finding(node)?.context("it is no longer stuck")?;
    for part in [
        "changes of a ",
        "public.people",
        "people_mail_key",
        "(1, new",
    ] {
        ensure!(found.text.contains(part), "no {part} in {}", found.text);
    }
    let part = |after: &str, stop: char| {
        let rest = found.text.split_once(after)?.1;
        Some(rest.split_once(stop)?.0.to_owned())
    };
    let xid = part("of transaction ", ' ').context("no transaction")?;
    let lsn = part("(commit ", ')').context("no commit")?;
    ensure!(
        found
            .command
            .ends_with(&format!("skip-transaction a {lsn}")),
        "{}",
        found.command
    );
    let rows = node.sql(
        "select count(*) from pgaa.conflict_history
          where conflict_type = 'apply_error' and error_sqlstate = '23505'",
    )?;
    ensure!(rows == "1", "{rows} rows for one failure");
    Ok((xid, lsn))
}

/// The node whose changes they are names the subscriber, the reason and the command as well.
fn told_by_the_provider(cluster: &Cluster, a: &Node) -> Result<()> {
    cluster
        .eventually(seconds(15), "the provider says why b is stuck", |_| {
            let mut findings = a.status()?.findings.into_iter();
            let found = findings.find(|f| f.code == "subscriber_stuck");
            let found = found.context("nothing is said of b")?;
            ensure!(found.text.contains("people_mail_key"), "{}", found.text);
            ensure!(found.command.ends_with(", on b"), "{}", found.command);
            ensure!(
                found.command.contains("skip-transaction a "),
                "{}",
                found.command
            );
            Ok(())
        })
        .map(drop)
}

/// Only what is stuck can be skipped.
fn refusals(a: &Node, b: &Node, transaction: &str) -> Result<()> {
    for (node, provider, which) in [
        (b, "a", "0/1"),
        (b, "a", "1"),
        (b, "nobody", transaction),
        (a, "b", transaction),
    ] {
        let output = node.ask(&["conflict", "skip-transaction", provider, which])?;
        ensure!(
            !output.status.success(),
            "{} skipped {which} of {provider}",
            node.name()
        );
    }
    Ok(())
}

fn exported(told: &str, transaction: &str) -> Result<()> {
    let told: Value = serde_json::from_str(told)?;
    let file = told.get("export").and_then(Value::as_str);
    let text = fs::read_to_string(Path::new(file.context("no export is named")?))?;
    for part in [
        "table public.people: UPDATE: id[integer]:2 mail[text]:'new'",
        &format!("COMMIT {transaction}"),
    ] {
        ensure!(text.contains(part), "no {part} in\n{text}");
    }
    Ok(())
}
