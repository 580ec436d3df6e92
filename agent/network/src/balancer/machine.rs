//! The user-data of a load balancer that follows the mesh.

use super::feed::FeedMesh;
use super::{Balancer, LOCAL_OPTIONS, REMOTE_OPTIONS, admit_only};
use pgaa_base::user_data::{FileEntry, INDENT};
use serde_json::json;
use std::collections::BTreeMap;

const SCRIPT: &str = include_str!("../../../../packaging/balancer/follow.py");
const UNIT: &str = include_str!("../../../../packaging/balancer/pgaa-balancer.service");
const AWAIT_SERVER_LUA: &str = include_str!("../../../../packaging/balancer/pgaa.lua");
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
    default-path config
    lua-load pgaa.lua
";

/// The HAProxy port to which PgBouncer connects. Its logins wait there until the server accepts them.
const POOLER_FRONTEND: &str = "\
frontend pooler
 bind 127.0.0.1:5431
 tcp-request inspect-delay 1h
 tcp-request content lua.await_server
 default_backend postgres
";

/// The file `pool.ini`, which the follower gets together with the root certificate.
///
/// It continues the last section of `pgbouncer.ini`. Repeating that section's name would reset all its settings.
#[must_use]
pub fn pool_settings(pools_transactions: bool, directory: &str) -> String {
    // In session mode each client needs its own server connection. So the pool leaves the limit to the server, and closes idle connections
    // soon to free their slots.
    let (mode, size, idle_s) = match pools_transactions {
        true => ("transaction", 20, 600),
        false => ("session", 1000, 5),
    };
    format!(
        "pool_mode = {mode}\n\
         default_pool_size = {size}\n\
         server_idle_timeout = {idle_s}\n\
         server_tls_sslmode = verify-ca\n\
         server_tls_ca_file = {directory}/root.crt\n\
         [databases]\n\
         * = host=127.0.0.1 port=5431 connect_query='SET pgaa.pool_mode = {mode}; RESET default_transaction_read_only'\n"
    )
}

/// The address of a slot without a server. Its port is closed.
const EMPTY: &str = "127.0.0.1:1";

/// PgBouncer doesn't start without a certificate, so it has the machine's own until a node answers.
const COMMANDS: &str = "\
runcmd:
  - cd /run/pgaa-balancer
  - cat /etc/ssl/private/ssl-cert-snakeoil.key /etc/ssl/certs/ssl-cert-snakeoil.pem >pooler.pem && touch userlist.txt
  - install -d -opostgres /var/lib/pgaa-balancer
  - install -m600 -opostgres pooler.pem userlist.txt pool.ini hba.conf clients.txt /var/lib/pgaa-balancer/
  - install -m600 -opostgres pgbouncer.ini pgaa.json /etc/pgbouncer/
  - install -m644 haproxy.cfg pgaa.lua /etc/haproxy/
  - command -v ufw && ufw allow 5432,5433,6432/tcp
  - rm pooler.pem && systemctl enable pgaa-balancer && systemctl restart haproxy pgbouncer pgaa-balancer
";

/// Shortens a file, because some clouds take only 16 KiB of user-data. It removes the lines that are comments and Python's return types, and
/// indents by one space for each level.
fn compact(text: &str) -> String {
    let shorten = |line: &str| {
        let code = line.trim_start();
        let is_comment = ["#", ";", "--", "\"\"\""]
            .iter()
            .any(|it| code.starts_with(it));
        let is_code = !code.is_empty() && !is_comment;
        let signature = code.split_once(" -> ").filter(|_| code.starts_with("def "));
        let kept = signature.map_or(code.to_owned(), |(head, _)| format!("{head}:\n"));
        is_code.then(|| " ".repeat((line.len() - code.len()) / 4) + &kept)
    };
    text.split_inclusive('\n').filter_map(shorten).collect()
}

/// Removes the spaces that Python doesn't need. The script has only strings in double quotes, and none of them contains a double quote.
fn remove_spaces(script: &str) -> String {
    let tighten = |code: &str| {
        let signs = [", ", ": ", " = ", " == ", " != ", " | ", " - ", " + "];
        signs
            .iter()
            .fold(code.to_owned(), |code, it| code.replace(it, it.trim()))
    };
    let parts = script.split('"').enumerate();
    let parts = parts.map(|(place, it)| {
        if place % 2 == 0 {
            tighten(it)
        } else {
            it.to_owned()
        }
    });
    Vec::from_iter(parts).join("\"")
}

/// Shortens an entry of `write_files`: it has the least indentation that YAML allows, and leaves out the default owner and mode.
fn outdent(entry: &str) -> String {
    let shorten = |line: &str| match line.strip_prefix(INDENT) {
        Some(content) => format!("   {content}"),
        None => line
            .strip_prefix("  ")
            .unwrap_or(line)
            .replace("  owner: root:root\n", "")
            .replace("  permissions: \"0644\"\n", ""),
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
            FileEntry::public("/run/pgaa-balancer/pgaa.lua", &compact(AWAIT_SERVER_LUA)),
            FileEntry::public("/run/pgaa-balancer/pgbouncer.ini", &compact(PGBOUNCER)),
            FileEntry::public("/run/pgaa-balancer/pool.ini", "[databases]\n"),
            FileEntry::public("/run/pgaa-balancer/hba.conf", &self.pooler_rules()),
            FileEntry::public("/run/pgaa-balancer/clients.txt", &self.clients_file()),
            FileEntry::public("/etc/systemd/system/pgaa-balancer.service", UNIT),
            FileEntry::public(
                "/usr/local/lib/pgaa/follow.py",
                &remove_spaces(&compact(SCRIPT)),
            ),
        ];
        let scripts = scripts
            .iter()
            .map(|(path, text)| FileEntry::program(path, text));
        let entries = entries.into_iter().chain(scripts);
        let entries = String::from_iter(entries.map(|it| outdent(&it.to_yaml("root:root"))));
        format!(
            "#cloud-config\n\
             # A load balancer for a pgaa mesh. Keep this file secret.\n\
             package_update: true\n\
             packages: [haproxy, pgbouncer, postgresql-client, python3-cryptography, ssl-cert]\n\n\
             write_files:\n{entries}{COMMANDS}"
        )
    }

    /// HAProxy's configuration, with empty slots in place of the servers.
    fn with_slots(&self, slots: u16) -> String {
        const TRACKING: &str = " backup no-check";
        let groups: &[(&str, &str)] = match self.site {
            None => &[("node", "")],
            Some(_) => &[("near", LOCAL_OPTIONS), ("far", REMOTE_OPTIONS)],
        };
        let expand = |line: &str, (group, options): &(&str, &str)| {
            let line = line.replace("@SITE@", options).replace("@ADDRESS@", EMPTY);
            if line.contains(" track ") {
                let line = line.replace(TRACKING, "");
                let slot = |number| line.replace("@NAME@", &format!("{group}{number}"));
                format!(" default-server{TRACKING}\n") + &String::from_iter((1..=slots).map(slot))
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
        compact(GLOBAL) + &lines.collect::<String>() + POOLER_FRONTEND
    }
}
