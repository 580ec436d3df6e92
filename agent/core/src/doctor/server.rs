//! Checks of a server's settings against its machine, its network and its load.

use super::{Check, CheckLine};
use crate::doctor::sizing::{Resources, SizedParameter, sized_parameters};
use crate::finding::Health;
use crate::wal_guard::format_size;
use serde::Deserialize;
use std::collections::BTreeMap;

/// With a shorter `wal_sender_timeout`, a large transaction is interrupted and sent again.
const SENDER_TIMEOUT_MS_MIN: u64 = 60_000;

/// It must also outlast TCP's backoff after several lost packets in a row.
const ROUND_TRIPS_MIN: u64 = 128;

/// Spilling matters above this share of the decoded bytes.
const SPILLED_PART: u64 = 10;

/// A slot that nobody reads.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct IdleSlot {
    /// The name, which is lower-case letters, digits and underscores.
    pub name: String,
    /// The WAL that it retains.
    pub retained_bytes: u64,
}

/// The facts of a server that only a superuser can read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[expect(missing_docs, reason = "most are named after PostgreSQL's settings")]
pub struct ServerFacts {
    pub wal_sender_timeout_ms: u64,
    pub logical_decoding_work_mem_bytes: u64,
    pub shared_buffers_bytes: u64,
    pub work_mem_bytes: u64,
    /// The memory limit of all autovacuum workers together.
    pub autovacuum_bytes: u64,
    pub max_connections: u64,
    /// The bytes decoded by the mesh's slots, since their statistics were reset.
    pub decoded_bytes: u64,
    pub spilled_bytes: u64,
    pub spilled_transactions: u64,
    /// The idle slots that aren't the mesh's.
    pub idle_slots: Vec<IdleSlot>,
    /// Settings that should be equal on all nodes: the value, and whether a file sets it.
    pub settings: BTreeMap<String, (String, bool)>,
}

fn config_set_command(name: &str, value: &str) -> String {
    format!("pgaa-agent config set {name}={value}")
}

fn format_megabytes(bytes: u64) -> String {
    format!("{}MB", (bytes >> 20).max(1))
}

impl ServerFacts {
    pub(super) fn sender_timeout(&self, round_trip_us: Option<u64>) -> Vec<CheckLine> {
        let mut check = Check::new("wal_sender_timeout");
        let timeout_ms = self.wal_sender_timeout_ms;
        let needed_s = SENDER_TIMEOUT_MS_MIN
            .max(round_trip_us.unwrap_or(0) * ROUND_TRIPS_MIN / 1000)
            .div_ceil(1000);
        let state = match round_trip_us {
            Some(us) => format!(
                "{} s, and the longest round trip is {:.1} ms",
                timeout_ms / 1000,
                us as f64 / 1e3
            ),
            None => format!("{} s; no round trip is measured", timeout_ms / 1000),
        };
        if timeout_ms != 0 && timeout_ms < needed_s * 1000 {
            let text = format!("{state}: streams can be interrupted");
            check.warn(
                text,
                config_set_command("wal_sender_timeout", &format!("{needed_s}s")),
            );
        }
        check.or_ok(if timeout_ms == 0 {
            "off".to_owned()
        } else {
            state
        })
    }

    pub(super) fn decoding_memory(&self, memory_bytes: u64, senders: u64) -> Vec<CheckLine> {
        let mut check = Check::new("logical_decoding_work_mem");
        let have = self.logical_decoding_work_mem_bytes;
        let state = format!(
            "with {}, {} of {} were spilled to disk",
            format_size(have),
            format_size(self.spilled_bytes),
            format_size(self.decoded_bytes)
        );
        if self.spilled_bytes > self.decoded_bytes / SPILLED_PART {
            let average = self.spilled_bytes / self.spilled_transactions.max(1);
            let wanted = (2 * average.max(have)).next_power_of_two().max(1 << 20);
            let remedy = if wanted * senders <= memory_bytes / 4 {
                config_set_command("logical_decoding_work_mem", &format_megabytes(wanted))
            } else {
                "write in smaller transactions".to_owned()
            };
            check.warn(
                &state,
                format!("{remedy}; SELECT pg_stat_reset_replication_slot(NULL)"),
            );
        }
        check.or_ok(state)
    }

    /// Parameters that still have the values of `initdb`. It warns if that leaves most of the memory unused.
    pub(super) fn check_sizing(&self, machine: Resources) -> Vec<CheckLine> {
        let mut check = Check::new("sizing");
        let is_stock = |it: &SizedParameter| {
            self.settings
                .get(it.name)
                .is_some_and(|(value, _)| *value == it.stock)
        };
        let stock: Vec<SizedParameter> = sized_parameters(machine)
            .into_iter()
            .filter(is_stock)
            .collect();
        if !stock.is_empty() {
            let is_wasteful = stock.iter().any(|it| it.name == "shared_buffers")
                && self.shared_buffers_bytes < machine.memory_bytes / 16;
            let names: Vec<&str> = stock.iter().map(|it| it.name).collect();
            let values: Vec<String> = stock
                .iter()
                .map(|it| format!("{}={}", it.name, it.value))
                .collect();
            check.add(
                if is_wasteful {
                    Health::Degraded
                } else {
                    Health::Ok
                },
                format!(
                    "not sized for {} of memory and {} processors: {}",
                    format_size(machine.memory_bytes),
                    machine.processors,
                    names.join(", ")
                ),
                format!(
                    "pgaa-agent config set {}; then pgaa-agent cluster restart",
                    values.join(" ")
                ),
            );
        }
        check.or_ok("memory, WAL and workers are sized for this machine, or set by you")
    }

    pub(super) fn check_memory(
        &self,
        memory_bytes: u64,
        senders: u64,
        database_bytes: u64,
    ) -> Vec<CheckLine> {
        let mut check = Check::new("memory");
        let (buffers, machine) = (self.shared_buffers_bytes, format_size(memory_bytes));
        let usual = format!(
            "pgaa-agent config set shared_buffers={}; then pgaa-agent cluster restart",
            format_megabytes(memory_bytes / 4)
        );
        let peak = buffers
            + self.max_connections * self.work_mem_bytes
            + self.autovacuum_bytes
            + senders * self.logical_decoding_work_mem_bytes;
        let state = format!(
            "buffers, sessions, vacuum and decoding can take {} of {machine}",
            format_size(peak)
        );
        if buffers > memory_bytes / 4 * 3 {
            check.add(
                Health::Critical,
                format!("shared_buffers takes {} of {machine}", format_size(buffers)),
                usual,
            );
        } else if peak > memory_bytes {
            check.warn(&state, "lower work_mem, max_connections, maintenance_work_mem or logical_decoding_work_mem");
        } else if buffers < memory_bytes / 16 && buffers < database_bytes {
            let text = format!(
                "shared_buffers has {} of {machine}, less than the database",
                format_size(buffers)
            );
            check.warn(text, usual);
        }
        check.or_ok(state)
    }
}

/// Adds a line for each setting that a file sets somewhere, and that has other values elsewhere.
pub(super) fn compare_settings(check: &mut Check, servers: &[(&str, &ServerFacts)]) {
    let mut by_name: BTreeMap<&str, (bool, BTreeMap<&str, Vec<&str>>)> = BTreeMap::new();
    for (node, server) in servers {
        for (name, (value, is_set)) in &server.settings {
            let (any_set, values) = by_name.entry(name).or_default();
            *any_set |= is_set;
            values.entry(value).or_default().push(node);
        }
    }
    for (name, (_, values)) in by_name
        .iter()
        .filter(|(_, (any_set, values))| *any_set && values.len() > 1)
    {
        let each: Vec<String> = values
            .iter()
            .map(|(value, nodes)| format!("'{value}' on {}", nodes.join(", ")))
            .collect();
        check.warn(
            format!("{name} is {}", each.join(" and ")),
            format!("remove it from the nodes' files, and: pgaa-agent config set {name}=VALUE"),
        );
    }
}
