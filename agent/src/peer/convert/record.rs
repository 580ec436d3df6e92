//! Node records.

use super::clock::{clock, clock_out, pair, pair_out};
use super::{
    SHORT_BYTES_MAX, TEXT_BYTES_MAX, Taken, bad, counted, endpoints, endpoints_out, name, node,
    node_out, optional_ordinal, text, text_out, uuid, uuid_out, word,
};
use crate::renamed::{NameKind, stable_code};
use pgaa_core::backup::claim::{BackupAnnouncement, BackupClaim, OwnerRequest};
use pgaa_core::backup::repository::Gap;
use pgaa_core::home::HomeAnnouncement;
use pgaa_core::ids::{DataEpoch, KeyPrint, Lsn, NodeId};
use pgaa_core::record::{EdgeReport, LateEdges, NodeRecord, SpoolReport, Versions};
use pgaa_core::status::shared::SHARED_MAX;
use pgaa_core::status::{Finding, Health, ReportedCode};
use pgaa_core::time::Wall;
use pgaa_proto::v1 as wire;

pub(super) fn record(record: wire::NodeRecord) -> Taken<NodeRecord> {
    let phase = match record.phase.as_str() {
        "" => None,
        phase => Some(word("record.phase", phase)?),
    };
    let slots_for = counted("record.slots_for", record.slots_for)?;
    let edges = counted("record.edges", record.edges)?;
    let pairs = counted("record.clock_pairs", record.clock_pairs)?;
    Ok(NodeRecord {
        node: node("record.node", &record.node)?,
        version: record.version,
        generation: record.generation,
        name: name("record.name", &record.name)?,
        key: key(&record.key)?,
        site: text("record.site", record.site, SHORT_BYTES_MAX)?,
        ordinal: optional_ordinal("record.ordinal", record.ordinal)?,
        endpoints: endpoints(record.endpoints)?,
        epoch: DataEpoch(uuid("record.epoch", &record.epoch)?),
        system_identifier: record.system_identifier,
        versions: Versions {
            agent: text(
                "record.agent_version",
                record.agent_version,
                SHORT_BYTES_MAX,
            )?,
            postgres: record.postgres_version,
            pglogical: text(
                "record.pglogical_version",
                record.pglogical_version,
                SHORT_BYTES_MAX,
            )?,
            schema: record.schema_version,
        },
        state: word("record.state", &record.state)?,
        phase,
        gate_open: record.gate_open,
        slots_for: slots_for
            .iter()
            .map(|bytes| node("record.slots_for", bytes))
            .collect::<Taken<_>>()?,
        edges: edges.into_iter().map(edge).collect::<Taken<_>>()?,
        catalog: record.catalog,
        schema_changes: record.schema_changes,
        heartbeat: record.heartbeat,
        wal: Lsn(record.wal),
        clock: clock(record.clock)?,
        clock_pairs: pairs.iter().map(pair).collect::<Taken<_>>()?,
        backup: backup(record.backup)?,
        home: home(record.home),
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
            .map(finding)
            .collect::<Taken<_>>()?,
        written_at: Wall(record.written_at_ms),
    })
}

fn late_edges(without: Vec<Vec<u8>>, slots: Vec<wire::AppliedPosition>) -> Taken<LateEdges> {
    let (without, slots) = (
        counted("record.joined_without", without)?,
        counted("record.late_slots", slots)?,
    );
    let slot =
        |it: &wire::AppliedPosition| Ok((node("record.late_slots", &it.author)?, Lsn(it.lsn)));
    Ok(LateEdges {
        joined_without: without
            .iter()
            .map(|it| node("record.joined_without", it))
            .collect::<Taken<_>>()?,
        slots: slots.iter().map(slot).collect::<Taken<_>>()?,
    })
}

pub(super) fn key(bytes: &[u8]) -> Taken<Option<KeyPrint>> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let print = <[u8; 32]>::try_from(bytes);
    print.map_or_else(
        |_| bad("record.key", "is not 32 bytes"),
        |print| Ok(Some(KeyPrint(print))),
    )
}

pub(super) fn key_out(key: Option<KeyPrint>) -> Vec<u8> {
    key.map(|key| key.0.to_vec()).unwrap_or_default()
}

pub(super) fn record_out(record: &NodeRecord) -> wire::NodeRecord {
    wire::NodeRecord {
        node: node_out(record.node),
        version: record.version,
        generation: record.generation,
        name: record.name.to_string(),
        key: key_out(record.key),
        site: text_out(&record.site, SHORT_BYTES_MAX),
        ordinal: record.ordinal.map(|ordinal| u32::from(ordinal.0)),
        endpoints: endpoints_out(&record.endpoints),
        epoch: uuid_out(record.epoch.0),
        system_identifier: record.system_identifier,
        agent_version: text_out(&record.versions.agent, SHORT_BYTES_MAX),
        postgres_version: record.versions.postgres,
        pglogical_version: text_out(&record.versions.pglogical, SHORT_BYTES_MAX),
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
            .map(|node| node_out(*node))
            .collect(),
        edges: record
            .edges
            .iter()
            .map(|(provider, edge)| edge_out(*provider, edge))
            .collect(),
        catalog: record.catalog,
        schema_changes: record.schema_changes,
        heartbeat: record.heartbeat,
        wal: record.wal.0,
        clock: Some(clock_out(&record.clock)),
        clock_pairs: record
            .clock_pairs
            .iter()
            .map(|(node, seen)| pair_out(*node, seen))
            .collect(),
        joined_without: record
            .late
            .joined_without
            .iter()
            .copied()
            .map(node_out)
            .collect(),
        late_slots: record
            .late
            .slots
            .iter()
            .map(|(node, start)| wire::AppliedPosition {
                author: node_out(*node),
                lsn: start.0,
            })
            .collect(),
        backup: Some(backup_out(&record.backup)),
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
        findings: record.findings.iter().map(finding_out).collect(),
    }
}

fn finding(finding: wire::SharedFinding) -> Taken<Finding> {
    let code = text("finding.code", finding.code, SHORT_BYTES_MAX)?;
    Ok(Finding {
        severity: if finding.critical {
            Health::Critical
        } else {
            Health::Degraded
        },
        code: ReportedCode::new(NameKind::Code.current(&code).map_or(code, str::to_owned)),
        text: text("finding.text", finding.text, TEXT_BYTES_MAX)?,
        command: text("finding.command", finding.command, TEXT_BYTES_MAX)?,
    })
}

fn finding_out(finding: &Finding) -> wire::SharedFinding {
    wire::SharedFinding {
        critical: finding.severity == Health::Critical,
        code: text_out(stable_code(&finding.code), SHORT_BYTES_MAX),
        text: text_out(&finding.text, TEXT_BYTES_MAX),
        command: text_out(&finding.command, TEXT_BYTES_MAX),
    }
}

/// A node whose agent is older says nothing of it.
fn home(word: Option<wire::HomeWord>) -> HomeAnnouncement {
    word.map_or_else(HomeAnnouncement::default, |word| HomeAnnouncement {
        able: word.able,
        mesh: word.mesh,
        site: word.site,
    })
}

/// A node whose agent is older says nothing of them.
fn backup(word: Option<wire::BackupWord>) -> Taken<BackupAnnouncement> {
    let Some(word) = word else {
        return Ok(BackupAnnouncement::default());
    };
    let wish = |wish: wire::BackupWish| {
        Ok(OwnerRequest {
            target: node("record.backup.wish", &wish.target)?,
            epoch: wish.epoch,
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
        owner_request: word.wish.map(wish).transpose()?,
        archived_until: word.archived_until_ms.map(Wall),
        gap_since: word.gap_since_ms.map(Wall),
        problem: text("record.backup.problem", word.problem, TEXT_BYTES_MAX)?,
        partial: counted("record.backup.partial", word.partial)?
            .into_iter()
            .map(|span| Gap {
                from: Wall(span.from_ms),
                until: Wall(span.until_ms),
            })
            .collect(),
        had_owner: word.had_owner,
    })
}

fn backup_out(word: &BackupAnnouncement) -> wire::BackupWord {
    wire::BackupWord {
        able: word.able,
        claim: word.claim.map(|claim| wire::BackupClaim {
            epoch: claim.epoch,
            since_ms: claim.since.0,
            covered: claim.covered,
        }),
        wish: word.owner_request.map(|wish| wire::BackupWish {
            target: node_out(wish.target),
            epoch: wish.epoch,
        }),
        partial: Vec::from_iter(word.partial.iter().map(|span| wire::BackupSpan {
            from_ms: span.from.0,
            until_ms: span.until.0,
        })),
        had_owner: word.had_owner,
        archived_until_ms: word.archived_until.map(|at| at.0),
        gap_since_ms: word.gap_since.map(|at| at.0),
        problem: text_out(&word.problem, TEXT_BYTES_MAX),
    }
}

fn edge(edge: wire::Edge) -> Taken<(NodeId, EdgeReport)> {
    let report = EdgeReport {
        state: word("edge.state", &edge.state)?,
        lag_ms: edge.lag_ms,
        heartbeat: edge.heartbeat,
        detail: text("edge.detail", edge.detail, TEXT_BYTES_MAX)?,
        command: text("edge.command", edge.command, TEXT_BYTES_MAX)?,
        position: Lsn(edge.position),
        spool: SpoolReport {
            is_receiving: edge.is_receiving,
            received: Lsn(edge.received),
            bytes: edge.spool_bytes,
        },
        refused: edge.refused,
        relayed_by: (!edge.relayed_by.is_empty())
            .then(|| node("edge.relayed_by", &edge.relayed_by))
            .transpose()?,
    };
    Ok((node("edge.provider", &edge.provider)?, report))
}

fn edge_out(provider: NodeId, edge: &EdgeReport) -> wire::Edge {
    wire::Edge {
        provider: node_out(provider),
        state: edge.state.label().to_owned(),
        lag_ms: edge.lag_ms,
        heartbeat: edge.heartbeat,
        detail: text_out(&edge.detail, TEXT_BYTES_MAX),
        command: text_out(&edge.command, TEXT_BYTES_MAX),
        position: edge.position.0,
        is_receiving: edge.spool.is_receiving,
        received: edge.spool.received.0,
        spool_bytes: edge.spool.bytes,
        refused: edge.refused,
        relayed_by: edge.relayed_by.map(node_out).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_code_travels_under_its_old_name() {
        let sent = wire::SharedFinding {
            code: "table_parted".to_owned(),
            ..Default::default()
        };
        let received = finding(sent.clone()).unwrap();
        assert_eq!(received.code, "table_mismatch");
        assert_eq!(finding_out(&received), sent);
    }
}
