//! `pgaa-agent connection`: what an application needs for `sslmode=verify-full`.

use crate::state::context::ClusterContext;
use anyhow::Context;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pgaa_network::control::ActOutcome;
use serde_json::json;
use std::collections::BTreeMap;

const UNREADY: &str = "this node is not ready: pgaa-agent wait --for=ready";

/// The certificate that applications trust, in PEM.
pub(super) fn root_certificate(node: &ClusterContext) -> anyhow::Result<String> {
    let root = node
        .trust
        .with_authority(|it| it.root_certificate(node.clocks.wall()));
    Ok(pem::encode_config(
        &pem::Pem::new("CERTIFICATE", root.context(UNREADY)??.to_vec()),
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    ))
}

/// The values that all connection strings share.
struct ConnectionTarget<'a> {
    /// The servers, each with its port, and separated by commas.
    hosts: &'a str,
    /// The host for drivers that accept only one.
    single_host: &'a str,
    role: Option<&'a str>,
    database: &'a str,
    root_file: &'a str,
}

impl ConnectionTarget<'_> {
    /// Each driver gets only parameters that it knows: some send the others to the server, which refuses the login.
    fn strings(&self) -> [(&'static str, String); 7] {
        let (hosts, database) = (self.hosts, percent_encode(self.database));
        let role = self.role.map(percent_encode);
        let tls = format!("sslmode=verify-full&sslrootcert={}", self.root_file);
        let login = role.as_ref().map(|it| format!("{it}@")).unwrap_or_default();
        let single = format!("postgresql://{login}{}/{database}?{tls}", self.single_host);
        let all =
            format!("postgresql://{login}{hosts}/{database}?{tls}&target_session_attrs=read-write");
        let user = role.map(|it| format!("&user={it}")).unwrap_or_default();
        [
            (
                "libpq",
                format!(
                    "{all}&connect_timeout=2&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1"
                ),
            ),
            (
                "jdbc",
                format!(
                    "jdbc:postgresql://{hosts}/{database}?{tls}&targetServerType=primary&connectTimeout=2&tcpKeepAlive=true{user}"
                ),
            ),
            ("npgsql", self.for_npgsql()),
            ("pgx", format!("{all}&connect_timeout=2")),
            ("asyncpg", all),
            ("lib/pq", format!("{single}&connect_timeout=2")),
            ("node-postgres", single),
        ]
    }

    /// Npgsql's `primary` would accept any node, because none is in recovery.
    fn for_npgsql(&self) -> String {
        let quote = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
        let user = self.role.map(|it| format!(";Username={}", quote(it)));
        format!(
            "Host={};Database={}{};SSL Mode=VerifyFull;Root Certificate={};Target Session Attributes=read-write;Tcp Keepalive=true",
            self.hosts,
            quote(self.database),
            user.unwrap_or_default(),
            self.root_file
        )
    }
}

/// The text can be saved as the root certificate's file: readers of PEM skip what precedes it.
pub(super) fn describe_connection(node: &ClusterContext) -> anyhow::Result<ActOutcome> {
    let root = root_certificate(node)?;
    let roster = node.cluster.roster().context(UNREADY)?;
    let mut records: Vec<_> = roster.records.values().collect();
    records.sort_by_key(|it| &it.name);
    let hosts = Vec::from_iter(records.iter().map(|it| it.endpoints.postgres.to_string()));
    let settings = &node.settings;
    let file = format!("{}-root.crt", roster.decree.cluster_name);
    let proxy = settings.network.names.first().or(hosts.first());
    let target = ConnectionTarget {
        hosts: &hosts.join(","),
        single_host: proxy.map_or("", String::as_str),
        role: settings.postgres.owner.as_deref(),
        database: &settings.policy.database,
        root_file: &file,
    };
    let strings = target.strings();
    let [(_, libpq), others @ ..] = &strings;
    let others = others
        .iter()
        .map(|(driver, it)| format!("{driver:<14} {it}\n"));
    let text = format!("{libpq}\n\n{}\n{root}", String::from_iter(others));
    let drivers = BTreeMap::from(strings);
    Ok(ActOutcome::done(text).with_json(json!({
        "connection_string": drivers["libpq"],
        "jdbc_url": drivers["jdbc"],
        "single_host_url": drivers["lib/pq"],
        "drivers": drivers,
        "root_certificate_file": file,
        "root_certificate": root,
    })))
}

/// Percent-encodes a part of a URI.
fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_driver_checks_the_server_and_gets_only_what_it_knows() {
        let target = ConnectionTarget {
            hosts: "10.0.0.1:5432,10.0.0.2:5432",
            single_host: "db.example.org",
            role: Some("a@b"),
            database: "x;\"y",
            root_file: "shop-root.crt",
        };
        let strings = BTreeMap::from(target.strings());
        for (driver, string) in &strings {
            let has = |word| string.contains(word);
            assert!(
                has("sslmode=verify-full") || has("SSL Mode=VerifyFull"),
                "{driver}"
            );
            assert_eq!(has("keepalives_idle"), *driver == "libpq", "{driver}");
            assert_eq!(
                has("10.0.0.2"),
                !["lib/pq", "node-postgres"].contains(driver)
            );
        }
        assert_eq!(
            strings["asyncpg"],
            "postgresql://a%40b@10.0.0.1:5432,10.0.0.2:5432/x%3B%22y?sslmode=verify-full&sslrootcert=shop-root.crt&target_session_attrs=read-write"
        );
        assert!(strings["npgsql"].contains(";Database=\"x;\"\"y\";Username=\"a@b\";"));
    }
}
