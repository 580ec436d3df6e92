//! Comparing what the members' databases are made of, for an operator. The choices are made in
//! `pgaa_core::verify`.

use super::participants::Participants;
use crate::events::EventKind;
use crate::peer::{CompareAnswer, TableCompareRequest};
use crate::postgres::rows::deparsed::{has_expressions, normal_hash};
use pgaa_core::ids::NodeId;
use pgaa_core::verify::{
    ComparisonFailure, Definition, PieceName, Pieces, RowHash, StructureReport, Structures,
    structure,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

/// Between two looks at pieces that differ: a schema change goes from node to node.
const REST: Duration = Duration::from_secs(1);

/// Longer definitions are compared as they are printed, characters.
const WHOLE_CHARACTERS: u32 = 500_000;

/// Older agents cut definitions at this length, characters.
const OLD_CHARACTERS: u32 = 10_000;

/// Compares the structure of these tables or, where none is named, of everything.
pub async fn report(participants: &Participants<'_>, tables: &[String]) -> StructureReport {
    let nodes = participants.nodes();
    let outcome = structure(&Members {
        participants,
        nodes,
        tables,
        normal: Mutex::default(),
    })
    .await;
    StructureReport::compared(outcome, |node| participants.name(node))
}

/// The same for an operator: a difference is an event.
pub async fn compare(participants: &Participants<'_>, tables: &[String]) -> StructureReport {
    let report = report(participants, tables).await;
    let count = report.different.len() + report.more;
    if count > 0 {
        let text = format!(
            "a comparison of all nodes found {count} differences in the schema: pgaa-agent verify"
        );
        participants.node().event(EventKind::StructureDiffers, text);
    }
    report
}

/// Has a member the same structure as this node? `None` where one of them doesn't answer.
pub async fn is_like(participants: &Participants<'_>, other: NodeId) -> Option<bool> {
    let nodes = vec![participants.me(), other];
    let outcome = structure(&Members {
        participants,
        nodes,
        tables: &[],
        normal: Mutex::default(),
    })
    .await;
    outcome
        .left_out
        .is_empty()
        .then_some(outcome.unlike.is_empty() && outcome.more == 0)
}

/// The members, as a comparison of their structures sees them.
struct Members<'a> {
    participants: &'a Participants<'a>,
    nodes: Vec<NodeId>,
    tables: &'a [String],
    /// For the hash of a definition as a node prints it, the hash that a join doesn't change.
    normal: Mutex<BTreeMap<RowHash, RowHash>>,
}

impl Members<'_> {
    async fn printed(
        &self,
        of: NodeId,
        pieces: &[PieceName],
        characters: u32,
    ) -> Result<BTreeMap<PieceName, Definition>, ComparisonFailure> {
        let ask = TableCompareRequest::Definitions(pieces.to_vec(), characters);
        let CompareAnswer::Definitions(defined) = self.participants.compare(of, "", ask).await?
        else {
            return Err(self.participants.unfit(of));
        };
        Ok(defined)
    }

    /// Entries for [`Members::normal`], of the definitions that the node sends in full.
    async fn normal_hashes(
        &self,
        of: NodeId,
        mut pieces: Vec<PieceName>,
    ) -> Result<Vec<(RowHash, RowHash)>, ComparisonFailure> {
        let (mut hashes, mut asked) = (Vec::new(), usize::MAX);
        while (1..asked).contains(&pieces.len()) {
            asked = pieces.len();
            let batch = std::mem::take(&mut pieces);
            for (piece, one) in self.printed(of, &batch, WHOLE_CHARACTERS).await? {
                match u32::try_from(one.text.chars().count()) {
                    // The answer was full.
                    Ok(0) => pieces.push(piece),
                    Ok(OLD_CHARACTERS | WHOLE_CHARACTERS) | Err(_) => {}
                    Ok(_) => hashes.extend(Some(one.hash).zip(normal_hash(&piece.kind, &one.text))),
                }
            }
        }
        Ok(hashes)
    }
}

impl Structures for Members<'_> {
    fn nodes(&self) -> Vec<NodeId> {
        self.nodes.clone()
    }

    async fn pieces(
        &self,
        of: NodeId,
        after: Option<&PieceName>,
    ) -> Result<Pieces, ComparisonFailure> {
        let ask = TableCompareRequest::Pieces(self.tables.to_vec(), after.cloned());
        let CompareAnswer::Pieces(pieces) = self.participants.compare(of, "", ask).await? else {
            return Err(self.participants.unfit(of));
        };
        Ok(pieces)
    }

    async fn definitions(
        &self,
        of: NodeId,
        pieces: &[PieceName],
        characters: u32,
    ) -> Result<BTreeMap<PieceName, Definition>, ComparisonFailure> {
        let mut defined = self.printed(of, pieces, characters).await?;
        let mut normal = self.normal.lock().await;
        let unknown = defined
            .iter()
            .filter(|(piece, one)| has_expressions(&piece.kind) && !normal.contains_key(&one.hash));
        let unknown = unknown.map(|(piece, _)| piece.clone()).collect();
        normal.extend(self.normal_hashes(of, unknown).await?);
        for one in defined.values_mut() {
            one.hash = normal.get(&one.hash).copied().unwrap_or(one.hash);
        }
        Ok(defined)
    }

    async fn rest(&self) {
        sleep(REST).await;
    }
}
