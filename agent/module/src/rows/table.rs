//! An open table, and the conversion of its rows from and to text.

use super::cache::{COLUMNS, get_or_load};
use super::message::RowText;
use super::shape;
use crate::mesh::own_table;
use crate::pg::{self, Executor, Relation, Row};
use pgrx::{IntoDatum, pg_sys};
use std::ffi::{CStr, CString};
use std::ptr::null_mut;
use std::rc::Rc;

/// An open table with its stored columns.
pub struct Table<'t> {
    pub relation: &'t Relation,
    /// The columns, without the dropped ones.
    columns: Rc<[Column]>,
}

pub struct Column {
    pub number: i16,
    pub name: CString,
    pub type_oid: pg_sys::Oid,
    /// Differs from that for a domain.
    pub declared_type: pg_sys::Oid,
    pub modifier: i32,
    /// As `pg_attribute.attlen`; `None` for a type that is passed by value.
    length: Option<i16>,
    pub is_generated: bool,
    /// The columns that a stored generated one reads; `None` for all others.
    pub inputs: Option<Vec<i16>>,
    output: pg_sys::Oid,
    /// The function, and its second argument.
    input: (pg_sys::Oid, pg_sys::Oid),
}

/// Values of some columns.
pub type Values<'a> = Vec<(&'a Column, Option<pg_sys::Datum>)>;

/// `None` also if the column isn't among them.
pub fn value_in(values: &Values<'_>, column: &Column) -> Option<pg_sys::Datum> {
    values.iter().find(|(it, _)| it.number == column.number)?.1
}

impl<'t> Table<'t> {
    /// # Safety
    ///
    /// The relation must be a heap, and all rows and values given to the result must be its own.
    pub unsafe fn new(relation: &'t Relation) -> Table<'t> {
        let read = || {
            let all = relation.columns();
            Some(
                all.iter()
                    .filter(|one| !one.attisdropped)
                    .map(|one| Column::new(relation, one))
                    .collect(),
            )
        };
        Table {
            relation,
            columns: get_or_load(&COLUMNS, relation.oid(), read).unwrap_or_default(),
        }
    }

    pub fn oid(&self) -> pg_sys::Oid {
        self.relation.oid()
    }

    /// The columns, without the virtual ones.
    pub fn columns(&self) -> impl Iterator<Item = &Column> {
        self.columns
            .iter()
            .filter(|column| !column.is_generated || column.inputs.is_some())
    }

    /// Is it generated, and no part of the key? Such a value identifies no row, and can be computed if it is missing.
    pub fn is_derived(&self, column: &Column) -> bool {
        column.is_generated && !shape::key_numbers(self.relation).contains(&column.number)
    }

    /// The columns, without the derived ones.
    pub fn base_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns().filter(|column| !self.is_derived(column))
    }

    /// The values of a row's base columns.
    pub fn values(&self, row: Row) -> Values<'_> {
        self.base_columns()
            .map(|column| (column, row.datum(column.number)))
            .collect()
    }

    pub fn print(&self, row: Row) -> RowText {
        self.base_columns()
            .map(|column| (column.name.clone(), column.text_in(row)))
            .collect()
    }

    /// Leaves out the columns that the table doesn't have.
    pub fn parse(&self, row: &RowText) -> Values<'_> {
        let one = |(index, (name, text)): (usize, &(CString, Option<CString>))| {
            // Nodes normally have their columns in the same order.
            let mut candidates = self.columns.iter().skip(index).chain(self.columns.iter());
            let column = candidates.find(|column| column.name == *name)?;
            Some((column, text.as_deref().map(|text| column.parse(text))))
        };
        row.iter().enumerate().filter_map(one).collect()
    }

    /// Raises an error for such a column.
    pub fn parse_all(&self, row: &RowText) -> Values<'_> {
        let values = self.parse(row);
        let is_unknown = |name: &CString| self.columns.iter().all(|column| column.name != *name);
        if values.len() < row.len()
            && let Some((name, _)) = row.iter().find(|(name, _)| is_unknown(name))
        {
            pgrx::ereport!(
                ERROR,
                pgrx::PgSqlErrorCode::ERRCODE_UNDEFINED_COLUMN,
                format!("its table has no column {} here", name.to_string_lossy())
            );
        }
        values
    }

    /// Raises an error if a value violates its domain.
    pub fn check_domains(&self, values: &Values<'_>) {
        for (column, value) in values
            .iter()
            .filter(|(it, _)| it.declared_type != it.type_oid)
        {
            let (datum, domain) = (value.unwrap_or(0.into()), column.declared_type);
            // SAFETY: the value has the domain's base type.
            unsafe { pg_sys::domain_check(datum, value.is_none(), domain, null_mut(), null_mut()) };
        }
    }

    /// Adds the defaults of the other columns.
    pub fn with_defaults<'a>(&'a self, mut values: Values<'a>) -> Values<'a> {
        if values.len() == self.columns.len() {
            return values;
        }
        for column in self.columns().filter(|column| !column.is_generated) {
            if values
                .iter()
                .all(|(given, _)| given.number != column.number)
            {
                values.push((column, self.default_of(column)));
            }
        }
        values
    }

    fn default_of(&self, column: &Column) -> Option<pg_sys::Datum> {
        // SAFETY: the table has this column. The result of `evaluate_expr` is a constant in the current memory context.
        unsafe {
            let default =
                pg_sys::build_column_default(self.relation.as_ptr(), column.number.into());
            let planned = pg_sys::expression_planner(default.cast::<pg_sys::Expr>().as_mut()?);
            let value = pg_sys::evaluate_expr(planned, column.type_oid, -1, pg_sys::InvalidOid);
            let value = &*value.cast::<pg_sys::Const>();
            (!value.constisnull).then_some(value.constvalue)
        }
    }

    /// A row with these values. Its other columns are those of `base`, or null.
    pub fn form(&self, values: &Values<'_>, base: Option<Row>) -> Row<'t> {
        let mut all = match base {
            Some(base) => base.datums(),
            None => vec![None; self.relation.column_count()],
        };
        for (column, value) in values {
            all[column.number as usize - 1] = *value;
        }
        self.form_from(&all)
    }

    /// A row with a value for each column's number. Those of dropped and virtual columns are ignored.
    pub fn form_from(&self, values: &[Option<pg_sys::Datum>]) -> Row<'t> {
        let mut stored = self.columns().peekable();
        let values = (1..)
            .zip(values)
            .map(|(number, value)| stored.next_if(|column| column.number == number).and(*value));
        // SAFETY: there is one value for each column, of that column's type.
        unsafe { own_table::form_row(self.relation, values) }
    }
}

impl Column {
    pub fn new(table: &Relation, attribute: &pg_sys::FormData_pg_attribute) -> Column {
        let (mut output, mut modifier) = (pg_sys::InvalidOid, attribute.atttypmod);
        // An old row need not satisfy a domain's constraint that is NOT VALID.
        // SAFETY: a catalog lookup.
        let type_oid = unsafe { pg_sys::getBaseTypeAndTypmod(attribute.atttypid, &mut modifier) };
        // SAFETY: a catalog lookup.
        unsafe { pg_sys::getTypeOutputInfo(type_oid, &mut output, &mut false) };
        let mut input = (pg_sys::InvalidOid, pg_sys::InvalidOid);
        // SAFETY: a catalog lookup.
        unsafe { pg_sys::getTypeInputInfo(type_oid, &mut input.0, &mut input.1) };
        Column {
            is_generated: attribute.attgenerated != 0,
            inputs: (attribute.attgenerated.to_ne_bytes() == [pg_sys::ATTRIBUTE_GENERATED_STORED])
                .then(|| pg::generated::input_columns(table, attribute.attnum)),
            input,
            number: attribute.attnum,
            name: pg::name_text(&attribute.attname).to_owned(),
            type_oid,
            declared_type: attribute.atttypid,
            length: (!attribute.attbyval).then_some(attribute.attlen),
            modifier,
            output,
        }
    }

    /// The bytes of one of its values, uncompressed.
    pub fn image(&self, value: Option<pg_sys::Datum>) -> Option<Vec<u8>> {
        let value = value?;
        // SAFETY: the value has this column's type, and so this length.
        Some(unsafe {
            match self.length {
                None => value.value().to_ne_bytes().to_vec(),
                Some(-1) => pgrx::varlena_to_byte_slice(pg_sys::pg_detoast_datum_packed(
                    value.cast_mut_ptr(),
                ))
                .to_vec(),
                Some(length) => {
                    std::slice::from_raw_parts(value.cast_mut_ptr(), length as usize).to_vec()
                }
            }
        })
    }

    /// The inverse of [`Column::image`]. `None` if the bytes have the wrong length.
    pub fn parse_image(&self, bytes: &[u8]) -> Option<pg_sys::Datum> {
        match self.length {
            None => Some(usize::from_ne_bytes(bytes.try_into().ok()?).into()),
            Some(-1) => bytes.into_datum(),
            // SAFETY: copies so many bytes to a new allocation.
            Some(length) => (usize::try_from(length) == Ok(bytes.len())).then(|| unsafe {
                let copy = pg_sys::palloc(bytes.len());
                copy.cast::<u8>().copy_from(bytes.as_ptr(), bytes.len());
                copy.into()
            }),
        }
    }

    /// Have both the same bytes? Fetches no large value that an update has left alone.
    pub fn is_same(&self, one: Option<pg_sys::Datum>, other: Option<pg_sys::Datum>) -> bool {
        let (Some(left), Some(right), Some(length)) = (one, other, self.length) else {
            return one == other;
        };
        // SAFETY: both have this column's type. A value of variable length begins with its size.
        unsafe {
            let stored = |value: pg_sys::Datum| {
                let bytes = usize::try_from(length).unwrap_or_else(|_| {
                    pg_sys::VARSIZE_ANY!(value.cast_mut_ptr::<pg_sys::varlena>()).get() as usize
                });
                std::slice::from_raw_parts(value.cast_mut_ptr::<u8>(), bytes)
            };
            stored(left) == stored(right)
                || length == -1
                    && pg_sys::toast_raw_datum_size(left) == pg_sys::toast_raw_datum_size(right)
                    && self.image(one) == self.image(other)
        }
    }

    /// Is one of its values in the TOAST table?
    pub fn is_external(&self, value: Option<pg_sys::Datum>) -> bool {
        let varlena = value.filter(|_| self.length == Some(-1));
        // SAFETY: a value of variable length begins with its header.
        varlena.is_some_and(|it| unsafe {
            pg_sys::VARATT_IS_1B_E!(it.cast_mut_ptr::<pg_sys::varlena>())
        })
    }

    /// Do two rows of its table differ in it?
    pub fn differs(&self, one: Row, other: Row) -> bool {
        !self.is_same(one.datum(self.number), other.datum(self.number))
    }

    pub fn text_in(&self, row: Row) -> Option<CString> {
        self.text_of(row.datum(self.number))
    }

    pub fn text_of(&self, value: Option<pg_sys::Datum>) -> Option<CString> {
        let value = value?;
        // SAFETY: the value has this column's type.
        Some(
            unsafe { CStr::from_ptr(pg_sys::OidOutputFunctionCall(self.output, value)) }.to_owned(),
        )
    }

    pub fn parse(&self, text: &CStr) -> pg_sys::Datum {
        let (input, parameter) = self.input;
        // SAFETY: an input function takes any string. It gets a copy, which it may change or keep.
        unsafe {
            pg_sys::OidInputFunctionCall(
                input,
                pg_sys::pstrdup(text.as_ptr()),
                parameter,
                self.modifier,
            )
        }
    }
}

/// Always true unless the table is a partition.
pub fn fits_partition(table: &Table, row: Row) -> bool {
    !table.relation.class().relispartition || Executor::new(table.relation).fits_partition(row)
}
