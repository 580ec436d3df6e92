use super::client::{LeaseAction, LeaseClient, LeaseObservation, LeaseObstacle, LeaseVoters};
use super::voter::{Granted, Voter, VoterContext};
use super::*;
use crate::time::Mono;
use std::collections::BTreeMap;
use uuid::Uuid;

fn id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

/// Three members that answer at once, and what one of them does for the lease.
struct Mesh {
    voters: BTreeMap<NodeId, Voter>,
    joiner: Option<NodeId>,
    now: Mono,
}

impl Mesh {
    fn new() -> Mesh {
        let voter = |number| (id(number), Voter::start(Granted::default(), Mono(0)));
        Mesh {
            voters: (1..=3).map(voter).collect(),
            joiner: None,
            now: Mono(0),
        }
    }

    /// One step of the client of `number`, with the answers of `who` to what it asks.
    fn step(
        &mut self,
        number: u16,
        client: &mut LeaseClient,
        observation: &LeaseObservation,
        who: &[u128],
    ) -> Vec<LeaseAction> {
        let members: BTreeSet<NodeId> = (1..=3).map(id).collect();
        let me = id(u128::from(number));
        let none = BTreeSet::new();
        let all = (1..=3).map(|n| (id(n.into()), Ordinal(n))).collect();
        let voters = LeaseVoters {
            ordinal: Ordinal(number),
            members: &members,
            without: &none,
            followed: &all,
            reachable: &all,
            newest: self.voters[&me].granted().term,
            awaited: self.voters[&me].is_awaited(me, self.now),
        };
        let deeds = client.step(observation, &voters, self.now);
        self.voters.get_mut(&me).unwrap().note_last(client.last());
        for action in &deeds {
            if let LeaseAction::Request(request) = action {
                self.ask(me, client, request, who);
            }
        }
        deeds
    }

    fn ask(&mut self, me: NodeId, client: &mut LeaseClient, request: &SchemaRequest, who: &[u128]) {
        let members: BTreeSet<NodeId> = (1..=3).map(id).collect();
        let around = VoterContext {
            joiner: self.joiner,
            members: &members,
            able: true,
        };
        for member in who.iter().map(|number| id(*number)) {
            let voter = self.voters.get_mut(&member).unwrap();
            let answer = voter.answer(me, request, &around, self.now);
            // The agent doesn't pass on the answers to a return either.
            if !matches!(request.kind, RequestKind::Return { .. }) {
                client.note_answered(member, (request.term, self.now), answer);
            }
        }
    }
}

const WAITING: LeaseObservation = LeaseObservation {
    waiting: true,
    used: false,
    marks: BTreeMap::new(),
    changes: BTreeMap::new(),
};

fn opened(deeds: &[LeaseAction]) -> bool {
    deeds
        .iter()
        .any(|action| matches!(action, LeaseAction::Open { .. }))
}

#[test]
fn terms_grow_and_name_their_holder() {
    let first = Term(0).next(Ordinal(7));
    assert_eq!(first, Term(100_007));
    assert_eq!(first.next(Ordinal(3)), Term(200_003));
    assert_eq!(first.holder(), Ordinal(7));
}

#[test]
fn a_majority_gives_the_lease_and_a_minority_does_not() {
    let mut mesh = Mesh::new();
    let mut client = LeaseClient::start(Term(0), None, mesh.now);
    mesh.step(1, &mut client, &WAITING, &[1]);
    assert!(!opened(&mesh.step(1, &mut client, &WAITING, &[1])));
    mesh.now = Mono(1_500);
    mesh.step(1, &mut client, &WAITING, &[1]);
    let missing = BTreeSet::from([id(2), id(3)]);
    assert_eq!(
        client.obstacle(),
        Some(&LeaseObstacle::Missing {
            missing,
            needed: 2,
            of: 3
        })
    );
    mesh.now = Mono(2_000);
    mesh.step(1, &mut client, &WAITING, &[1, 2]);
    assert!(opened(&mesh.step(1, &mut client, &WAITING, &[1, 2])));
}

#[test]
fn a_change_waits_for_a_joiner_and_a_joiner_for_a_change() {
    let mut mesh = Mesh::new();
    mesh.joiner = Some(id(9));
    let mut client = LeaseClient::start(Term(0), None, mesh.now);
    mesh.step(1, &mut client, &WAITING, &[1, 2, 3]);
    mesh.step(1, &mut client, &WAITING, &[1, 2, 3]);
    assert_eq!(client.obstacle(), Some(&LeaseObstacle::Joins(id(9))));
    mesh.joiner = None;
    mesh.now = Mono(100);
    mesh.step(1, &mut client, &WAITING, &[1, 2, 3]);
    assert!(opened(&mesh.step(1, &mut client, &WAITING, &[1, 2, 3])));
    let voter = mesh.voters.get_mut(&id(2)).unwrap();
    assert_eq!(voter.admit_joiner(id(9), mesh.now), Err(id(1)));
    assert!(voter.is_awaited(id(1), mesh.now));
}

#[test]
fn a_restart_does_not_shorten_what_was_granted() {
    let mut mesh = Mesh::new();
    let mut client = LeaseClient::start(Term(0), None, mesh.now);
    mesh.step(1, &mut client, &WAITING, &[1, 2, 3]);
    let granted = mesh.voters[&id(2)].durable();
    let voter = Voter::start(granted, Mono(50_000));
    assert_eq!(voter.holder(Mono(59_999)), Some(id(1)));
    assert_eq!(voter.holder(Mono(60_000)), None);
}

#[test]
fn the_stored_announcement_covers_the_later_ones_of_its_term() {
    let mut mesh = Mesh::new();
    let mut client = LeaseClient::start(Term(0), None, mesh.now);
    mesh.step(1, &mut client, &WAITING, &[1, 2, 3]);
    let term = mesh.voters[&id(2)].granted().term;
    let announcement = |change| {
        Some(Announcement {
            term,
            change,
            is_concurrent: false,
        })
    };
    let stored = [7, 8].map(|change| {
        let request = SchemaRequest {
            kind: RequestKind::Keep,
            term,
            last: term,
            known: (1..=3).map(id).collect(),
            announcement: announcement(change),
        };
        mesh.ask(id(1), &mut client, &request, &[2]);
        mesh.voters[&id(2)].durable()
    });
    assert_eq!(stored[0], stored[1]);
    assert!(stored[0].announcement > announcement(8));
    assert_eq!(mesh.voters[&id(2)].granted().announcement, announcement(8));
}

#[test]
fn a_lease_that_ran_out_is_awaited_unless_its_node_never_held_it() {
    for (held, who, waits) in [
        (true, &[1, 2, 3][..], true),
        (true, &[2, 3], true),
        (false, &[2, 3], true),
        (false, &[1, 2, 3], false),
    ] {
        let mut mesh = Mesh::new();
        let mut first = LeaseClient::start(Term(0), None, mesh.now);
        mesh.step(1, &mut first, &WAITING, &[1, 2]);
        if held {
            assert!(opened(&mesh.step(1, &mut first, &WAITING, &[1, 2])));
        }
        mesh.now = Mono(20_000);
        let mut next = LeaseClient::start(Term(0), None, mesh.now);
        mesh.step(3, &mut next, &WAITING, who);
        mesh.step(3, &mut next, &WAITING, who);
        assert_eq!(next.held_term().is_none(), waits, "{held} {who:?}");
        let marks = BTreeMap::from([(Ordinal(1), Term(100_001))]);
        mesh.step(3, &mut next, &LeaseObservation { marks, ..WAITING }, who);
        assert!(next.held_term().is_some());
    }
}

#[test]
fn of_two_rivals_the_first_in_turn_wins_while_the_third_member_is_dead() {
    let last = Term(500_001);
    let mut mesh = Mesh::new();
    let granted = Granted {
        term: last,
        ..Granted::default()
    };
    mesh.voters.insert(id(1), Voter::start(granted, mesh.now));
    let mut former = LeaseClient::start(last, None, mesh.now);
    let mut next = LeaseClient::start(Term(0), None, mesh.now);
    let observation = LeaseObservation {
        marks: BTreeMap::from([(Ordinal(1), last)]),
        ..WAITING
    };
    while next.held_term().is_none() {
        assert!(mesh.now < Mono(5_000), "{:?}", next.obstacle());
        mesh.step(2, &mut next, &observation, &[1, 2]);
        assert!(!opened(&mesh.step(1, &mut former, &observation, &[1, 2])));
        mesh.now = Mono(mesh.now.0 + 10);
    }
}
