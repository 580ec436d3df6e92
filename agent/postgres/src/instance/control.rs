//! Commands to the running server as a whole.

use super::audit::{self, Audit, FileRow, SettingRow};
use super::required::RequiredSettings;
use crate::client::error::SqlError;
use crate::client::pinned;
use crate::client::pool::Pool;
use crate::client::purpose::Purpose;
use crate::client::session::{self, Session, column, scalar, sql};
use pgaa_base::config::Parameters;
use pgaa_base::login_rule::{LoginChannel, LoginMethod, LoginRule};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::Row;

/// The running server, and the sessions in it.
pub struct Instance {
    pub(crate) pool: Arc<Pool>,
}

impl Instance {
    /// Lets the server read its configuration files again.
    pub async fn reload_conf(&self) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Change)
            .row(&sql!("reload"), &[])
            .await?;
        self.pool.note_change();
        Ok(())
    }

    /// The values with which the server runs, as its files would have to set them.
    /// Also the names of the parameters that only a restart changes, including those of its libraries.
    pub async fn working_parameters(&self) -> Result<(Parameters, BTreeSet<String>), SqlError> {
        let (settings, files) = self.settings().await?;
        let fixed = settings.iter().filter(|it| it.context == "postmaster");
        Ok((
            audit::working_parameters(&settings, &files),
            fixed.map(|it| it.name.to_ascii_lowercase()).collect(),
        ))
    }

    /// Why a session can't begin with these parameters. `None` also if the server is down.
    pub async fn login_objection(&self, parameters: &Parameters) -> Option<String> {
        let (settings, _) = self.settings().await.ok()?;
        let settable = settings
            .iter()
            .filter(|it| !["internal", "postmaster", "sighup"].contains(&it.context.as_str()));
        let options: Vec<(&str, &str)> = settable
            .filter_map(|it| {
                Some((
                    it.name.as_str(),
                    parameters.get(&it.name.to_ascii_lowercase())?.as_str(),
                ))
            })
            .collect();
        let opened = Session::open_with(
            &self.pool.address,
            &self.pool.database,
            Purpose::Observe,
            pinned::connection_options(&options),
        )
        .await;
        let Err(SqlError::Rejected {
            sqlstate, message, ..
        }) = opened
        else {
            return None;
        };
        // The server is full, is stopping, or has no such database yet.
        (!["53300", "57P03", "3D000"].contains(&sqlstate.as_str())).then_some(message)
    }

    /// A server whose connections are all in use still answers in a pooled session.
    async fn settings(&self) -> Result<(Vec<SettingRow>, Vec<FileRow>), SqlError> {
        if let Ok(session) = self.any_session().await {
            return setting_rows(&session).await;
        }
        let session = self.pool.take(Purpose::Observe).await?;
        let rows = setting_rows(&session).await?;
        Ok(rows)
    }

    /// Compares the server with what is needed, now.
    pub async fn audit(&self, needed: &RequiredSettings) -> Result<Audit, SqlError> {
        let (settings, files) = self.settings().await?;
        Ok(audit::audit_settings(&settings, &files, needed))
    }

    /// The lines of pg_hba.conf with which the server would not start. Until a reload, TLS may still be off.
    pub async fn access_errors(&self) -> Result<Vec<String>, SqlError> {
        let mut errors = self
            .any_session()
            .await?
            .generate_statements(&sql!(shared "hba_errors"), &[])
            .await?;
        errors.retain(|error| !error.ends_with("SSL is disabled"));
        Ok(errors)
    }

    /// The mesh's database may not exist yet.
    async fn any_session(&self) -> Result<Session, SqlError> {
        Session::open(&self.pool.address, "postgres", Purpose::Observe).await
    }

    /// Keeps the settings that a restored mesh inherits in the database, and so in its backups.
    pub async fn store_mesh_config(&self, json: &str) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Change)
            .rows(&sql!("mesh_config_store"), &[&json])
            .await
            .map(drop)
    }

    /// Reads the mesh's settings from a restored database.
    pub async fn stored_mesh_config(&self) -> Result<Option<String>, SqlError> {
        let sql = sql!("mesh_config");
        scalar(
            sql.name,
            &self.pool.pooled(Purpose::Observe).row(&sql, &[]).await?,
        )
    }

    /// The ordinary roles that log in with a password, each with its hash.
    pub async fn logins(&self) -> Result<Vec<(String, String)>, SqlError> {
        let sql = sql!("logins");
        let rows = self.pool.pooled(Purpose::Observe).rows(&sql, &[]).await?;
        let login = |row: &Row| {
            Ok((
                column(sql.name, row, "name")?,
                column(sql.name, row, "hash")?,
            ))
        };
        rows.iter().map(login).collect()
    }

    /// The rules that decide a login over TCP, in their order.
    pub async fn login_rules(&self) -> Result<Vec<LoginRule>, SqlError> {
        let sql = sql!("login_rules");
        let rows = self.pool.pooled(Purpose::Observe).rows(&sql, &[]).await?;
        let rule = |row: &Row| {
            let network: String = column(sql.name, row, "network")?;
            Ok(LoginRule {
                channel: LoginChannel {
                    has_tls: column(sql.name, row, "has_tls")?,
                    is_replication: column(sql.name, row, "is_replication")?,
                },
                database: column(sql.name, row, "database")?,
                role: column(sql.name, row, "role")?,
                network: network.parse().map_err(|_| SqlError::Unexpected {
                    what: sql.name,
                    found: network,
                })?,
                method: LoginMethod::from(column::<String>(sql.name, row, "method")?),
            })
        };
        rows.iter().map(rule).collect()
    }

    /// Terminates the session of a transaction, if that is still open.
    pub async fn end_transaction(&self, xid: u32) -> Result<(), SqlError> {
        self.pool
            .pooled(Purpose::Long)
            .rows(&sql!("transaction_end"), &[&xid])
            .await
            .map(drop)
    }

    /// Writes a checkpoint.
    pub async fn checkpoint(&self) -> Result<(), SqlError> {
        let sql = sql!("checkpoint");
        self.pool
            .pooled(Purpose::Long)
            .script(sql.name, sql.text)
            .await?;
        Ok(())
    }

    /// Ends the sessions of other members that are older than this. Returns how many were ended.
    pub async fn end_mesh_sessions(&self, older_than: Duration) -> Result<u64, SqlError> {
        let sql = sql!("mesh_sessions_end");
        let seconds = older_than.as_secs_f64();
        let role = &self.pool.mesh_role;
        let row = self
            .pool
            .pooled(Purpose::Change)
            .row(&sql, &[role, &seconds])
            .await?;
        let ended: i64 = session::scalar(sql.name, &row)?;
        Ok(ended.unsigned_abs())
    }

    /// Ends the sessions that applications have in the mesh's database; superusers and the mesh
    /// itself stay. Returns how many were ended.
    pub async fn end_application_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(false).await
    }

    /// Ends the applications' sessions that are not in a transaction. Returns how many there were.
    pub async fn end_idle_sessions(&self) -> Result<u64, SqlError> {
        self.end_sessions(true).await
    }

    /// Does one of these roles, or any application, have a session that is younger than this?
    pub async fn has_young_sessions(
        &self,
        age_max: Duration,
        roles: Option<&[String]>,
    ) -> Result<bool, SqlError> {
        let sql = sql!("sessions_young");
        let row = self
            .pool
            .pooled(Purpose::Observe)
            .row(
                &sql,
                &[&self.pool.mesh_role, &age_max.as_secs_f64(), &roles],
            )
            .await?;
        scalar(sql.name, &row)
    }

    async fn end_sessions(&self, only_idle: bool) -> Result<u64, SqlError> {
        let sql = sql!("sessions_end");
        let row = self
            .pool
            .pooled(Purpose::Change)
            .row(&sql, &[&self.pool.mesh_role, &only_idle])
            .await?;
        let ended: i64 = session::column(sql.name, &row, "sessions")?;
        Ok(ended.unsigned_abs())
    }
}

/// `pg_settings` and `pg_file_settings`. The files come first: reading them marks what waits for a restart, also before a reload.
pub(crate) async fn setting_rows(
    session: &Session,
) -> Result<(Vec<SettingRow>, Vec<FileRow>), SqlError> {
    let (settings, files) = (sql!("settings"), sql!("file_settings"));
    let lines = session.rows(&files, &[]).await?;
    let rows = session.rows(&settings, &[]).await?;
    Ok((
        rows.iter()
            .map(|row| setting_row(settings.name, row))
            .collect::<Result<_, _>>()?,
        lines
            .iter()
            .map(|row| file_line(files.name, row))
            .collect::<Result<_, _>>()?,
    ))
}

fn setting_row(what: &'static str, row: &Row) -> Result<SettingRow, SqlError> {
    Ok(SettingRow {
        name: column(what, row, "name")?,
        setting: column(what, row, "setting")?,
        unit: column(what, row, "unit")?,
        context: column(what, row, "context")?,
        source: column(what, row, "source")?,
        sourcefile: column(what, row, "sourcefile")?,
        sourceline: column(what, row, "sourceline")?,
        pending_restart: column(what, row, "pending_restart")?,
    })
}

fn file_line(what: &'static str, row: &Row) -> Result<FileRow, SqlError> {
    Ok(FileRow {
        sourcefile: column(what, row, "sourcefile")?,
        sourceline: column(what, row, "sourceline")?,
        name: column(what, row, "name")?,
        setting: column(what, row, "setting")?,
        error: column(what, row, "error")?,
    })
}
