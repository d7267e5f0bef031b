//! The clock that the agent's supervisor and runtime processes use for deadlines.

use nix::time::{ClockId, clock_gettime};

/// Monotonic time in milliseconds, including time during which the machine was suspended.
pub fn now_ms() -> u64 {
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(0, |time| {
        u64::try_from(time.tv_sec()).unwrap_or(0) * 1000
            + u64::try_from(time.tv_nsec()).unwrap_or(0) / 1_000_000
    })
}

/// Wall-clock time. It can go back, so no deadline may use it.
pub fn unix_seconds() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_secs())
}
