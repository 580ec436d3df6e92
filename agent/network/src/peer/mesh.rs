//! Answers members. Who calls is the node in the certificate, checked on every call.
//!
//! Translates and nothing else; the answers are the host's.

use super::convert::{self, BadMessage};
use super::listener::ConnectionInfo;
use super::types::{MeshHost, Refusal};
use pgaa_base::trust::Credentials;
use pgaa_base::trust::verify::{ProvenBy, Unproven};
use pgaa_core::cluster::versions::UPGRADE_PATHS;
use pgaa_core::ids::NodeId;
use pgaa_proto::v1 as wire;
use std::sync::Arc;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status};

/// Where a status carries the refusal's word.
const REASON: &str = "pgaa-reason";

/// The service.
#[derive(Clone)]
pub(super) struct MeshService {
    pub(super) host: Arc<dyn MeshHost>,
}

/// Judges callers by their connection, before anything of a request is read.
#[derive(Clone)]
pub(super) struct Guard {
    pub(super) host: Arc<dyn MeshHost>,
    pub(super) credentials: Arc<Credentials>,
}

/// The member that calls.
#[derive(Debug, Clone, Copy)]
struct Caller(NodeId);

impl Guard {
    /// Notes in a request which member calls. Refuses everybody else. By its own key alone a member gets
    /// the new keys, and the records that say that there are any.
    pub(super) fn admit(
        &self,
        method: Option<&str>,
        extensions: &mut http::Extensions,
    ) -> Result<(), Status> {
        let info = extensions.get::<Arc<ConnectionInfo>>();
        let info = info.ok_or_else(|| Status::internal("the connection is unknown"))?;
        let renews = matches!(method, Some("Exchange" | "FetchKeys"));
        let caller = self.caller(info, renews)?;
        // An outdated caller may still ping and exchange records, which show when it has been upgraded.
        if self.host.is_outdated(caller) && !matches!(method, Some("Exchange" | "Ping")) {
            let text = format!("this agent is too old for the mesh. {UPGRADE_PATHS}");
            return Err(Refusal::new("outdated", &text).into());
        }
        extensions.insert(Caller(caller));
        Ok(())
    }

    /// The member that calls, if it is one, and if it may.
    fn caller(&self, info: &ConnectionInfo, renews: bool) -> Result<NodeId, Status> {
        let proven = info.proven(&self.credentials).map_err(unproven_status)?;
        if proven.by == ProvenBy::KnownKey && !renews {
            return Err(unproven_status(Unproven::OtherAuthority));
        }
        let Some(cluster) = self.credentials.cluster() else {
            return Err(Status::from(Refusal::new(
                "not_a_member",
                "this node is in no cluster yet",
            )));
        };
        if proven.name.cluster != cluster {
            let text = format!("this is cluster {cluster}, not {}", proven.name.cluster);
            return Err(Status::from(Refusal::new("other_cluster", &text)));
        }
        if proven.name.node == self.credentials.node() {
            let text = "the caller has the UUID of this node: one is a copy of the other";
            return Err(Status::from(Refusal::new("twin", text)));
        }
        self.host.admits(proven.name.node, info.peer_key)?;
        Ok(proven.name.node)
    }
}

/// The member that calls, as [`Guard::admit`] has noted it.
fn caller<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let caller = request.extensions().get::<Caller>();
    let caller = caller.ok_or_else(|| Status::internal("the caller was not checked"))?;
    Ok(caller.0)
}

fn unproven_status(why: Unproven) -> Status {
    let text = format!("the call was refused: {why}");
    status_with_reason(Code::Unauthenticated, "unproven", &text)
}

/// `refusal_of` reads it back.
impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Status {
        status_with_reason(Code::PermissionDenied, &refusal.code, &refusal.message)
    }
}

impl From<BadMessage> for Status {
    fn from(bad: BadMessage) -> Status {
        status_with_reason(Code::InvalidArgument, "malformed", &bad.to_string())
    }
}

fn status_with_reason(code: Code, reason: &str, message: &str) -> Status {
    let mut metadata = MetadataMap::new();
    if let Ok(reason) = reason.parse() {
        metadata.insert(REASON, reason);
    }
    Status::with_metadata(code, convert::text_of_refusal(message), metadata)
}

/// The refusal in a status, if a host refused.
pub(super) fn refusal_of(status: &Status) -> Option<Refusal> {
    let reason = status.metadata().get(REASON)?.to_str().ok()?;
    convert::decode_refusal(reason.to_owned(), status.message().to_owned()).ok()
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl wire::mesh_server::Mesh for MeshService {
    async fn exchange(
        &self,
        request: Request<wire::ExchangeRequest>,
    ) -> Reply<wire::ExchangeReply> {
        let from = caller(&request)?;
        let requested = request.into_inner();
        let have = convert::decode_versions(requested.have)?;
        let offer = convert::decode_roster(requested.offer)?;
        let answer = self.host.exchange(from, have, offer).await;
        let (roster, want) = answer?;
        Ok(Response::new(wire::ExchangeReply {
            roster: Some(convert::encode_roster(&roster)),
            want: want.into_iter().map(convert::encode_node).collect(),
        }))
    }

    async fn fetch_catalog(
        &self,
        request: Request<wire::CatalogRequest>,
    ) -> Reply<wire::CatalogReply> {
        caller(&request)?;
        let catalog = self.host.catalog().await?;
        Ok(Response::new(convert::encode_catalog(&catalog)))
    }

    async fn measure_clock(&self, request: Request<wire::ClockPing>) -> Reply<wire::ClockPong> {
        let received = self.host.instants();
        caller(&request)?;
        let answered = self.host.instants();
        Ok(Response::new(wire::ClockPong {
            received_us: received.raw_us,
            answered_us: answered.raw_us,
            ahead_us: answered.ahead_us,
            error_us: answered.error_us,
        }))
    }

    async fn change_members(
        &self,
        request: Request<wire::MemberQuestion>,
    ) -> Reply<wire::MemberReply> {
        let from = caller(&request)?;
        let mut requested = request.into_inner();
        let keys = requested
            .keys
            .take()
            .map(convert::decode_sent_keys)
            .transpose();
        let keys = keys?;
        let question = convert::decode_membership_request(requested)?;
        let answer = self.host.membership(from, question, keys).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_membership_answer(&answer)))
    }

    async fn fetch_keys(&self, request: Request<wire::KeysRequest>) -> Reply<wire::KeysReply> {
        let from = caller(&request)?;
        let requested = request.into_inner();
        let answer = self.host.fetch_keys(from, &requested.csr_der).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_keys_answer(&answer)))
    }

    async fn exchange_tokens(&self, request: Request<wire::TokenSet>) -> Reply<wire::TokenSet> {
        let from = caller(&request)?;
        let theirs = convert::decode_tokens(request.into_inner())?;
        let ours = self.host.exchange_tokens(from, theirs).await;
        let ours = ours?;
        Ok(Response::new(convert::encode_tokens(&ours)))
    }

    async fn fetch_authority(
        &self,
        request: Request<wire::AuthorityRequest>,
    ) -> Reply<wire::AuthorityReply> {
        let from = caller(&request)?;
        let answer = self.host.authority(from).await?;
        Ok(Response::new(wire::AuthorityReply {
            key_pkcs8: answer.key_pkcs8.to_vec(),
            ca_der: answer.ca_der,
        }))
    }

    async fn lease(&self, request: Request<wire::LeaseRequest>) -> Reply<wire::LeaseReply> {
        let from = caller(&request)?;
        let question = convert::decode_join_lease_request(request.into_inner())?;
        let answer = self.host.lease(from, question).await?;
        Ok(Response::new(convert::encode_lease_answer(&answer)))
    }

    async fn join_step(
        &self,
        request: Request<wire::JoinStepRequest>,
    ) -> Reply<wire::JoinStepReply> {
        let from = caller(&request)?;
        let question = convert::decode_step_request(request.into_inner())?;
        let answer = self.host.join_step(from, question).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_step_answer(&answer)))
    }

    async fn compare_rows(
        &self,
        request: Request<wire::CompareRequest>,
    ) -> Reply<wire::CompareReply> {
        caller(&request)?;
        let asked = convert::decode_table_compare_request(request.into_inner());
        let (table, question) = asked?;
        let answer = self.host.compare(&table, question).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_compare_answer(&answer)))
    }

    async fn check_rows(&self, request: Request<wire::CheckRequest>) -> Reply<wire::CheckReply> {
        caller(&request)?;
        let asked = convert::decode_row_check_request(request.into_inner());
        let (table, question) = asked?;
        let answer = self.host.check_rows(&table, question).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_check_answer(&answer)))
    }

    async fn vouch(&self, request: Request<wire::VouchRequest>) -> Reply<wire::VouchReply> {
        let from = caller(&request)?;
        let claim = convert::decode_claim(request.into_inner())?;
        let answer = self.host.vouch(from, claim).await;
        let super::Voucher { run, is_moved } = answer?;
        Ok(Response::new(wire::VouchReply { run, is_moved }))
    }

    async fn schema_lease(
        &self,
        request: Request<wire::SchemaLeaseRequest>,
    ) -> Reply<wire::SchemaLeaseReply> {
        let from = caller(&request)?;
        let question = convert::decode_schema_request(request.into_inner())?;
        let answer = self.host.schema_lease(from, question).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_schema_answer(&answer)))
    }

    async fn home_lease(
        &self,
        request: Request<wire::HomeLeaseRequest>,
    ) -> Reply<wire::HomeLeaseReply> {
        let from = caller(&request)?;
        let (question, writes) = convert::decode_home_request(request.get_ref())?;
        let answer = self.host.home_lease(from, question, writes).await;
        let answer = answer?;
        Ok(Response::new(convert::encode_home_answer(answer)))
    }

    async fn site_lease(
        &self,
        request: Request<wire::HomeLeaseRequest>,
    ) -> Reply<wire::HomeLeaseReply> {
        self.home_lease(request).await
    }

    async fn move_home(
        &self,
        request: Request<wire::MoveHomeRequest>,
    ) -> Reply<wire::MoveHomeReply> {
        caller(&request)?;
        let to = convert::decode_node("to", &request.get_ref().to)?;
        let home = convert::decode_home_key(request.into_inner().site)?;
        self.host.move_home(home, to).await?;
        Ok(Response::new(wire::MoveHomeReply {}))
    }

    async fn configure(
        &self,
        request: Request<wire::ConfigureRequest>,
    ) -> Reply<wire::ConfigureReply> {
        caller(&request)?;
        let question = convert::decode_config_request(request.into_inner())?;
        let applied = self.host.configure(question).await;
        let cut = |it: Refusal| {
            Status::from(Refusal::new(
                &it.code,
                &convert::text_of_refusal(&it.message),
            ))
        };
        Ok(Response::new(convert::encode_applied_config(
            &applied.map_err(cut)?,
        )))
    }

    async fn silence(&self, request: Request<wire::SilenceRequest>) -> Reply<wire::SilenceReply> {
        caller(&request)?;
        let member = convert::decode_node("member", &request.get_ref().member)?;
        let is_silent = self.host.is_silent(member).await;
        Ok(Response::new(wire::SilenceReply { is_silent }))
    }

    async fn turn(&self, request: Request<wire::TurnRequest>) -> Reply<wire::TurnReply> {
        let must_wait = self
            .host
            .must_wait(caller(&request)?, request.get_ref().ticket);
        Ok(Response::new(wire::TurnReply { must_wait }))
    }

    async fn ping(&self, request: Request<wire::PingRequest>) -> Reply<wire::PingReply> {
        let from = caller(&request)?;
        let wire::PingRequest { generation, homes } = request.into_inner();
        let generation = self.host.ping(from, generation).await;
        let theirs = homes.map(convert::decode_home_envelope).transpose()?;
        let ours = theirs.and_then(|it| self.host.exchange_homes(from, it));
        let homes = ours.as_ref().map(convert::encode_home_envelope);
        Ok(Response::new(wire::PingReply { generation, homes }))
    }
}
