//! Finds and ends the sessions that have come through a home's load balancers. Such a session's client address is an address that sends
//! probes for the home.

use crate::state::context::FailoverContext;
use log::debug;
use pgaa_base::events::EventKind;
use pgaa_core::failover::home::{SessionsToEnd, Standing};
use pgaa_core::text::count_noun;
use procfs::net::{TcpState, tcp, tcp6};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// The packaged PgBouncer closes a connection after a second, and checks the idle ones three times a second.
pub const POOLED_AGE_MAX: Duration = Duration::from_millis(1700);

/// The interval of the check for sessions without a transaction.
pub const POLL_PERIOD: Duration = Duration::from_millis(20);

/// A session that still exists this long after it was terminated is considered hung. If it commits after all, that is a late commit.
const EXIT_MAX: Duration = Duration::from_secs(2);

/// Ends each session after its transaction, or after `network.drain_s`, and reports to the keeper when none can commit any more.
/// Connections that the balancers open later are for other routes, and stay.
pub async fn end_sessions(node: Arc<FailoverContext>, sessions: SessionsToEnd) {
    let (homes, addresses) = (&node.failover.homes, &sessions.addresses);
    let (begun, port) = (homes.now(), node.settings.postgres.port);
    // A client that still authenticates has no row in `pg_stat_activity` yet.
    let mut connections = connected_clients(port, addresses);
    let (time_limit, mut cut) = (node.settings.network.drain, 0);
    loop {
        let is_down = *homes.observed.lock() == Standing::Down;
        let (age, waited) = (homes.now().since(begun), homes.now().since(sessions.since));
        let spared = (waited < time_limit && !is_down).then_some(POOLED_AGE_MAX);
        connections = &connections & &connected_clients(port, addresses);
        match node
            .postgres
            .home
            .end_sessions_of(addresses, (&connections, age), spared)
            .await
        {
            Ok(left) if left.sessions == 0 && (left.starting == 0 || spared.is_none()) => break,
            Ok(left) if spared.is_none() => cut = cut.max(left.busy),
            Ok(_) => {}
            Err(error) => debug!("the sessions of a home can't be ended: {error}"),
        }
        if is_down || waited > time_limit + EXIT_MAX && age > EXIT_MAX {
            break;
        }
        sleep(POLL_PERIOD).await;
    }
    if cut > 0 {
        let cut = count_noun(cut, "session", "sessions");
        let text = format!(
            "a home moves: terminated {cut} whose transaction has outlasted network.drain_s"
        );
        node.record_event(EventKind::TransactionsCut, text);
    }
    homes.keeper.with(|keeper, _| keeper.note_ended(sessions));
    homes.woken.notify_one();
}

/// The clients at these addresses that have a TCP connection to this port of the machine, which can still carry a statement.
fn connected_clients(port: u16, addresses: &BTreeSet<IpAddr>) -> BTreeSet<SocketAddr> {
    // A kernel without IPv6 lacks the second table.
    let connections = [tcp(), tcp6()].into_iter().flatten().flatten();
    connections
        .filter(|it| it.local_address.port() == port)
        .filter(|it| matches!(it.state, TcpState::Established | TcpState::SynRecv))
        .map(|it| it.remote_address)
        .map(|client| SocketAddr::new(client.ip().to_canonical(), client.port()))
        .filter(|client| addresses.contains(&client.ip()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_client_is_found_before_the_server_accepts_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let found = connected_clients(server.port(), &[server.ip()].into());
        assert_eq!(found, [client.local_addr().unwrap()].into());
        assert!(connected_clients(server.port(), &[[192, 0, 2, 1].into()].into()).is_empty());
    }
}
