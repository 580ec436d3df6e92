//! Agents of a test, over 127.0.0.1: real TLS, real gRPC, hosts that answer from memory.

mod mesh;
mod pairing;

use super::*;
use pgaa_base::clock::Clocks;
use pgaa_base::durable;
use pgaa_base::trust::{
    Authority, Credentials, JoinToken, Keyring, TokenEntry, TokenId, Tokens, credentials::TlsFiles,
};
use pgaa_core::cluster::membership::MemberVerdict;
use pgaa_core::cluster::record::Endpoints;
use pgaa_core::cluster::roster::{Decree, FoundingMember, Roster};
use pgaa_core::founding::{DataHeld, Hello, Request, Response};
use pgaa_core::ids::{ClusterId, DataEpoch, KeyPrint, Lsn, Name, NodeId, Ordinal};
use pgaa_core::join::{
    JoinLeaseRequest, LeaseAnswer, LeaseKind, LeaseVerdict, MemberStep, ServerFacts, StepAnswer,
    StepRequest,
};
use pgaa_core::rows::{
    Content, ReadTime, Repair, RepairOutcome, RowState, Stamp, ValuePart, Version,
};
use pgaa_core::schema::unreplicated::{Unreplicated, UnreplicatedKind};
use pgaa_core::time::Wall;
use pgaa_core::verify::{Definition, Digest, Key, Orphans};
use ring::rand::SystemRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use uuid::Uuid;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(0xC));
const DAY_MS: i64 = 86_400_000;

fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

fn shop() -> Name {
    Name::new("shop").unwrap()
}

fn authority(now: Wall) -> Authority {
    Authority::create(CLUSTER, now).unwrap()
}

fn hello(node: NodeId) -> Hello {
    let at = |port| SocketAddr::from(([10, 0, 0, 1], port));
    Hello {
        node,
        name: Name::new("one").unwrap(),
        cluster_name: shop(),
        endpoints: Endpoints {
            grpc: at(7432),
            gossip: at(7432),
            postgres: at(5432),
        },
        generation: 3,
        epoch: DataEpoch(Uuid::from_u128(5)),
        system_identifier: 6,
        expect: 3,
        data: DataHeld::Empty,
        cluster: None,
        enrols: false,
        known: vec![(id(9), at(9))],
        promised: None,
    }
}

fn roster() -> Roster {
    let member = FoundingMember {
        node: id(1),
        name: Name::new("one").unwrap(),
        ordinal: Ordinal(1),
        epoch: DataEpoch(Uuid::from_u128(5)),
    };
    Roster::founded(Decree {
        cluster: CLUSTER,
        cluster_name: shop(),
        founder: id(1),
        founder_holds_data: false,
        ancestors: Vec::new(),
        members: vec![member],
    })
}

/// Answers from memory.
struct Host {
    node: NodeId,
    name: Name,
    clocks: Clocks,
    tokens: Tokens,
    keyring: Keyring,
    authority: Mutex<Option<Authority>>,
    removed: Mutex<BTreeSet<NodeId>>,
    keys: Mutex<BTreeMap<NodeId, KeyPrint>>,
    /// Whom the questions came from.
    asked: Mutex<Vec<NodeId>>,
}

#[tonic::async_trait]
impl PairingHost for Host {
    fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    fn cluster_name(&self) -> &Name {
        &self.name
    }

    fn known_key(&self, node: NodeId) -> Option<KeyPrint> {
        self.keys.lock().unwrap().get(&node).copied()
    }

    async fn founding(&self, from: NodeId, _request: Request) -> Response {
        self.asked.lock().unwrap().push(from);
        Response::Hello(hello(self.node))
    }

    async fn enrol(
        &self,
        from: NodeId,
        token: &TokenId,
        _hello: Hello,
        csr_der: &[u8],
        _is_mesh_lost: bool,
    ) -> Result<Enrolled, Refusal> {
        self.asked.lock().unwrap().push(from);
        let authority = self.authority.lock().unwrap();
        let authority = authority
            .as_ref()
            .ok_or_else(|| Refusal::new("no_authority", "no CA"))?;
        let issued = authority.issue(csr_der, CLUSTER, from, self.clocks.wall());
        let certificate = issued.map_err(|e| Refusal::new("bad_request", &e.to_string()))?;
        self.tokens.count_use(token, self.node).unwrap();
        Ok(Enrolled {
            certificate_der: certificate.to_vec(),
            ca_der: authority.ca_der().to_vec(),
            keyring: self.keyring.clone(),
            roster: roster(),
        })
    }
}

/// One of each kind.
fn unreplicated() -> Vec<Unreplicated> {
    let one = |kind: UnreplicatedKind| Unreplicated {
        kind,
        count: u64::MAX,
        names: vec![format!("public.{}", kind.label())],
    };
    UnreplicatedKind::ALL.into_iter().map(one).collect()
}

#[tonic::async_trait]
impl MeshHost for Host {
    fn is_outdated(&self, _member: NodeId) -> bool {
        false
    }

    fn admits(&self, from: NodeId, _key: Option<KeyPrint>) -> Result<(), Refusal> {
        if self.removed.lock().unwrap().contains(&from) {
            return Err(Refusal::new("removed", "this node was forgotten"));
        }
        Ok(())
    }

    fn expects(&self, _address: std::net::IpAddr) -> bool {
        false
    }

    async fn exchange(
        &self,
        from: NodeId,
        have: BTreeMap<NodeId, u64>,
        offer: Roster,
    ) -> Result<(Roster, Vec<NodeId>), Refusal> {
        self.asked.lock().unwrap().push(from);
        Ok((offer, have.into_keys().collect()))
    }

    async fn catalog(&self) -> Result<CatalogAnswer, Refusal> {
        let name = "public.\"o\u{7}dd\"".to_owned();
        let tables = vec![CatalogTable {
            name,
            structure: u64::MAX,
            primary_key: true,
        }];
        Ok(CatalogAnswer { digest: 7, tables })
    }

    fn instants(&self) -> pgaa_core::clock::pair::Instants {
        self.clocks.instants()
    }

    async fn membership(
        &self,
        _from: NodeId,
        request: MembershipRequest,
        _keys: Option<SentKeys>,
    ) -> Result<MembershipAnswer, Refusal> {
        let MembershipQuestion::Vote(vote) = request.question else {
            return Err(Refusal::new("parted", "this member knows another lineage"));
        };
        let accepted = vote.change.map(|change| (vote.ballot, change));
        Ok(MembershipAnswer {
            verdict: MemberVerdict::Yes(accepted),
            answers: request.about.is_some(),
        })
    }

    async fn fetch_keys(&self, from: NodeId, csr_der: &[u8]) -> Result<KeysAnswer, Refusal> {
        let authority = self.authority.lock().unwrap();
        let authority = authority.as_ref();
        let authority = authority.ok_or_else(|| Refusal::new("later", "no CA"))?;
        let issued = authority.issue(csr_der, CLUSTER, from, self.clocks.wall());
        let certificate = issued.map_err(|e| Refusal::new("bad_request", &e.to_string()))?;
        Ok(KeysAnswer {
            certificate_der: certificate.to_vec(),
            keys: SentKeys {
                ca_der: authority.ca_der().to_vec(),
                ca_key: authority.key_pkcs8(),
                keyring: self.keyring.clone(),
            },
        })
    }

    async fn exchange_tokens(
        &self,
        _from: NodeId,
        theirs: BTreeMap<TokenId, TokenEntry>,
    ) -> Result<BTreeMap<TokenId, TokenEntry>, Refusal> {
        self.tokens
            .merge(&theirs)
            .map_err(|e| Refusal::new("store", &e.to_string()))?;
        Ok(self.tokens.share())
    }

    async fn authority(&self, _from: NodeId) -> Result<AuthorityAnswer, Refusal> {
        let authority = self.authority.lock().unwrap();
        let authority = authority.as_ref();
        let authority = authority.ok_or_else(|| Refusal::new("not_ready", "for members only"))?;
        let ca_der = authority.ca_der().to_vec();
        Ok(AuthorityAnswer {
            key_pkcs8: authority.key_pkcs8(),
            ca_der,
        })
    }

    async fn lease(
        &self,
        _from: NodeId,
        request: JoinLeaseRequest,
    ) -> Result<LeaseAnswer, Refusal> {
        let verdict = if request.kind == LeaseKind::Acquire {
            LeaseVerdict::Granted
        } else {
            LeaseVerdict::Denied {
                holder: Some(request.joiner),
                reason: format!("{:?}", request.ttl),
            }
        };
        Ok(LeaseAnswer {
            verdict,
            epoch: request.epoch + 1,
            roster: roster(),
        })
    }

    async fn join_step(&self, _from: NodeId, request: StepRequest) -> Result<StepAnswer, Refusal> {
        Ok(match request.step {
            MemberStep::CreateSlot { subscription, .. } => {
                StepAnswer::Origins(BTreeMap::from([(subscription, Lsn(1))]))
            }
            MemberStep::DropSlots
            | MemberStep::Commit
            | MemberStep::Withdraw
            | MemberStep::AllowSchema
            | MemberStep::FreezeSchema
            | MemberStep::SuspendAbsent => StepAnswer::Done,
            MemberStep::DumpStructure { snapshot } => StepAnswer::Dump(snapshot.into_bytes()),
            MemberStep::AppliedPositions => StepAnswer::Origins(BTreeMap::new()),
            MemberStep::FindSlot { .. } => StepAnswer::Absent,
            MemberStep::Facts => StepAnswer::Facts(Box::new(facts())),
            MemberStep::Beat => StepAnswer::Heartbeat(5),
            MemberStep::Arrived => StepAnswer::Heartbeat(6),
            MemberStep::InsertPosition => StepAnswer::Position(Lsn(u64::MAX)),
            MemberStep::OriginPositions { since, until } => {
                StepAnswer::Position(Lsn(until.0 - since.0))
            }
        })
    }

    async fn compare(
        &self,
        table: &str,
        request: TableCompareRequest,
    ) -> Result<CompareAnswer, Refusal> {
        Ok(match request {
            TableCompareRequest::Digest(range) => {
                let rows = range.upto.map_or(0, |key| key.len() as u64);
                let hash = [i64::MIN, i64::MAX];
                CompareAnswer::Digest(-1, Digest { rows, hash })
            }
            TableCompareRequest::Bound(range, step) if step > 1 => {
                CompareAnswer::Bound(range.after)
            }
            TableCompareRequest::Bound(..) => CompareAnswer::Bound(None),
            TableCompareRequest::Rows(_) => CompareAnswer::Rows(BTreeMap::new()),
            TableCompareRequest::HashesByKey(keys) => {
                CompareAnswer::Rows(keys.into_iter().map(|key| (key, [1, -1])).collect())
            }
            TableCompareRequest::Beat => CompareAnswer::Beat(table.len() as u64),
            TableCompareRequest::Heartbeats => {
                CompareAnswer::Heartbeats(BTreeMap::from([(self.node, u64::MAX)]))
            }
            TableCompareRequest::Objects(tables, after) => {
                let objects = after.into_iter().map(|object| (object, [i64::MIN, -1]));
                CompareAnswer::Objects((objects.collect(), tables == ["a", "b"]))
            }
            TableCompareRequest::Definitions(objects, characters) => {
                let one = |text: &str| Definition {
                    hash: [1, i64::MAX],
                    text: text.repeat(characters as usize),
                    within: vec!["table a".to_owned(), String::new()],
                };
                let defined = objects.into_iter().map(|object| (object, one("\u{1}\n")));
                CompareAnswer::Definitions(defined.collect())
            }
            TableCompareRequest::Orphans(range) => {
                CompareAnswer::Orphans(vec![orphans(range.after.into_iter().chain(range.upto))])
            }
            TableCompareRequest::OrphansAmong(keys) => {
                CompareAnswer::Orphans(vec![orphans(keys.into_iter())])
            }
            TableCompareRequest::Unreplicated => CompareAnswer::Unreplicated(unreplicated()),
            TableCompareRequest::DigestSmall(_) => CompareAnswer::Digests([].into()),
            TableCompareRequest::WithoutOrphans(tables) => CompareAnswer::Tables(tables),
        })
    }

    async fn check_rows(
        &self,
        _table: &str,
        request: RowCheckRequest,
    ) -> Result<CheckAnswer, Refusal> {
        Ok(match request {
            RowCheckRequest::States(keys) | RowCheckRequest::Versions(keys) => {
                CheckAnswer::States(moment(), keys.iter().map(|_| seen()).collect())
            }
            RowCheckRequest::Begins(keys) => CheckAnswer::Keys(keys.into_iter().collect()),
            RowCheckRequest::Values(versions) => {
                let one = |(key, token): (Key, u32)| {
                    let values = key.into_iter().map(|text| (text, None));
                    match token {
                        0 => None,
                        1 => Some(Content::At(stamp().author, 1)),
                        _ => Some(Content::Values(values.collect())),
                    }
                };
                CheckAnswer::Values(versions.into_iter().map(one).collect())
            }
            // Each field that arrives whole is seen in one of the outcomes.
            RowCheckRequest::Repair(repairs) => {
                let one = |repair: Repair| match (repair.seen, repair.right) {
                    (Some(u32::MAX), Some(right)) if right.stamp == Some(stamp()) => {
                        RepairOutcome::Refused(format!("{:?} {}", right.content, repair.rule))
                    }
                    (None, Some(right)) if right.stamp.is_none() && repair.read_at == moment() => {
                        RepairOutcome::Done
                    }
                    (Some(0), None) => RepairOutcome::Blocked(repair.key),
                    _ => RepairOutcome::Raced,
                };
                CheckAnswer::Repaired(repairs.into_iter().map(one).collect())
            }
            RowCheckRequest::Part((key, 7), column, from) => CheckAnswer::Part(Some(ValuePart {
                text: key.first().map(|key| format!("{key} {column} {from}")),
                more: true,
            })),
            RowCheckRequest::Part(..) => CheckAnswer::Part(None),
            RowCheckRequest::Keyless(_) => CheckAnswer::Keyless(Default::default()),
            RowCheckRequest::Lease(..) => CheckAnswer::Granted(true),
            RowCheckRequest::Pending => CheckAnswer::Pending(7),
        })
    }

    async fn vouch(
        &self,
        from: NodeId,
        question: VouchQuestion,
    ) -> Result<super::Voucher, Refusal> {
        let run = match question {
            VouchQuestion::Claim(claim) if claim.run == 0 => {
                return Err(Refusal::new("twin", &claim.at.to_string()));
            }
            VouchQuestion::Claim(ProcessClaim { run, .. }) | VouchQuestion::CloneRefused(run) => {
                run
            }
            VouchQuestion::Who => from.0.as_u64_pair().1,
        };
        Ok(super::Voucher {
            run,
            is_moved: false,
        })
    }

    async fn home_lease(
        &self,
        _from: NodeId,
        _ask: pgaa_core::failover::home_lease::HomeRequest,
        _caller: super::CallerWrites,
    ) -> Result<pgaa_core::failover::home_lease::HomeResponse, Refusal> {
        Err(Refusal::new("other_mode", "not in this test"))
    }

    async fn move_home(
        &self,
        _home: pgaa_core::failover::home::HomeKey,
        _to: NodeId,
    ) -> Result<(), Refusal> {
        Ok(())
    }

    async fn configure(
        &self,
        _ask: super::ConfigRequest,
    ) -> Result<pgaa_core::cluster::mesh_config::AppliedConfig, Refusal> {
        Ok(Default::default())
    }

    fn must_wait(&self, _from: NodeId, _ticket: u64) -> bool {
        false
    }

    async fn is_silent(&self, _member: NodeId) -> bool {
        false
    }

    async fn schema_lease(
        &self,
        from: NodeId,
        request: pgaa_core::schema::lease::SchemaRequest,
    ) -> Result<pgaa_core::schema::lease::SchemaResponse, Refusal> {
        use pgaa_core::schema::lease::{Denial, RequestKind, SchemaResponse};
        let denial = match request.kind {
            RequestKind::Take => request.known.first().copied().map(Denial::Held),
            RequestKind::Keep => Some(Denial::Waits(from)),
            RequestKind::Return { ended: true } => Some(Denial::Outdated),
            RequestKind::Return { ended: false } => None,
        };
        Ok(SchemaResponse {
            denial,
            newest: request.term,
            last: request.last,
            leases: [request.last, request.term].into(),
            awaited: request.kind == RequestKind::Take,
            announcement: request.announcement,
        })
    }

    async fn ping(&self, _from: NodeId, generation: u64) -> u64 {
        generation + 1
    }

    fn exchange_homes(
        &self,
        _from: NodeId,
        theirs: super::HomeEnvelope,
    ) -> Option<super::HomeEnvelope> {
        Some(theirs)
    }
}

fn moment() -> ReadTime {
    ReadTime {
        run: u64::MAX,
        at_ms: 3,
    }
}

fn orphans(keys: impl Iterator<Item = Key>) -> Orphans {
    Orphans {
        constraint: "c".to_owned(),
        table: "t".to_owned(),
        parent: "p".to_owned(),
        keys: keys.collect(),
    }
}

fn stamp() -> Stamp {
    Stamp {
        at_us: i64::MIN,
        author: id(9),
    }
}

/// A row with something in every field.
fn seen() -> RowState {
    RowState {
        row: Some(Version {
            stamp: Some(stamp()),
            hash: [i64::MIN, i64::MAX],
            token: u32::MAX,
            repaired: true,
        }),
        deleted_us: Some(-1),
        deletes_since_us: Some(i64::MAX),
        bulk_deleted_us: Some(3),
        ordered: true,
        skipped_us: Some(i64::MIN),
        ..RowState::default()
    }
}

/// A server with something to say in every field.
fn facts() -> ServerFacts {
    ServerFacts {
        version_num: 150_020,
        locale: "UTF8, C.UTF-8, C.UTF-8".to_owned(),
        superuser: "admin".to_owned(),
        collation_version: "2.36".to_owned(),
        collation_recorded: "2.31".to_owned(),
        database_bytes: 1,
        free_bytes: Some(2),
        slots_free: 3,
        senders_free: 4,
        workers_free: 5,
        wal_can_be_read: true,
        replicated: ["public.items".to_owned()].into(),
        blockers: vec!["pid 7".to_owned()],
        prepared: vec!["two".to_owned()],
        extensions: ["pglogical".to_owned()].into(),
        untrusted_code: vec!["index i calls f(text)".to_owned()],
    }
}

/// One agent, listening.
struct Agent {
    directory: TempDir,
    node: NodeId,
    clocks: Clocks,
    credentials: Arc<Credentials>,
    host: Arc<Host>,
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: tokio::task::JoinHandle<Result<(), ServeError>>,
}

impl Agent {
    /// A listening agent that holds `token`, with a self-signed certificate.
    async fn start(number: u128, token: &JoinToken) -> Agent {
        Agent::start_in(tempfile::tempdir().unwrap(), number, &shop(), token).await
    }

    async fn start_in(directory: TempDir, number: u128, name: &Name, token: &JoinToken) -> Agent {
        let clocks = Clocks::start();
        let node = id(number);
        let path = directory.path();
        let credentials = Arc::new(Credentials::open(path, node, clocks).unwrap());
        let tokens = Tokens::open(path).unwrap();
        tokens.adopt(token, clocks.wall()).unwrap();
        let host = Arc::new(Host {
            node,
            name: name.clone(),
            clocks,
            tokens,
            keyring: Keyring::generate(&SystemRandom::new()).unwrap(),
            authority: Mutex::new(None),
            removed: Mutex::new(BTreeSet::new()),
            keys: Mutex::default(),
            asked: Mutex::new(Vec::new()),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async {
            let _ = stopped.await;
        };
        let serving = serve_peers(
            listener,
            credentials.clone(),
            host.clone(),
            host.clone(),
            shutdown,
        );
        let task = tokio::spawn(serving);
        Agent {
            directory,
            node,
            clocks,
            credentials,
            host,
            address,
            stop: Some(stop),
            task,
        }
    }

    /// An agent with a certificate of `authority`, issued so many days ago.
    async fn member(number: u128, authority: &Authority, days_ago: i64) -> Agent {
        let directory = tempfile::tempdir().unwrap();
        let clocks = Clocks::start();
        let node = id(number);
        let credentials = Credentials::open(directory.path(), node, clocks).unwrap();
        let at = Wall(clocks.wall().0 - days_ago * DAY_MS);
        let csr = credentials.csr().unwrap();
        let certificate = authority.issue(&csr, CLUSTER, node, at).unwrap();
        // Written past the checks of `install`, which would refuse an expired one.
        let files = TlsFiles::below(directory.path());
        let encode = |der: &[u8]| pem::encode(&pem::Pem::new("CERTIFICATE", der));
        durable::write(&files.ca, encode(authority.ca_der()).as_bytes(), 0o644).unwrap();
        durable::write(&files.certificate, encode(&certificate).as_bytes(), 0o644).unwrap();
        let token = JoinToken::mint().unwrap();
        let agent = Agent::start_in(directory, number, &shop(), &token).await;
        assert_eq!(agent.credentials.cluster(), Some(CLUSTER));
        agent
    }

    /// Takes a new certificate of `authority` into use.
    fn renew(&self, authority: &Authority) {
        let csr = self.credentials.csr().unwrap();
        let now = self.clocks.wall();
        let certificate = authority.issue(&csr, CLUSTER, self.node, now).unwrap();
        let ca = vec![authority.ca_der().clone()];
        self.credentials.install(CLUSTER, certificate, ca).unwrap();
    }

    fn pairing(&self, token: &JoinToken) -> PairingClient {
        PairingClient::new(self.credentials.clone(), shop(), Some(token.clone()))
    }

    fn peers(&self) -> Peers {
        Peers::new(self.credentials.clone())
    }

    fn asked(&self) -> Vec<NodeId> {
        self.host.asked.lock().unwrap().clone()
    }
}
