//! A node that returns accepts no password or privilege that was revoked meanwhile.

use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::run;
use pgaa_harness::node::Node;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::Session;
use std::fs;

const SUSPENDED: &str = "were changed while this node was away";

fn read_as(node: &Node, role: &str, password: &str) -> Result<String> {
    let mut command = node.application(node, "psql");
    command.envs([
        ("PGUSER", role),
        ("PGPASSWORD", password),
        ("PGSSLMODE", "require"),
    ]);
    run(command.args(["-XqAt", "-c", "table secret"]))
}

fn await_refusal(
    cluster: &Cluster,
    words: &str,
    attempt: impl Fn() -> Result<String>,
) -> Result<()> {
    let is_refused = |_: &Cluster| {
        let error = attempt().err().context("it has succeeded")?;
        ensure!(format!("{error:#}").contains(words), "{error:#}");
        Ok(())
    };
    cluster
        .eventually(RECOVERY_MAX, words, is_refused)
        .map(drop)
}

#[test]
fn a_node_with_a_backlog_refuses_only_the_roles_that_have_lost_something() -> Result<()> {
    play_unstarted(3, |cluster| {
        let [a, b, _] = cluster.each()?;
        for node in cluster.nodes() {
            let clients = format!("[postgres]\nclients = [\"{}/32\"]\n", b.address());
            let text = fs::read_to_string(node.config_file())?;
            fs::write(node.config_file(), text.replace("[postgres]\n", &clients))?;
        }
        cluster.boot(&cluster.all())?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        cluster.administer(
            "create table obstacle (id int primary key); create table secret as select 7; create role staff;
             create role clerk login password 'old' in role staff; create role member login password 'old' in role staff;
             create role \"Auditor\" login password 'old'; create role loyal login password 'old' in role staff;
             grant select on secret to staff, \"Auditor\"",
        )?;
        let roles = ["clerk", "member", "Auditor"];
        roles
            .iter()
            .try_for_each(|role| read_as(b, role, "old").map(drop))?;
        let (member, clerk, lock) = (
            Session::open_as_admin(b)?,
            Session::open_as_admin(b)?,
            Session::open_as_admin(b)?,
        );
        member.query("set role member")?;
        clerk.query("set role clerk")?;
        lock.query("begin; lock obstacle in share mode")?;

        cluster.net.isolate(b.name())?;
        cluster.eventually(RECOVERY_MAX, "b misses a", |_| {
            b.tells("peer_unreachable", "a does not answer")
        })?;
        a.sql("insert into obstacle values (1)")?;
        a.sql("alter role clerk password 'new'; revoke staff from member; create role newcomer; grant newcomer to loyal")?;
        a.sql_patiently("revoke select on secret from \"Auditor\"")?;
        cluster.net.heal()?;

        for role in roles {
            await_refusal(cluster, SUSPENDED, || read_as(b, role, "old"))?;
        }
        await_refusal(cluster, SUSPENDED, || member.text("table secret"))?;
        ensure!(clerk.text("table secret")? == "7" && read_as(b, "loyal", "old")?.trim() == "7");
        lock.query("rollback")?;

        await_refusal(cluster, "permission denied", || member.text("table secret"))?;
        await_refusal(cluster, "permission denied", || {
            read_as(b, "Auditor", "old")
        })?;
        await_refusal(cluster, "password authentication failed", || {
            read_as(b, "clerk", "old")
        })?;
        cluster
            .eventually(RECOVERY_MAX, "the new password works", |_| {
                read_as(b, "clerk", "new").map(drop)
            })
            .map(drop)
    })
}
