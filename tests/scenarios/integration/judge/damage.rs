//! The last fault of a seed: rows vanish from one node's disk. A repair has to bring back all of them.

use super::tables::{ROW_JSON, Table};
use super::trial::{Trial, poll};
use crate::RECOVERY_MAX;
use anyhow::{Result, ensure};
use rand::RngExt;

/// The nodes must be equal and quiet.
pub fn lose_and_repair(trial: &mut Trial) -> Result<()> {
    let size = trial.size();
    let [victim, checker, forgetful] =
        [size, size, size * 2].map(|limit| trial.random.random_range(0..limit));
    let names = Table::ALL.map(|table| trial.tables.name(table));
    let read = names
        .each_ref()
        .map(|name| format!("select {ROW_JSON}::text from {name} as t"))
        .join(" union all ")
        + " order by 1";
    let expected = trial.query(checker, &read)?;
    if forgetful < size {
        trial.note(forgetful, "forgets its deletes");
        trial
            .node(forgetful)
            .sql("update pgaa.deletes_known set since = now()")?;
    }
    trial.note(victim, "loses rows from its disk");
    let deletes = names.each_ref().map(|name| {
        format!("delete from {name} where ctid in (select ctid from {name} order by id limit 5)")
    });
    trial.node(victim).sql_unsent(&deletes.join(";"))?;
    ensure!(trial.query(victim, &read)?.len() < expected.len());
    let arguments: Vec<&str> = ["verify", "--repair"]
        .into_iter()
        .chain(names.iter().map(String::as_str))
        .collect();
    let output = trial.node(checker).ask_within(120, &arguments)?;
    poll(RECOVERY_MAX, || {
        for node in trial.running() {
            let rows = trial.query(node, &read)?;
            ensure!(
                rows == expected,
                "node {node} has {} of {} rows after {output:?}",
                rows.len(),
                expected.len()
            );
        }
        Ok(())
    })
}
