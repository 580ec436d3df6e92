//! Calls between members: who is let in, and what happens as certificates come and go.

use super::*;
use crate::peer::connect::connect_tls;
use pgaa_base::trust::verify::Unproven;
use pgaa_core::cluster::membership::{MemberBallot, MemberChange, VoteRequest};
use pgaa_core::ids::LineageId;
use pgaa_core::rows::{Content, Repair, RepairOutcome, RightVersion, RowValues, ValuePart};
use pgaa_core::verify::{Definition, Digest, ObjectName, Range};
use std::time::Duration;

async fn refusal_code(peers: &Peers, to: &Agent) -> String {
    match peers.ping(to.node, to.address, 1).await {
        Err(PeerError::Refused { refusal, .. }) => refusal.code,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn members_exchange_everything_there_is() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let (node, at) = (one.node, one.address);
    assert_eq!(peers.ping(node, at, 6).await.unwrap(), 7);
    let claim = |run| VouchQuestion::Claim(ProcessClaim { run, at });
    assert_eq!(
        peers.vouch(node, at, claim(u64::MAX)).await.unwrap().run,
        u64::MAX
    );
    assert_eq!(
        peers.vouch(node, at, VouchQuestion::Who).await.unwrap().run,
        2,
        "its own UUID ends so"
    );
    let refused = peers.vouch(node, at, claim(0)).await.unwrap_err();
    assert!(
        matches!(&refused, PeerError::Refused { refusal, .. } if refusal.message == at.to_string()),
        "{refused:?}"
    );

    let have = BTreeMap::from([(id(4), 9), (id(5), 1)]);
    let (back, want) = peers.exchange(node, at, have, roster()).await.unwrap();
    assert_eq!((back, want), (roster(), vec![id(4), id(5)]));
    assert_eq!(one.asked(), [two.node]);

    let catalog = peers.catalog(node, at).await.unwrap();
    assert_eq!((catalog.digest, catalog.tables[0].structure), (7, u64::MAX));
    assert_eq!(
        catalog.tables[0].name, "public.\"o dd\"",
        "control characters never travel"
    );

    let times = peers.measure_clock(node, at).await.unwrap();
    let order = [
        times.sent_us,
        times.received_us,
        times.answered.raw_us,
        times.arrived_us,
    ];
    assert!(order.is_sorted(), "{order:?}");

    let change = MemberChange {
        config: None,
        link: LineageId(Uuid::from_u128(2)),
        removed: None,
        keys: None,
    };
    let ballot = MemberBallot {
        round: 4,
        by: id(3),
    };
    let request = MembershipRequest {
        question: MembershipQuestion::Vote(VoteRequest {
            after: None,
            ballot,
            members: [id(3)].into(),
            change: Some(change.clone()),
        }),
        about: None,
    };
    let answer = peers.membership(node, at, &request, None).await.unwrap();
    assert_eq!(answer.verdict, MemberVerdict::Yes(Some((ballot, change))));

    let token = two
        .host
        .tokens
        .create(two.clocks.wall(), Duration::from_secs(60), Some(3))
        .unwrap();
    let theirs = peers
        .exchange_tokens(node, at, &two.host.tokens.share())
        .await
        .unwrap();
    assert_eq!(theirs.len(), 3, "two of the test's agents, one made here");
    assert!(
        one.host
            .tokens
            .find(&token.id, id(7), one.clocks.wall())
            .is_ok()
    );
}

#[tokio::test]
async fn leases_and_steps_travel() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let (node, at) = (one.node, one.address);
    let call = |kind| JoinLeaseRequest {
        joiner: id(2),
        epoch: 4,
        kind,
        ttl: Duration::from_secs(30),
    };
    let granted = peers
        .lease(node, at, call(LeaseKind::Acquire))
        .await
        .unwrap();
    assert_eq!((granted.verdict, granted.epoch), (LeaseVerdict::Granted, 5));
    let denied = peers.lease(node, at, call(LeaseKind::Renew)).await.unwrap();
    let reason = "30s".to_owned();
    assert_eq!(
        denied.verdict,
        LeaseVerdict::Denied {
            holder: Some(id(2)),
            reason
        }
    );

    let step = async |step| {
        peers
            .join_step(
                node,
                at,
                StepRequest {
                    joiner: id(2),
                    epoch: 4,
                    sequence: 1,
                    step,
                },
            )
            .await
            .unwrap()
    };
    let subscription = "0a_1b".to_owned();
    let origins = BTreeMap::from([(subscription.clone(), Lsn(1))]);
    assert_eq!(
        step(MemberStep::CreateSlot {
            subscription,
            original: None
        })
        .await,
        StepAnswer::Origins(origins)
    );
    assert_eq!(step(MemberStep::DropSlots).await, StepAnswer::Done);
    assert_eq!(step(MemberStep::Commit).await, StepAnswer::Done);
    assert_eq!(step(MemberStep::Withdraw).await, StepAnswer::Done);
    let find = MemberStep::FindSlot {
        subscription: "0a_1b".to_owned(),
    };
    assert_eq!(step(find).await, StepAnswer::Absent);
    assert_eq!(
        step(MemberStep::Facts).await,
        StepAnswer::Facts(Box::new(super::facts()))
    );
    assert_eq!(step(MemberStep::Beat).await, StepAnswer::Heartbeat(5));
    assert_eq!(step(MemberStep::Arrived).await, StepAnswer::Heartbeat(6));
    assert_eq!(
        step(MemberStep::InsertPosition).await,
        StepAnswer::Position(Lsn(u64::MAX))
    );
    let positions = MemberStep::OriginPositions {
        since: Lsn(1),
        until: Lsn(8),
    };
    assert_eq!(step(positions).await, StepAnswer::Position(Lsn(7)));
    let quoted = MemberStep::CreateSlot {
        original: None,
        subscription: "a'; drop".to_owned(),
    };
    let request = StepRequest {
        joiner: id(2),
        epoch: 4,
        sequence: 2,
        step: quoted,
    };
    let refused = peers.join_step(node, at, request).await;
    assert!(
        matches!(refused, Err(PeerError::Refused { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn questions_about_rows_keep_every_field() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let asked = async |request| peers.compare(one.node, one.address, "t", request).await;
    let key = |text: &str| vec![text.to_owned(), "\u{1}\u{7f}\u{e9}".to_owned()];
    let range = Range {
        after: Some(key("a")),
        upto: Some(key("b")),
    };
    let hash = [i64::MIN, i64::MAX];
    let digest = CompareAnswer::Digest(-1, Digest { rows: 2, hash });
    assert_eq!(
        asked(TableCompareRequest::Digest(range.clone()))
            .await
            .unwrap(),
        digest
    );
    let bound = asked(TableCompareRequest::Bound(range.clone(), 2))
        .await
        .unwrap();
    assert_eq!(bound, CompareAnswer::Bound(range.after.clone()));
    let none = asked(TableCompareRequest::Bound(range.clone(), 1))
        .await
        .unwrap();
    assert_eq!(none, CompareAnswer::Bound(None));
    let rows = asked(TableCompareRequest::Rows(Range::default()))
        .await
        .unwrap();
    assert_eq!(rows, CompareAnswer::Rows(BTreeMap::new()));
    let looked = asked(TableCompareRequest::HashesByKey(vec![key("c")]))
        .await
        .unwrap();
    let expected = BTreeMap::from([(key("c"), [1, -1])]);
    assert_eq!(looked, CompareAnswer::Rows(expected));
    assert_eq!(
        asked(TableCompareRequest::Beat).await.unwrap(),
        CompareAnswer::Beat(1)
    );
    let arrived = BTreeMap::from([(one.node, u64::MAX)]);
    let heartbeats = asked(TableCompareRequest::Heartbeats).await.unwrap();
    assert_eq!(heartbeats, CompareAnswer::Heartbeats(arrived));
    let expected = CompareAnswer::Orphans(vec![orphans([key("a"), key("b")].into_iter())]);
    let found = asked(TableCompareRequest::Orphans(range.clone()))
        .await
        .unwrap();
    assert_eq!(found, expected);
    let keys = vec![key("a"), key("b")];
    let found = asked(TableCompareRequest::OrphansAmong(keys))
        .await
        .unwrap();
    assert_eq!(found, expected);
    let found = asked(TableCompareRequest::Unreplicated).await.unwrap();
    assert_eq!(found, CompareAnswer::Unreplicated(unreplicated()));
    let endless = TableCompareRequest::HashesByKey(vec![vec!["x".repeat(600_000)]]);
    let refused = asked(endless).await;
    assert!(
        matches!(refused, Err(PeerError::Refused { .. })),
        "{refused:?}"
    );
    let nameless = asked(TableCompareRequest::HashesByKey(vec![Vec::new()])).await;
    assert!(nameless.is_err(), "a key without columns");
}

#[tokio::test]
async fn questions_about_structure_keep_every_field_and_unknown_ones_are_told_apart() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let asked = async |request| peers.compare(one.node, one.address, "", request).await;
    let object = ObjectName {
        kind: "index".to_owned(),
        name: "public.\"a\u{1}\"".to_owned(),
    };
    let tables = vec!["a".to_owned(), "b".to_owned()];
    let pieces = asked(TableCompareRequest::Objects(tables, Some(object.clone()))).await;
    let expected = BTreeMap::from([(object.clone(), [i64::MIN, -1])]);
    assert_eq!(pieces.unwrap(), CompareAnswer::Objects((expected, true)));
    let none = asked(TableCompareRequest::Objects(Vec::new(), None)).await;
    let expected = CompareAnswer::Objects((BTreeMap::new(), false));
    assert_eq!(none.unwrap(), expected);
    let defined = asked(TableCompareRequest::Definitions(vec![object.clone()], 2)).await;
    let definition = Definition {
        hash: [1, i64::MAX],
        text: "\u{1}\n\u{1}\n".to_owned(),
        within: vec!["table a".to_owned(), String::new()],
    };
    let expected = BTreeMap::from([(object.clone(), definition)]);
    assert_eq!(defined.unwrap(), CompareAnswer::Definitions(expected));
    let endless = ObjectName {
        name: "x".repeat(3_000),
        ..object
    };
    let refused = asked(TableCompareRequest::Definitions(vec![endless], 0)).await;
    assert!(
        matches!(refused, Err(PeerError::Refused { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn what_is_said_of_rows_and_done_to_them_keeps_every_field() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let asked = async |request| peers.check_rows(one.node, one.address, "t", request).await;
    let key = vec!["a".to_owned(), "\u{1}\u{7f}\u{e9}".to_owned()];
    let looked = asked(RowCheckRequest::States(vec![key.clone(); 2]))
        .await
        .unwrap();
    assert_eq!(looked, CheckAnswer::States(moment(), vec![seen(); 2]));
    let begun = asked(RowCheckRequest::Begins(vec![key.clone()]))
        .await
        .unwrap();
    assert_eq!(begun, CheckAnswer::Keys([key.clone()].into()));
    let versions = [u32::MAX, 1, 0].map(|token| (key.clone(), token)).to_vec();
    let values = asked(RowCheckRequest::Values(versions)).await.unwrap();
    let nulls: RowValues = key.iter().map(|text| (text.clone(), None)).collect();
    let large = Content::At(stamp().author, 1);
    let expected = vec![Some(Content::Values(nulls)), Some(large), None];
    assert_eq!(values, CheckAnswer::Values(expected));
    let part = asked(RowCheckRequest::Part(
        (key.clone(), 7),
        "c".to_owned(),
        u64::MAX,
    ))
    .await;
    let (text, more) = (Some(format!("a c {}", u64::MAX)), true);
    let expected = CheckAnswer::Part(Some(ValuePart { text, more }));
    assert_eq!(part.unwrap(), expected);
    let gone = asked(RowCheckRequest::Part((key.clone(), 8), String::new(), 0)).await;
    assert_eq!(gone.unwrap(), CheckAnswer::Part(None));
    let text = |value: &str| Some(value.to_owned());
    let values: RowValues = [("a".to_owned(), text("")), ("b".to_owned(), None)].into();
    let repair = |seen, right| Repair {
        patience: pgaa_core::deadline::Patience::from_doublings(2),
        collision: Some(pgaa_core::rows::Collision {
            replacement: None,
            winner: vec!["7".to_owned()],
            lost_us: 5,
        }),
        key: key.clone(),
        seen,
        right,
        rule: "r".to_owned(),
        read_at: moment(),
    };
    let right = |stamp| {
        let content = Content::Values(values.clone());
        Some(RightVersion { stamp, content })
    };
    let repairs = vec![
        repair(Some(u32::MAX), right(Some(stamp()))),
        repair(None, right(None)),
        repair(Some(0), None),
        repair(None, None),
    ];
    let repaired = asked(RowCheckRequest::Repair(repairs)).await.unwrap();
    let refused = RepairOutcome::Refused(format!("{:?} r", Content::Values(values)));
    let blocked = RepairOutcome::Blocked(key.clone());
    let expected = vec![refused, RepairOutcome::Done, blocked, RepairOutcome::Raced];
    assert_eq!(repaired, CheckAnswer::Repaired(expected));
    let nameless = asked(RowCheckRequest::States(vec![Vec::new()])).await;
    assert!(nameless.is_err(), "a key without columns");
}

#[tokio::test]
async fn the_ca_travels_to_those_the_host_gives_it() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    let refused = peers.authority(one.node, one.address).await.err();
    assert!(
        matches!(refused, Some(PeerError::Refused { .. })),
        "{refused:?}"
    );
    *one.host.authority.lock().unwrap() = Some(ca);
    let answer = peers.authority(one.node, one.address).await.ok().unwrap();
    let copy = Authority::from_parts(&answer.key_pkcs8, &answer.ca_der).unwrap();
    two.renew(&copy);
    assert_eq!(two.peers().ping(one.node, one.address, 1).await.unwrap(), 2);
}

#[tokio::test]
async fn only_members_of_this_cluster_get_in() {
    let now = Clocks::start().wall();
    let (ca, forged) = (authority(now), authority(now));
    let one = Agent::member(1, &ca, 0).await;

    let stranger = Agent::member(2, &forged, 0).await;
    let refused = stranger
        .peers()
        .ping(one.node, one.address, 1)
        .await
        .unwrap_err();
    let expected = Unproven::OtherAuthority;
    assert!(
        matches!(refused, PeerError::Unproven { why, .. } if why == expected),
        "{refused}"
    );
    // The stranger's own checks aside: the member refuses it as well.
    assert_eq!(raw_ping(&stranger, &one).await, "unproven");

    let token = JoinToken::mint().unwrap();
    let fresh = Agent::start(3, &token).await;
    let refused = fresh
        .peers()
        .ping(one.node, one.address, 1)
        .await
        .unwrap_err();
    assert!(matches!(refused, PeerError::NotEnrolled), "{refused}");
    assert_eq!(raw_ping(&fresh, &one).await, "unproven");

    let member = Agent::member(4, &ca, 0).await;
    let refused = member
        .peers()
        .ping(id(9), one.address, 1)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, PeerError::OtherNode { expected, found, .. }
            if expected == id(9) && found.node == one.node),
        "{refused}"
    );
    let refused = member
        .peers()
        .ping(fresh.node, fresh.address, 1)
        .await
        .unwrap_err();
    assert!(matches!(refused, PeerError::Unproven { .. }), "{refused}");

    let twin = Agent::member(1, &ca, 0).await;
    assert_eq!(raw_ping(&twin, &one).await, "twin");
}

/// Calls without any check of the server, and returns the word of the refusal.
async fn raw_ping(from: &Agent, to: &Agent) -> String {
    let connection = connect_tls(&from.credentials.current(), to.address)
        .await
        .unwrap();
    let stream = Mutex::new(Some(connection.stream));
    let connector = tower::service_fn(move |_: http::Uri| {
        let stream = stream.lock().unwrap().take();
        async move { stream.map(hyper_util::rt::TokioIo::new).ok_or("used") }
    });
    let endpoint = tonic::transport::Endpoint::from_static("http://agent.pgaa");
    let channel = endpoint.connect_with_connector(connector).await.unwrap();
    let mut stub = pgaa_proto::v1::mesh_client::MeshClient::new(channel);
    let request = pgaa_proto::v1::PingRequest::default();
    let status = stub.ping(request).await.unwrap_err();
    crate::peer::mesh::refusal_of(&status).unwrap().code
}

#[tokio::test]
async fn a_removed_member_is_told_so_on_its_open_connection() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    peers.ping(one.node, one.address, 1).await.unwrap();
    one.host.removed.lock().unwrap().insert(two.node);
    assert_eq!(refusal_code(&peers, &one).await, "removed");
}

#[tokio::test]
async fn a_new_certificate_is_presented_without_a_restart() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    peers.ping(one.node, one.address, 1).await.unwrap();
    let seen = async || {
        let own = two.credentials.current();
        connect_tls(&own, one.address)
            .await
            .unwrap()
            .peer_fingerprint
    };
    let before = seen().await;
    assert_eq!(before, one.credentials.current().fingerprint);
    one.renew(&ca);
    peers.ping(one.node, one.address, 1).await.unwrap();
    let after = seen().await;
    assert_ne!(after, before);
    assert_eq!(after, one.credentials.current().fingerprint);
    // And the client's own new certificate takes effect with its next call.
    two.renew(&ca);
    peers.ping(one.node, one.address, 1).await.unwrap();
}

#[tokio::test]
async fn an_expired_certificate_is_refused_by_both_sides_until_it_is_renewed() {
    let ca = authority(Clocks::start().wall());
    let (one, late) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 100).await,
    );
    assert!(late.credentials.needs_renewal(late.clocks.wall()));
    assert_eq!(refusal_code(&late.peers(), &one).await, "unproven");
    let refused = one
        .peers()
        .ping(late.node, late.address, 1)
        .await
        .unwrap_err();
    let expected = Unproven::Expired;
    assert!(
        matches!(refused, PeerError::Unproven { why, .. } if why == expected),
        "{refused}"
    );
    late.renew(&ca);
    assert_eq!(
        late.peers().ping(one.node, one.address, 1).await.unwrap(),
        2
    );
    assert_eq!(
        one.peers().ping(late.node, late.address, 1).await.unwrap(),
        2
    );
}

#[tokio::test]
async fn a_peer_that_came_back_is_reached_by_the_next_call() {
    let ca = authority(Clocks::start().wall());
    let (mut one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let peers = two.peers();
    peers.ping(one.node, one.address, 1).await.unwrap();
    let address = one.address;
    one.stop.take().unwrap().send(()).unwrap();
    one.task.await.unwrap().unwrap();
    let gone = peers.ping(one.node, address, 1).await.unwrap_err();
    assert!(
        matches!(gone, PeerError::Connect(_) | PeerError::Lost { .. }),
        "{gone}"
    );

    let listener = TcpListener::bind(address).await.unwrap();
    let host = one.host.clone();
    let serving = serve_peers(
        listener,
        one.credentials.clone(),
        host.clone(),
        host,
        std::future::pending(),
    );
    let again = tokio::spawn(serving);
    assert_eq!(peers.ping(one.node, address, 1).await.unwrap(), 2);
    again.abort();
    drop(one.directory);
}

#[tokio::test]
async fn strangers_that_hold_connections_open_keep_no_member_out() {
    let ca = authority(Clocks::start().wall());
    let (one, two) = (
        Agent::member(1, &ca, 0).await,
        Agent::member(2, &ca, 0).await,
    );
    let mut held = Vec::new();
    for _ in 0..20 {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        held.push(socket.connect(one.address).await.unwrap());
    }
    // The last ones get no place, and are closed at once.
    let last = held.last_mut().unwrap();
    let closed = tokio::io::AsyncReadExt::read(last, &mut [0]).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
    assert_eq!(two.peers().ping(one.node, one.address, 1).await.unwrap(), 2);
}
