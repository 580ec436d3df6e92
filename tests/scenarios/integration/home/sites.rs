//! `durability.sites`

use super::play_with;
use crate::RECOVERY_MAX;
use anyhow::{Result, ensure};
use pgaa_harness::sites::across;

/// With `copies = 2` alone, the neighbour would confirm long before the row has crossed the line.
#[test]
fn a_commit_returns_when_another_site_has_it() -> Result<()> {
    across(&[0, 0, 1, 0], || {
        play_with(
            "[durability]\nsites = 2\nconfirm = \"applied\"\n",
            |cluster, members, _| {
                let (here, there) = (members[0], members[2]);
                here.application_sql("create table note (id int primary key)")?;
                cluster.eventually(RECOVERY_MAX, "the other site counts", |_| {
                    ensure!(
                        here.status()?
                            .findings
                            .iter()
                            .all(|it| it.code != "copies_missing")
                    );
                    Ok(())
                })?;
                for id in 1..=10 {
                    here.application_sql(&format!("insert into note values ({id})"))?;
                    let found = there.sql("select count(*) from note")?;
                    ensure!(found == id.to_string(), "{found} of {id} rows have arrived");
                }
                let doctor = String::from_utf8(here.ask(&["doctor"])?.stdout)?;
                ensure!(
                    doctor.contains("without site0, 1 of 3 votes remain: no home"),
                    "{doctor}"
                );
                cluster.net.isolate(there.name())?;
                here.application_sql("insert into note values (11)")?;
                cluster
                    .eventually(RECOVERY_MAX, "status says so", |_| {
                        here.tells("copies_missing", "site")
                    })
                    .map(drop)
            },
        )
    })
}
