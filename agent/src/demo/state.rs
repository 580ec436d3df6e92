//! The demo's state in `DIR/demo.json`, and its JSON output.
//!
//! It is plain data, and must not inspect the machine.

use super::directory::DemoDirectory;
use super::ports::DemoPorts;
use super::processes::ProcessIdentity;
use anyhow::{Context, Result};
use pgaa_base::config::site_login;
use pgaa_base::durable;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The database that the demo replicates.
pub const DATABASE: &str = "demo";
/// The role of the psql lines, which owns the database.
pub const ROLE: &str = "demo";
/// The sites of `--sites`. The nodes take turns.
const SITES: [&str; 2] = ["fra", "ams"];
/// The cluster's name.
pub const CLUSTER: &str = "demo";
/// Version of both documents.
const SCHEMA_VERSION: u32 = 1;

/// The password of the demo's role. Has no `Debug`: it is printed where it was asked for only.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(String);

impl Password {
    /// 128 random bits in hexadecimal digits, which need no quoting anywhere.
    #[must_use]
    pub fn random() -> Password {
        Password(format!("{:032x}", rand::random::<u128>()))
    }

    /// The text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoNode {
    /// "n1", "n2", ...
    pub name: String,
    /// Empty without `--sites`.
    #[serde(default)]
    pub site: String,
    /// The ports.
    pub ports: DemoPorts,
    /// The agent, once started.
    pub agent: Option<ProcessIdentity>,
    /// The server's postmaster, once started.
    pub server: Option<ProcessIdentity>,
}

/// Everything the demo knows of itself.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoState {
    schema_version: u32,
    /// Where PostgreSQL's programs lie.
    pub bin_dir: PathBuf,
    /// The agent's program, as it was started.
    pub program: PathBuf,
    /// The password of the demo's role.
    pub password: Password,
    /// The passwords of the sites' roles.
    #[serde(default)]
    site_passwords: BTreeMap<String, Password>,
    /// How many of the nodes, from the first, found the cluster.
    pub founders: usize,
    /// The number in the newest name: no name is used twice while the demo lives.
    last_number: u16,
    /// The nodes.
    pub nodes: Vec<DemoNode>,
    #[serde(default)]
    has_sites: bool,
    /// Do commits wait for a second copy?
    #[serde(default)]
    pub has_copies: bool,
}

impl DemoState {
    /// A demo that hasn't started yet.
    #[must_use]
    pub fn new(bin_dir: PathBuf, program: PathBuf, ports: &[DemoPorts]) -> DemoState {
        let mut state = DemoState {
            schema_version: SCHEMA_VERSION,
            bin_dir,
            program,
            password: Password::random(),
            site_passwords: BTreeMap::new(),
            founders: ports.len(),
            last_number: 0,
            nodes: Vec::new(),
            has_sites: false,
            has_copies: false,
        };
        for ports in ports {
            state.append(*ports);
        }
        state
    }

    /// Spreads the nodes over two sites.
    pub fn spread_over_sites(&mut self) {
        self.has_sites = true;
        let roles = self.site_roles();
        self.site_passwords = roles.map(|(_, role)| (role, Password::random())).collect();
        for number in 1..=self.last_number {
            self.nodes[usize::from(number) - 1].site = self.site_of(number);
        }
    }

    fn site_of(&self, number: u16) -> String {
        let site = SITES[usize::from(number - 1) % SITES.len()];
        if self.has_sites { site } else { "" }.to_owned()
    }

    /// Each site with its role; none without `--sites`.
    pub fn site_roles(&self) -> impl Iterator<Item = (&'static str, String)> {
        let sites = SITES.into_iter().filter(|_| self.has_sites);
        sites.map(|site| (site, site_login(ROLE, site)))
    }

    /// The password of the owner, or of a site's role.
    #[must_use]
    pub fn password_of(&self, role: &str) -> &Password {
        self.site_passwords.get(role).unwrap_or(&self.password)
    }

    /// The connection string by which a site's role finds its home.
    #[must_use]
    pub fn home_dsn(&self, role: &str) -> String {
        let servers = self
            .nodes
            .iter()
            .map(|it| DemoPorts::local(it.ports.postgres).to_string());
        format!(
            "postgresql://{role}:{}@{}/{DATABASE}?target_session_attrs=read-write",
            self.password_of(role).reveal(),
            servers.collect::<Vec<_>>().join(",")
        )
    }

    /// Adds a node, which isn't started yet, and returns its index.
    pub fn append(&mut self, ports: DemoPorts) -> usize {
        self.last_number = self.last_number.saturating_add(1);
        let name = format!("n{}", self.last_number);
        self.nodes.push(DemoNode {
            name,
            site: self.site_of(self.last_number),
            ports,
            agent: None,
            server: None,
        });
        self.nodes.len() - 1
    }

    /// Reads it; `None` where the demo broke off before it was written.
    pub fn read(directory: &DemoDirectory) -> Result<Option<DemoState>> {
        Ok(durable::read_json(&directory.state_file())?)
    }

    /// Reads it where there has to be one.
    pub fn of(directory: &DemoDirectory) -> Result<DemoState> {
        DemoState::read(directory)?.with_context(|| {
            let shown = directory.directory().display();
            format!(
                "the demo in {shown} never started; pgaa-agent demo down --dir {shown} removes it"
            )
        })
    }

    /// Writes it.
    pub fn write(&self, directory: &DemoDirectory) -> Result<()> {
        Ok(durable::write_json(&directory.state_file(), self)?)
    }

    /// The gRPC addresses of the founders: the seeds of every node, the later ones' as well.
    #[must_use]
    pub fn seeds(&self) -> Vec<String> {
        let founders = self.nodes.iter().take(self.founders);
        founders
            .map(|node| DemoPorts::local(node.ports.grpc).to_string())
            .collect()
    }

    /// The connection string for psql and other programs.
    #[must_use]
    pub fn dsn(&self, node: &DemoNode) -> String {
        let server = DemoPorts::local(node.ports.postgres);
        format!(
            "postgresql://{ROLE}:{}@{server}/{DATABASE}",
            self.password.reveal()
        )
    }

    /// The document for programs.
    #[must_use]
    pub fn document(&self, demo_dir: &DemoDirectory) -> serde_json::Value {
        let node = |node: &DemoNode| {
            let at = demo_dir.node(&node.name);
            json!({
                "name": node.name,
                "dsn": self.dsn(node),
                "socket": at.agent_socket(),
                "agent_pid": node.agent.map(|mark| mark.pid),
                "data_dir": at.data(),
                "grpc": DemoPorts::local(node.ports.grpc).to_string(),
                "http": DemoPorts::local(node.ports.http).to_string(),
            })
        };
        json!({
            "schema_version": SCHEMA_VERSION,
            "dir": demo_dir.directory(),
            "nodes": self.nodes.iter().map(node).collect::<Vec<_>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgaa_postgres::instance::owner::Owner;
    use std::os::unix::fs::PermissionsExt;

    fn ports(first: u16) -> DemoPorts {
        DemoPorts {
            postgres: first,
            grpc: first + 1,
            http: first + 2,
        }
    }

    fn state() -> DemoState {
        DemoState::new(
            "/bin".into(),
            "/x/pgaa-agent".into(),
            &[ports(10), ports(20)],
        )
    }

    #[test]
    fn nodes_are_numbered_on_and_seeds_stay_the_founders() {
        let mut state = state();
        assert_eq!(state.append(ports(30)), 2);
        let names: Vec<&str> = state.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["n1", "n2", "n3"]);
        assert_eq!(state.seeds(), ["127.0.0.1:11", "127.0.0.1:21"]);
    }

    #[test]
    fn the_document_has_the_promised_fields() {
        let parent = tempfile::tempdir().unwrap();
        let mode = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(parent.path(), mode).unwrap();
        let directory = parent.path().join("d");
        let demo_dir =
            DemoDirectory::create(Some(&directory), &Owner::of(&directory).unwrap()).unwrap();
        let mut state = state();
        state.nodes[0].agent = Some(ProcessIdentity {
            pid: 7,
            start_ticks: 9,
        });
        let document = state.document(&demo_dir);
        let keys = |value: &serde_json::Value| -> Vec<String> {
            value.as_object().unwrap().keys().cloned().collect()
        };
        assert_eq!(keys(&document), ["schema_version", "dir", "nodes"]);
        let node = &document["nodes"][0];
        assert_eq!(
            keys(node),
            [
                "name",
                "dsn",
                "socket",
                "agent_pid",
                "data_dir",
                "grpc",
                "http"
            ]
        );
        let password = state.password.reveal();
        assert_eq!(
            node["dsn"],
            format!("postgresql://demo:{password}@127.0.0.1:10/demo")
        );
        assert_eq!(
            node["socket"],
            directory.join("n1/run/agent.sock").to_str().unwrap()
        );
        assert_eq!(node["agent_pid"], 7);
        assert_eq!(
            (&node["grpc"], &node["http"]),
            (&json!("127.0.0.1:11"), &json!("127.0.0.1:12"))
        );
        state.write(&demo_dir).unwrap();
        let mode = std::fs::metadata(demo_dir.state_file())
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(DemoState::of(&demo_dir).unwrap() == state);
    }

    #[test]
    fn passwords_are_long_and_differ() {
        let (one, other) = (Password::random(), Password::random());
        assert!(one != other);
        assert!(one.reveal().len() == 32 && one.reveal().chars().all(|c| c.is_ascii_hexdigit()));
    }
}
