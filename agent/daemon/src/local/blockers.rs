//! Ends the transactions whose locks block a stream for which an election or a schema change waits.

use crate::state::agent::AgentState;
use pgaa_base::events::EventKind;
use pgaa_postgres::LockHolder;

/// Terminates the `holders`, except the mesh's own sessions. Returns whether it has ended any. `blocked` names what has waited.
pub async fn end_blockers(
    node: &AgentState,
    holders: &[&LockHolder],
    blocked: &str,
) -> anyhow::Result<bool> {
    let mut has_ended = false;
    for holder in holders.iter().filter(|holder| holder.can_end) {
        if node.postgres.replication.end_lock_holder(holder).await? {
            let text = format!(
                "a transaction was ended because it had held up {blocked}: {}",
                holder.in_words()
            );
            node.record_event(EventKind::TransactionEnded, text);
            has_ended = true;
        }
    }
    Ok(has_ended)
}
