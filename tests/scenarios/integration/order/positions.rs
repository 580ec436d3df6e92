//! An application reads its own writes on another node.

use super::{Session, play_with};
use anyhow::{Context, Result, ensure};
use pgaa_harness::answers::await_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::node::Node;
use std::thread;

const SCHEMA: &str =
    "create table note (id int primary key, n int); insert into note values (0, 0)";

const INVALID_PARAMETER_VALUE: &str = "22023";
const QUERY_CANCELED: &str = "57014";

fn position(session: &Session) -> Result<String> {
    Ok(session.query("select pgaa.current_position()")?.concat())
}

fn fails(session: &Session, statements: &str, state: &str) -> Result<()> {
    let error = session.query(statements).err();
    let error = error.with_context(|| format!("not refused: {statements}"))?;
    let found = error.downcast_ref::<tokio_postgres::Error>();
    let found = found.and_then(|error| error.code()).map(|code| code.code());
    ensure!(found == Some(state), "{found:?}, not {state}: {error:#}");
    Ok(())
}

#[test]
fn an_ordinary_role_waits_for_its_position_on_any_node() -> Result<()> {
    play_with(SCHEMA, |cluster, [a, b, c]| {
        let sessions = [Session::open(a)?, Session::open(b)?, Session::open(c)?];
        // All nine pairs of a writer and a reader.
        for id in 1..=45 {
            let (writer, reader) = (&sessions[id % 3], &sessions[id / 3 % 3]);
            writer.query(&format!("insert into note values ({id})"))?;
            reader.query(&format!("select pgaa.wait_for('{}')", position(writer)?))?;
            let found = reader.query(&format!("select id from note where id = {id}"))?;
            ensure!(found.len() == 1, "row {id} is missing");
        }
        // WAL that replicates nothing must not keep a reader waiting.
        sessions[0].query("create temporary table own as select 1")?;
        sessions[1].query(&format!(
            "select pgaa.wait_for('{}', '20 s')",
            position(&sessions[0])?
        ))?;
        late_stream(cluster, [a, b, c])?;
        bad_positions(&sessions[0], &sessions[1])
    })
}

/// A position also stands for what its node had applied.
fn late_stream(cluster: &Cluster, [a, b, c]: [&Node; 3]) -> Result<()> {
    const VALUE: &str = "select n from note where id = 0";
    let (lock, reader) = (Session::open(c)?, Session::open(c)?);
    lock.query("begin; select from note where id = 0 for update")?;
    a.application_sql("update note set n = 1 where id = 0")?;
    await_answer(cluster, &[b], VALUE, "1")?;
    let (written, read) = (position(&Session::open(a)?)?, position(&Session::open(b)?)?);
    for position in [&written, &read] {
        fails(
            &reader,
            &format!("select pgaa.wait_for('{position}', '1 s')"),
            QUERY_CANCELED,
        )?;
    }
    let limited =
        format!("set local statement_timeout = '200ms'; select pgaa.wait_for('{written}')");
    fails(&reader, &limited, QUERY_CANCELED)?;
    thread::scope(|scope| {
        let releasing = scope.spawn(|| lock.query("select pg_sleep(1); commit"));
        reader.query(&format!("select pgaa.wait_for('{read}', '30 s')"))?;
        ensure!(
            reader.query(VALUE)? == ["1"],
            "the wait has ended too early"
        );
        releasing.join().expect("it does not panic").map(drop)
    })
}

fn bad_positions(own: &Session, other: &Session) -> Result<()> {
    let wait = |position: &str| format!("select pgaa.wait_for('{position}', '1 s')");
    let position = position(own)?;
    let (node, lsn) = position.split_once(':').context("no colon")?;
    for bad in [
        String::new(),
        "yesterday".to_owned(),
        lsn.to_owned(),
        format!("{node}:"),
        format!("{node}:1/xyz"),
        format!("{position}:{lsn}"),
        format!("0badc0de:{lsn}"),
    ] {
        fails(own, &wait(&bad), INVALID_PARAMETER_VALUE)?;
        fails(other, &wait(&bad), INVALID_PARAMETER_VALUE)?;
    }
    // Only its own node can know that a position is in the future.
    let future = wait(&format!("{node}:FFFF/0"));
    fails(own, &future, INVALID_PARAMETER_VALUE)?;
    fails(other, &future, QUERY_CANCELED)
}
