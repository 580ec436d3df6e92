//! The context of each layer's tasks: the common [`AgentState`], and only the subjects and the handles of the server
//! that they use.
//!
//! A context dereferences to the common state, so a function that needs no subject takes `&AgentState`. A layer that
//! calls into another one has that layer's context, in a field `for_<layer>`.

use super::agent::AgentState;
use super::backups::Backups;
use super::conflicts::ConflictState;
use super::failover::FailoverState;
use super::formation::Formation;
use super::health::HealthState;
use super::home_lease::HomeLeaseState;
use super::join::JoinState;
use super::join_lease::JoinLease;
use super::member_votes::MemberVotes;
use super::rows::RowState;
use super::schema::SchemaState;
use super::skew::ClockState;
use super::trust::TrustState;
use pgaa_core::founding::Hello;
use pgaa_core::ids::NodeId;
use pgaa_postgres::{self as postgres, Postgres};
use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;

/// Some of the handles of [`Postgres`].
macro_rules! handles {
    ($(#[$doc:meta])* $name:ident { $($field:ident: $handle:ident),* $(,)? }) => {
        $(#[$doc])*
        pub struct $name {
            $(pub $field: Arc<postgres::$handle>,)*
        }

        impl From<&Postgres> for $name {
            fn from(all: &Postgres) -> $name {
                $name { $($field: Arc::clone(&all.$field),)* }
            }
        }
    };
}

/// A context's `postgres` hides the common one.
macro_rules! context {
    ($(#[$doc:meta])* $name:ident { $($field:ident: $subject:ty),* $(,)? } $($handles:ident $list:tt)?) => {
        $(handles!($handles $list);)?

        $(#[$doc])*
        pub struct $name {
            pub agent: Arc<AgentState>,
            $(pub postgres: $handles,)?
            $(pub $field: Arc<$subject>,)*
        }

        impl Deref for $name {
            type Target = AgentState;

            fn deref(&self) -> &AgentState {
                &self.agent
            }
        }
    };
}

handles!(
    /// The handles that every layer may use: heartbeats, connection strings and the server's settings.
    CommonHandles {
        instance: Instance,
        observer: Observer,
        replication: Replication
    }
);

context!(ClockContext { skew: ClockState });

context!(ClusterContext {
    trust: TrustState,
    formation: Formation,
    member_votes: MemberVotes,
    join_lease: JoinLease,
});

context!(
    FailoverContext { failover: FailoverState, home_lease: HomeLeaseState }
    FailoverHandles { copier: Copier, home: Home, instance: Instance, replication: Replication }
);

context!(ConfigContext {
    for_cluster: ClusterContext,
    for_failover: FailoverContext
});

context!(
    BackupContext { backups: Backups }
    BackupHandles { archive: Archive }
);

context!(
    RowsContext { rows: RowState }
    RowsHandles { conflicts: Conflicts, copier: Copier, ddl: Ddl, rows: Rows, tables: Tables }
);

context!(
    SchemaContext { schema: SchemaState, conflicts: ConflictState, join_lease: JoinLease, for_rows: RowsContext }
    SchemaHandles { ddl: Ddl, replication: Replication, tables: Tables }
);

context!(
    ConflictsContext { conflicts: ConflictState, rows: RowState, skew: ClockState }
    ConflictsHandles { conflicts: Conflicts, ddl: Ddl, rows: Rows }
);

context!(
    HealthContext { health: HealthState, for_conflicts: ConflictsContext, for_failover: FailoverContext }
    HealthHandles { checkup: Checkup, replication: Replication }
);

context!(
    JoinContext { join: JoinState, join_lease: JoinLease, for_cluster: ClusterContext, for_schema: SchemaContext }
    JoinHandles { copier: Copier, ddl: Ddl, instance: Instance, replication: Replication, rows: Rows, tables: Tables }
);

context!(
    /// For the loop and the API, which report on every layer and dispatch to it.
    DaemonContext {
        postgres: Postgres,
        for_clock: ClockContext,
        for_cluster: ClusterContext,
        for_failover: FailoverContext,
        for_backup: BackupContext,
        for_rows: RowsContext,
        for_schema: SchemaContext,
        for_conflicts: ConflictsContext,
        for_config: ConfigContext,
        for_join: JoinContext,
        for_health: HealthContext,
    }
);

impl ClusterContext {
    /// This node's hello to peers with which it shares no cluster yet. `None` until its database and its address are
    /// known.
    #[must_use]
    pub fn hello(&self) -> Option<Hello> {
        let local = *self.server.summary();
        let cluster = self.cluster.with_roster(|roster| roster.decree.cluster);
        Some(Hello {
            node: self.id(),
            name: self.settings.node.name.clone(),
            cluster_name: self.settings.policy.cluster_name.clone(),
            endpoints: self.endpoints()?,
            generation: self.identity.generation(),
            epoch: local.epoch?,
            system_identifier: local.system_identifier,
            expect: self.settings.policy.expect,
            data: local.data,
            cluster,
            enrols: cluster.is_some() && self.trust.holds_authority(),
            promised: None,
            known: self.known_addresses(),
        })
    }

    fn known_addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        let members = self.cluster.with_roster(|roster| {
            let records = roster.all_records();
            records
                .map(|record| (record.node, record.endpoints.grpc))
                .collect()
        });
        members.unwrap_or_default()
    }
}
