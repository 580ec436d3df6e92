//! Checks the roles that `[writes]` names against the database's role memberships and privileges.

use super::Home;
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{column, scalar, sql};
use crate::instance::writes::role_parameters;
use pgaa_base::config::WriteSettings;
use pgaa_core::doctor::HomeFacts;
use pgaa_core::failover::home_lease::SiteId;

impl Home {
    /// The roles that belong to several homes through their memberships, each with the settings that name those homes.
    pub async fn shared_roles(
        &self,
        writes: &WriteSettings,
    ) -> Result<Vec<(String, String)>, SqlError> {
        let (sql, [of_mesh, of_sites]) = (sql!("shared_roles"), role_parameters(writes));
        let session = self.pool.pooled(Purpose::Change);
        let rows = session.rows(&sql, &[&of_mesh, &of_sites]).await?;
        let read = |row| {
            Ok((
                column(sql.name, row, "role")?,
                column(sql.name, row, "settings")?,
            ))
        };
        rows.iter().map(read).collect()
    }

    /// The listed names for which no role exists, each with its setting.
    pub async fn missing_roles(&self, writes: &WriteSettings) -> Result<Vec<String>, SqlError> {
        let (sql, [of_mesh, of_sites]) = (sql!("missing_roles"), role_parameters(writes));
        let session = self.pool.pooled(Purpose::Change);
        scalar(sql.name, &session.row(&sql, &[&of_mesh, &of_sites]).await?)
    }

    /// For `doctor`. `tables_with_lock_requests` has one JSON array for each server.
    pub async fn check_roles(
        &self,
        writes: &WriteSettings,
        tables_with_lock_requests: &[String],
    ) -> Result<HomeFacts, SqlError> {
        if !writes.has_site_lease() {
            return Ok(HomeFacts::default());
        }
        let lists = writes.site_roles.iter();
        let pairs = lists.flat_map(|(site, roles)| roles.iter().map(move |role| (site, role)));
        let (sites, roles): (Vec<_>, Vec<_>) = pairs.unzip();
        let homes: Vec<_> = sites
            .iter()
            .map(|it| SiteId::of(it).0.to_string())
            .collect();
        let shared = sql!("shared_tables");
        let tables = self
            .pool
            .pooled(Purpose::Long)
            .rows(
                &shared,
                &[
                    &sites,
                    &homes,
                    &roles,
                    &self.pool.excluded_schemas,
                    &tables_with_lock_requests,
                ],
            )
            .await?;
        Ok(HomeFacts {
            shared_roles: self.shared_roles(writes).await?,
            shared_tables: tables
                .iter()
                .map(|row| scalar(shared.name, row))
                .collect::<Result<_, _>>()?,
        })
    }
}
