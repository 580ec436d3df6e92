//! `pgaa-agent dump` gives a plain server the database.

use super::grow;
use crate::RECOVERY_MAX;
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::command::{as_server, output, run, server_file};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::server::SERVER_BIN;

const GUIDE: &str = include_str!("../../../../docs/applications.md");

fn restore(plain: &Node, database: &str, dump: &str) -> Result<()> {
    plain.sql_in("postgres", &format!("create database {database}"))?;
    server_file(&plain.file("dump.sql"), dump, 0o644)?;
    let mut psql = as_server(format!("{SERVER_BIN}/psql"));
    psql.args([
        "-Xq",
        "-v",
        "ON_ERROR_STOP=1",
        "-p",
        "5432",
        "-U",
        "postgres",
        "-d",
        database,
        "-h",
    ]);
    run(psql
        .arg(plain.socket_directory())
        .arg("-f")
        .arg(plain.file("dump.sql")))
    .map(drop)
}

#[test]
fn a_plain_server_restores_the_dump_and_goes_on_behind_all_keys() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, plain] = cluster.each()?;
        plain.start_postgres()?;
        grow(cluster, 2, &[a, b], &[a, b])?;
        a.sql("create role \"Report's\"")?;
        a.application_sql(
            "create extension citext; create sequence ticket;
             create table member (id serial primary key, number bigint generated always as identity, mail citext, photo oid);
             grant select on member to \"Report's\"; insert into member (mail, photo) values ('Ä@example.org', lo_from_bytea(0, 'face'))",
        )?;
        cluster.await_schema_on(a, &[a, b])?;
        let ticket = b.application_sql("select nextval('ticket')")?;
        b.application_sql("insert into member (mail) values ('b@example.org')")?;
        await_answer(cluster, &[a], "select count(*) from member", "2")?;
        cluster.eventually(RECOVERY_MAX, "the plain server runs", |_| {
            plain.sql_in("postgres", "select").map(drop)
        })?;

        let dumped = output(&mut a.agent_command(&["dump"]))?;
        ensure!(
            dumped.status.success(),
            "{}",
            String::from_utf8_lossy(&dumped.stderr)
        );
        restore(plain, "shop", &String::from_utf8(dumped.stdout)?)?;
        let found = plain.sql(&format!(
            "set search_path = public; insert into member (mail) values ('new');
             select (select string_agg(mail, ' ' order by id) from member), (select string_agg(mail, ' ' order by number) from member),
                    nextval('ticket') > {ticket}, (select encode(lo_get(photo), 'escape') from member where mail = 'Ä@EXAMPLE.org'),
                    (select string_agg(distinct concat(min_value, '-', max_value), ' ') from pg_sequences),
                    (select string_agg(extname, ' ' order by extname) from pg_extension)"
        ))?;
        let mails = "Ä@example.org b@example.org new";
        ensure!(
            found
                == format!(
                    "{mails}|{mails}|t|face|1-2147483647 1-9223372036854775807|citext plpgsql"
                ),
            "{found}"
        );

        let options = GUIDE
            .lines()
            .find_map(|line| line.strip_prefix("$ pg_dump "))
            .context("the guide has no such command")?
            .replace('\'', "");
        restore(
            plain,
            "remote",
            &run(a.application(a, "pg_dump").args(options.split(' ')))?,
        )?;
        ensure!(plain.sql_in("remote", "select count(*) from public.member")? == "2");
        Ok(())
    })
}
