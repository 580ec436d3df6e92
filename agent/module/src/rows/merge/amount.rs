//! The arithmetic of counters: integers, `money` and `numeric`.

use super::state::{Added, State, Version};
use crate::rows::Column;
use pgrx::pg_sys::{self, Datum};
use pgrx::{AnyNumeric, FromDatum, IntoDatum};

/// `None` for NULL, NaN and the infinities, whose differences mean nothing.
pub fn finite_amount(column: &Column, value: Option<Datum>) -> Option<AnyNumeric> {
    let value = value?;
    match column.type_oid {
        pg_sys::INT2OID => Some((value.value() as i16).into()),
        pg_sys::INT4OID => Some((value.value() as i32).into()),
        pg_sys::INT8OID | pg_sys::MONEYOID => Some((value.value() as i64).into()),
        // SAFETY: the value has this type.
        pg_sys::NUMERICOID => unsafe { AnyNumeric::from_datum(value, false) }
            .filter(|it| !it.to_string().contains(['N', 'I'])),
        _ => None,
    }
}

/// The column's value for a sum, and whether that fits. An integer wraps around, which gives the same result in any order.
pub fn value_of_sum(column: &Column, sum: AnyNumeric) -> (Option<Datum>, bool) {
    let text = sum.to_string();
    let whole = text.parse::<i128>().unwrap_or_default();
    let wrapped = match column.type_oid {
        pg_sys::INT2OID => i64::from(whole as i16),
        pg_sys::INT4OID => i64::from(whole as i32),
        pg_sys::NUMERICOID => return (sum.into_datum(), fits_precision(&text, column.modifier)),
        _ => whole as i64,
    };
    (wrapped.into_datum(), i128::from(wrapped) == whole)
}

/// The modifier of `numeric(p, s)` has `p` in its upper half and `s`, signed, in its lowest 11 bits.
fn fits_precision(text: &str, modifier: i32) -> bool {
    let Some(packed) = modifier.checked_sub(pg_sys::VARHDRSZ).filter(|it| *it >= 0) else {
        return true;
    };
    let digits_max = (packed >> 16) - (((packed & 0x7ff) ^ 1024) - 1024);
    let whole = text.trim_start_matches(['-', '0']).split('.').next();
    whole.unwrap_or_default().len() as i32 <= digits_max.max(0)
}

pub fn sum_of(added: &Added) -> AnyNumeric {
    added.sum.parse().unwrap_or_else(|_| 0.into())
}

pub fn note_increment(state: &mut State, column: &Column, increment: AnyNumeric) {
    let added = match state.added.get(&column.number) {
        Some(earlier) => Added {
            first: earlier.first,
            sum: (sum_of(earlier) + increment).to_string(),
        },
        None => Added {
            first: Version::Own,
            sum: increment.to_string(),
        },
    };
    state.added.insert(column.number, added);
}

#[cfg(test)]
mod tests {
    use super::fits_precision;

    #[test]
    fn a_sum_may_outgrow_its_precision() {
        let modifier = (5 << 16 | 2) + 4;
        assert!(fits_precision("-999.99", modifier) && fits_precision("0.10", modifier));
        assert!(!fits_precision("1000.00", modifier));
        assert!(fits_precision("1000.00", -1));
    }
}
