//! What the protocol needs from its node's server.

use crate::{Message, Millis, Mode, Node, Position, Reply, Rows, Session, Table, Transaction};

/// The server, its sessions and its connections.
///
/// A session locks a row without a request if all of this holds: the deadline of [`Server::open_until`] has not passed, no watch covers the
/// row, and either this node wrote the row's newest version or a usable reservation covers it. Before that check, the session MUST become
/// one of the table's [`Server::users`], and MUST count as a holder of the row.
pub trait Server {
    /// Sends a message on the current connection to a peer.
    fn send(&mut self, to: Node, message: &Message);

    /// Closes the connection to a peer, and discards what it has not delivered.
    fn disconnect(&mut self, peer: Node);

    /// Answers a session's request with this number.
    fn reply(&mut self, session: Session, number: u64, reply: Reply);

    /// How far a peer's commits are visible here.
    fn visible(&self, peer: Node) -> Position;

    /// How far a peer's commits have arrived here, so that they can be applied without it; 0 while its stream is broken.
    fn received(&self, peer: Node) -> Position;

    /// Does a stream with unapplied commits lack a working apply worker? All other streams may depend on those commits.
    fn is_apply_failing(&self) -> bool;

    /// Has a peer's machine accepted a connection whose login is still in progress?
    fn is_logging_in(&self, peer: Node) -> bool;

    /// A position at or after all of this node's commits.
    fn wal_end(&mut self) -> Position;

    /// A position at or after the commits of the local transactions that have locked rows of this table, and hold them no longer.
    fn last_commit(&mut self, table: &Table) -> Position;

    /// The local sessions whose locks on this row conflict with `mode`.
    fn holders(&mut self, row: &Rows, mode: Mode) -> Vec<Session>;

    /// Makes local sessions wait for another node's table lock. It doesn't wait for the present holders, and lets the streams pass.
    fn block(&mut self, table: &Rows, mode: Mode);

    /// Undoes one call of [`Server::block`].
    fn unblock(&mut self, table: &Rows, mode: Mode);

    /// The sessions that wait because of [`Server::block`].
    fn blocked_sessions(&mut self, table: &Rows, mode: Mode) -> Vec<Session>;

    /// Fails such a session's wait, because it is part of a deadlock.
    fn fail_blocked(&mut self, session: Session);

    /// Reports that a peer's commit, which held locks of this table, has become visible. `None` stands for any table.
    fn note_peer_commit(&mut self, table: Option<&Table>, peer: Node);

    /// The open transactions that have locked rows of this table, or are about to.
    fn users(&mut self, table: &Table) -> Vec<Transaction>;

    /// The tables that have users.
    fn used_tables(&mut self) -> Vec<Table>;

    /// Is a transaction still open?
    fn is_running(&self, transaction: Transaction) -> bool;

    /// Each local session that waits for a lock of this server, with one that blocks it.
    fn local_waits(&mut self) -> Vec<(Session, Session)>;

    /// Lets sessions lock rows without a request until this deadline. Afterwards every row needs one.
    fn open_until(&mut self, deadline: Millis);

    /// Begins a watch: sessions need a request for these rows. Watches of the same rows add up.
    fn watch(&mut self, rows: &Rows);

    /// Ends one watch.
    fn unwatch(&mut self, rows: &Rows);

    /// Makes a reservation of this node usable, or unusable. A transaction that has used it may continue to.
    fn set_usable(&mut self, scope: &Rows, is_usable: bool);
}
