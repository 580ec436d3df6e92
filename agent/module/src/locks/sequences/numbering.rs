//! How the values of a shared sequence are numbered, and which of them are this node's.

use crate::locks::shared::shared;
use crate::mesh::own_table::KeyedTable;
use crate::pg::{self, sequence::Definition};
use crate::rows::cache::{Cache, forget, get_or_load};
use pgaa_locks::{Block, Index, Need, SequenceId};
use pgrx::pg_guard;
use pgrx::pg_sys::{self, Datum, Oid};
use std::cell::RefCell;

/// A block has at most `SIZE_MAX` values, and its sequence has room for at least `PARTS_MIN` blocks.
const SIZE_MAX: i128 = 1 << 16;
const PARTS_MIN: i128 = 1 << 10;

thread_local! {
    static NUMBERINGS: Cache<Numbering> = RefCell::default();
}

pub fn install() {
    #[pg_guard]
    extern "C-unwind" fn on_invalidation(_argument: Datum, sequence: Oid) {
        // This fails only while the process exits.
        let _ = NUMBERINGS.try_with(|all| forget(all, sequence));
    }
    pg::on_invalidation(on_invalidation);
}

/// A row of `pgaa.shared_sequence`.
#[derive(Clone, Copy)]
pub struct Numbering {
    pub id: SequenceId,
    /// The value with the index 0.
    origin: i64,
    step: i64,
    pub stripe: i64,
    period: i64,
    /// Are the values before the origin this node's?
    owns_earlier: bool,
}

impl Numbering {
    /// `None` unless the nodes take blocks of this sequence.
    pub fn of(sequence: Oid) -> Option<Numbering> {
        let load = || {
            let table = KeyedTable::open(c"shared_sequence", pg_sys::AccessShareLock)?;
            let row = table.find(sequence.to_u32().into())?;
            let number = |column| row.datum(column).map(|it| it.value() as i64);
            Some(Numbering {
                id: number(2)?,
                origin: number(3)?,
                step: number(4)?,
                stripe: number(5)?,
                period: number(6)?,
                owns_earlier: number(7)? != 0,
            })
        };
        crate::locks::may_be_mesh_database().then(|| get_or_load(&NUMBERINGS, sequence, load))?
    }

    /// The nearest indexes at or before, and at or after, a value. They differ if `setval()` has left the value between two steps.
    fn indexes_around(&self, value: i128) -> [Index; 2] {
        let distance = (value - i128::from(self.origin)) * i128::from(self.step.signum());
        let step = i128::from(self.step).abs();
        [distance.div_euclid(step), -(-distance).div_euclid(step)]
            .map(|it| it.clamp(Index::MIN.into(), Index::MAX.into()) as Index)
    }

    /// The first value that is not before this one, and lies on a step.
    pub fn round_up(&self, value: i128) -> i128 {
        i128::from(self.origin) + i128::from(self.indexes_around(value)[1]) * i128::from(self.step)
    }

    /// The value with this index. It may lie beyond the sequence's limits.
    pub fn value_at(&self, index: Index) -> i128 {
        let index = index.checked_rem(self.period).unwrap_or(index);
        i128::from(self.origin) + i128::from(index) * i128::from(self.step)
    }

    /// For a cycling sequence, maps an index into the round that begins with the block.
    fn unroll(&self, index: Index, block: &Block) -> Index {
        let ahead = index
            .saturating_sub(block.first)
            .checked_rem_euclid(self.period);
        ahead.map_or(index, |it| block.first + it)
    }

    /// An application may use the values between two steps, as Hibernate does. So the steps on both sides must be in the block.
    pub fn contains(&self, block: &Block, value: i64) -> bool {
        self.indexes_around(value.into()).into_iter().all(|index| {
            let index = self.unroll(index, block);
            block.next_from(index, self.stripe) == Some(index)
        })
    }

    /// The block's first index that is not before a value. `None` unless the value lies between its ends.
    pub fn next_in(&self, block: &Block, value: i128) -> Option<Index> {
        let index = self.unroll(self.indexes_around(value)[1], block);
        block
            .next_from(index, self.stripe)
            .filter(|_| index >= block.first)
    }

    /// Did the value belong to this node alone before the sequence was shared?
    pub fn is_earlier_own(&self, value: i64) -> bool {
        self.owns_earlier && self.indexes_around(value.into())[1] < 0
    }

    /// Does the sequence cycle? A later round may then give the same values to other nodes.
    pub fn is_cycle(&self) -> bool {
        self.period > 0
    }

    /// Is it in one of this node's recent blocks?
    pub fn is_recent_own(&self, value: i64) -> bool {
        let recent = shared().sequences.at(self.id as u64).recent.with(|it| *it);
        let has = |(id, block): &(SequenceId, Block)| *id == self.id && self.contains(block, value);
        recent.iter().any(has)
    }

    /// The request for the values from this one on.
    pub fn need(&self, value: i128, limits: &Definition) -> Need {
        let count = (i128::from(limits.max) - i128::from(limits.min)) / i128::from(self.step).abs();
        Need {
            sequence: self.id,
            index: self.indexes_around(value)[0].max(0),
            stripe: self.stripe,
            period: self.period,
            size_max: (count / PARTS_MIN).clamp(1, SIZE_MAX) as i64,
        }
    }
}
