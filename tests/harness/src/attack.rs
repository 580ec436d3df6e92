//! A machine that holds no secret of a mesh and does what it can to an agent: held connections,
//! half-open handshakes, floods of whole ones, huge messages, noise, and replayed datagrams.
//!
//! Runs on the network of a node that was never booted. Must not judge what comes of it.

use crate::command::{call, clean};
use crate::node::Node;
use anyhow::{Context, Result, anyhow};
use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The agents' port, TCP and UDP.
const PORT: u16 = 7432;
/// How many addresses the machine has.
const ADDRESSES: u8 = 20;
/// How many connections it holds from each.
const CONNECTIONS: usize = 10;
/// The beginning of a TLS record that announces a client's greeting of 16 KiB.
const HALF_A_GREETING: [u8; 9] = [0x16, 3, 1, 0x40, 0, 1, 0, 0x3f, 0xfc];

/// What was done to an agent.
#[derive(Debug, Default)]
pub struct Tally {
    /// Connections that were opened and held.
    pub held: AtomicU64,
    /// Datagrams sent, the replayed ones among them.
    pub datagrams: AtomicU64,
    /// Huge messages sent.
    pub messages: AtomicU64,
}

/// Acts with the network of a node, in a thread of its own.
fn on_the_network_of<T: Send>(node: &Node, act: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let path = format!("/run/netns/{}", node.namespace());
    let inside = move || {
        setns(File::open(path)?, CloneFlags::CLONE_NEWNET)?;
        act()
    };
    std::thread::scope(|scope| scope.spawn(inside).join())
        .map_err(|_| anyhow!("the thread of an attack panicked"))?
}

/// Gives a machine more addresses, and returns them.
pub fn add_addresses(node: &Node) -> Result<Vec<Ipv4Addr>> {
    let [a, b, c, _] = node.address().octets();
    let add = |last: u8| {
        let address = Ipv4Addr::new(a, b, c, last);
        let with_prefix = format!("{address}/24");
        let namespace = node.namespace();
        call(
            "ip",
            &["-n", namespace, "addr", "add", &with_prefix, "dev", "eth0"],
        )?;
        Ok(address)
    };
    (200..200 + ADDRESSES).map(add).collect()
}

/// Holds as many connections as it gets, half of them with a handshake that never ends.
pub fn hold_connections(
    from: &Node,
    sources: &[Ipv4Addr],
    victim: &Node,
    tally: &Tally,
    over: &AtomicBool,
) -> Result<()> {
    let victim = SocketAddr::from((victim.address(), PORT));
    on_the_network_of(from, || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let mut held = JoinSet::new();
            while !over.load(Ordering::Relaxed) {
                while held.len() < sources.len() * CONNECTIONS {
                    let source = sources[held.len() % sources.len()];
                    held.spawn(hold_one(source, victim, held.len() % 2 == 0));
                }
                if let Some(Ok(true)) = held.join_next().await {
                    tally.held.fetch_add(1, Ordering::Relaxed);
                }
            }
        });
        Ok(())
    })
}

/// Holds one connection until the other side closes it; was there one?
async fn hold_one(source: Ipv4Addr, victim: SocketAddr, speaks: bool) -> bool {
    let dial = async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        socket.connect(victim).await
    };
    let Ok(Ok(mut stream)) = timeout(Duration::from_secs(1), dial).await else {
        return false;
    };
    if speaks {
        // The agent may have closed it already.
        let _ = stream.write_all(&HALF_A_GREETING).await;
    }
    let _ = timeout(Duration::from_secs(10), stream.read(&mut [0; 64])).await;
    sleep(Duration::from_millis(20)).await;
    true
}

/// Makes whole TLS handshakes, one after another, as fast as the agent takes them.
pub fn shake_hands(from: &Node, victim: &Node, seconds: u32) -> Result<()> {
    let to = format!("{}:{PORT}", victim.address());
    let mut command = clean("ip");
    command.args(["netns", "exec", from.namespace(), "openssl", "s_time"]);
    command.args(["-new", "-time", &seconds.to_string(), "-connect", &to]);
    // It ends with an error as soon as a connection is refused, which it will be.
    command.output().context("openssl can't be started")?;
    Ok(())
}

/// A gRPC message of 4 MB with as many empty records as fit, each of which takes hundreds of bytes
/// when it is decoded.
pub fn write_huge_message(file: &Path) -> Result<()> {
    // Fields 2 (the roster) and 3 in it (its records), with their lengths.
    let records = [0x1a, 0x00].repeat(2_000_000);
    let mut message = vec![0x12, 0x80, 0x92, 0xf4, 0x01];
    message.extend(records);
    let mut body = vec![0];
    body.extend(u32::try_from(message.len())?.to_be_bytes());
    body.extend(message);
    std::fs::write(file, body).context("the message can't be written")
}

/// Sends a file as the request of a gRPC call, and returns the headers of the answer, if any came.
pub fn request(from: &Node, victim: &Node, method: &str, file: &Path) -> Result<String> {
    let url = format!("https://{}:{PORT}/pgaa.v1.{method}", victim.address());
    let mut command = clean("ip");
    command.args(["netns", "exec", from.namespace(), "curl", "--http2"]);
    command.args(["--silent", "--insecure", "--max-time", "5"]);
    command.args(["--header", "Content-Type: application/grpc"]);
    command.args(["--header", "TE: trailers", "--header", "Expect:"]);
    command.args(["--output", "/dev/null", "--dump-header", "-"]);
    command
        .arg("--data-binary")
        .arg(format!("@{}", file.display()))
        .arg(url);
    // It may well end with an error: the agent closes the connection.
    let output = command.output().context("curl can't be started")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Records datagrams that members send to the agent of `victim`, as somebody on the way could.
pub fn record_gossip(victim: &Node, count: usize) -> Result<Vec<Vec<u8>>> {
    let to = victim.address().octets();
    on_the_network_of(victim, || {
        let tap = socket(
            AddressFamily::Packet,
            SockType::Datagram,
            SockFlag::empty(),
            SockProtocol::EthAll,
        )?;
        setsockopt(&tap, sockopt::ReceiveTimeout, &TimeVal::new(20, 0))?;
        let mut recorded = Vec::new();
        let mut buffer = [0; 2048];
        while recorded.len() < count {
            let length = recv(tap.as_raw_fd(), &mut buffer, MsgFlags::empty())
                .context("no datagram of a member came")?;
            let packet = buffer.get(..length).unwrap_or_default();
            recorded.extend(gossip_in(packet, to));
        }
        Ok(recorded)
    })
}

/// The payload of an IPv4 packet, if it is a datagram to this address and the agents' port.
fn gossip_in(packet: &[u8], to: [u8; 4]) -> Option<Vec<u8>> {
    let header_bytes = usize::from(packet.first()? & 0x0f) * 4;
    let is_udp = packet.get(9) == Some(&17) && packet.get(16..20) == Some(&to);
    let datagram = packet.get(header_bytes..).filter(|_| is_udp)?;
    let is_gossip = datagram.get(2..4)? == PORT.to_be_bytes();
    datagram.get(8..).filter(|_| is_gossip).map(<[u8]>::to_vec)
}

/// Sends recorded datagrams again and again, with noise between them, some 10,000 a second.
pub fn replay(
    from: &Node,
    victim: &Node,
    recorded: &[Vec<u8>],
    tally: &Tally,
    over: &AtomicBool,
) -> Result<()> {
    let victim = (victim.address(), PORT);
    on_the_network_of(from, || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        while !over.load(Ordering::Relaxed) {
            for datagram in recorded.iter().take(50) {
                let mut damaged = datagram.clone();
                if let Some(last) = damaged.last_mut() {
                    *last ^= 1;
                }
                // A full buffer is no reason to stop.
                let _ = socket.send_to(datagram, victim);
                let _ = socket.send_to(&damaged, victim);
                tally.datagrams.fetch_add(2, Ordering::Relaxed);
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    })
}
