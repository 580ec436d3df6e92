//! Decides which tables may be replicated: those that every ready member has, with the same structure.
//!
//! One node ahead of the others would stop their whole stream: pglogical's apply worker fails on
//! a row for a table it does not have, and retries for ever.

use crate::cluster::record::Catalog;
use crate::cluster::roster::Roster;
use crate::finding::{Finding, FindingCode, Health, Subject};
use crate::ids::NodeId;
use crate::observed::{Fact, ReplicaTrigger, TableFacts};
use crate::schema::unreplicated::Unreplicated;
use crate::text::abbreviate_names;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

impl Catalog {
    /// Has it exactly these tables? Unlike a lookup of each, this costs little with thousands of them.
    fn equals(&self, local: &[TableFacts]) -> bool {
        let local = local.iter().filter(|table| table.replicable);
        let listed = self
            .tables
            .iter()
            .map(|(name, (structure, _))| (name, *structure));
        local.map(|table| (&table.name, table.structure)).eq(listed)
    }
}

/// The planned changes of the replicated tables.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TablePlan {
    /// Tables to put into the replication set now.
    pub add: Vec<String>,
    /// The status report's section on tables.
    pub report: TablesReport,
    /// The findings about tables.
    pub findings: Vec<Finding>,
}

/// Judges every local table against the catalogues of the other ready members. `changes` are the schema
/// changes that this node has: a member that has others is not compared yet.
#[must_use]
pub fn plan_tables(
    local: &[TableFacts],
    others: &BTreeMap<NodeId, Fact<Catalog>>,
    roster: &Roster,
    changes: u64,
) -> TablePlan {
    let mut verdict = TablePlan::default();
    let other_schema = |node: &&NodeId| {
        let record = roster.records.get(node);
        record.is_some_and(|record| record.schema_changes != changes)
    };
    let behind = others.keys().filter(other_schema);
    verdict.report.other_schema = behind.map(|node| roster.name_of(*node)).collect();
    let mut others = comparable_catalogs(others, roster, changes);
    others.retain(|_, catalog| !catalog.known().is_some_and(|it| it.equals(local)));
    let others = &others;
    for table in local {
        // Without this it is reported as unreplicated.
        if !table.replicable {
            continue;
        }
        add_key_findings(table, &mut verdict.findings);
        if table.replicated {
            if table.primary_key {
                verdict.report.replicated.push(table.name.clone())
            } else {
                verdict.report.insert_only.push(table.name.clone())
            }
            if others.is_empty() {
                continue;
            }
        }
        let waiting = compare_with_members(table, others, roster);
        if table.replicated {
            if !waiting.lacking.is_empty() || !waiting.differing.is_empty() {
                verdict.findings.push(divergence_finding(&waiting));
                verdict.report.differing.push(table.name.clone());
            }
        } else if waiting.lacking.is_empty()
            && waiting.differing.is_empty()
            && waiting.unknown.is_empty()
        {
            verdict.add.push(table.name.clone());
        } else {
            verdict.report.waiting.push(waiting);
        }
    }
    verdict
        .findings
        .extend(inserts_only(&verdict.report.insert_only));
    note_missing_here(local, others, roster, &mut verdict.report);
    verdict
}

/// Tables that still lack the trigger which sends their updates and deletes.
fn inserts_only(tables: &[String]) -> Option<Finding> {
    let first = tables.first()?;
    Some(Finding {
        severity: Health::Degraded,
        code: FindingCode::InsertsOnly.into(),
        text: format!(
            "updates and deletes of {} tables, such as {first}, stay on their node until the server module has created their trigger",
            tables.len()
        ),
        command: "pgaa-agent node restart, if this node runs without the server module".to_owned(),
        subject: Subject::default(),
    })
}

/// The catalogues of the other members, but for those that have other schema changes than this node:
/// there or here some are still to be run.
fn comparable_catalogs(
    others: &BTreeMap<NodeId, Fact<Catalog>>,
    roster: &Roster,
    changes: u64,
) -> BTreeMap<NodeId, Fact<Catalog>> {
    let one = |(node, catalog): (&NodeId, &Fact<Catalog>)| {
        let record = roster.records.get(node);
        let same = record.is_none_or(|record| record.schema_changes == changes);
        let catalog = match same {
            _ if record
                .is_some_and(|it| it.state == crate::cluster::state::NodeState::Quarantined) =>
            {
                Fact::Unknown("it is quarantined".to_owned())
            }
            true => catalog.clone(),
            false => Fact::Unknown("schema changes are in transit".to_owned()),
        };
        (*node, catalog)
    };
    others.iter().map(one).collect()
}

/// Compares one table with the other members' catalogues.
fn compare_with_members(
    table: &TableFacts,
    others: &BTreeMap<NodeId, Fact<Catalog>>,
    roster: &Roster,
) -> TableWaiting {
    let mut waiting = TableWaiting {
        table: table.name.clone(),
        lacking: BTreeSet::new(),
        differing: BTreeSet::new(),
        unknown: BTreeSet::new(),
        reason: String::new(),
    };
    for (node, catalog) in others {
        let name = roster.name_of(*node);
        match catalog {
            Fact::Unknown(_) => waiting.unknown.insert(name),
            Fact::Known(catalog) => match catalog.tables.get(&table.name) {
                None => waiting.lacking.insert(name),
                Some((structure, _)) if *structure != table.structure => {
                    waiting.differing.insert(name)
                }
                Some(_) => false,
            },
        };
    }
    waiting.reason = waiting_reason(&waiting);
    waiting
}

fn waiting_reason(waiting: &TableWaiting) -> String {
    let list = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(", ");
    let mut parts = Vec::new();
    if !waiting.lacking.is_empty() {
        parts.push(format!("missing on {}", list(&waiting.lacking)));
    }
    if !waiting.differing.is_empty() {
        parts.push(format!("different on {}", list(&waiting.differing)));
    }
    if !waiting.unknown.is_empty() {
        parts.push(format!(
            "{} can't be compared yet: it doesn't answer, or schema changes are in transit",
            list(&waiting.unknown)
        ));
    }
    parts.join("; ")
}

/// Tables that others have and this node lacks.
fn note_missing_here(
    local: &[TableFacts],
    others: &BTreeMap<NodeId, Fact<Catalog>>,
    roster: &Roster,
    report: &mut TablesReport,
) {
    if others.is_empty() {
        return;
    }
    let here: BTreeSet<&String> = local.iter().map(|table| &table.name).collect();
    let mut elsewhere: BTreeMap<&String, BTreeSet<String>> = BTreeMap::new();
    for (node, catalog) in others {
        for name in catalog.known().into_iter().flat_map(|c| c.tables.keys()) {
            if !here.contains(name) {
                elsewhere
                    .entry(name)
                    .or_default()
                    .insert(roster.name_of(*node));
            }
        }
    }
    for (table, holders) in elsewhere {
        let holders: Vec<String> = holders.into_iter().collect();
        report.waiting.push(TableWaiting {
            table: table.clone(),
            lacking: BTreeSet::from(["this node".to_owned()]),
            differing: BTreeSet::new(),
            unknown: BTreeSet::new(),
            reason: format!("missing on this node; {} has it", holders.join(", ")),
        });
    }
}

fn divergence_finding(waiting: &TableWaiting) -> Finding {
    Finding {
        severity: Health::Critical,
        code: FindingCode::TableMismatch.into(),
        text: format!(
            "table {} is replicated, and {}: its rows can't be applied there",
            waiting.table,
            waiting_reason(waiting)
        ),
        command: format!(
            "pg_dump --schema-only --table={} # compare, then correct",
            waiting.table
        ),
        subject: Subject::default(),
    }
}

/// Triggers whose own writes may differ between nodes. Many of them write nothing (they notify, say),
/// so this is a remark.
#[must_use]
pub fn add_trigger_findings(triggers: &[ReplicaTrigger]) -> Option<Finding> {
    const NAMED_MAX: usize = 3;
    let first = triggers.first()?;
    let names: Vec<String> = triggers.iter().map(|one| one.name.clone()).collect();
    let count = u64::try_from(names.len()).unwrap_or(u64::MAX);
    Some(Finding {
        severity: Health::Ok,
        code: FindingCode::ReplicaTrigger.into(),
        text: format!(
            "triggers that fire for replicated rows as well: {}. Each node runs them separately, so what they write \
             to a replicated table can differ",
            abbreviate_names(&names, count, NAMED_MAX)
        ),
        command: first.command.clone(),
        subject: Subject::default(),
    })
}

fn add_key_findings(table: &TableFacts, findings: &mut Vec<Finding>) {
    for sequence in &table.plain_sequences {
        let column = format!("{}.{}", table.name, sequence.column);
        findings.push(match sequence.left {
            None => Finding {
                severity: Health::Critical,
                code: FindingCode::PlainSequence.into(),
                text: format!(
                    "{column} is unique, and the sequence {} gives it the same values on all nodes: of two rows \
                     with one value, one is lost",
                    sequence.name
                ),
                command: "pgaa-agent sequences fix".to_owned(),
                subject: Subject::default(),
            },
            Some(left) => Finding {
                severity: Health::Degraded,
                code: FindingCode::SequenceEnds.into(),
                text: format!(
                    "the sequence {} of {column} has {left} values left on this node, and INSERT fails when they \
                     are used up, unless the agent can allocate another range",
                    sequence.name
                ),
                command: format!(
                    "change the column and the sequence to bigint, and run: pgaa-agent sequences fix {}",
                    sequence.name
                ),
                subject: Subject::default(),
            },
        });
    }
}

/// Tables and the replication set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub struct TablesReport {
    /// Tables that are replicated.
    pub replicated: Vec<String>,
    /// The tables whose structure differs between nodes: their rows can't be compared.
    #[serde(default)]
    pub differing: Vec<String>,
    /// Tables without a primary key while a member lacks the module: only INSERT and TRUNCATE are replicated, and rows aren't compared.
    #[serde(default)]
    pub insert_only: Vec<String>,
    /// Members that have not run the same schema changes as this node yet.
    #[serde(default)]
    pub other_schema: Vec<String>,
    /// Tables that will be, and what they wait for.
    pub waiting: Vec<TableWaiting>,
    /// The objects that aren't replicated.
    #[serde(default)]
    pub unreplicated: Vec<Unreplicated>,
}

/// A table that isn't replicated yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableWaiting {
    /// "schema.table"
    pub table: String,
    /// Names of the nodes that lack it.
    pub lacking: BTreeSet<String>,
    /// Names of the nodes where its structure differs from the reporting node's.
    pub differing: BTreeSet<String>,
    /// Names of the nodes that could not be asked.
    pub unknown: BTreeSet<String>,
    /// The explanation for the operator.
    #[serde(rename = "because")]
    pub reason: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::roster::Decree;
    use crate::ids::{ClusterId, Name};
    use crate::observed::SequenceFacts;
    use std::sync::Arc;
    use uuid::Uuid;

    fn table(name: &str, structure: u64) -> TableFacts {
        TableFacts {
            name: name.to_owned(),
            structure,
            primary_key: true,
            replicated: false,
            plain_sequences: Vec::new(),
            replicable: true,
        }
    }

    fn roster() -> Roster {
        Roster::founded(Decree {
            cluster: ClusterId(Uuid::from_u128(1)),
            cluster_name: Name::new("shop").unwrap(),
            founder: NodeId(Uuid::from_u128(2)),
            founder_holds_data: false,
            ancestors: Vec::new(),
            members: Vec::new(),
        })
    }

    fn other(tables: &[(&str, u64)]) -> BTreeMap<NodeId, Fact<Catalog>> {
        let tables = tables
            .iter()
            .map(|(n, s)| ((*n).to_owned(), (*s, true)))
            .collect();
        BTreeMap::from([(
            NodeId(Uuid::from_u128(3)),
            Fact::Known(Catalog {
                digest: 0,
                tables: Arc::new(tables),
            }),
        )])
    }

    #[test]
    fn a_table_enters_when_all_have_it_alike() {
        let verdict = plan_tables(
            &[table("public.a", 1)],
            &other(&[("public.a", 1)]),
            &roster(),
            0,
        );
        assert_eq!(verdict.add, ["public.a"]);
        for others in [other(&[]), other(&[("public.a", 2)])] {
            let verdict = plan_tables(&[table("public.a", 1)], &others, &roster(), 0);
            assert!(verdict.add.is_empty());
            assert_eq!(verdict.report.waiting.len(), 1);
        }
    }

    #[test]
    fn an_unknown_catalogue_lets_nothing_in() {
        let node = NodeId(Uuid::from_u128(3));
        let others = BTreeMap::from([(node, Fact::Unknown("no answer".to_owned()))]);
        let verdict = plan_tables(&[table("public.a", 1)], &others, &roster(), 0);
        assert!(verdict.add.is_empty());
        assert_eq!(verdict.report.waiting[0].unknown.len(), 1);
    }

    #[test]
    fn a_table_missing_here_is_named() {
        let verdict = plan_tables(&[], &other(&[("public.b", 1)]), &roster(), 0);
        assert_eq!(verdict.report.waiting[0].table, "public.b");
    }

    #[test]
    fn a_table_without_a_key_is_replicated_apart() {
        let keyless = |replicated| TableFacts {
            primary_key: false,
            replicated,
            ..table("public.a", 1)
        };
        let others = other(&[("public.a", 1)]);
        let verdict = plan_tables(&[keyless(false)], &others, &roster(), 0);
        assert_eq!(verdict.add, ["public.a"]);
        let verdict = plan_tables(&[keyless(true)], &others, &roster(), 0);
        assert_eq!(verdict.report.insert_only, ["public.a"]);
        assert!(verdict.report.replicated.is_empty());
    }

    #[test]
    fn triggers_that_fire_for_replicated_rows_are_named() {
        assert_eq!(add_trigger_findings(&[]), None);
        let trigger = |n: u8| ReplicaTrigger {
            name: format!("t{n} ON public.a"),
            command: format!("ALTER TABLE public.a ENABLE TRIGGER t{n}"),
        };
        let triggers: Vec<ReplicaTrigger> = (1..=5).map(trigger).collect();
        let finding = add_trigger_findings(&triggers).unwrap();
        assert_eq!(finding.severity, Health::Ok);
        assert!(
            finding.text.contains("t3 ON public.a and 2 more"),
            "{finding:?}"
        );
        assert!(
            finding
                .command
                .starts_with("ALTER TABLE public.a ENABLE TRIGGER t1")
        );
    }

    #[test]
    fn keys_that_collide_are_critical() {
        let collides = TableFacts {
            plain_sequences: vec![SequenceFacts {
                name: "public.a_id_seq".to_owned(),
                column: "id".to_owned(),
                left: None,
                narrow: false,
            }],
            ..table("public.a", 1)
        };
        let verdict = plan_tables(&[collides], &other(&[("public.a", 1)]), &roster(), 0);
        assert_eq!(verdict.findings[0].code, "plain_sequence");
        assert_eq!(verdict.findings[0].severity, Health::Critical);
    }
}
