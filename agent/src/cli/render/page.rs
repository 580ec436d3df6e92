//! A page of text of some width, with or without colour.

use jiff::tz::TimeZone;
use pgaa_base::words::sanitize_text;
use pgaa_base::words::wrap_text;
use std::fmt::Write;

/// Narrower than this nothing useful fits.
const COLUMNS_MIN: usize = 40;

/// A page that is being written.
#[derive(Debug, Clone)]
pub struct Page {
    text: String,
    columns: usize,
    colour: bool,
    /// The time zone in which times are shown.
    pub zone: TimeZone,
}

/// The meaning of a text, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tint {
    /// Nothing special.
    Plain,
    /// As it should be.
    Good,
    /// Needs attention.
    Odd,
    /// Needs somebody.
    Bad,
    /// Beside the point.
    Faint,
    /// A heading.
    Strong,
}

impl Tint {
    fn code(self) -> &'static str {
        match self {
            Tint::Plain => "",
            Tint::Good => "\x1b[32m",
            Tint::Odd => "\x1b[33m",
            Tint::Bad => "\x1b[1;31m",
            Tint::Faint => "\x1b[2m",
            Tint::Strong => "\x1b[1m",
        }
    }
}

impl Page {
    /// An empty page.
    #[must_use]
    pub fn new(columns: usize, colour: bool, zone: TimeZone) -> Page {
        Page {
            text: String::new(),
            columns: columns.max(COLUMNS_MIN),
            colour,
            zone,
        }
    }

    /// How many characters fit in a line.
    #[must_use]
    pub fn columns(&self) -> usize {
        self.columns
    }

    /// Returns the page's text.
    #[must_use]
    pub fn into_text(self) -> String {
        self.text
    }

    /// The escape sequences that start and end the colour of `tint`, where there is colour.
    #[must_use]
    pub fn escapes(&self, tint: Tint) -> (&'static str, &'static str) {
        if self.colour && tint != Tint::Plain {
            (tint.code(), "\x1b[0m")
        } else {
            ("", "")
        }
    }

    /// `text` in the colour of `tint`, where there is colour.
    #[must_use]
    pub fn tinted(&self, tint: Tint, text: &str) -> String {
        let (start, end) = self.escapes(tint);
        format!("{start}{text}{end}")
    }

    /// Writes a line as it is; trailing blanks are dropped.
    pub fn line(&mut self, line: &str) {
        let _ = writeln!(self.text, "{}", line.trim_end());
    }

    /// Writes an empty line, unless the page is empty or has one at its end.
    pub fn gap(&mut self) {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.text.push('\n');
        }
    }

    /// Writes a heading after a gap, with a remark beside it.
    pub fn heading(&mut self, heading: &str, remark: &str) {
        self.gap();
        let heading = self.tinted(Tint::Strong, heading);
        let remark = self.tinted(Tint::Faint, &self.sanitize(remark));
        self.line(&format!("{heading}  {remark}"));
    }

    /// Writes a paragraph whose first line starts with `label`, wrapped to the page; the other
    /// lines are indented as deep as the label is wide.
    pub fn paragraph(&mut self, label: &str, tint: Tint, text: &str) {
        let indent = label.chars().count();
        let room = self.columns.saturating_sub(indent).max(20);
        for (index, line) in wrap_text(&self.sanitize(text), room).iter().enumerate() {
            let lead = if index == 0 {
                self.tinted(tint, label)
            } else {
                " ".repeat(indent)
            };
            self.line(&format!("{lead}{line}"));
        }
    }

    /// Text without control characters: what other machines say must not steer a terminal.
    #[must_use]
    pub fn sanitize(&self, text: &str) -> String {
        sanitize_text(text)
    }
}
