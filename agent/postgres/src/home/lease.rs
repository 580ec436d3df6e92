//! The calls of the server module's leases, on the local server and on a home's.

use super::{Home, HomeConnection, to_millis};
use crate::client::error::SqlError;
use crate::client::purpose::Purpose;
use crate::client::session::{Sql, scalar, sql};
use crate::instance::writes::role_parameters;
use crate::source::SourceError;
use pgaa_base::config::{WriteMode, WriteSettings};
use pgaa_core::failover::home::HomeKey;
use pgaa_core::failover::home_lease::{Electorate, Phase, Renewal, ServerLease, SiteId};
use pgaa_core::ids::NodeId;
use std::time::Duration;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

/// No phase: `pgaa.enter_home_phase` only reads.
const READ: i64 = 9;

/// The number by which the server knows a home.
pub(super) fn number_of(key: &HomeKey) -> i64 {
    key.site().map_or(0, |it| SiteId::of(it).0.cast_signed())
}

fn phase_from_sql(number: i64) -> Phase {
    let live = [Phase::Prepared, Phase::Open, Phase::Draining];
    let found = live.into_iter().find(|phase| *phase as i64 == number);
    found.unwrap_or(Phase::Closed)
}

impl Home {
    pub(super) async fn call_for<T: for<'a> tokio_postgres::types::FromSql<'a>>(
        &self,
        sql: &Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<T, SqlError> {
        let session = self.pool.pooled(Purpose::Lease);
        scalar(sql.name, &session.row(sql, parameters).await?)
    }

    async fn call_for_lease(
        &self,
        sql: &Sql,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<ServerLease, SqlError> {
        let numbers: Option<Vec<i64>> = self.call_for(sql, parameters).await?;
        match numbers.as_deref() {
            Some(&[term, number, majority]) => Ok(ServerLease {
                term: term.cast_unsigned(),
                phase: phase_from_sql(number),
                has_majority: majority != 0,
            }),
            _ => Err(SqlError::Unexpected {
                what: sql.name,
                found: "the server has not loaded this agent's module: pgaa-agent node restart"
                    .to_owned(),
            }),
        }
    }

    /// Has the server loaded the module and the settings with which it refuses writes, of all roles or of some?
    pub async fn enforces_home(&self, for_all_roles: bool) -> Result<bool, SqlError> {
        self.call_for(&sql!("enforced"), &[&for_all_roles]).await
    }

    /// Has the server loaded the module and the settings with which it enforces the home `key` of `writes`? The roles of another home may
    /// still be changing.
    pub async fn enforces(&self, key: &HomeKey, writes: &WriteSettings) -> Result<bool, SqlError> {
        if *key == HomeKey::Mesh {
            return self.enforces_home(writes.mode == WriteMode::Home).await;
        }
        let any = None::<&str>;
        self.call_for(&sql!("enforced_sites"), &[&any, &any]).await
    }

    /// Has the server loaded the module and the settings with which it enforces all homes of `writes`?
    pub async fn enforces_all(&self, writes: &WriteSettings) -> Result<bool, SqlError> {
        if !writes.has_site_lease() {
            return self.enforces(&HomeKey::Mesh, writes).await;
        }
        let [of_mesh, of_sites] = role_parameters(writes);
        self.call_for(&sql!("enforced_sites"), &[&of_sites, &of_mesh])
            .await
    }

    /// Gives the server the other `voters`, the `local` voters that are in its site, and the `name` of the home for its error messages.
    /// Returns the server's lease.
    pub async fn describe_home(
        &self,
        key: &HomeKey,
        [voters, local]: [&[NodeId]; 2],
        name: &str,
    ) -> Result<ServerLease, SqlError> {
        let [voters, local]: [Vec<Uuid>; 2] =
            [voters, local].map(|it| it.iter().map(|it| it.0).collect());
        self.call_for_lease(
            &sql!("describe"),
            &[&voters, &name, &number_of(key), &local],
        )
        .await
    }

    /// The server's lease, after it has entered a phase of a term for a time, if `step` names these.
    pub async fn home_lease(
        &self,
        key: &HomeKey,
        step: Option<(u64, Phase, Duration)>,
        electorate: Electorate,
    ) -> Result<ServerLease, SqlError> {
        let (term, number, length) = step.map_or((0, READ, 0), |(term, phase, length)| {
            (term.cast_signed(), phase as i64, to_millis(length))
        });
        let (home, is_of_site) = (number_of(key), electorate != Electorate::Mesh);
        self.call_for_lease(
            &sql!("enter_phase"),
            &[&term, &number, &length, &home, &is_of_site],
        )
        .await
    }
}

impl HomeConnection {
    /// Grants `length` from the previous call on this connection.
    pub async fn renew(
        &mut self,
        (key, term): (&HomeKey, u64),
        voter: NodeId,
        length: Duration,
    ) -> Result<Renewal, SourceError> {
        let arguments = format!("{term}, '{}', {}", voter.0, to_millis(length));
        let query = match key {
            HomeKey::Mesh => format!("SELECT pgaa.renew_home({arguments})"),
            HomeKey::Site(_) => format!(
                "SELECT pgaa.renew_site_home({arguments}, '{}')",
                number_of(key)
            ),
        };
        let found = self.value(&query).await?;
        let numbers = found.trim_matches(['{', '}']).split(',').map(str::parse);
        match numbers.collect::<Result<Vec<i64>, _>>().as_deref() {
            Ok(&[number, majority, granted]) => Ok(Renewal {
                phase: phase_from_sql(number),
                has_majority: majority != 0,
                granted: granted != 0,
                counts: granted == 1,
            }),
            _ => Err(SourceError::Unexpected {
                who: "the home's server",
                found,
            }),
        }
    }
}
