//! Writes and checks single rows as PostgreSQL's own apply worker does, in `worker.c`.

use super::generated::{self, ColumnSet, Generator};
use super::{Relation, Row};
use pgrx::pg_sys::{self, TupleTableSlot};
use std::ptr::null_mut;

/// Spare room after a `ResultRelInfo`, because a minor release of PostgreSQL can enlarge that structure.
///
/// 15.9 did, and so broke the ABI: see <https://go.mail-archive.com/pgsql-hackers@lists.postgresql.org/msg183148.html>.
const SPARE_BYTES: usize = 256;

/// The executor's state for a table, with its indexes open. Dropping it frees the state, as does a rollback.
pub struct Executor<'a> {
    table: &'a Relation,
    state: *mut pg_sys::EState,
    target: *mut pg_sys::ResultRelInfo,
    /// The tuple slots for the old and the new row.
    slots: [*mut TupleTableSlot; 2],
}

impl<'a> Executor<'a> {
    /// The state is a child of the current memory context.
    pub fn new(table: &'a Relation) -> Executor<'a> {
        let size = size_of::<pg_sys::ResultRelInfo>() + SPARE_BYTES;
        // SAFETY: the table is open. All else lives as long as the state.
        unsafe {
            let state = pg_sys::CreateExecutorState();
            let outer = pg_sys::MemoryContextSwitchTo((*state).es_query_cxt);
            let target = pg_sys::palloc0(size).cast();
            pg_sys::InitResultRelInfo(target, table.as_ptr(), 0, null_mut(), 0);
            pg_sys::ExecOpenIndices(target, false);
            let slots = [(); 2].map(|()| {
                pg_sys::table_slot_create(table.as_ptr(), &raw mut (*state).es_tupleTable)
            });
            pg_sys::MemoryContextSwitchTo(outer);
            Executor {
                table,
                state,
                target,
                slots,
            }
        }
    }

    /// Fires none of the table's triggers.
    pub fn skip_triggers(&mut self) {
        // SAFETY: the target is valid.
        unsafe { (*self.target).ri_TrigDesc = null_mut() }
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
        // SAFETY: the set outlives the next write, which is the only one to read it. Each open index has its entry.
        unsafe {
            if (*self.state).es_range_table.is_null() {
                self.add_range_table();
            }
            (*self.target).ri_RangeTableIndex = 1;
            #[cfg(feature = "pg15")]
            let permissions: *mut pg_sys::RangeTblEntry =
                super::list_cells((*self.state).es_range_table)[0]
                    .ptr_value
                    .cast();
            #[cfg(not(feature = "pg15"))]
            let permissions: *mut pg_sys::RTEPermissionInfo =
                super::list_cells((*self.state).es_rteperminfos)[0]
                    .ptr_value
                    .cast();
            (*permissions).updatedCols = columns.0;
            for (_, info) in self.indexes() {
                (*info).ii_CheckedUnchanged = false;
            }
        }
    }

    /// As `create_edata_for_relation()`.
    fn add_range_table(&mut self) {
        // SAFETY: the entry and its lists are in the state's memory.
        unsafe {
            let outer = pg_sys::MemoryContextSwitchTo((*self.state).es_query_cxt);
            let entry: *mut pg_sys::RangeTblEntry =
                pg_sys::palloc0(size_of::<pg_sys::RangeTblEntry>()).cast();
            (*entry).type_ = pg_sys::NodeTag::T_RangeTblEntry;
            (*entry).rtekind = pg_sys::RTEKind::RTE_RELATION;
            ((*entry).relid, (*entry).relkind) = (self.table.oid(), self.table.class().relkind);
            (*entry).rellockmode = pg_sys::AccessShareLock as _;
            #[cfg(not(feature = "pg15"))]
            pg_sys::addRTEPermissionInfo(&raw mut (*self.state).es_rteperminfos, entry);
            (*self.state).es_range_table = pg_sys::lappend(null_mut(), entry.cast());
            pg_sys::MemoryContextSwitchTo(outer);
        }
    }

    /// The own copy of the table's triggers.
    pub fn triggers(&mut self) -> Option<&mut pg_sys::TriggerDesc> {
        // SAFETY: the pointer is null or valid.
        unsafe { (*self.target).ri_TrigDesc.as_mut() }
    }

    /// Inserts, updates or deletes, with the latest snapshot. `old` must be locked. Returns a copy of the row that was stored.
    ///
    /// Call it only once if the table has stored generated columns, because the state keeps the generator.
    pub fn write(
        &mut self,
        old: Option<Row>,
        new: Option<Row>,
        generator: Generator,
    ) -> Option<Row<'a>> {
        // SAFETY: the state is valid, and the caller's promise covers the generator.
        unsafe {
            (*self.state).es_output_cid = pg_sys::GetCurrentCommandId(true);
            generated::substitute_generator(self.state, self.target, generator);
        }
        let [old, new] = [(0, old), (1, new)].map(|(index, row)| Some(self.slot(index, row?)));
        // SAFETY: the snapshot is active until the triggers have fired. The row is copied before that.
        let stored = super::with_latest_snapshot(|| unsafe {
            (*self.state).es_snapshot = pg_sys::GetActiveSnapshot();
            let has_triggers = !(*self.target).ri_TrigDesc.is_null();
            if has_triggers {
                pg_sys::AfterTriggerBeginQuery();
            }
            self.modify(old, new);
            // A replica trigger may have skipped the row.
            let stored = new
                .filter(|slot| (**slot).tts_tid.ip_posid != 0)
                .map(|slot| {
                    let stored = pg_sys::ExecFetchSlotHeapTuple(slot, false, null_mut());
                    let tuple = pg_sys::heap_copytuple(stored);
                    (*tuple).t_self = (*slot).tts_tid;
                    Row::new(self.table, tuple)
                });
            if has_triggers {
                pg_sys::AfterTriggerEndQuery(self.state);
            }
            stored
        });
        self.end_row();
        stored
    }

    /// Inserts into a materialized view that is a heap. Logical decoding skips the row, as it skips those of a refresh.
    pub fn insert_into_view(&mut self, row: Row) {
        let (slot, options) = (
            self.slot(1, row),
            pg_sys::TABLE_INSERT_NO_LOGICAL.cast_signed(),
        );
        // SAFETY: the slot holds a row of the view, and the state has its indexes open.
        unsafe {
            let stored = pg_sys::ExecFetchSlotHeapTuple(slot, true, null_mut());
            let command = pg_sys::GetCurrentCommandId(true);
            pg_sys::heap_insert(self.table.as_ptr(), stored, command, options, null_mut());
            (*slot).tts_tid = (*stored).t_self;
            pg_sys::ExecInsertIndexTuples(
                self.target,
                slot,
                self.state,
                false,
                false,
                null_mut(),
                null_mut(),
                #[cfg(not(feature = "pg15"))]
                false,
            );
        }
        self.end_row();
    }

    /// Does the row satisfy the table's partition constraint?
    pub fn fits_partition(self, row: Row) -> bool {
        // SAFETY: the slot and the compiled constraint end with the state.
        unsafe { pg_sys::ExecPartitionCheck(self.target, self.slot(1, row), self.state, false) }
    }

    /// The first of these unique indexes or exclusion constraints in which the row would meet another one than `own`, and
    /// that one's place. This is the check of `INSERT ... ON CONFLICT`, which waits for concurrent writers.
    pub fn find_conflicting(
        &mut self,
        row: Row,
        own: Option<Row>,
        indexes: &[pg_sys::Oid],
    ) -> Option<(pg_sys::Oid, (u32, u16))> {
        let slot = self.slot(1, row);
        let conflicting_in = |index: &pg_sys::Oid| {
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
            let tuple_id = (!is_free).then(|| pgrx::itemptr::item_pointer_get_both(other))?;
            (Some(tuple_id) != own.map(Row::tuple_id)).then_some((*index, tuple_id))
        };
        let mut searched = indexes.iter().filter(|index| self.prepare_search(**index));
        let found = super::with_latest_snapshot(|| searched.find_map(conflicting_in));
        self.end_row();
        found
    }

    /// Returns false if a write adds no entry to this index. `REINDEX` and `DROP INDEX` with `CONCURRENTLY` retire one at any time.
    fn prepare_search(&self, oid: pg_sys::Oid) -> bool {
        // SAFETY: both are valid. The operators are allocated in the state's memory, as by `ExecOpenIndices()`.
        unsafe {
            let found = self.indexes().find(|(index, _)| (**index).rd_id == oid);
            let Some((index, info)) = found.filter(|(_, info)| (**info).ii_ReadyForInserts) else {
                return false;
            };
            if (*info).ii_ExclusionOps.is_null() && (*info).ii_UniqueOps.is_null() {
                let outer = pg_sys::MemoryContextSwitchTo((*self.state).es_query_cxt);
                pg_sys::BuildSpeculativeIndexInfo(index, info);
                pg_sys::MemoryContextSwitchTo(outer);
            }
            true
        }
    }

    fn indexes(&self) -> impl Iterator<Item = (pg_sys::Relation, *mut pg_sys::IndexInfo)> {
        let target = self.target;
        // SAFETY: both arrays have an entry for each open index.
        unsafe {
            (0..(*target).ri_NumIndices as usize).map(move |number| {
                let index = *(*target).ri_IndexRelationDescs.add(number);
                (index, *(*target).ri_IndexRelationInfo.add(number))
            })
        }
    }

    /// Puts a copy of the row into the slot for old rows (0) or new ones (1).
    fn slot(&self, index: usize, row: Row) -> *mut TupleTableSlot {
        if row.table().oid() != self.table.oid() {
            pgrx::error!("the row belongs to another table");
        }
        let slot = self.slots[index];
        // SAFETY: the row is one of this table.
        unsafe {
            pg_sys::ExecForceStoreHeapTuple(row.tuple(), slot, false);
            (*slot).tts_tid = (*row.tuple()).t_self;
        }
        slot
    }

    /// # Safety
    ///
    /// The slots must be this state's.
    unsafe fn modify(&self, old: Option<*mut TupleTableSlot>, new: Option<*mut TupleTableSlot>) {
        let Executor { state, target, .. } = *self;
        let recheck = &mut pg_sys::EPQState::default();
        // SAFETY: the caller's promise. A locked row needs no recheck, so that state stays unused.
        unsafe {
            match (old, new) {
                (Some(old), Some(new)) => {
                    pg_sys::ExecSimpleRelationUpdate(target, state, recheck, old, new)
                }
                (Some(old), None) => {
                    allow_delete((*target).ri_RelationDesc);
                    pg_sys::ExecSimpleRelationDelete(target, state, recheck, old)
                }
                (None, Some(new)) => pg_sys::ExecSimpleRelationInsert(target, state, new),
                (None, None) => {}
            }
        }
    }

    /// Forgets the updated columns, and frees what the table's expressions have computed.
    fn end_row(&mut self) {
        // SAFETY: the pointer is null or valid, and nothing refers to that memory any more.
        unsafe {
            (*self.target).ri_RangeTableIndex = 0;
            if let Some(context) = (*self.state).es_per_tuple_exprcontext.as_ref() {
                pg_sys::MemoryContextReset(context.ecxt_per_tuple_memory);
            }
        }
    }
}

/// PostgreSQL refuses to delete from a published table without a replica identity. But the mesh must be able to undo an insert there.
///
/// # Safety
///
/// The table must be open.
unsafe fn allow_delete(table: pg_sys::Relation) {
    // SAFETY: the caller's promise. The first call fills this process's cached copy, unless the table can't be published.
    unsafe {
        pg_sys::RelationBuildPublicationDesc(table, &mut pg_sys::PublicationDesc::default());
        if let Some(cached) = (*table).rd_pubdesc.as_mut() {
            cached.pubactions.pubdelete = false;
        }
    }
}

impl Drop for Executor<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        // SAFETY: nothing uses the state afterwards.
        unsafe {
            pg_sys::ExecCloseIndices(self.target);
            pg_sys::ExecCloseResultRelations(self.state);
            pg_sys::ExecResetTupleTable((*self.state).es_tupleTable, false);
            pg_sys::FreeExecutorState(self.state);
        }
    }
}
