//! The messages of the last release are read, and nothing in them is lost.
//!
//! The file in `recorded` has a line for each message, with its name and its bytes. CONTRIBUTING.md shows how to record a release.

use super::*;
use crate::peer::{CheckAnswer, CompareAnswer, RowCheckRequest, TableCompareRequest};
use data_encoding::HEXLOWER;
use pgaa_base::trust::Tokens;
use pgaa_core::join::{
    JoinLeaseRequest, LeaseAnswer, LeaseKind, LeaseVerdict, MemberStep, StepAnswer, StepRequest,
};
use pgaa_core::rows::{
    Content, ReadTime, Repair, RepairOutcome, RightVersion, RowState, Stamp, Version,
};
use pgaa_core::schema::lease::{Denial, RequestKind, SchemaRequest, SchemaResponse, Term};
use pgaa_core::verify::{Definition, Digest, ObjectName, Range};
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Reads a message, and writes what was understood.
type Again = fn(&[u8]) -> Option<Vec<u8>>;

/// Makes that of the two conversions of a message.
macro_rules! again {
    ($message:ty, $read:expr, $write:expr) => {
        |bytes: &[u8]| {
            let message = <$message>::decode(bytes).ok()?;
            Some($write(&$read(message).ok()?).encode_to_vec())
        }
    };
}

const MESSAGES: [(&str, Again); 16] = [
    (
        "roster",
        again!(wire::Roster, |m| decode_roster(Some(m)), encode_roster),
    ),
    (
        "tokens",
        again!(wire::TokenSet, decode_tokens, encode_tokens),
    ),
    ("pairing", again!(wire::Ask, decode_request, encode_request)),
    (
        "pairing-answer",
        again!(wire::Answer, decode_answer, encode_answer),
    ),
    (
        "members",
        again!(
            wire::MemberQuestion,
            decode_membership_request,
            encode_membership_request
        ),
    ),
    (
        "members-answer",
        again!(
            wire::MemberReply,
            decode_membership_answer,
            encode_membership_answer
        ),
    ),
    (
        "join",
        again!(
            wire::LeaseRequest,
            decode_join_lease_request,
            encode_join_lease_request
        ),
    ),
    (
        "join-answer",
        again!(wire::LeaseReply, decode_lease_answer, encode_lease_answer),
    ),
    (
        "step",
        again!(
            wire::JoinStepRequest,
            decode_step_request,
            encode_step_request
        ),
    ),
    (
        "step-answer",
        again!(wire::JoinStepReply, decode_step_answer, encode_step_answer),
    ),
    (
        "schema",
        again!(
            wire::SchemaLeaseRequest,
            decode_schema_request,
            encode_schema_request
        ),
    ),
    (
        "schema-answer",
        again!(
            wire::SchemaLeaseReply,
            decode_schema_answer,
            encode_schema_answer
        ),
    ),
    (
        "compare",
        again!(
            wire::CompareRequest,
            decode_table_compare_request,
            |(table, ask): &(String, _)| { encode_table_compare_request(table, ask) }
        ),
    ),
    (
        "compare-answer",
        again!(
            wire::CompareReply,
            decode_compare_answer,
            encode_compare_answer
        ),
    ),
    (
        "rows",
        again!(
            wire::CheckRequest,
            decode_row_check_request,
            |(table, ask): &(String, _)| { encode_row_check_request(table, ask) }
        ),
    ),
    (
        "rows-answer",
        again!(wire::CheckReply, decode_check_answer, encode_check_answer),
    ),
];

/// Messages that have no recording.
const UNRECORDED: [(&str, Again); 5] = [
    (
        "home-envelope",
        again!(
            wire::HomeEnvelope,
            decode_home_envelope,
            encode_home_envelope
        ),
    ),
    (
        "home",
        again!(
            wire::HomeLeaseRequest,
            |m| decode_home_request(&m),
            |(request, writes): &(_, _)| encode_home_request(*request, writes)
        ),
    ),
    (
        "home-answer",
        again!(wire::HomeLeaseReply, decode_home_answer, |it| {
            encode_home_answer(Clone::clone(it))
        }),
    ),
    (
        "config",
        again!(
            wire::ConfigureRequest,
            decode_config_request,
            encode_config_request
        ),
    ),
    (
        "catalog",
        again!(wire::CatalogReply, decode_catalog, encode_catalog),
    ),
];

/// A field that no version has: number 20000, of three bytes.
const NEWER: [u8; 7] = [0x82, 0xE2, 0x09, 3, 1, 2, 3];

/// The messages of the release from which a rolling upgrade starts.
const RECORDED: &str = include_str!("../recorded/0.6.0");

#[test]
fn messages_of_the_last_release_are_read_whole() {
    assert_read_whole(RECORDED);
}

#[test]
fn messages_of_this_version_are_read_whole() {
    let messages = record();
    assert_read_whole(&messages);
    if std::env::var_os("PGAA_RECORD_MESSAGES").is_some() {
        let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/peer/convert/recorded");
        fs::write(place.join(env!("CARGO_PKG_VERSION")), messages).unwrap();
    }
}

#[track_caller]
fn assert_read_whole(messages: &str) {
    let mut seen = BTreeSet::new();
    for line in messages.lines() {
        let (name, hex) = line.split_once(' ').unwrap();
        let bytes = HEXLOWER.decode(hex.as_bytes()).unwrap();
        let known = MESSAGES.iter().find(|(known, _)| *known == name);
        let (name, again) = known.unwrap_or_else(|| panic!("{name} is gone"));
        assert_eq!(again(&bytes).as_deref(), Some(bytes.as_slice()), "{name}");
        // What only a newer agent knows is left out.
        let newer = [bytes.as_slice(), &NEWER].concat();
        assert_eq!(again(&newer), Some(bytes), "{name}, with a new field");
        seen.insert(*name);
    }
    assert_eq!(seen.len(), MESSAGES.len(), "only {seen:?}");
}

/// Every decoder gets every message. An agent passes on what it has accepted, so the next one must accept that too.
#[test]
fn a_damaged_message_is_refused_or_can_be_passed_on() {
    let mut random = SmallRng::seed_from_u64(0);
    let mut accepted = BTreeSet::new();
    for line in RECORDED.lines() {
        let (_, hex) = line.split_once(' ').unwrap();
        let original = HEXLOWER.decode(hex.as_bytes()).unwrap();
        for _ in 0..200 {
            let mut bytes = original.clone();
            let at = random.random_range(0..=bytes.len());
            match (random.random_range(0..4), bytes.get_mut(at)) {
                (0, Some(byte)) => *byte = random.random(),
                (1, Some(byte)) => *byte ^= 1 << random.random_range(0..8),
                (2, _) => bytes.truncate(at),
                _ => {
                    let field = random.random_range(1..12);
                    let value = u64::MAX >> random.random_range(0..64);
                    prost::encoding::uint64::encode(field, &value, &mut bytes);
                }
            }
            for (name, again) in MESSAGES.iter().chain(&UNRECORDED) {
                if let Some(passed_on) = again(&bytes) {
                    let repeated = again(&passed_on);
                    assert_eq!(
                        repeated,
                        Some(passed_on),
                        "{name} {}",
                        HEXLOWER.encode(&bytes)
                    );
                    accepted.insert(name);
                }
            }
        }
    }
    assert_eq!(
        accepted.len(),
        MESSAGES.len() + UNRECORDED.len(),
        "{accepted:?}"
    );
}

/// Messages of this version.
fn record() -> String {
    let mut text = String::new();
    let mut note = |name: &str, bytes: Vec<u8>| {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "{name} {hex}").unwrap();
    };
    for seed in 0..5 {
        let mut make = Maker::new(seed);
        note("roster", encode_roster(&make.roster()).encode_to_vec());
        for question in pairing(&mut make) {
            note("pairing", encode_request(&question).encode_to_vec());
        }
        let response = Response::Hello(make.hello());
        let reported = PairingAnswer::Founding(response);
        note("pairing-answer", encode_answer(&reported).encode_to_vec());
        let (after, change) = (make.maybe(|make| LineageId(make.uuid())), make.change());
        let request = MembershipRequest {
            question: MembershipQuestion::Decided { after, change },
            about: make.maybe(Maker::node),
        };
        note(
            "members",
            encode_membership_request(&request).encode_to_vec(),
        );
        let verdict = MemberVerdict::Yes(make.maybe(|make| (make.attempt(), make.change())));
        let reported = MembershipAnswer {
            verdict,
            answers: true,
        };
        note(
            "members-answer",
            encode_membership_answer(&reported).encode_to_vec(),
        );
        joins(&mut make, &mut note);
        schema_leases(&mut make, &mut note);
    }
    rows(&mut note);
    let directory = tempfile::tempdir().unwrap();
    let known = Tokens::open(directory.path()).unwrap();
    let (now, day) = (Wall(1_700_000_000_000), Duration::from_secs(86_400));
    known.create(now, day, Some(2)).unwrap();
    known.create(now, day, None).unwrap();
    note("tokens", encode_tokens(&known.share()).encode_to_vec());
    text
}

fn pairing(make: &mut Maker) -> [PairingQuestion; 3] {
    let (hello, ballot) = (make.hello(), make.ballot());
    [
        PairingQuestion::Founding(Request::AskPromise {
            hello: hello.clone(),
            ballot,
        }),
        PairingQuestion::Founding(Request::Decree(make.decree())),
        PairingQuestion::Enrol {
            is_mesh_lost: false,
            hello,
            csr_der: vec![1, 2],
        },
    ]
}

fn joins(make: &mut Maker, note: &mut impl FnMut(&str, Vec<u8>)) {
    let (joiner, epoch) = (make.node(), make.0.random());
    let request = JoinLeaseRequest {
        joiner,
        epoch,
        kind: LeaseKind::Acquire,
        ttl: Duration::from_secs(30),
    };
    note("join", encode_join_lease_request(&request).encode_to_vec());
    let reason = "another node joins".to_owned();
    let verdict = match make.maybe(Maker::node) {
        Some(holder) => LeaseVerdict::Denied {
            holder: Some(holder),
            reason,
        },
        None => LeaseVerdict::Granted,
    };
    let reported = LeaseAnswer {
        verdict,
        epoch,
        roster: make.roster(),
    };
    note(
        "join-answer",
        encode_lease_answer(&reported).encode_to_vec(),
    );
    let subscription = "4642200_33ac98d8".to_owned();
    for step in [
        MemberStep::Facts,
        MemberStep::CreateSlot {
            original: None,
            subscription: subscription.clone(),
        },
        MemberStep::FindSlot { subscription },
        MemberStep::DropSlots,
        MemberStep::Beat,
        MemberStep::Arrived,
        MemberStep::InsertPosition,
        MemberStep::OriginPositions {
            since: Lsn(1),
            until: Lsn(2),
        },
        MemberStep::Commit,
        MemberStep::Withdraw,
    ] {
        let request = StepRequest {
            joiner,
            epoch,
            sequence: 7,
            step,
        };
        note("step", encode_step_request(&request).encode_to_vec());
    }
    for reported in [
        StepAnswer::Done,
        StepAnswer::Absent,
        StepAnswer::Position(Lsn(make.0.random())),
        StepAnswer::Heartbeat(make.0.random()),
        StepAnswer::Origins([("pgl_shop_a".to_owned(), Lsn(5))].into()),
    ] {
        note("step-answer", encode_step_answer(&reported).encode_to_vec());
    }
}

fn schema_leases(make: &mut Maker, note: &mut impl FnMut(&str, Vec<u8>)) {
    for kind in [
        RequestKind::Take,
        RequestKind::Keep,
        RequestKind::Return { ended: true },
    ] {
        let request = SchemaRequest {
            kind,
            term: Term(9),
            last: Term(8),
            known: make.many(Maker::node).into_iter().collect(),
            announcement: None,
        };
        note("schema", encode_schema_request(&request).encode_to_vec());
    }
    for denial in [
        None,
        Some(Denial::Held(make.node())),
        Some(Denial::Outdated),
    ] {
        let reported = SchemaResponse {
            denial,
            newest: Term(9),
            last: Term(8),
            leases: [Term(7), Term(9)].into(),
            awaited: true,
            announcement: None,
        };
        note(
            "schema-answer",
            encode_schema_answer(&reported).encode_to_vec(),
        );
    }
}

fn rows(note: &mut impl FnMut(&str, Vec<u8>)) {
    let (table, key) = ("public.orders", vec!["1".to_owned(), "ä".to_owned()]);
    let range = Range {
        after: Some(key.clone()),
        upto: None,
    };
    let object = ObjectName {
        kind: "column".to_owned(),
        name: "public.orders.id".to_owned(),
    };
    for request in [
        TableCompareRequest::Digest(range.clone()),
        TableCompareRequest::Bound(range.clone(), 500),
        TableCompareRequest::Rows(range.clone()),
        TableCompareRequest::HashesByKey(vec![key.clone()]),
        TableCompareRequest::Beat,
        TableCompareRequest::Heartbeats,
        TableCompareRequest::Objects(vec![table.to_owned()], Some(object.clone())),
        TableCompareRequest::Definitions(vec![object.clone()], 100),
        TableCompareRequest::Orphans(range),
        TableCompareRequest::OrphansAmong(vec![key.clone()]),
        TableCompareRequest::Unreplicated,
        TableCompareRequest::DigestSmall(vec![table.to_owned()]),
        TableCompareRequest::WithoutOrphans(vec![table.to_owned()]),
    ] {
        note(
            "compare",
            encode_table_compare_request(table, &request).encode_to_vec(),
        );
    }
    let definition = Definition {
        hash: [1, -1],
        text: "integer".to_owned(),
        within: vec!["table public.orders".to_owned()],
    };
    let digest = Digest {
        rows: 3,
        hash: [4, -4],
    };
    for reported in [
        CompareAnswer::Digest(-5, digest),
        CompareAnswer::Digests([(table.to_owned(), (-5, digest))].into()),
        CompareAnswer::Tables(vec![table.to_owned()]),
        CompareAnswer::Bound(Some(key.clone())),
        CompareAnswer::Rows([(key.clone(), [2, -2])].into()),
        CompareAnswer::Beat(17),
        CompareAnswer::Heartbeats([(NodeId(Uuid::from_u128(3)), 17)].into()),
        CompareAnswer::Objects(([(object.clone(), [3, -3])].into(), true)),
        CompareAnswer::Definitions([(object, definition)].into()),
    ] {
        note(
            "compare-answer",
            encode_compare_answer(&reported).encode_to_vec(),
        );
    }
    let stamp = Stamp {
        at_us: 1_700_000_000_000_000,
        author: NodeId(Uuid::from_u128(3)),
    };
    let values = [
        ("id".to_owned(), Some("1".to_owned())),
        ("note".to_owned(), None),
    ];
    let content = Content::Values(values.into());
    let read_at = ReadTime { run: 5, at_ms: 6 };
    let repair = Repair {
        collision: None,
        patience: Default::default(),
        key: key.clone(),
        seen: Some(901),
        right: Some(RightVersion {
            stamp: Some(stamp),
            content: content.clone(),
        }),
        rule: "newer".to_owned(),
        read_at,
    };
    for request in [
        RowCheckRequest::States(vec![key.clone()]),
        RowCheckRequest::Begins(vec![key.clone()]),
        RowCheckRequest::Values(vec![(key.clone(), 901)]),
        RowCheckRequest::Part((key.clone(), 901), "note".to_owned(), 1_000),
        RowCheckRequest::Repair(vec![repair]),
    ] {
        note(
            "rows",
            encode_row_check_request(table, &request).encode_to_vec(),
        );
    }
    let version = Version {
        stamp: Some(stamp),
        hash: [7, -7],
        token: 901,
        repaired: true,
    };
    let state = RowState {
        row: Some(version),
        deleted_us: Some(8),
        deletes_since_us: Some(9),
        bulk_deleted_us: None,
        ordered: true,
        skipped_us: Some(10),
        ..RowState::default()
    };
    for reported in [
        CheckAnswer::States(read_at, vec![state, RowState::default()]),
        CheckAnswer::Keys([key.clone()].into()),
        CheckAnswer::Values(vec![Some(content), None]),
        CheckAnswer::Repaired(vec![
            RepairOutcome::Done,
            RepairOutcome::Raced,
            RepairOutcome::Blocked(key),
            RepairOutcome::Refused("no".to_owned()),
        ]),
    ] {
        note(
            "rows-answer",
            encode_check_answer(&reported).encode_to_vec(),
        );
    }
}
