//! Ends the warning about a gap in the server's log.

use crate::daemon::state::context::RowsContext;
use std::time::Duration;

/// All tables were compared and found equal, which took so long; or, without that, all that were
/// named: what a gap in the log has left unnamed before doesn't matter any more.
pub async fn close_gap(node: &RowsContext, took: Option<Duration>) -> anyhow::Result<()> {
    if node.postgres.close_log_gap(took).await? {
        node.conflicts.modify_report(|report| report.gap = None);
    }
    Ok(())
}
