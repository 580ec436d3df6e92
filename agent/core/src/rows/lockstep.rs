//! Lets many collisions share their round trips.
//!
//! Each is resolved as if it were alone. Its calls wait here until no other one can continue, and are then sent together.

use super::check::{ComparisonFailure, Content, Repair, RepairOutcome, Rows};
use super::collision_lease::{CollisionLease, request_lease};
use super::{ReadTime, RowState};
use crate::deadline::Patience;
use crate::ids::NodeId;
use crate::verify::{KEYS_MAX, Key};
use futures_channel::oneshot;
use futures_util::future::{FutureExt, join_all, join5, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The maximum size of the keys and values in one call, unless it has only one row. A request may have 4 MiB.
const BYTES_MAX: usize = 2 << 20;

type Answer<T> = Result<T, ComparisonFailure>;

/// A question, its size, and where its answer goes.
type Waiting<Q, A> = (Q, usize, oneshot::Sender<Answer<A>>);

/// The questions of one kind. Those of a group `G` can share a call.
struct Queue<G, Q, A>(Mutex<BTreeMap<G, Vec<Waiting<Q, A>>>>);

impl<G: Ord + Copy, Q: Clone, A> Queue<G, Q, A> {
    fn new() -> Self {
        Queue(Mutex::default())
    }

    async fn request(
        &self,
        group: G,
        questions: &[Q],
        bytes: impl Fn(&Q) -> usize,
    ) -> Answer<Vec<A>> {
        let enqueue = |question: &Q| {
            let (sender, receiver) = oneshot::channel();
            let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            groups
                .entry(group)
                .or_default()
                .push((question.clone(), bytes(question), sender));
            receiver.map(|answer| {
                answer.unwrap_or_else(|_| {
                    Err(ComparisonFailure(
                        "a node answered for fewer rows than requested".to_owned(),
                    ))
                })
            })
        };
        let answers: Vec<_> = questions.iter().map(enqueue).collect();
        try_join_all(answers).await
    }

    async fn send<F: Future<Output = Answer<Vec<A>>>>(&self, call: impl Fn(G, Vec<Q>) -> F) {
        let groups = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let call = &call;
        let send_batch = |group: G, batch: Vec<Waiting<Q, A>>| async move {
            let (questions, senders): (Vec<Q>, Vec<_>) = batch
                .into_iter()
                .map(|(question, _, sender)| (question, sender))
                .unzip();
            match call(group, questions).await {
                Ok(answers) => senders
                    .into_iter()
                    .zip(answers)
                    .for_each(|(sender, answer)| drop(sender.send(Ok(answer)))),
                Err(failure) => senders
                    .into_iter()
                    .for_each(|sender| drop(sender.send(Err(failure.clone())))),
            }
        };
        let mut calls = Vec::new();
        for (group, mut waiting) in groups {
            while !waiting.is_empty() {
                calls.push(send_batch(group, next_batch(&mut waiting)));
            }
        }
        join_all(calls).await;
    }
}

fn next_batch<Q, A>(waiting: &mut Vec<Waiting<Q, A>>) -> Vec<Waiting<Q, A>> {
    let mut total = 0;
    let fits = |(_, bytes, _): &&Waiting<Q, A>| {
        total += bytes;
        total <= BYTES_MAX
    };
    let count = waiting.iter().take(KEYS_MAX).take_while(fits).count();
    waiting.drain(..count.max(1)).collect()
}

/// The nodes, for work on one table.
pub(super) struct Lockstep<'a, H> {
    host: &'a H,
    table: &'a str,
    reads: Queue<NodeId, Key, (ReadTime, RowState)>,
    fetches: Queue<NodeId, (Key, u32), Option<Content>>,
    orderings: Queue<Duration, Key, ()>,
    repairs: Queue<NodeId, Repair, RepairOutcome>,
    fences: Queue<(), (), ()>,
}

impl<'a, H: Rows> Lockstep<'a, H> {
    pub(super) fn new(host: &'a H, table: &'a str) -> Self {
        Lockstep {
            host,
            table,
            reads: Queue::new(),
            fetches: Queue::new(),
            orderings: Queue::new(),
            repairs: Queue::new(),
            fences: Queue::new(),
        }
    }

    /// Runs work that waits for nothing but this host.
    pub(super) async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Some(result) = work.as_mut().now_or_never() {
                return result;
            }
            self.send().await;
        }
    }

    async fn send(&self) {
        let (host, table) = (self.host, self.table);
        let looks = self.reads.send(|node, keys| async move {
            let (moment, states) = host.read_states(node, table, &keys).await?;
            Ok(states.into_iter().map(|one| (moment, one)).collect())
        });
        let fetches = self
            .fetches
            .send(|node, versions| async move { host.fetch(node, table, &versions).await });
        let orderings = self.orderings.send(|valid, keys| async move {
            if !request_lease(host, table, CollisionLease::Renew(valid)).await? {
                return Err(ComparisonFailure(
                    "another node has taken over its collisions".to_owned(),
                ));
            }
            let distinct = Vec::from_iter(BTreeSet::from_iter(keys.iter().cloned()));
            host.ordering(table, &distinct, valid)
                .await
                .map(|()| vec![(); keys.len()])
        });
        let repairs = self
            .repairs
            .send(|node, repairs| async move { host.repair(node, table, &repairs).await });
        let fences = self
            .fences
            .send(|(), all| async move { host.fence().await.map(|()| all) });
        join5(looks, fetches, orderings, repairs, fences).await;
    }
}

fn key_bytes(key: &Key) -> usize {
    key.iter().map(String::len).sum()
}

impl<H: Rows> Rows for Lockstep<'_, H> {
    fn me(&self) -> NodeId {
        self.host.me()
    }

    fn patience(&self) -> Patience {
        self.host.patience()
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.host.nodes()
    }

    async fn read_states(
        &self,
        node: NodeId,
        _: &str,
        keys: &[Key],
    ) -> Answer<(ReadTime, Vec<RowState>)> {
        let (moments, states): (Vec<ReadTime>, _) = self
            .reads
            .request(node, keys, key_bytes)
            .await?
            .into_iter()
            .unzip();
        Ok((moments.first().copied().unwrap_or_default(), states))
    }

    async fn fence(&self) -> Answer<()> {
        self.fences.request((), &[()], |()| 0).await.map(drop)
    }

    async fn fetch(
        &self,
        node: NodeId,
        _: &str,
        versions: &[(Key, u32)],
    ) -> Answer<Vec<Option<Content>>> {
        self.fetches
            .request(node, versions, |(key, _)| key_bytes(key))
            .await
    }

    async fn ordering(&self, _: &str, keys: &[Key], valid: Duration) -> Answer<()> {
        self.orderings
            .request(valid, keys, key_bytes)
            .await
            .map(drop)
    }

    async fn repair(
        &self,
        node: NodeId,
        _: &str,
        repairs: &[Repair],
    ) -> Answer<Vec<RepairOutcome>> {
        let bytes = |repair: &Repair| {
            let winner = repair
                .collision
                .as_ref()
                .and_then(|it| it.replacement.as_ref());
            let versions = repair
                .right
                .iter()
                .chain(winner.map(|winner| &winner.right));
            2 * key_bytes(&repair.key)
                + versions
                    .map(|version| version.content.bytes())
                    .sum::<usize>()
        };
        self.repairs.request(node, repairs, bytes).await
    }
}
