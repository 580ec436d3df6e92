//! Reports the materialized views that lack another node's refresh. While a member runs 0.6.0, which sends no rows, this task also runs
//! those refreshes locally.

use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use pgaa_base::events::EventKind;
use pgaa_core::finding::{Finding, FindingCode, Health, Subject};
use pgaa_postgres::SqlError;
use std::time::Duration;

const JOB: Job = Job::polling("refreshing materialized views", Duration::from_secs(1));

pub(super) async fn run(node: &SchemaContext) {
    JOB.repeat(node, || async { Ok(refresh_due(node).await?) })
        .await;
}

async fn refresh_due(node: &SchemaContext) -> Result<(), SqlError> {
    for due in node.postgres.ddl.due_refreshes().await? {
        let began = node.clocks.mono();
        if let Err(error) = node.postgres.ddl.refresh_view(&due).await {
            let took = node.clocks.mono().since(began);
            node.postgres
                .ddl
                .postpone_refresh(&due, &error, took)
                .await?;
        }
    }
    let problems = node.postgres.ddl.refresh_problems().await?;
    let before = node.schema.replace_stale_views(problems.clone());
    for (view, why) in problems {
        if !before.contains_key(&view) {
            node.record_event(EventKind::RefreshFailed, in_words(&view, &why));
        }
    }
    Ok(())
}

fn in_words(view: &str, why: &str) -> String {
    format!("another node has refreshed the materialized view {view}, and that fails here: {why}")
}

/// The findings for `status`.
pub(super) fn view_findings(node: &SchemaContext) -> Vec<Finding> {
    let finding = |(view, why): (&String, &String)| Finding {
        severity: Health::Degraded,
        code: FindingCode::RefreshFailed.into(),
        text: in_words(view, why),
        command: "correct the cause, and refresh the view again on any node".to_owned(),
        subject: Subject::default(),
    };
    node.schema.stale_views().iter().map(finding).collect()
}
