//! Gives existing tables the module's trigger. New tables get it from `pgaa.replicate_tables()`.

use crate::postgres::Postgres;
use crate::postgres::purpose::Purpose;
use crate::postgres::session::{SqlError, column, sql};

impl Postgres {
    /// Creates or enables the trigger where that is needed, one transaction for each table. A table that stays locked
    /// is left for the next call.
    pub async fn protect_tables(&self) -> Result<(), SqlError> {
        let session = self.take(Purpose::Look).await?;
        let sql = sql!("tables_unprotected");
        let rows = session.rows(&sql, &[]).await?;
        self.give_back(session);
        for row in &rows {
            let table: u32 = column(sql.name, row, 0)?;
            let session = self.take(Purpose::Long).await?;
            session.rows(&sql!("table_protect"), &[&table]).await?;
            self.give_back(session);
        }
        Ok(())
    }
}
