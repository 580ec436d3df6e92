//! Node records.

use super::clock::{decode_clock, decode_pair, encode_clock, encode_pair};
use super::{
    Decoded, SHORT_BYTES_MAX, TEXT_BYTES_MAX, decode_endpoints, decode_enum, decode_name,
    decode_node, decode_text, decode_uuid, encode_endpoints, encode_node, encode_text, encode_uuid,
    invalid_field, limit_count, optional_ordinal,
};
use pgaa_core::backup::claim::{BackupAnnouncement, BackupClaim, OwnerRequest};
use pgaa_core::backup::repository::Gap;
use pgaa_core::cluster::record::{
    EdgeReport, HomeAnnouncement, LateEdges, NodeRecord, SpoolReport, Versions,
};
use pgaa_core::finding::{Finding, Health, ReportedCode, Subject};
use pgaa_core::ids::{DataEpoch, KeyPrint, Lsn, NodeId};
use pgaa_core::status::shared::SHARED_MAX;
use pgaa_core::time::Wall;
use pgaa_proto::v1 as wire;

pub(super) fn decode_record(record: wire::NodeRecord) -> Decoded<NodeRecord> {
    let phase = match record.phase.as_str() {
        "" => None,
        phase => Some(decode_enum("record.phase", phase)?),
    };
    let slots_for = limit_count("record.slots_for", record.slots_for)?;
    let edges = limit_count("record.edges", record.edges)?;
    let pairs = limit_count("record.clock_pairs", record.clock_pairs)?;
    Ok(NodeRecord {
        node: decode_node("record.node", &record.node)?,
        version: record.version,
        generation: record.generation,
        name: decode_name("record.name", &record.name)?,
        key: decode_key(&record.key)?,
        site: decode_text("record.site", record.site, SHORT_BYTES_MAX)?,
        ordinal: optional_ordinal("record.ordinal", record.ordinal)?,
        endpoints: decode_endpoints(record.endpoints)?,
        epoch: DataEpoch(decode_uuid("record.epoch", &record.epoch)?),
        system_identifier: record.system_identifier,
        versions: Versions {
            agent: decode_text(
                "record.agent_version",
                record.agent_version,
                SHORT_BYTES_MAX,
            )?,
            postgres: record.postgres_version,
            pglogical: decode_text(
                "record.pglogical_version",
                record.pglogical_version,
                SHORT_BYTES_MAX,
            )?,
            schema: record.schema_version,
        },
        state: decode_enum("record.state", &record.state)?,
        phase,
        gate_open: record.gate_open,
        slots_for: slots_for
            .iter()
            .map(|bytes| decode_node("record.slots_for", bytes))
            .collect::<Decoded<_>>()?,
        edges: edges.into_iter().map(decode_edge).collect::<Decoded<_>>()?,
        catalog: record.catalog,
        schema_changes: record.schema_changes,
        heartbeat: record.heartbeat,
        wal: Lsn(record.wal),
        clock: decode_clock(record.clock)?,
        clock_pairs: pairs.iter().map(decode_pair).collect::<Decoded<_>>()?,
        backup: decode_backup(record.backup)?,
        home: decode_home(record.home),
        joined: record.joined,
        compares_lost: record.compares_lost,
        queued_indexes: record.queued_indexes,
        copied_percent: record.copied_percent,
        anomalies: record.anomalies,
        is_ordered: record.is_ordered,
        late: late_edges(record.joined_without, record.late_slots)?,
        findings: record
            .findings
            .into_iter()
            .take(SHARED_MAX)
            .map(decode_finding)
            .collect::<Decoded<_>>()?,
        written_at: Wall(record.written_at_ms),
    })
}

fn late_edges(without: Vec<Vec<u8>>, slots: Vec<wire::AppliedPosition>) -> Decoded<LateEdges> {
    let (without, slots) = (
        limit_count("record.joined_without", without)?,
        limit_count("record.late_slots", slots)?,
    );
    let slot = |it: &wire::AppliedPosition| {
        Ok((decode_node("record.late_slots", &it.author)?, Lsn(it.lsn)))
    };
    Ok(LateEdges {
        joined_without: without
            .iter()
            .map(|it| decode_node("record.joined_without", it))
            .collect::<Decoded<_>>()?,
        slots: slots.iter().map(slot).collect::<Decoded<_>>()?,
    })
}

pub(super) fn decode_key(bytes: &[u8]) -> Decoded<Option<KeyPrint>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let print = <[u8; 32]>::try_from(bytes);
    print.map_or_else(
        |_| invalid_field("record.key", "is not 32 bytes"),
        |print| Ok(Some(KeyPrint(print))),
    )
}

pub(super) fn encode_key(key: Option<KeyPrint>) -> Vec<u8> {
    key.map(|key| key.0.to_vec()).unwrap_or_default()
}

pub(super) fn encode_record(record: &NodeRecord) -> wire::NodeRecord {
    wire::NodeRecord {
        node: encode_node(record.node),
        version: record.version,
        generation: record.generation,
        name: record.name.to_string(),
        key: encode_key(record.key),
        site: encode_text(&record.site, SHORT_BYTES_MAX),
        ordinal: record.ordinal.map(|ordinal| u32::from(ordinal.0)),
        endpoints: encode_endpoints(&record.endpoints),
        epoch: encode_uuid(record.epoch.0),
        system_identifier: record.system_identifier,
        agent_version: encode_text(&record.versions.agent, SHORT_BYTES_MAX),
        postgres_version: record.versions.postgres,
        pglogical_version: encode_text(&record.versions.pglogical, SHORT_BYTES_MAX),
        schema_version: record.versions.schema,
        state: record.state.label().to_owned(),
        phase: record
            .phase
            .map(|phase| phase.label().to_owned())
            .unwrap_or_default(),
        gate_open: record.gate_open,
        slots_for: record
            .slots_for
            .iter()
            .map(|node| encode_node(*node))
            .collect(),
        edges: record
            .edges
            .iter()
            .map(|(provider, edge)| encode_edge(*provider, edge))
            .collect(),
        catalog: record.catalog,
        schema_changes: record.schema_changes,
        heartbeat: record.heartbeat,
        wal: record.wal.0,
        clock: Some(encode_clock(&record.clock)),
        clock_pairs: record
            .clock_pairs
            .iter()
            .map(|(node, seen)| encode_pair(*node, seen))
            .collect(),
        joined_without: record
            .late
            .joined_without
            .iter()
            .copied()
            .map(encode_node)
            .collect(),
        late_slots: record
            .late
            .slots
            .iter()
            .map(|(node, start)| wire::AppliedPosition {
                author: encode_node(*node),
                lsn: start.0,
            })
            .collect(),
        backup: Some(encode_backup(&record.backup)),
        home: Some(wire::HomeWord {
            able: record.home.able,
            mesh: record.home.mesh,
            site: record.home.site,
        }),
        written_at_ms: record.written_at.0,
        joined: record.joined,
        compares_lost: record.compares_lost,
        queued_indexes: record.queued_indexes,
        copied_percent: record.copied_percent,
        anomalies: record.anomalies,
        is_ordered: record.is_ordered,
        findings: record.findings.iter().map(encode_finding).collect(),
    }
}

fn decode_finding(finding: wire::SharedFinding) -> Decoded<Finding> {
    let code = decode_text("finding.code", finding.code, SHORT_BYTES_MAX)?;
    let peers = finding
        .peers
        .into_iter()
        .map(|name| decode_text("finding.peers", name, SHORT_BYTES_MAX));
    Ok(Finding {
        severity: if finding.critical {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: ReportedCode::from_stable_name(code),
        text: decode_text("finding.text", finding.text, TEXT_BYTES_MAX)?,
        command: decode_text("finding.command", finding.command, TEXT_BYTES_MAX)?,
        subject: Subject {
            peers: peers.collect::<Decoded<_>>()?,
            setting: finding
                .setting
                .map(|name| decode_text("finding.setting", name, SHORT_BYTES_MAX))
                .transpose()?,
            origin: None,
        },
    })
}

fn encode_finding(finding: &Finding) -> wire::SharedFinding {
    wire::SharedFinding {
        critical: finding.severity == Health::Critical,
        code: encode_text(finding.code.stable_name(), SHORT_BYTES_MAX),
        text: encode_text(&finding.text, TEXT_BYTES_MAX),
        command: encode_text(&finding.command, TEXT_BYTES_MAX),
        peers: finding
            .subject
            .peers
            .iter()
            .map(|name| encode_text(name, SHORT_BYTES_MAX))
            .collect(),
        setting: finding
            .subject
            .setting
            .as_ref()
            .map(|name| encode_text(name, SHORT_BYTES_MAX)),
    }
}

/// A node whose agent is older says nothing of it.
fn decode_home(word: Option<wire::HomeWord>) -> HomeAnnouncement {
    word.map_or_else(HomeAnnouncement::default, |word| HomeAnnouncement {
        able: word.able,
        mesh: word.mesh,
        site: word.site,
    })
}

/// A node whose agent is older says nothing of them.
fn decode_backup(word: Option<wire::BackupWord>) -> Decoded<BackupAnnouncement> {
    let Some(word) = word else {
        return Ok(BackupAnnouncement::default());
    };
    let decode_request = |request: wire::BackupWish| {
        Ok(OwnerRequest {
            target: decode_node("record.backup.wish", &request.target)?,
            epoch: request.epoch,
        })
    };
    let claim = |claim: wire::BackupClaim| BackupClaim {
        epoch: claim.epoch,
        since: Wall(claim.since_ms),
        covered: claim.covered,
    };
    Ok(BackupAnnouncement {
        able: word.able,
        claim: word.claim.map(claim),
        owner_request: word.wish.map(decode_request).transpose()?,
        archived_until: word.archived_until_ms.map(Wall),
        gap_since: word.gap_since_ms.map(Wall),
        problem: decode_text("record.backup.problem", word.problem, TEXT_BYTES_MAX)?,
        partial: limit_count("record.backup.partial", word.partial)?
            .into_iter()
            .map(|span| Gap {
                from: Wall(span.from_ms),
                until: Wall(span.until_ms),
            })
            .collect(),
        had_owner: word.had_owner,
    })
}

fn encode_backup(word: &BackupAnnouncement) -> wire::BackupWord {
    wire::BackupWord {
        able: word.able,
        claim: word.claim.map(|claim| wire::BackupClaim {
            epoch: claim.epoch,
            since_ms: claim.since.0,
            covered: claim.covered,
        }),
        wish: word.owner_request.map(|request| wire::BackupWish {
            target: encode_node(request.target),
            epoch: request.epoch,
        }),
        partial: Vec::from_iter(word.partial.iter().map(|span| wire::BackupSpan {
            from_ms: span.from.0,
            until_ms: span.until.0,
        })),
        had_owner: word.had_owner,
        archived_until_ms: word.archived_until.map(|at| at.0),
        gap_since_ms: word.gap_since.map(|at| at.0),
        problem: encode_text(&word.problem, TEXT_BYTES_MAX),
    }
}

fn decode_edge(edge: wire::Edge) -> Decoded<(NodeId, EdgeReport)> {
    let report = EdgeReport {
        state: decode_enum("edge.state", &edge.state)?,
        lag_ms: edge.lag_ms,
        heartbeat: edge.heartbeat,
        detail: decode_text("edge.detail", edge.detail, TEXT_BYTES_MAX)?,
        command: decode_text("edge.command", edge.command, TEXT_BYTES_MAX)?,
        position: Lsn(edge.position),
        spool: SpoolReport {
            is_receiving: edge.is_receiving,
            received: Lsn(edge.received),
            bytes: edge.spool_bytes,
        },
        refused: edge.refused,
        relayed_by: (!edge.relayed_by.is_empty())
            .then(|| decode_node("edge.relayed_by", &edge.relayed_by))
            .transpose()?,
    };
    Ok((decode_node("edge.provider", &edge.provider)?, report))
}

fn encode_edge(provider: NodeId, edge: &EdgeReport) -> wire::Edge {
    wire::Edge {
        provider: encode_node(provider),
        state: edge.state.label().to_owned(),
        lag_ms: edge.lag_ms,
        heartbeat: edge.heartbeat,
        detail: encode_text(&edge.detail, TEXT_BYTES_MAX),
        command: encode_text(&edge.command, TEXT_BYTES_MAX),
        position: edge.position.0,
        is_receiving: edge.spool.is_receiving,
        received: edge.spool.received.0,
        spool_bytes: edge.spool.bytes,
        refused: edge.refused,
        relayed_by: edge.relayed_by.map(encode_node).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_travels_under_its_stable_name() {
        let sent = wire::SharedFinding {
            code: "table_parted".to_owned(),
            ..Default::default()
        };
        let received = decode_finding(sent.clone()).unwrap();
        assert_eq!(received.code, "table_mismatch");
        assert_eq!(encode_finding(&received), sent);
    }
}
