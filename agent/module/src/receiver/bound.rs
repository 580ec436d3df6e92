//! Computes how large a spool may get.

use crate::mesh::spool::SEGMENT_BYTES;
use crate::mesh::streams::SPOOLS;
use crate::pg;
use pgrx::{GucContext, GucFlags, GucRegistry, GucSetting};

/// A spool that keeps up needs this much, and recycles it.
const ALWAYS_BYTES: u64 = 3 * SEGMENT_BYTES;

static MAX_MB: GucSetting<i32> = GucSetting::<i32>::new(16 << 10);

pub fn install() {
    let text = c"How much of another node's changes may wait on this node's disk to be applied.";
    GucRegistry::define_int_guc(
        c"pgaa.max_spool_size",
        text,
        c"",
        &MAX_MB,
        16,
        i32::MAX,
        GucContext::Sighup,
        GucFlags::UNIT_MB,
    );
}

/// The limit that applies to a spool of some size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Room {
    #[default]
    Plenty,
    /// It grows only while the worker has nothing to apply: a transaction must arrive whole before it can leave.
    AtBound,
    DiskFull,
}

impl Room {
    pub fn for_spool(bytes: u64) -> Room {
        if bytes <= ALWAYS_BYTES {
            return Room::Plenty;
        }
        Room::of(
            bytes,
            u64::from(MAX_MB.get().unsigned_abs()) << 20,
            pg::disk::free_and_total_space(SPOOLS).unwrap_or((u64::MAX, 0)),
        )
    }

    /// Applying a spool needs about as much space again.
    fn of(bytes: u64, max_bytes: u64, (free, total): (u64, u64)) -> Room {
        if free < pg::disk::reserve_bytes(total) {
            Room::DiskFull
        } else if bytes >= max_bytes.min(free) {
            Room::AtBound
        } else {
            Room::Plenty
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spool_leaves_room_to_apply_it() {
        let room = |bytes, free| Room::of(bytes, 300, (free, 1000));
        assert_eq!(
            [room(299, 500), room(300, 500)],
            [Room::Plenty, Room::AtBound]
        );
        assert_eq!(
            [room(100, 90), room(10, 49)],
            [Room::AtBound, Room::DiskFull]
        );
    }
}
