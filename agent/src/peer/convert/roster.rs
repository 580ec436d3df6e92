//! Rosters and what they consist of.

use super::config::{mesh_config, mesh_config_out};
use super::membership::{decode_key_change, encode_key_change};
use super::record::{record, record_out};
use super::{
    Taken, bad, counted, name, node, node_out, optional_ordinal, ordinal, required, uuid, uuid_out,
};
use pgaa_core::history::History;
use pgaa_core::ids::{ClusterId, DataEpoch, LineageId, NodeId};
use pgaa_core::roster::{Decree, FoundingMember, Roster, Tombstone};
use pgaa_proto::v1 as wire;
use std::collections::BTreeMap;

/// A roster, with whatever records it carries.
pub(in crate::peer) fn decode_roster(roster: Option<wire::Roster>) -> Taken<Roster> {
    let roster = required("roster", roster)?;
    let records = counted("roster.records", roster.records)?;
    let tombstones = counted("roster.tombstones", roster.tombstones)?;
    // It grows with every change of the settings, so only the size of a message bounds it.
    let lineage = roster.lineage;
    let records: Vec<_> = records.into_iter().map(record).collect::<Taken<_>>()?;
    let (witnesses, records) = records
        .into_iter()
        .map(|record| (record.node, record))
        .partition(|(_, record)| record.epoch.is_witness());
    Ok(Roster {
        decree: decode_decree(roster.decree)?,
        lineage: lineage
            .iter()
            .map(|link| uuid("roster.lineage", link).map(LineageId))
            .collect::<Taken<_>>()?,
        records,
        witnesses,
        tombstones: tombstones
            .into_iter()
            .map(|entry| {
                Ok((
                    node("tombstone.node", &entry.node)?,
                    decode_tombstone(entry)?,
                ))
            })
            .collect::<Taken<BTreeMap<_, _>>>()?,
        keys: roster.keys.map(decode_key_change).transpose()?,
        config: roster
            .config
            .map(mesh_config)
            .transpose()?
            .unwrap_or_default(),
        // Nobody takes another's word for what was seen.
        history: History::default(),
    })
}

/// A roster for the wire.
pub(in crate::peer) fn encode_roster(roster: &Roster) -> wire::Roster {
    wire::Roster {
        decree: Some(encode_decree(&roster.decree)),
        lineage: roster.lineage.iter().map(|link| uuid_out(link.0)).collect(),
        records: roster.all_records().map(record_out).collect(),
        tombstones: roster
            .tombstones
            .iter()
            .map(|(node, t)| encode_tombstone(*node, t))
            .collect(),
        keys: roster.keys.as_ref().map(encode_key_change),
        config: (!roster.config.is_initial()).then(|| mesh_config_out(&roster.config)),
    }
}

pub(super) fn decode_decree(decree: Option<wire::Decree>) -> Taken<Decree> {
    let decree = required("decree", decree)?;
    let members = counted("decree.members", decree.members)?;
    if members.is_empty() {
        return bad("decree.members", "is empty");
    }
    Ok(Decree {
        cluster: ClusterId(uuid("decree.cluster", &decree.cluster)?),
        cluster_name: name("decree.cluster_name", &decree.cluster_name)?,
        founder: node("decree.founder", &decree.founder)?,
        founder_holds_data: decree.founder_holds_data,
        members: members
            .into_iter()
            .map(decode_member)
            .collect::<Taken<_>>()?,
        ancestors: counted("decree.ancestors", decree.ancestors)?
            .iter()
            .map(|id| uuid("decree.ancestors", id).map(ClusterId))
            .collect::<Taken<_>>()?,
    })
}

pub(super) fn encode_decree(decree: &Decree) -> wire::Decree {
    let member_out = |member: &FoundingMember| wire::FoundingMember {
        node: node_out(member.node),
        name: member.name.to_string(),
        ordinal: u32::from(member.ordinal.0),
        epoch: uuid_out(member.epoch.0),
    };
    wire::Decree {
        cluster: uuid_out(decree.cluster.0),
        cluster_name: decree.cluster_name.to_string(),
        founder: node_out(decree.founder),
        founder_holds_data: decree.founder_holds_data,
        members: decree.members.iter().map(member_out).collect(),
        ancestors: decree.ancestors.iter().map(|id| uuid_out(id.0)).collect(),
    }
}

fn decode_member(member: wire::FoundingMember) -> Taken<FoundingMember> {
    Ok(FoundingMember {
        node: node("member.node", &member.node)?,
        name: name("member.name", &member.name)?,
        ordinal: ordinal("member.ordinal", member.ordinal)?,
        epoch: DataEpoch(uuid("member.epoch", &member.epoch)?),
    })
}

pub(super) fn decode_tombstone(tombstone: wire::Tombstone) -> Taken<Tombstone> {
    Ok(Tombstone {
        name: name("tombstone.name", &tombstone.name)?,
        epoch: DataEpoch(uuid("tombstone.epoch", &tombstone.epoch)?),
        ordinal: optional_ordinal("tombstone.ordinal", tombstone.ordinal)?,
        left: tombstone.left,
        unsettled: tombstone.unsettled,
    })
}

pub(super) fn encode_tombstone(node: NodeId, tombstone: &Tombstone) -> wire::Tombstone {
    wire::Tombstone {
        node: node_out(node),
        name: tombstone.name.to_string(),
        epoch: uuid_out(tombstone.epoch.0),
        ordinal: tombstone.ordinal.map(|ordinal| u32::from(ordinal.0)),
        left: tombstone.left,
        unsettled: tombstone.unsettled,
    }
}
