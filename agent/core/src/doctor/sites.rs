//! Checks what the loss of each site would cost with the present layout.

use super::{Check, CheckLine};
use crate::failover::durability::DurabilityPolicy;
use crate::finding::Health;
use crate::quorum::is_majority;
use crate::status::{MemberReport, StatusReport};
use std::collections::BTreeSet;

/// One line for each site that has a server.
pub(super) fn check_sites(report: &StatusReport, durability: &DurabilityPolicy) -> Vec<CheckLine> {
    let mut check = Check::new("sites");
    let sites: BTreeSet<&str> = report
        .members
        .iter()
        .map(|member| member.site.as_str())
        .collect();
    if sites.len() < 2 {
        return check.or_ok("all servers are in one site, or node.site isn't set: its loss would leave only backups");
    }
    let voters = report.members.len() + report.witnesses.len();
    for site in sites {
        let there = |nodes: &[MemberReport]| nodes.iter().filter(|node| node.site == site).count();
        let servers = there(&report.members);
        let left = voters - servers - there(&report.witnesses);
        let name = if site.is_empty() {
            "the nodes without a site"
        } else {
            site
        };
        let keeps_commits = durability.sites > 1 || usize::from(durability.copies) > servers;
        let commits = match keeps_commits {
            true if durability.strict || durability.trusts_witness => {
                "no commit that has returned is lost"
            }
            true => "commits are lost only if the site was cut off for durability.wait_s before",
            false => "its last commits may be lost, unless durability.sites = 2",
        };
        if is_majority(left, voters) {
            check.add(
                Health::Ok,
                format!("without {name}, {left} of {voters} votes remain, and {commits}"),
                "",
            )
        } else {
            check.warn(
                format!("without {name}, {left} of {voters} votes remain: no home, schema change, join or removal; {commits}"),
                "add a witness in a third site (node.role = \"witness\"), and keep as many servers in each of the two",
            )
        }
    }
    check.problems
}
