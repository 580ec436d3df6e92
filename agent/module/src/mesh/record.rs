//! The records that a logical decoder reads from the WAL.

use crate::pg;
use pgrx::pg_sys::{self, LogicalDecodingContext, RmgrIds};
use std::ffi::CStr;

/// A commit record.
#[derive(Debug, Clone, Copy)]
pub struct CommitRecord {
    pub origin: u16,
    pub xid: u32,
    pub start: u64,
    pub end: u64,
    /// The commit's end and time on its author, if it was replicated.
    pub origin_end: u64,
    pub origin_at: i64,
    pub local_at: i64,
    /// Has its session set `synchronous_commit = remote_apply`?
    pub awaits_apply: bool,
}

/// `xl_logical_message` of `replication/message.h`. The prefix and the message follow.
#[repr(C)]
struct MessageHeader {
    database: pg_sys::Oid,
    is_transactional: bool,
    prefix_bytes: usize,
    message_bytes: usize,
}

/// The record that a WAL reader has decoded last.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Record<'a>(&'a pg_sys::XLogReaderState);

impl<'a> Record<'a> {
    /// # Safety
    ///
    /// The context must be decoding a record, and stay at it while the result is used.
    pub unsafe fn of(context: *mut LogicalDecodingContext) -> Record<'a> {
        // SAFETY: the caller's promise.
        Record(unsafe { &*(*context).reader })
    }

    pub fn new(reader: &'a pg_sys::XLogReaderState) -> Record<'a> {
        if reader.record.is_null() {
            pgrx::error!("no WAL record is decoded");
        }
        Record(reader)
    }

    pub fn origin(self) -> u16 {
        self.decoded().record_origin
    }

    pub fn end(self) -> u64 {
        self.0.EndRecPtr
    }

    pub fn decoded(self) -> &'a pg_sys::DecodedXLogRecord {
        // SAFETY: the reader has decoded a record.
        unsafe { &*self.0.record }
    }

    pub fn manager(self) -> RmgrIds::Type {
        self.decoded().header.xl_rmid.into()
    }

    pub fn xid(self) -> u32 {
        self.decoded().header.xl_xid.into()
    }

    pub fn commit(self) -> Option<CommitRecord> {
        let (record, mut parsed) = (self.decoded(), pg_sys::xl_xact_parsed_commit::default());
        let operation = u32::from(record.header.xl_info) & pg_sys::XLOG_XACT_OPMASK;
        let commits = [pg_sys::XLOG_XACT_COMMIT, pg_sys::XLOG_XACT_COMMIT_PREPARED];
        (self.manager() == RmgrIds::RM_XACT_ID && commits.contains(&operation)).then_some(())?;
        // SAFETY: the record is a commit.
        unsafe {
            pg_sys::ParseCommitRecord(record.header.xl_info, record.main_data.cast(), &mut parsed)
        };
        let prepared: u32 = parsed.twophase_xid.into();
        // An origin that another database has used and dropped may have the number of a later member.
        let is_here = parsed.dbId == pg::database_oid();
        Some(CommitRecord {
            origin: record.record_origin,
            xid: if prepared == 0 { self.xid() } else { prepared },
            start: self.0.ReadRecPtr,
            end: self.0.EndRecPtr,
            origin_end: if is_here { parsed.origin_lsn } else { 0 },
            origin_at: parsed.origin_timestamp,
            local_at: parsed.xact_time,
            awaits_apply: parsed.xinfo & pg_sys::XACT_COMPLETION_APPLY_FEEDBACK != 0,
        })
    }

    /// The prefix and the content of a logical message that is part of a transaction in this database.
    pub fn message(self) -> Option<(&'a CStr, &'a [u8])> {
        let (header, prefix, content) = self.any_message()?;
        header.is_transactional.then_some((prefix, content))
    }

    /// The prefix of a logical message in this database, whether or not it is part of a transaction.
    pub fn message_prefix(self) -> Option<&'a CStr> {
        self.any_message().map(|(_, prefix, _)| prefix)
    }

    fn any_message(self) -> Option<(&'a MessageHeader, &'a CStr, &'a [u8])> {
        (self.manager() == RmgrIds::RM_LOGICALMSG_ID).then_some(())?;
        // SAFETY: the record is a logical message, whose prefix is terminated.
        unsafe {
            let header = self.decoded().main_data.cast::<MessageHeader>();
            ((*header).database == pg::database_oid()).then_some(())?;
            let prefix = header.add(1).cast::<u8>();
            let content = std::slice::from_raw_parts(
                prefix.add((*header).prefix_bytes),
                (*header).message_bytes,
            );
            Some((&*header, CStr::from_ptr(prefix.cast()), content))
        }
    }
}
