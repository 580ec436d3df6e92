//! Rows that wait in a file until they are inserted: there may be more than memory holds.
//!
//! Must not know why they wait.

use pgaa_core::rows::RowValues;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::marker::PhantomData;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The file. It is removed with this value, unless it is kept.
#[derive(Debug)]
pub struct Spool<Row = RowValues> {
    path: PathBuf,
    kept: bool,
    file: BufWriter<File>,
    tables: BTreeSet<String>,
    row: PhantomData<Row>,
}

impl<Row: Serialize + DeserializeOwned> Spool<Row> {
    /// Begins an empty one.
    pub fn create(path: &Path) -> io::Result<Spool<Row>> {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        Ok(Spool {
            path: path.to_owned(),
            kept: false,
            file: BufWriter::new(options.open(path)?),
            tables: BTreeSet::new(),
            row: PhantomData,
        })
    }

    /// Adds a row of a table: schema.table, quoted where needed.
    pub fn add(&mut self, table: &str, values: &Row) -> io::Result<()> {
        if !self.tables.contains(table) {
            self.tables.insert(table.to_owned());
        }
        serde_json::to_writer(&mut self.file, &(table, values))?;
        self.file.write_all(b"\n")
    }

    /// No more rows come.
    pub fn finish(&mut self) -> io::Result<()> {
        self.file.flush()
    }

    /// Keeps the file, and tells where it is.
    #[must_use]
    pub fn keep(mut self) -> PathBuf {
        self.kept = true;
        self.path.clone()
    }

    /// The tables of its rows.
    #[must_use]
    pub fn tables(&self) -> &BTreeSet<String> {
        &self.tables
    }

    /// The rows with their tables, in their order.
    pub fn read(&self) -> io::Result<impl Iterator<Item = io::Result<(String, Row)>> + use<Row>> {
        let lines = BufReader::new(File::open(&self.path)?).lines();
        Ok(lines.map(|line| Ok(serde_json::from_str(&line?)?)))
    }
}

impl<Row> Drop for Spool<Row> {
    fn drop(&mut self) {
        if !self.kept
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            log::warn!("{} stays: {error}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_as_they_were_and_the_file_goes() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rows");
        let mut spool = Spool::create(&path).unwrap();
        let values = RowValues::from([
            ("a".to_owned(), Some("x\n\"y\"".to_owned())),
            ("b".to_owned(), None),
        ]);
        spool.add("public.t", &values).unwrap();
        spool.finish().unwrap();
        let rows: Vec<_> = spool.read().unwrap().map(Result::unwrap).collect();
        assert_eq!(rows, [("public.t".to_owned(), values)]);
        assert_eq!(spool.tables().len(), 1);
        drop(spool);
        assert!(!path.exists());
    }
}
