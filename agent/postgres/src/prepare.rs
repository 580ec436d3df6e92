//! Makes role, database, extensions and our schema, each when it is missing, and sets who may use
//! the schemas.
//!
//! Must not touch anything of the user's.

use super::client::error::SqlError;
use super::client::purpose::Purpose;
use super::client::session::{Session, column, scalar, sql};
use super::{OWN_SET, module, schema};
use crate::client::pool::Pool;
use crate::ddl::Ddl;
use pgaa_core::ids::{DataEpoch, NodeId};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uuid::Uuid;

/// The node that a database belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DatabaseIdentity {
    /// The node.
    pub node: NodeId,
    /// The epoch minted with the database.
    pub epoch: DataEpoch,
}

/// Creates and upgrades what the mesh needs in the database.
pub struct Setup {
    pub(crate) pool: Arc<Pool>,
    pub(crate) ddl: Arc<Ddl>,
}

impl Setup {
    /// Makes what is missing of role, database, extensions and schema, and claims the database
    /// for `node`. May be run at any time; a second run changes nothing.
    ///
    /// A database that another node has claimed is refused: it came with an image or a copied
    /// disk, and two nodes must not share an identity.
    pub async fn prepare(&self, node: NodeId) -> Result<DatabaseIdentity, SqlError> {
        self.refuse_other_versions().await?;
        self.prepare_cluster().await?;
        let session = self.pool.take(Purpose::Long).await?;
        session
            .execute_generated(&sql!("extension_ddl"), &[&"pglogical"])
            .await?;
        session.begin().await?;
        schema::upgrade_schema(&session).await?;
        self.ddl.correct_access(&session).await?;
        session.commit().await?;
        self.add_own_tables(&session).await?;
        self.pool.migrated.store(true, Ordering::Relaxed);
        let sql = sql!("claim");
        let row = session.row(&sql, &[&node.0]).await?;
        let (holder, epoch): (Uuid, Uuid) = (
            column(sql.name, &row, "node")?,
            column(sql.name, &row, "epoch")?,
        );
        session.rows(&sql!("server_adopt"), &[&false]).await?;
        self.pool.note_change();
        if holder != node.0 {
            return Err(SqlError::Unexpected {
                what: "claiming the database",
                found: format!(
                    "database {} belongs to node {holder}, and this agent is {node}: restore that \
                     node's state directory, or give this machine an empty data directory",
                    self.pool.database
                ),
            });
        }
        Ok(DatabaseIdentity {
            node,
            epoch: DataEpoch(epoch),
        })
    }

    /// Adds the tables of a new agent version on a node that is already a member.
    async fn add_own_tables(&self, session: &Session) -> Result<(), SqlError> {
        let own = [&self.pool.address.role, &self.pool.mesh_role];
        session
            .rows(&sql!("roles_keep"), &[&own.as_slice()])
            .await?;
        session
            .rows(&sql!("own_tables_into_set"), &[&OWN_SET])
            .await?;
        Ok(())
    }

    /// Roles and the database.
    async fn prepare_cluster(&self) -> Result<(), SqlError> {
        let inner = &self.pool;
        let session = Session::open(&inner.address, "postgres", Purpose::Long).await?;
        session
            .execute_generated(&sql!("role_ddl"), &[&inner.mesh_role])
            .await?;
        for role in inner.first_logins() {
            session
                .execute_generated(&sql!("owner_ddl"), &[role])
                .await?;
        }
        session
            .execute_generated(&sql!("database_ddl"), &[&inner.database, &inner.owner])
            .await?;
        Ok(())
    }
}

impl Setup {
    /// Fails if the server answers, and a newer agent has migrated the database or its module is too old.
    pub async fn refuse_other_versions(&self) -> Result<(), SqlError> {
        let checked =
            async { module::runs_previous(&self.pool.open(Purpose::Observe).await?).await };
        match checked.await {
            Err(error @ (SqlError::AgentTooOld { .. } | SqlError::ModuleTooOld { .. })) => {
                Err(error)
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The members whose servers last reported a module that is older than the previous release's.
    pub async fn outdated_servers(&self) -> Result<Vec<NodeId>, SqlError> {
        let (session, sql) = (
            self.pool.open(Purpose::Observe).await?,
            sql!("outdated_servers"),
        );
        let rows = session.rows(&sql, &[&module::PREVIOUS_VERSION]).await?;
        rows.iter()
            .map(|row| scalar(sql.name, row).map(NodeId))
            .collect()
    }
}
