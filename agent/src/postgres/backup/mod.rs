//! WAL archiving and recovery.

pub(super) mod archiver;
pub(super) mod recovery;
pub(super) mod standalone;
