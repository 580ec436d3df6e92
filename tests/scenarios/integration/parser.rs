//! A schema change reaches the other nodes as PostgreSQL has parsed it, and with the settings that it has read.

use crate::ASSEMBLY_MAX;
use crate::last_write::await_rows;
use crate::schema_changes::await_index;
use anyhow::{Result, ensure};
use pgaa_harness::command::{run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play;

/// A superuser's event trigger that fires after ours, and changes the schema too.
const GRANTING_TRIGGER: &str = "
    create function public.grant_new() returns event_trigger language plpgsql as
        'begin if to_regclass(''made.data'') is not null then grant select on made.data to public; end if; end';
    create event trigger zzz on ddl_command_end when tag in ('CREATE TABLE') execute function public.grant_new()";

fn has(node: &Node, query: &str, wanted: &str) -> Result<()> {
    let found = node.sql(query)?;
    ensure!(found == wanted, "{}: {query}: {found}", node.name());
    Ok(())
}

#[test]
fn statements_arrive_as_the_server_has_parsed_them() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql(GRANTING_TRIGGER)?;
        let file = a.file("parser.sql");
        server_file(&file, include_str!("parser.sql"), 0o644)?;
        let mut psql = a.application(a, "psql");
        run(psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f"]).arg(&file))?;
        a.refuses(
            "explain analyze create table made.explained as select 1",
            "on this node alone",
        )?;
        a.refuses(
            "create temp table mine (); grant select on mine, made.standard to public",
            "temporary and permanent",
        )?;
        cluster.await_schema(a)?;
        for node in all {
            has(
                node,
                "select string_agg(relname, ' ' order by relname) from pg_class
                  where relnamespace = 'made'::regnamespace",
                "after_error by_text concurrently concurrently_on_idx data escaped in_block numbered numbered_pkey standard",
            )?;
            has(
                node,
                "select roles, qual, has_table_privilege('public', 'made.data', 'select') from pg_policies",
                "{app}|(owner = SESSION_USER)|t",
            )?;
        }
        for (table, wanted) in [
            ("in_block", "a\"\nPL/pgSQL function x"),
            ("standard", "x\\ny"),
            ("escaped", "x'; --\ty"),
        ] {
            let insert = format!("insert into made.{table} default values returning note");
            let found = b.application_sql(&insert)?;
            ensure!(found == wanted, "{table}: {found:?}");
        }
        let rows = "select string_agg(note || id, ' ' order by note) from made.numbered";
        has(b, rows, &a.sql(rows)?)?;
        has(b, "select count(distinct id) from made.numbered", "2")
    })
}

#[test]
fn settings_travel_with_the_statement_that_reads_them() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.change_schema(
            "create table t (id int primary key, word text, bytes bytea, at timestamptz);
             insert into t values (1, 'running', 'ab');
             create function region() returns int stable language plpgsql
                 as 'begin return current_setting(''app.'' || ''region''); end'",
        )?;
        for statement in [
            "set app.key = 'unread secret'; create table other (id int primary key)",
            "set app.tenant = '7'; alter table t add tenant int default current_setting('app.tenant')::int",
            "set app.region = '3'; create materialized view regions as select region()",
            "set default_text_search_config = simple; set bytea_output = escape;
             alter table t alter word type tsvector using to_tsvector(word), alter bytes type text",
        ] {
            a.application_sql(statement)?;
        }
        a.sql(
            "set app.zone = 'west'; create function public.zone() returns text set app.zone from current
                 language sql as 'select current_setting(''app.zone'')'",
        )?;
        cluster.await_schema(a)?;
        let columns = "(select id, word::text, bytes, tenant, (table regions), zone() from t)";
        await_rows(cluster, &all, &[(columns, "(1,'running':1,ab,7,3,west)")])?;
        let mut psql = a.application(a, "psql");
        run(psql.args([
            "-Xqc",
            "set timezone = 'Asia/Tokyo'",
            "-c",
            "create index concurrently recent on t (id) where at > '2026-01-01 09:00'",
        ]))?;
        await_index(cluster, &all, "recent")?;
        for node in all {
            has(
                node,
                "set timezone = 'UTC'; select pg_get_expr(indpred, indrelid) from pg_index where indexrelid = 'recent'::regclass",
                "(at > '2026-01-01 00:00:00+00'::timestamp with time zone)",
            )?;
        }
        has(
            b,
            "select count(*) from pgaa.schema_change where settings::text like '%secret%'",
            "0",
        )
    })
}
