//! Stage three: merged inputs become validated settings, or a list of everything that is wrong.
//!
//! Every check covers all keys, also after a failure, so that one run names all problems.

mod access_rules;
mod backup;
mod parameters;
mod postgres;
mod writes;

use super::fragment::SettingValue;
use super::keys::BALANCER_KEY;
use super::keys::{self, Default, KEYS};
use super::problem::{ConfigError, ConfigProblem, SettingOrigin};
use super::seeds;
use super::settings::{
    ClockSettings, LogSettings, NetworkProfile, NetworkSettings, NodeSettings, PathSettings,
    PostgresSettings, Seed, Settings,
};
use super::sources::Merged;
use pgaa_core::clock::ClockPolicy;
use pgaa_core::cluster::mesh_config::SecretText;
use pgaa_core::failover::durability::DurabilityPolicy;
use pgaa_core::ids::Name;
use pgaa_core::policy::{ConflictResolution, Policy};
use pgaa_core::wal_guard::SlotPolicy;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

const REPLACE_AFTER_MIN_S: u64 = 10;

/// The longest path of a Unix socket, bytes (`sun_path` without its final zero).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// The facts of the machine that defaults depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineFacts {
    /// The root of the file system in which PostgreSQL is looked for ("/").
    pub root: PathBuf,
    /// The host's name, as the kernel has it.
    pub host_name: String,
    /// `$CREDENTIALS_DIRECTORY`, where systemd keeps this service's credentials.
    pub credentials_dir: Option<PathBuf>,
}

/// Checks everything. It takes the problems of the earlier stages, so that all are reported at once.
pub fn validate_settings(
    merged: &Merged,
    surroundings: &MachineFacts,
    earlier: Vec<ConfigProblem>,
) -> Result<(Settings, Vec<ConfigProblem>), ConfigError> {
    let mut check = Check {
        merged,
        surroundings,
        problems: earlier,
        warnings: Vec::new(),
    };
    check.check_required();
    let settings = check.settings();
    if check.problems.is_empty() {
        return Ok((settings, check.warnings));
    }
    Err(ConfigError {
        problems: check.problems,
    })
}

struct Check<'a> {
    merged: &'a Merged,
    surroundings: &'a MachineFacts,
    problems: Vec<ConfigProblem>,
    warnings: Vec<ConfigProblem>,
}

/// Stands for a name that was refused; settings with it never leave this module.
fn placeholder_name() -> Name {
    // The literal is valid, so the second arm is never taken; it spares an unwrap.
    Name::new("x").unwrap_or_else(|_| placeholder_name())
}

impl Check<'_> {
    fn add_problem(&mut self, key: &str, text: impl Into<String>) {
        let origin = match self.merged.origin(key) {
            SettingOrigin::Default => SettingOrigin::File {
                path: self.merged.main_file().to_owned(),
                line: 0,
            },
            set @ (SettingOrigin::File { .. }
            | SettingOrigin::Environment(_)
            | SettingOrigin::Mesh) => set,
        };
        self.problems.push(ConfigProblem::new(origin, key, text));
    }

    fn add_warning(&mut self, key: &str, text: impl Into<String>) {
        self.warnings
            .push(ConfigProblem::new(self.merged.origin(key), key, text));
    }

    /// Required keys that nobody set. A wrong or misspelt one was reported already.
    fn check_required(&mut self) {
        // An unreadable file may set anything, so no key is known to be missing.
        if self.problems.iter().any(|problem| problem.key.is_empty()) {
            return;
        }
        let reported: Vec<&str> = self
            .problems
            .iter()
            .flat_map(|problem| [Some(problem.key.as_str()), keys::nearest_key(&problem.key)])
            .flatten()
            .collect();
        let missing: Vec<_> = KEYS
            .iter()
            .filter(|key| key.default == Default::Required && self.merged.set(key.name).is_none())
            .filter(|key| !reported.contains(&key.name))
            .collect();
        for key in missing {
            let (section, leaf) = key.parts();
            let text = format!(
                "must be set; add {leaf} = {} below [{section}]",
                key.example
            );
            self.add_problem(key.name, text);
        }
    }

    fn text(&self, key: &str) -> Option<String> {
        match self.merged.value(key)? {
            SettingValue::Text(text) => Some(text),
            SettingValue::Integer(_) | SettingValue::List(_) | SettingValue::Flag(_) => None,
        }
    }

    fn path(&self, key: &str) -> Option<PathBuf> {
        self.text(key).map(PathBuf::from)
    }

    fn list(&self, key: &str) -> Vec<String> {
        match self.merged.value(key) {
            Some(SettingValue::List(list)) => list,
            Some(SettingValue::Text(_) | SettingValue::Integer(_) | SettingValue::Flag(_))
            | None => Vec::new(),
        }
    }

    /// A number whose bounds the table of keys keeps within the type it is asked for.
    fn number<T: TryFrom<i64> + std::default::Default>(&self, key: &str) -> T {
        match self.merged.value(key) {
            Some(SettingValue::Integer(number)) => T::try_from(number).unwrap_or_default(),
            Some(SettingValue::Text(_) | SettingValue::List(_) | SettingValue::Flag(_)) | None => {
                T::default()
            }
        }
    }

    fn flag(&self, key: &str) -> bool {
        matches!(self.merged.value(key), Some(SettingValue::Flag(true)))
    }

    fn settings(&mut self) -> Settings {
        let network = self.network();
        let seeds = self.seeds(network.grpc_port);
        let policy = self.policy(&seeds);
        let postgres = self.postgres();
        self.check_ports(&network, &postgres);
        Settings {
            policy,
            node: self.node(),
            seeds,
            token_files: self.secret_files("cluster.token_file", "token", true),
            postgres,
            network,
            clock: ClockSettings {
                chronyc: self.path("clock.chronyc").unwrap_or_default(),
            },
            compare_every: Duration::from_secs(3_600 * self.number::<u64>("rows.compare_every_h")),
            history: Duration::from_secs(86_400 * self.number::<u64>("rows.history_days")),
            backup: self.backup(),
            restore: self.restore(),
            schema_wait: Some(Duration::from_secs(self.number("postgres.schema_wait_s")))
                .filter(|wait| !wait.is_zero()),
            late_joins: Duration::from_secs(3_600 * self.number::<u64>("cluster.late_joins_h")),
            wanted_nodes: self
                .merged
                .set("cluster.wanted_nodes")
                .map(|_| self.number("cluster.wanted_nodes")),
            notifies: self.text("cluster.notify").map(|word| word == "all"),
            stall_timeout: match self.number("cluster.stall_timeout_s") {
                0 => Duration::ZERO,
                seconds => Duration::from_secs(u64::max(seconds, 3)),
            },
            max_lag_s: self
                .merged
                .set("durability.max_lag_s")
                .map(|_| self.number("durability.max_lag_s")),
            writes: self.writes(),
            trust_table_owners: self.flag("security.trust_table_owners"),
            rotate_keys: Some(Duration::from_secs(
                86_400 * self.number::<u64>("security.rotate_keys_d"),
            ))
            .filter(|every| !every.is_zero()),
            paths: self.paths(),
            log: self.log(),
        }
    }

    fn replace_after(&mut self) -> Option<Duration> {
        let seconds: u64 = self.number("cluster.replace_after_s");
        if (1..REPLACE_AFTER_MIN_S).contains(&seconds) {
            let text = format!(
                "a reboot would count as a dead machine: set at least {REPLACE_AFTER_MIN_S}, or 0"
            );
            self.add_problem("cluster.replace_after_s", text);
        } else if seconds > 0 && self.number::<u64>("cluster.late_joins_h") == 0 {
            let text = "a machine with the same user-data can't join: set cluster.late_joins_h too";
            self.add_warning("cluster.replace_after_s", text);
        }
        (seconds > 0).then(|| Duration::from_secs(seconds))
    }

    fn policy(&mut self, seeds: &[Seed]) -> Policy {
        let cluster_name = self
            .text("cluster.name")
            .and_then(|text| self.name("cluster.name", &text));
        let expect: u16 = self.number("cluster.bootstrap_expect");
        let max_nodes: u16 = self.number("cluster.max_nodes");
        self.check_numbers(expect, max_nodes, seeds);
        let database = self.text("postgres.database").unwrap_or_default();
        self.check_identifier("postgres.database", &database);
        if database.starts_with("template") {
            self.add_problem(
                "postgres.database",
                format!("{database:?} is a template; name another"),
            );
        }
        Policy {
            replace_after: self.replace_after(),
            cluster_name: cluster_name.unwrap_or_else(placeholder_name),
            database,
            expect,
            max_nodes,
            founding_set: seeds::founding_set(seeds, expect),
            founding_wait: Duration::from_secs(self.number("cluster.founding_wait_s")),
            conflict_resolution: self.conflict_resolution(),
            excluded_schemas: self.list("postgres.excluded_schemas"),
            slots: self.slots(),
            clock: self.clock(),
            backup: self.backup_policy(),
            durability: self.durability(max_nodes),
            is_witness: self.text("node.role").as_deref() == Some("witness"),
        }
    }

    fn durability(&mut self, max_nodes: u16) -> DurabilityPolicy {
        let sites: u16 = self.number("durability.sites");
        let copies = sites.max(self.number("durability.copies"));
        if sites > 1 && self.text("node.site").is_none_or(|site| site.is_empty()) {
            self.add_problem("durability.sites", "needs this node's site: set node.site");
        }
        let strict = self.flag("durability.strict");
        let insists = strict && self.merged.set("durability.strict").is_some();
        // Zero if `cluster.max_nodes` is invalid, which is reported separately.
        if max_nodes > 0 && copies > max_nodes {
            let text = format!(
                "{copies} copies exceed the number of nodes: cluster.max_nodes is {max_nodes}"
            );
            self.add_problem("durability.copies", text);
        }
        // Across a wide network, nodes without a site may be far apart.
        let knows_site = self.text("node.site").is_some_and(|site| !site.is_empty())
            || self.text("network.profile").as_deref() == Some("lan");
        DurabilityPolicy {
            copies,
            wants_local_copy: self.merged.set("durability.copies").is_none()
                && sites < 2
                && knows_site,
            sites,
            strict,
            trusts_witness: copies > 1 && !insists && self.merged.has_strict_homes(),
            wait: Duration::from_secs(self.number("durability.wait_s")),
            confirm: self
                .text("durability.confirm")
                .and_then(|word| word.parse().ok()),
            spool_mb: self.number("durability.spool_mb"),
            streaming_kb: self.number("durability.streaming_kb"),
        }
    }

    fn clock(&self) -> ClockPolicy {
        let offset = self.merged.set("clock.max_offset_ms");
        ClockPolicy {
            error_max: Duration::from_millis(self.number("clock.max_error_ms")),
            offset_max: offset.map(|_| Duration::from_millis(self.number("clock.max_offset_ms"))),
            strict: self.text("clock.mode").as_deref() == Some("strict"),
        }
    }

    fn slots(&mut self) -> SlotPolicy {
        let policy = SlotPolicy {
            budget_bytes: self
                .merged
                .set("slots.budget_mb")
                .map(|_| self.number::<u64>("slots.budget_mb") << 20),
            reserve_percent: self.number("slots.reserve_percent"),
            backstop_percent_max: self.number("slots.backstop_percent"),
            warn_percent: self.number("slots.warn_percent"),
            alarm_percent: self.number("slots.alarm_percent"),
            give_up_within: Duration::from_secs(self.number("slots.give_up_s")),
        };
        if policy.warn_percent > policy.alarm_percent {
            let text = format!(
                "{} would never be reached: slots.alarm_percent is {}",
                policy.warn_percent, policy.alarm_percent
            );
            self.add_problem("slots.warn_percent", text);
        }
        policy
    }

    /// How many found, how many there may be, and how many are named have to fit together.
    fn check_numbers(&mut self, expect: u16, max_nodes: u16, seeds: &[Seed]) {
        let literal = seeds::literal_addresses(seeds).len();
        let reported = self
            .problems
            .iter()
            .any(|problem| problem.key.starts_with("cluster.seeds"));
        if expect == 0 || max_nodes == 0 {
            return; // Told already: required, or out of bounds.
        }
        if expect > max_nodes {
            let text = format!(
                "{expect} nodes can't form a cluster of at most {max_nodes} (cluster.max_nodes)"
            );
            self.add_problem("cluster.bootstrap_expect", text);
        }
        if literal > usize::from(expect) {
            let text = format!(
                "{literal} addresses, but {expect} nodes are enough to form a cluster: there could be \
                 two clusters; list {expect} addresses, or set cluster.bootstrap_expect = {literal}"
            );
            self.add_problem("cluster.seeds", text);
        }
        if seeds.is_empty() && expect > 1 && !reported {
            let text = format!("must list where the other {} nodes are", expect - 1);
            self.add_problem("cluster.seeds", text);
        }
    }

    fn conflict_resolution(&self) -> ConflictResolution {
        use ConflictResolution::{ApplyRemote, Error, KeepLocal, LastUpdateWins};
        let word = self.text("cluster.conflict_resolution").unwrap_or_default();
        let all = [LastUpdateWins, ApplyRemote, KeepLocal, Error];
        all.into_iter()
            .find(|one| one.label() == word)
            .unwrap_or_default()
    }

    fn seeds(&mut self, port: u16) -> Vec<Seed> {
        let mut read: Vec<Seed> = Vec::new();
        for text in self.list("cluster.seeds") {
            match seeds::parse_seed(&text, port) {
                Ok(seed) if read.contains(&seed) => {
                    self.add_problem("cluster.seeds", format!("{text:?} is listed twice"));
                }
                Ok(seed) => read.push(seed),
                Err(text) => self.add_problem("cluster.seeds", text),
            }
        }
        read
    }

    fn name(&mut self, key: &str, text: &str) -> Option<Name> {
        match Name::new(text) {
            Ok(name) => Some(name),
            Err(error) => {
                let valid = valid_name(text);
                let near = valid.map(|name| format!("; did you mean \"{name}\"?"));
                self.add_problem(key, format!("{error}{}", near.unwrap_or_default()));
                None
            }
        }
    }

    fn node(&mut self) -> NodeSettings {
        let given = self.text("node.name");
        let name = match given {
            Some(text) => self.name("node.name", &text),
            None => {
                let derived = valid_name(&self.surroundings.host_name);
                if derived.is_none() {
                    let host = self.surroundings.host_name.clone();
                    let text =
                        format!("must be set: the host's name {host:?} is not a valid node name");
                    self.add_problem("node.name", text);
                }
                derived
            }
        };
        NodeSettings {
            name: name.unwrap_or_else(placeholder_name),
            site: self.text("node.site").unwrap_or_default(),
            replaces: self.text("node.replaces").filter(|name| !name.is_empty()),
        }
    }

    fn network(&mut self) -> NetworkSettings {
        let listen = self
            .ip("network.listen")
            .unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let advertise = self.ip("network.advertise");
        if advertise.is_some_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
            self.add_problem("network.advertise", "no other node can reach this address");
        }
        let wan = self
            .text("network.profile")
            .is_some_and(|word| word == "wan");
        NetworkSettings {
            listen,
            advertise,
            grpc_port: self.number("network.grpc_port"),
            gossip_port: self.number("network.gossip_port"),
            http: self.http(),
            http_status: self.flag("network.http_status"),
            probes: self.probes(),
            balancer_key: self.balancer_key(),
            names: self.names(),
            host_name: Some(self.surroundings.host_name.to_ascii_lowercase())
                .filter(|it| is_dns_name(it) && it != "localhost"),
            drain: Duration::from_secs(self.number("network.drain_s")),
            profile: if wan {
                NetworkProfile::Wan
            } else {
                NetworkProfile::Lan
            },
        }
    }

    fn balancer_key(&mut self) -> Option<SecretText> {
        let key = self.text(BALANCER_KEY).filter(|it| it != "off")?;
        if key.len() != 64 || !key.bytes().all(|it| it.is_ascii_hexdigit()) {
            self.add_problem(BALANCER_KEY, "must be 64 hexadecimal digits, or \"off\"");
        }
        Some(SecretText(key))
    }

    fn names(&mut self) -> BTreeSet<String> {
        const KEY: &str = "network.names";
        // An address can be written in several ways.
        let plain = |name: String| match name.parse::<IpAddr>() {
            Ok(address) => address.to_string(),
            Err(_) => name,
        };
        let names: BTreeSet<String> = self.list(KEY).into_iter().map(plain).collect();
        let wrong = |name: &&String| !is_dns_name(name) && name.parse::<IpAddr>().is_err();
        if let Some(name) = names.iter().find(wrong) {
            self.add_problem(
                KEY,
                format!("{name:?} is neither a DNS name nor an IP address"),
            );
        }
        if names.len() > 20 {
            self.add_problem(KEY, "a certificate takes up to 20 names");
        }
        names
    }

    fn ip(&mut self, key: &str) -> Option<IpAddr> {
        let text = self.text(key)?;
        let parsed = text.parse().ok();
        if parsed.is_none() {
            self.add_problem(key, format!("{text:?} is not an IP address"));
        }
        parsed
    }

    fn http(&mut self) -> Option<SocketAddr> {
        let address = self.socket("network.http", "127.0.0.1:7433")?;
        if !address.ip().is_loopback() {
            let text = format!(
                "{address} can be reached from other machines, without encryption and without a \
                 password; 127.0.0.1 can't. Load balancers need only network.probes"
            );
            self.add_warning("network.http", text);
        }
        Some(address)
    }

    fn probes(&mut self) -> Option<SocketAddr> {
        self.socket("network.probes", "0.0.0.0:7434")
    }

    /// An address with a port; `None` for "off", and where it is wrong.
    fn socket(&mut self, key: &str, example: &str) -> Option<SocketAddr> {
        let text = self.text(key)?;
        if text == "off" {
            return None;
        }
        let address: Option<SocketAddr> = text.parse().ok().filter(|a: &SocketAddr| a.port() != 0);
        if address.is_none() {
            let text =
                format!("{text:?} is not an address with a port like {example:?}, nor \"off\"");
            self.add_problem(key, text);
        }
        address
    }

    /// Two servers of one machine can't share a TCP port.
    fn check_ports(&mut self, network: &NetworkSettings, postgres: &PostgresSettings) {
        let grpc = network.grpc_port;
        if grpc == postgres.port {
            self.add_problem("network.grpc_port", format!("{grpc} is PostgreSQL's port"));
        }
        let http = network.http.map(|address| address.port());
        let probes = network.probes.map(|address| address.port());
        for (key, port) in [("network.http", http), ("network.probes", probes)] {
            if port == Some(grpc) {
                self.add_problem(key, format!("port {grpc} is network.grpc_port"));
            } else if port == Some(postgres.port) {
                self.add_problem(key, format!("port {} is PostgreSQL's", postgres.port));
            }
        }
        if let Some(port) = probes.filter(|_| probes == http) {
            self.add_problem(
                "network.probes",
                format!("port {port} is that of network.http"),
            );
        }
    }

    fn paths(&mut self) -> PathSettings {
        let paths = PathSettings {
            state_dir: self.path("paths.state_dir").unwrap_or_default(),
            run_dir: self.path("paths.run_dir").unwrap_or_default(),
        };
        if paths.agent_socket().as_os_str().len() > SOCKET_PATH_BYTES_MAX {
            let text = "is too long: a Unix socket in it would have a path of more than 107 bytes";
            self.add_problem("paths.run_dir", text);
        }
        paths
    }

    fn log(&self) -> LogSettings {
        let level = self.text("log.level").and_then(|word| word.parse().ok());
        LogSettings {
            level: level.unwrap_or(log::LevelFilter::Info),
        }
    }
}

fn is_dns_name(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.*".contains(c);
    (1..=253).contains(&name.len()) && name.chars().all(fits)
}

/// A valid name as near to `text` as can be: the first label, in small letters.
fn valid_name(text: &str) -> Option<Name> {
    let label = text
        .split('.')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    let dashed: String = label
        .chars()
        .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
        .take(32)
        .collect();
    Name::new(dashed.trim_matches('-')).ok()
}
