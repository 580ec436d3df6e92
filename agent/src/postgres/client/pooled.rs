//! Runs one statement in a session of the pool.

use super::purpose::Purpose;
use super::session::{Params, Sql, SqlError};
use crate::postgres::Postgres;
use tokio_postgres::Row;

/// Each method is that of [`super::session::Session`]. The session returns to the pool unless the statement fails.
pub(in crate::postgres) struct Pooled<'a>(&'a Postgres, Purpose);

impl Postgres {
    pub(in crate::postgres) fn pooled(&self, purpose: Purpose) -> Pooled<'_> {
        Pooled(self, purpose)
    }
}

macro_rules! delegate {
    ($($method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {$(
        pub(in crate::postgres) async fn $method(self, $($name: $type),*) -> Result<$result, SqlError> {
            let session = self.0.take(self.1).await?;
            let result = session.$method($($name),*).await?;
            self.0.give_back(session);
            Ok(result)
        }
    )*};
}

impl Pooled<'_> {
    delegate! {
        rows(sql: &Sql, params: Params<'_>) -> Vec<Row>;
        row(sql: &Sql, params: Params<'_>) -> Row;
        maybe(sql: &Sql, params: Params<'_>) -> Option<Row>;
        written(sql: &Sql, params: Params<'_>) -> Vec<String>;
        script(what: &'static str, text: &str) -> ();
    }
}
