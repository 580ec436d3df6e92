//! Calls to other members. Each has one channel, which is opened on demand, kept alive, and reopened when it breaks or
//! when this node's certificate changes.
//!
//! Must not retry: the calling loop does, and knows better when.

use super::ANSWER_BYTES_MAX;
use super::connect::{ConnectError, connect_tls};
use super::convert::{self, BadMessage};
use super::mesh::refusal_of;
use super::types::{
    AuthorityAnswer, CatalogAnswer, CheckAnswer, CompareAnswer, ConfigRequest, KeysAnswer,
    MembershipAnswer, MembershipRequest, Refusal, RowCheckRequest, SentKeys, TableCompareRequest,
    VouchQuestion, Voucher,
};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use pgaa_base::trust::names::DER_BYTES_MAX;
use pgaa_base::trust::verify::{ProvenBy, Unproven};
use pgaa_base::trust::{Credentials, PeerName, TokenEntry, TokenId};
use pgaa_core::clock::pair::{Exchange, Instants};
use pgaa_core::cluster::mesh_config::AppliedConfig;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::cluster::versions::UPGRADE_PATHS;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease;
use pgaa_core::ids::NodeId;
use pgaa_core::join::{JoinLeaseRequest, LeaseAnswer, StepAnswer, StepRequest};
use pgaa_core::schema::lease;
use pgaa_proto::v1 as wire;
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
use zeroize::Zeroizing;

/// The timeout for a call that only reads or remembers something.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a lease: the member writes it to disk first.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a trial of settings, which can make six requests to the backups' repository.
const CHECK_TIMEOUT: Duration = Duration::from_secs(150);
/// For a call whose work grows with data or load. The member's statements have their own deadlines, and keepalives detect its silence.
pub(super) const WORK_TIMEOUT: Duration = Duration::from_hours(24);
/// The timeout for a restart of a member's server; a little less than the command line waits.
const RESTART_TIMEOUT: Duration = Duration::from_secs(590);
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

    /// See [`super::MeshHost::exchange`].
    pub async fn exchange(
        &self,
        node: NodeId,
        address: SocketAddr,
        have: BTreeMap<NodeId, u64>,
        offer: Roster,
    ) -> Result<(Roster, Vec<NodeId>), PeerError> {
        let request = wire::ExchangeRequest {
            have: convert::encode_versions(&have),
            offer: Some(convert::encode_roster(&offer)),
        };
        let again = request.clone();
        let call = async |mut stub: Stub| stub.exchange(request).await;
        let to = (node, address, ProvenBy::Authority);
        let reply = match self.call_by(to, CALL_TIMEOUT, call).await {
            // One of the two has missed that the keys were changed: it is known by its own.
            Err(error) if by_other_keys(&error) => {
                let to = (node, address, ProvenBy::KnownKey);
                let call = async |mut stub: Stub| stub.exchange(again).await;
                self.call_by(to, CALL_TIMEOUT, call).await?
            }
            reply => reply?,
        };
        let want = reply
            .want
            .iter()
            .map(|bytes| convert::decode_node("want", bytes));
        Ok((
            convert::decode_roster(reply.roster)?,
            want.collect::<Result<_, _>>()?,
        ))
    }

    /// See [`super::MeshHost::catalog`].
    pub async fn catalog(
        &self,
        node: NodeId,
        address: SocketAddr,
    ) -> Result<CatalogAnswer, PeerError> {
        let call = async |mut stub: Stub| stub.fetch_catalog(wire::CatalogRequest {}).await;
        Ok(convert::decode_catalog(
            self.call((node, address), WORK_TIMEOUT, call).await?,
        )?)
    }

    /// Takes the four times of one exchange with a member, as close to the wire as gRPC lets us.
    pub async fn measure_clock(
        &self,
        node: NodeId,
        address: SocketAddr,
    ) -> Result<Exchange, PeerError> {
        let clocks = self.credentials.clocks();
        let call = async |mut stub: Stub| {
            let sent_us = clocks.instants().raw_us;
            let pong = stub.measure_clock(wire::ClockPing {}).await?;
            let arrived_us = clocks.instants().raw_us;
            Ok(pong.map(|pong| (sent_us, pong, arrived_us)))
        };
        let times = self.call((node, address), CALL_TIMEOUT, call).await?;
        let (sent_us, pong, arrived_us) = times;
        Ok(Exchange {
            sent_us,
            received_us: pong.received_us,
            answered: Instants {
                raw_us: pong.answered_us,
                ahead_us: pong.ahead_us,
                error_us: pong.error_us,
            },
            arrived_us,
        })
    }

    /// See [`super::MeshHost::membership`].
    pub async fn membership(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: &MembershipRequest,
        keys: Option<&SentKeys>,
    ) -> Result<MembershipAnswer, PeerError> {
        let mut request = convert::encode_membership_request(question);
        request.keys = keys.map(convert::encode_sent_keys);
        let call = async |mut stub: Stub| stub.change_members(request).await;
        Ok(convert::decode_membership_answer(
            self.call((node, address), LEASE_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::fetch_keys`].
    pub async fn fetch_keys(
        &self,
        node: NodeId,
        address: SocketAddr,
        csr_der: &[u8],
    ) -> Result<KeysAnswer, PeerError> {
        let request = wire::KeysRequest {
            csr_der: csr_der.to_vec(),
        };
        let to = (node, address, ProvenBy::KnownKey);
        let call = async |mut stub: Stub| stub.fetch_keys(request).await;
        Ok(convert::decode_keys_answer(
            self.call_by(to, CALL_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::exchange_tokens`].
    pub async fn exchange_tokens(
        &self,
        node: NodeId,
        address: SocketAddr,
        ours: &BTreeMap<TokenId, TokenEntry>,
    ) -> Result<BTreeMap<TokenId, TokenEntry>, PeerError> {
        let request = convert::encode_tokens(ours);
        let call = async |mut stub: Stub| stub.exchange_tokens(request).await;
        Ok(convert::decode_tokens(
            self.call((node, address), CALL_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::authority`].
    pub async fn authority(
        &self,
        node: NodeId,
        address: SocketAddr,
    ) -> Result<AuthorityAnswer, PeerError> {
        let call = async |mut stub: Stub| stub.fetch_authority(wire::AuthorityRequest {}).await;
        let reply = self.call((node, address), CALL_TIMEOUT, call).await?;
        let key_pkcs8 = Zeroizing::new(reply.key_pkcs8);
        if key_pkcs8.len() > DER_BYTES_MAX || reply.ca_der.len() > DER_BYTES_MAX {
            return Err(BadMessage {
                field: "authority",
                problem: "is too large",
            }
            .into());
        }
        Ok(AuthorityAnswer {
            key_pkcs8,
            ca_der: reply.ca_der,
        })
    }

    /// See [`super::MeshHost::lease`].
    pub async fn lease(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: JoinLeaseRequest,
    ) -> Result<LeaseAnswer, PeerError> {
        let request = convert::encode_join_lease_request(&question);
        let call = async |mut stub: Stub| stub.lease(request).await;
        Ok(convert::decode_lease_answer(
            self.call((node, address), question.ttl, call).await?,
        )?)
    }

    /// See [`super::MeshHost::join_step`].
    pub async fn join_step(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: StepRequest,
    ) -> Result<StepAnswer, PeerError> {
        let request = convert::encode_step_request(&question);
        let call = async |mut stub: Stub| stub.join_step(request).await;
        Ok(convert::decode_step_answer(
            self.call((node, address), WORK_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::compare`].
    pub async fn compare(
        &self,
        node: NodeId,
        address: SocketAddr,
        table: &str,
        question: TableCompareRequest,
    ) -> Result<CompareAnswer, PeerError> {
        let request = convert::encode_table_compare_request(table, &question);
        let call = async |mut stub: Stub| stub.compare_rows(request).await;
        let reply = self.call((node, address), WORK_TIMEOUT, call).await?;
        Ok(convert::decode_compare_answer(reply)?)
    }

    /// See [`super::MeshHost::check_rows`].
    pub async fn check_rows(
        &self,
        node: NodeId,
        address: SocketAddr,
        table: &str,
        question: RowCheckRequest,
    ) -> Result<CheckAnswer, PeerError> {
        let request = convert::encode_row_check_request(table, &question);
        let call = async |mut stub: Stub| stub.check_rows(request).await;
        Ok(convert::decode_check_answer(
            self.call((node, address), WORK_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::vouch`].
    pub async fn vouch(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: VouchQuestion,
    ) -> Result<Voucher, PeerError> {
        let request = convert::encode_claim(question);
        let call = async |mut stub: Stub| stub.vouch(request).await;
        let reply = self.call((node, address), CALL_TIMEOUT, call).await?;
        Ok(Voucher {
            run: reply.run,
            is_moved: reply.is_moved,
        })
    }

    /// See [`super::MeshHost::schema_lease`].
    pub async fn schema_lease(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: &lease::SchemaRequest,
    ) -> Result<lease::SchemaResponse, PeerError> {
        let request = convert::encode_schema_request(question);
        let call = async |mut stub: Stub| stub.schema_lease(request).await;
        Ok(convert::decode_schema_answer(
            self.call((node, address), LEASE_TIMEOUT, call).await?,
        )?)
    }

    /// See [`super::MeshHost::home_lease`].
    pub async fn home_lease(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: home_lease::HomeRequest,
        caller: &super::CallerWrites,
    ) -> Result<home_lease::HomeResponse, PeerError> {
        let request = convert::encode_home_request(question, caller);
        let call = async |mut stub: Stub| match request.site {
            None => stub.home_lease(request).await,
            Some(_) => stub.site_lease(request).await,
        };
        let time_limit = if matches!(
            question,
            home_lease::HomeRequest::Fence | home_lease::HomeRequest::Release
        ) {
            WORK_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        Ok(convert::decode_home_answer(
            self.call((node, address), time_limit, call).await?,
        )?)
    }

    /// See [`super::MeshHost::move_home`].
    pub async fn move_home(
        &self,
        node: NodeId,
        address: SocketAddr,
        (home, to): (&HomeKey, NodeId),
        time_limit: Duration,
    ) -> Result<(), PeerError> {
        let request = wire::MoveHomeRequest {
            site: home.site().map(str::to_owned),
            to: convert::encode_node(to),
        };
        let call = async |mut stub: Stub| stub.move_home(request).await;
        self.call((node, address), time_limit, call).await.map(drop)
    }

    /// See [`super::MeshHost::configure`].
    pub async fn configure(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: &ConfigRequest,
    ) -> Result<AppliedConfig, PeerError> {
        let time_limit = match question {
            ConfigRequest::State => LEASE_TIMEOUT,
            ConfigRequest::Check(_) => CHECK_TIMEOUT,
            ConfigRequest::Restart => RESTART_TIMEOUT,
        };
        let request = convert::encode_config_request(question);
        let call = async |mut stub: Stub| stub.configure(request).await;
        Ok(convert::decode_applied_config(
            self.call((node, address), time_limit, call).await?,
        )?)
    }

    /// See [`super::MeshHost::is_silent`].
    pub async fn is_silent(
        &self,
        node: NodeId,
        address: SocketAddr,
        member: NodeId,
    ) -> Result<bool, PeerError> {
        let request = wire::SilenceRequest {
            member: convert::encode_node(member),
        };
        let call = async |mut stub: Stub| stub.silence(request).await;
        Ok(self
            .call((node, address), CALL_TIMEOUT, call)
            .await?
            .is_silent)
    }

    /// See [`super::MeshHost::must_wait`].
    pub async fn must_wait(
        &self,
        node: NodeId,
        address: SocketAddr,
        ticket: u64,
    ) -> Result<bool, PeerError> {
        let call = async |mut stub: Stub| stub.turn(wire::TurnRequest { ticket }).await;
        Ok(self
            .call((node, address), CALL_TIMEOUT, call)
            .await?
            .must_wait)
    }

    /// See [`super::MeshHost::ping`].
    pub async fn ping(
        &self,
        node: NodeId,
        address: SocketAddr,
        generation: u64,
    ) -> Result<u64, PeerError> {
        let request = wire::PingRequest {
            generation,
            homes: None,
        };
        let call = async |mut stub: Stub| stub.ping(request).await;
        Ok(self
            .call_by((node, address, ProvenBy::Authority), CALL_TIMEOUT, call)
            .await?
            .generation)
    }

    /// A ping with an envelope: see [`super::MeshHost::exchange_homes`]. Also returns the member's generation.
    pub async fn exchange_homes(
        &self,
        to: (NodeId, SocketAddr),
        generation: u64,
        ours: &super::HomeEnvelope,
    ) -> Result<(u64, Option<super::HomeEnvelope>), PeerError> {
        let homes = Some(convert::encode_home_envelope(ours));
        let call = async |mut stub: Stub| stub.ping(wire::PingRequest { generation, homes }).await;
        let reply = self
            .call_by((to.0, to.1, ProvenBy::Authority), CALL_TIMEOUT, call)
            .await?;
        let theirs = reply.homes.map(convert::decode_home_envelope).transpose()?;
        Ok((reply.generation, theirs))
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

/// Does one of the two trust another CA?
fn by_other_keys(error: &PeerError) -> bool {
    let refused = |refusal: &Refusal| refusal.code == "unproven";
    matches!(error, PeerError::Refused { refusal, .. } if refused(refusal))
        || matches!(
            error,
            PeerError::Unproven {
                why: Unproven::OtherAuthority,
                ..
            }
        )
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
