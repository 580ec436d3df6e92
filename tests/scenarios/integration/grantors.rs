//! A role that has granted a membership on one node can revoke it on any other. Since PostgreSQL 16 only the grantor can.

use crate::ASSEMBLY_MAX;
use crate::last_write::await_rows;
use anyhow::Result;
use pgaa_harness::scenario::play;

const MEMBERS: &str = "(select member::regrole, admin_option from pg_auth_members
    where roleid = to_regrole('staff') and member <> 'app'::regrole)";

#[test]
fn a_role_revokes_on_one_node_what_it_has_granted_on_another() -> Result<()> {
    play(2, |cluster| {
        let all @ [a, b] = cluster.each()?;
        cluster.await_assembly(ASSEMBLY_MAX)?;
        a.sql("alter role app createrole")?;
        let all_have = |members| await_rows(cluster, &all, &[(MEMBERS, members)]);
        a.application_sql(
            "create role staff; create role clerk; create role intern;
             grant staff to clerk with admin option; grant staff to intern",
        )?;
        all_have("(clerk,t) (intern,f)")?;
        b.application_sql("revoke staff from intern; revoke admin option for staff from clerk")?;
        all_have("(clerk,f)")?;
        b.application_sql("grant staff to intern")?;
        all_have("(clerk,f) (intern,f)")?;
        a.application_sql("revoke staff from clerk, intern")?;
        all_have("")
    })
}
