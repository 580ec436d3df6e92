//! The files of a load balancer in front of the mesh: HAProxy's, PgBouncer's, and user-data that installs both.
//!
//! Pure. The Helm chart fills in the same template, and the shipped configurations are this module's output.

mod access;
pub mod feed;
mod machine;

pub use machine::pool_settings;

use clap::ValueEnum;
use ipnet::IpNet;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pgaa_base::login_rule::LoginRule;
use pgaa_base::user_data::FileEntry;
use serde::{Deserialize, Serialize};

/// A line with `@NAME@` is repeated for each node.
const HAPROXY: &str = include_str!("../../../../packaging/kubernetes/chart/files/haproxy.cfg");
const PGBOUNCER: &str =
    include_str!("../../../../packaging/usr/share/doc/pgaa-agent/examples/pgbouncer.ini");

const GLOBAL_OF_A_MACHINE: &str = "\
# HAProxy in front of a pgaa mesh. On a node, \"pgaa-agent balancer haproxy.cfg\" prints this file with the mesh's addresses.

global
    log /dev/log local0
    chroot /var/lib/haproxy
    user haproxy
    group haproxy
    maxconn 4000
    # After a reload the old process checks no node any more, so its connections would not follow the home.
    hard-stop-after 2s
";

/// Only one node says yes to a site's route, except during a partition. The balancer then prefers the nodes of its own site.
const LOCAL_OPTIONS: &str = " on-marked-up shutdown-backup-sessions";
const REMOTE_OPTIONS: &str = " backup fastinter 500ms";

/// The route of a site's home.
fn site_route(site: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    format!("/home/site?name={}", utf8_percent_encode(site, ESCAPED))
}

/// Neither PgBouncer's files nor YAML can hold such a character.
fn is_line_break(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}' | '\u{2029}')
}

/// Makes each port of an HAProxy configuration reject addresses outside the ACL `client`. The argument has the lines that define it.
fn admit_only(configuration: &str, client: &str) -> String {
    let amend = |line: &str| match line.trim_start().starts_with("bind ") {
        true => format!(
            "{line}{client}    tcp-request connection reject if {{ src -m found }} !client\n"
        ),
        false => line.to_owned(),
    };
    configuration.split_inclusive('\n').map(amend).collect()
}

/// What `pgaa-agent balancer` prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum BalancerFile {
    /// For a new Debian machine; it installs HAProxy and PgBouncer, which then follow the mesh
    UserData,
    /// /etc/haproxy/haproxy.cfg
    #[value(name = "haproxy.cfg")]
    Haproxy,
    /// /etc/pgbouncer/pgbouncer.ini
    #[value(name = "pgbouncer.ini")]
    Pgbouncer,
    /// /etc/pgbouncer/userlist.txt, with the password hash of each ordinary role
    #[value(name = "userlist.txt")]
    Userlist,
    /// /etc/pgbouncer/hba.conf, with the addresses from which each role may log in
    #[value(name = "hba.conf")]
    PoolerRules,
    /// /etc/pgbouncer/root.crt, by which PgBouncer checks the servers
    #[value(name = "root.crt")]
    RootCertificate,
}

/// A node behind the load balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BalancedNode {
    /// The node's name.
    pub name: String,
    /// PostgreSQL's host and port.
    pub address: String,
    /// The node's site.
    pub site: String,
}

/// One load balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Balancer {
    /// The nodes that have a server.
    pub nodes: Vec<BalancedNode>,
    /// The port of `network.probes`.
    pub probes_port: u16,
    /// The site whose nodes it prefers.
    pub site: Option<String>,
    /// Roles, each with its password hash.
    pub logins: Vec<(String, String)>,
    /// The servers' login rules. Without any, the files admit only the balancer's own machine.
    pub rules: Vec<LoginRule>,
    /// The balancer's address, as the servers see it, is in one of these networks. If the list is empty, it may be any address.
    pub own_networks: Vec<IpNet>,
    /// The mesh's root certificate, in PEM.
    pub root_certificate: String,
}

impl Balancer {
    /// The text of one file.
    #[must_use]
    pub fn render(&self, file: BalancerFile) -> String {
        match file {
            BalancerFile::UserData => self.user_data(),
            BalancerFile::Haproxy => {
                let clients = self
                    .client_networks()
                    .admitted
                    .into_iter()
                    .map(|it| format!("    acl client src {it}\n"));
                format!(
                    "{GLOBAL_OF_A_MACHINE}\n{}",
                    admit_only(&self.proxies(""), &clients.collect::<String>())
                )
            }
            BalancerFile::PoolerRules => self.pooler_rules(),
            BalancerFile::RootCertificate => self.root_certificate.clone(),
            BalancerFile::Pgbouncer => PGBOUNCER.to_owned(),
            BalancerFile::Userlist => self.userlist(),
        }
    }

    /// HAProxy's sections after `global`. `resolve` has the options for servers that are given by name.
    fn proxies(&self, resolve: &str) -> String {
        let mut nodes: Vec<&BalancedNode> = self.nodes.iter().collect();
        nodes.sort_by_key(|it| (Some(&it.site) != self.site.as_ref(), &it.name));
        let common = self.template(self.probes_port, resolve);
        let expand = |line: &str| {
            if line.contains("@NAME@") {
                nodes.iter().map(|it| self.server_line(line, it)).collect()
            } else {
                line.to_owned()
            }
        };
        common.split_inclusive('\n').map(expand).collect()
    }

    /// HAProxy's configuration, in which the lines for the nodes still have their placeholders.
    fn template(&self, probes_port: u16, resolve: &str) -> String {
        let site = self.site.as_deref();
        HAPROXY
            .replace("@PORT@", &probes_port.to_string())
            .replace("@RESOLVE@", resolve)
            .replace(
                "@HOME@",
                &site.map_or_else(|| "/home".to_owned(), site_route),
            )
    }

    fn server_line(&self, line: &str, node: &BalancedNode) -> String {
        let options = match &self.site {
            None => "",
            Some(site) if *site == node.site => LOCAL_OPTIONS,
            Some(_) => REMOTE_OPTIONS,
        };
        line.replace("@SITE@", options)
            .replace("@ADDRESS@", &node.address)
            .replace("@NAME@", &node.name)
    }

    fn userlist(&self) -> String {
        let logins = self
            .logins
            .iter()
            .filter(|(role, _)| !role.contains(is_line_break));
        logins
            .map(|(role, hash)| format!("\"{}\" \"{hash}\"\n", role.replace('"', "\"\"")))
            .collect()
    }

    /// The user-data with a fixed list of nodes, for a mesh that can't answer a balancer's questions yet.
    fn user_data(&self) -> String {
        let files = [
            ("haproxy.cfg", BalancerFile::Haproxy),
            ("pgbouncer.ini", BalancerFile::Pgbouncer),
            ("userlist.txt", BalancerFile::Userlist),
            ("hba.conf", BalancerFile::PoolerRules),
            ("root.crt", BalancerFile::RootCertificate),
        ];
        let entries: String = files
            .map(|(name, file)| {
                FileEntry::secret(&format!("/run/pgaa-balancer/{name}"), &self.render(file))
                    .to_yaml("root:root")
            })
            .concat();
        format!(
            "#cloud-config\n\
             # A load balancer for a pgaa mesh: PgBouncer on port 6432, and HAProxy on 5432 and 5433. It has password hashes.\n\
             package_update: true\n\
             packages: [haproxy, pgbouncer, postgresql-client, ssl-cert]\n\n\
             write_files:\n{entries}\
             runcmd:\n  \
             - [install, --mode=0644, /run/pgaa-balancer/haproxy.cfg, /etc/haproxy/]\n  \
             - [install, --mode=0640, --owner=postgres, --group=postgres, /run/pgaa-balancer/pgbouncer.ini, /run/pgaa-balancer/userlist.txt, /run/pgaa-balancer/hba.conf, /run/pgaa-balancer/root.crt, /etc/pgbouncer/]\n  \
             - [systemctl, restart, haproxy, pgbouncer]\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    const GLOBAL_OF_COMPOSE: &str = "\
# The load balancer of compose.yaml. It is generated from packaging/kubernetes/chart/files/haproxy.cfg.

global
    log stdout format raw local0 notice
    maxconn 1000
    # The image's entry point sets it from PGAA_POSTGRES__CLIENTS. This is the nodes' default.
    presetenv CLIENTS \"10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 100.64.0.0/10 fc00::/7\"

# A container can get another address at each start.
resolvers containers
    parse-resolv-conf
    hold nx 2s
";

    pub(super) fn three_nodes(host: impl Fn(usize) -> String) -> Balancer {
        let node = |number: usize| BalancedNode {
            name: format!("db{number}"),
            address: format!("{}:5432", host(number)),
            site: ["fra", "ams"][number % 2].to_owned(),
        };
        Balancer {
            nodes: [3, 1, 2].map(node).into(),
            probes_port: 7434,
            site: None,
            logins: Vec::new(),
            own_networks: Vec::new(),
            root_certificate: String::new(),
            rules: vec![LoginRule {
                channel: pgaa_base::login_rule::LoginChannel::APPLICATION_TLS,
                database: Some("shop".to_owned()),
                role: None,
                network: "10.0.0.0/8".parse().unwrap(),
                method: pgaa_base::login_rule::LoginMethod::Password,
            }],
        }
    }

    #[test]
    fn the_reference_configurations_are_generated() {
        let example = three_nodes(|it| format!("10.0.0.1{it}")).render(BalancerFile::Haproxy);
        let compose = three_nodes(|it| format!("db{it}")).proxies(
            " resolvers containers resolve-prefer ipv4 resolve-opts allow-dup-ip init-addr none",
        );
        let compose = admit_only(
            &compose,
            "    acl client src 127.0.0.0/8 \"${CLIENTS[*]}\"\n",
        );
        for (file, text) in [
            ("usr/share/doc/pgaa-agent/examples/haproxy.cfg", example),
            ("oci/haproxy.cfg", format!("{GLOBAL_OF_COMPOSE}\n{compose}")),
        ] {
            let path = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("../../packaging")
                .join(file);
            if std::env::var_os("PGAA_WRITE_REFERENCE").is_some() {
                std::fs::write(&path, &text).unwrap();
            }
            assert!(
                std::fs::read_to_string(&path).unwrap() == text,
                "{file} is stale: PGAA_WRITE_REFERENCE=1 cargo test --workspace --lib the_reference"
            );
        }
    }

    #[test]
    fn a_site_prefers_its_own_nodes() {
        let balancer = Balancer {
            site: Some("fra".to_owned()),
            ..three_nodes(|it| format!("10.0.0.1{it}"))
        };
        let text = balancer.render(BalancerFile::Haproxy);
        let first = text.lines().filter(|it| it.starts_with("    server "));
        assert_eq!(
            first.take(2).collect::<Vec<_>>(),
            [
                format!("    server db2 10.0.0.12:5432{LOCAL_OPTIONS}"),
                format!("    server db1 10.0.0.11:5432{REMOTE_OPTIONS}")
            ]
        );
        assert!(text.contains("GET /home/site?name=fra\n") && !text.contains('@'));
        assert_eq!(site_route("a b#\n"), "/home/site?name=a%20b%23%0A");
    }

    #[test]
    fn the_user_data_fits_into_16_kib() {
        let balancer = Balancer {
            site: Some("fra".to_owned()),
            ..three_nodes(|it| it.to_string())
        };
        let server = |_| feed::FeedServer {
            host: [192, 168, 100, 100].into(),
            port: 5432,
            group: "near",
        };
        let mesh = feed::FeedMesh {
            servers: [1, 2, 3].map(server).into(),
            probes_port: 7434,
            database: "shop".to_owned(),
            seeds: vec!["nodes.example.org".to_owned()],
            targets: vec![([192, 168, 100, 100], 7433).into(); 3],
        };
        let bytes = balancer
            .following_user_data(
                &"0".repeat(64),
                &mesh,
                16,
                &[("/usr/local/bin/pgaa-seeds".to_owned(), "x".repeat(300))].into(),
            )
            .len();
        assert!(bytes <= 16 << 10, "{bytes} bytes");
    }

    #[test]
    fn a_role_name_stays_one_field() {
        let logins = ["a\"b", "x\nruncmd: []"].map(|it| (it.to_owned(), "md5".to_owned()));
        let balancer = Balancer {
            logins: logins.into(),
            ..three_nodes(|it| it.to_string())
        };
        assert_eq!(
            balancer.render(BalancerFile::Userlist),
            "\"a\"\"b\" \"md5\"\n"
        );
    }
}
