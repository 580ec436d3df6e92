//! Schema changes of other nodes, and what they leave to be done here.
//!
//! Event triggers and apply workers do the rest (`schema/functions/capture/`, `schema/functions/apply/`).

use crate::postgres::Postgres;
use crate::postgres::client::purpose::Purpose;
use crate::postgres::client::session::{Session, SqlError, column, sql};
use crate::postgres::rows::queries::{WHAT, queries_if_any};
use crate::postgres::rows::queue;
use pgaa_core::ids::NodeId;
use pgaa_core::rows::{NamedBy, Suspect};
use pgaa_core::verify::Key;
use std::collections::BTreeSet;

/// With more rows written meanwhile the table is compared as a whole.
const WRITTEN_MAX: i64 = 100_000;

/// A table that another node has changed.
struct Changed {
    table: String,
    oid: u32,
    since_us: i64,
    changed_us: i64,
    due: bool,
}

/// A schema change, for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastChange {
    /// When it was made.
    pub at: String,
    /// Where.
    pub node: NodeId,
    /// Its number among the changes of that node.
    pub number: i64,
    /// By which role.
    pub author: String,
    /// What.
    pub statement: String,
}

impl Postgres {
    /// The newest schema changes of all nodes.
    pub async fn newest_schema_changes(&self, limit: u32) -> Result<Vec<PastChange>, SqlError> {
        let sql = sql!("schema_log");
        let rows = self
            .pooled(Purpose::Long)
            .rows(&sql, &[&i64::from(limit)])
            .await?;
        let one = |row| {
            Ok(PastChange {
                at: column(sql.name, row, 0)?,
                node: NodeId(column(sql.name, row, 1)?),
                author: column(sql.name, row, 2)?,
                statement: column(sql.name, row, 3)?,
                number: column(sql.name, row, 4)?,
            })
        };
        rows.iter().map(one).collect()
    }

    /// What this database has that can't be replicated as well as the rest, each with what helps.
    pub async fn check_schema(&self) -> Result<Vec<(String, String)>, SqlError> {
        let session = self.take(Purpose::Long).await?;
        let sql = sql!("schema_check");
        let rows = session.rows(&sql, &[&self.inner.excluded_schemas]).await?;
        let one = |row| Ok((column(sql.name, row, 0)?, column(sql.name, row, 1)?));
        let mut found: Vec<_> = rows.iter().map(one).collect::<Result<_, SqlError>>()?;
        for code in self.untrusted_code(&session).await? {
            let help =
                "have a superuser own the function, or set security.trust_table_owners = true";
            found.push((
                format!("{code}: other nodes would run it as superuser, so none can join"),
                help.to_owned(),
            ));
        }
        self.give_back(session);
        Ok(found)
    }

    /// Tells the members which version of PostgreSQL and which extensions this node has, if that is news.
    pub async fn publish_server(
        &self,
        name: &str,
        members: &BTreeSet<NodeId>,
    ) -> Result<(), SqlError> {
        let session = self.take(Purpose::Look).await?;
        let members: Vec<_> = members.iter().map(|member| member.0).collect();
        session
            .rows(&sql!("server_publish"), &[&name, &members])
            .await?;
        self.give_back(session);
        Ok(())
    }

    /// Has a schema change of another node left rows that are to be sent or compared?
    pub async fn late_rows_wait(&self) -> Result<bool, SqlError> {
        let sql = sql!("late_rows_wait");
        let row = self.pooled(Purpose::Look).row(&sql, &[]).await?;
        column(sql.name, &row, 0)
    }

    /// Writes rows once more that a schema change of another node has made look older than they are.
    /// Returns how many there were.
    pub async fn send_late_rows(&self) -> Result<u64, SqlError> {
        let sql = sql!("late_rows_send");
        let row = self.pooled(Purpose::Long).maybe(&sql, &[]).await?;
        let sent = row
            .map(|row| column::<i64>(sql.name, &row, 0))
            .transpose()?;
        Ok(sent.unwrap_or(0).unsigned_abs())
    }

    /// The rows that schema changes of other nodes have taken away here, behind this number in `pgaa.repairs`: how
    /// many of which table, and the newest number.
    pub async fn rows_taken_away(&self, after: i64) -> Result<(Vec<(String, i64)>, i64), SqlError> {
        let session = self.take(Purpose::Long).await?;
        let sql = sql!("rows_taken_away");
        let (mut tables, mut newest) = (Vec::new(), after);
        for row in &session.rows(&sql, &[&after]).await? {
            tables.push((column(sql.name, row, 0)?, column(sql.name, row, 1)?));
            newest = newest.max(column(sql.name, row, 2)?);
        }
        self.give_back(session);
        Ok((tables, newest))
    }

    /// The rows that don't fit schema changes of other nodes, and wait for people: how many of which table.
    pub async fn rows_kept_aside(&self) -> Result<Vec<(String, i64)>, SqlError> {
        let sql = sql!("rows_kept_aside");
        let rows = self.pooled(Purpose::Look).rows(&sql, &[]).await?;
        let one = |row| Ok((column(sql.name, row, 0)?, column(sql.name, row, 1)?));
        rows.iter().map(one).collect()
    }

    /// Queues rows for comparison that this node wrote to a table while another node changed it: on some
    /// nodes they arrive after the change. Returns whether a table is still to come, because it may be
    /// changed once more.
    pub async fn name_rows_of_changed_tables(&self) -> Result<bool, SqlError> {
        let session = self.take(Purpose::CompareWhole).await?;
        let changed = changed(&session).await?;
        for one in changed.iter().filter(|one| one.due) {
            let suspects = written(&session, one).await?;
            session.begin().await?;
            queue::name(&session, &suspects).await?;
            let values: crate::postgres::client::session::Params<'_> = &[&one.oid, &one.changed_us];
            session.rows(&sql!("changed_table_done"), values).await?;
            session.commit().await?;
        }
        self.give_back(session);
        Ok(changed.iter().any(|one| !one.due))
    }
}

async fn changed(session: &Session) -> Result<Vec<Changed>, SqlError> {
    let sql = sql!("changed_tables");
    let rows = session.rows(&sql, &[]).await?;
    let one = |row| {
        Ok(Changed {
            table: column(sql.name, row, 0)?,
            oid: column(sql.name, row, 1)?,
            since_us: column(sql.name, row, 2)?,
            changed_us: column(sql.name, row, 3)?,
            due: column(sql.name, row, 4)?,
        })
    };
    rows.iter().map(one).collect()
}

/// The rows that this node has written since the author of the change last knew its rows.
async fn written(session: &Session, changed: &Changed) -> Result<Vec<Suspect>, SqlError> {
    // Dropped since, or without a key.
    let Some(queries) = queries_if_any(session, &changed.table).await? else {
        return Ok(vec![Suspect::whole(&changed.table, NamedBy::Schema)]);
    };
    if changed.since_us == 0 {
        return Ok(vec![Suspect::whole(&changed.table, NamedBy::Schema)]);
    }
    let asked = vec![changed.since_us.to_string(), (WRITTEN_MAX + 1).to_string()];
    let rows = session.rows_by(WHAT, &queries.written, &[&asked]).await?;
    if i64::try_from(rows.len()).is_ok_and(|count| count > WRITTEN_MAX) {
        return Ok(vec![Suspect::whole(&changed.table, NamedBy::Schema)]);
    }
    let one = |row| {
        Ok(Suspect {
            moved_to: None,
            table: changed.table.clone(),
            key: column::<Key>(WHAT, row, 0)?,
            cut: false,
            by: NamedBy::Schema,
            deleted_us: None,
            skipped_us: None,
        })
    };
    rows.iter().map(one).collect()
}
