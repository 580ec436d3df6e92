//! The pool of sessions.

use super::play;
use anyhow::{Result, ensure};

const SESSIONS: &str = "select pid, state from pg_stat_activity where application_name like 'pgaa%' and datname <> 'postgres'";

#[test]
fn a_session_is_reused_unless_it_is_left_in_a_transaction() -> Result<()> {
    play(1, async |mesh| {
        mesh.prepare().await?;
        let (server, tables) = (mesh.server(0), &mesh.postgres(0).tables);
        // The session that has installed the functions is not kept, so the next call opens one.
        let prepared_at = server.sql("postgres", "select now()")?;
        let newer = format!("{SESSIONS} and backend_start > '{prepared_at}' order by pid");
        let sessions = || server.sql("postgres", &newer);
        tables.adopt_tables(&[]).await?;
        let idle = sessions()?;
        tables.adopt_tables(&[]).await?;
        ensure!(idle.ends_with("|idle") && sessions()? == idle, "{idle}");

        // All its statements succeed, but it returns before the commit.
        ensure!(tables.add_table("public.missing", false).await.is_err());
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
