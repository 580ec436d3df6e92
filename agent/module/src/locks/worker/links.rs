//! The connections between lock workers. They carry length-prefixed messages, and never block.
//!
//! Both workers of a pair dial while they have no connection, so that a server that returns is heard at once. If both succeed,
//! the connection of the lower node stays.
//!
//! A clone of a peer's disk has that peer's number and certificate, and would grant locks that the peer holds. So a worker uses an
//! accepted connection only if it is from the [`Incarnation`] that answers at the peer's address.

use super::channel::{Channel, Event, Frame};
use crate::pg::libpq::Connection;
use crate::pg::processes;
use crate::pg::sockets::{self, Interest, READABLE, WRITABLE};
use pgaa_locks::{Message, Millis, Node, SILENCE_MAX_MS};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read, Write};
use std::iter::chain;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};

/// The dialer's kernel ends a connection whose packets stay unacknowledged for this many milliseconds. After a partition, TCP's backoff
/// would take longer than a new connection, which also replaces the peer's end.
const USER_TIMEOUT: &CStr = c"2500";

/// A `SELECT` would describe its result before the `COPY` begins.
const COMMAND: &CStr = c"DO $$BEGIN PERFORM pgaa.serve_locks(); END$$";

/// The timeout for a connection's first message, also after a reset. It is long, because each retry adds a login to an overloaded server.
const GREETING_MAX_MS: Millis = 20_000;

/// The delays before a retry: after a failed attempt, and after an error that the peer's server raises and logs. A peer that runs the
/// previous release raises such an error.
const RETRY_MS: Millis = 500;
const RETRY_AFTER_ERROR_MS: Millis = 60_000;

const CHUNK_BYTES: usize = 64 << 10;

/// A random number that identifies one lock worker process.
type Incarnation = u64;

/// The first message of the dialer: its node, the node that it dials, and its incarnation. The other end answers with its own
/// incarnation, and sends more only if it uses the connection.
type Greeting = (Node, Node, Incarnation);

enum Transport {
    /// libpq waits for this event.
    Dialing(Connection, u32),
    Starting(Connection),
    Dialed(Connection),
    /// From a session that runs `pgaa.serve_locks()`.
    Accepted(UnixStream),
}

struct Link {
    transport: Transport,
    input: Vec<u8>,
    output: Vec<u8>,
    opened_at: Millis,
    channel: Channel,
    /// The other end's, once its first message has arrived.
    incarnation: Option<Incarnation>,
}

#[derive(Default)]
struct Peer {
    dsn: Option<CString>,
    current: Option<Link>,
    /// A connection that this node has dialed, until the peer answers.
    attempt: Option<Link>,
    /// The one that has last answered at the peer's address.
    incarnation: Option<Incarnation>,
    /// The accepted connections that name this peer, until they prove to be from that incarnation or time out.
    unverified: Vec<Link>,
    dial_at: Millis,
    /// When it last sent anything, even on a connection that was refused.
    heard_at: Millis,
}

pub struct Links {
    me: Node,
    incarnation: Incarnation,
    listener: UnixListener,
    peers: BTreeMap<Node, Peer>,
    /// The accepted connections that have not named their node yet.
    unnamed: Vec<Link>,
    has_new_sockets: bool,
}

impl Link {
    fn new(transport: Transport, opened_at: Millis) -> Link {
        Link {
            transport,
            input: Vec::new(),
            output: Vec::new(),
            opened_at,
            channel: Channel::default(),
            incarnation: None,
        }
    }

    fn push(&mut self, message: &impl Serialize) {
        let bytes = postcard::to_vec(message).unwrap_or_default();
        self.output
            .extend((bytes.len() as u32).to_le_bytes().into_iter().chain(bytes));
    }

    /// Removes up to `count` complete messages from the input.
    fn take_messages(&mut self, count: usize) -> Vec<Vec<u8>> {
        let mut rest = &self.input[..];
        let next = || {
            let (length, after) = rest.split_first_chunk()?;
            let (message, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            rest = after;
            Some(message.to_vec())
        };
        let messages = std::iter::from_fn(next).take(count).collect();
        self.input.drain(..self.input.len() - rest.len());
        messages
    }

    /// Removes the next message from the input. `None` if it is incomplete or malformed.
    fn take_message<T: DeserializeOwned>(&mut self) -> Option<T> {
        postcard::from_bytes(self.take_messages(1).first()?).ok()
    }

    fn interest(&self) -> Interest {
        let events = if self.output.is_empty() {
            READABLE
        } else {
            READABLE | WRITABLE
        };
        match &self.transport {
            Transport::Dialing(connection, event) => (connection.socket(), *event),
            Transport::Starting(connection) => (connection.socket(), READABLE),
            Transport::Dialed(connection) => (connection.socket(), events),
            Transport::Accepted(stream) => (stream.as_raw_fd(), events),
        }
    }

    fn read(&mut self) -> Result<(), String> {
        match &mut self.transport {
            Transport::Dialing(..) | Transport::Starting(_) => Ok(()),
            Transport::Dialed(connection) => loop {
                connection.consume()?;
                let before = self.input.len();
                while connection
                    .receive(|bytes| self.input.extend(bytes))?
                    .is_some()
                {}
                if self.input.len() == before {
                    return Ok(());
                }
            },
            Transport::Accepted(stream) => match stream.read_to_end(&mut self.input) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
                Ok(_) | Err(_) => Err("the peer has closed the connection".to_owned()),
            },
        }
    }

    /// A broken connection shows at the next read.
    fn flush(&mut self) {
        let mut sent = 0;
        while let Some(chunk) = self.output[sent..].chunks(CHUNK_BYTES).next() {
            let written = match &mut self.transport {
                Transport::Dialing(..) | Transport::Starting(_) => None,
                Transport::Dialed(connection) => {
                    (connection.send(chunk) == Ok(true)).then_some(chunk.len())
                }
                Transport::Accepted(stream) => stream.write(chunk).ok(),
            };
            let Some(length @ 1..) = written else { break };
            sent += length;
        }
        self.output.drain(..sent);
    }

    /// Advances the connection attempt. On failure it returns the delay before the next attempt.
    fn advance(mut self, now: Millis) -> Result<Link, Millis> {
        let pause = |it: &Connection| {
            if it.has_raised() {
                RETRY_AFTER_ERROR_MS
            } else {
                RETRY_MS
            }
        };
        self.transport = match self.transport {
            _ if now > self.opened_at + GREETING_MAX_MS => return Err(0),
            Transport::Dialing(connection, event) => {
                match connection.poll(event).map_err(|_| RETRY_MS)? {
                    Some(next) => Transport::Dialing(connection, next),
                    None => connection
                        .send_command(COMMAND)
                        .map(|()| Transport::Starting(connection))
                        .map_err(|_| RETRY_MS)?,
                }
            }
            Transport::Starting(connection)
                if connection.is_copying().map_err(|_| pause(&connection))? =>
            {
                Transport::Dialed(connection)
            }
            unchanged => unchanged,
        };
        self.read().map(|()| self).map_err(|_| RETRY_MS)
    }
}

impl Links {
    pub fn new(me: Node, listener: UnixListener) -> Links {
        Links {
            me,
            incarnation: RandomState::new().hash_one(()),
            listener,
            peers: BTreeMap::new(),
            unnamed: Vec::new(),
            has_new_sockets: false,
        }
    }

    /// A peer whose connection string is `None` is neither dialed nor accepted.
    pub fn set_peers(&mut self, peers: BTreeMap<Node, Option<CString>>) {
        self.peers.retain(|node, _| peers.contains_key(node));
        for (node, dsn) in peers {
            self.peers.entry(node).or_default().dsn = dsn;
        }
    }

    pub fn is_reachable(&self, peer: Node, now: Millis) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|it| now <= it.heard_at + SILENCE_MAX_MS)
    }

    /// libpq waits for a writable socket until the peer's kernel has accepted the connection.
    pub fn is_logging_in(&self, peer: Node) -> bool {
        let attempt = self.peers.get(&peer).and_then(|it| it.attempt.as_ref());
        attempt.is_some_and(|it| !matches!(it.transport, Transport::Dialing(_, WRITABLE)))
    }

    pub fn send(&mut self, to: Node, message: &Message) {
        if let Some(link) = self.current(to)
            && link.channel.closed_at().is_none()
        {
            link.push(&Frame::Message(message));
        }
    }

    /// Resets the connection, but keeps its socket open: see [`Channel`].
    pub fn disconnect(&mut self, peer: Node, now: Millis) {
        if let Some(link) = self.current(peer) {
            let reset: Frame<Message> = link.channel.reset(now);
            link.push(&reset);
        }
    }

    fn current(&mut self, peer: Node) -> Option<&mut Link> {
        self.peers.get_mut(&peer)?.current.as_mut()
    }

    pub fn flush(&mut self) {
        self.peers
            .values_mut()
            .flat_map(|it| chain(&mut it.current, &mut it.attempt).chain(&mut it.unverified))
            .for_each(Link::flush);
    }

    pub fn interests(&self) -> Vec<Interest> {
        let links = self
            .peers
            .values()
            .flat_map(|it| chain(&it.current, &it.attempt).chain(&it.unverified))
            .chain(&self.unnamed);
        links
            .map(Link::interest)
            .filter(|(socket, _)| *socket >= 0)
            .chain([(self.listener.as_raw_fd(), READABLE)])
            .collect()
    }

    /// Has a socket been opened since the last call?
    pub fn take_new_sockets(&mut self) -> bool {
        std::mem::take(&mut self.has_new_sockets)
    }

    /// Makes connections, and reads all that has arrived.
    pub fn poll(&mut self, now: Millis) -> Vec<(Node, Event<Message>)> {
        self.accept(now);
        let mut answered = self.dial(now);
        let mut events = Vec::new();
        for (node, peer) in &mut self.peers {
            let mut add = |event| events.push((*node, event));
            peer.receive(now, &mut add);
            let is_preferred =
                |link: &Link| matches!(link.transport, Transport::Accepted(_)) == (*node < self.me);
            for link in chain(peer.take_verified(now), answered.remove(node)) {
                peer.heard_at = now;
                if peer.dsn.is_some()
                    && (is_preferred(&link) || !peer.current.as_ref().is_some_and(is_preferred))
                {
                    (peer.current, peer.dial_at) = (Some(link), now + RETRY_MS);
                    add(Event::Connected);
                    peer.receive(now, &mut add);
                }
            }
            // The peer may have restarted without closing its connection. Only a new dial can verify that.
            if !peer.unverified.is_empty()
                && now > peer.heard_at + SILENCE_MAX_MS
                && peer.current.take().is_some()
            {
                add(Event::Disconnected);
            }
        }
        events
    }

    /// Accepts connections, and answers their greetings.
    fn accept(&mut self, now: Millis) {
        while let Ok((stream, _)) = self.listener.accept() {
            if is_from_session(stream.as_raw_fd()) && stream.set_nonblocking(true).is_ok() {
                self.unnamed
                    .push(Link::new(Transport::Accepted(stream), now));
                self.has_new_sockets = true;
            }
        }
        for mut link in std::mem::take(&mut self.unnamed)
            .into_iter()
            .filter_map(|it| it.advance(now).ok())
        {
            let Some((from, to, incarnation)) = link.take_message::<Greeting>() else {
                self.unnamed.push(link);
                continue;
            };
            if let Some(peer) = self.peers.get_mut(&from).filter(|_| to == self.me) {
                link.incarnation = Some(incarnation);
                link.push(&self.incarnation);
                if link.incarnation != peer.incarnation {
                    peer.dial_at = now;
                }
                peer.unverified.push(link);
            }
        }
    }

    /// Returns the connections that their peers have begun to use.
    fn dial(&mut self, now: Millis) -> BTreeMap<Node, Link> {
        let mut answered = BTreeMap::new();
        for (node, peer) in &mut self.peers {
            // libpq may replace its socket while it connects.
            self.has_new_sockets |= peer.attempt.is_some();
            match (peer.attempt.take().map(|it| it.advance(now)), &peer.dsn) {
                (Some(Ok(mut link)), _) => {
                    link.incarnation = link.incarnation.or_else(|| link.take_message());
                    peer.incarnation = link.incarnation.or(peer.incarnation);
                    if link.incarnation.is_some() && !link.input.is_empty() {
                        answered.insert(*node, link);
                    } else {
                        peer.attempt = Some(link);
                    }
                }
                (Some(Err(pause)), _) => peer.dial_at = now + pause,
                (None, Some(dsn)) if peer.current.is_none() && now >= peer.dial_at => {
                    let connection = Connection::open(
                        &[
                            (c"dbname", dsn),
                            (c"application_name", c"pgaa locks"),
                            (c"tcp_user_timeout", USER_TIMEOUT),
                        ],
                        false,
                    );
                    let greeting: Greeting = (self.me, *node, self.incarnation);
                    peer.attempt
                        .insert(Link::new(Transport::Dialing(connection, WRITABLE), now))
                        .push(&greeting);
                    self.has_new_sockets = true;
                }
                (None, _) => {}
            }
        }
        answered
    }
}

impl Peer {
    fn take_verified(&mut self, now: Millis) -> Vec<Link> {
        let verified;
        (verified, self.unverified) = std::mem::take(&mut self.unverified)
            .into_iter()
            .filter_map(|it| it.advance(now).ok())
            .partition(|it| it.incarnation == self.incarnation);
        verified
    }

    fn receive(&mut self, now: Millis, add: &mut impl FnMut(Event<Message>)) {
        let Some(link) = &mut self.current else {
            return;
        };
        let mut is_open = link.read().is_ok() && self.dsn.is_some();
        for bytes in link.take_messages(usize::MAX) {
            self.heard_at = now;
            let Ok(frame) = postcard::from_bytes(&bytes) else {
                is_open = false;
                break;
            };
            let (answer, event) = link.channel.receive(frame);
            answer.inspect(|it| link.push(it));
            event.into_iter().for_each(&mut *add);
        }
        let closed_at = link.channel.closed_at();
        if !is_open || closed_at.is_some_and(|it| now > it + GREETING_MAX_MS) {
            self.current = None;
            add(Event::Disconnected);
        }
    }
}

/// Any process of the machine can connect to a socket in the abstract namespace.
fn is_from_session(socket: RawFd) -> bool {
    sockets::peer_pid(socket).is_some_and(processes::exists)
}
