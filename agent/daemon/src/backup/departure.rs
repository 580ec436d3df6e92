//! Ends the backups of a node that has left or was removed, and deletes its copies of their secrets.

use super::TURN;
use crate::local::server_conf::discard_wal;
use crate::state::context::BackupContext;
use log::warn;
use pgaa_backup::PgBackRest;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the last WAL may take to reach the repository.
const LAST_WAL_MAX: Duration = Duration::from_secs(300);

/// The delay before a failure is retried.
const RETRY: Duration = Duration::from_secs(10);

pub(super) async fn await_departure(node: &BackupContext) {
    while !node.cluster.has_departed() {
        node.clocks.pulse(TURN).await;
    }
}

/// Call it only after all other backup work has stopped.
pub(super) async fn end_backups(node: &BackupContext) {
    node.backups.shown().findings.clear();
    if is_archiving(node) && timeout(LAST_WAL_MAX, archive_last_wal(node)).await.is_err() {
        warn!("this node's last WAL is not archived, so its backups end earlier");
    }
    while let Err(error) = erase_secrets(node).await {
        warn!("the backups' secrets can't be deleted from this node yet: {error:#}");
        sleep(RETRY).await;
    }
}

fn is_archiving(node: &BackupContext) -> bool {
    pgaa_postgres::archive_file(&node.settings).exists()
}

/// Until the next owner has taken a full backup, a restore needs this node's WAL.
async fn archive_last_wal(node: &BackupContext) {
    let archive = &node.postgres.archive;
    while archive.end_segment().await.is_err() {
        sleep(TURN).await;
    }
    loop {
        sleep(TURN).await;
        if archive
            .observe_archiver()
            .await
            .is_ok_and(|it| it.waiting == 0)
        {
            return;
        }
    }
}

async fn erase_secrets(node: &BackupContext) -> anyhow::Result<()> {
    PgBackRest::erase_configs(&node.settings)?;
    discard_wal(&node.agent).await
}
