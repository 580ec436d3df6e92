//! One node's row check, with the simulated nodes as its host.

use super::world::{World, id, place};
use super::{Shared, held};
use crate::seeds::Tally;
use pgaa_core::deadline::Patience;
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{
    CheckedTable, CollisionLease, ComparisonFailure, Content, ORDER_MAX, QueueOutcome, ReadTime,
    Repair, RepairOutcome, RowState, Rows, check_rows, queue_outcome,
};
use pgaa_core::time::Mono;
use pgaa_core::verify::Key;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The nodes as one of the checkers sees them. Anything may happen at each of its awaits.
struct Mesh {
    at: usize,
    /// Those who are asked, in its own order.
    circle: Vec<usize>,
    world: Shared,
    /// When it looked first since the last fence, true time; 0 before.
    looked_us: AtomicI64,
    patience: Patience,
}

/// One that is gone doesn't answer.
fn answers(world: &World, of: usize) -> Result<(), ComparisonFailure> {
    if world.is_gone(of) {
        Err(ComparisonFailure(format!("{of} does not answer")))
    } else {
        Ok(())
    }
}

/// Lets others go on.
async fn others() {
    let mut waited = false;
    poll_fn(|_| {
        if std::mem::replace(&mut waited, true) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

impl Mesh {
    async fn travel(&self) {
        let due_ms = held(&self.world).arrival_ms();
        while held(&self.world).moment().at_ms < due_ms {
            others().await;
        }
    }
    async fn read(
        &self,
        of: NodeId,
        keys: &[Key],
        needs_deletes: bool,
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        self.travel().await;
        others().await;
        let mut world = held(&self.world);
        answers(&world, place(of))?;
        // No resolution may depend on whether a node has found its deletes worth reading.
        let is_missing = |key: &Key| world.seen(place(of), key).row.is_none();
        if needs_deletes || keys.iter().any(is_missing) && world.now_us % 2 == 0 {
            world.decode(place(of));
        }
        let (first, now_us) = (&self.looked_us, world.now_us);
        let _ = first.compare_exchange(0, now_us, Ordering::Relaxed, Ordering::Relaxed);
        let seen = keys.iter().map(|key| world.seen(place(of), key)).collect();
        Ok((world.moment(), seen))
    }
}

impl Rows for Mesh {
    fn me(&self) -> NodeId {
        id(self.at)
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.circle.iter().copied().map(id).collect()
    }

    async fn read_states(
        &self,
        of: NodeId,
        _: &str,
        keys: &[Key],
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        self.read(of, keys, true).await
    }

    async fn read_versions(
        &self,
        of: NodeId,
        _: &str,
        keys: &[Key],
    ) -> Result<(ReadTime, Vec<RowState>), ComparisonFailure> {
        self.read(of, keys, false).await
    }

    fn patience(&self) -> Patience {
        self.patience
    }

    async fn lease(
        &self,
        of: NodeId,
        table: &str,
        lease: CollisionLease,
    ) -> Result<bool, ComparisonFailure> {
        self.travel().await;
        others().await;
        let mut world = held(&self.world);
        answers(&world, place(of))?;
        let now = Mono(world.moment().at_ms);
        Ok(world.nodes[place(of)]
            .leases
            .answer(table, self.me(), lease, now))
    }

    async fn ordering(
        &self,
        _: &str,
        keys: &[Key],
        valid: Duration,
    ) -> Result<(), ComparisonFailure> {
        let mut world = held(&self.world);
        // As if they came later.
        let now_us = world.now_us
            + (valid.saturating_sub(ORDER_MAX).as_secs() * 1000 * world.slower).cast_signed();
        for key in keys {
            let suspects = &mut world.nodes[self.at].suspects;
            suspects.entry(key.clone()).or_default().ordered_us = Some(now_us);
        }
        Ok(())
    }

    async fn fence(&self) -> Result<(), ComparisonFailure> {
        let positions = held(&self.world).positions();
        poll_fn(|_| {
            let world = held(&self.world);
            let answer = self.circle.iter().try_for_each(|of| answers(&world, *of));
            if answer.is_err() || world.have_arrived(&positions, &self.circle) {
                Poll::Ready(answer)
            } else {
                Poll::Pending
            }
        })
        .await?;
        self.looked_us.store(0, Ordering::Relaxed);
        Ok(())
    }

    async fn fetch(
        &self,
        of: NodeId,
        _: &str,
        versions: &[(Key, u32)],
    ) -> Result<Vec<Option<Content>>, ComparisonFailure> {
        self.travel().await;
        others().await;
        let world = held(&self.world);
        answers(&world, place(of))?;
        let values = versions.iter().map(|one| world.values(place(of), one));
        Ok(values.collect())
    }

    async fn repair(
        &self,
        of: NodeId,
        _: &str,
        repairs: &[Repair],
    ) -> Result<Vec<RepairOutcome>, ComparisonFailure> {
        self.travel().await;
        let mut outcomes = Vec::new();
        for repair in repairs {
            let looked_us = self.looked_us.load(Ordering::Relaxed);
            let order = {
                let mut world = held(&self.world);
                let takes_ms = world.takes_ms();
                world.order((self.at, place(of)), repair, (looked_us, takes_ms))
            };
            let mut patience = 20;
            let outcome = poll_fn(|_| {
                patience -= 1;
                match held(&self.world).outcomes.remove(&order) {
                    Some(outcome) => Poll::Ready(Ok(outcome)),
                    // The call has failed; the order may yet arrive.
                    None if patience == 0 => Poll::Ready(Err(ComparisonFailure(String::new()))),
                    None => Poll::Pending,
                }
            });
            outcomes.push(outcome.await?);
        }
        let mut world = held(&self.world);
        if world.is_slow
            && outcomes.contains(&RepairOutcome::Expired)
            && world.nodes[self.at].patience == self.patience
        {
            world.count("rounds with expired repairs");
            world.nodes[self.at].patience.note_expiry();
        }
        Ok(outcomes)
    }
}

type Checking =
    Pin<Box<dyn Future<Output = Result<BTreeMap<String, CheckedTable>, ComparisonFailure>>>>;

/// One node's check: what it has taken from its list, and how far it is.
pub struct Checker {
    at: usize,
    taken: BTreeMap<Key, u64>,
    checking: Checking,
}

impl Checker {
    /// Begins a round with some of what a node has named.
    pub fn begin(world: &Shared, at: usize, rng: &mut StdRng) -> Option<Checker> {
        let suspects: Vec<(Key, u64)> = held(world).nodes[at]
            .suspects
            .iter()
            .map(|(key, suspect)| (key.clone(), suspect.named))
            .collect();
        let all = rng.random_bool(0.5);
        let taken: BTreeMap<Key, u64> = suspects
            .into_iter()
            .filter(|_| all || rng.random_bool(0.7))
            .collect();
        // Not everybody lists them in the same order.
        let circle: Vec<usize> = {
            let world = held(world);
            let count = world.nodes.len();
            let all = (at..count).chain(0..at);
            all.filter(|node| !world.has_removed(at, *node)).collect()
        };
        let mut circled = circle.iter();
        // Nothing can be said of any row while a member doesn't answer.
        if taken.is_empty()
            || circled.any(|node| held(world).is_gone(*node))
            || !held(world).is_fenced()
        {
            return None;
        }
        let keys = BTreeMap::from([("t".to_owned(), taken.keys().cloned().collect())]);
        let patience = held(world).nodes[at].patience;
        let mesh = Mesh {
            at,
            circle,
            world: Arc::clone(world),
            looked_us: AtomicI64::new(0),
            patience,
        };
        held(world).note(|| format!("{at} checks {:?}", taken.keys()));
        let checking = Box::pin(async move { check_rows(&mesh, &keys, true).await });
        Some(Checker {
            at,
            taken,
            checking,
        })
    }

    /// Goes on a little. At the end what was equal leaves the list, unless it was named again.
    pub fn go_on(&mut self, world: &Shared, tally: &mut Tally) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        let Poll::Ready(rounds) = self.checking.as_mut().poll(&mut context) else {
            return false;
        };
        let Ok(mut rounds) = rounds else {
            // A call has failed: all is looked at again.
            return true;
        };
        let round = rounds.remove("t").unwrap_or_default();
        *tally.entry("rows repaired").or_default() += round.repaired.len() as u64;
        *tally.entry("rows seen to be equal").or_default() += round.equal.len() as u64;
        let mut world = held(world);
        let at = self.at;
        world.note(|| format!("{at} has checked: {round:?}"));
        for rival in &round.conflicting {
            world.name(at, rival, None);
        }
        for (key, named) in &self.taken {
            let suspect = world.nodes[at].suspects.get(key).copied();
            let Some(suspect) = suspect.filter(|_| round.equal.contains(key)) else {
                continue;
            };
            let age = suspect.ordered_us.map(|at_us| world.age(at_us));
            let suspects = &mut world.nodes[at].suspects;
            match queue_outcome(age, round.awaited.contains(key)) {
                QueueOutcome::Goes if suspect.named <= *named => drop(suspects.remove(key)),
                QueueOutcome::OrdersOver => suspects.get_mut(key).unwrap().ordered_us = None,
                QueueOutcome::Goes | QueueOutcome::Stays => {}
            }
        }
        true
    }
}
