//! Reads the decoded rows of `pgaa.row_change`. The WAL has the old key of such a table's row only there.

use super::RowValues;
use super::decoded::{DecodedChange, DecodedRow};

/// The table through which the server module sends updates and deletes.
const ROW_CHANGES: &str = "pgaa.row_change";

/// The old row, and for an update the new one. `None` if this is no row of `ROW_CHANGES`, or a merged insert.
#[must_use]
pub fn row_change(message: &DecodedRow) -> Option<(DecodedChange, Option<DecodedRow>)> {
    let column = |name: &str| message.columns.get(name)?.as_ref();
    let table = column("relation").filter(|_| message.table == ROW_CHANGES)?;
    let is_insert = column("old_row")? == "{}" && column("new_row").is_some_and(|new| new != "{}");
    let old = parse_pairs(column("old_row")?)
        .filter(|_| !is_insert)?
        .into_iter();
    let columns = old
        .filter_map(|(name, value)| Some((name, value?)))
        .collect();
    let new = column("new_row")
        .and_then(|text| parse_pairs(text))
        .map(|columns| DecodedRow {
            table: table.clone(),
            columns,
            inserted: false,
        });
    Some((
        DecodedChange::Gone {
            table: table.clone(),
            columns,
        },
        new,
    ))
}

/// Reads the text of an array of names and values: `{id,1,"a b",NULL}`.
fn parse_pairs(array: &str) -> Option<RowValues> {
    let mut letters = array.strip_prefix('{')?.chars();
    let mut element = || {
        let (mut text, mut quotes) = (String::new(), 0);
        loop {
            match letters.next()? {
                '"' => quotes += 1,
                '\\' => text.push(letters.next()?),
                ',' | '}' if quotes != 1 => {
                    return Some((quotes > 0 || text != "NULL").then_some(text));
                }
                letter => text.push(letter),
            }
        }
    };
    Some(std::iter::from_fn(|| Some((element()??, element()?))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_elements_and_nulls_are_read() {
        let expected = [
            ("a", None),
            ("b c", Some("NULL")),
            ("d", Some("")),
            ("e", Some(r#"{"\,}"#)),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
        assert_eq!(
            parse_pairs(r#"{a,NULL,"b c","NULL",d,"",e,"{\"\\,}"}"#),
            Some(expected.into())
        );
        assert_eq!(parse_pairs("{}"), Some(RowValues::new()));
    }
}
