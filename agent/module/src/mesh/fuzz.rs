//! Seeded damage to the formats of streams and spools.

use super::mark::{self, Mark, Receipt};
use super::wire::{self, KeptParts};
use fastrand::Rng;

/// Overwrites, inserts, removes or repeats some bytes, or truncates them.
pub fn mutate(random: &mut Rng, original: &[u8]) -> Vec<u8> {
    let mut bytes = original.to_vec();
    for _ in 0..random.u8(1..4) {
        let start = random.usize(..=bytes.len());
        let end = bytes.len().min(start + random.usize(..9));
        let replacement = match random.u8(..8) {
            0 => return bytes[..start].to_vec(),
            1 => vec![u8::MAX; end - start],
            2 => (start..end).map(|_| random.u8(..)).collect(),
            3 => Vec::new(),
            4 => bytes[start..end].repeat(3),
            _ => (start..end)
                .filter_map(|_| random.choice(original).copied())
                .collect(),
        };
        bytes.splice(start..end, replacement);
    }
    bytes
}

/// A relay prints what it has parsed, so whatever is accepted must survive that.
fn assert_round_trips<T: PartialEq + std::fmt::Debug>(
    original: &[u8],
    parse: impl Fn(&[u8]) -> Option<T>,
    print: impl Fn(&T) -> Vec<u8>,
) {
    const SEEDS: usize = 5_000;
    let accepted = (0..SEEDS).filter_map(|seed| {
        let parsed = parse(&mutate(&mut Rng::with_seed(seed as u64), original))?;
        assert_eq!(parse(&print(&parsed)), Some(parsed), "seed {seed}");
        Some(())
    });
    assert!((100..SEEDS - 100).contains(&accepted.count()));
}

#[test]
fn a_damaged_mark_is_refused_or_survives_a_relay() {
    assert_round_trips(
        b"t\0\0\0\x3f9 3 4 ;ffffffffffffffff 7 1 5 ffffffff 4000 1 4d ;2 0 8 \0n",
        wire::read_mark,
        |it: &Mark| wire::insert_mark(it, None).split_off(wire::PAYLOAD + wire::MARK.len()),
    );
    assert_round_trips(
        b"2 5 ;1f00 7 1 5 1 4d ",
        |it| Receipt::parse(str::from_utf8(it).ok()?),
        |it| it.text().into_bytes(),
    );
}

#[test]
fn a_damaged_request_is_refused_or_understood() {
    assert_round_trips(
        b"1,0000000a.1f,ffffffff.0",
        |it| mark::parse_request(str::from_utf8(it).ok()?),
        |it| mark::format_request(it.iter().copied()).into_bytes(),
    );
    assert_round_trips(
        b"1,700:16:4096,4294967295:1:2",
        KeptParts::parse_request,
        |it| KeptParts::format_request(it).into_bytes(),
    );
}
