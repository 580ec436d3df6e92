//! Calls to other members. Each has one channel, which is opened on demand, kept alive, and reopened when it breaks or
//! when this node's certificate changes.
//!
//! Must not retry: the calling loop does, and knows better when.

mod calls;

use super::ANSWER_BYTES_MAX;
use super::connect::{ConnectError, connect_tls};
use super::convert::BadMessage;
use super::mesh::refusal_of;
use super::types::Refusal;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use pgaa_base::trust::verify::{ProvenBy, Unproven};
use pgaa_base::trust::{Credentials, PeerName};
use pgaa_core::cluster::versions::UPGRADE_PATHS;
use pgaa_core::ids::NodeId;
use pgaa_proto::v1::mesh_client::MeshClient;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Response, Status};

/// For a call whose work grows with data or load. The member's statements have their own deadlines, and keepalives detect its silence.
pub(super) const WORK_TIMEOUT: Duration = Duration::from_hours(24);
/// The keepalive interval and timeout of an idle connection. A pulled cable or a frozen machine causes no error by
/// itself.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A call to a member failed.
#[derive(Debug, Error, Clone)]
pub enum PeerError {
    /// This node is in no cluster.
    #[error("this node is in no cluster yet")]
    NotEnrolled,
    /// No connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// Another agent answers at that address.
    #[error("{address} is {found}, not {expected}: its address has gone to another machine")]
    OtherNode {
        /// Where.
        address: SocketAddr,
        /// The expected node.
        expected: NodeId,
        /// The node that has answered.
        found: PeerName,
    },
    /// The peer's certificate proves no identity.
    #[error("{address} is not trusted: {why}")]
    Unproven {
        /// Where.
        address: SocketAddr,
        /// Why not.
        why: Unproven,
    },
    /// The peer's agent doesn't know the request.
    #[error("the agent at {0} is too old for this request")]
    Unsupported(SocketAddr),
    /// No answer in time.
    #[error("{0} did not answer in time")]
    TimedOut(SocketAddr),
    /// The connection broke.
    #[error("the connection to {address} broke: {why}")]
    Lost {
        /// Where.
        address: SocketAddr,
        /// The gRPC error.
        why: String,
    },
    /// The member says no.
    #[error("{address} refuses: {refusal}")]
    Refused {
        /// The peer's address.
        address: SocketAddr,
        /// Why.
        refusal: Refusal,
    },
    /// The member's agent is from before the previous release.
    #[error("the agent at {0} is too old for this mesh. {UPGRADE_PATHS}")]
    Outdated(SocketAddr),
    /// The member sent what makes no sense.
    #[error(transparent)]
    BadAnswer(#[from] BadMessage),
}

type Stub = MeshClient<Channel>;

/// The channels to other members.
pub struct Peers {
    credentials: Arc<Credentials>,
    channels: Mutex<BTreeMap<Destination, Pooled>>,
    outdated: Mutex<BTreeSet<NodeId>>,
}

/// The callee, its address, and the minimum proof of its identity.
type Destination = (NodeId, SocketAddr, ProvenBy);

struct Pooled {
    channel: Channel,
    /// The credentials it was made with.
    serial: u64,
}

impl Peers {
    /// A pool that presents these credentials, the newest at each connection.
    #[must_use]
    pub fn new(credentials: Arc<Credentials>) -> Peers {
        Peers {
            credentials,
            channels: Mutex::new(BTreeMap::new()),
            outdated: Mutex::default(),
        }
    }

    /// Notes whether a member's agent is too old for this one. Such a member gets only pings and records.
    pub fn set_outdated(&self, member: NodeId, is_outdated: bool) {
        let mut outdated = self.outdated.lock();
        if is_outdated {
            outdated.insert(member);
        } else {
            outdated.remove(&member);
        }
    }

    /// See [`Peers::set_outdated`].
    #[must_use]
    pub fn is_outdated(&self, member: NodeId) -> bool {
        self.outdated.lock().contains(&member)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Destination, Pooled>> {
        self.channels.lock()
    }

    /// Closes the channels to all but these.
    pub fn retain(&self, wanted: &BTreeSet<(NodeId, SocketAddr)>) {
        self.lock()
            .retain(|(node, address, _), _| wanted.contains(&(*node, *address)));
    }

    fn stub(&self, to: Destination) -> Result<Stub, PeerError> {
        let installed = self.credentials.current();
        let enrolment = installed.enrolment.as_ref().ok_or(PeerError::NotEnrolled)?;
        let mut channels = self.lock();
        let known = channels.get(&to);
        let channel = match known.filter(|pooled| pooled.serial == installed.serial) {
            Some(pooled) => pooled.channel.clone(),
            None => {
                let expected = PeerName {
                    cluster: enrolment.name.cluster,
                    node: to.0,
                };
                let channel = open_channel(self.credentials.clone(), expected, to.1, to.2);
                let pooled = Pooled {
                    channel: channel.clone(),
                    serial: installed.serial,
                };
                channels.insert(to, pooled);
                channel
            }
        };
        Ok(MeshClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX))
    }

    /// One call with its time-out; every way it can fail has a type.
    async fn call<T>(
        &self,
        (node, address): (NodeId, SocketAddr),
        time_limit: Duration,
        call: impl AsyncFnOnce(Stub) -> Result<Response<T>, Status>,
    ) -> Result<T, PeerError> {
        if self.is_outdated(node) {
            return Err(PeerError::Outdated(address));
        }
        let by = ProvenBy::Authority;
        self.call_by((node, address, by), time_limit, call).await
    }

    async fn call_by<T>(
        &self,
        to: Destination,
        time_limit: Duration,
        call: impl AsyncFnOnce(Stub) -> Result<Response<T>, Status>,
    ) -> Result<T, PeerError> {
        let (stub, address) = (self.stub(to)?, to.1);
        match timeout(time_limit, call(stub)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(classify_failure(address, &status)),
            Err(_) => Err(PeerError::TimedOut(address)),
        }
    }
}

/// A channel that connects when it is used, and again when it broke.
fn open_channel(
    credentials: Arc<Credentials>,
    expected: PeerName,
    address: SocketAddr,
    by: ProvenBy,
) -> Channel {
    let connector = tower::service_fn(move |_: http::Uri| {
        let credentials = credentials.clone();
        async move {
            connect_to_node(&credentials, expected, address, by)
                .await
                .map(TokioIo::new)
        }
    });
    Endpoint::from_static("http://agent.pgaa")
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector_lazy(connector)
}

/// Connects, and hands the connection on only if it ends at the node that was meant.
async fn connect_to_node(
    credentials: &Credentials,
    expected: PeerName,
    address: SocketAddr,
    by: ProvenBy,
) -> Result<TlsStream<TcpStream>, PeerError> {
    let own = credentials.current();
    let connection = connect_tls(&own, address).await?;
    let unproven = |why| PeerError::Unproven { address, why };
    let proven = credentials.verify_server(&own, &connection.certificate);
    let proven = proven.map_err(unproven)?;
    if by == ProvenBy::Authority && proven.by == ProvenBy::KnownKey {
        return Err(unproven(Unproven::OtherAuthority));
    }
    let found = proven.name;
    if found != expected {
        return Err(PeerError::OtherNode {
            address,
            expected: expected.node,
            found,
        });
    }
    Ok(connection.stream)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "every other code is a broken connection"
)]
fn classify_failure(address: SocketAddr, status: &Status) -> PeerError {
    let mut source = status.source();
    while let Some(error) = source {
        if let Some(failure) = error.downcast_ref::<PeerError>() {
            return failure.clone();
        }
        source = error.source();
    }
    if let Some(refusal) = refusal_of(status) {
        return PeerError::Refused { address, refusal };
    }
    match status.code() {
        Code::DeadlineExceeded => PeerError::TimedOut(address),
        Code::Unimplemented => PeerError::Unsupported(address),
        _ => PeerError::Lost {
            address,
            why: status.message().to_owned(),
        },
    }
}
