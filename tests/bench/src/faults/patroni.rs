//! The control: Patroni with etcd, quorum commits, no watchdog, and the shortest `ttl` that it allows.

use anyhow::Result;
use pgaa_harness::command::{as_server_in, run, server_file};
use pgaa_harness::node::{APPLICATION, DATABASE, Node};
use pgaa_harness::process::Daemon;
use pgaa_harness::server::SERVER_BIN;
use serde_json::json;
use std::process::Command;

/// Installs it unless it is cached, and returns the program.
pub fn install() -> Result<String> {
    let package = env!("CARGO_MANIFEST_DIR");
    let environment = run(Command::new(format!("{package}/../../.ci/venv"))
        // The server's user must be able to run the interpreter.
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .arg(format!("{package}/src/faults/patroni.txt")))?;
    Ok(format!("{environment}/bin/patroni"))
}

/// Both programs keep their files on the node's disks, and each gets an agent's share of the processors.
pub fn start(program: &str, node: &Node, members: &[&Node]) -> Result<[Daemon; 2]> {
    let at = |node: &Node, port: u16| format!("{}:{port}", node.address());
    let peers: Vec<_> = members
        .iter()
        .map(|it| format!("{}=http://{}", it.name(), at(it, 2380)))
        .collect();
    let mut etcd = as_server_in(node.namespace(), "setsid");
    etcd.args([
        "etcd",
        "--name",
        node.name(),
        "--initial-cluster",
        &peers.join(","),
        "--data-dir",
    ])
    .arg(node.file("state/etcd"));
    for (option, port) in [
        ("listen-peer", 2380),
        ("initial-advertise-peer", 2380),
        ("listen-client", 2379),
        ("advertise-client", 2379),
    ] {
        etcd.arg(format!("--{option}-urls=http://{}", at(node, port)));
    }
    let settings = json!({
        "scope": "control", "name": node.name(), "watchdog": {"mode": "off"},
        "restapi": {"listen": at(node, 7434), "connect_address": at(node, 7434)},
        "etcd3": {"hosts": members.iter().map(|it| at(it, 2379)).collect::<Vec<_>>()},
        "bootstrap": {
            "initdb": ["data-checksums", "no-sync"],
            "post_bootstrap": format!("psql -c 'create role {APPLICATION} login' -c 'create database {DATABASE} owner {APPLICATION}'"),
            "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 9, "synchronous_mode": "quorum", "synchronous_mode_strict": true,
                    "postgresql": {"use_pg_rewind": true}},
        },
        "postgresql": {
            "listen": at(node, 5432), "connect_address": at(node, 5432), "bin_dir": SERVER_BIN.to_string(),
            "data_dir": node.data_directory().join("patroni"), "pgpass": node.file("state/pgpass"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "copier"}},
            "basebackup": [{"checkpoint": "fast"}],
            "parameters": {"unix_socket_directories": node.socket_directory()},
            "pg_hba": ["local all all trust", "host all,replication all all trust"],
        },
    });
    server_file(&node.file("patroni.yml"), &settings.to_string(), 0o644)?;
    let mut patroni = as_server_in(node.namespace(), "setsid");
    patroni.arg(program).arg(node.file("patroni.yml"));
    Ok([
        Daemon::spawn("etcd", &mut etcd, &node.file("etcd.log"))?.with_share_of_a_service()?,
        Daemon::spawn("patroni", &mut patroni, &node.file("agent.log"))?
            .with_share_of_a_service()?,
    ])
}
