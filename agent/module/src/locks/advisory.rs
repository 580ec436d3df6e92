//! Advisory locks. Each request asks all nodes, which find the holders in their own lock tables. So a grant ends as soon as the session
//! has the lock in this server, and the lock lasts for as long as it does there.

use super::acquire::{self, Lock};
use super::names::Kind;
use super::shared::own_slot;
use super::transaction;
use crate::pg::{self, lock_queue};
use pgaa_locks::Mode;
use pgrx::pg_sys::{self, LOCKTAG, LockWaitPolicy, XactEvent};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;

/// The last three fields of a lock's tag.
pub type Key = [u32; 3];

#[derive(Clone, Copy)]
#[repr(C)]
pub struct Advisory {
    pub key: Key,
    pub is_shared: bool,
    pub waits: bool,
    pub outlasts_transaction: bool,
}

thread_local! {
    /// The locks that may outlast this session's transaction.
    static KEPT: RefCell<BTreeSet<Key>> = const { RefCell::new(BTreeSet::new()) };
}

pub fn install() {
    pg::on_transaction(|event| {
        // This fails only while the process exits.
        _ = KEPT.try_with(|kept| {
            let mut kept = kept.borrow_mut();
            if !kept.is_empty()
                && [XactEvent::XACT_EVENT_COMMIT, XactEvent::XACT_EVENT_ABORT].contains(&event)
            {
                kept.retain(|key| is_held(*key, true));
                if kept.is_empty() {
                    own_slot().advisory_pid.store(0, SeqCst);
                }
            }
        });
    });
}

pub fn tag_of([high, low, count]: Key) -> LOCKTAG {
    LOCKTAG {
        locktag_field1: pg::database_oid().into(),
        locktag_field2: high,
        locktag_field3: low,
        locktag_field4: count as u16,
        locktag_type: pg_sys::LockTagType::LOCKTAG_ADVISORY as u8,
        locktag_lockmethodid: pg_sys::USER_LOCKMETHOD as u8,
    }
}

pub fn encode(key: Key) -> Vec<u8> {
    [&[1][..], &key.map(u32::to_le_bytes).concat()].concat()
}

fn is_held(key: Key, may_be_shared: bool) -> bool {
    lock_queue::is_held(&tag_of(key), pg_sys::ExclusiveLock)
        || may_be_shared && lock_queue::is_held(&tag_of(key), pg_sys::ShareLock)
}

/// Call it before the session takes the lock in this server, and [`leave`] afterwards. Returns `None` if the other nodes need not be asked,
/// and otherwise whether they have granted the lock.
pub fn enter(lock: &Advisory) -> Option<bool> {
    acquire::takes_locks().then_some(())?;
    if lock.outlasts_transaction {
        KEPT.with_borrow_mut(|kept| kept.insert(lock.key));
        own_slot()
            .advisory_pid
            .store(std::process::id().cast_signed(), SeqCst);
    }
    let wanted = || Lock {
        name: Kind::Advisory
            .in_table(pg_sys::InvalidOid)
            .name(vec![encode(lock.key)]),
        mode: if lock.is_shared {
            Mode::Share
        } else {
            Mode::Update
        },
        author: None,
    };
    let policy = if lock.waits {
        LockWaitPolicy::LockWaitBlock
    } else {
        LockWaitPolicy::LockWaitSkip
    };
    (!is_held(lock.key, lock.is_shared)).then(|| {
        transaction::keep_last_grant();
        acquire::take_all(&[wanted()], policy, 1)
    })
}

pub fn leave() {
    acquire::leave();
    transaction::release_last_grant();
}
