//! Polls a query on several nodes until all give the expected answer, over one connection to each.

use crate::cluster::Cluster;
use crate::node::Node;
use crate::session::Session;
use anyhow::{Context, Result, ensure};
use std::cell::Cell;
use std::time::Duration;

const ANSWER_MAX: Duration = Duration::from_secs(120);

/// Waits until an application gets this answer. `|` separates columns, and a space or a newline separates rows.
pub fn await_answer(cluster: &Cluster, nodes: &[&Node], query: &str, expected: &str) -> Result<()> {
    poll(cluster, nodes, Session::open, query, expected)
}

/// The same for the superuser.
pub fn await_admin_answer(
    cluster: &Cluster,
    nodes: &[&Node],
    query: &str,
    expected: &str,
) -> Result<()> {
    poll(cluster, nodes, Session::open_as_admin, query, expected)
}

fn poll(
    cluster: &Cluster,
    nodes: &[&Node],
    open: fn(&Node) -> Result<Session>,
    query: &str,
    expected: &str,
) -> Result<()> {
    let sessions: Vec<Cell<Option<Session>>> = nodes.iter().map(|_| Cell::new(None)).collect();
    let answers = |node: &Node, kept: &Cell<Option<Session>>| {
        // After an error it connects again.
        let session = kept.take().map_or_else(|| open(node), Ok)?;
        let found = session.text(query)?;
        kept.set(Some(session));
        ensure!(
            found == expected || found.replace('\n', " ") == expected,
            "found {found:.600}, expected {expected:.600}"
        );
        Ok(())
    };
    cluster.eventually(ANSWER_MAX, query, |_| {
        nodes.iter().zip(&sessions).try_for_each(|(node, kept)| {
            answers(node, kept).with_context(|| node.name().to_owned())
        })
    })?;
    Ok(())
}
