//! With one writer and two copies, no step of a recovery waits for the commits that wait for it.

use super::{HOME_MODE, await_home};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX, seconds};
use anyhow::{Result, ensure};
use pgaa_harness::answers::{await_admin_answer, await_answer};
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use std::process::Stdio;

fn shows(node: &Node, words: &[&str]) -> Result<()> {
    let status = String::from_utf8(node.ask(&["status"])?.stdout)?;
    let text = Vec::from_iter(status.split_whitespace()).join(" ");
    ensure!(words.iter().all(|it| text.contains(it)), "{status}");
    Ok(())
}

#[test]
fn the_last_node_gets_a_second_one_while_commits_wait_for_it() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, new] = cluster.each()?;
        for node in cluster.nodes() {
            node.configure_agent(&cluster.config(2))?;
            node.amend_agent(HOME_MODE)?;
        }
        cluster.boot(&[a, b])?;
        cluster.eventually(ASSEMBLY_MAX, "two nodes are a mesh", |it| {
            it.assembled_among(&[a, b])
        })?;
        let lost = await_home(cluster, &[a, b])?;
        let survivor = if lost.name() == a.name() { b } else { a };
        let await_status =
            |words: &[&str]| cluster.eventually(seconds(60), words[0], |_| shows(survivor, words));
        lost.application_sql(
            "create table note (id int primary key); insert into note values (0)",
        )?;
        await_status(&[
            "serving reads",
            "can only read here",
            "the one writer",
            "read-only",
        ])?;

        lost.kill9_all()?;
        await_status(&[
            "no node takes writes",
            "--force, because no majority answers",
        ])?;
        survivor.order(&["node", "remove", lost.name(), "--force"])?;
        await_status(&["their commits wait", "config set durability.copies=1"])?;
        let insert = |id| {
            survivor
                .application(survivor, "psql")
                .arg(format!("-Xqcinsert into note values ({id})"))
                .stderr(Stdio::null())
                .spawn()
        };
        let mut clients = (1..=5).map(insert).collect::<Result<Vec<_>, _>>()?;
        let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep'";
        await_admin_answer(cluster, &[survivor], waiting, "5")?;
        cluster.eventually(seconds(90), "they count as old transactions", |_| {
            ensure!(
                survivor.sql(&format!(
                    "{waiting} and xact_start < now() - interval '1 min'"
                ))? == "5"
            );
            Ok(())
        })?;

        cluster.boot(&[new])?;
        cluster.eventually(RECOVERY_MAX, "the new node has joined", |it| {
            it.assembled_among(&[survivor, new])
        })?;
        clients.iter_mut().try_for_each(|it| it.wait().map(drop))?;
        await_home(cluster, &[survivor, new])?.application_sql("insert into note values (6)")?;
        await_answer(
            cluster,
            &[survivor, new],
            "select id from note order by id",
            "0 1 2 3 4 5 6",
        )
    })
}
