//! The inbound streams in shared memory. Receivers read no catalog, so that no lock stops them, and get all from here.

pub mod catalog;

use super::mark::{self, Node};
use super::{position_file, progress};
use crate::mesh::spool::{Directory, Extent};
use crate::mesh::wire::KeptParts;
use crate::pg;
use pgrx::{PGRXSharedMemory, PgLwLock, pg_shmem_init};
use std::ffi::CString;
use std::path::{Path, PathBuf};

/// More than the peers of the largest mesh, with some that were removed.
const STREAMS_MAX: usize = 80;

/// The maximum length of a connection string or a command.
const TEXT_BYTES_MAX: usize = 3000;

/// The directory of the spools, relative to the data directory.
pub const SPOOLS: &str = "pgaa_spool";

/// Up to `N` values without a pointer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Inline<T, const N: usize>(usize, [T; N]);

impl<T: Copy + Default, const N: usize> Default for Inline<T, N> {
    fn default() -> Self {
        Inline(0, [T::default(); N])
    }
}

impl<T: Copy + Default, const N: usize> Inline<T, N> {
    /// Empty if there are too many.
    pub fn new(values: &[T]) -> Self {
        let mut inline = Self::default();
        inline.set(values);
        inline
    }

    /// Replaces the contents. More than `N` values leave it empty.
    pub fn set(&mut self, values: &[T]) {
        self.0 = if values.len() <= N { values.len() } else { 0 };
        self.1[..self.0].copy_from_slice(&values[..self.0]);
    }

    pub fn get(&self) -> &[T] {
        &self.1[..self.0]
    }
}

/// A spool belongs to one of these. A joining node gets another stream when its source stops forwarding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamId {
    pub database: u32,
    pub subscription: u32,
    pub origin: u16,
    pub forwards_all: bool,
}

impl StreamId {
    fn path(self) -> PathBuf {
        let suffix = if self.forwards_all { "-all" } else { "" };
        Path::new(SPOOLS).join(format!(
            "{}-{}-{}{suffix}",
            self.database, self.subscription, self.origin
        ))
    }

    pub fn directory(self) -> Directory {
        Directory::new(self.path(), pg::disk::sync_file)
    }

    /// The position that the worker has stored beyond its origin's. `None` before the stream's first start.
    pub fn noted_position(self) -> Option<u64> {
        position_file::read(&position_file::path(self.subscription, self.origin))
    }

    /// All up to here is applied, and stays so after a crash.
    pub fn durable_position(self) -> u64 {
        let committed = pg::origin_progress(self.origin, true);
        committed.max(self.noted_position().unwrap_or(0))
    }
}

/// A stream's definition in the catalog.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Source {
    pub node: Node,
    pub name: Inline<u8, 64>,
    pub dsn: Inline<u8, TEXT_BYTES_MAX>,
    /// The authors that the provider is to relay.
    pub relayed: Inline<Node, STREAMS_MAX>,
    pub is_enabled: bool,
    /// May it connect? Otherwise only its spool is applied.
    pub is_direct: bool,
    /// No stream waits for it.
    pub is_waived: bool,
}

/// The state that a receiver publishes. Times are those of [`super::flow::now_us`].
#[derive(Clone, Copy, Default)]
pub struct Reception {
    /// When the provider last sent anything; `None` without a connection.
    pub heard_at: Option<u64>,
    /// Do the provider's commits wait for it?
    pub is_awaited: bool,
    /// The position of another node that it waits for, and since when.
    pub lacks: Option<(Node, u64, u64)>,
    pub unread_bytes: u64,
    pub is_full: bool,
}

#[derive(Clone, Copy, Default)]
pub struct Stream {
    pub id: StreamId,
    pub source: Source,
    /// Rises when the receiver has to reconnect.
    pub generation: u64,
    /// pglogical's `START_REPLICATION`, once a worker has sent it.
    pub command: Inline<u8, TEXT_BYTES_MAX>,
    /// The process IDs of its apply worker, of another one that uses its origin, and of its receiver; or 0.
    pub worker: i32,
    pub borrower: i32,
    pub receiver: i32,
    /// Names the receiver's socket, once it listens.
    pub socket: Option<u64>,
    /// If the worker has no receiver: the authors that it has asked the provider for.
    pub requested: Option<Inline<Node, STREAMS_MAX>>,
    /// The worker has found that its next transaction depends on this position, which no spool has.
    pub lost_cause: Option<(Node, u64)>,
    /// Where the commit record of the last transaction begins that the spool's disk couldn't hold.
    pub oversized: Option<u64>,
    pub stored: Extent,
    /// The position up to which the spool is on disk.
    pub synced: u64,
    pub reception: Reception,
}

impl Stream {
    /// Must the worker read the next transaction from the provider itself?
    pub fn is_at_oversized(&self) -> bool {
        self.oversized
            .is_some_and(|commit| commit >= progress::visible_position(self.id.origin))
    }

    pub fn wake_receiver(&self) {
        if self.receiver != 0 {
            pg::send_signal(self.receiver, libc::SIGUSR1);
        }
    }

    pub fn reconnect(&mut self) {
        self.generation += 1;
        self.wake_receiver();
    }
}

#[derive(Clone, Copy, Default)]
pub struct Streams {
    all: Inline<Stream, STREAMS_MAX>,
    /// How many readings of the catalog have begun, and which of them is in force.
    readings: (u64, u64),
}

// SAFETY: it contains no pointer.
unsafe impl PGRXSharedMemory for Streams {}

static STREAMS: PgLwLock<Streams> = pg::shared_memory::locked(c"pgaa streams");

pub fn install() {
    pg_shmem_init!(STREAMS = Streams::default());
}

/// `work` runs under a lock.
pub fn with_all<T>(work: impl FnOnce(&mut [Stream]) -> T) -> T {
    let Inline(count, all) = &mut STREAMS.exclusive().all;
    work(&mut all[..*count])
}

/// Accesses one stream, if it still exists.
pub fn with_stream<T>(id: StreamId, work: impl FnOnce(&mut Stream) -> T) -> Option<T> {
    with_all(|all| all.iter_mut().find(|it| it.id == id).map(work))
}

/// The origin of a node, if this one lacks its transactions up to `position`, and has to wait for them. With `on_disk`, only
/// those count that a power cut would leave.
pub fn missing_origin(node: Node, position: u64, on_disk: bool) -> Option<u16> {
    let origin = with_all(|all| {
        let stream = all
            .iter()
            .find(|it| it.source.node == node && !it.source.is_waived)?;
        let spooled = if on_disk {
            stream.synced
        } else {
            stream.stored.end
        };
        (spooled < position).then_some(stream.id.origin)
    })?;
    let is_applied = progress::visible_position(origin) >= position;
    if is_applied && on_disk {
        progress::flush_visible();
    }
    (!is_applied).then_some(origin)
}

impl Source {
    /// Asks for marks, and for what this node lacks of the relayed authors. The agent's connection strings end with their options.
    /// Only a receiver has `parts`.
    pub fn connection_string(&self, parts: Option<&[KeptParts]>) -> Option<CString> {
        let position = |node: &Node| {
            let find = |all: &mut [Stream]| {
                all.iter()
                    .find(|it| it.source.node == *node)
                    .map(|it| (it.id, it.stored))
            };
            let (id, stored) = with_all(find)?;
            Some((
                *node,
                progress::committed_position(id.origin).max(stored.commit),
            ))
        };
        let request = mark::format_request(self.relayed.get().iter().filter_map(position));
        let parts = parts
            .map(|it| format!(" -c pgaa.parts={}", KeptParts::format_request(it)))
            .unwrap_or_default();
        let options = format!("{parts} -c pgaa.stream={request}'");
        CString::new([self.dsn.get().strip_suffix(b"'")?, options.as_bytes()].concat()).ok()
    }
}

/// The socket of a receiver is in the abstract namespace, below this directory.
pub fn socket_directory(socket: u64) -> String {
    format!("pgaa-receiver-{socket:016x}")
}
