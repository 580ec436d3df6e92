//! The rights of ordinary roles: in pglogical's schema and in ours nothing but what a DROP needs; in their own tables
//! nothing that other nodes would run as superuser.
//!
//! Must not touch the privileges of anything else.

use super::Ddl;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Session, sql};
use std::sync::atomic::Ordering;

impl Ddl {
    /// The statements that would correct what ordinary roles may do; none when it is right.
    pub(crate) async fn wrong_access(&self, session: &Session) -> Result<Vec<String>, SqlError> {
        session
            .generate_statements(&sql!("access_ddl"), &[&self.pool.trust_table_owners])
            .await
    }

    /// Corrects it. Must run in a transaction: USAGE on pglogical's schema must never be there while everybody
    /// may execute its functions.
    pub(crate) async fn correct_access(&self, session: &Session) -> Result<(), SqlError> {
        let unfired = sql!(shared "event_triggers_off");
        session.script(unfired.name, unfired.text).await?;
        session
            .execute_generated(&sql!("access_ddl"), &[&self.pool.trust_table_owners])
            .await?;
        Ok(())
    }

    /// Ends the judgement of what ordinary roles define: this node has left the mesh.
    pub async fn drop_code_guard(&self) -> Result<(), SqlError> {
        let session = self.pool.take(Purpose::Change).await?;
        session
            .execute_generated(&sql!("code_guard_drop_ddl"), &[])
            .await?;
        Ok(())
    }

    /// Has the server loaded the module, which runs users' functions as their table's owner?
    pub async fn confines_code(&self) -> Result<bool, SqlError> {
        crate::module::is_loaded(&*self.pool.take(Purpose::Observe).await?).await
    }

    /// Lists ordinary roles' code that other nodes run as superuser; empty if the owners of tables are trusted. Refused
    /// since the agent is here, but not undone.
    pub(crate) async fn untrusted_code(&self, session: &Session) -> Result<Vec<String>, SqlError> {
        // An agent that has just been updated finds the functions missing that tell.
        let can_tell = self.pool.migrated.load(Ordering::Relaxed);
        if self.pool.trust_table_owners || !can_tell {
            return Ok(Vec::new());
        }
        let excluded = &self.pool.excluded_schemas;
        session
            .generate_statements(&sql!("untrusted_code"), &[excluded])
            .await
    }
}
