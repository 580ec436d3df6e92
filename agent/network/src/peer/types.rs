//! The requests and answers between agents, in the program's own types.
//!
//! Must not know the wire: `convert` does.

use pgaa_base::config::WriteMode;
use pgaa_base::trust::keys::KeySet;
use pgaa_base::trust::{Keyring, TokenEntry, TokenId, Tokens};
use pgaa_core::clock::pair::Instants;
use pgaa_core::cluster::membership::{MemberChange, MemberVerdict, VoteRequest};
use pgaa_core::cluster::mesh_config::{AppliedConfig, MeshConfig};
use pgaa_core::cluster::roster::Roster;
use pgaa_core::failover::home::{HomeKey, HomeMessage};
use pgaa_core::failover::home_lease;
use pgaa_core::founding::{Hello, Request, Response};
use pgaa_core::ids::{KeyPrint, LineageId, Name, NodeId};
use pgaa_core::join::{JoinLeaseRequest, LeaseAnswer, StepAnswer, StepRequest};
use pgaa_core::keyless::{Bucket, BucketQuery, CountRepair};
use pgaa_core::rows::{Content, ReadTime, Repair, RepairOutcome, RowState, RowValues, ValuePart};
use pgaa_core::schema::lease;
use pgaa_core::schema::unreplicated::Unreplicated;
use pgaa_core::verify::{Definition, Digest, Key, ObjectName, ObjectPage, Orphans, Range, RowHash};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use zeroize::Zeroizing;

/// A peer understood, and says no.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// A stable word for programs: "removed", "not_ready", "wrong_token".
    pub code: String,
    /// The explanation for people, with the next step.
    pub message: String,
}

impl Refusal {
    /// A refusal.
    #[must_use]
    pub fn new(code: &str, message: &str) -> Refusal {
        Refusal {
            code: code.to_owned(),
            message: message.to_owned(),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

/// The one question of a pairing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PairingQuestion {
    /// A question of the founding protocol.
    Founding(Request),
    /// Make me a member.
    Enrol {
        /// The requester's hello.
        hello: Hello,
        /// The key to certify, PKCS #10 in DER.
        csr_der: Vec<u8>,
        /// Would the requester restore the backups, if the callee were a new machine?
        is_mesh_lost: bool,
    },
}

/// The answer to a pairing request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "one exists for each pairing")]
pub enum PairingAnswer {
    /// The answer to a question of the founding protocol.
    Founding(Response),
    /// You are a member.
    Enrolled(Enrolled),
}

/// The credentials and roster of a new member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolled {
    /// The certificate.
    pub certificate_der: Vec<u8>,
    /// The cluster's CA.
    pub ca_der: Vec<u8>,
    /// The gossip keys.
    pub keyring: Keyring,
    /// The cluster's roster.
    pub roster: Roster,
}

/// Answers nodes that have proven the join token. `from` is the proven UUID; a question that
/// speaks for another one never arrives here.
#[tonic::async_trait]
pub trait PairingHost: Send + Sync + 'static {
    /// The tokens that may be proven.
    fn tokens(&self) -> &Tokens;

    /// The cluster's name in the configuration.
    fn cluster_name(&self) -> &Name;

    /// The key of a member, as far as it is known.
    fn known_key(&self, node: NodeId) -> Option<KeyPrint>;

    /// Answers a question of the founding protocol.
    async fn founding(&self, from: NodeId, request: Request) -> Response;

    /// Makes `from` a member.
    async fn enrol(
        &self,
        from: NodeId,
        token: &TokenId,
        hello: Hello,
        csr_der: &[u8],
        is_mesh_lost: bool,
    ) -> Result<Enrolled, Refusal>;
}

/// One user table, as another member compares it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogTable {
    /// Qualified name.
    pub name: String,
    /// Digest of its structure.
    pub structure: u64,
    /// Does it have a primary key?
    pub primary_key: bool,
}

/// A member's user tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogAnswer {
    /// Digest over all of them.
    pub digest: u64,
    /// The tables.
    pub tables: Vec<CatalogTable>,
}

/// A request about the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipRequest {
    /// The question.
    pub question: MembershipQuestion,
    /// Does this node answer the one that is asked?
    pub about: Option<NodeId>,
}

/// The question itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipQuestion {
    /// A vote is wanted.
    Vote(VoteRequest),
    /// This was decided.
    Decided {
        /// The link that it follows; `None` for the first.
        after: Option<LineageId>,
        /// The decided change.
        change: MemberChange,
    },
}

/// The answer to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipAnswer {
    /// The vote, or whether the decision was taken over.
    pub verdict: MemberVerdict,
    /// Does the node answer that was asked about?
    pub answers: bool,
}

/// The CA, with its key. No `Debug`: it holds the key.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthorityAnswer {
    /// The key, PKCS #8 in DER.
    pub key_pkcs8: Zeroizing<Vec<u8>>,
    /// The CA's certificate.
    pub ca_der: Vec<u8>,
}

/// A request in a table comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TableCompareRequest {
    /// Hash a range.
    Digest(Range),
    /// The key of a row in a range, by its number from 1.
    Bound(Range, u64),
    /// The rows of a small range.
    Rows(Range),
    /// The rows with these keys.
    HashesByKey(Vec<Key>),
    /// Write a heartbeat.
    Beat,
    /// Tell the heartbeats that have arrived.
    Heartbeats,
    /// The next page of schema objects: of these tables, or of all.
    Objects(Vec<String>, Option<ObjectName>),
    /// The definitions of these objects, cut to a number of characters.
    Definitions(Vec<ObjectName>, u32),
    /// Rows of a range that refer to nothing.
    Orphans(Range),
    /// The orphans among these rows.
    OrphansAmong(Vec<Key>),
    /// Tell what isn't replicated.
    Unreplicated,
    /// Hash those of these tables that are small.
    DigestSmall(Vec<String>),
    /// Name those of these tables that are small and violate no foreign key.
    WithoutOrphans(Vec<String>),
}

/// The answer to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompareAnswer {
    /// A number that is equal where columns and key are, and the hashes.
    Digest(i64, Digest),
    /// The key, where the range has so many rows.
    Bound(Option<Key>),
    /// Rows by key.
    Rows(BTreeMap<Key, RowHash>),
    /// The number of the heartbeat.
    Beat(u64),
    /// The newest number of each node.
    Heartbeats(BTreeMap<NodeId, u64>),
    /// Objects with their hashes, and whether there are more.
    Objects(ObjectPage),
    /// The definitions of the objects that exist.
    Definitions(BTreeMap<ObjectName, Definition>),
    /// Rows that refer to nothing, by foreign key.
    Orphans(Vec<Orphans>),
    /// The unreplicated objects, by kind.
    Unreplicated(Vec<Unreplicated>),
    /// Shape and hashes of whole tables. They can't be compared with those of [`CompareAnswer::Digest`].
    Digests(BTreeMap<String, (i64, Digest)>),
    /// Names of tables.
    Tables(Vec<String>),
}

/// A request in the row check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowCheckRequest {
    /// The state of these keys.
    States(Vec<Key>),
    /// The same, with fewer deletes: see [`pgaa_core::rows::Rows::read_versions`].
    Versions(Vec<Key>),
    /// All keys that begin like these.
    Begins(Vec<Key>),
    /// The values of these versions.
    Values(Vec<(Key, u32)>),
    /// A part of a large value: of this version and column, from this character on.
    Part((Key, u32), String, u64),
    /// Repair these rows.
    Repair(Vec<Repair>),
    /// How many rows of all tables are still to be compared?
    Pending,
    /// This node asks for the right to decide the table's collisions.
    Lease(NodeId, pgaa_core::rows::CollisionLease),
    /// About a table whose differences the row check can't decide.
    Keyless(KeylessCheckRequest),
}

/// A question about such a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeylessCheckRequest {
    /// Count its rows, from this page on.
    Buckets(BucketQuery, u32),
    /// The values of the rows with these hashes, from this page on.
    Contents(Vec<u64>, u32),
    /// Add and remove rows, by this rule.
    Repair(Vec<CountRepair>, String),
    /// Whether a comparison has found differences.
    Differs(bool),
}

/// The answer to it. What was not asked for is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeylessAnswer {
    /// Equal where the table's columns are.
    pub shape: i64,
    /// The first page that was not read; `None` at the table's end.
    pub next_page: Option<u32>,
    /// The buckets, by their numbers.
    pub buckets: BTreeMap<u64, Bucket>,
    /// The rows, by their hashes.
    pub contents: BTreeMap<u64, RowValues>,
}

/// The answer to a [`RowCheckRequest`], in the order of what was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckAnswer {
    /// See [`KeylessCheckRequest`].
    Keyless(KeylessAnswer),
    /// The keys' states, and the time of the reading.
    States(ReadTime, Vec<RowState>),
    /// The keys.
    Keys(BTreeSet<Key>),
    /// The values of the versions that still exist.
    Values(Vec<Option<Content>>),
    /// The part; `None`: the version is gone.
    Part(Option<ValuePart>),
    /// The outcomes of the repairs.
    Repaired(Vec<RepairOutcome>),
    /// The number of pending entries.
    Pending(u64),
    /// Has the asking node the right to decide?
    Granted(bool),
}

/// The cluster's keys, as one member sends them to another. No `Debug`: they are secret.
#[derive(Clone, PartialEq, Eq)]
pub struct SentKeys {
    /// The CA's certificate.
    pub ca_der: Vec<u8>,
    /// The CA's key, PKCS #8 in DER; empty for a node that may not hold it.
    pub ca_key: Zeroizing<Vec<u8>>,
    /// The gossip keys.
    pub keyring: Keyring,
}

impl SentKeys {
    /// All of a set.
    #[must_use]
    pub fn of(keys: &KeySet) -> SentKeys {
        SentKeys {
            ca_der: keys.authority.ca_der().to_vec(),
            ca_key: keys.authority.key_pkcs8(),
            keyring: keys.keyring.clone(),
        }
    }
}

/// A member's new certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct KeysAnswer {
    /// The certificate.
    pub certificate_der: Vec<u8>,
    /// The keys that belong to it.
    pub keys: SentKeys,
}

/// A node's claim about the process that acts for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessClaim {
    /// Random for each start of an agent: two machines with one identity have two of them.
    pub run: u64,
    /// Where it is reached.
    pub at: SocketAddr,
}

/// A question about identities.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VouchQuestion {
    /// Which run of the agent answers?
    Who,
    /// Is the caller the only one with its identity?
    Claim(ProcessClaim),
    /// A clone of the callee was refused. It may have gossiped with this generation.
    CloneRefused(u64),
}

/// The answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Voucher {
    /// The run of the agent that answers.
    pub run: u64,
    /// Is its disk on a machine that no member has confirmed?
    pub is_moved: bool,
}

/// Answers members. Who calls was proven by the connection, and `admits` was asked first.
#[tonic::async_trait]
pub trait MeshHost: Send + Sync + 'static {
    /// May this node call at all, with this key? Asked on every call.
    fn admits(&self, from: NodeId, key: Option<KeyPrint>) -> Result<(), Refusal>;

    /// Does this member run an agent that is too old for this one?
    fn is_outdated(&self, member: NodeId) -> bool;

    /// Is a member, or a machine that may become one, known to be at this address? Connections
    /// from there have places of their own, and nothing else follows from it.
    fn expects(&self, address: IpAddr) -> bool;

    /// Takes the offered records; answers with those the caller has older or not at all, and
    /// with the nodes whose records are wanted from it.
    async fn exchange(
        &self,
        from: NodeId,
        have: BTreeMap<NodeId, u64>,
        offer: Roster,
    ) -> Result<(Roster, Vec<NodeId>), Refusal>;

    /// The user tables.
    async fn catalog(&self) -> Result<CatalogAnswer, Refusal>;

    /// This node's clocks, now.
    fn instants(&self) -> Instants;

    /// Votes on who belongs to the cluster, or takes over what was decided. New keys come with the
    /// change that brings them.
    async fn membership(
        &self,
        from: NodeId,
        request: MembershipRequest,
        keys: Option<SentKeys>,
    ) -> Result<MembershipAnswer, Refusal>;

    /// Certifies the key of a member that may have proven itself by that key alone.
    async fn fetch_keys(&self, from: NodeId, csr_der: &[u8]) -> Result<KeysAnswer, Refusal>;

    /// Joins what two members know of tokens.
    async fn exchange_tokens(
        &self,
        from: NodeId,
        theirs: BTreeMap<TokenId, TokenEntry>,
    ) -> Result<BTreeMap<TokenId, TokenEntry>, Refusal>;

    /// The CA's key, for founding and ready members only.
    async fn authority(&self, from: NodeId) -> Result<AuthorityAnswer, Refusal>;

    /// A joiner's lease.
    async fn lease(&self, from: NodeId, request: JoinLeaseRequest) -> Result<LeaseAnswer, Refusal>;

    /// One step of a join.
    async fn join_step(&self, from: NodeId, request: StepRequest) -> Result<StepAnswer, Refusal>;

    /// Hashes rows of a table, or does this node's part of a fence.
    async fn compare(
        &self,
        table: &str,
        request: TableCompareRequest,
    ) -> Result<CompareAnswer, Refusal>;

    /// Reads rows that may differ, or repairs them.
    async fn check_rows(
        &self,
        table: &str,
        request: RowCheckRequest,
    ) -> Result<CheckAnswer, Refusal>;

    /// Answers with the run of this agent. Refuses a claim when another run of the same node answers
    /// where that node was last known to be.
    async fn vouch(&self, from: NodeId, question: VouchQuestion) -> Result<Voucher, Refusal>;

    /// A vote on who may change the schema.
    async fn schema_lease(
        &self,
        from: NodeId,
        request: lease::SchemaRequest,
    ) -> Result<lease::SchemaResponse, Refusal>;

    /// A request in the election of the home, of a member with these `[writes]`.
    async fn home_lease(
        &self,
        from: NodeId,
        request: home_lease::HomeRequest,
        caller: CallerWrites,
    ) -> Result<home_lease::HomeResponse, Refusal>;

    /// Hands the lease of a home over to the member `to`. For a home without a lease, `to` must be this node, which then takes the home
    /// over.
    async fn move_home(&self, home: HomeKey, to: NodeId) -> Result<(), Refusal>;

    /// Does what is asked about the settings, and returns how far they are applied.
    async fn configure(&self, request: ConfigRequest) -> Result<AppliedConfig, Refusal>;

    /// Has this node not heard `member` for so long that a new machine may replace it?
    async fn is_silent(&self, member: NodeId) -> bool;

    /// Must `from` wait before it stops its server?
    fn must_wait(&self, from: NodeId, ticket: u64) -> bool;

    /// `from` is alive and started its agent so often; answers with the same of this node.
    async fn ping(&self, from: NodeId, generation: u64) -> u64;

    /// Takes the envelope that came with a ping, and returns this node's.
    fn exchange_homes(&self, from: NodeId, theirs: HomeEnvelope) -> Option<HomeEnvelope>;
}

/// A member's state in the hand-over of homes that no lease enforces.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HomeEnvelope {
    /// Random for each start of the sender's process.
    pub process: u64,
    /// Rises with each envelope of that process. The receiver needs it because requests and replies can overtake each other.
    pub number: u64,
    /// Has the receiver answered the sender recently?
    pub hears_receiver: bool,
    /// `None` while the sender's keeper has not started, or has stalled.
    pub message: Option<HomeMessage>,
    /// How far the sender has the changes of servers that are down.
    pub received: home_lease::Positions,
}

/// The `[writes]` of a member that asks about the home.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerWrites {
    /// The home in question.
    pub home: HomeKey,
    /// `writes.mode`
    pub mode: WriteMode,
    /// A digest of the roles that write only on the home.
    pub roles: u64,
    /// Has the caller's `[writes]` changed, and has the caller seen no term open since then?
    pub is_changing: bool,
}

/// A question about the mesh's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigRequest {
    /// How far are they applied?
    State,
    /// Could this version be applied? Changes nothing.
    Check(MeshConfig),
    /// Restart the server, as `node restart` does.
    Restart,
}
