//! Asks whether a member's machine accepts connections on PostgreSQL's port. The kernel answers that whatever the server and the disk do.
//!
//! The server starts a process for each connection, and members knock most when it is overloaded. So a connection is kept for a while, and
//! the kernel's keepalives take the place of further knocks.

use crate::state::context::FailoverContext;
use nix::sys::socket::{setsockopt, sockopt};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::ids::NodeId;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// How long a kernel may take to accept a connection, beyond two round trips. Linux repeats a lost first packet after a second.
const ACCEPT_MAX: Duration = Duration::from_millis(500);

/// The pings of this period give the round trip.
const ROUND_TRIP_AGE_MAX: Duration = Duration::from_secs(60);

/// Shorter than the default of `authentication_timeout`, after which the server would close the connection.
const KEPT_MAX: Duration = Duration::from_secs(30);

/// Is the member's port open? `None` if its kernel doesn't answer. One lost packet counts, because TCP's backoff after a short partition
/// would look like a stall.
pub async fn knock(node: &Arc<FailoverContext>, member: NodeId) -> Option<bool> {
    if node.failover.open_ports.lock().contains(&member) {
        return Some(true);
    }
    let address = |roster: &Roster| Some(roster.records.get(&member)?.endpoints.postgres);
    let address = node.cluster.with_roster(address)??;
    let round_trip = node
        .failover
        .answers
        .round_trip(node.clocks.mono(), ROUND_TRIP_AGE_MAX);
    let time_limit = ACCEPT_MAX + round_trip.unwrap_or_default() * 2;
    match timeout(time_limit, TcpStream::connect(address)).await {
        Ok(Ok(connection)) => {
            tokio::spawn(keep(Arc::clone(node), member, connection));
            Some(true)
        }
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Some(false),
        Ok(Err(_)) | Err(_) => {
            node.failover.health.lock().note_unreachable(member);
            None
        }
    }
}

async fn keep(node: Arc<FailoverContext>, member: NodeId, connection: TcpStream) {
    node.failover.open_ports.lock().insert(member);
    let end = timeout(KEPT_MAX, await_end(connection)).await;
    node.failover.open_ports.lock().remove(&member);
    if matches!(end, Ok(Err(error)) if error.kind() != ErrorKind::ConnectionReset) {
        node.failover.health.lock().note_unreachable(member);
    }
}

/// Fails within two seconds if the other kernel stops answering, which is sooner than a stall counts.
async fn await_end(mut connection: TcpStream) -> io::Result<usize> {
    setsockopt(&connection, sockopt::TcpKeepIdle, &1)?;
    setsockopt(&connection, sockopt::TcpKeepInterval, &1)?;
    setsockopt(&connection, sockopt::TcpKeepCount, &1)?;
    setsockopt(&connection, sockopt::KeepAlive, &true)?;
    connection.read(&mut [0]).await
}
