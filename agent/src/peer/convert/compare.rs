//! What members ask one another to compare rows.

use super::{TEXT_BYTES_MAX, Taken, bad, counted, node, node_out, required, structure, word};
use crate::peer::types::{CompareAnswer, Refusal, TableCompareRequest};
use pgaa_core::unreplicated::Unreplicated;
use pgaa_core::verify::{Digest, Key, Orphans, Range};
use pgaa_proto::v1 as wire;
use wire::compare_reply::Reply;
use wire::compare_request::Ask;

/// Longest text of one column of a key, in bytes: an entry of an index has 2,704 at most, and PostgreSQL
/// compresses text to a ninetieth at best.
const KEY_BYTES_MAX: usize = 512 * 1024;
/// Most columns of a key: those of an index.
const KEY_COLUMNS_MAX: usize = 32;
/// Longest name of a table with its schema, both quoted, in bytes.
pub(super) const TABLE_BYTES_MAX: usize = 300;

pub(super) fn key(key: wire::RowKey) -> Taken<Key> {
    if key.columns.is_empty() || key.columns.len() > KEY_COLUMNS_MAX {
        return bad("compare.key", "has no columns, or too many");
    }
    if key.columns.iter().any(|text| text.len() > KEY_BYTES_MAX) {
        return bad("compare.key", "is too long");
    }
    Ok(key.columns)
}

pub(super) fn key_out(key: &Key) -> wire::RowKey {
    wire::RowKey {
        columns: key.clone(),
    }
}

fn range(range: wire::KeyRange) -> Taken<Range> {
    Ok(Range {
        after: range.after.map(key).transpose()?,
        upto: range.upto.map(key).transpose()?,
    })
}

fn range_out(range: &Range) -> wire::KeyRange {
    wire::KeyRange {
        after: range.after.as_ref().map(key_out),
        upto: range.upto.as_ref().map(key_out),
    }
}

fn tables(names: wire::TableNames) -> Taken<Vec<String>> {
    let names = counted("compare.tables", names.tables)?;
    if names.iter().any(|name| name.len() > TABLE_BYTES_MAX) {
        return bad("compare.tables", "has a name that is too long");
    }
    Ok(names)
}

fn tables_out(names: &[String]) -> wire::TableNames {
    wire::TableNames {
        tables: names.to_vec(),
    }
}

fn digest(digest: wire::RangeDigest) -> (i64, Digest) {
    let (rows, hash) = (digest.rows, [digest.first, digest.second]);
    (digest.shape, Digest { rows, hash })
}

fn digest_out(shape: i64, digest: &Digest) -> wire::RangeDigest {
    wire::RangeDigest {
        shape,
        rows: digest.rows,
        first: digest.hash[0],
        second: digest.hash[1],
    }
}

/// The field of a question that is not known here.
const ASK: &str = "compare.ask";

/// Does a member refuse a question because it knows no such question?
pub(in crate::peer) fn asks_nothing(refusal: &Refusal) -> bool {
    let missing = format!("{ASK} is missing");
    refusal.code == "malformed" && refusal.message.contains(&missing)
}

/// A question about rows.
pub(in crate::peer) fn table_compare_request(
    request: wire::CompareRequest,
) -> Taken<(String, TableCompareRequest)> {
    if request.table.len() > TABLE_BYTES_MAX {
        return bad("compare.table", "is too long");
    }
    let ask = match required(ASK, request.ask)? {
        Ask::Digest(asked) => TableCompareRequest::Digest(range(asked)?),
        Ask::Rows(asked) => TableCompareRequest::Rows(range(asked)?),
        Ask::Bound(wire::BoundAsk { range: asked, step }) => {
            TableCompareRequest::Bound(range(required("compare.range", asked)?)?, step)
        }
        Ask::Look(wire::KeysAsk { keys }) => {
            let keys = counted("compare.keys", keys)?;
            TableCompareRequest::Look(keys.into_iter().map(key).collect::<Taken<_>>()?)
        }
        Ask::Beat(wire::FenceAsk {}) => TableCompareRequest::Beat,
        Ask::Heartbeats(wire::FenceAsk {}) => TableCompareRequest::Heartbeats,
        Ask::Pieces(asked) => structure::pieces_ask(asked)?,
        Ask::Definitions(asked) => structure::definitions_ask(asked)?,
        Ask::Orphans(asked) => TableCompareRequest::Orphans(range(asked)?),
        Ask::OrphansAmong(wire::KeysAsk { keys }) => {
            let keys = counted("compare.keys", keys)?;
            TableCompareRequest::OrphansAmong(keys.into_iter().map(key).collect::<Taken<_>>()?)
        }
        Ask::Unreplicated(wire::FenceAsk {}) => TableCompareRequest::Unreplicated,
        Ask::DigestSmall(names) => TableCompareRequest::DigestSmall(tables(names)?),
        Ask::WithoutOrphans(names) => TableCompareRequest::WithoutOrphans(tables(names)?),
    };
    Ok((request.table, ask))
}

/// A question about rows for the wire.
pub(in crate::peer) fn table_compare_request_out(
    table: &str,
    ask: &TableCompareRequest,
) -> wire::CompareRequest {
    let ask = match ask {
        TableCompareRequest::Digest(asked) => Ask::Digest(range_out(asked)),
        TableCompareRequest::Rows(asked) => Ask::Rows(range_out(asked)),
        TableCompareRequest::Bound(asked, step) => Ask::Bound(wire::BoundAsk {
            range: Some(range_out(asked)),
            step: *step,
        }),
        TableCompareRequest::Look(keys) => Ask::Look(wire::KeysAsk {
            keys: keys.iter().map(key_out).collect(),
        }),
        TableCompareRequest::Beat => Ask::Beat(wire::FenceAsk {}),
        TableCompareRequest::Heartbeats => Ask::Heartbeats(wire::FenceAsk {}),
        TableCompareRequest::Pieces(tables, after) => Ask::Pieces(wire::PiecesAsk {
            tables: tables.clone(),
            after: after.as_ref().map(structure::name_out),
        }),
        TableCompareRequest::Definitions(pieces, characters) => {
            Ask::Definitions(wire::DefinitionsAsk {
                pieces: pieces.iter().map(structure::name_out).collect(),
                characters: *characters,
            })
        }
        TableCompareRequest::Orphans(asked) => Ask::Orphans(range_out(asked)),
        TableCompareRequest::OrphansAmong(keys) => Ask::OrphansAmong(wire::KeysAsk {
            keys: keys.iter().map(key_out).collect(),
        }),
        TableCompareRequest::Unreplicated => Ask::Unreplicated(wire::FenceAsk {}),
        TableCompareRequest::DigestSmall(names) => Ask::DigestSmall(tables_out(names)),
        TableCompareRequest::WithoutOrphans(names) => Ask::WithoutOrphans(tables_out(names)),
    };
    wire::CompareRequest {
        table: table.to_owned(),
        ask: Some(ask),
    }
}

fn orphans(found: wire::Orphans) -> Taken<Orphans> {
    let names = [&found.constraint, &found.table, &found.parent];
    if names.iter().any(|name| name.len() > TEXT_BYTES_MAX) {
        return bad("compare.orphans", "has a name that is too long");
    }
    let keys = counted("compare.orphans.keys", found.keys)?;
    Ok(Orphans {
        constraint: found.constraint,
        table: found.table,
        parent: found.parent,
        keys: keys.into_iter().map(key).collect::<Taken<_>>()?,
    })
}

fn orphans_out(found: &Orphans) -> wire::Orphans {
    wire::Orphans {
        constraint: found.constraint.clone(),
        table: found.table.clone(),
        parent: found.parent.clone(),
        keys: found.keys.iter().map(key_out).collect(),
    }
}

fn unreplicated(found: wire::Unreplicated) -> Taken<Unreplicated> {
    let names = counted("compare.unreplicated.names", found.names)?;
    if names.iter().any(|name| name.len() > TABLE_BYTES_MAX) {
        return bad("compare.unreplicated", "has a name that is too long");
    }
    Ok(Unreplicated {
        kind: word("compare.unreplicated.kind", &found.kind)?,
        count: found.count,
        names,
    })
}

fn unreplicated_out(found: &Unreplicated) -> wire::Unreplicated {
    wire::Unreplicated {
        kind: found.kind.label().to_owned(),
        count: found.count,
        names: found.names.clone(),
    }
}

/// The answer to it.
pub(in crate::peer) fn compare_answer(reply: wire::CompareReply) -> Taken<CompareAnswer> {
    Ok(match required("compare.reply", reply.reply)? {
        Reply::Digest(found) => {
            let (shape, digest) = digest(found);
            CompareAnswer::Digest(shape, digest)
        }
        Reply::Digests(wire::TableDigests { tables }) => {
            let tables = counted("compare.digests", tables)?.into_iter();
            let one = |one: wire::TableDigest| {
                Ok((one.table, digest(required("compare.digest", one.digest)?)))
            };
            CompareAnswer::Digests(tables.map(one).collect::<Taken<_>>()?)
        }
        Reply::Tables(names) => CompareAnswer::Tables(tables(names)?),
        Reply::Bound(bound) => CompareAnswer::Bound(bound.key.map(key).transpose()?),
        Reply::Rows(wire::HashedRows { rows }) => {
            let rows = counted("compare.rows", rows)?;
            let one = |row: wire::HashedRow| {
                let hash = [row.first, row.second];
                Ok((key(required("compare.row.key", row.key)?)?, hash))
            };
            CompareAnswer::Rows(rows.into_iter().map(one).collect::<Taken<_>>()?)
        }
        Reply::Beat(number) => CompareAnswer::Beat(number),
        Reply::Heartbeats(wire::ArrivedHeartbeats { heartbeats }) => {
            let heartbeats = counted("compare.heartbeats", heartbeats)?;
            let one = |beat: wire::NewestBeat| Ok((node("compare.node", &beat.node)?, beat.number));
            CompareAnswer::Heartbeats(heartbeats.into_iter().map(one).collect::<Taken<_>>()?)
        }
        Reply::Pieces(pieces) => CompareAnswer::Pieces(structure::pieces(pieces)?),
        Reply::Definitions(answer) => CompareAnswer::Definitions(structure::definitions(answer)?),
        Reply::Orphans(wire::AllOrphans { keys }) => {
            let keys = counted("compare.orphans", keys)?;
            CompareAnswer::Orphans(keys.into_iter().map(orphans).collect::<Taken<_>>()?)
        }
        Reply::Unreplicated(wire::AllUnreplicated { kinds }) => {
            let kinds = counted("compare.unreplicated", kinds)?.into_iter();
            CompareAnswer::Unreplicated(kinds.map(unreplicated).collect::<Taken<_>>()?)
        }
    })
}

/// The answer to it for the wire.
pub(in crate::peer) fn compare_answer_out(answer: &CompareAnswer) -> wire::CompareReply {
    let reply = match answer {
        CompareAnswer::Digest(shape, digest) => Reply::Digest(digest_out(*shape, digest)),
        CompareAnswer::Digests(digests) => {
            let tables = digests
                .iter()
                .map(|(table, (shape, digest))| wire::TableDigest {
                    table: table.clone(),
                    digest: Some(digest_out(*shape, digest)),
                });
            Reply::Digests(wire::TableDigests {
                tables: tables.collect(),
            })
        }
        CompareAnswer::Tables(names) => Reply::Tables(tables_out(names)),
        CompareAnswer::Bound(bound) => Reply::Bound(wire::BoundReply {
            key: bound.as_ref().map(key_out),
        }),
        CompareAnswer::Rows(rows) => {
            let one = |(key, hash): (&Key, &[i64; 2])| wire::HashedRow {
                key: Some(key_out(key)),
                first: hash[0],
                second: hash[1],
            };
            let rows = rows.iter().map(one).collect();
            Reply::Rows(wire::HashedRows { rows })
        }
        CompareAnswer::Beat(number) => Reply::Beat(*number),
        CompareAnswer::Heartbeats(heartbeats) => {
            let heartbeats = heartbeats.iter().map(|(node, number)| wire::NewestBeat {
                node: node_out(*node),
                number: *number,
            });
            Reply::Heartbeats(wire::ArrivedHeartbeats {
                heartbeats: heartbeats.collect(),
            })
        }
        CompareAnswer::Pieces(pieces) => Reply::Pieces(structure::pieces_out(pieces)),
        CompareAnswer::Definitions(answer) => {
            Reply::Definitions(structure::definitions_out(answer))
        }
        CompareAnswer::Orphans(found) => Reply::Orphans(wire::AllOrphans {
            keys: found.iter().map(orphans_out).collect(),
        }),
        CompareAnswer::Unreplicated(found) => Reply::Unreplicated(wire::AllUnreplicated {
            kinds: found.iter().map(unreplicated_out).collect(),
        }),
    };
    wire::CompareReply { reply: Some(reply) }
}
