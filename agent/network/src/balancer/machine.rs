//! The user-data of a load balancer that follows the mesh.

use super::feed::FeedMesh;
use super::{Balancer, LOCAL_OPTIONS, REMOTE_OPTIONS, admit_only};
use pgaa_base::user_data::{FileEntry, INDENT};
use serde_json::json;
use std::collections::BTreeMap;

const SCRIPT: &str = include_str!("../../../../packaging/balancer/follow.py");
const UNIT: &str = include_str!("../../../../packaging/balancer/pgaa-balancer.service");
const PGBOUNCER: &str = include_str!("../../../../packaging/balancer/pgbouncer.ini");

const GLOBAL: &str = "\
# pgaa-balancer.service puts the nodes' addresses into the slots.
global
    log /dev/log local0
    chroot /var/lib/haproxy
    user haproxy
    group haproxy
    maxconn 4000
    hard-stop-after 2s
    stats socket /run/haproxy/admin.sock mode 660 group haproxy level admin
";

/// The address of a slot without a server. Its port is closed.
const EMPTY: &str = "127.0.0.1:1";

/// PgBouncer doesn't start without a certificate, so it has the machine's own until a node answers.
const COMMANDS: &str = "\
runcmd:
  - cd /run/pgaa-balancer
  - cat /etc/ssl/private/ssl-cert-snakeoil.key /etc/ssl/certs/ssl-cert-snakeoil.pem >pooler.pem && touch userlist.txt
  - install -d -m700 -opostgres /var/lib/pgaa-balancer
  - install -m600 -opostgres pooler.pem userlist.txt hba.conf clients.txt /var/lib/pgaa-balancer/
  - install -m600 -opostgres pgbouncer.ini pgaa.json /etc/pgbouncer/
  - install -m644 haproxy.cfg /etc/haproxy/
  - rm pooler.pem && systemctl enable pgaa-balancer && systemctl restart haproxy pgbouncer pgaa-balancer
";

/// Shortens a file, because some clouds take only 16 KiB of user-data. It removes the lines that are comments and Python's return types, and
/// indents by one space for each level.
fn compact(text: &str) -> String {
    let shorten = |line: &str| {
        let code = line.trim_start();
        let is_code = !code.is_empty() && !code.starts_with('#') && !code.starts_with("\"\"\"");
        let signature = code.split_once(" -> ").filter(|_| code.starts_with("def "));
        let kept = signature.map_or(code.to_owned(), |(head, _)| format!("{head}:\n"));
        is_code.then(|| " ".repeat((line.len() - code.len()) / 4) + &kept)
    };
    text.split_inclusive('\n').filter_map(shorten).collect()
}

/// Shortens an entry of `write_files`: it has the least indentation that YAML allows, and leaves out the default owner.
fn outdent(entry: &str) -> String {
    let shorten = |line: &str| match line.strip_prefix(INDENT) {
        Some(content) => format!("   {content}"),
        None => line
            .strip_prefix("  ")
            .unwrap_or(line)
            .replace("  owner: root:root\n", ""),
    };
    entry.split_inclusive('\n').map(shorten).collect()
}

impl Balancer {
    /// The prefix of the slots for a server in this site.
    #[must_use]
    pub fn group_of(&self, site: &str) -> &'static str {
        match &self.site {
            None => "node",
            Some(own) if own == site => "near",
            Some(_) => "far",
        }
    }

    /// The user-data of a load balancer that follows the mesh. `slots` is the maximum number of servers. `scripts` are the `exec:` seeds,
    /// by path.
    ///
    /// The configuration files are moved into place after the packages are installed, because the packages would prompt about files that
    /// already exist.
    #[must_use]
    pub fn following_user_data(
        &self,
        key: &str,
        mesh: &FeedMesh,
        slots: u16,
        scripts: &BTreeMap<String, String>,
    ) -> String {
        let config = json!({
            "key": key,
            "site": self.site,
            "mesh": mesh,
            "scripts": Vec::from_iter(scripts.keys()),
            "directory": "/var/lib/pgaa-balancer",
            "haproxy": "/run/haproxy/admin.sock",
            "pgbouncer": "/var/run/postgresql",
        });
        let entries = [
            FileEntry::secret("/run/pgaa-balancer/pgaa.json", &config.to_string()),
            FileEntry::public("/run/pgaa-balancer/haproxy.cfg", &self.with_slots(slots)),
            FileEntry::public("/run/pgaa-balancer/pgbouncer.ini", PGBOUNCER),
            FileEntry::public("/run/pgaa-balancer/hba.conf", &self.pooler_rules()),
            FileEntry::public("/run/pgaa-balancer/clients.txt", &self.clients_file()),
            FileEntry::public("/etc/systemd/system/pgaa-balancer.service", UNIT),
            FileEntry::public("/usr/local/lib/pgaa/follow.py", &compact(SCRIPT)),
        ];
        let scripts = scripts
            .iter()
            .map(|(path, text)| FileEntry::program(path, text));
        let entries = entries.into_iter().chain(scripts);
        let entries = String::from_iter(entries.map(|it| outdent(&it.to_yaml("root:root"))));
        format!(
            "#cloud-config\n\
             # A load balancer for a pgaa mesh: PgBouncer on port 6432, and HAProxy on 5432 and 5433. Keep this file secret.\n\
             package_update: true\n\
             packages: [haproxy, pgbouncer, postgresql-client, python3-cryptography, ssl-cert]\n\n\
             write_files:\n{entries}{COMMANDS}"
        )
    }

    /// HAProxy's configuration, with empty slots in place of the servers.
    fn with_slots(&self, slots: u16) -> String {
        let groups: &[(&str, &str)] = match self.site {
            None => &[("node", "")],
            Some(_) => &[("near", LOCAL_OPTIONS), ("far", REMOTE_OPTIONS)],
        };
        let expand = |line: &str, (group, options): &(&str, &str)| {
            let line = line.replace("@SITE@", options).replace("@ADDRESS@", EMPTY);
            if line.contains(" track ") {
                let slot = |number| line.replace("@NAME@", &format!("{group}{number}"));
                (1..=slots).map(slot).collect()
            } else {
                line.replace("server @NAME@", &format!("server-template {group} {slots}"))
            }
        };
        let template = compact(&admit_only(
            &self.template(1, ""),
            "    acl client src -f /var/lib/pgaa-balancer/clients.txt\n",
        ));
        let lines = template.split_inclusive('\n');
        let lines = lines.map(|line| match line.contains("@NAME@") {
            true => groups.iter().map(|group| expand(line, group)).collect(),
            false => line.to_owned(),
        });
        format!("{GLOBAL}\n{}", lines.collect::<String>())
    }
}
