//! Free ports on the loopback address, held until the process that needs them starts.
//!
//! Knows nothing of what listens on them.

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

/// Where the kernel says from which ports it picks ones for outgoing connections.
const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";
/// The lowest port that is tried; below it well-known services listen.
const LOWEST: u16 = 10_000;
/// Fewer ports than this below the ephemeral ones are not worth a search.
const ENOUGH: u16 = 1_000;
/// How many ports are tried before the machine counts as full.
const TRIES_MAX: u32 = 10_000;

/// The ports of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemoPorts {
    /// PostgreSQL.
    pub postgres: u16,
    /// gRPC (TCP) and gossip (UDP).
    pub grpc: u16,
    /// Health and metrics.
    pub http: u16,
}

impl DemoPorts {
    /// This port on the loopback address.
    #[must_use]
    pub fn local(port: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }
}

/// Ports that nobody else can take while this lives.
#[derive(Debug)]
pub struct Reserved {
    /// The ports.
    pub ports: DemoPorts,
    _tcp: [TcpListener; 3],
    _udp: UdpSocket,
}

/// Reserves the ports of one node.
pub fn reserve_ports() -> Result<Reserved> {
    let range = candidate_range(&fs::read_to_string(EPHEMERAL).unwrap_or_default());
    let (postgres, postgres_held) = find_free_port(&range, bind_tcp)?;
    let (grpc, (grpc_held, gossip_held)) =
        find_free_port(&range, |port| Some((bind_tcp(port)?, bind_udp(port)?)))?;
    let (http, http_held) = find_free_port(&range, bind_tcp)?;
    Ok(Reserved {
        ports: DemoPorts {
            postgres,
            grpc,
            http,
        },
        _tcp: [postgres_held, grpc_held, http_held],
        _udp: gossip_held,
    })
}

/// The ports to choose from, given the kernel's two numbers: those that no outgoing connection
/// can get by chance between our letting go of one and the server's taking it.
fn candidate_range(ephemeral: &str) -> Range<u16> {
    let low = ephemeral
        .split_whitespace()
        .next()
        .and_then(|word| word.parse().ok());
    match low {
        Some(low) if low >= LOWEST + ENOUGH => LOWEST..low,
        Some(_) | None => LOWEST..u16::MAX,
    }
}

fn find_free_port<T>(range: &Range<u16>, hold: impl Fn(u16) -> Option<T>) -> Result<(u16, T)> {
    for _ in 0..TRIES_MAX {
        let port = rand::random_range(range.clone());
        if let Some(held) = hold(port) {
            return Ok((port, held));
        }
    }
    bail!(
        "no free port was found on 127.0.0.1 between {} and {}",
        range.start,
        range.end
    )
}

fn bind_tcp(port: u16) -> Option<TcpListener> {
    TcpListener::bind(DemoPorts::local(port)).ok()
}

fn bind_udp(port: u16) -> Option<UdpSocket> {
    UdpSocket::bind(DemoPorts::local(port)).ok()
}

/// Reserves the ports of several nodes.
pub fn reserve_for(nodes: u16) -> Result<Vec<Reserved>> {
    (0..nodes)
        .map(|_| reserve_ports().context("ports for a node"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outgoing_connections_cannot_get_a_chosen_port() {
        assert_eq!(candidate_range("32768\t60999\n"), 10_000..32_768);
        assert_eq!(candidate_range("1024 65535"), 10_000..65_535);
        assert_eq!(candidate_range(""), 10_000..65_535);
        assert_eq!(candidate_range("x y"), 10_000..65_535);
    }

    #[test]
    fn reserved_ports_are_taken_and_then_free() {
        let reserved = reserve_for(3).unwrap();
        let ports: Vec<DemoPorts> = reserved.iter().map(|held| held.ports).collect();
        for held in &ports {
            for port in [held.postgres, held.grpc, held.http] {
                assert!(bind_tcp(port).is_none(), "{port} could be taken twice");
            }
            assert!(bind_udp(held.grpc).is_none());
        }
        let mut all: Vec<u16> = ports
            .iter()
            .flat_map(|p| [p.postgres, p.grpc, p.http])
            .collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 9);
        drop(reserved);
        assert!(bind_tcp(ports[0].postgres).is_some() && bind_udp(ports[0].grpc).is_some());
    }
}
