//! Answers other members. Who calls was proven by the connection.

use crate::cluster::{clones, keys, membership};
use crate::failover;
use crate::rows::{check, verify};
use crate::state::context::DaemonContext;
use crate::state::schema_votes;
use pgaa_base::events::EventKind;
use pgaa_base::trust::{TokenEntry, TokenId};
use pgaa_core::clock::pair::Instants;
use pgaa_core::cluster::mesh_config::AppliedConfig;
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease;
use pgaa_core::ids::{KeyPrint, NodeId};
use pgaa_core::join::{JoinLeaseRequest, LeaseAnswer, StepAnswer, StepRequest};
use pgaa_core::schema::lease;
use pgaa_network::peer::{
    AuthorityAnswer, CatalogAnswer, CatalogTable, CheckAnswer, CompareAnswer, ConfigRequest,
    HomeEnvelope, KeysAnswer, MembershipAnswer, MembershipRequest, MeshHost, Refusal,
    RowCheckRequest, SentKeys, TableCompareRequest, VouchQuestion, Voucher,
};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The answers of one agent.
pub struct MeshService(pub Arc<DaemonContext>);

impl MeshService {
    fn roster(&self) -> Result<Arc<Roster>, Refusal> {
        self.0.cluster.roster().ok_or_else(no_cluster)
    }

    fn with_roster<T>(&self, read: impl FnOnce(&Roster) -> T) -> Result<T, Refusal> {
        self.0.cluster.with_roster(read).ok_or_else(no_cluster)
    }
}

fn no_cluster() -> Refusal {
    Refusal::new("not_a_member", "this node is in no cluster yet")
}

#[tonic::async_trait]
impl MeshHost for MeshService {
    fn admits(&self, from: NodeId, key: Option<KeyPrint>) -> Result<(), Refusal> {
        let (is_removed, known) = self.with_roster(|roster| {
            let known = roster.record(from).and_then(|record| record.key);
            (roster.tombstones.contains_key(&from), known)
        })?;
        if self.0.cluster.lifecycle().copied {
            let text = "this machine is a copy of the requested node, and is quarantined";
            return Err(Refusal::new("apart", text));
        }
        if is_removed {
            self.0.for_cluster.formation.note_removed_caller(from);
            let text = "this node was removed from the mesh; it can only join as a new one";
            return Err(Refusal::new("removed", text));
        }
        if known.is_some() && known != key {
            let text = "another machine with another key has joined as this node";
            return Err(Refusal::new("other_key", text));
        }
        self.0.cluster.note_answer(from, self.0.clocks.mono());
        Ok(())
    }

    fn is_outdated(&self, member: NodeId) -> bool {
        self.0.peers.is_outdated(member)
    }

    fn expects(&self, address: IpAddr) -> bool {
        let member = self.0.cluster.with_roster(|roster| {
            let mut records = roster.all_records();
            records.any(|record| record.endpoints.grpc.ip().to_canonical() == address)
        });
        member == Some(true) || self.0.for_cluster.formation.founding().is_seed(address)
    }

    async fn exchange(
        &self,
        from: NodeId,
        have: BTreeMap<NodeId, u64>,
        mut offer: Roster,
    ) -> Result<(Roster, Vec<NodeId>), Refusal> {
        clones::drop_clone_records(&self.0, from, &mut offer).await?;
        let now = self.0.clocks.now();
        self.0
            .cluster
            .merge(&offer, now)
            .map_err(|error| Refusal::new("parted", &error.to_string()))?;
        let roster = self.roster()?;
        let older = |node: &NodeId, version: u64| {
            roster
                .record(*node)
                .is_none_or(|known| known.version < version)
                && !roster.tombstones.contains_key(node)
                && *node != self.0.id()
        };
        let want = have
            .iter()
            .filter(|(n, v)| older(n, **v))
            .map(|(n, _)| *n)
            .collect();
        let newer = roster.with_records(|record| {
            have.get(&record.node)
                .is_none_or(|version| *version < record.version)
        });
        Ok((newer, want))
    }

    async fn catalog(&self) -> Result<CatalogAnswer, Refusal> {
        let facts = self.0.server.last_facts();
        let facts = facts.ok_or_else(|| Refusal::new("unknown", "PostgreSQL does not answer"))?;
        let tables = facts.tables.iter().filter(|table| table.replicable);
        Ok(CatalogAnswer {
            digest: facts.catalog,
            tables: tables
                .map(|table| CatalogTable {
                    name: table.name.clone(),
                    structure: table.structure,
                    primary_key: table.primary_key,
                })
                .collect(),
        })
    }

    fn instants(&self) -> Instants {
        self.0.clocks.instants()
    }

    async fn membership(
        &self,
        _from: NodeId,
        request: MembershipRequest,
        keys: Option<SentKeys>,
    ) -> Result<MembershipAnswer, Refusal> {
        membership::answer_request(&self.0.for_cluster, &request, keys)
    }

    async fn fetch_keys(&self, from: NodeId, csr_der: &[u8]) -> Result<KeysAnswer, Refusal> {
        keys::answer_request(&self.0.for_cluster, from, csr_der)
    }

    async fn exchange_tokens(
        &self,
        _from: NodeId,
        theirs: BTreeMap<TokenId, TokenEntry>,
    ) -> Result<BTreeMap<TokenId, TokenEntry>, Refusal> {
        self.0
            .for_cluster
            .trust
            .tokens
            .merge(&theirs)
            .map_err(|error| Refusal::new("store", &error.to_string()))?;
        Ok(self.0.for_cluster.trust.tokens.share())
    }

    async fn authority(&self, from: NodeId) -> Result<AuthorityAnswer, Refusal> {
        let roster = self.roster()?;
        // A node that the decree names has proven the token to the founder and is about to be ready.
        let founding = roster.everyone().contains(&from) && roster.decree.member(from).is_some();
        let ready = roster
            .record(from)
            .is_some_and(|record| record.state == pgaa_core::cluster::state::NodeState::Ready);
        if !ready && !founding {
            let text = "the CA's key is given to founding and ready members only";
            return Err(Refusal::new("not_ready", text));
        }
        let parts = self
            .0
            .for_cluster
            .trust
            .with_authority(|a| (a.key_pkcs8(), a.ca_der().to_vec()));
        let (key_pkcs8, ca_der) = parts
            .ok_or_else(|| Refusal::new("no_authority", "this member does not hold the CA"))?;
        self.0.record_event(
            EventKind::AuthorityGiven,
            format!("the CA's key was given to {}", roster.name_of(from)),
        );
        Ok(AuthorityAnswer { key_pkcs8, ca_der })
    }

    async fn lease(&self, from: NodeId, request: JoinLeaseRequest) -> Result<LeaseAnswer, Refusal> {
        crate::join::lease::answer_request(&self.0.for_join, from, request).await
    }

    async fn join_step(&self, from: NodeId, request: StepRequest) -> Result<StepAnswer, Refusal> {
        crate::join::lease::perform_step(&self.0.for_join, from, request).await
    }

    async fn compare(
        &self,
        table: &str,
        request: TableCompareRequest,
    ) -> Result<CompareAnswer, Refusal> {
        let answer = verify::answer_request(&self.0.for_rows, table, request).await;
        answer.map_err(|error| Refusal::new("compare", &format!("{error:#}")))
    }

    async fn check_rows(
        &self,
        table: &str,
        request: RowCheckRequest,
    ) -> Result<CheckAnswer, Refusal> {
        let answer = check::answer_request(&self.0.for_rows, table, request).await;
        answer.map_err(|error| Refusal::new("check", &format!("{error:#}")))
    }

    async fn vouch(&self, from: NodeId, question: VouchQuestion) -> Result<Voucher, Refusal> {
        clones::answer_question(&self.0, from, question).await
    }

    async fn schema_lease(
        &self,
        from: NodeId,
        request: lease::SchemaRequest,
    ) -> Result<lease::SchemaResponse, Refusal> {
        schema_votes::answer_request(&self.0.for_schema, from, &request).await
    }

    async fn home_lease(
        &self,
        from: NodeId,
        request: home_lease::HomeRequest,
        caller: pgaa_network::peer::CallerWrites,
    ) -> Result<home_lease::HomeResponse, Refusal> {
        failover::lease::answer_request(&self.0.for_failover, from, request, caller).await
    }

    async fn move_home(&self, home: HomeKey, to: NodeId) -> Result<(), Refusal> {
        let moved = failover::home::answer_move(&self.0.for_failover, &home, to).await;
        moved.map_err(|error| Refusal::new("not_moved", &format!("{error:#}")))
    }

    async fn configure(&self, request: ConfigRequest) -> Result<AppliedConfig, Refusal> {
        crate::config::answer_request(&self.0.for_config, request).await
    }

    fn must_wait(&self, from: NodeId, ticket: u64) -> bool {
        failover::turns::must_wait(&self.0.for_failover, from, ticket)
    }

    async fn is_silent(&self, member: NodeId) -> bool {
        failover::silence::is_silent(&self.0.for_failover, member).await
    }

    fn exchange_homes(&self, from: NodeId, theirs: HomeEnvelope) -> Option<HomeEnvelope> {
        Some(failover::pings::answer_ping(
            &self.0.for_failover,
            from,
            theirs,
        ))
    }

    async fn ping(&self, _from: NodeId, _generation: u64) -> u64 {
        self.0.identity.generation()
    }
}
