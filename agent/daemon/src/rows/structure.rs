//! Comparing what the members' databases are made of, for an operator. The choices are made in
//! `pgaa_core::verify`.

use super::participants::Participants;
use pgaa_base::events::EventKind;
use pgaa_core::ids::NodeId;
use pgaa_core::verify::{
    ComparisonFailure, Definition, ObjectName, ObjectPage, RowHash, StructureReport, Structures,
    compare_structure,
};
use pgaa_network::peer::{CompareAnswer, TableCompareRequest};
use pgaa_postgres::rows::deparsed::{has_expressions, normal_hash};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

/// The pause before differing objects are read again, for a schema change in transit.
const REST: Duration = Duration::from_secs(1);

/// Longer definitions are compared as they are printed, characters.
const WHOLE_CHARACTERS: u32 = 500_000;

/// Compares the structure of these tables or, where none is named, of everything.
pub async fn build_report(participants: &Participants<'_>, tables: &[String]) -> StructureReport {
    let nodes = participants.nodes();
    let outcome = compare_structure(&Members {
        participants,
        nodes,
        tables,
        normal: Mutex::default(),
    })
    .await;
    StructureReport::compared(outcome, |node| participants.name(node))
}

/// Compares the schemas for an operator, and records a difference as an event.
pub async fn compare_for_operator(
    participants: &Participants<'_>,
    tables: &[String],
) -> StructureReport {
    let report = build_report(participants, tables).await;
    let count = report.different.len() + report.more;
    if count > 0 {
        let text = format!(
            "a comparison of all nodes found {count} differences in the schema: pgaa-agent verify"
        );
        participants
            .node()
            .record_event(EventKind::StructureDiffers, text);
    }
    report
}

/// Has a member the same structure as this node? `None` where one of them doesn't answer.
pub async fn is_like(participants: &Participants<'_>, other: NodeId) -> Option<bool> {
    let nodes = vec![participants.me(), other];
    let outcome = compare_structure(&Members {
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
        objects: &[ObjectName],
        characters: u32,
    ) -> Result<BTreeMap<ObjectName, Definition>, ComparisonFailure> {
        let request = TableCompareRequest::Definitions(objects.to_vec(), characters);
        let CompareAnswer::Definitions(defined) =
            self.participants.compare(of, "", request).await?
        else {
            return Err(self.participants.unexpected_answer(of));
        };
        Ok(defined)
    }

    /// Entries for [`Members::normal`], of the definitions that the node sends in full.
    async fn normal_hashes(
        &self,
        of: NodeId,
        mut objects: Vec<ObjectName>,
    ) -> Result<Vec<(RowHash, RowHash)>, ComparisonFailure> {
        let (mut hashes, mut asked) = (Vec::new(), usize::MAX);
        while (1..asked).contains(&objects.len()) {
            asked = objects.len();
            let batch = std::mem::take(&mut objects);
            for (object, one) in self.printed(of, &batch, WHOLE_CHARACTERS).await? {
                match u32::try_from(one.text.chars().count()) {
                    // The answer was full.
                    Ok(0) => objects.push(object),
                    Ok(WHOLE_CHARACTERS) | Err(_) => {}
                    Ok(_) => {
                        hashes.extend(Some(one.hash).zip(normal_hash(&object.kind, &one.text)))
                    }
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

    async fn schema_objects(
        &self,
        of: NodeId,
        after: Option<&ObjectName>,
    ) -> Result<ObjectPage, ComparisonFailure> {
        let request = TableCompareRequest::Objects(self.tables.to_vec(), after.cloned());
        let CompareAnswer::Objects(objects) = self.participants.compare(of, "", request).await?
        else {
            return Err(self.participants.unexpected_answer(of));
        };
        Ok(objects)
    }

    async fn definitions(
        &self,
        of: NodeId,
        objects: &[ObjectName],
        characters: u32,
    ) -> Result<BTreeMap<ObjectName, Definition>, ComparisonFailure> {
        let mut defined = self.printed(of, objects, characters).await?;
        let mut normal = self.normal.lock().await;
        let unknown = defined.iter().filter(|(object, one)| {
            has_expressions(&object.kind) && !normal.contains_key(&one.hash)
        });
        let unknown = unknown.map(|(object, _)| object.clone()).collect();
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
