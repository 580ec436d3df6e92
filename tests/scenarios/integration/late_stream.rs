//! Keeps one node's changes from another while both reach all nodes. A cut link would not: a third
//! node relays.

use anyhow::Result;
use pgaa_harness::node::Node;
use pgaa_harness::session::Session;

/// What [`hold`] needs on all nodes: a row for each sender.
pub const SCHEMA: &str = "create table late_stream (sender text primary key);
    insert into late_stream values ('a'), ('b'), ('c')";

/// Blocks the sender's later changes on a row lock, until the returned session is dropped. Changes of
/// other nodes that depend on them wait as well.
pub fn hold(sender: &Node, receiver: &Node) -> Result<Session> {
    let own = format!("sender = '{}'", sender.name());
    let lock = Session::open(receiver)?;
    lock.query(&format!(
        "begin; select from late_stream where {own} for update"
    ))?;
    sender.application_sql(&format!(
        "update late_stream set sender = sender where {own}"
    ))?;
    Ok(lock)
}
