//! Reads tables and rows in pglogical's native protocol. Knows nothing of PostgreSQL.

use crate::rows::RowText;
use std::ffi::{CStr, CString};

/// A table as the provider has it.
#[derive(Debug)]
pub struct RemoteTable {
    pub schema: CString,
    pub name: CString,
    /// Each name, and whether the column is part of the key.
    columns: Vec<(CString, bool)>,
}

/// An insert has no old row, and a delete no new one. Large values that an update leaves alone are missing.
#[derive(Debug, PartialEq, Eq)]
pub struct RowChange {
    pub old: Option<RowText>,
    pub new: Option<RowText>,
}

/// The rest of a message.
pub struct Reader<'a>(pub &'a [u8]);

impl Reader<'_> {
    fn number(&mut self, bytes: usize) -> Option<usize> {
        let digits = self.0.split_off(..bytes)?.iter();
        Some(digits.fold(0, |number, digit| number << 8 | usize::from(*digit)))
    }

    fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn text(&mut self, length_bytes: usize) -> Option<CString> {
        let length = self.number(length_bytes)?;
        Some(
            CStr::from_bytes_until_nul(self.0.split_off(..length)?)
                .ok()?
                .to_owned(),
        )
    }

    /// The next value of a row, unless it is null.
    pub fn value(&mut self) -> Option<CString> {
        (self.byte()? == b't').then(|| self.text(4))?
    }

    /// Parses a `BEGIN`: where the commit record begins in the provider's WAL, and the transaction's ID there.
    pub fn begin(&mut self) -> Option<(u64, u32)> {
        let (_kind_and_flags, commit_lsn, _time) =
            (self.number(2)?, self.number(8)?, self.number(8)?);
        Some((commit_lsn as u64, self.number(4)? as u32))
    }

    /// The kind of the message, and the provider's number of the table if it is about one.
    pub fn header(&mut self) -> Option<(u8, usize)> {
        let (kind, _flags) = (self.byte()?, self.byte()?);
        Some((kind, self.number(4)?))
    }

    pub fn table(&mut self) -> Option<RemoteTable> {
        let (schema, name, _) = (self.text(1)?, self.text(1)?, self.byte()?);
        let columns = (0..self.number(2)?).map(|_| {
            let (_, flags, _) = (self.byte()?, self.byte()?, self.byte()?);
            Some((self.text(2)?, flags & 1 != 0))
        });
        let columns = columns.collect::<Option<_>>()?;
        Some(RemoteTable {
            schema,
            name,
            columns,
        })
    }

    /// The old row has only the key. `None` if a value is binary.
    pub fn change(&mut self, kind: u8, table: &RemoteTable) -> Option<RowChange> {
        let (mut old, mut new) = (None, None);
        while let Some(which) = self.byte() {
            *(if which == b'N' { &mut new } else { &mut old }) = Some(self.row(table)?);
        }
        let is_key = |name: &CString| table.columns.iter().any(|it| it.1 && it.0 == *name);
        let old = old.as_ref().or(new.as_ref()).filter(|_| kind != b'I');
        let old = old.map(|row| {
            row.iter()
                .filter(|(name, _)| is_key(name))
                .cloned()
                .collect()
        });
        Some(RowChange { old, new })
    }

    fn row(&mut self, table: &RemoteTable) -> Option<RowText> {
        let (_, count) = (self.byte()?, self.number(2)?);
        let mut row = Vec::with_capacity(count);
        for (name, _) in table.columns.get(..count)? {
            match self.byte()? {
                b'u' => {}
                b'n' => row.push((name.clone(), None)),
                b't' => row.push((name.clone(), Some(self.text(4)?))),
                _ => return None,
            }
        }
        Some(row)
    }
}

/// A change whose pages a prefetcher is to read.
pub struct Job {
    pub table: RemoteTable,
    pub change: RowChange,
}

impl Job {
    /// A longer value fits into no B-tree, unless it is compressed.
    const VALUE_BYTES_MAX: usize = 2704;

    /// Joins the messages of a table and of its row. Large values are left out, like those that an update hasn't changed.
    pub fn encode(description: &[u8], row: &[u8]) -> Option<Vec<u8>> {
        let mut reader = Reader(row);
        let mut job = [description, reader.0.split_off(..6)?].concat();
        while let Some(head @ [_which, _, high, low]) = reader.0.split_off(..4) {
            job.extend(head);
            for _ in 0..u16::from_be_bytes([*high, *low]) {
                let start = reader.0;
                if reader.byte()? == b't' {
                    let length = reader.number(4)?;
                    reader.0.split_off(..length)?;
                }
                let value = &start[..start.len() - reader.0.len()];
                job.extend(if value.len() > Job::VALUE_BYTES_MAX {
                    b"u"
                } else {
                    value
                });
            }
        }
        Some(job)
    }

    pub fn parse(job: &[u8]) -> Option<Job> {
        let mut reader = Reader(job);
        let (_, table, (kind, _)) = (reader.header()?, reader.table()?, reader.header()?);
        let change = reader.change(kind, &table)?;
        Some(Job { table, change })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_has_its_key_and_lacks_unchanged_values() {
        let described = b"\x02s\0\x02t\0A\0\x03C\x01N\0\x02k\0C\0N\0\x02a\0C\0N\0\x02b\0";
        let read = |message| Reader(message).change(b'U', &Reader(described).table()?);
        let key = (c"k".to_owned(), Some(c"7".to_owned()));
        let wanted = RowChange {
            old: Some(vec![key.clone()]),
            new: Some(vec![key, (c"b".to_owned(), None)]),
        };
        let message = b"NT\0\x03t\0\0\0\x027\0un";
        assert_eq!(read(message), Some(wanted));
        assert_eq!(read(&message[..message.len() - 1]), None);
    }

    #[test]
    fn a_job_has_no_large_value() {
        let described = b"R\0\0\0\0\x09\x02s\0\x02t\0A\0\x02C\0N\0\x02a\0C\x01N\0\x02k\0";
        let (head, key) = (b"I\0\0\0\0\x09NT\0\x02t\0\0\x10\0", b"\0t\0\0\0\x027\0");
        let row = [&head[..], &[b'x'; 4095], key].concat();
        let job = Job::encode(described, &row).and_then(|job| Job::parse(&job));
        let key = (c"k".to_owned(), Some(c"7".to_owned()));
        assert_eq!(job.and_then(|it| it.change.new), Some(vec![key]));
    }
}
