//! Reads the state of the row locks that hold across nodes.

use super::Replication;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{scalar, sql};
use pgaa_core::replication::locks::LocksReport;
use serde::Deserialize;
use std::collections::BTreeMap;
use tokio_postgres::types::Json;

#[derive(Deserialize)]
struct ReportWithNames {
    /// The nodes' names, by the hexadecimal IDs that the module uses for them.
    names: BTreeMap<String, String>,
    #[serde(flatten)]
    report: LocksReport,
}

impl Replication {
    /// `None` while the server runs no lock worker.
    pub async fn lock_report(&self) -> Result<Option<LocksReport>, SqlError> {
        let sql = sql!("lock_report");
        let row = self.pool.pooled(Purpose::Observe).row(&sql, &[]).await?;
        let reading: Option<Json<ReportWithNames>> = scalar(sql.name, &row)?;
        Ok(reading.map(|Json(it)| it.report.with_names(&it.names)))
    }
}
