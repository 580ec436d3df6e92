//! Lists the documented SQL. A scenario compares the same page with the catalogs.

use crate::Surface;

const PAGE: &str = include_str!("../../../docs/sql.md");

/// Functions with their signatures, tables, and columns and parameters with their types.
pub fn surface() -> Surface {
    let mut surface = Surface::new();
    let mut table = None;
    for line in PAGE.lines() {
        if let Some(heading) = line.strip_prefix("##") {
            table = heading.split('`').nth(1).filter(|name| !name.contains('('));
        } else if line.starts_with("pgaa.") && line.contains(" RETURNS ") {
            surface.insert(format!("sql function {line}"));
        } else if let Some(row) = line.strip_prefix("| `") {
            let mut cells = row.split(" | ").map(|cell| cell.trim_matches('`'));
            let (name, kind) = (cells.next().unwrap(), cells.next().unwrap());
            surface.insert(match table {
                Some(table) => format!("sql column {table}.{name} {kind}"),
                None => format!("sql parameter {name} {kind}"),
            });
        }
    }
    surface
}
