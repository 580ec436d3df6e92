//! Databases that are dumped, restored or copied.

use super::{NOTE, NOTES, await_event, play_on};
use crate::{ASSEMBLY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;

#[test]
fn no_key_is_repeated_after_a_restore() -> Result<()> {
    let schema = "create sequence item_seq increment 50; create table item (id bigint primary key);
        create sequence bill_seq; create table bill (code text primary key default 'B-' || nextval('bill_seq'))";
    play_on(3, schema, |cluster, all @ [a, b, c]| {
        let (dump, mut rows) = (a.file("dump"), 0);
        let mut insert_everywhere = || {
            for node in all {
                node.application_sql("insert into item values (nextval('item_seq')); insert into bill default values")?;
            }
            rows += 3;
            await_answer(
                cluster,
                &all,
                "select count(*), (select count(*) from bill) from item",
                &format!("{rows}|{rows}"),
            )
        };
        for (from, to, option, scope) in [
            (a, a, "--clean", "-npublic"),
            (b, c, "--clean", "-npublic"),
            (c, a, "--clean", "--single-transaction"),
            (a, b, "--data-only", "-npublic"),
        ] {
            insert_everywhere()?;
            run(from
                .application(from, "pg_dump")
                .args(["-Fc", "-f"])
                .arg(&dump))?;
            if option == "--data-only" {
                to.application_sql(&format!(
                    "drop table item, bill; drop sequence item_seq, bill_seq; {schema}"
                ))?;
            }
            run(to
                .application(to, "pg_restore")
                .args([option, scope, "-d", "shop"])
                .arg(&dump))?;
            to.order(&["wait", "--for=converged"])?;
        }
        insert_everywhere()
    })
}

/// Starts a node whose database exists already, and holds what these statements create.
fn boot_with(cluster: &Cluster, node: &Node, options: &str, statements: &str) -> Result<()> {
    node.configure_agent(&cluster.config(1))?;
    cluster.provision(&[node])?;
    node.start_postgres()?;
    cluster.eventually(seconds(30), "the server runs", |_| {
        node.sql_in("postgres", "create role app login").map(drop)
    })?;
    node.sql_in(
        "postgres",
        &format!("create database shop owner app template template0 {options}"),
    )?;
    node.sql(statements)?;
    node.start_agent()
}

#[test]
fn bytes_without_a_form_in_utf8_are_copied_replicated_and_repaired() -> Result<()> {
    for encoding in ["SQL_ASCII", "WIN1252"] {
        play_unstarted(2, |cluster| {
            let all @ [a, b] = cluster.each()?;
            let (options, towns) = (
                format!("encoding '{encoding}' locale 'C'"),
                "select id, encode(convert_to(name, getdatabaseencoding()), 'hex') from town order by 1",
            );
            boot_with(
                cluster,
                a,
                &options,
                r"set role app; create table public.town (id int primary key, name text);
                insert into public.town values (1, E'\366\201')",
            )?;
            cluster.eventually(ASSEMBLY_MAX, "a is ready", |it| it.assembled_among(&[a]))?;
            boot_with(cluster, b, &options, "")?;
            cluster.await_assembly(ASSEMBLY_MAX)?;
            cluster.net.cut("a", "b")?;
            a.application_sql(r"insert into town values (2, E'a\201')")?;
            b.application_sql(r"insert into town values (2, E'b\201')")?;
            cluster.net.heal()?;
            await_answer(cluster, &all, towns, "1|f681 2|6281")?;
            a.application_sql(r"insert into town values (3, E'\303\266\201')")?;
            await_answer(cluster, &all, towns, "1|f681 2|6281 3|c3b681")?;
            b.sql_unsent("delete from public.town where id = 3")?;
            let repaired = a.ask_within(120, &["verify", "--repair"])?;
            ensure!(repaired.status.success(), "{repaired:?}");
            await_answer(cluster, &all, towns, "1|f681 2|6281 3|c3b681")?;
            a.order(&["conflict", "list"])?;
            crate::keyless::await_ok(cluster, &all)
        })?;
    }
    Ok(())
}

#[test]
fn a_joining_node_exports_rows_that_are_never_replicated() -> Result<()> {
    play_on(
        1,
        &format!("{NOTE}; insert into note values (1)"),
        |cluster, [_, b]| {
            boot_with(
                cluster,
                b,
                "",
                "create schema harness; create table harness.audit as select 'only here'::text",
            )?;
            await_answer(cluster, &[b], NOTES, "1")?;
            await_event(cluster, b, "exported")?;
            let exports: Vec<_> = std::fs::read_dir(b.file("state/exports"))?
                .flatten()
                .map(|it| it.path())
                .collect();
            ensure!(
                run(b.application(b, "pg_restore").arg("--file=-").args(exports))?
                    .contains("only here")
            );
            Ok(())
        },
    )
}
