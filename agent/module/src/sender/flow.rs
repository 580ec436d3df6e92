//! Follows the subscriber's progress, and publishes the limit that it calls for.

use super::costs::{Commit, Costs, Weights};
use super::lag::{Follower, Sample};
use crate::mesh::flow::{self, LOGGED_MAX, Sender, WEIGHTS_MAX, now_us};
use pgrx::{pg_guard, pg_sys};
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;

const PERIOD_US: u64 = 100_000;

#[derive(Default)]
struct Subscriber {
    follower: Follower,
    costs: Costs,
    /// The number of the first logged commit that `costs` hasn't read.
    unread: u64,
    sampled_at_us: u64,
}

thread_local! {
    static SUBSCRIBER: RefCell<Subscriber> = RefCell::default();
}

/// Call it whenever the sender is awake. One that sleeps or has exited renews no limit.
#[pg_guard]
pub extern "C-unwind" fn tick() {
    let now = now_us();
    super::shutdown::check_receiver(now);
    // The variable is gone while the process exits.
    let _ = SUBSCRIBER.try_with(|subscriber| {
        let subscriber = &mut *subscriber.borrow_mut();
        if now >= subscriber.sampled_at_us + PERIOD_US {
            subscriber.sample(now);
            subscriber.sampled_at_us = now;
        }
    });
}

impl Subscriber {
    fn sample(&mut self, now: u64) {
        let shared = flow::shared_state();
        // SAFETY: only this process writes its `WalSnd`.
        let (pid, confirmed, position) = unsafe {
            let confirmed = pg_sys::MyWalSnd.as_ref().map_or(0, |sender| sender.apply);
            (pg_sys::MyProcPid, confirmed, pg_sys::GetXLogInsertRecPtr())
        };
        let Some(own) = shared
            .senders
            .iter()
            .find(|it| it.pid.load(Relaxed).abs() == pid)
        else {
            *self = Subscriber::default();
            return;
        };
        self.follower.is_joining = own.pid.load(Relaxed) < 0;
        let sample = Sample {
            at: now as f64 / 1e6,
            position,
            work: shared.records.load(Relaxed) as f64,
        };
        let max_lag = shared.max_lag_s.load(Relaxed).max(1).into();
        self.charge((now - self.sampled_at_us) as f64 / 1e6, confirmed);
        let weights = self.costs.weights(WEIGHTS_MAX);
        let rate = weights.as_ref().map(|it| it.rate);
        let limit = self.follower.note_applied(sample, confirmed, rate, max_lag);
        if let Some(limit) = limit {
            own.rate.store(limit.rate as u64, Relaxed);
            own.lag_ms.store((limit.lag * 1e3) as u64, Relaxed);
            publish_limit(own, weights);
        }
        let until_us = limit.map_or(0, |limit| (limit.until * 1e6) as u64);
        own.until_us.store(until_us, Relaxed);
        shared.limited_until_us.fetch_max(until_us, Relaxed);
    }

    fn charge(&mut self, elapsed: f64, confirmed: u64) {
        let shared = flow::shared_state();
        let read = |number: u64| {
            let logged = shared.logged_commit(number);
            Commit {
                end: logged.end.load(Relaxed),
                kind: logged.kind.load(Relaxed),
                work: logged.records.load(Relaxed),
            }
        };
        let count = shared.commits.load(Relaxed);
        if self.unread + LOGGED_MAX < count {
            self.unread = count - LOGGED_MAX / 2;
            self.costs.note_gap(read(self.unread).end);
        }
        let mut unread = self.unread..count;
        self.costs
            .note_applied(elapsed, confirmed, unread.by_ref().map(read));
        self.unread = unread.start;
        if !self.follower.is_behind() {
            self.costs.forget();
        }
    }
}

fn publish_limit(own: &Sender, weights: Option<Weights>) {
    let (kinds, others) = weights.map_or((Vec::new(), 1.0), |it| (it.kinds, it.others));
    let kinds = kinds.into_iter().chain(std::iter::repeat((0, others)));
    for (place, (kind, weight)) in own.weights.iter().zip(kinds) {
        place.0.store(kind, Relaxed);
        place.1.store(weight.to_bits(), Relaxed);
    }
    own.default_weight.store(others.to_bits(), Relaxed);
}
