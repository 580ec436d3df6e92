//! The functions through which agents use the lease. Their contracts are in `functions/home/lease.sql`.

use super::lease::Phase;
use super::{Home, MESH, SHARED, Term, boot_time_ms, roles, session};
use crate::mesh::scope;
use crate::pg::{self, Call};
use pgrx::{IntoDatum, Uuid, pg_getarg, pg_guard, pg_sys};
use std::cell::Cell;

thread_local! {
    /// The term and time of this session's last answer to a voter. The voter has received it before it calls again, so a
    /// grant that begins then ends before the voter's promise does, however long a call is delayed.
    static ANSWERED: Cell<Option<(Term, u64)>> = const { Cell::new(None) };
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

/// An argument that only the SQL functions for a site's home have. `None` in a call for the home of the mesh.
fn site_argument(call: Call, index: usize) -> Option<pg_sys::Datum> {
    (index < call.arguments().len()).then(|| call.get(index))?
}

fn home_argument(call: Call, index: usize) -> u64 {
    site_argument(call, index).map_or(MESH, |it| it.value() as u64)
}

/// Runs `work` under the lock, with the current time.
fn with_home<T>(number: u64, work: impl FnOnce(&mut Home, u64) -> T) -> T {
    let result = SHARED
        .exclusive()
        .home_mut(number)
        .map(|home| work(home, boot_time_ms()));
    result.unwrap_or_else(|| {
        pgrx::error!(
            "too many sites have had roles since this server started: pgaa-agent node restart"
        )
    })
}

fn voter_id(uuid: Uuid) -> u128 {
    u128::from_be_bytes(*uuid.as_bytes())
}

fn numbers_datum(values: [u64; 3]) -> pg_sys::Datum {
    let values = values.map(u64::cast_signed).to_vec();
    values.into_datum().unwrap_or(pg_sys::Datum::null())
}

/// `pgaa.describe_home(voters, name)` and `pgaa.describe_site_home(voters, name, home, local)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn describe_home(call: Call) -> pg_sys::Datum {
    require_agent();
    // SAFETY: the arguments have these types.
    let (voters, name, local) = unsafe {
        (
            pg_getarg::<Vec<Uuid>>(call.as_ptr(), 0),
            pg_getarg::<String>(call.as_ptr(), 1).unwrap_or_default(),
            site_argument(call, 3).and_then(|_| pg_getarg::<Vec<Uuid>>(call.as_ptr(), 3)),
        )
    };
    let [voters, local]: [Vec<u128>; 2] =
        [voters, local].map(|it| it.into_iter().flatten().map(voter_id).collect());
    with_home(home_argument(call, 2), |home, _| {
        home.lease.set_voters(&voters, &local);
        home.holder.fill(0);
        for (to, from) in home.holder.iter_mut().zip(name.bytes().take(63)) {
            *to = from;
        }
    });
    pg_sys::Datum::null()
}

/// `pgaa.enter_home_phase(term, phase, length_ms)` and `pgaa.enter_site_phase(term, phase, length_ms, home, is_of_site)`
#[pg_guard]
pub extern "C-unwind" fn enter_home_phase(call: Call) -> pg_sys::Datum {
    require_agent();
    let (term, length) = (number_argument(call, 0), number_argument(call, 2));
    let phases = [Phase::Closed, Phase::Prepared, Phase::Open, Phase::Draining];
    let phase = phases
        .into_iter()
        .find(|phase| *phase as u64 == number_argument(call, 1));
    let is_of_site = site_argument(call, 4).is_some_and(|it| it.value() != 0);
    numbers_datum(with_home(
        home_argument(call, 3),
        |Home { lease, .. }, now| {
            if let Some(phase) = phase {
                lease.enter((term, is_of_site), phase, now.saturating_add(length), now);
            }
            [
                lease.term(),
                lease.phase(now) as u64,
                lease.has_majority(now).into(),
            ]
        },
    ))
}

/// `pgaa.renew_home(term, voter, length_ms)` and `pgaa.renew_site_home(term, voter, length_ms, home)`
///
/// # Safety
///
/// The arguments must have the types of the SQL declaration.
#[pg_guard]
pub unsafe extern "C-unwind" fn renew_home(call: Call) -> pg_sys::Datum {
    require_agent();
    let term = Term {
        home: home_argument(call, 3),
        number: number_argument(call, 0),
    };
    // SAFETY: the argument is a UUID.
    let caller = unsafe { pg_getarg::<Uuid>(call.as_ptr(), 1) };
    numbers_datum(with_home(term.home, |Home { lease, .. }, now| {
        let phase = if lease.term() == term.number {
            lease.phase(now)
        } else {
            Phase::Closed
        };
        let is_live = phase != Phase::Closed;
        let before = ANSWERED.replace(is_live.then_some((term, now)));
        let granted = before.filter(|(of, _)| is_live && *of == term).zip(caller);
        let counts = granted.map(|((_, from), caller)| {
            lease.grant(voter_id(caller), from, number_argument(call, 2))
        });
        let outcome = match counts {
            None => 0,
            Some(true) => 1,
            Some(false) => 2,
        };
        [phase as u64, lease.has_majority(now).into(), outcome]
    }))
}

/// `pgaa.allow_jobs(length_ms)`
#[pg_guard]
pub extern "C-unwind" fn allow_jobs(call: Call) -> pg_sys::Datum {
    require_agent();
    let until = boot_time_ms().saturating_add(number_argument(call, 0));
    SHARED.exclusive().jobs_until = until;
    pg_sys::Datum::null()
}

/// `pgaa.lock_home(home)`
#[pg_guard]
pub extern "C-unwind" fn lock_home(call: Call) -> pg_sys::Datum {
    require_agent();
    super::lock_latest_term(home_argument(call, 0), pg_sys::ExclusiveLock);
    pg_sys::Datum::null()
}

/// `pgaa.start_undo_log(home, number, term)`
#[pg_guard]
pub extern "C-unwind" fn start_undo_log(call: Call) -> pg_sys::Datum {
    require_agent();
    let recorded = (number_argument(call, 1), number_argument(call, 2));
    with_home(home_argument(call, 0), |home, _| {
        home.recorded = Some(recorded)
    });
    pg_sys::Datum::null()
}

/// `pgaa.admit_replay(home)`
#[pg_guard]
pub extern "C-unwind" fn admit_replay(call: Call) -> pg_sys::Datum {
    require_agent();
    match home_argument(call, 0) {
        home if roles::has_undo_log(home) => session::admit_agent(home),
        _ => super::runs_jobs(),
    }
    .into()
}
