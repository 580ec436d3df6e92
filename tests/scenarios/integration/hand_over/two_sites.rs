//! The two sites of production.md: a server and the printed HAProxy in each, and a witness in a third.

use crate::failover::{configure_routing, restart_wanted};
use crate::{ASSEMBLY_MAX, RECOVERY_MAX};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use pgaa_base::clock::Clocks;
use pgaa_harness::answers::await_answer;
use pgaa_harness::balancer::start_haproxy;
use pgaa_harness::cluster::Cluster;
use pgaa_harness::command::{clean, run};
use pgaa_harness::node::{Node, SITE_ROLES};
use pgaa_harness::process::Daemon;
use pgaa_harness::row_locks::with_row_locks;
use pgaa_harness::scenario::play_unstarted;
use pgaa_harness::session::{Entrance, Session};
use pgaa_harness::sites::across;
use pgaa_harness::tenants::{self, Tenant, TenantLog};
use std::thread::{self, sleep};
use std::time::Duration;

/// The file of a site's HAProxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Routing {
    /// `balancer --site`
    BySite,
    /// `balancer`: all write on the home of the mesh.
    OneHome,
}

pub struct TwoSites<'a> {
    pub cluster: &'a Cluster,
    pub servers: [&'a Node; 2],
    pub witness: &'a Node,
    /// The machines of the balancers and applications.
    pub hosts: [&'a Node; 2],
    pub clocks: Clocks,
    /// Do the applications log in as the roles of their sites?
    pub has_roles: bool,
    /// Held while a scenario stops or starts a server's processes.
    pub lifecycles: [Mutex<()>; 2],
}

/// The running balancers and applications of both sites.
pub struct Load {
    pub tenants: [Tenant; 2],
    balancers: Vec<Daemon>,
}

impl Load {
    pub fn stop(self) -> Result<[TenantLog; 2]> {
        let [one, other] = self.tenants;
        let logs = [one.stop()?, other.stop()?];
        self.balancers.into_iter().try_for_each(Daemon::kill9)?;
        Ok(logs)
    }
}

/// Plays a scenario on a mesh with these further settings, and the tenants' tables.
pub fn play(settings: &str, scenario: impl FnOnce(&TwoSites<'_>) -> Result<()>) -> Result<()> {
    with_row_locks(|| {
        across(&[0, 1, 2, 0, 1], || {
            play_unstarted(5, |cluster| {
                let [a, b, witness, in_a, in_b] = cluster.each()?;
                for node in [a, b, witness] {
                    node.configure_agent(&cluster.config(3))?;
                    configure_routing(node)?;
                    node.amend_agent(settings)?;
                }
                cluster.boot(&[a, b])?;
                witness.make_witness()?;
                cluster.provision(&[witness])?;
                witness.start_agent()?;
                cluster.eventually(ASSEMBLY_MAX * 2, "the servers are a mesh", |it| {
                    it.assembled_among(&[a, b])
                })?;
                let sites = TwoSites {
                    cluster,
                    servers: [a, b],
                    witness,
                    hosts: [in_a, in_b],
                    clocks: Clocks::start(),
                    has_roles: settings.contains("site_roles"),
                    lifecycles: Default::default(),
                };
                sites.write(tenants::SCHEMA)?;
                scenario(&sites)
            })
        })
    })
}

impl TwoSites<'_> {
    /// Runs statements that leave the tenants without invoices, and waits until both servers show that.
    pub fn write(&self, statements: &str) -> Result<()> {
        let home = crate::home::await_home(self.cluster, &self.servers)?;
        home.application_sql(statements)?;
        let state = "select sum(last_invoice) + (select count(*) from invoice) + (select count(*) from job_run) from tenant";
        await_answer(self.cluster, &self.servers, state, "0")
    }

    fn start_balancer(&self, site: usize, routing: Routing) -> Result<Daemon> {
        let name = format!("site{site}");
        let arguments = ["balancer", "haproxy.cfg", "--site", &name];
        let file =
            self.servers[0].order(&arguments[..if routing == Routing::OneHome { 2 } else { 4 }])?;
        start_haproxy(&(file + "\n"), self.hosts[site], &[])
    }

    /// Replaces a site's HAProxy by one that has checked no server yet.
    pub fn restart_balancer(&self, load: &mut Load, site: usize) -> Result<()> {
        load.balancers.remove(site).kill9()?;
        load.balancers
            .insert(site, self.start_balancer(site, Routing::BySite)?);
        Ok(())
    }

    /// Returns when both applications commit.
    pub fn start_load(&self, routing: Routing) -> Result<Load> {
        let balancers = vec![
            self.start_balancer(0, routing)?,
            self.start_balancer(1, routing)?,
        ];
        for host in self.hosts {
            self.cluster
                .eventually(RECOVERY_MAX, "HAProxy leads to a server", |_| {
                    Session::open(host).map(drop)
                })?;
        }
        let tenants = [0, 1].map(|site| {
            let entrance = Entrance::of(self.hosts[site]);
            match self.has_roles {
                true => {
                    Tenant::start_with_jobs(site, entrance.as_role(SITE_ROLES[site]), self.clocks)
                }
                false => Tenant::start(site, entrance, self.clocks),
            }
        });
        let load = Load { tenants, balancers };
        self.cluster
            .eventually(RECOVERY_MAX, "both sites write", |_| {
                load.tenants.iter().try_for_each(|it| it.server().map(drop))
            })?;
        // An agent counts an address as a balancer only after several probes.
        sleep(Duration::from_secs(3));
        Ok(load)
    }

    /// Waits until a site's application writes on a site's server.
    pub fn await_on(&self, load: &Load, site: usize, server: usize) -> Result<()> {
        let what = format!("site {site} writes on server {server}");
        let writes = |_: &Cluster| load.tenants[site].writes_on(self.servers[server].address());
        self.cluster
            .eventually(RECOVERY_MAX, &what, writes)
            .map(drop)
    }

    /// Waits until site 0 writes on the other server, and the witness knows that this one stands in.
    pub fn await_stand_in(&self, load: &Load) -> Result<()> {
        let stand_in = self.servers[1].status()?.answered_by.node;
        self.cluster
            .eventually(RECOVERY_MAX, "the stand-in is known", |_| {
                ensure!(self.witness.status()?.home.sites.get("site0") == Some(&Some(stand_in)));
                Ok(())
            })?;
        self.await_on(load, 0, 1)
    }

    /// Runs a command, and meanwhile restarts the servers whose agents ask for it, as systemd would.
    pub fn with_restarts<T: Send>(&self, command: impl FnOnce() -> T + Send) -> Result<T> {
        thread::scope(|scope| {
            let command = scope.spawn(command);
            loop {
                let is_finished = command.is_finished();
                for (server, lifecycle) in self.servers.iter().zip(&self.lifecycles) {
                    if restart_wanted(server).exists() {
                        let _alone = lifecycle.lock();
                        // A server that has only just started may miss the signal.
                        self.cluster
                            .eventually(RECOVERY_MAX, "the server answers", |_| {
                                server.sql("select").map(drop)
                            })?;
                        server.stop_postgres()?;
                        server.start_postgres()?;
                        std::fs::remove_file(restart_wanted(server))?;
                    }
                }
                if is_finished {
                    return command.join().ok().context("the command has panicked");
                }
                sleep(Duration::from_millis(20));
            }
        })
    }

    /// Cuts a site's server and applications off from the other sites.
    pub fn cut_site(&self, site: usize) -> Result<()> {
        let [near, far] =
            [site, 1 - site].map(|it| [self.servers[it].name(), self.hosts[it].name()]);
        self.cluster
            .net
            .partition(&[&near, &[far[0], far[1], self.witness.name()]])
    }

    /// The status code that the machine of a site's balancer gets from a server.
    pub fn probe(&self, site: usize, server: usize, route: &str) -> Result<String> {
        let url = format!("http://{}:7434{route}", self.servers[server].address());
        let curl = [
            "curl",
            "-so",
            "/dev/null",
            "-w",
            "%{http_code}",
            "--max-time",
            "5",
            &url,
        ];
        run(clean("ip")
            .args(["netns", "exec", self.hosts[site].namespace()])
            .args(curl))
    }

    /// Waits until both servers have applied everything, and compared the rows that conflicted.
    pub fn await_rest(&self) -> Result<()> {
        self.cluster
            .eventually(RECOVERY_MAX * 2, "the servers replicate", |it| {
                it.assembled_among(&self.servers)
            })?;
        for server in self.servers {
            let said = server.ask_within(130, &["wait", "--for=repaired", "--timeout=120s"])?;
            ensure!(said.status.success(), "{said:?}");
        }
        Ok(())
    }

    /// Fails unless both servers have all of this tenant's commits, and the rows that follow from them.
    pub fn check(&self, log: &TenantLog) -> Result<()> {
        self.servers
            .iter()
            .try_for_each(|server| log.check(|query| server.application_sql(query)))
    }

    /// Stops the load. Fails if a commit is lost, or if any two have conflicted.
    pub fn ensure_whole(&self, load: Load) -> Result<[TenantLog; 2]> {
        let logs = load.stop()?;
        self.await_rest()?;
        for log in &logs {
            eprintln!("{log}");
            self.check(log)?;
        }
        let recorded = "select (select count(*) from pgaa.conflict_history where concurrent) + count(*) from pgaa.open_incidents()";
        for server in self.servers {
            ensure!(
                server.sql(recorded)? == "0",
                "{} has recorded conflicts",
                server.name()
            );
        }
        Ok(logs)
    }
}
