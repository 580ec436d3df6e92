//! Which PostgreSQL the scenarios run: the newest installed one that has pglogical.

use std::fmt;
use std::ops::Deref;
use std::sync::LazyLock;

const DEBIAN: &str = "/usr/lib/postgresql";

/// Its major version.
pub static SERVER_MAJOR: LazyText = LazyText::new(|| {
    let entries = std::fs::read_dir(DEBIAN).into_iter().flatten().flatten();
    let usable = entries.filter(|entry| entry.path().join("lib/pglogical.so").exists());
    let majors = usable.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    majors.max().unwrap_or(15).to_string()
});

/// The directory of its programs.
pub static SERVER_BIN: LazyText = LazyText::new(|| format!("{DEBIAN}/{SERVER_MAJOR}/bin"));

/// A text that is computed once, and is formatted like a `str`.
pub struct LazyText(LazyLock<String>);

impl LazyText {
    /// The text that `compute` returns.
    pub const fn new(compute: fn() -> String) -> LazyText {
        LazyText(LazyLock::new(compute))
    }
}

impl Deref for LazyText {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LazyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&**self, f)
    }
}

impl fmt::Debug for LazyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}
