//! Reports to operators the peers, the waits, and the tables whose rows need requests to other nodes.

use super::shared::{is_worker_ready, shared, wake_worker};
use super::{names, now_ms, worker};
use crate::mesh::json::{self, Json};
use crate::pg::{self, Call};
use pgaa_locks::{Locks, Millis, Node, PeerState, Request, RequestState, Server, Session, Table};
use pgrx::{pg_guard, pg_sys};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;

/// A report has so many entries of each kind at most.
const LISTED_MAX: usize = 200;

/// Requests are counted for so many tables.
const COUNTED_MAX: usize = 10_000;

const ANSWER_MAX_MS: Millis = 1_000;

#[derive(Default, Clone, Copy)]
struct Counts {
    requests: u64,
    wait_ms: Millis,
    deadlocks: u64,
}

/// The requests for other nodes' rows since the worker's start.
#[derive(Default)]
pub struct Traffic {
    /// Each peer's state, and the wall-clock time at which one last became present.
    states: BTreeMap<Node, PeerState>,
    returned_at: i64,
    total: Counts,
    tables: BTreeMap<Table, Counts>,
    /// The sites' homes whose roles have asked for rows or unique values of each table.
    homes: BTreeMap<Table, BTreeSet<u64>>,
    /// For each pending request: its table, its start, and whether the row is another node's.
    pending: BTreeMap<Session, (Table, Millis, bool)>,
}

impl Traffic {
    pub fn note_peer(&mut self, peer: Node, state: PeerState) {
        if self.states.insert(peer, state) != Some(state) {
            pgrx::log!("pgaa's locks count node {peer} as {state:?}");
            if state == PeerState::Present {
                self.returned_at = pg::now();
            }
        }
    }

    pub fn note_request(&mut self, session: Session, request: &Request, me: Node, now: Millis) {
        self.pending.insert(
            session,
            (table_of(request), now, request.author != Some(me)),
        );
    }

    pub fn note_home(&mut self, request: &Request, home: u64) {
        let table = table_of(request);
        if home != 0
            && matches!(
                names::Kind::of(&table),
                names::Kind::Row | names::Kind::Value
            )
        {
            self.homes.entry(table).or_default().insert(home);
        }
    }

    pub fn note_reply(&mut self, session: Session, is_deadlock: bool, now: Millis) {
        let Some((table, since, has_travelled)) = self.pending.remove(&session) else {
            return;
        };
        if self.tables.len() >= COUNTED_MAX {
            self.tables.clear();
            self.homes.clear();
        }
        for counts in [&mut self.total, self.tables.entry(table).or_default()] {
            counts.requests += u64::from(has_travelled);
            counts.wait_ms += now - since;
            counts.deadlocks += u64::from(is_deadlock);
        }
    }
}

impl Counts {
    fn fields(self) -> [(&'static str, Json); 3] {
        [
            ("requests", self.requests),
            ("wait_ms", self.wait_ms),
            ("deadlocks", self.deadlocks),
        ]
        .map(|(name, it)| (name, json::plain(it)))
    }
}

fn node_json(node: Node) -> Json {
    json::text(format!("{node:08x}"))
}

/// Empty for a session that only waits until this server has caught up.
fn table_of(request: &Request) -> Table {
    request
        .rows
        .first()
        .map(|(row, _)| row.table.clone())
        .unwrap_or_default()
}

fn table_fields(table: &Table) -> [(&'static str, Json); 3] {
    let [schema, name] = names::split_name(table).unwrap_or_default();
    [
        ("kind", json::text(names::Kind::of(table).name())),
        ("schema", json::text(schema.as_bytes())),
        ("table", json::text(name.as_bytes())),
    ]
}

fn describe(locks: &mut Locks<impl Server>, traffic: &Traffic) -> Json {
    let peer = |(node, state): (Node, PeerState)| {
        let state = match state {
            PeerState::CatchingUp => "catching_up",
            PeerState::Present => "present",
            PeerState::Absent => "absent",
            PeerState::Returning => "returning",
        };
        json::object([("node", node_json(node)), ("state", json::text(state))])
    };
    let waits: BTreeSet<_> = locks
        .own_waits()
        .into_iter()
        .chain(locks.peer_waits())
        .collect();
    let me = locks.node();
    let request = |(session, request, state, age): (Session, &Request, RequestState, Millis)| {
        let (state, granter) = match state {
            RequestState::Closed => ("catching_up", json::null()),
            RequestState::Asking(node) => ("asking", node_json(node)),
            RequestState::Applying => ("applying", json::null()),
        };
        let own = waits
            .iter()
            .filter(|it| (it.waiter.node, it.waiter.session) == (me, session));
        let blockers = own.take(10).map(|it| {
            json::object([
                ("node", node_json(it.blocker.node)),
                ("pid", json::plain(it.blocker.session)),
            ])
        });
        let fields = [
            ("pid", json::plain(session)),
            ("state", json::text(state)),
            ("granter", granter),
            ("wait_ms", json::plain(age)),
        ];
        json::object(
            fields
                .into_iter()
                .chain(table_fields(&table_of(request)))
                .chain([("blockers", json::array(blockers))]),
        )
    };
    let mut requests: Vec<_> = locks.pending_requests().collect();
    requests.sort_by_key(|(.., age)| Reverse(*age));
    let mut tables: Vec<_> = traffic
        .tables
        .iter()
        .filter(|(_, it)| it.requests > 0)
        .collect();
    tables.sort_by_key(|(_, it)| Reverse(it.requests));
    let table = |(table, counts): (&Table, &Counts)| {
        let homes = traffic.homes.get(table).into_iter().flatten();
        let homes = ("homes", json::array(homes.map(json::plain)));
        json::object(
            table_fields(table)
                .into_iter()
                .chain(counts.fields())
                .chain([homes]),
        )
    };
    let lists = [
        ("waiting", json::plain(requests.len())),
        ("returned_at", json::plain(traffic.returned_at)),
        ("peers", json::array(locks.peer_states().map(peer))),
        (
            "waits",
            json::array(requests.into_iter().take(LISTED_MAX).map(request)),
        ),
        (
            "tables",
            json::array(tables.into_iter().take(LISTED_MAX).map(table)),
        ),
    ];
    json::object(lists.into_iter().chain(traffic.total.fields()))
}

/// Call it in the worker's loop.
pub fn answer(locks: &mut Locks<impl Server>, traffic: &Traffic) {
    let [asked, answered] = &shared().reports;
    let number = asked.load(SeqCst);
    if answered.load(SeqCst) < number {
        let text = describe(locks, traffic);
        shared().report.with(|report| report.set(&text));
        answered.store(number, SeqCst);
    }
}

/// `pgaa.lock_state(starts)`: null while no worker runs or answers. With `starts`, the agent starts one, so that no session waits for it.
#[pg_guard]
pub extern "C-unwind" fn lock_state(call: Call) -> pg_sys::Datum {
    if call.value(0).value() != 0 && super::are_enabled() && !pg::is_recovering() {
        worker::start_unless_running();
    }
    let ([asked, answered], deadline) = (&shared().reports, now_ms() + ANSWER_MAX_MS);
    let number = asked.fetch_add(1, SeqCst) + 1;
    wake_worker();
    while answered.load(SeqCst) < number {
        if !is_worker_ready() || now_ms() > deadline {
            return call.result(None);
        }
        pg::await_latch(1, pg_sys::PG_WAIT_EXTENSION);
    }
    let text = shared().report.with(|report| report.get().to_vec());
    call.result((!text.is_empty()).then(|| json::datum(&text)))
}
