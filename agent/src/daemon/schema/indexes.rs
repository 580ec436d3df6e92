//! Creates the indexes that other nodes have created with CONCURRENTLY.

use crate::daemon::state::agent::AgentState;
use crate::daemon::state::context::SchemaContext;
use crate::daemon::state::schema::IndexWork;
use crate::events::EventKind;
use crate::postgres::SqlError;
use log::warn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Between two checks for new ones, and for how far one is.
const PERIOD: Duration = Duration::from_secs(2);

/// Between the first two attempts, and between later ones at the most: rows of other nodes wait during each.
const AFTER_FAILURE: Duration = Duration::from_secs(30);
const AFTER_FAILURES_MAX: Duration = Duration::from_secs(1800);

/// Works for as long as this node is a member.
pub async fn run(node: Arc<SchemaContext>) {
    let mut migrated = node.server.watch_migrated();
    if migrated.wait_for(|migrated| *migrated).await.is_err() {
        return;
    }
    let mut pause = AFTER_FAILURE;
    let mut next = node.clocks.mono();
    loop {
        if let Err(error) = drop_abandoned(&node).await {
            warn!("remains of indexes could not be dropped; the next attempt follows: {error}");
        }
        // New ones don't wait for those that have failed.
        let again = node.clocks.mono() >= next;
        let failed = match create(&node, again).await {
            Ok(problems) => {
                let failed = !problems.is_empty();
                tell(&node, problems);
                failed
            }
            Err(error) => {
                warn!(
                    "indexes of other nodes could not be created; the next attempt follows: {error}"
                );
                true
            }
        };
        if again {
            if failed {
                next = node.clocks.mono().plus(pause);
                pause = (pause * 2).min(AFTER_FAILURES_MAX);
            } else {
                pause = AFTER_FAILURE;
            }
        }
        node.next_poll(PERIOD).await;
    }
}

async fn drop_abandoned(node: &AgentState) -> Result<(), SqlError> {
    for statement in node.postgres.drop_abandoned_indexes().await? {
        let text = format!(
            "a CREATE INDEX CONCURRENTLY has failed and left an invalid unique index, which stops replication into \
             its table: {statement}"
        );
        node.event(EventKind::IndexDropped, text);
    }
    Ok(())
}

/// Creates those that wait, and says meanwhile how far it is. Returns what went wrong.
async fn create(node: &SchemaContext, again: bool) -> Result<Vec<String>, SqlError> {
    let mut work = pin!(node.postgres.create_awaited_indexes(again));
    loop {
        tokio::select! {
            problems = &mut work => return problems,
            () = sleep(PERIOD) => {
                let progress = node.postgres.index_progress().await?;
                node.schema.modify_index_work(|work| work.progress = progress);
            }
        }
    }
}

fn tell(node: &SchemaContext, problems: Vec<String>) {
    let progress = Vec::new();
    let before = node
        .schema
        .replace_index_work(IndexWork { problems, progress });
    let now = node.schema.index_work().problems.clone();
    for problem in now.iter().filter(|one| !before.problems.contains(one)) {
        node.event(EventKind::IndexFailed, in_words(problem));
    }
}

/// For events and `status`.
pub(super) fn in_words(problem: &str) -> String {
    format!("a statement of another node can't run here: {problem}")
}
