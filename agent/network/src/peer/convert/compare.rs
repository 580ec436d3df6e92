//! Converts the messages of table comparisons.

use super::{
    Decoded, TEXT_BYTES_MAX, decode_enum, decode_node, encode_node, invalid_field, limit_count,
    require_field, structure,
};
use crate::peer::types::{CompareAnswer, TableCompareRequest};
use pgaa_core::schema::unreplicated::Unreplicated;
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

pub(super) fn decode_key(key: wire::RowKey) -> Decoded<Key> {
    if key.columns.is_empty() || key.columns.len() > KEY_COLUMNS_MAX {
        return invalid_field("compare.key", "has no columns, or too many");
    }
    if key.columns.iter().any(|text| text.len() > KEY_BYTES_MAX) {
        return invalid_field("compare.key", "is too long");
    }
    Ok(key.columns)
}

pub(super) fn encode_key(key: &Key) -> wire::RowKey {
    wire::RowKey {
        columns: key.clone(),
    }
}

fn decode_range(range: wire::KeyRange) -> Decoded<Range> {
    Ok(Range {
        after: range.after.map(decode_key).transpose()?,
        upto: range.upto.map(decode_key).transpose()?,
    })
}

fn encode_range(range: &Range) -> wire::KeyRange {
    wire::KeyRange {
        after: range.after.as_ref().map(encode_key),
        upto: range.upto.as_ref().map(encode_key),
    }
}

fn decode_tables(names: wire::TableNames) -> Decoded<Vec<String>> {
    let names = limit_count("compare.tables", names.tables)?;
    if names.iter().any(|name| name.len() > TABLE_BYTES_MAX) {
        return invalid_field("compare.tables", "has a name that is too long");
    }
    Ok(names)
}

fn encode_tables(names: &[String]) -> wire::TableNames {
    wire::TableNames {
        tables: names.to_vec(),
    }
}

fn decode_digest(digest: wire::RangeDigest) -> (i64, Digest) {
    let (rows, hash) = (digest.rows, [digest.first, digest.second]);
    (digest.shape, Digest { rows, hash })
}

fn encode_digest(shape: i64, digest: &Digest) -> wire::RangeDigest {
    wire::RangeDigest {
        shape,
        rows: digest.rows,
        first: digest.hash[0],
        second: digest.hash[1],
    }
}

/// A question about rows.
pub(in crate::peer) fn decode_table_compare_request(
    request: wire::CompareRequest,
) -> Decoded<(String, TableCompareRequest)> {
    if request.table.len() > TABLE_BYTES_MAX {
        return invalid_field("compare.table", "is too long");
    }
    let question = match require_field("compare.ask", request.ask)? {
        Ask::Digest(requested) => TableCompareRequest::Digest(decode_range(requested)?),
        Ask::Rows(requested) => TableCompareRequest::Rows(decode_range(requested)?),
        Ask::Bound(wire::BoundAsk { range: asked, step }) => {
            TableCompareRequest::Bound(decode_range(require_field("compare.range", asked)?)?, step)
        }
        Ask::Look(wire::KeysAsk { keys }) => {
            let keys = limit_count("compare.keys", keys)?;
            TableCompareRequest::HashesByKey(
                keys.into_iter().map(decode_key).collect::<Decoded<_>>()?,
            )
        }
        Ask::Beat(wire::FenceAsk {}) => TableCompareRequest::Beat,
        Ask::Heartbeats(wire::FenceAsk {}) => TableCompareRequest::Heartbeats,
        Ask::Pieces(requested) => structure::decode_objects_request(requested)?,
        Ask::Definitions(requested) => structure::decode_definitions_request(requested)?,
        Ask::Orphans(requested) => TableCompareRequest::Orphans(decode_range(requested)?),
        Ask::OrphansAmong(wire::KeysAsk { keys }) => {
            let keys = limit_count("compare.keys", keys)?;
            TableCompareRequest::OrphansAmong(
                keys.into_iter().map(decode_key).collect::<Decoded<_>>()?,
            )
        }
        Ask::Unreplicated(wire::FenceAsk {}) => TableCompareRequest::Unreplicated,
        Ask::DigestSmall(names) => TableCompareRequest::DigestSmall(decode_tables(names)?),
        Ask::WithoutOrphans(names) => TableCompareRequest::WithoutOrphans(decode_tables(names)?),
    };
    Ok((request.table, question))
}

/// A question about rows for the wire.
pub(in crate::peer) fn encode_table_compare_request(
    table: &str,
    request: &TableCompareRequest,
) -> wire::CompareRequest {
    let request = match request {
        TableCompareRequest::Digest(requested) => Ask::Digest(encode_range(requested)),
        TableCompareRequest::Rows(requested) => Ask::Rows(encode_range(requested)),
        TableCompareRequest::Bound(requested, step) => Ask::Bound(wire::BoundAsk {
            range: Some(encode_range(requested)),
            step: *step,
        }),
        TableCompareRequest::HashesByKey(keys) => Ask::Look(wire::KeysAsk {
            keys: keys.iter().map(encode_key).collect(),
        }),
        TableCompareRequest::Beat => Ask::Beat(wire::FenceAsk {}),
        TableCompareRequest::Heartbeats => Ask::Heartbeats(wire::FenceAsk {}),
        TableCompareRequest::Objects(tables, after) => Ask::Pieces(wire::PiecesAsk {
            tables: tables.clone(),
            after: after.as_ref().map(structure::encode_name),
        }),
        TableCompareRequest::Definitions(objects, characters) => {
            Ask::Definitions(wire::DefinitionsAsk {
                pieces: objects.iter().map(structure::encode_name).collect(),
                characters: *characters,
            })
        }
        TableCompareRequest::Orphans(requested) => Ask::Orphans(encode_range(requested)),
        TableCompareRequest::OrphansAmong(keys) => Ask::OrphansAmong(wire::KeysAsk {
            keys: keys.iter().map(encode_key).collect(),
        }),
        TableCompareRequest::Unreplicated => Ask::Unreplicated(wire::FenceAsk {}),
        TableCompareRequest::DigestSmall(names) => Ask::DigestSmall(encode_tables(names)),
        TableCompareRequest::WithoutOrphans(names) => Ask::WithoutOrphans(encode_tables(names)),
    };
    wire::CompareRequest {
        table: table.to_owned(),
        ask: Some(request),
    }
}

fn decode_orphans(found: wire::Orphans) -> Decoded<Orphans> {
    let names = [&found.constraint, &found.table, &found.parent];
    if names.iter().any(|name| name.len() > TEXT_BYTES_MAX) {
        return invalid_field("compare.orphans", "has a name that is too long");
    }
    let keys = limit_count("compare.orphans.keys", found.keys)?;
    Ok(Orphans {
        constraint: found.constraint,
        table: found.table,
        parent: found.parent,
        keys: keys.into_iter().map(decode_key).collect::<Decoded<_>>()?,
    })
}

fn encode_orphans(found: &Orphans) -> wire::Orphans {
    wire::Orphans {
        constraint: found.constraint.clone(),
        table: found.table.clone(),
        parent: found.parent.clone(),
        keys: found.keys.iter().map(encode_key).collect(),
    }
}

fn decode_unreplicated(found: wire::Unreplicated) -> Decoded<Unreplicated> {
    let names = limit_count("compare.unreplicated.names", found.names)?;
    if names.iter().any(|name| name.len() > TABLE_BYTES_MAX) {
        return invalid_field("compare.unreplicated", "has a name that is too long");
    }
    Ok(Unreplicated {
        kind: decode_enum("compare.unreplicated.kind", &found.kind)?,
        count: found.count,
        names,
    })
}

fn encode_unreplicated(found: &Unreplicated) -> wire::Unreplicated {
    wire::Unreplicated {
        kind: found.kind.label().to_owned(),
        count: found.count,
        names: found.names.clone(),
    }
}

/// The answer to it.
pub(in crate::peer) fn decode_compare_answer(reply: wire::CompareReply) -> Decoded<CompareAnswer> {
    Ok(match require_field("compare.reply", reply.reply)? {
        Reply::Digest(found) => {
            let (shape, digest) = decode_digest(found);
            CompareAnswer::Digest(shape, digest)
        }
        Reply::Digests(wire::TableDigests { tables }) => {
            let tables = limit_count("compare.digests", tables)?.into_iter();
            let one = |one: wire::TableDigest| {
                Ok((
                    one.table,
                    decode_digest(require_field("compare.digest", one.digest)?),
                ))
            };
            CompareAnswer::Digests(tables.map(one).collect::<Decoded<_>>()?)
        }
        Reply::Tables(names) => CompareAnswer::Tables(decode_tables(names)?),
        Reply::Bound(bound) => CompareAnswer::Bound(bound.key.map(decode_key).transpose()?),
        Reply::Rows(wire::HashedRows { rows }) => {
            let rows = limit_count("compare.rows", rows)?;
            let one = |row: wire::HashedRow| {
                let hash = [row.first, row.second];
                Ok((
                    decode_key(require_field("compare.row.key", row.key)?)?,
                    hash,
                ))
            };
            CompareAnswer::Rows(rows.into_iter().map(one).collect::<Decoded<_>>()?)
        }
        Reply::Beat(number) => CompareAnswer::Beat(number),
        Reply::Heartbeats(wire::ArrivedHeartbeats { heartbeats }) => {
            let heartbeats = limit_count("compare.heartbeats", heartbeats)?;
            let one = |beat: wire::NewestBeat| {
                Ok((decode_node("compare.node", &beat.node)?, beat.number))
            };
            CompareAnswer::Heartbeats(heartbeats.into_iter().map(one).collect::<Decoded<_>>()?)
        }
        Reply::Pieces(objects) => CompareAnswer::Objects(structure::decode_objects(objects)?),
        Reply::Definitions(answer) => {
            CompareAnswer::Definitions(structure::decode_definitions(answer)?)
        }
        Reply::Orphans(wire::AllOrphans { keys }) => {
            let keys = limit_count("compare.orphans", keys)?;
            CompareAnswer::Orphans(
                keys.into_iter()
                    .map(decode_orphans)
                    .collect::<Decoded<_>>()?,
            )
        }
        Reply::Unreplicated(wire::AllUnreplicated { kinds }) => {
            let kinds = limit_count("compare.unreplicated", kinds)?.into_iter();
            CompareAnswer::Unreplicated(kinds.map(decode_unreplicated).collect::<Decoded<_>>()?)
        }
    })
}

/// The answer to it for the wire.
pub(in crate::peer) fn encode_compare_answer(answer: &CompareAnswer) -> wire::CompareReply {
    let reply = match answer {
        CompareAnswer::Digest(shape, digest) => Reply::Digest(encode_digest(*shape, digest)),
        CompareAnswer::Digests(digests) => {
            let tables = digests
                .iter()
                .map(|(table, (shape, digest))| wire::TableDigest {
                    table: table.clone(),
                    digest: Some(encode_digest(*shape, digest)),
                });
            Reply::Digests(wire::TableDigests {
                tables: tables.collect(),
            })
        }
        CompareAnswer::Tables(names) => Reply::Tables(encode_tables(names)),
        CompareAnswer::Bound(bound) => Reply::Bound(wire::BoundReply {
            key: bound.as_ref().map(encode_key),
        }),
        CompareAnswer::Rows(rows) => {
            let one = |(key, hash): (&Key, &[i64; 2])| wire::HashedRow {
                key: Some(encode_key(key)),
                first: hash[0],
                second: hash[1],
            };
            let rows = rows.iter().map(one).collect();
            Reply::Rows(wire::HashedRows { rows })
        }
        CompareAnswer::Beat(number) => Reply::Beat(*number),
        CompareAnswer::Heartbeats(heartbeats) => {
            let heartbeats = heartbeats.iter().map(|(node, number)| wire::NewestBeat {
                node: encode_node(*node),
                number: *number,
            });
            Reply::Heartbeats(wire::ArrivedHeartbeats {
                heartbeats: heartbeats.collect(),
            })
        }
        CompareAnswer::Objects(objects) => Reply::Pieces(structure::encode_objects(objects)),
        CompareAnswer::Definitions(answer) => {
            Reply::Definitions(structure::encode_definitions(answer))
        }
        CompareAnswer::Orphans(found) => Reply::Orphans(wire::AllOrphans {
            keys: found.iter().map(encode_orphans).collect(),
        }),
        CompareAnswer::Unreplicated(found) => Reply::Unreplicated(wire::AllUnreplicated {
            kinds: found.iter().map(encode_unreplicated).collect(),
        }),
    };
    wire::CompareReply { reply: Some(reply) }
}
