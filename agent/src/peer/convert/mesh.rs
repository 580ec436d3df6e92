//! The questions and answers between members, other than rosters.

use super::{Taken, counted, endpoint, endpoint_out, node, node_out, text, text_out};
use crate::peer::{CatalogAnswer, CatalogTable, ProcessClaim};
use pgaa_core::ids::NodeId;
use pgaa_proto::v1 as wire;
use std::collections::BTreeMap;

/// Longest qualified table name, in bytes: two identifiers of 63, quoted, and a dot make 257.
const TABLE_BYTES_MAX: usize = 320;

/// Record versions by node.
pub(in crate::peer) fn versions(list: Vec<wire::RecordVersion>) -> Taken<BTreeMap<NodeId, u64>> {
    let list = counted("have", list)?;
    list.into_iter()
        .map(|have| Ok((node("have.node", &have.node)?, have.version)))
        .collect()
}

/// Record versions for the wire.
pub(in crate::peer) fn versions_out(have: &BTreeMap<NodeId, u64>) -> Vec<wire::RecordVersion> {
    have.iter()
        .map(|(node, version)| wire::RecordVersion {
            node: node_out(*node),
            version: *version,
        })
        .collect()
}

/// A member's tables.
pub(in crate::peer) fn catalog(reply: wire::CatalogReply) -> Taken<CatalogAnswer> {
    let table = |table: wire::CatalogTable| {
        Ok(CatalogTable {
            name: text("table.name", table.name, TABLE_BYTES_MAX)?,
            structure: table.structure,
            primary_key: table.primary_key,
        })
    };
    let tables = reply.tables.into_iter().map(table).collect::<Taken<_>>()?;
    Ok(CatalogAnswer {
        digest: reply.catalog,
        tables,
    })
}

/// A member's tables for the wire.
pub(in crate::peer) fn catalog_out(catalog: &CatalogAnswer) -> wire::CatalogReply {
    let table_out = |table: &CatalogTable| wire::CatalogTable {
        name: text_out(&table.name, TABLE_BYTES_MAX),
        structure: table.structure,
        primary_key: table.primary_key,
    };
    wire::CatalogReply {
        catalog: catalog.digest,
        tables: catalog.tables.iter().map(table_out).collect(),
    }
}

/// What a node says of the process that speaks for it, if it says anything.
pub(in crate::peer) fn claim(request: wire::VouchRequest) -> Taken<Option<ProcessClaim>> {
    let claim = request.claim.map(|claim| {
        Ok(ProcessClaim {
            run: claim.run,
            at: endpoint("claim.at", claim.at)?,
        })
    });
    claim.transpose()
}

/// The same for the wire.
pub(in crate::peer) fn claim_out(claim: Option<ProcessClaim>) -> wire::VouchRequest {
    let claim = claim.map(|claim| wire::Claim {
        run: claim.run,
        at: endpoint_out(claim.at),
    });
    wire::VouchRequest { claim }
}
