//! This process's memory.

use std::path::Path;

/// The memory that it may use: the machine's, or less in a container or a systemd unit.
pub fn limit_bytes() -> Option<u64> {
    lowest_limit(|path| std::fs::read_to_string(path).ok())
}

/// Returns this process's free heap pages to the kernel. By itself, glibc returns only those at the top of the heap.
pub fn trim_heap() {
    // SAFETY: it touches no memory that is allocated.
    unsafe { libc::malloc_trim(0) };
}

/// A container may see its own control group as the root, under whichever name.
fn lowest_limit(read: impl Fn(&str) -> Option<String>) -> Option<u64> {
    let total_kb: u64 = read("/proc/meminfo")?
        .strip_prefix("MemTotal:")?
        .split_whitespace()
        .next()?
        .parse()
        .ok()?;
    let of_group = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let file = if controllers.is_empty() {
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        };
        let limit = |group: &Path| {
            read(&format!(
                "/sys/fs/cgroup/{controllers}{}/{file}",
                group.display()
            ))?
            .trim()
            .parse()
            .ok()
        };
        Path::new(group).ancestors().filter_map(limit).min()
    };
    Some(
        read("/proc/self/cgroup")
            .unwrap_or_default()
            .lines()
            .filter_map(of_group)
            .fold(total_kb << 10, u64::min),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_enclosing_limit_counts() {
        let limit = |groups, file, value| {
            let files = [
                ("/proc/meminfo", "MemTotal:  8 kB\n"),
                ("/proc/self/cgroup", groups),
                (file, value),
            ];
            lowest_limit(|path| {
                files
                    .iter()
                    .find(|it| Path::new(it.0) == Path::new(path))
                    .map(|it| it.1.to_owned())
            })
        };
        assert_eq!(
            limit("0::/\n", "/sys/fs/cgroup/memory.max", "max\n"),
            Some(8192)
        );
        assert_eq!(
            limit(
                "0::/slice/unit\n",
                "/sys/fs/cgroup/slice/memory.max",
                "500\n"
            ),
            Some(500)
        );
        assert_eq!(
            limit(
                "3:cpu:/\n4:memory:/pod/1\n",
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "600\n"
            ),
            Some(600)
        );
    }
}
