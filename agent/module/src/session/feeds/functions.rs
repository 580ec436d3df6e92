//! The functions of the schema `pgaa` that feeds need of the module.

use crate::mesh::mark::{self, Receipt};
use crate::mesh::position_file;
use crate::mesh::record::Record;
use crate::pg::{self, Call, wal, wal_reader::WalReader};
use pgrx::{IntoDatum, pg_guard, pg_sys};
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::PathBuf;

/// One call of [`scan_commits`] reads at most this much WAL.
const SCAN_BYTES_MAX: u64 = 32 << 20;

fn label_path(slot: &CStr) -> PathBuf {
    PathBuf::from_iter(["pg_replslot", &slot.to_string_lossy(), "pgaa_feed"])
}

/// The ID of the slot's feed.
pub fn read_label(slot: &CStr) -> Option<u64> {
    position_file::read(&label_path(slot))
}

/// `pgaa.slot_label(slot)`
#[pg_guard]
pub extern "C-unwind" fn slot_label(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    call.result(read_label(call.text(0)).map(Into::into))
}

/// `pgaa.label_slot(slot, feed)`
#[pg_guard]
pub extern "C-unwind" fn label_slot(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let path = label_path(call.text(0));
    if let Err(error) = position_file::write(&path, call.value(1).value() as u64, true) {
        pgrx::error!("{} can't be written: {error}", path.display());
    }
    pg_sys::Datum::null()
}

/// `pgaa.last_commit_end()`
#[pg_guard]
pub extern "C-unwind" fn last_commit_end(_call: Call) -> pg_sys::Datum {
    wal::last_commit_end().into()
}

/// `pgaa.scan_commits(after, upto)`. `upto` must be the end of a flushed record.
#[pg_guard]
pub extern "C-unwind" fn scan_commits(call: Call) -> pg_sys::Datum {
    pg::require_superuser();
    let [after, upto] = [0, 1].map(|index| call.value(index).value() as u64);
    let (end, commits) = read_commits(after, upto.min(after + SCAN_BYTES_MAX));
    let columns = (0..3).flat_map(|column| commits.iter().map(move |it| it[column]));
    let numbers: Vec<i64> = [end]
        .into_iter()
        .chain(columns)
        .map(u64::cast_signed)
        .collect();
    call.result(numbers.into_datum())
}

/// Returns the end of the last record, and each applied commit's end, origin, and end on its author.
fn read_commits(after: u64, upto: u64) -> (u64, Vec<[u64; 3]>) {
    let (mut end, mut commits, mut reader) = (after, Vec::new(), None);
    // Each origin's position at `after`, until its first commit is read.
    let mut earlier: BTreeMap<u16, Option<u64>> = BTreeMap::new();
    while end < upto {
        pgrx::check_for_interrupts();
        let record = Record::new(reader.get_or_insert_with(|| WalReader::new(after)).read());
        end = record.end();
        if record.origin() == 0 {
            continue;
        }
        if let Some((_, text)) = record
            .message()
            .filter(|(prefix, _)| *prefix == mark::RECEIPT)
        {
            let previous = || Some(Receipt::parse(str::from_utf8(text).ok()?)?.previous);
            earlier.entry(record.origin()).or_insert_with(previous);
        } else if let Some(commit) = record.commit().filter(|it| it.origin_end != 0) {
            let first = earlier.entry(commit.origin).or_insert(Some(0)).take();
            commits.extend(first.map(|previous| [after, commit.origin.into(), previous]));
            commits.push([end, commit.origin.into(), commit.origin_end]);
        }
    }
    (end, commits)
}
