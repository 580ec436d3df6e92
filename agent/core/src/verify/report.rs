//! The report of a comparison.

use super::{OrphansReport, UncomparedReport};
use serde::{Deserialize, Serialize};

/// The treatment of rows that differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RepairMode {
    /// Nothing.
    #[default]
    #[serde(alias = "None")]
    Off,
    /// The repairs are only reported.
    #[serde(alias = "Told")]
    DryRun,
    /// Differing rows are repaired.
    #[serde(alias = "Done")]
    On,
}

/// An operator's request for a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ComparisonRequest {
    /// Tables by name, with or without the schema; all replicated ones when none is named.
    pub tables: Vec<String>,
    /// Whether to skip the pauses between ranges.
    pub eager: bool,
    /// The treatment of rows that differ.
    #[serde(alias = "mending")]
    pub repair_mode: RepairMode,
    /// The name of the node whose rows are right, whatever the rule says.
    #[serde(default)]
    pub from: Option<String>,
    /// Resume the last interrupted comparison, and ignore the other fields.
    pub resume: bool,
}

/// A message from a running comparison: progress, and one report at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ComparisonUpdate {
    /// The progress so far.
    Progress {
        /// The table that is being compared.
        table: String,
        /// The table's position among the compared ones, from 1.
        number: usize,
        /// How many are compared.
        tables: usize,
        /// Rows of it that have been compared.
        rows: u64,
        /// Rows that differ, or are in transit.
        #[serde(rename = "suspects")]
        candidates: usize,
    },
    /// The end.
    Report(Box<ComparisonReport>),
}

/// The outcome of a comparison. `schema_version` is that of the status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ComparisonReport {
    /// See [`crate::status::SCHEMA_VERSION`].
    pub schema_version: u32,
    /// The names of the nodes that were compared, the answering one first.
    pub nodes: Vec<String>,
    /// Members that were not compared, and why.
    pub left_out: Vec<String>,
    /// The tables, in the order in which they were compared.
    pub tables: Vec<TableReport>,
    /// How long it took, milliseconds.
    pub took_ms: u64,
    /// The comparison of the schemas; `None` in reports of agents that didn't compare it.
    #[serde(default)]
    pub structure: Option<StructureReport>,
    /// Rows that refer to nothing; `None` in reports of agents that didn't look for them.
    #[serde(default)]
    pub orphans: Option<OrphansReport>,
    /// The objects that weren't compared because they aren't replicated; `None` where tables were named.
    #[serde(default)]
    pub uncompared: Option<UncomparedReport>,
    /// Is something left that a comparison which goes on from here would compare?
    #[serde(default)]
    pub resumable: bool,
}

/// How the structures of the nodes' databases differ.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct StructureReport {
    /// The names of the nodes whose structures were compared.
    pub nodes: Vec<String>,
    /// Nodes whose structures were not compared, though their rows may have been, and why.
    pub left_out: Vec<String>,
    /// The schema objects that differ.
    pub different: Vec<DifferentObject>,
    /// The number of further objects that differ.
    pub more: usize,
}

/// A schema object that differs between nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DifferentObject {
    /// table, column, index, constraint, privileges and so on.
    pub kind: String,
    /// schema.table.column, say, quoted where needed.
    pub name: String,
    /// A letter for each node, in the order of [`StructureReport::nodes`]: the same letter for the
    /// same definition, `null` where there is none.
    pub held: Vec<Option<char>>,
    /// The definitions of A, B and so on; of long ones the part in which they differ.
    pub definitions: Vec<String>,
    /// Is it an index that is invalid on some node? The shortened definitions may not show that.
    #[serde(skip)]
    pub is_invalid_index: bool,
}

/// The outcome of one table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TableReport {
    /// schema.table, quoted where needed.
    pub table: String,
    /// Rows that were compared.
    pub rows: u64,
    /// Rows that are not the same on all nodes.
    pub different: Vec<DifferentRow>,
    /// Keys of rows that changed at every reading.
    pub undecided: Vec<Vec<String>>,
    /// Was the comparison ended early, because too many rows differ?
    pub cut_short: bool,
    /// Rows that were repaired beside those in `different`: too many to list them.
    #[serde(default)]
    pub repaired_unlisted: u64,
    /// Why the table could not be compared.
    pub problem: Option<String>,
}

/// A row that is not the same on all nodes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DifferentRow {
    /// The text of each column of its primary key.
    pub key: Vec<String>,
    /// A letter for each node, in the order of [`ComparisonReport::nodes`]: the same letter for the same
    /// row, `null` where there is none.
    pub held: Vec<Option<char>>,
    /// The winning version and the reason, if requested; or why the row can't be repaired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "ruling")]
    pub resolution: Option<String>,
    /// Is it the same on all nodes by now, because it was repaired?
    #[serde(default)]
    pub repaired: bool,
}

/// How much a comparison has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ComparisonResult {
    /// All compared nodes hold the same rows, and all members were compared.
    Equal,
    /// Not everything could be compared, the nodes' databases are made differently, or rows refer
    /// to nothing.
    Open,
    /// Rows differ.
    Different,
}

impl ComparisonReport {
    /// The worst that was found.
    #[must_use]
    pub fn finding(&self) -> ComparisonResult {
        let tables = self.tables.iter().map(TableReport::finding);
        let structure = self.structure.as_ref();
        let made_alike = structure.is_none_or(StructureReport::is_equal);
        let refers = self.orphans.as_ref().is_none_or(OrphansReport::is_clean);
        let uncompared = self.uncompared.as_ref();
        let all = self.left_out.is_empty() && uncompared.is_none_or(UncomparedReport::is_whole);
        let whole = if all && made_alike && refers {
            ComparisonResult::Equal
        } else {
            ComparisonResult::Open
        };
        tables.max().unwrap_or(ComparisonResult::Equal).max(whole)
    }
}

/// The maximum length of a reported definition, in characters.
const EXCERPT_CHARS_MAX: usize = 500;

/// The length of the context that is shown before the first difference of two definitions.
const BEFORE_PARTING: usize = 100;

impl StructureReport {
    /// Were all nodes compared, and are they made alike?
    #[must_use]
    pub fn is_equal(&self) -> bool {
        self.left_out.is_empty() && self.different.is_empty()
    }

    /// Builds the report of a comparison of nodes with these names.
    #[must_use]
    pub fn compared(
        outcome: super::StructureOutcome,
        name: impl Fn(crate::ids::NodeId) -> String,
    ) -> StructureReport {
        let different = outcome.unlike.into_iter().map(|unlike| DifferentObject {
            held: version_letters(&unlike.held),
            is_invalid_index: unlike.is_invalid_index(),
            kind: unlike.object.kind,
            name: unlike.object.name,
            definitions: differing_excerpts(
                unlike.texts.into_iter().map(|(_, text)| text).collect(),
            ),
        });
        let left_out = outcome.left_out.into_iter();
        StructureReport {
            different: different.collect(),
            nodes: outcome.nodes.into_iter().map(&name).collect(),
            left_out: left_out.map(|(_, why)| why.to_string()).collect(),
            more: outcome.more,
        }
    }
}

/// Shortens long definitions to the part in which they differ.
fn differing_excerpts(texts: Vec<String>) -> Vec<String> {
    let parting = |one: &String, other: &String| {
        let pairs = one.chars().zip(other.chars());
        pairs.take_while(|(one, other)| one == other).count()
    };
    let pairs = texts.windows(2).map(|pair| parting(&pair[0], &pair[1]));
    let parting = pairs.min().unwrap_or(0);
    let begin = if parting + BEFORE_PARTING > EXCERPT_CHARS_MAX {
        parting - BEFORE_PARTING
    } else {
        0
    };
    let cut = |text: String| {
        let length = text.chars().count();
        let reported = text.chars().skip(begin).take(EXCERPT_CHARS_MAX);
        let before = if begin > 0 { "... " } else { "" };
        let behind = if length > begin + EXCERPT_CHARS_MAX {
            " ..."
        } else {
            ""
        };
        format!("{before}{}{behind}", reported.collect::<String>())
    };
    texts.into_iter().map(cut).collect()
}

impl TableReport {
    /// The result for this table.
    #[must_use]
    pub fn finding(&self) -> ComparisonResult {
        if self.different.iter().any(|row| !row.repaired) {
            return ComparisonResult::Different;
        }
        if self.undecided.is_empty() && self.problem.is_none() && !self.cut_short {
            ComparisonResult::Equal
        } else {
            ComparisonResult::Open
        }
    }

    /// A table that was compared.
    #[must_use]
    pub fn compared(table: &str, verdict: super::TableOutcome) -> TableReport {
        let different = verdict.different.into_iter().map(|row| DifferentRow {
            held: version_letters(&row.held),
            key: row.key,
            resolution: None,
            repaired: false,
        });
        TableReport {
            table: table.to_owned(),
            rows: verdict.rows,
            different: different.collect(),
            undecided: verdict.undecided,
            cut_short: verdict.cut_short,
            repaired_unlisted: 0,
            problem: None,
        }
    }

    /// A table that could not be compared.
    #[must_use]
    pub fn failed(table: &str, why: String) -> TableReport {
        TableReport {
            table: table.to_owned(),
            rows: 0,
            different: Vec::new(),
            undecided: Vec::new(),
            cut_short: false,
            repaired_unlisted: 0,
            problem: Some(why),
        }
    }
}

/// Labels equal versions of a row with the same letter: A for the first node's, and so on.
fn version_letters(held: &super::HashesByNode) -> Vec<Option<char>> {
    let mut known = Vec::new();
    let mut letter = |hash: super::RowHash| {
        let index = known.iter().position(|one| *one == hash);
        let index = index.unwrap_or_else(|| {
            known.push(hash);
            known.len() - 1
        });
        ('A'..='Z').nth(index).unwrap_or('?')
    };
    held.iter().map(|row| row.map(&mut letter)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::unreplicated::{Unreplicated, UnreplicatedKind};

    #[test]
    fn an_invalid_index_is_recognised_although_its_excerpt_lacks_the_marker() {
        use crate::verify::{ObjectDifference, ObjectName, StructureOutcome};
        let index = |end: &str| ObjectDifference {
            object: ObjectName {
                kind: "index".to_owned(),
                name: "public.long".to_owned(),
            },
            held: vec![Some([1, 2]), None],
            texts: vec![([1, 2], "x".repeat(3_000) + end)],
        };
        let outcome = StructureOutcome {
            unlike: vec![index(" (not valid)"), index("")],
            ..StructureOutcome::default()
        };
        let objects = StructureReport::compared(outcome, |node| node.to_string()).different;
        assert!(!objects[0].definitions[0].contains("not valid"));
        assert!(objects[0].is_invalid_index && !objects[1].is_invalid_index);
    }

    #[test]
    fn equal_rows_have_the_same_letter() {
        let held = vec![Some([1, 2]), None, Some([3, 4]), Some([1, 2])];
        assert_eq!(
            version_letters(&held),
            [Some('A'), None, Some('B'), Some('A')]
        );
    }

    #[test]
    fn of_long_definitions_the_part_that_differs_is_told() {
        let short = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(differing_excerpts(short.clone()), short);
        let lead = "é".repeat(3_000);
        let long = |end: &str| format!("{lead}{end}{lead}");
        let reported = differing_excerpts(vec![long("one"), long("two"), long("one")]);
        assert!(
            reported[0].contains("éone") && reported[1].contains("étwo"),
            "{reported:?}"
        );
        let framed = |text: &String| text.starts_with("... é") && text.ends_with("é ...");
        assert!(reported.iter().all(framed), "{reported:?}");
        assert!(
            reported
                .iter()
                .all(|text| text.chars().count() == EXCERPT_CHARS_MAX + 8)
        );
        assert_eq!(
            differing_excerpts(vec![lead.clone()])[0].chars().count(),
            EXCERPT_CHARS_MAX + 4
        );
        assert_eq!(differing_excerpts(Vec::new()), Vec::<String>::new());
    }

    #[test]
    fn what_was_not_compared_is_not_called_equal() {
        let mut report = ComparisonReport {
            schema_version: 1,
            nodes: vec!["a".to_owned(), "b".to_owned()],
            left_out: Vec::new(),
            tables: vec![TableReport::compared(
                "public.t",
                super::super::TableOutcome {
                    rows: 3,
                    different: Vec::new(),
                    undecided: Vec::new(),
                    cut_short: false,
                },
            )],
            took_ms: 1,
            structure: None,
            orphans: None,
            uncompared: None,
            resumable: false,
        };
        assert_eq!(report.finding(), ComparisonResult::Equal);
        report.structure = Some(StructureReport::default());
        assert_eq!(report.finding(), ComparisonResult::Equal);
        let object = DifferentObject {
            is_invalid_index: false,
            kind: "index".to_owned(),
            name: "public.i".to_owned(),
            held: vec![Some('A'), None],
            definitions: Vec::new(),
        };
        let different = vec![object];
        report.structure = Some(StructureReport {
            different,
            ..StructureReport::default()
        });
        assert_eq!(report.finding(), ComparisonResult::Open, "made differently");
        report.structure = Some(StructureReport {
            left_out: vec!["b: upgrade it".to_owned()],
            ..StructureReport::default()
        });
        assert_eq!(report.finding(), ComparisonResult::Open, "not compared");
        report.structure = None;
        report.orphans = Some(OrphansReport::default());
        assert_eq!(
            report.finding(),
            ComparisonResult::Equal,
            "nothing refers to nothing"
        );
        report.orphans = Some(OrphansReport {
            left_out: vec!["public.t: why".to_owned()],
            ..OrphansReport::default()
        });
        assert_eq!(
            report.finding(),
            ComparisonResult::Open,
            "not looked through"
        );
        report.orphans = None;
        let objects = Unreplicated {
            kind: UnreplicatedKind::LargeObject,
            count: 1,
            names: Vec::new(),
        };
        report.uncompared = Some(UncomparedReport::of(vec![
            Ok(vec![objects]),
            Ok(Vec::new()),
        ]));
        assert_eq!(report.finding(), ComparisonResult::Open, "not replicated");
        report.uncompared = None;
        report.left_out.push("c does not answer".to_owned());
        assert_eq!(report.finding(), ComparisonResult::Open);
        report.left_out.clear();
        report
            .tables
            .push(TableReport::failed("public.u", "why".to_owned()));
        assert_eq!(report.finding(), ComparisonResult::Open);
        let row = DifferentRow {
            key: vec!["1".to_owned()],
            held: vec![None, Some('A')],
            resolution: None,
            repaired: false,
        };
        report.tables[0].different.push(row);
        assert_eq!(report.finding(), ComparisonResult::Different);
        report.tables[0].different[0].repaired = true;
        assert_eq!(report.finding(), ComparisonResult::Open, "the other table");
    }
}
