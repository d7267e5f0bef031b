//! Reads the container's resource limits and usage from cgroup v2 or v1.

use std::fs::read_to_string;

use crate::paths::Paths;

/// In cgroup v1, a limit of at least this many bytes means unlimited.
const UNLIMITED: u64 = 1 << 60;

fn read(paths: &Paths, file: &str) -> Option<String> {
    read_to_string(paths.at("/sys/fs/cgroup").join(file)).ok()
}

fn number(paths: &Paths, file: &str) -> Option<u64> {
    read(paths, file)?.trim().parse().ok()
}

fn field(paths: &Paths, file: &str, key: &str) -> Option<u64> {
    let text = read(paths, file)?;
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(name, _)| *name == key)?.1.parse().ok()
}

/// The memory limit in bytes, if any.
pub fn memory_limit(paths: &Paths) -> Option<u64> {
    let limit =
        number(paths, "memory.max").or_else(|| number(paths, "memory/memory.limit_in_bytes"));
    limit.filter(|limit| *limit < UNLIMITED)
}

/// The working set in bytes, as the kubelet counts it.
pub fn memory_used(paths: &Paths) -> Option<u64> {
    let without = |all, statistics, key| {
        Some(number(paths, all)?.saturating_sub(field(paths, statistics, key)?))
    };
    without("memory.current", "memory.stat", "inactive_file").or_else(|| {
        without(
            "memory/memory.usage_in_bytes",
            "memory/memory.stat",
            "total_inactive_file",
        )
    })
}

/// CPU time in microseconds used since the container started.
pub fn cpu_microseconds(paths: &Paths) -> Option<u64> {
    field(paths, "cpu.stat", "usage_usec")
        .or_else(|| Some(number(paths, "cpuacct/cpuacct.usage")? / 1000))
}
