//! A statement commits on its author and fails on the other nodes. The command that `status` prints leads out.

use crate::keyless::await_ok;
use crate::last_write::await_rows;
use crate::verify::verify;
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Context, Result, ensure};
use pgaa_core::verify::ComparisonResult;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

/// Waits until `status` has a finding with all these words. Returns the arguments of the command that it prints.
fn await_command(cluster: &Cluster, node: &Node, code: &str, words: &[&str]) -> Result<String> {
    cluster.eventually(seconds(60), "status names the statement", |_| {
        words.iter().try_for_each(|word| node.tells(code, word))
    })?;
    let mut findings = node.status()?.findings.into_iter();
    let finding = findings
        .find(|one| one.code == code)
        .context("it is gone")?;
    println!("{}: {}\n  {}", node.name(), finding.text, finding.command);
    let command = finding.command.rsplit_once("pgaa-agent ");
    Ok(command.context("status prints no command")?.1.to_owned())
}

/// Runs the printed command on all receivers at once, and waits until they are ready again.
fn take_way_out(cluster: &Cluster, receivers: &[&Node], code: &str, words: &[&str]) -> Result<()> {
    let exports = |node: &Node| {
        let findings = node.status()?.findings;
        anyhow::Ok(findings.iter().filter(|one| one.code == "exported").count())
    };
    let mut commands = Vec::new();
    for node in receivers {
        commands.push((
            node,
            await_command(cluster, node, code, words)?,
            exports(node)?,
        ));
    }
    for (node, command, _) in &commands {
        node.order(&command.split(' ').collect::<Vec<_>>())?;
    }
    let are_back = |_: &Cluster| {
        for (node, _, before) in &commands {
            ensure!(exports(node)? > *before, "{} has not begun", node.name());
        }
        cluster.assembled()
    };
    cluster
        .eventually(seconds(150), "the receivers are back", are_back)
        .map(drop)
}

fn await_equal(cluster: &Cluster) -> Result<()> {
    let all: Vec<&Node> = cluster.nodes().iter().collect();
    await_ok(cluster, &all)?;
    let report = verify(all[0], &[])?;
    ensure!(report.finding() == ComparisonResult::Equal, "{report:?}");
    Ok(())
}

#[test]
fn all_receivers_are_copied_from_the_author_and_keep_their_writes() -> Result<()> {
    play(3, |cluster| {
        let all @ [a, b, c] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table stock (id int primary key, amount text); create table note (id int primary key, v text);
             insert into stock select n, n || ' kg' from generate_series(1, 5) as n;
             insert into note values (1, 'first'), (2, 'first'), (3, 'first')",
        )?;
        cluster.change_schema(crate::late_stream::SCHEMA)?;
        // These changes are older than the statement, and reach its author after it.
        let lock = crate::late_stream::hold(b, a)?;
        b.application_sql(
            "update stock set amount = '10' where id in (1, 2); delete from stock where id = 3",
        )?;
        a.application_sql(
            "create function pg_temp.number(text) returns int language sql immutable return split_part($1, ' ', 1)::int;
             alter table stock alter amount type int using pg_temp.number(amount)",
        )?;
        a.application_sql(
            "update stock set amount = 20 where id = 2; insert into stock values (6, 6)",
        )?;
        drop(lock);
        b.application_sql("insert into stock values (7, '7')")?;
        c.application_sql("update stock set amount = '40' where id = 4")?;
        // The author skips this transaction for the sake of a row that doesn't last.
        c.application_sql(
            "insert into stock values (8, '8 kg'); update stock set amount = '8' where id = 8;
             update note set v = 'c' where id in (1, 3); delete from note where id = 2; insert into note values (4, 'c')",
        )?;
        a.application_sql("update note set v = 'a' where id = 3")?;
        take_way_out(
            cluster,
            &[b, c],
            "apply_stuck",
            &["alter amount type int", "pg_temp"],
        )?;
        let right = [
            ("stock", "(1,10) (2,20) (4,40) (5,5) (6,6) (7,7) (8,8)"),
            ("note", "(1,c) (3,a) (4,c)"),
        ];
        await_rows(cluster, &all, &right)?;
        await_equal(cluster)?;
        await_rows(cluster, &all, &right)?;
        c.application_sql("alter table note add done boolean default true")?;
        await_rows(cluster, &all, &[("note", "(1,c,t) (3,a,t) (4,c,t)")])
    })
}

#[test]
fn each_cause_of_a_failed_statement_has_a_way_out() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema("create table item (id int primary key); create sequence ticket; insert into item values (1)")?;

        // The cause is corrected on the receiver.
        let collation = "create collation pg_catalog.plain (locale = 'C')";
        a.sql_here(collation)?;
        a.application_sql("alter table item add name text collate plain")?;
        let command = await_command(cluster, b, "apply_stuck", &["add name text", "collation"])?;
        let refused = b.order(&command.split(' ').collect::<Vec<_>>());
        ensure!(
            format!("{refused:?}").contains("lacks the collation plain"),
            "{refused:?}"
        );
        b.sql_here(collation)?;
        await_rows(cluster, &all, &[("item", "(1,)")])?;

        a.application_sql("select nextval('ticket'); alter table item add ticket int8 default currval('ticket') * 0")?;
        b.application_sql("update item set name = 'b'")?;
        take_way_out(cluster, &[b], "apply_stuck", &["add ticket", "currval"])?;
        await_rows(cluster, &all, &[("item", "(1,b,0)")])?;
        a.application_sql("alter table item drop ticket")?;

        a.sql("alter system set allow_in_place_tablespaces = on")?;
        a.sql("select pg_reload_conf()")?;
        cluster.eventually(seconds(10), "there is a tablespace", |_| {
            a.sql("create tablespace fast owner app location ''")
                .map(drop)
        })?;
        b.sql_here("create table twin (other text)")?;
        a.application_sql(
            "create table twin (id int primary key) tablespace fast; insert into twin values (1)",
        )?;
        take_way_out(
            cluster,
            &[b],
            "apply_stuck",
            &["create table twin", "tablespace"],
        )?;
        await_rows(cluster, &all, &[("twin", "(1)"), ("item", "(1,b)")])?;
        await_equal(cluster)?;

        // The stream continues without this statement. A row that can't fit is left to people.
        a.application_sql(&format!(
            "create function picky(text) returns int language plpgsql immutable as $$ begin
                 if inet_server_addr() is distinct from '{}' then raise 'not here'; end if; return length($1); end $$;
             alter table item alter name type int using picky(name)",
            a.address()
        ))?;
        b.application_sql("insert into item values (2, 'two'), (3, '3')")?;
        take_way_out(
            cluster,
            &[b],
            "statement_failed",
            &["alter name type int", "not here"],
        )?;
        await_rows(cluster, &all, &[("item", "(1,1) (3,3)")])?;
        cluster.eventually(seconds(30), "status names the table", |_| {
            b.tells("rows_set_aside", "public.item")
        })?;
        let aside =
            b.sql("delete from pgaa.repairs where rule ~ 'excludes it' returning before")?;
        ensure!(aside == r#"{"id": "2", "name": "two"}"#, "{aside}");
        await_equal(cluster)
    })
}
