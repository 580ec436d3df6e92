//! Follows the subscriber's progress, and publishes the limit that it calls for.

use super::lag::{Follower, Sample};
use crate::mesh::flow::{self, now_us};
use pgrx::{pg_guard, pg_sys};
use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;

const PERIOD_US: u64 = 100_000;

thread_local! {
    /// With the time of its next sample.
    static FOLLOWER: RefCell<(Follower, u64)> = RefCell::default();
}

/// Call it whenever the sender is awake. One that sleeps or has exited renews no limit.
#[pg_guard]
pub extern "C-unwind" fn tick() {
    let now = now_us();
    super::shutdown::check(now);
    // The variable is gone while the process exits.
    let _ = FOLLOWER.try_with(|state| {
        let (follower, due) = &mut *state.borrow_mut();
        if now >= *due {
            *due = now + PERIOD_US;
            sample(follower, now);
        }
    });
}

fn sample(follower: &mut Follower, now: u64) {
    let shared = flow::shared();
    // SAFETY: only this process writes its `WalSnd`.
    let (pid, confirmed, position) = unsafe {
        let confirmed = pg_sys::MyWalSnd.as_ref().map_or(0, |sender| sender.apply);
        (pg_sys::MyProcPid, confirmed, pg_sys::GetXLogInsertRecPtr())
    };
    let Some(own) = shared.senders.iter().find(|it| it.pid.load(Relaxed) == pid) else {
        *follower = Follower::default();
        return;
    };
    let sample = Sample {
        at: now as f64 / 1e6,
        position,
        work: shared.records.load(Relaxed) as f64,
    };
    let limit = follower.note(
        sample,
        confirmed,
        shared.max_lag_s.load(Relaxed).max(1).into(),
    );
    if let Some(limit) = limit {
        own.rate.store(limit.rate as u64, Relaxed);
        own.lag_ms.store((limit.lag * 1e3) as u64, Relaxed);
    }
    let until_us = limit.map_or(0, |limit| (limit.until * 1e6) as u64);
    own.until_us.store(until_us, Relaxed);
    shared.limited_until_us.fetch_max(until_us, Relaxed);
}
