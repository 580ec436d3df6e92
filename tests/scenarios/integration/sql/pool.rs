//! The pool of sessions.

use super::play;
use anyhow::{Result, ensure};

const SESSIONS: &str = "select pid, state from pg_stat_activity where application_name like 'pgaa%' and datname <> 'postgres' order by pid";

#[test]
fn a_session_is_reused_unless_it_is_left_in_a_transaction() -> Result<()> {
    play(1, async |mesh| {
        mesh.prepare().await?;
        let (server, tables) = (mesh.server(0), &mesh.postgres(0).tables);
        let sessions = || server.sql("postgres", SESSIONS);
        let idle = sessions()?;
        tables.adopt_tables(&[]).await?;
        ensure!(idle.ends_with("|idle") && sessions()? == idle, "{idle}");

        // All its statements succeed, but it returns before the commit.
        ensure!(tables.remove_table("public.missing").await.is_err());
        tables.adopt_tables(&[]).await?;
        for _ in 0..300 {
            let now = sessions()?;
            if now != idle && !now.contains("in transaction") {
                return Ok(());
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        anyhow::bail!("the session was kept: {}", sessions()?)
    })
}
