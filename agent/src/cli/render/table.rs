//! Tables without lines: columns parted by blanks, the widest cut when they don't fit.

use super::page::{Page, Tint};
use super::sanitize_text;
use tabled::settings::object::Columns;
use tabled::settings::peaker::Peaker;
use tabled::settings::{Alignment, Color, Padding, Style, Width};

pub use tabled::grid::config::AlignmentHorizontal as Align;

/// A table that is being filled.
#[derive(Debug, Clone)]
pub struct Table {
    aligns: Vec<Align>,
    /// The first row has the headings.
    rows: Vec<Vec<(String, Tint)>>,
}

/// Blanks after each column.
const GAP: usize = 2;

/// A column isn't cut below this: what is left would say nothing.
const WIDTH_MIN: usize = 5;

impl Table {
    /// A table with these headings.
    #[must_use]
    pub fn new(headings: &[(&str, Align)]) -> Table {
        let cells = headings.iter().map(|it| (it.0.to_owned(), Tint::Faint));
        Table {
            aligns: headings.iter().map(|(_, align)| *align).collect(),
            rows: vec![cells.collect()],
        }
    }

    /// Adds a row.
    pub fn add_row(&mut self, cells: Vec<(String, Tint)>) {
        self.rows.push(cells);
    }

    /// Has it no rows?
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// Writes the table onto the page.
    pub fn write(&self, page: &mut Page) {
        let texts = self
            .rows
            .iter()
            .map(|row| row.iter().map(|(text, _)| sanitize_text(text)));
        let mut table = tabled::Table::from_iter(texts);
        table.with(Style::empty()).with(Padding::new(0, GAP, 0, 0));
        for (column, align) in self.aligns.iter().enumerate() {
            table.modify(Columns::one(column), Alignment::from(*align));
        }
        for (row, cells) in self.rows.iter().enumerate() {
            for (column, (_, tint)) in cells.iter().enumerate() {
                let (start, end) = page.escapes(*tint);
                table.modify((row, column), Color::new(start, end));
            }
        }
        // The page drops the last column's gap.
        let room = page.columns() + GAP;
        table.with(Width::truncate(room).suffix("…").priority(Widest));
        table.to_string().lines().for_each(|line| page.line(line));
    }
}

/// Chooses the next column to cut.
struct Widest;

impl Peaker for Widest {
    fn peak(&mut self, _: &[usize], widths: &[usize]) -> Option<usize> {
        let (column, width) = widths.iter().enumerate().max_by_key(|(_, width)| **width)?;
        (*width > WIDTH_MIN + GAP).then_some(column)
    }
}
