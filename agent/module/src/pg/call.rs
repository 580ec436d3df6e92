//! Calls of SQL functions and triggers.

use super::generated::ColumnSet;
use super::{Relation, Row};
use pgrx::pg_sys::{self, Datum, FunctionCallInfo, NullableDatum, Oid};
use std::ffi::{CStr, CString};
use std::marker::PhantomData;

/// A call in progress. PostgreSQL passes it to a function in place of a `FunctionCallInfo`.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Call<'a>(FunctionCallInfo, PhantomData<&'a ()>);

/// The arguments of a row trigger.
pub struct RowTrigger<'a> {
    pub table: &'a Relation,
    /// The row that is inserted or deleted, or the old row of an update.
    pub row: Row<'a>,
    /// The new row of an update.
    pub new: Option<Row<'a>>,
    /// The columns that an update sets, and the generated ones that it will compute.
    pub updated: ColumnSet,
    pub is_internal: bool,
}

impl<'a> Call<'a> {
    pub fn as_ptr(self) -> FunctionCallInfo {
        self.0
    }

    pub fn arguments(self) -> &'a [NullableDatum] {
        // SAFETY: a call has room for its arguments.
        unsafe { (*self.0).args.as_slice((*self.0).nargs as usize) }
    }

    /// An argument of a strict function.
    pub fn value(self, index: usize) -> Datum {
        self.arguments()[index].value
    }

    /// An argument that may be null.
    pub fn get(self, index: usize) -> Option<Datum> {
        (!self.arguments()[index].isnull).then(|| self.value(index))
    }

    pub fn oid(self, index: usize) -> Option<Oid> {
        self.get(index).map(|oid| (oid.value() as u32).into())
    }

    /// An argument of a strict function. Raises an error unless it is declared with this type.
    fn typed_value(self, index: usize, wanted: Oid) -> Datum {
        let (mut types, mut count) = (std::ptr::null_mut(), 0);
        // SAFETY: the function returns an array of so many types.
        let types = unsafe {
            pg_sys::get_func_signature((*(*self.0).flinfo).fn_oid, &mut types, &mut count);
            std::slice::from_raw_parts(types, count as usize)
        };
        if types.get(index) != Some(&wanted) {
            pgrx::error!("a function of the schema pgaa has an unknown signature");
        }
        self.value(index)
    }

    /// A `text` argument of a strict function.
    pub fn text(self, index: usize) -> &'a CStr {
        // SAFETY: it has this type.
        unsafe { super::c_string(self.typed_value(index, pg_sys::TEXTOID)) }
    }

    /// A `text[]` argument of a strict function.
    pub fn texts(self, index: usize) -> Vec<Option<CString>> {
        let array = self.typed_value(index, pg_sys::TEXTARRAYOID);
        // SAFETY: it has this type.
        let texts = unsafe { super::text_array_elements(Some(array)) }.into_iter();
        texts.map(|text| CString::new(text?).ok()).collect()
    }

    /// The value to return. `None` makes the result null.
    pub fn result(self, value: Option<Datum>) -> Datum {
        // SAFETY: the call is in progress.
        unsafe { (*self.0).isnull = value.is_none() };
        value.unwrap_or(Datum::null())
    }

    /// Raises an error unless a row trigger has made the call.
    pub fn row_trigger(self) -> RowTrigger<'a> {
        // SAFETY: the kind of the context is checked before it is read.
        let data = unsafe {
            pg_sys::CALLED_AS_TRIGGER!(self.0)
                .then(|| &*(*self.0).context.cast::<pg_sys::TriggerData>())
        };
        let Some(data) = data.filter(|data| !data.tg_trigtuple.is_null()) else {
            pgrx::error!("this function must be called by a row trigger");
        };
        let is_update = pg_sys::TRIGGER_FIRED_BY_UPDATE!(data.tg_event);
        // SAFETY: the trigger, the table and its rows stay valid until the call returns.
        unsafe {
            let table = Relation::from_ptr(data.tg_relation);
            RowTrigger {
                table,
                row: Row::new(table, data.tg_trigtuple),
                new: is_update.then(|| Row::new(table, data.tg_newtuple)),
                updated: ColumnSet(data.tg_updatedcols.cast_mut()),
                is_internal: (*data.tg_trigger).tgisinternal,
            }
        }
    }
}

/// Prepares a call in the current memory context. The caller sets its arguments.
pub fn new_call(function: Oid, argument_count: usize) -> FunctionCallInfo {
    let size =
        size_of::<pg_sys::FunctionCallInfoBaseData>() + argument_count * size_of::<NullableDatum>();
    // SAFETY: zeros are valid for all fields. PostgreSQL raises an error for an unknown function.
    unsafe {
        let call: FunctionCallInfo = pg_sys::palloc0(size).cast();
        (*call).flinfo = pg_sys::palloc0(size_of::<pg_sys::FmgrInfo>()).cast();
        pg_sys::fmgr_info(function, (*call).flinfo);
        (*call).nargs = argument_count as i16;
        call
    }
}
