//! Writes and checks single rows as PostgreSQL's own apply worker does, in `worker.c`.

use super::generated::{self, ColumnSet, Generator};
use super::{Relation, Row};
use pgrx::pg_sys::{self, TupleTableSlot};
use std::ptr::null_mut;

/// A minor release of PostgreSQL can enlarge `ResultRelInfo`, as 15.9 did.
const SPARE_BYTES: usize = 256;

/// The executor's state for one operation on a table, which consumes it. After an error the rollback frees it.
#[must_use]
pub struct Executor<'a> {
    table: &'a Relation,
    state: *mut pg_sys::EState,
    target: *mut pg_sys::ResultRelInfo,
}

impl<'a> Executor<'a> {
    pub fn new(table: &'a Relation) -> Executor<'a> {
        let size = size_of::<pg_sys::ResultRelInfo>() + SPARE_BYTES;
        // SAFETY: the table is open. The target lives as long as the state.
        let (state, target) = unsafe {
            let state = pg_sys::CreateExecutorState();
            let target = pg_sys::MemoryContextAllocZero((*state).es_query_cxt, size).cast();
            pg_sys::InitResultRelInfo(target, table.as_ptr(), 0, null_mut(), 0);
            (state, target)
        };
        Executor {
            table,
            state,
            target,
        }
    }

    /// Lets a row pass all `CHECK` constraints.
    pub fn skip_checks(&mut self) {
        let size = size_of::<usize>() * self.table.checks().len();
        // SAFETY: PostgreSQL takes these for the compiled checks, and one that is null passes.
        unsafe {
            #[cfg(not(feature = "pg18"))]
            let checks = &mut (*self.target).ri_ConstraintExprs;
            #[cfg(feature = "pg18")]
            let checks = &mut (*self.target).ri_CheckConstraintExprs;
            *checks = pg_sys::MemoryContextAllocZero((*self.state).es_query_cxt, size).cast();
        }
    }

    /// Names the columns that an update changes. They decide which `UPDATE OF` triggers fire, how those lock the row, and
    /// which indexes remove old versions before they split a page.
    pub fn set_updated(&mut self, columns: ColumnSet) {
        // SAFETY: as create_edata_for_relation(). The entry is in the caller's memory context, which outlives the state.
        unsafe {
            let entry: *mut pg_sys::RangeTblEntry =
                pg_sys::palloc0(size_of::<pg_sys::RangeTblEntry>()).cast();
            (*entry).type_ = pg_sys::NodeTag::T_RangeTblEntry;
            (*entry).rtekind = pg_sys::RTEKind::RTE_RELATION;
            ((*entry).relid, (*entry).relkind) = (self.table.oid(), self.table.class().relkind);
            (*entry).rellockmode = pg_sys::AccessShareLock as _;
            #[cfg(feature = "pg15")]
            let permissions = entry;
            #[cfg(not(feature = "pg15"))]
            let permissions =
                pg_sys::addRTEPermissionInfo(&raw mut (*self.state).es_rteperminfos, entry);
            (*permissions).updatedCols = columns.0;
            (*self.state).es_range_table = pg_sys::lappend(null_mut(), entry.cast());
            (*self.target).ri_RangeTableIndex = 1;
        }
    }

    /// This operation's own copy of the table's triggers.
    pub fn triggers(&mut self) -> Option<&mut pg_sys::TriggerDesc> {
        // SAFETY: the pointer is null or valid.
        unsafe { (*self.target).ri_TrigDesc.as_mut() }
    }

    /// Inserts, updates or deletes, with the latest snapshot. `old` must be locked. Returns a copy of the row that was stored.
    pub fn write(
        self,
        old: Option<Row>,
        new: Option<Row>,
        generator: Generator,
    ) -> Option<Row<'a>> {
        // SAFETY: the state is valid, and ends in this call.
        unsafe {
            (*self.state).es_output_cid = pg_sys::GetCurrentCommandId(true);
            generated::substitute(self.state, self.target, generator);
        }
        let [old, new] = [old, new].map(|row| {
            let (slot, tuple) = (self.slot(row?), row?.tuple());
            // SAFETY: both are valid.
            unsafe { (*slot).tts_tid = (*tuple).t_self };
            Some(slot)
        });
        // SAFETY: the snapshot is active until the state is freed. The row is copied before that.
        super::with_latest_snapshot(|| unsafe {
            (*self.state).es_snapshot = pg_sys::GetActiveSnapshot();
            self.modify(old, new);
            // A replica trigger may have skipped the row.
            let stored = new
                .filter(|slot| (**slot).tts_tid.ip_posid != 0)
                .map(|slot| {
                    let tuple = pg_sys::heap_copytuple(pg_sys::ExecFetchSlotHeapTuple(
                        slot,
                        false,
                        null_mut(),
                    ));
                    (*tuple).t_self = (*slot).tts_tid;
                    Row::new(self.table, tuple)
                });
            self.finish();
            stored
        })
    }

    /// Does the row satisfy the table's partition constraint?
    pub fn fits_partition(self, row: Row) -> bool {
        // SAFETY: the slot and the compiled constraint end with the state.
        unsafe {
            let fits = pg_sys::ExecPartitionCheck(self.target, self.slot(row), self.state, false);
            pg_sys::ExecResetTupleTable((*self.state).es_tupleTable, true);
            pg_sys::FreeExecutorState(self.state);
            fits
        }
    }

    /// The first of these unique indexes or exclusion constraints in which the row would meet another one than `own`, and
    /// that one's place. This is the check of `INSERT ... ON CONFLICT`, which waits for concurrent writers.
    pub fn find_rival(
        self,
        row: Row,
        own: Option<Row>,
        indexes: &[pg_sys::Oid],
    ) -> Option<(pg_sys::Oid, (u32, u16))> {
        let slot = self.slot(row);
        let rival_in = |index: &pg_sys::Oid| {
            let mut other = pg_sys::ItemPointerData::default();
            // SAFETY: the slot holds a row of the table. PostgreSQL raises an error for an index that it can't use.
            let is_free = unsafe {
                pg_sys::ExecCheckIndexConstraints(
                    self.target,
                    slot,
                    self.state,
                    &mut other,
                    #[cfg(feature = "pg18")]
                    &mut pg_sys::ItemPointerData::default(),
                    pg_sys::lappend_oid(null_mut(), *index),
                )
            };
            let place = (!is_free).then(|| pgrx::itemptr::item_pointer_get_both(other))?;
            (Some(place) != own.map(Row::place)).then_some((*index, place))
        };
        // SAFETY: the state is freed at the end, and nothing uses it afterwards.
        unsafe {
            pg_sys::ExecOpenIndices(self.target, true);
            let found = super::with_latest_snapshot(|| {
                indexes
                    .iter()
                    .filter(|index| self.maintains(**index))
                    .find_map(rival_in)
            });
            pg_sys::ExecCloseIndices(self.target);
            pg_sys::ExecResetTupleTable((*self.state).es_tupleTable, true);
            pg_sys::FreeExecutorState(self.state);
            found
        }
    }

    /// Does a write add an entry to this index? `REINDEX` and `DROP INDEX` with `CONCURRENTLY` retire one at any time.
    fn maintains(&self, index: pg_sys::Oid) -> bool {
        // SAFETY: both arrays have an entry for each open index.
        unsafe {
            let target = &*self.target;
            (0..target.ri_NumIndices as usize).any(|number| {
                (**target.ri_IndexRelationDescs.add(number)).rd_id == index
                    && (**target.ri_IndexRelationInfo.add(number)).ii_ReadyForInserts
            })
        }
    }

    fn slot(&self, row: Row) -> *mut TupleTableSlot {
        if row.table().oid() != self.table.oid() {
            pgrx::error!("the row belongs to another table");
        }
        // SAFETY: the row is one of this table. The slot ends with the state.
        unsafe {
            let slot = pg_sys::table_slot_create(
                self.table.as_ptr(),
                &raw mut (*self.state).es_tupleTable,
            );
            pg_sys::ExecForceStoreHeapTuple(row.tuple(), slot, false);
            slot
        }
    }

    /// # Safety
    ///
    /// The slots must be this state's. Call it once, and [`Self::finish`] afterwards.
    unsafe fn modify(&self, old: Option<*mut TupleTableSlot>, new: Option<*mut TupleTableSlot>) {
        let Executor { state, target, .. } = *self;
        let recheck = &mut pg_sys::EPQState::default();
        // SAFETY: the caller's promise. A locked row needs no recheck, so that state stays unused.
        unsafe {
            pg_sys::AfterTriggerBeginQuery();
            pg_sys::ExecOpenIndices(target, false);
            match (old, new) {
                (Some(old), Some(new)) => {
                    pg_sys::ExecSimpleRelationUpdate(target, state, recheck, old, new)
                }
                (Some(old), None) => pg_sys::ExecSimpleRelationDelete(target, state, recheck, old),
                (None, Some(new)) => pg_sys::ExecSimpleRelationInsert(target, state, new),
                (None, None) => {}
            }
        }
    }

    /// Fires the `AFTER` triggers of a modification, and frees the state.
    fn finish(self) {
        // SAFETY: nothing uses the state afterwards.
        unsafe {
            pg_sys::ExecCloseIndices(self.target);
            pg_sys::AfterTriggerEndQuery(self.state);
            pg_sys::ExecCloseResultRelations(self.state);
            pg_sys::ExecResetTupleTable((*self.state).es_tupleTable, false);
            pg_sys::FreeExecutorState(self.state);
        }
    }
}
