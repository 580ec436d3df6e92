//! Compares what the nodes' databases are made of: after a change on one node alone, another
//! may lack an index, a column's default or a privilege.
//!
//! A change that is being made on one node after the other looks like a difference. So objects that differ are read
//! again, and count only if two readings agree. Must not know what a schema object is, or how it is read.

use super::{ComparisonFailure, HashesByNode, RowHash};
use crate::ids::NodeId;
use futures_util::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

/// The maximum number of objects that are read again. With more the databases have nothing to do with one another.
const QUEUED_KEYS_MAX: usize = 5_000;

/// The maximum number of objects whose definitions are reported.
const REPORTED_MAX: usize = 500;

/// The number of objects that one call reads.
const BATCH: usize = 1_000;

/// Definitions that are fetched by one call: none is longer than [`CHARACTERS_MAX`].
const TEXTS: usize = 50;

/// The maximum length of a fetched definition, in characters. A function can differ anywhere.
const CHARACTERS_MAX: u32 = 10_000;

/// The number of times that candidates are read, with a pause before each.
const READINGS_MAX: u32 = 6;

/// The kinds that are reported first, because the others are their parts.
const KINDS: [&str; 11] = [
    "role",
    "database",
    "schema",
    "extension",
    "type",
    "function",
    "table",
    "view",
    "column",
    "constraint",
    "index",
];

/// The name of a schema object. Ordered as the nodes list them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// index, column, privileges and so on.
    pub kind: String,
    /// schema.table.column, say, quoted where needed.
    pub name: String,
}

impl ObjectName {
    fn rank(&self) -> (usize, &ObjectName) {
        let index = KINDS.iter().position(|kind| *kind == self.kind);
        (index.unwrap_or(KINDS.len()), self)
    }

    /// How others name it that are a part of it.
    fn parent_name(&self) -> String {
        format!("{} {}", self.kind, self.name)
    }
}

/// A page of a node's schema objects, and whether more follow.
pub type ObjectPage = (BTreeMap<ObjectName, RowHash>, bool);

/// A schema object's definition on one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// The hash of all of it.
    pub hash: RowHash,
    /// The beginning of the definition.
    pub text: String,
    /// "kind name" of what it is a part of.
    pub within: Vec<String>,
}

/// The end of an invalid index's definition. Agents of all releases hash it, so it is part of their protocol.
const INVALID_MARKER: &str = " (not valid)";

impl ObjectDifference {
    /// Is it an index that is invalid on some node?
    pub(super) fn is_invalid_index(&self) -> bool {
        self.object.kind == "index"
            && self
                .texts
                .iter()
                .any(|(_, text)| text.ends_with(INVALID_MARKER))
    }
}

/// The nodes whose databases are compared.
pub trait Structures: Sync {
    /// All of them.
    fn nodes(&self) -> Vec<NodeId>;
    /// Reads the page of a node's schema objects that follows `after`.
    fn schema_objects(
        &self,
        node: NodeId,
        after: Option<&ObjectName>,
    ) -> impl Future<Output = Result<ObjectPage, ComparisonFailure>> + Send;
    /// Reads those of these objects that exist, with the first `characters` of their definitions.
    fn definitions(
        &self,
        node: NodeId,
        objects: &[ObjectName],
        characters: u32,
    ) -> impl Future<Output = Result<BTreeMap<ObjectName, Definition>, ComparisonFailure>> + Send;
    /// Pauses for a second, so that a schema change in transit can arrive.
    fn rest(&self) -> impl Future<Output = ()> + Send;
}

/// A schema object that differs between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectDifference {
    /// The object's name.
    pub object: ObjectName,
    /// The definition on each node, in the order of [`StructureOutcome::nodes`].
    pub held: HashesByNode,
    /// The beginnings of its definitions.
    pub texts: Vec<(RowHash, String)>,
}

/// The result of a schema comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StructureOutcome {
    /// The compared nodes.
    pub nodes: Vec<NodeId>,
    /// The failures of the nodes that were left out.
    pub left_out: Vec<(NodeId, ComparisonFailure)>,
    /// The differing objects, each before its parts.
    pub unlike: Vec<ObjectDifference>,
    /// How many more differ.
    pub more: usize,
}

/// The node that failed, so that the others are compared without it.
type Failed = (NodeId, ComparisonFailure);

/// Compares the structures of all nodes. A node that can't answer is left out.
pub async fn compare_structure<H: Structures>(host: &H) -> StructureOutcome {
    let mut outcome = StructureOutcome {
        nodes: host.nodes(),
        ..StructureOutcome::default()
    };
    while outcome.nodes.len() > 1 {
        match compare_among(host, &outcome.nodes).await {
            Ok((unlike, more)) => {
                (outcome.unlike, outcome.more) = (unlike, more);
                return outcome;
            }
            Err(failed) => {
                outcome.nodes.retain(|node| *node != failed.0);
                outcome.left_out.push(failed);
            }
        }
    }
    outcome
}

async fn compare_among<H: Structures>(
    host: &H,
    nodes: &[NodeId],
) -> Result<(Vec<ObjectDifference>, usize), Failed> {
    let mut candidates: Vec<ObjectName> = candidate_differences(host, nodes)
        .await?
        .into_iter()
        .collect();
    candidates.sort_by(|one, other| one.rank().cmp(&other.rank()));
    let beyond = candidates.len().saturating_sub(QUEUED_KEYS_MAX);
    candidates.truncate(QUEUED_KEYS_MAX);
    let mut found = without_parts(confirm_differences(host, nodes, candidates).await?);
    found.sort_by(|one, other| one.0.rank().cmp(&other.0.rank()));
    let more = beyond + found.len().saturating_sub(REPORTED_MAX);
    found.truncate(REPORTED_MAX);
    let mut reported = Vec::with_capacity(found.len());
    for batch in found.chunks(TEXTS) {
        reported.extend(with_texts(host, nodes, batch).await?);
    }
    Ok((reported, more))
}

/// The objects that differ at the first reading. All nodes are read side by side, so that no more than a page of each
/// is held.
async fn candidate_differences<H: Structures>(
    host: &H,
    nodes: &[NodeId],
) -> Result<BTreeSet<ObjectName>, Failed> {
    let mut unlike = BTreeSet::new();
    let mut after: Option<ObjectName> = None;
    loop {
        let calls = nodes
            .iter()
            .map(|node| read_page(host, *node, after.as_ref()));
        let pages = try_join_all(calls).await?;
        // Beyond the end of the shortest page nothing is known of all.
        let ends = pages.iter().filter(|(_, more)| *more);
        let end = ends.filter_map(|(page, _)| page.keys().next_back()).min();
        let end = end.cloned();
        let known = |name: &ObjectName| end.as_ref().is_none_or(|end| name <= end);
        let names: BTreeSet<&ObjectName> = pages.iter().flat_map(|(page, _)| page.keys()).collect();
        for name in names.into_iter().filter(|name| known(name)) {
            let mut held = pages.iter().map(|(page, _)| page.get(name));
            let first = held.next();
            if held.any(|one| Some(one) != first) {
                unlike.insert(name.clone());
            }
        }
        match end {
            Some(end) => after = Some(end),
            None => return Ok(unlike),
        }
    }
}

async fn read_page<H: Structures>(
    host: &H,
    node: NodeId,
    after: Option<&ObjectName>,
) -> Result<ObjectPage, Failed> {
    let (objects, more) = host
        .schema_objects(node, after)
        .await
        .map_err(|why| (node, why))?;
    let begins = objects.keys().next();
    let goes_on = match (begins, after) {
        (None, _) => !more,
        (Some(first), Some(after)) => first > after,
        (Some(_), None) => true,
    };
    if goes_on {
        return Ok((objects, more));
    }
    let text = format!(
        "{} lists its structure over and over; upgrade pgaa-agent there",
        node.short()
    );
    Err((node, ComparisonFailure(text)))
}

type Found = (ObjectName, HashesByNode, Vec<String>);

/// Reads these objects on all nodes, and returns those that differ.
async fn read_differences<H: Structures>(
    host: &H,
    nodes: &[NodeId],
    objects: &[ObjectName],
) -> Result<Vec<Found>, Failed> {
    let mut found = Vec::new();
    for batch in objects.chunks(BATCH) {
        let all = read_everywhere(host, nodes, batch, 0).await?;
        for object in batch {
            let here: Vec<Option<&Definition>> = all.iter().map(|node| node.get(object)).collect();
            let held: HashesByNode = here.iter().map(|one| one.map(|one| one.hash)).collect();
            if held.windows(2).any(|pair| pair[0] != pair[1]) {
                let within = here.into_iter().flatten().next();
                let within = within.map(|one| one.within.clone()).unwrap_or_default();
                found.push((object.clone(), held, within));
            }
        }
    }
    Ok(found)
}

async fn read_everywhere<H: Structures>(
    host: &H,
    nodes: &[NodeId],
    objects: &[ObjectName],
    characters: u32,
) -> Result<Vec<BTreeMap<ObjectName, Definition>>, Failed> {
    let calls = nodes
        .iter()
        .map(|node| host.definitions(*node, objects, characters));
    let answers = join_all(calls).await.into_iter().zip(nodes);
    answers
        .map(|(answer, node)| answer.map_err(|why| (*node, why)))
        .collect()
}

/// Separates differences from changes in transit.
async fn confirm_differences<H: Structures>(
    host: &H,
    nodes: &[NodeId],
    candidates: Vec<ObjectName>,
) -> Result<Vec<Found>, Failed> {
    let mut open = candidates;
    let mut before: BTreeMap<ObjectName, HashesByNode> = BTreeMap::new();
    let mut settled = Vec::new();
    for round in 1..=READINGS_MAX {
        if open.is_empty() {
            break;
        }
        host.rest().await;
        let seen = read_differences(host, nodes, &open).await?;
        open.clear();
        for one in seen {
            // An object that still changes at the last reading counts as different.
            if round == READINGS_MAX || before.get(&one.0) == Some(&one.1) {
                settled.push(one);
            } else {
                open.push(one.0.clone());
                before.insert(one.0, one.1);
            }
        }
    }
    Ok(settled)
}

/// Where a node lacks a table, it lacks its columns, its indexes and its owner as well: they go
/// without saying.
fn without_parts(found: Vec<Found>) -> Vec<Found> {
    let wholes: BTreeMap<String, HashesByNode> = found
        .iter()
        .map(|(object, held, _)| (object.parent_name(), held.clone()))
        .collect();
    let goes_without_saying = |(_, held, within): &Found| {
        let mut present = held.iter().flatten();
        let first = present.next();
        let alike = present.all(|one| Some(one) == first);
        let lacks = |held: &HashesByNode| held.iter().map(Option::is_none).collect::<Vec<bool>>();
        let absent = |whole: &String| wholes.get(whole).is_some_and(|w| lacks(w) == lacks(held));
        alike && held.contains(&None) && within.iter().any(absent)
    };
    let mut kept = found;
    kept.retain(|one| !goes_without_saying(one));
    kept
}

async fn with_texts<H: Structures>(
    host: &H,
    nodes: &[NodeId],
    batch: &[Found],
) -> Result<Vec<ObjectDifference>, Failed> {
    let objects: Vec<ObjectName> = batch.iter().map(|(object, _, _)| object.clone()).collect();
    let all = read_everywhere(host, nodes, &objects, CHARACTERS_MAX).await?;
    let reported = batch.iter().map(|(object, held, _)| {
        let mut texts: Vec<(RowHash, String)> = Vec::new();
        for hash in held.iter().flatten() {
            let known = texts.iter().any(|(known, _)| known == hash);
            let mut here = all.iter().filter_map(|node| node.get(object));
            if let (false, Some(one)) = (known, here.find(|one| one.hash == *hash)) {
                texts.push((*hash, one.text.clone()));
            }
        }
        ObjectDifference {
            object: object.clone(),
            held: held.clone(),
            texts,
        }
    });
    Ok(reported.collect())
}
