//! `pgaa-agent connection`: what an application needs for `sslmode=verify-full`.

use crate::state::context::ClusterContext;
use anyhow::Context;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use pgaa_network::control::ActOutcome;
use serde_json::json;

/// The text can be saved as the root certificate's file: readers of PEM skip what precedes it.
pub(super) fn describe_connection(node: &ClusterContext) -> anyhow::Result<ActOutcome> {
    let unready = "this node is not ready: pgaa-agent wait --for=ready";
    let root = node
        .trust
        .with_authority(|it| it.root_certificate(node.clocks.wall()));
    let root = pem::Pem::new("CERTIFICATE", root.context(unready)??.to_vec());
    let root = pem::encode_config(
        &root,
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    );
    let roster = node.cluster.roster().context(unready)?;
    let mut records: Vec<_> = roster.records.values().collect();
    records.sort_by_key(|it| &it.name);
    let hosts: Vec<String> = records
        .iter()
        .map(|it| it.endpoints.postgres.to_string())
        .collect();
    let settings = &node.settings;
    let owner = settings
        .postgres
        .owner
        .as_deref()
        .map_or_else(String::new, |it| percent_encode(it) + "@");
    let file = format!("{}-root.crt", roster.decree.cluster_name);
    let uri = format!(
        "postgresql://{owner}{}/{}?sslmode=verify-full&sslrootcert={file}&target_session_attrs=read-write\
         &connect_timeout=2&tcp_user_timeout=2000&keepalives_idle=1&keepalives_interval=1",
        hosts.join(","),
        percent_encode(&settings.policy.database)
    );
    let user = settings
        .postgres
        .owner
        .as_deref()
        .map(|it| format!("&user={}", percent_encode(it)));
    let (database, tls) = (
        percent_encode(&settings.policy.database),
        format!("sslmode=verify-full&sslrootcert={file}"),
    );
    let jdbc = format!(
        "jdbc:postgresql://{}/{database}?{tls}&targetServerType=primary&connectTimeout=2{}",
        hosts.join(","),
        user.unwrap_or_default()
    );
    // Drivers such as lib/pq take one host, and send parameters that they don't know to the server.
    let proxy = settings.network.names.first().or(hosts.first());
    let single = format!(
        "postgresql://{owner}{}/{database}?{tls}&connect_timeout=2",
        proxy.map_or("", String::as_str)
    );
    let document = json!({ "connection_string": uri, "jdbc_url": jdbc, "single_host_url": single, "root_certificate_file": file, "root_certificate": root });
    Ok(ActOutcome::done(format!("{uri}\n\n{root}")).with_json(document))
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
