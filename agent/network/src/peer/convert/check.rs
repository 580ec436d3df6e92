//! Converts the messages of the row check.

use super::compare::{TABLE_BYTES_MAX, decode_key, encode_key};
use super::{
    Decoded, SHORT_BYTES_MAX, TEXT_BYTES_MAX, decode_node, encode_node, encode_text, invalid_field,
    keyless, limit_count, require_field,
};
use crate::peer::types::{CheckAnswer, RowCheckRequest};
use pgaa_core::rows::{
    Collision, CollisionLease, Content, ReadTime, Repair, RepairOutcome, RightVersion, RowState,
    RowValues, Stamp, ValuePart, Version, Winner,
};
use pgaa_core::verify::Key;
use pgaa_proto::v1 as wire;
use wire::check_reply::Reply;
use wire::check_request::Ask;

/// Most columns of a table.
const COLUMNS_MAX: usize = 1_600;

const RACED: u32 = 0;
const DONE: u32 = 1;
const REFUSED: u32 = 2;
const BLOCKED: u32 = 3;

fn decode_keys(request: wire::RowKeys) -> Decoded<Vec<Key>> {
    let keys = limit_count("check.keys", request.keys)?;
    keys.into_iter().map(decode_key).collect()
}

fn encode_keys<'a>(keys: impl Iterator<Item = &'a Key>) -> wire::RowKeys {
    let keys = keys.map(encode_key).collect();
    wire::RowKeys { keys }
}

fn decode_stamp(stamp: wire::RowStamp) -> Decoded<Stamp> {
    Ok(Stamp {
        at_us: stamp.at_us,
        author: decode_node("check.author", &stamp.author)?,
    })
}

fn encode_stamp(stamp: Stamp) -> wire::RowStamp {
    wire::RowStamp {
        at_us: stamp.at_us,
        author: encode_node(stamp.author),
    }
}

fn decode_moment(moment: Option<wire::Moment>) -> Decoded<ReadTime> {
    let wire::Moment { run, at_ms } = require_field("check.moment", moment)?;
    Ok(ReadTime { run, at_ms })
}

fn encode_moment(moment: ReadTime) -> wire::Moment {
    wire::Moment {
        run: moment.run,
        at_ms: moment.at_ms,
    }
}

pub(super) fn decode_values(row: wire::Values) -> Decoded<RowValues> {
    if row.values.len() > COLUMNS_MAX {
        return invalid_field("check.values", "has too many columns");
    }
    let one = |value: wire::ColumnValue| (value.column, value.text);
    Ok(row.values.into_iter().map(one).collect())
}

pub(super) fn encode_values(row: &RowValues) -> wire::Values {
    let one = |(column, text): (&String, &Option<String>)| wire::ColumnValue {
        column: column.clone(),
        text: text.clone(),
    };
    wire::Values {
        values: row.iter().map(one).collect(),
    }
}

fn decode_content(
    row: Option<wire::Values>,
    large: Option<wire::HeldBy>,
) -> Decoded<Option<Content>> {
    Ok(match (row, large) {
        (Some(row), _) => Some(Content::Values(decode_values(row)?)),
        (None, Some(held)) => Some(Content::At(
            decode_node("check.held_by", &held.node)?,
            held.token,
        )),
        (None, None) => None,
    })
}

fn encode_content(content: &Content) -> (Option<wire::Values>, Option<wire::HeldBy>) {
    match content {
        Content::Values(row) => (Some(encode_values(row)), None),
        Content::At(node, token) => {
            let (node, token) = (encode_node(*node), *token);
            (None, Some(wire::HeldBy { node, token }))
        }
    }
}

fn decode_version(version: wire::KeyVersion) -> Decoded<(Key, u32)> {
    let key = decode_key(require_field("check.version.key", version.key)?)?;
    Ok((key, version.token))
}

fn encode_version((key, token): &(Key, u32)) -> wire::KeyVersion {
    wire::KeyVersion {
        key: Some(encode_key(key)),
        token: *token,
    }
}

fn decode_repair(repair: wire::Repair) -> Decoded<Repair> {
    let right = |right: wire::Right| {
        let content = decode_content(right.values, right.large)?;
        Ok(RightVersion {
            stamp: right.stamp.map(decode_stamp).transpose()?,
            content: require_field("check.repair.values", content)?,
        })
    };
    if repair.rule.len() > SHORT_BYTES_MAX {
        return invalid_field("check.repair.rule", "is too long");
    }
    let replacement = repair
        .winner_right
        .map(right)
        .transpose()?
        .map(|right| Winner {
            seen: repair.winner_seen,
            right,
        });
    Ok(Repair {
        key: decode_key(require_field("check.repair.key", repair.key)?)?,
        seen: repair.seen,
        right: repair.right.map(right).transpose()?,
        rule: repair.rule,
        patience: pgaa_core::deadline::Patience::from_doublings(repair.doublings),
        read_at: decode_moment(repair.looked)?,
        collision: repair
            .winner
            .map(decode_key)
            .transpose()?
            .map(|winner| Collision {
                winner,
                lost_us: repair.lost_us,
                replacement,
            }),
    })
}

fn encode_repair(repair: &Repair) -> wire::Repair {
    let right_out = |right: &RightVersion| {
        let (values, large) = encode_content(&right.content);
        wire::Right {
            stamp: right.stamp.map(encode_stamp),
            values,
            large,
        }
    };
    let winner = repair
        .collision
        .as_ref()
        .and_then(|lost| lost.replacement.as_ref());
    wire::Repair {
        key: Some(encode_key(&repair.key)),
        seen: repair.seen,
        right: repair.right.as_ref().map(right_out),
        winner_right: winner.map(|winner| right_out(&winner.right)),
        winner_seen: winner.and_then(|winner| winner.seen),
        rule: encode_text(&repair.rule, SHORT_BYTES_MAX),
        looked: Some(encode_moment(repair.read_at)),
        doublings: repair.patience.doublings(),
        winner: repair
            .collision
            .as_ref()
            .map(|lost| encode_key(&lost.winner)),
        lost_us: repair.collision.as_ref().map_or(0, |lost| lost.lost_us),
    }
}

/// A question about rows that may differ.
pub(in crate::peer) fn decode_row_check_request(
    request: wire::CheckRequest,
) -> Decoded<(String, RowCheckRequest)> {
    if request.table.len() > TABLE_BYTES_MAX {
        return invalid_field("check.table", "is too long");
    }
    let question = match require_field("check.ask", request.ask)? {
        Ask::Look(requested) if request.deletes_are_optional => {
            RowCheckRequest::Versions(decode_keys(requested)?)
        }
        Ask::Look(requested) => RowCheckRequest::States(decode_keys(requested)?),
        Ask::Begins(requested) => RowCheckRequest::Begins(decode_keys(requested)?),
        Ask::Values(wire::KeyVersions { versions }) => {
            let versions = limit_count("check.versions", versions)?;
            RowCheckRequest::Values(
                versions
                    .into_iter()
                    .map(decode_version)
                    .collect::<Decoded<_>>()?,
            )
        }
        Ask::Part(requested) => {
            let version = decode_version(require_field("check.part.version", requested.version)?)?;
            if requested.column.len() > TEXT_BYTES_MAX {
                return invalid_field("check.part.column", "is too long");
            }
            RowCheckRequest::Part(version, requested.column, requested.from)
        }
        Ask::Repair(wire::Repairs { repairs }) => {
            let repairs = limit_count("check.repairs", repairs)?;
            RowCheckRequest::Repair(
                repairs
                    .into_iter()
                    .map(decode_repair)
                    .collect::<Decoded<_>>()?,
            )
        }
        Ask::Keyless(question) => RowCheckRequest::Keyless(keyless::decode_request(question)?),
        Ask::Pending(_) => RowCheckRequest::Pending,
        Ask::Lease(lease) => decode_lease(&lease)?,
    };
    Ok((request.table, question))
}

/// A question about rows for the wire.
pub(in crate::peer) fn encode_row_check_request(
    table: &str,
    request: &RowCheckRequest,
) -> wire::CheckRequest {
    let deletes_are_optional = matches!(request, RowCheckRequest::Versions(_));
    let request = match request {
        RowCheckRequest::States(keys) | RowCheckRequest::Versions(keys) => {
            Ask::Look(encode_keys(keys.iter()))
        }
        RowCheckRequest::Begins(keys) => Ask::Begins(encode_keys(keys.iter())),
        RowCheckRequest::Values(versions) => {
            let versions = versions.iter().map(encode_version).collect();
            Ask::Values(wire::KeyVersions { versions })
        }
        RowCheckRequest::Part(version, column, from) => Ask::Part(wire::PartAsk {
            version: Some(encode_version(version)),
            column: column.clone(),
            from: *from,
        }),
        RowCheckRequest::Repair(repairs) => {
            let repairs = repairs.iter().map(encode_repair).collect();
            Ask::Repair(wire::Repairs { repairs })
        }
        RowCheckRequest::Keyless(request) => Ask::Keyless(keyless::encode_request(request)),
        RowCheckRequest::Lease(from, lease) => Ask::Lease(encode_lease(*from, *lease)),
        RowCheckRequest::Pending => Ask::Pending(wire::StepDone {}),
    };
    wire::CheckRequest {
        deletes_are_optional,
        table: table.to_owned(),
        ask: Some(request),
    }
}

fn decode_row_state(row: wire::SeenRow) -> Decoded<RowState> {
    let version = |row: wire::RowVersion| {
        Ok(Version {
            stamp: row.stamp.map(decode_stamp).transpose()?,
            hash: [row.first, row.second],
            token: row.token,
            repaired: row.repaired,
        })
    };
    Ok(RowState {
        row: row.row.map(version).transpose()?,
        deleted_us: row.deleted_us,
        deletes_since_us: row.deletes_since_us,
        bulk_deleted_us: row.bulk_deleted_us,
        ordered: row.ordered,
        skipped_us: row.skipped_us,
        ..RowState::default()
    })
}

fn encode_row_state(state: &RowState) -> wire::SeenRow {
    wire::SeenRow {
        row: state.row.map(|row| wire::RowVersion {
            stamp: row.stamp.map(encode_stamp),
            first: row.hash[0],
            second: row.hash[1],
            token: row.token,
            repaired: row.repaired,
        }),
        deleted_us: state.deleted_us,
        deletes_since_us: state.deletes_since_us,
        bulk_deleted_us: state.bulk_deleted_us,
        ordered: state.ordered,
        skipped_us: state.skipped_us,
    }
}

fn decode_lease(lease: &wire::CollisionLease) -> Decoded<RowCheckRequest> {
    let kind = match std::time::Duration::from_millis(lease.valid_ms.into()) {
        valid if valid.is_zero() => CollisionLease::Release,
        valid if lease.renews => CollisionLease::Renew(valid),
        valid => CollisionLease::Acquire(valid),
    };
    Ok(RowCheckRequest::Lease(
        super::decode_node("check.lease", &lease.node)?,
        kind,
    ))
}

fn encode_lease(from: pgaa_core::ids::NodeId, lease: CollisionLease) -> wire::CollisionLease {
    let valid_ms = match lease {
        CollisionLease::Acquire(valid) | CollisionLease::Renew(valid) => {
            valid.as_millis().try_into().unwrap_or(u32::MAX)
        }
        CollisionLease::Release => 0,
    };
    wire::CollisionLease {
        node: from.0.as_bytes().to_vec(),
        valid_ms,
        renews: matches!(lease, CollisionLease::Renew(_)),
    }
}

/// An expired repair is sent as the outcome `RACED` with this text.
const EXPIRED: &str = "expired";

fn decode_repair_outcome(outcome: wire::RepairOutcome) -> Decoded<RepairOutcome> {
    Ok(match outcome.outcome {
        RACED if outcome.text == EXPIRED => RepairOutcome::Expired,
        RACED => RepairOutcome::Raced,
        DONE => RepairOutcome::Done,
        REFUSED if outcome.text.len() <= TEXT_BYTES_MAX => RepairOutcome::Refused(outcome.text),
        BLOCKED => {
            RepairOutcome::Blocked(decode_key(require_field("check.rival", outcome.rival)?)?)
        }
        _ => return invalid_field("check.outcome", "is unknown, or its text too long"),
    })
}

fn encode_repair_outcome(outcome: &RepairOutcome) -> wire::RepairOutcome {
    let (outcome, text, conflicting) = match outcome {
        RepairOutcome::Raced => (RACED, String::new(), None),
        RepairOutcome::Expired => (RACED, EXPIRED.to_owned(), None),
        RepairOutcome::Done => (DONE, String::new(), None),
        RepairOutcome::Refused(why) => (REFUSED, encode_text(why, TEXT_BYTES_MAX), None),
        RepairOutcome::Blocked(conflicting) => {
            (BLOCKED, String::new(), Some(encode_key(conflicting)))
        }
    };
    wire::RepairOutcome {
        outcome,
        text,
        rival: conflicting,
    }
}

/// The answer to it.
pub(in crate::peer) fn decode_check_answer(reply: wire::CheckReply) -> Decoded<CheckAnswer> {
    Ok(match require_field("check.reply", reply.reply)? {
        Reply::Seen(wire::SeenRows {
            rows,
            looked: read_at,
        }) => {
            let rows = limit_count("check.seen", rows)?;
            let rows = rows
                .into_iter()
                .map(decode_row_state)
                .collect::<Decoded<_>>()?;
            CheckAnswer::States(decode_moment(read_at)?, rows)
        }
        Reply::Keyless(reply) => CheckAnswer::Keyless(keyless::decode_answer(reply)?),
        Reply::Keys(request) => CheckAnswer::Keys(decode_keys(request)?.into_iter().collect()),
        Reply::Values(wire::AllValues { rows }) => {
            let rows = limit_count("check.rows", rows)?;
            let one = |row: wire::MaybeValues| decode_content(row.values, row.large);
            CheckAnswer::Values(rows.into_iter().map(one).collect::<Decoded<_>>()?)
        }
        Reply::Part(wire::MaybePart { part }) => {
            let one = |wire::Part { text, more }| ValuePart { text, more };
            CheckAnswer::Part(part.map(one))
        }
        Reply::Repaired(wire::RepairOutcomes { outcomes }) => {
            let outcomes = limit_count("check.outcomes", outcomes)?;
            CheckAnswer::Repaired(
                outcomes
                    .into_iter()
                    .map(decode_repair_outcome)
                    .collect::<Decoded<_>>()?,
            )
        }
        Reply::Pending(count) => CheckAnswer::Pending(count),
        Reply::Granted(is_granted) => CheckAnswer::Granted(is_granted),
    })
}

/// The answer to it for the wire.
pub(in crate::peer) fn encode_check_answer(answer: &CheckAnswer) -> wire::CheckReply {
    let reply = match answer {
        CheckAnswer::States(read_at, rows) => Reply::Seen(wire::SeenRows {
            looked: Some(encode_moment(*read_at)),
            rows: rows.iter().map(encode_row_state).collect(),
        }),
        CheckAnswer::Keyless(answer) => Reply::Keyless(keyless::encode_answer(answer)),
        CheckAnswer::Keys(keys) => Reply::Keys(encode_keys(keys.iter())),
        CheckAnswer::Values(rows) => {
            let one = |row: &Option<Content>| {
                let (values, large) = row.as_ref().map(encode_content).unwrap_or_default();
                wire::MaybeValues { values, large }
            };
            let rows = rows.iter().map(one).collect();
            Reply::Values(wire::AllValues { rows })
        }
        CheckAnswer::Part(part) => {
            let one = |part: &ValuePart| wire::Part {
                text: part.text.clone(),
                more: part.more,
            };
            let part = part.as_ref().map(one);
            Reply::Part(wire::MaybePart { part })
        }
        CheckAnswer::Repaired(outcomes) => Reply::Repaired(wire::RepairOutcomes {
            outcomes: outcomes.iter().map(encode_repair_outcome).collect(),
        }),
        CheckAnswer::Pending(count) => Reply::Pending(*count),
        CheckAnswer::Granted(is_granted) => Reply::Granted(*is_granted),
    };
    wire::CheckReply { reply: Some(reply) }
}
