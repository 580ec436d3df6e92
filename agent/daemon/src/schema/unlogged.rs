//! Converts unlogged tables that predate the mesh or its upgrade to logged ones. The loop then replicates them.

use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use log::info;
use std::time::Duration;

const JOB: Job = Job::polling("making unlogged tables logged", Duration::from_secs(5));

pub(super) async fn run(node: &SchemaContext) {
    JOB.repeat(node, || async {
        while let Some(name) = node.postgres.tables.log_older_relation().await? {
            info!("made logged, so that it can be replicated: {name}");
        }
        Ok(())
    })
    .await;
}
