//! Three members, and a fourth machine on which Prometheus scrapes them.

use super::prometheus::Prometheus;
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Result, ensure};
use pgaa_core::finding::{Finding, Health};
use pgaa_harness::answers::await_admin_answer;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{as_server_in, run};
use pgaa_harness::node::Node;
use pgaa_harness::process::Daemon;
use pgaa_harness::scenario::play_unstarted;
use std::cell::RefCell;

pub struct Stage<'a> {
    pub cluster: &'a Cluster,
    pub members: [&'a Node; 3],
    pub host: &'a Node,
    pub prometheus: Prometheus,
    sessions: RefCell<Vec<Daemon>>,
}

/// `prepare` runs on each member before it boots.
pub fn play_watched(
    prepare: impl Fn(&Node) -> Result<()>,
    scenario: impl FnOnce(&Stage<'_>) -> Result<()>,
) -> Result<()> {
    play_unstarted(4, |cluster| {
        let [a, b, c, host] = cluster.each()?;
        let members = [a, b, c];
        for node in members {
            node.configure_agent(&cluster.config(3))?;
            node.amend_agent("[network]\nhttp = \"0.0.0.0:7433\"\n")?;
            prepare(node)?;
        }
        cluster.boot(&members)?;
        let prometheus = Prometheus::start(
            Some(host.namespace()),
            &members.map(http),
            &host.file("prometheus"),
        )?;
        cluster.eventually(ASSEMBLY_MAX, "three nodes are a mesh", |it| {
            it.assembled_among(&members)
        })?;
        scenario(&Stage {
            cluster,
            members,
            host,
            prometheus,
            sessions: RefCell::default(),
        })
    })
}

pub fn http(node: &Node) -> String {
    format!("{}:7433", node.address())
}

/// What `status` warns of, except that these machines have no time source.
pub fn problems(node: &Node) -> Result<Vec<Finding>> {
    let mut findings = node.status()?.findings;
    findings.retain(|finding| finding.severity > Health::Ok && finding.code != "clock");
    Ok(findings)
}

impl Stage<'_> {
    pub fn page(&self, node: &Node) -> Result<String> {
        let url = format!("http://{}/", http(node));
        run(as_server_in(self.host.namespace(), "curl").args([
            "--silent",
            "--fail",
            "--max-time",
            "5",
            &url,
        ]))
    }

    pub fn change_schema(&self, statements: &str) -> Result<()> {
        self.members[0].application_sql(statements)?;
        self.cluster.await_schema_on(self.members[0], &self.members)
    }

    /// Starts an application's session.
    pub fn spawn(&self, node: &Node, statements: &str) -> Result<()> {
        let mut psql = node.application(node, "psql");
        let session = Daemon::spawn(
            "psql",
            psql.args(["-Xqc", statements]),
            &node.file("psql.log"),
        )?;
        self.sessions.borrow_mut().push(session);
        Ok(())
    }

    /// An application runs these statements, and then keeps its transaction open.
    pub fn hold(&self, node: &Node, statements: &str) -> Result<()> {
        self.spawn(node, &format!("{statements}; select pg_sleep(600)"))?;
        await_admin_answer(
            self.cluster,
            &[node],
            "select count(*) from pg_stat_activity where wait_event = 'PgSleep' and usename = 'app'",
            "1",
        )
    }

    pub fn await_health(&self) -> Result<()> {
        let is_well = |cluster: &Cluster| {
            for node in self.members {
                let problems = problems(node)?;
                ensure!(problems.is_empty(), "{}: {problems:?}", node.name());
            }
            cluster.assembled_among(&self.members)
        };
        self.cluster
            .eventually(RECOVERY_MAX, "no node warns", is_well)
            .map(drop)
    }

    /// The first two members write while they are cut off from each other.
    pub fn concurrently(&self, on_first: &str, on_second: &str) -> Result<()> {
        let [a, b, _] = self.members;
        self.cluster.net.isolate(a.name())?;
        a.application_sql(on_first)?;
        b.application_sql(on_second)?;
        self.cluster.net.heal()
    }
}
