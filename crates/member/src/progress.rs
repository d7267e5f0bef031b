//! Derives the progress of long-running work from periodic samples (SPEC.md §7.2, ADR 76).

use backlot_standard::operation::Throughput;
use backlot_standard::result::Progress;
use serde::{Deserialize, Serialize};

/// Seconds without progress after which an operation fails, if its verb reports remaining bytes.
const STALL_SECONDS: i64 = 3600;
/// The same limit for other verbs, whose progress may not be measurable.
const UNMEASURED_STALL_SECONDS: i64 = 24 * 3600;
/// Minimum number of seconds between two updates of the reported throughput. Each update causes a
/// write to the Kubernetes API.
const REPORT_SECONDS: i64 = 10;
/// Smallest change in the size of a volume's files that counts as progress. It is more than a verb
/// that only logs or retries would write.
const MIN_GROWTH_BYTES: u64 = 1 << 20;

/// The progress of an operation whose verb is polled. Times are Unix seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Tracker {
    start_time: i64,
    progress_time: i64,
    report_time: i64,
    highest_fraction: f64,
    remaining_bytes: Option<u64>,
    done_bytes: u64,
    reported: Option<Throughput>,
}

impl Tracker {
    /// Records the result of one call. Returns whether the work has advanced.
    pub fn record(&mut self, progress: Option<&Progress>, now: i64) -> bool {
        if self.start_time == 0 {
            (self.start_time, self.progress_time) = (now, now);
        }
        let Some(progress) = progress else {
            return false;
        };
        // The remaining amount also grows, when clients write or the verb plans more moves.
        let before = std::mem::replace(&mut self.remaining_bytes, progress.remaining_bytes);
        let moved =
            (before.zip(self.remaining_bytes)).map_or(0, |(old, new)| old.saturating_sub(new));
        self.done_bytes = self.done_bytes.saturating_add(moved);
        let has_advanced = moved > 0 || progress.fraction > self.highest_fraction;
        self.highest_fraction = self.highest_fraction.max(progress.fraction);
        if has_advanced {
            self.progress_time = now;
        }
        if now.abs_diff(self.report_time) >= REPORT_SECONDS.unsigned_abs() {
            self.report_time = now;
            self.reported = self.remaining_bytes.map(|remaining| Throughput {
                done_bytes: self.done_bytes,
                total_bytes: Some(self.done_bytes.saturating_add(remaining)),
                bytes_per_second: self.done_bytes / now.abs_diff(self.start_time).max(1),
            });
        }
        has_advanced
    }

    /// Returns the bytes moved so far, if the verb reports remaining bytes.
    pub fn throughput(&self) -> Option<Throughput> {
        self.reported
    }

    /// Returns the number of seconds without progress, if it is so long that the operation must
    /// fail.
    pub fn stalled_seconds(&self, now: i64) -> Option<i64> {
        let limit = match self.remaining_bytes {
            Some(1..) => STALL_SECONDS,
            Some(0) | None => UNMEASURED_STALL_SECONDS,
        };
        Some(now - self.progress_time).filter(|seconds| *seconds > limit)
    }
}

/// The progress of a verb that fills the member's volumes, measured by the size of their files.
#[derive(Clone, Copy, Debug)]
pub struct Growth {
    /// The smallest size so far. A verb may first delete old data.
    lowest: u64,
    at_last_progress: u64,
    latest: u64,
}

impl Growth {
    /// Creates a tracker. `bytes` is the size of the files before the verb starts.
    pub fn starting_at(bytes: u64) -> Self {
        Self {
            lowest: bytes,
            at_last_progress: bytes,
            latest: bytes,
        }
    }

    /// Records the current size. Returns whether the work has advanced.
    pub fn record(&mut self, bytes: u64) -> bool {
        (self.lowest, self.latest) = (self.lowest.min(bytes), bytes);
        let has_advanced = bytes.abs_diff(self.at_last_progress) >= MIN_GROWTH_BYTES;
        if has_advanced {
            self.at_last_progress = bytes;
        }
        has_advanced
    }

    /// Returns the bytes written in `seconds`. `final_bytes` is the expected size of all files.
    pub fn throughput(&self, seconds: u64, final_bytes: Option<u64>) -> Throughput {
        let done_bytes = self.latest - self.lowest;
        Throughput {
            done_bytes,
            total_bytes: final_bytes,
            bytes_per_second: done_bytes / seconds.max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000;

    fn record(tracker: &mut Tracker, fraction: f64, remaining_bytes: Option<u64>, after: i64) {
        let progress = Progress {
            fraction,
            note: String::new(),
            remaining_bytes,
        };
        tracker.record(Some(&progress), START + after);
    }

    #[test]
    fn an_operation_that_advances_has_no_time_limit() {
        let (mut by_bytes, mut by_fraction) = (Tracker::default(), Tracker::default());
        for hour in 0..200_u32 {
            let after = i64::from(hour) * 3600;
            record(&mut by_bytes, 0.5, Some(1000 - u64::from(hour)), after);
            record(&mut by_fraction, f64::from(hour / 20) / 10.0, None, after);
            assert_eq!(by_bytes.stalled_seconds(START + after), None);
            assert_eq!(by_fraction.stalled_seconds(START + after), None);
        }
    }

    #[test]
    fn an_operation_without_progress_stalls() {
        for (remaining, limit) in [(Some(7), 3600), (Some(0), 86_400), (None, 86_400)] {
            let mut tracker = Tracker::default();
            record(&mut tracker, 0.5, remaining, 0);
            record(&mut tracker, 0.1, remaining, 1);
            record(&mut tracker, 0.5, remaining, limit);
            assert_eq!(tracker.stalled_seconds(START + limit), None);
            assert!(tracker.stalled_seconds(START + limit + 1).is_some());
        }
    }

    #[test]
    fn new_work_raises_the_total_and_reports_are_spaced() {
        let mut tracker = Tracker::default();
        for (after, remaining) in [(0, 1000), (4, 600), (8, 900), (10, 800), (12, 1)] {
            record(&mut tracker, 0.5, Some(remaining), after);
        }
        let expected = Throughput {
            done_bytes: 500,
            total_bytes: Some(1300),
            bytes_per_second: 50,
        };
        assert_eq!(tracker.throughput(), Some(expected));
    }

    #[test]
    fn growth_is_measured_from_the_lowest_size() {
        let mut growth = Growth::starting_at(50 << 20);
        let samples = [50 << 20, 1 << 20, (2 << 20) - 1, 2 << 20, 11 << 20];
        let advanced = samples.map(|bytes| growth.record(bytes));
        assert_eq!(advanced, [false, true, false, true, true]);
        assert_eq!(growth.throughput(5, None).bytes_per_second, 2 << 20);
    }
}
