//! Answers nodes that share a join token and, as yet, no CA.

use crate::cluster::stranded::refuse_if_stranded;
use crate::cluster::vacancy::reserve_place;
use crate::state::context::DaemonContext;
use pgaa_base::events::EventKind;
use pgaa_base::trust::{TokenId, Tokens};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::founding::{Hello, Request, Response};
use pgaa_core::ids::{KeyPrint, Name, NodeId};
use pgaa_network::peer::{Enrolled, PairingHost, Refusal};
use std::sync::Arc;

/// The answers of one agent.
pub struct PairingService(pub Arc<DaemonContext>);

#[tonic::async_trait]
impl PairingHost for PairingService {
    fn tokens(&self) -> &Tokens {
        &self.0.for_cluster.trust.tokens
    }

    fn cluster_name(&self) -> &Name {
        &self.0.settings.policy.cluster_name
    }

    fn known_key(&self, node: NodeId) -> Option<KeyPrint> {
        let key = |roster: &Roster| roster.record(node)?.key;
        self.0.cluster.with_roster(key).flatten()
    }

    async fn founding(&self, from: NodeId, request: Request) -> Response {
        let node = &self.0;
        let refuse = |reason: &str| Response::PromiseHeld {
            holder: node.id(),
            reason: reason.to_owned(),
        };
        let Some(hello) = node.for_cluster.hello() else {
            return refuse("this node is still preparing its database; ask again");
        };
        let now = node.clocks.mono();
        let mut machine = node.for_cluster.formation.founding();
        machine.set_me(hello);
        let (response, persist) = machine.answer_request(now, from, &request);
        // A promise must be on disk before it is sent.
        if persist {
            if let Err(error) = node.store.set_founding(machine.durable()) {
                log::error!("a vote could not be stored, so this node doesn't vote: {error}");
                return refuse("this node can't store its vote; see its log");
            }
            machine.note_saved();
        }
        drop(machine);
        node.for_cluster.formation.wake();
        response
    }

    async fn enrol(
        &self,
        from: NodeId,
        token: &TokenId,
        hello: Hello,
        csr_der: &[u8],
        is_mesh_lost: bool,
    ) -> Result<Enrolled, Refusal> {
        let node = &self.0;
        let roster = node
            .cluster
            .roster()
            .ok_or_else(|| Refusal::new("not_a_member", "this node is in no cluster yet"))?;
        check_acceptable(&roster, from, &hello)?;
        refuse_if_stranded(&node.for_cluster, &roster, &hello, is_mesh_lost).await?;
        let no_authority = || {
            let text = "this member does not hold the CA yet; ask another one";
            Refusal::new("no_authority", text)
        };
        // A member gets the tokens' limits together with the CA, so it can't check for a vacancy before that.
        if !node.for_cluster.trust.holds_authority() {
            return Err(no_authority());
        }
        reserve_place(&node.for_cluster, &roster, &hello, token).await?;
        let now = node.clocks.wall();
        let issued = node.for_cluster.trust.with_authority(|authority| {
            let names = pgaa_base::trust::names::default_names(
                &hello.name,
                Some(hello.endpoints.postgres.ip()),
            );
            let certificate =
                authority.issue_named(csr_der, roster.decree.cluster, from, now, &names)?;
            Ok::<_, pgaa_base::trust::AuthorityError>((certificate, authority.ca_der().clone()))
        });
        let (certificate, ca) = issued
            .ok_or_else(no_authority)?
            .map_err(|error| Refusal::new("bad_request", &error.to_string()))?;
        let keyring = node
            .for_cluster
            .trust
            .keys()
            .map_err(|error| Refusal::new("no_keyring", &format!("{error:#}")))?;
        node.for_cluster.trust.count_token(token, from);
        node.for_cluster.formation.founding().note_settled(from);
        node.record_event(
            EventKind::EnrolledMember,
            format!(
                "{} ({from}) was enrolled with token {}",
                hello.name,
                token.as_str()
            ),
        );
        Ok(Enrolled {
            certificate_der: certificate.to_vec(),
            ca_der: ca.to_vec(),
            keyring,
            roster: Arc::unwrap_or_clone(roster),
        })
    }
}

/// May this node become a member? Clones and removed ones may not.
fn check_acceptable(roster: &Roster, from: NodeId, hello: &Hello) -> Result<(), Refusal> {
    if roster.tombstones.contains_key(&from) {
        let text = format!(
            "{from} was removed or has left: it can only join as a new node; run `pgaa-agent image \
             prepare` there, which gives it a new identity"
        );
        return Err(Refusal::new("removed", &text));
    }
    if hello.cluster_name != roster.decree.cluster_name {
        let text = format!(
            "this is cluster {:?}; correct cluster.name there",
            roster.decree.cluster_name.as_str()
        );
        return Err(Refusal::new("wrong_cluster", &text));
    }
    let twin = roster.records.values().find(|record| {
        record.node != from
            && record.system_identifier != 0
            && record.system_identifier == hello.system_identifier
    });
    if let Some(twin) = twin {
        let text = format!(
            "its PostgreSQL has the system identifier of {} ({}): it is a copy of that data directory; create a new \
             PostgreSQL cluster there with initdb",
            twin.name, twin.node
        );
        return Err(Refusal::new("clone", &text));
    }
    Ok(())
}
