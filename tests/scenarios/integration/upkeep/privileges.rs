//! The predefined roles for all data don't open pgaa's own tables and sequences.

use crate::ASSEMBLY_MAX;
use anyhow::Result;
use pgaa_harness::scenario::play;

#[test]
fn only_a_grant_opens_a_table_of_ours() -> Result<()> {
    play(1, |cluster| {
        let [node] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        node.sql("grant pg_read_all_data, pg_write_all_data to app; alter role app bypassrls; create table public.other (id serial)")?;
        node.application_sql("insert into other default values; select nextval('other_id_seq'); create view peek as table pgaa.incident")?;
        for statement in [
            "table pgaa.conflict_history",
            "copy pgaa.undo_log to stdout",
            "table peek",
            "delete from pgaa.role",
            "update pglogical.subscription set sub_enabled = false",
            "insert into pgaa.late_outcome values (1, true)",
            "select setval('pgaa.schema_lease_term', 7)",
            "select nextval('pgaa.schema_commits_announced')",
        ] {
            node.refuses(statement, "don't apply to the schemas")?;
        }
        node.sql_here("grant select on pgaa.conflict_history to app")?;
        node.application_sql("table pgaa.conflict_history; select pgaa.current_position()")?;
        node.refuses("delete from pgaa.conflict_history", "permission denied")
    })
}
