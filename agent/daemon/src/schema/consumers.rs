//! Tends users' logical slots and subscriptions. See `docs/design/feeds.md`.

use crate::state::context::SchemaContext;
use crate::state::periodic::Job;
use pgaa_core::status::feeds::required_copies;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);
const TENDING: Job = Job::polling("copying logical slots and resuming subscriptions", PERIOD);
/// A separate job, because advancing a slot can take long, and a consumer may be waiting for `TENDING`.
const ADVANCING: Job = Job::polling("advancing logical slots", PERIOD);

pub(super) async fn run(node: &SchemaContext) {
    let has_feeds = AtomicBool::new(false);
    let advance = || async {
        if has_feeds.load(Relaxed) {
            node.postgres.replication.advance_feeds().await?;
        }
        Ok(())
    };
    tokio::join!(
        TENDING.repeat(node, || tend(node, &has_feeds)),
        ADVANCING.repeat(node, advance)
    );
}

async fn tend(node: &SchemaContext, has_feeds: &AtomicBool) -> anyhow::Result<()> {
    // What is written on a quarantined node reaches no other one.
    if node.cluster.lifecycle().quarantined.is_none() {
        node.for_rows.postgres.copier.tend_subscriptions().await?;
        let copies = required_copies(&node.status());
        has_feeds.store(node.postgres.replication.tend_feeds(copies).await?, Relaxed);
    }
    Ok(())
}
