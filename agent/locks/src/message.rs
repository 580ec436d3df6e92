//! What nodes send each other.

use crate::{Id, Mode, Node, Position, Positions, Process, Rows, Session};
use serde::{Deserialize, Serialize};

/// A message between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// The sender is alive.
    Heartbeat(Heartbeat),
    /// Replaces all earlier requests and reservations of the sender. It begins each connection, and follows the end of an absence.
    Sync {
        /// A position at or after all commits of the sender.
        position: Position,
        /// Does the sender still count the receiver as absent?
        is_skipping: bool,
        /// Reservations that cover all rows that the sender's open transactions hold.
        reservations: Vec<(Id, Rows)>,
    },
    /// Asks for a row's lock.
    Ask(Ask),
    /// Grants an `Ask`.
    Granted {
        /// The request.
        id: Id,
        /// The commits of the row's earlier holders.
        positions: Positions,
        /// Nodes that may hold the row without the sender's grant.
        also: Vec<Node>,
    },
    /// The answer if the row is locked, and the request doesn't wait.
    Busy {
        /// The request.
        id: Id,
    },
    /// Cancels a request, or ends its grant.
    Release {
        /// The request.
        id: Id,
        /// The grant lasts until this commit of the sender is visible; 0 after a rollback.
        position: Position,
    },
    /// From now on, ask the sender too for these rows.
    Reserve {
        /// The reservation.
        id: Id,
        /// Its rows.
        scope: Rows,
    },
    /// Consents to a `Reserve`: the sender's transactions that didn't know of the reservation have ended.
    Reserved {
        /// The reservation.
        id: Id,
        /// The commits of the rows' earlier holders.
        positions: Positions,
    },
    /// Ends a reservation.
    Withdraw {
        /// The reservation.
        id: Id,
        /// It lasts until this commit of the sender is visible.
        position: Position,
    },
    /// No part of the lock protocol: it only shares the connection. The caller passes it to [`Blocks`](crate::Blocks).
    Blocks(crate::BlockMessage),
}

/// A request as its granters see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    pub(crate) id: Id,
    pub(crate) session: Session,
    pub(crate) row: Rows,
    pub(crate) mode: Mode,
    pub(crate) waits: bool,
}

/// What a node tells each peer several times a second.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// A position at or after all commits of the sender.
    pub(crate) position: Position,
    /// Has the sender applied a recent position of the receiver?
    pub(crate) is_near: bool,
    /// The sender's sessions with a request that has waited for a while, each with the start of its transaction.
    pub(crate) waiting: Vec<(Session, i64)>,
    /// The waits that the sender knows of, while any node has such a session.
    pub(crate) waits: Vec<Wait>,
}

/// One process waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Wait {
    /// The one that waits.
    pub waiter: Process,
    /// The one that it waits for.
    pub blocker: Process,
}
