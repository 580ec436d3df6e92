//! Conservative values of PostgreSQL's parameters for a machine that runs nothing else.

/// The sessions that a node's agent and its peers may need at once, during a join or a repair.
pub const OWN_CONNECTIONS: u64 = 40;

const MB: u64 = 1 << 20;
const GB: u64 = 1 << 30;

/// The resources of a machine or container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Resources {
    /// The memory in bytes.
    pub memory_bytes: u64,
    /// The number of processors.
    pub processors: u64,
    /// The size of the disk that holds the WAL.
    pub disk_bytes: u64,
}

/// One parameter. Both values are written as `SHOW` prints them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SizedParameter {
    /// The parameter's name.
    pub name: &'static str,
    /// The default of `initdb`.
    pub stock: String,
    /// The value for this machine.
    pub value: String,
}

/// The parameters for which this machine needs other values than `initdb` leaves.
#[must_use]
pub fn sized_parameters(machine: Resources) -> Vec<SizedParameter> {
    let Resources {
        memory_bytes,
        processors,
        disk_bytes,
    } = machine;
    let wal_bytes = (disk_bytes / 20).min(memory_bytes / 2);
    let sizes = [
        (
            "shared_buffers",
            128 * MB,
            (memory_bytes / 4).clamp(32 * MB, 32 * GB),
        ),
        (
            "effective_cache_size",
            4 * GB,
            (memory_bytes / 2).clamp(64 * MB, 1024 * GB),
        ),
        (
            "work_mem",
            4 * MB,
            (memory_bytes / 2048).clamp(4 * MB, 32 * MB),
        ),
        (
            "maintenance_work_mem",
            64 * MB,
            (memory_bytes / 32).clamp(16 * MB, GB),
        ),
        ("max_wal_size", GB, wal_bytes.clamp(GB, 16 * GB)),
    ];
    // `max_worker_processes` leaves room for eight parallel workers beside those of replication.
    let counts = [
        ("max_connections", 100, 100 + OWN_CONNECTIONS),
        ("max_parallel_workers", 8, processors.clamp(2, 8)),
        (
            "max_parallel_workers_per_gather",
            2,
            (processors / 4).clamp(2, 4),
        ),
        (
            "max_parallel_maintenance_workers",
            2,
            (processors / 4).clamp(2, 4),
        ),
        ("autovacuum_max_workers", 3, (processors / 4).clamp(3, 8)),
    ];
    let sizes = sizes.map(|(name, stock, value)| (name, with_unit(stock), with_unit(value)));
    let counts = counts.map(|(name, stock, value)| (name, stock.to_string(), value.to_string()));
    let all = sizes.into_iter().chain(counts);
    all.filter(|(_, stock, value)| stock != value)
        .map(|(name, stock, value)| SizedParameter { name, stock, value })
        .collect()
}

/// Rounds down to three binary digits, so that machines of one type get one value.
fn with_unit(bytes: u64) -> String {
    let megabytes = (bytes / MB).max(1);
    let step = 1 << megabytes.ilog2().saturating_sub(2);
    match megabytes / step * step {
        rounded if rounded % 1024 == 0 => format!("{}GB", rounded / 1024),
        rounded => format!("{rounded}MB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(memory_bytes: u64, processors: u64, disk_bytes: u64) -> String {
        let all = sized_parameters(Resources {
            memory_bytes,
            processors,
            disk_bytes,
        });
        let all: Vec<String> = all
            .iter()
            .map(|it| format!("{}={}", it.name, it.value))
            .collect();
        all.join(" ")
    }

    #[test]
    fn a_large_machine_gets_more_and_a_small_container_less() {
        assert_eq!(
            line(25 * GB, 16, 200 * GB),
            "shared_buffers=6GB effective_cache_size=12GB work_mem=12MB maintenance_work_mem=768MB \
             max_wal_size=10GB max_connections=140 max_parallel_workers_per_gather=4 \
             max_parallel_maintenance_workers=4 autovacuum_max_workers=4"
        );
        assert_eq!(
            line(256 * MB, 1, 2 * GB),
            "shared_buffers=64MB effective_cache_size=128MB maintenance_work_mem=16MB max_connections=140 \
             max_parallel_workers=2"
        );
    }
}
