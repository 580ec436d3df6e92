//! Announces each schema change to a majority before it commits: see `docs/design/schema-lease.md`.
//!
//! It runs beside the lease's keeper, which may be waiting for that very transaction.

use super::lease::{MemberContext, vote_of};
use super::report::{in_words, missing_majority};
use crate::state::context::SchemaContext;
use futures_util::stream::{FuturesUnordered, StreamExt};
use pgaa_core::schema::lease::{Announcement, Term};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// The interval between two checks for a commit.
const POLL: Duration = Duration::from_millis(20);

/// A migration's next commit is likely within this time, so the query waits that long on the server.
const NEXT_COMMIT: Duration = Duration::from_millis(100);

/// How long the answers are awaited before the members are asked again.
const ROUND: Duration = Duration::from_secs(4);

/// The delay after a round without a majority.
const RETRY: Duration = Duration::from_millis(200);

/// Runs until an error. `held` is the lease that this node has.
pub(super) async fn announce_commits(
    node: &Arc<SchemaContext>,
    mut held: watch::Receiver<Option<Term>>,
) -> anyhow::Result<Infallible> {
    let mut patience = NEXT_COMMIT;
    loop {
        let Some(term) = *held.borrow_and_update() else {
            held.changed().await?;
            patience = NEXT_COMMIT;
            continue;
        };
        let found = node.postgres.ddl.unannounced_commit(term, patience).await?;
        patience = found.map_or(Duration::ZERO, |_| NEXT_COMMIT);
        let Some((ticket, announcement)) = found else {
            sleep(POLL).await;
            continue;
        };
        if timeout(ROUND, store_on_majority(node, announcement)).await == Ok(true) {
            node.postgres.ddl.note_announced(ticket).await?;
        } else {
            explain_wait(node).await?;
            sleep(RETRY).await;
        }
    }
}

/// Stores why no majority is reachable, as the hint of the error that the waiting commit may get.
async fn explain_wait(node: &SchemaContext) -> anyhow::Result<()> {
    if let Some((obstacle, roster)) = missing_majority(node).zip(node.cluster.roster()) {
        let text = in_words(&obstacle, &roster);
        node.postgres.ddl.note_schema_obstacle(&text).await?;
    }
    Ok(())
}

async fn store_on_majority(node: &Arc<SchemaContext>, announcement: Announcement) -> bool {
    let (context, now) = (MemberContext::of(node), node.clocks.mono());
    let voters = node
        .schema
        .votes
        .with_voter(|voter| context.participants(node.id(), voter, now));
    let request = &voters.announce(announcement);
    let ask = |&member| async move { (member, vote_of(node, member, request).await) };
    let mut answers: FuturesUnordered<_> = request.known.iter().map(ask).collect();
    let mut stored = BTreeSet::new();
    while let Some((member, answer)) = answers.next().await {
        stored.extend(answer.filter(|it| it.denial.is_none()).map(|_| member));
        if voters.has_majority(|it| stored.contains(it)) {
            return true;
        }
    }
    false
}
