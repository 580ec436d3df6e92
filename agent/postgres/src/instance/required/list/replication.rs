//! The settings that replication needs: pglogical, the server module, their limits, synchronous copies and homes.

use super::{ACTIVE_ORIGINS, List, with_library};
use crate::instance::required::Rule;
use crate::instance::writes::role_parameters;
use pgaa_base::config::WriteMode;

/// Origins for the parallel copies of a join, and some of the operator's own.
const ORIGINS_BESIDE_PEERS: u32 = 10;

/// Backups, standbys and a person with pg_basebackup.
const SENDERS_SPARE: u32 = 6;

/// PostgreSQL's own default of 8 for parallel queries, the launcher, and other extensions'.
const WORKERS_SPARE: u32 = 12;

impl List<'_> {
    pub(super) fn add_replication(&mut self) {
        self.require_exactly("wal_level", "logical", "logical replication needs it");
        self.require_exactly(
            "track_commit_timestamp",
            "on",
            "last-update-wins compares commit timestamps",
        );
        self.with_element(
            "shared_preload_libraries",
            "",
            "pglogical",
            "pglogical starts with the server; your libraries stay before it",
        );
        if let Some(default) = self.inputs.defaults.get("output_plugin_libraries") {
            self.with_element(
                "output_plugin_libraries",
                default,
                "pglogical_output",
                "servers since August 2026 refuse output plug-ins that aren't listed",
            );
        }
    }

    /// Appends the server module to the preloaded libraries. It is no part of their rule: a node works without it.
    pub(super) fn add_module(&mut self) {
        self.needed.module = Some(self.inputs.module.clone());
        let Ok(path) = self.inputs.module else { return };
        let mut items = self.needed.items.iter_mut();
        let item = items.find(|item| item.name == "shared_preload_libraries");
        if let Some(libraries) = item.and_then(|item| item.value.as_mut()) {
            *libraries = with_library(libraries, path);
        }
        if self.inputs.requires_module {
            let name = "session_preload_libraries";
            let libraries = with_library(&self.foreign_list(name, ""), path);
            let reason = "refuses applications if the server has started without the module; does nothing otherwise";
            self.add(name, Some(libraries), Rule::Any, reason);
        }
    }

    /// Sized for `max_nodes` (N), so that a node that joins later costs no restart.
    pub(super) fn add_sizes(&mut self) {
        let policy = &self.inputs.settings.policy;
        let nodes = u32::from(policy.max_nodes.max(policy.expect).max(2));
        let others = nodes - 1;
        let origins = 2 * others + ORIGINS_BESIDE_PEERS + 2 * nodes;
        if self.inputs.defaults.contains_key(ACTIVE_ORIGINS) {
            let reason = "limits origins since PostgreSQL 18: per peer, copy and repair";
            self.at_least(ACTIVE_ORIGINS, 10, origins, reason);
        }
        self.at_least(
            "max_replication_slots",
            10,
            origins,
            "limits slots (two per peer) and origins (per peer, copy and repair; those of removed nodes \
             are kept)",
        );
        self.at_least(
            "max_wal_senders",
            10,
            2 * others + SENDERS_SPARE,
            "two per peer, the rest for backups and standbys",
        );
        self.at_least(
            "max_worker_processes",
            8,
            // The supervisor, a manager for each scanned database, apply workers and receivers.
            2 + 2 * others + WORKERS_SPARE,
            "an apply worker and a receiver per peer, and pglogical's own; the rest is for parallel queries",
        );
    }

    pub(super) fn add_pglogical(&mut self) {
        self.require_exactly(
            "pglogical.conflict_resolution",
            "last_update_wins",
            "applies while the server module isn't loaded; the agent applies cluster.conflict_resolution afterwards",
        );
        self.require_exactly(
            "pglogical.synchronous_commit",
            "off",
            "with it on, apply is three times slower; after a crash the peers' slots send the changes again",
        );
    }

    /// Commits that wait for other nodes (`durability.copies`).
    pub(super) fn add_durability(&mut self) {
        let spool_mb = self.inputs.settings.policy.durability.spool_mb;
        self.require_exactly(
            "pgaa.max_spool_size",
            &spool_mb.to_string(),
            "durability.spool_mb",
        );
        let streaming_kb = self.inputs.settings.policy.durability.streaming_kb;
        self.require_exactly(
            "pgaa.streaming_threshold",
            &streaming_kb.to_string(),
            "durability.streaming_kb",
        );
        let policy = self.inputs.settings.policy.durability;
        let is_stated = policy.copies > 1;
        if !is_stated && !(policy.wants_local_copy && self.inputs.confirms_stored) {
            return;
        }
        let theirs = self.foreign("synchronous_standby_names");
        if let Some(set) = theirs.filter(|set| !set.value.trim().is_empty()) {
            if !is_stated {
                return;
            }
            let why = format!(
                "synchronous_standby_names is set at {}; it stays as it is, and durability.copies has no effect",
                set.location()
            );
            let remedy = "remove it there, then run pgaa-agent provision";
            self.note("durability", why, remedy);
            return;
        }
        // Only copies that the settings ask for require this. With the default copy, an operator may turn `synchronous_commit` off.
        if is_stated {
            self.add(
                "synchronous_commit",
                Some("remote_write".to_owned()),
                Rule::OneOf(["remote_write", "on"].map(String::from).to_vec()),
                "commits wait for their copies",
            );
        }
        let confirm = if self.inputs.confirms_stored {
            "stored"
        } else {
            "applied"
        };
        self.require_exactly("pgaa.confirm", confirm, "durability.confirm");
        if is_stated && policy.strict {
            self.require_exactly(
                "pgaa.strict_copies",
                "on",
                "a commit whose wait is cancelled must not return",
            );
        }
        let standbys = self.inputs.standbys;
        self.require_exactly(
            "synchronous_standby_names",
            standbys,
            "the nodes that commits currently wait for",
        );
    }

    /// Adds the roles that write only on the home (`[writes]`). In the file, so that it holds from the server's start.
    pub(super) fn add_writes(&mut self) {
        let (settings, writes) = (self.inputs.settings, self.inputs.writes);
        if !writes.has_lease() {
            return;
        }
        let why = "the server module refuses writes unless this node is the home";
        self.require_exactly("pgaa.home_database", &settings.policy.database, why);
        if writes.mode == WriteMode::Home {
            return self.require_exactly("pgaa.home_only", "on", why);
        }
        let [of_mesh, of_sites] = role_parameters(writes);
        for (name, roles) in [("pgaa.home_roles", of_mesh), ("pgaa.site_roles", of_sites)] {
            if !roles.is_empty() {
                self.require_exactly(name, &roles, why);
            }
        }
    }
}
