//! Runs the packaged HAProxy example in front of three nodes.

use crate::command::{clean, server_directory, server_file};
use crate::node::Node;
use crate::process::Daemon;
use anyhow::Result;

/// The example as it is shipped.
pub const EXAMPLE: &str =
    include_str!("../../../packaging/usr/share/doc/pgaa-agent/examples/haproxy.cfg");

/// Fills in the addresses. It adds a Unix socket in the host's directory `haproxy`, which works across network namespaces.
pub fn start_haproxy(example: &str, host: &Node, members: &[&Node]) -> Result<Daemon> {
    let sockets = host.file("haproxy");
    server_directory(&sockets, 0o755)?;
    let binds = format!(
        "bind *:5432\n    bind unix@{}/.s.PGSQL.5432 mode 777\n",
        sockets.display()
    );
    let mut text = example.replacen("bind *:5432\n", &binds, 1);
    for (number, node) in members.iter().enumerate() {
        text = text.replace(
            &format!("10.0.0.1{}:", number + 1),
            &format!("{}:", node.address()),
        );
    }
    let file = host.file("haproxy.cfg");
    server_file(&file, &text, 0o644)?;
    // It drops its privileges by itself.
    let mut command = clean("ip");
    command
        .args(["netns", "exec", host.namespace(), "haproxy", "-db", "-f"])
        .arg(&file);
    Daemon::spawn("haproxy", &mut command, &host.file("haproxy.log"))
}
