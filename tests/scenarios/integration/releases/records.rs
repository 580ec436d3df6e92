//! What the nodes have recorded before an upgrade, line by line: roles, conflicts, incidents and events.

use super::shop::Feature;
use anyhow::{Result, ensure};
use pgaa_harness::node::Node;
use serde_json::Value;
use std::collections::BTreeSet;

const ROLES: &str = "
    select 'role', rolname, rolpassword, rolcanlogin, rolconnlimit,
           array(select roleid::regrole::text from pg_auth_members where member = r.oid order by 1),
           array(select setconfig::text from pg_db_role_setting where setrole = r.oid order by 1)
      from pg_authid r where rolname in ('clerk', 'staff')";

const CONFLICTS: &str = "select 'conflict', conflict_id, conflict_type, local_tuple, remote_tuple
    from pgaa.conflict_history where object_name = 'prices'";

const INCIDENTS: &str =
    "select 'incident', id, kind, relation, key, lost_row, recorded_at from pgaa.incident";

/// Each node with its lines.
pub struct Records<'a> {
    release: &'static str,
    nodes: Vec<(&'a Node, BTreeSet<String>)>,
}

impl<'a> Records<'a> {
    /// Reads them from running nodes of a release.
    pub fn read(nodes: &[&'a Node], release: &'static str) -> Result<Records<'a>> {
        let read = |node: &&'a Node| Ok((*node, lines(node, release)?));
        let nodes: Vec<_> = nodes.iter().map(read).collect::<Result<_>>()?;
        let mut kinds = vec!["role|", "conflict|", "event|"];
        kinds.extend(Feature::Incidents.is_in(release).then_some("incident|"));
        for kind in kinds {
            let mut all = nodes.iter().flat_map(|(_, lines)| lines);
            ensure!(all.any(|it| it.starts_with(kind)), "no node has {kind}");
        }
        Ok(Records { release, nodes })
    }

    /// Each node still has all its lines, unchanged.
    pub fn are_kept(&self) -> Result<()> {
        for (node, before) in &self.nodes {
            let after = lines(node, self.release)?;
            let lost: Vec<_> = before.difference(&after).collect();
            ensure!(lost.is_empty(), "{} has lost {lost:#?}", node.name());
        }
        Ok(())
    }
}

fn lines(node: &Node, release: &str) -> Result<BTreeSet<String>> {
    let mut queries = vec![ROLES, CONFLICTS];
    queries.extend(Feature::Incidents.is_in(release).then_some(INCIDENTS));
    let mut lines = BTreeSet::new();
    for query in queries {
        lines.extend(node.sql(query)?.lines().map(str::to_owned));
    }
    for line in node.order(&["events", "-o", "json"])?.lines() {
        // Not its code, which may have been renamed.
        let event: Value = serde_json::from_str(line)?;
        let [at, severity, text] = ["at", "severity", "text"].map(|field| &event[field]);
        ensure!(at.is_u64() && text.is_string(), "{line}");
        lines.insert(format!("event|{at}|{severity}|{text}"));
    }
    Ok(lines)
}
