//! This node and its peers, as the streams name them.
//!
//! A grant is useless without the commits of the row's earlier holders. So this node doesn't talk to a peer whose stream is broken,
//! and the two become absent. A stream is broken if it has a fault, and has stood still for [`STALL_MAX_MS`] while its peer was reachable.
//! pglogical restarts a failed worker after five seconds. A stream that only lags is not broken, nor a disabled one that a relay keeps advancing.

use crate::mesh::own_function::{call_with, find_own_function};
use crate::mesh::progress;
use crate::mesh::streams::{self, Stream};
use crate::pg;
use pgaa_locks::{Millis, Node, Position, STALL_MAX_MS};
use std::collections::BTreeMap;
use std::ffi::CString;

const REFRESH_MS: Millis = 250;

/// An apply worker younger than this counts as failing, because one in a crash loop never reaches this age.
const WORKER_AGE_MS: Millis = 2_000;

pub struct Peer {
    pub origin: u16,
    /// `None` while its stream is broken.
    pub dsn: Option<CString>,
    /// The end of its last commit in the spool; 0 while its stream is broken.
    pub received: Position,
    /// Its visible position and its apply worker's process ID, each with the time of its last change.
    position: (Position, Millis),
    worker: (i32, Millis),
}

pub struct Members {
    /// 0 if this server is no node of a mesh, or a copy of one.
    pub me: Node,
    pub peers: BTreeMap<Node, Peer>,
    /// A failing stream with unapplied commits can block all others, because they may depend on those commits.
    pub is_apply_failing: bool,
    refreshed_at: Millis,
}

/// Stores the value and the current time, if the value has changed.
fn track_change<T: PartialEq>(known: &mut (T, Millis), value: T, now: Millis) {
    if known.0 != value {
        *known = (value, now);
    }
}

fn own_streams() -> Vec<Stream> {
    streams::with_all(|all| {
        all.iter()
            .filter(|it| it.id.database == pg::database_oid().to_u32())
            .copied()
            .collect()
    })
}

fn read_own_node() -> Node {
    // SAFETY: the function takes no argument, and returns an int8.
    let node = find_own_function(c"lock_node", &[])
        .and_then(|function| unsafe { call_with(function, &[]) });
    node.map_or(0, |it| it.value() as Node)
}

impl Members {
    pub fn read(now: Millis) -> Members {
        pg::in_committed_transaction(streams::catalog::refresh_streams);
        let mut members = Members {
            me: pg::in_committed_transaction(read_own_node),
            peers: BTreeMap::new(),
            is_apply_failing: false,
            refreshed_at: 0,
        };
        members.refresh(now, |_| false, |_| true);
        members
    }

    pub fn nodes(&self) -> Vec<Node> {
        self.peers.keys().copied().collect()
    }

    /// Rereads the streams. Returns false if no refresh was due.
    pub fn refresh(
        &mut self,
        now: Millis,
        is_reachable: impl Fn(Node) -> bool,
        is_present: impl Fn(Node) -> bool,
    ) -> bool {
        if now < self.refreshed_at + REFRESH_MS {
            return false;
        }
        self.refreshed_at = now;
        let mut streams = own_streams();
        if streams.len() != self.peers.len()
            || streams
                .iter()
                .any(|it| !self.peers.contains_key(&it.source.node))
        {
            self.me = pg::in_committed_transaction(read_own_node);
        }
        streams.retain(|_| self.me != 0);
        self.peers
            .retain(|node, _| streams.iter().any(|it| it.source.node == *node));
        for stream in &streams {
            let new = Peer {
                origin: 0,
                dsn: None,
                received: 0,
                position: (0, now),
                worker: (0, now),
            };
            let peer = self.peers.entry(stream.source.node).or_insert(new);
            peer.origin = stream.id.origin;
            // A server that returns must not be refused before its stream has had time to resume. It would write without catching up.
            // The silence of a refused peer doesn't count until it is absent, or the two would reconnect instead.
            let is_becoming_absent = peer.dsn.is_none() && is_present(stream.source.node);
            if !is_reachable(stream.source.node) && !is_becoming_absent {
                peer.position.1 = now;
            }
            track_change(
                &mut peer.position,
                progress::visible_position(peer.origin),
                now,
            );
            track_change(&mut peer.worker, stream.worker, now);
        }
        let is_failing = |it: &Stream| {
            self.peers
                .get(&it.source.node)
                .is_none_or(|it| it.worker.0 == 0 || now < it.worker.1 + WORKER_AGE_MS)
        };
        self.is_apply_failing = streams
            .iter()
            .any(|it| is_failing(it) && it.stored.end > progress::visible_position(it.id.origin));
        let faults: Vec<bool> = streams
            .iter()
            .map(|it| self.is_apply_failing || is_failing(it) || !is_receiving(it))
            .collect();
        for (stream, has_fault) in streams.iter().zip(faults) {
            if let Some(peer) = self.peers.get_mut(&stream.source.node) {
                let is_broken =
                    stream.source.is_waived || has_fault && now > peer.position.1 + STALL_MAX_MS;
                peer.received = if is_broken { 0 } else { stream.stored.commit };
                peer.dsn = CString::new(stream.source.dsn.get())
                    .ok()
                    .filter(|_| !is_broken);
            }
        }
        true
    }
}

fn is_receiving(stream: &Stream) -> bool {
    let reads_itself = stream.receiver == 0 || stream.is_at_oversized();
    (reads_itself || stream.reception.heard_at.is_some() && stream.reception.lacks.is_none())
        && !progress::has_gap(stream.id.origin)
}
