//! One method for each request to another member, with its timeout.

use super::{PeerError, Peers, Stub, WORK_TIMEOUT};
use crate::peer::convert::{self, BadMessage};
use crate::peer::types::{
    AuthorityAnswer, CatalogAnswer, CheckAnswer, CompareAnswer, ConfigRequest, KeysAnswer,
    MembershipAnswer, MembershipRequest, Refusal, RowCheckRequest, SentKeys, TableCompareRequest,
    VouchQuestion, Voucher,
};
use crate::peer::{CallerWrites, HomeEnvelope};
use pgaa_base::trust::names::DER_BYTES_MAX;
use pgaa_base::trust::verify::{ProvenBy, Unproven};
use pgaa_base::trust::{TokenEntry, TokenId};
use pgaa_core::clock::pair::{Exchange, Instants};
use pgaa_core::cluster::mesh_config::AppliedConfig;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease;
use pgaa_core::ids::NodeId;
use pgaa_core::join::{JoinLeaseRequest, LeaseAnswer, StepAnswer, StepRequest};
use pgaa_core::schema::lease;
use pgaa_proto::v1 as wire;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use zeroize::Zeroizing;

/// The timeout for a call that only reads or remembers something.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a lease: the member writes it to disk first.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a trial of settings, which can make six requests to the backups' repository.
const CHECK_TIMEOUT: Duration = Duration::from_secs(150);
/// The timeout for a restart of a member's server; a little less than the command line waits.
const RESTART_TIMEOUT: Duration = Duration::from_secs(590);

impl Peers {
    /// See [`crate::peer::MeshHost::exchange`].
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

    /// See [`crate::peer::MeshHost::catalog`].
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

    /// See [`crate::peer::MeshHost::membership`].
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

    /// See [`crate::peer::MeshHost::fetch_keys`].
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

    /// See [`crate::peer::MeshHost::exchange_tokens`].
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

    /// See [`crate::peer::MeshHost::authority`].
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

    /// See [`crate::peer::MeshHost::lease`].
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

    /// See [`crate::peer::MeshHost::join_step`].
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

    /// See [`crate::peer::MeshHost::compare`].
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

    /// See [`crate::peer::MeshHost::check_rows`].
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

    /// See [`crate::peer::MeshHost::vouch`].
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

    /// See [`crate::peer::MeshHost::schema_lease`].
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

    /// See [`crate::peer::MeshHost::home_lease`].
    pub async fn home_lease(
        &self,
        node: NodeId,
        address: SocketAddr,
        question: home_lease::HomeRequest,
        caller: &CallerWrites,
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

    /// See [`crate::peer::MeshHost::move_home`].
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

    /// See [`crate::peer::MeshHost::configure`].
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

    /// See [`crate::peer::MeshHost::is_silent`].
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

    /// See [`crate::peer::MeshHost::must_wait`].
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

    /// See [`crate::peer::MeshHost::ping`].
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

    /// A ping with an envelope: see [`crate::peer::MeshHost::exchange_homes`]. Also returns the member's generation.
    pub async fn exchange_homes(
        &self,
        to: (NodeId, SocketAddr),
        generation: u64,
        ours: &HomeEnvelope,
    ) -> Result<(u64, Option<HomeEnvelope>), PeerError> {
        let homes = Some(convert::encode_home_envelope(ours));
        let call = async |mut stub: Stub| stub.ping(wire::PingRequest { generation, homes }).await;
        let reply = self
            .call_by((to.0, to.1, ProvenBy::Authority), CALL_TIMEOUT, call)
            .await?;
        let theirs = reply.homes.map(convert::decode_home_envelope).transpose()?;
        Ok((reply.generation, theirs))
    }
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
