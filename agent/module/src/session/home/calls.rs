//! The functions through which agents use the lease. Their contracts are in `functions/home/lease.sql`.

use super::lease::Phase;
use super::{SHARED, boot_time_ms};
use crate::mesh::scope;
use crate::pg::{self, Call};
use pgrx::{IntoDatum, Uuid, pg_getarg, pg_guard, pg_sys};
use std::cell::Cell;

thread_local! {
    /// The term and time of this session's last answer to a voter. The voter has received it before it calls again, so a
    /// grant that begins then ends before the voter's promise does, however long a call is delayed.
    static ANSWERED: Cell<Option<(u64, u64)>> = const { Cell::new(None) };
}

fn require_agent() {
    if !scope::is_mesh_process() || !pg::runs_as_superuser() {
        pgrx::error!("only pgaa-agent can use the lease of the home");
    }
}

fn number_argument(call: Call, index: usize) -> u64 {
    let given = call.get(index).map_or(0, |it| it.value() as i64);
    given.max(0).unsigned_abs()
}

fn voter_id(uuid: Uuid) -> u128 {
    u128::from_be_bytes(*uuid.as_bytes())
}

fn numbers_datum(values: [u64; 3]) -> pg_sys::Datum {
    let values = values.map(u64::cast_signed).to_vec();
    values.into_datum().unwrap_or(pg_sys::Datum::null())
}

/// `pgaa.describe_home(voters, name)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn describe_home(call: Call) -> pg_sys::Datum {
    require_agent();
    // SAFETY: the arguments have these types.
    let (voters, name) = unsafe {
        (
            pg_getarg::<Vec<Uuid>>(call.as_ptr(), 0),
            pg_getarg::<String>(call.as_ptr(), 1),
        )
    };
    let voters: Vec<u128> = voters.into_iter().flatten().map(voter_id).collect();
    let mut shared = SHARED.exclusive();
    shared.lease.set_voters(&voters);
    shared.home.fill(0);
    let name = name.unwrap_or_default();
    for (to, from) in shared.home.iter_mut().zip(name.bytes().take(63)) {
        *to = from;
    }
    pg_sys::Datum::null()
}

/// `pgaa.enter_home_phase(term, phase, length_ms)`
#[pg_guard]
pub extern "C-unwind" fn enter_home_phase(call: Call) -> pg_sys::Datum {
    require_agent();
    let (term, length) = (number_argument(call, 0), number_argument(call, 2));
    let phases = [Phase::Closed, Phase::Prepared, Phase::Open, Phase::Draining];
    let phase = phases
        .into_iter()
        .find(|phase| *phase as u64 == number_argument(call, 1));
    let mut shared = SHARED.exclusive();
    let (lease, now) = (&mut shared.lease, boot_time_ms());
    if let Some(phase) = phase {
        lease.enter(term, phase, now.saturating_add(length), now);
    }
    let state = [
        lease.term(),
        lease.phase(now) as u64,
        lease.has_majority(now).into(),
    ];
    drop(shared);
    numbers_datum(state)
}

/// `pgaa.renew_home(term, voter, length_ms)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn renew_home(call: Call) -> pg_sys::Datum {
    require_agent();
    let (term, length) = (number_argument(call, 0), number_argument(call, 2));
    // SAFETY: the argument is a UUID.
    let caller = unsafe { pg_getarg::<Uuid>(call.as_ptr(), 1) };
    let mut shared = SHARED.exclusive();
    let (lease, now) = (&mut shared.lease, boot_time_ms());
    let phase = if lease.term() == term {
        lease.phase(now)
    } else {
        Phase::Closed
    };
    let is_live = phase != Phase::Closed;
    let before = ANSWERED.replace(is_live.then_some((term, now)));
    let granted = before.filter(|(of, _)| is_live && *of == term).zip(caller);
    if let Some(((_, from), caller)) = granted {
        lease.grant(voter_id(caller), from, length);
    }
    let state = [
        phase as u64,
        lease.has_majority(now).into(),
        granted.is_some().into(),
    ];
    drop(shared);
    numbers_datum(state)
}

/// `pgaa.allow_jobs(length_ms)`
#[pg_guard]
pub extern "C-unwind" fn allow_jobs(call: Call) -> pg_sys::Datum {
    require_agent();
    let until = boot_time_ms().saturating_add(number_argument(call, 0));
    SHARED.exclusive().jobs_until = until;
    pg_sys::Datum::null()
}
