//! What members ask one another about rows that may differ.

use super::compare::{TABLE_BYTES_MAX, key, key_out};
use super::{
    SHORT_BYTES_MAX, TEXT_BYTES_MAX, Taken, bad, counted, keyless, node, node_out, required,
    text_out,
};
use crate::peer::types::{CheckAnswer, RowCheckRequest};
use pgaa_core::rows::{
    Collision, Content, ReadTime, Referrers, Repair, RepairOutcome, RightVersion, RowState,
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

fn keys(asked: wire::RowKeys) -> Taken<Vec<Key>> {
    let keys = counted("check.keys", asked.keys)?;
    keys.into_iter().map(key).collect()
}

fn keys_out<'a>(keys: impl Iterator<Item = &'a Key>) -> wire::RowKeys {
    let keys = keys.map(key_out).collect();
    wire::RowKeys { keys }
}

fn stamp(stamp: wire::RowStamp) -> Taken<Stamp> {
    Ok(Stamp {
        at_us: stamp.at_us,
        author: node("check.author", &stamp.author)?,
    })
}

fn stamp_out(stamp: Stamp) -> wire::RowStamp {
    wire::RowStamp {
        at_us: stamp.at_us,
        author: node_out(stamp.author),
    }
}

fn moment(moment: Option<wire::Moment>) -> Taken<ReadTime> {
    let wire::Moment { run, at_ms } = required("check.moment", moment)?;
    Ok(ReadTime { run, at_ms })
}

fn moment_out(moment: ReadTime) -> wire::Moment {
    wire::Moment {
        run: moment.run,
        at_ms: moment.at_ms,
    }
}

pub(super) fn values(row: wire::Values) -> Taken<RowValues> {
    if row.values.len() > COLUMNS_MAX {
        return bad("check.values", "has too many columns");
    }
    let one = |value: wire::ColumnValue| (value.column, value.text);
    Ok(row.values.into_iter().map(one).collect())
}

pub(super) fn values_out(row: &RowValues) -> wire::Values {
    let one = |(column, text): (&String, &Option<String>)| wire::ColumnValue {
        column: column.clone(),
        text: text.clone(),
    };
    wire::Values {
        values: row.iter().map(one).collect(),
    }
}

fn content(row: Option<wire::Values>, large: Option<wire::HeldBy>) -> Taken<Option<Content>> {
    Ok(match (row, large) {
        (Some(row), _) => Some(Content::Values(values(row)?)),
        (None, Some(held)) => Some(Content::At(node("check.held_by", &held.node)?, held.token)),
        (None, None) => None,
    })
}

fn content_out(content: &Content) -> (Option<wire::Values>, Option<wire::HeldBy>) {
    match content {
        Content::Values(row) => (Some(values_out(row)), None),
        Content::At(node, token) => {
            let (node, token) = (node_out(*node), *token);
            (None, Some(wire::HeldBy { node, token }))
        }
    }
}

fn version(version: wire::KeyVersion) -> Taken<(Key, u32)> {
    let key = key(required("check.version.key", version.key)?)?;
    Ok((key, version.token))
}

fn version_out((key, token): &(Key, u32)) -> wire::KeyVersion {
    wire::KeyVersion {
        key: Some(key_out(key)),
        token: *token,
    }
}

fn repair(repair: wire::Repair) -> Taken<Repair> {
    let right = |right: wire::Right| {
        let content = content(right.values, right.large)?;
        Ok(RightVersion {
            stamp: right.stamp.map(stamp).transpose()?,
            content: required("check.repair.values", content)?,
        })
    };
    if repair.rule.len() > SHORT_BYTES_MAX {
        return bad("check.repair.rule", "is too long");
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
        key: key(required("check.repair.key", repair.key)?)?,
        seen: repair.seen,
        right: repair.right.map(right).transpose()?,
        rule: repair.rule,
        read_at: moment(repair.looked)?,
        collision: repair.winner.map(key).transpose()?.map(|winner| Collision {
            winner,
            lost_us: repair.lost_us,
            replacement,
        }),
    })
}

fn repair_out(repair: &Repair) -> wire::Repair {
    let right_out = |right: &RightVersion| {
        let (values, large) = content_out(&right.content);
        wire::Right {
            stamp: right.stamp.map(stamp_out),
            values,
            large,
        }
    };
    let winner = repair
        .collision
        .as_ref()
        .and_then(|lost| lost.replacement.as_ref());
    wire::Repair {
        key: Some(key_out(&repair.key)),
        seen: repair.seen,
        right: repair.right.as_ref().map(right_out),
        winner_right: winner.map(|winner| right_out(&winner.right)),
        winner_seen: winner.and_then(|winner| winner.seen),
        rule: text_out(&repair.rule, SHORT_BYTES_MAX),
        looked: Some(moment_out(repair.read_at)),
        winner: repair.collision.as_ref().map(|lost| key_out(&lost.winner)),
        lost_us: repair.collision.as_ref().map_or(0, |lost| lost.lost_us),
    }
}

/// A question about rows that may differ.
pub(in crate::peer) fn row_check_request(
    request: wire::CheckRequest,
) -> Taken<(String, RowCheckRequest)> {
    if request.table.len() > TABLE_BYTES_MAX {
        return bad("check.table", "is too long");
    }
    let ask = match required("check.ask", request.ask)? {
        Ask::Look(asked) if request.deletes_are_optional => RowCheckRequest::Versions(keys(asked)?),
        Ask::Look(asked) => RowCheckRequest::Look(keys(asked)?),
        Ask::Begins(asked) => RowCheckRequest::Begins(keys(asked)?),
        Ask::Values(wire::KeyVersions { versions }) => {
            let versions = counted("check.versions", versions)?;
            RowCheckRequest::Values(versions.into_iter().map(version).collect::<Taken<_>>()?)
        }
        Ask::Part(asked) => {
            let version = version(required("check.part.version", asked.version)?)?;
            if asked.column.len() > TEXT_BYTES_MAX {
                return bad("check.part.column", "is too long");
            }
            RowCheckRequest::Part(version, asked.column, asked.from)
        }
        Ask::Repair(wire::Repairs { repairs }) => {
            let repairs = counted("check.repairs", repairs)?;
            RowCheckRequest::Repair(repairs.into_iter().map(repair).collect::<Taken<_>>()?)
        }
        Ask::Keyless(ask) => RowCheckRequest::Keyless(keyless::decode_request(ask)?),
        Ask::Referrers(of) => RowCheckRequest::Referrers(key(of)?),
        Ask::Pending(_) => RowCheckRequest::Pending,
    };
    Ok((request.table, ask))
}

/// A question about rows for the wire.
pub(in crate::peer) fn row_check_request_out(
    table: &str,
    ask: &RowCheckRequest,
) -> wire::CheckRequest {
    let deletes_are_optional = matches!(ask, RowCheckRequest::Versions(_));
    let ask = match ask {
        RowCheckRequest::Look(keys) | RowCheckRequest::Versions(keys) => {
            Ask::Look(keys_out(keys.iter()))
        }
        RowCheckRequest::Begins(keys) => Ask::Begins(keys_out(keys.iter())),
        RowCheckRequest::Values(versions) => {
            let versions = versions.iter().map(version_out).collect();
            Ask::Values(wire::KeyVersions { versions })
        }
        RowCheckRequest::Part(version, column, from) => Ask::Part(wire::PartAsk {
            version: Some(version_out(version)),
            column: column.clone(),
            from: *from,
        }),
        RowCheckRequest::Repair(repairs) => {
            let repairs = repairs.iter().map(repair_out).collect();
            Ask::Repair(wire::Repairs { repairs })
        }
        RowCheckRequest::Keyless(ask) => Ask::Keyless(keyless::encode_request(ask)),
        RowCheckRequest::Referrers(of) => Ask::Referrers(key_out(of)),
        RowCheckRequest::Pending => Ask::Pending(wire::StepDone {}),
    };
    wire::CheckRequest {
        deletes_are_optional,
        table: table.to_owned(),
        ask: Some(ask),
    }
}

fn seen(row: wire::SeenRow) -> Taken<RowState> {
    let version = |row: wire::RowVersion| {
        Ok(Version {
            stamp: row.stamp.map(stamp).transpose()?,
            hash: [row.first, row.second],
            token: row.token,
            repaired: row.repaired,
        })
    };
    Ok(RowState {
        row: row.row.map(version).transpose()?,
        deleted_us: row.deleted_us,
        deletes_since_us: row.deletes_since_us,
        ordered: row.ordered,
        skipped_us: row.skipped_us,
    })
}

fn seen_out(seen: &RowState) -> wire::SeenRow {
    wire::SeenRow {
        row: seen.row.map(|row| wire::RowVersion {
            stamp: row.stamp.map(stamp_out),
            first: row.hash[0],
            second: row.hash[1],
            token: row.token,
            repaired: row.repaired,
        }),
        deleted_us: seen.deleted_us,
        deletes_since_us: seen.deletes_since_us,
        ordered: seen.ordered,
        skipped_us: seen.skipped_us,
    }
}

fn repaired(outcome: wire::RepairOutcome) -> Taken<RepairOutcome> {
    Ok(match outcome.outcome {
        RACED => RepairOutcome::Raced,
        DONE => RepairOutcome::Done,
        REFUSED if outcome.text.len() <= TEXT_BYTES_MAX => RepairOutcome::Refused(outcome.text),
        BLOCKED => RepairOutcome::Blocked(key(required("check.rival", outcome.rival)?)?),
        _ => return bad("check.outcome", "is unknown, or its text too long"),
    })
}

fn repair_outcome_out(outcome: &RepairOutcome) -> wire::RepairOutcome {
    let (outcome, text, rival) = match outcome {
        RepairOutcome::Raced => (RACED, String::new(), None),
        RepairOutcome::Done => (DONE, String::new(), None),
        RepairOutcome::Refused(why) => (REFUSED, text_out(why, TEXT_BYTES_MAX), None),
        RepairOutcome::Blocked(rival) => (BLOCKED, String::new(), Some(key_out(rival))),
    };
    wire::RepairOutcome {
        outcome,
        text,
        rival,
    }
}

fn referrers(found: wire::Referrers) -> Taken<Referrers> {
    let wire::Referrers {
        table,
        constraint,
        rows,
        command,
    } = found;
    if [&table, &constraint, &command]
        .map(String::len)
        .iter()
        .max()
        > Some(&TEXT_BYTES_MAX)
    {
        return bad("check.referrers", "has a text that is too long");
    }
    Ok(Referrers {
        table,
        constraint,
        rows,
        command,
    })
}

fn referrers_out(found: &Referrers) -> wire::Referrers {
    wire::Referrers {
        table: found.table.clone(),
        constraint: found.constraint.clone(),
        rows: found.rows,
        command: text_out(&found.command, TEXT_BYTES_MAX),
    }
}

/// The answer to it.
pub(in crate::peer) fn check_answer(reply: wire::CheckReply) -> Taken<CheckAnswer> {
    Ok(match required("check.reply", reply.reply)? {
        Reply::Seen(wire::SeenRows { rows, looked }) => {
            let rows = counted("check.seen", rows)?;
            let rows = rows.into_iter().map(seen).collect::<Taken<_>>()?;
            CheckAnswer::Seen(moment(looked)?, rows)
        }
        Reply::Keyless(reply) => CheckAnswer::Keyless(keyless::decode_answer(reply)?),
        Reply::Keys(asked) => CheckAnswer::Keys(keys(asked)?.into_iter().collect()),
        Reply::Values(wire::AllValues { rows }) => {
            let rows = counted("check.rows", rows)?;
            let one = |row: wire::MaybeValues| content(row.values, row.large);
            CheckAnswer::Values(rows.into_iter().map(one).collect::<Taken<_>>()?)
        }
        Reply::Part(wire::MaybePart { part }) => {
            let one = |wire::Part { text, more }| ValuePart { text, more };
            CheckAnswer::Part(part.map(one))
        }
        Reply::Repaired(wire::RepairOutcomes { outcomes }) => {
            let outcomes = counted("check.outcomes", outcomes)?;
            CheckAnswer::Repaired(outcomes.into_iter().map(repaired).collect::<Taken<_>>()?)
        }
        Reply::Pending(count) => CheckAnswer::Pending(count),
        Reply::Referrers(wire::AllReferrers { keys }) => {
            let keys = counted("check.referrers", keys)?;
            CheckAnswer::Referrers(keys.into_iter().map(referrers).collect::<Taken<_>>()?)
        }
    })
}

/// The answer to it for the wire.
pub(in crate::peer) fn check_answer_out(answer: &CheckAnswer) -> wire::CheckReply {
    let reply = match answer {
        CheckAnswer::Seen(looked, rows) => Reply::Seen(wire::SeenRows {
            looked: Some(moment_out(*looked)),
            rows: rows.iter().map(seen_out).collect(),
        }),
        CheckAnswer::Keyless(answer) => Reply::Keyless(keyless::encode_answer(answer)),
        CheckAnswer::Keys(keys) => Reply::Keys(keys_out(keys.iter())),
        CheckAnswer::Values(rows) => {
            let one = |row: &Option<Content>| {
                let (values, large) = row.as_ref().map(content_out).unwrap_or_default();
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
            outcomes: outcomes.iter().map(repair_outcome_out).collect(),
        }),
        CheckAnswer::Pending(count) => Reply::Pending(*count),
        CheckAnswer::Referrers(found) => Reply::Referrers(wire::AllReferrers {
            keys: found.iter().map(referrers_out).collect(),
        }),
    };
    wire::CheckReply { reply: Some(reply) }
}
