//! Refreshes the materialized views that other nodes have refreshed.

use crate::daemon::state::context::SchemaContext;
use crate::events::EventKind;
use crate::postgres::SqlError;
use log::debug;
use pgaa_core::life::Stage;
use pgaa_core::status::{Finding, FindingCode, Health};
use std::sync::Arc;
use std::time::Duration;

/// Between two checks for requests.
const PERIOD: Duration = Duration::from_secs(1);

/// For as long as the agent runs.
pub async fn run(node: Arc<SchemaContext>) {
    let mut stage = node.cluster.stage.subscribe();
    while stage.wait_for(|stage| *stage == Stage::Ready).await.is_ok() {
        if let Err(error) = refresh(&node).await {
            debug!("materialized views are refreshed later: {error}");
        }
        node.next_poll(PERIOD).await;
    }
}

async fn refresh(node: &SchemaContext) -> Result<(), SqlError> {
    for due in node.postgres.due_refreshes().await? {
        let began = node.clocks.mono();
        if let Err(error) = node.postgres.refresh_view(&due).await {
            let took = node.clocks.mono().since(began);
            node.postgres.postpone_refresh(&due, &error, took).await?;
        }
    }
    let problems = node.postgres.refresh_problems().await?;
    let before = node.schema.replace_stale_views(problems.clone());
    for (view, why) in problems {
        if !before.contains_key(&view) {
            node.event(EventKind::RefreshFailed, in_words(&view, &why));
        }
    }
    Ok(())
}

fn in_words(view: &str, why: &str) -> String {
    format!("another node has refreshed the materialized view {view}, and that fails here: {why}")
}

/// What `status` says of them.
pub(super) fn findings(node: &SchemaContext) -> Vec<Finding> {
    let finding = |(view, why): (&String, &String)| Finding {
        severity: Health::Degraded,
        code: FindingCode::RefreshFailed.into(),
        text: in_words(view, why),
        command:
            "correct what the message names, or drop the view; the agent tries again by itself"
                .to_owned(),
    };
    node.schema.stale_views().iter().map(finding).collect()
}
