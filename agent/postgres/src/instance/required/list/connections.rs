//! The settings by which clients and peers reach the server: certificates, addresses, the port and the socket.

use super::{List, is_on};
use crate::instance::conf::split_list;
use std::path::Path;

/// Debian's placeholder certificate: nobody chose it.
const SNAKEOIL: &str = "/etc/ssl/certs/ssl-cert-snakeoil.pem";

/// Debian's placeholder for a client CA.
const DEBIAN_ROOT: &str = "/etc/postgresql-common/root.crt";

impl List<'_> {
    pub(super) fn add_certificates(&mut self) {
        let tls = self.inputs.tls;
        let cert = self.foreign("ssl_cert_file");
        let theirs =
            cert.filter(|set| set.value != SNAKEOIL && Path::new(&set.value) != tls.certificate);
        let ca = self.foreign("ssl_ca_file");
        let their_ca = ca.filter(|set| set.value != DEBIAN_ROOT && Path::new(&set.value) != tls.ca);
        // With ssl = on and no ssl_cert_file, server.crt in the data directory is in use.
        let by_default = self
            .foreign("ssl")
            .filter(|set| is_on(&set.value) && cert.is_none());
        if let Some(set) = theirs.or(their_ca).or(by_default) {
            let why = format!(
                "PostgreSQL has a certificate of its own ({})",
                set.location()
            );
            let remedy = "nodes recognise one another by the mesh's certificates: remove ssl_cert_file, \
                ssl_key_file and ssl_ca_file there, then run pgaa-agent provision";
            self.note("certificates", why, remedy);
            return;
        }
        self.require_exactly("ssl", "on", "nodes talk to one another over TLS only");
        self.require_exactly(
            "ssl_cert_file",
            &tls.certificate.to_string_lossy(),
            "this node's certificate",
        );
        self.require_exactly("ssl_key_file", &tls.key.to_string_lossy(), "its key");
        self.require_exactly(
            "ssl_ca_file",
            &tls.ca.to_string_lossy(),
            "the CA that signs the members' certificates",
        );
    }

    pub(super) fn add_addresses(&mut self) {
        let settings = self.inputs.settings;
        if let Some(set) = self.foreign("listen_addresses") {
            let local = |address: &String| {
                matches!(address.as_str(), "localhost" | "::1") || address.starts_with("127.")
            };
            if split_list(&set.value).iter().all(local) && !settings.network.listen.is_loopback() {
                let why = format!("listen_addresses = '{}' ({})", set.value, set.location());
                self.note(
                    "replication",
                    why,
                    "other nodes can't connect: set it to '*' and restart",
                );
            }
        } else {
            let listen = settings.network.listen;
            let value = if listen.is_loopback() {
                listen.to_string()
            } else {
                "*".to_owned()
            };
            self.require_exactly(
                "listen_addresses",
                &value,
                "other nodes connect to this one",
            );
        }
        self.add_port();
        self.add_socket();
    }

    fn add_port(&mut self) {
        let wanted = self.inputs.settings.postgres.port.to_string();
        match self.foreign("port") {
            Some(set) if set.value == wanted => {}
            Some(set) => {
                let why = format!("port = {} ({})", set.value, set.location());
                self.note(
                    "replication",
                    why,
                    "set postgres.port in /etc/pgaa/agent.toml to the same",
                );
            }
            None => self.require_exactly("port", &wanted, "as configured for pgaa-agent"),
        }
    }

    fn add_socket(&mut self) {
        let wanted = self
            .inputs
            .settings
            .postgres
            .socket_dir
            .to_string_lossy()
            .into_owned();
        // Debian's /var/run is a link to /run: both are one directory.
        let plain = |path: &str| {
            path.strip_prefix("/var/run")
                .map_or(path.to_owned(), |p| format!("/run{p}"))
        };
        match self.foreign("unix_socket_directories") {
            Some(set)
                if split_list(&set.value)
                    .iter()
                    .any(|dir| plain(dir) == plain(&wanted)) => {}
            Some(set) => {
                let why = format!(
                    "unix_socket_directories = '{}' ({})",
                    set.value,
                    set.location()
                );
                self.note(
                    "agent",
                    why,
                    "set postgres.socket_dir in /etc/pgaa/agent.toml to one of them",
                );
            }
            None => self.require_exactly(
                "unix_socket_directories",
                &wanted,
                "as configured for pgaa-agent",
            ),
        }
    }
}
