//! Compares the `Available` condition with what the application observed.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::scope;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backlot_e2e::database::{Database, now_milliseconds};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(4);
/// How long status may lag, in milliseconds: 30 s to detect a hang, one poll, and the status
/// update.
const MAX_LAG: u64 = 45_000;
/// The database counts as writable if a write was acknowledged within this many milliseconds.
const NEARBY: u64 = 2_000;

/// A sample of the `Available` condition: the Unix time in milliseconds, and whether it was true.
/// The value is `None` if the condition was missing or outdated.
pub type Sample = (u64, Option<bool>);

/// Samples the Database's `Available` condition periodically while `work` runs.
///
/// # Errors
///
/// Fails if `work` or the sampler fails.
pub fn sample_during(
    database: &Database,
    work: impl FnOnce() -> Result<()>,
) -> Result<Vec<Sample>> {
    let (running, finished) = channel::<()>();
    scope(|scope| {
        let sampler = scope.spawn(move || {
            let mut samples = vec![];
            while finished.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let condition = database.condition("Available").ok().flatten();
                samples.push((now_milliseconds()?, condition.map(|it| it.0 == "True")));
            }
            Ok(samples)
        });
        let outcome = work();
        drop(running);
        outcome.and(
            sampler
                .join()
                .map_err(|_| anyhow!("the sampler panicked"))?,
        )
    })
}

/// Fails if the sampled `Available` condition disagrees with the times of acknowledged writes for
/// longer than [`MAX_LAG`].
pub fn check(samples: &[Sample], acknowledgements: &[u64]) -> Result<()> {
    ensure!(
        samples.iter().any(|(_, status)| status.is_some()),
        "the Available condition was never read"
    );
    let is_wrong = |(time, is_available): &Sample| {
        let mut times = acknowledgements.iter();
        *is_available != Some(times.any(|it| it.abs_diff(*time) <= NEARBY))
    };
    for period in samples.chunk_by(|a, b| is_wrong(a) && is_wrong(b)) {
        let (start, is_available) = period[0];
        let duration = period[period.len() - 1].0 - start;
        ensure!(
            duration <= MAX_LAG,
            "Available was {} for {} s, which is not what the application observed",
            is_available.map_or("unknown".to_owned(), |it| it.to_string()),
            duration / 1000
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs [`check`] on a 100-second history in which `Available` turns false at second
    /// `available_until` and writes stop at second `writes_until`. Returns the error, or `true`.
    fn verdict(available_until: u64, writes_until: u64) -> String {
        let samples: Vec<_> = (0..100)
            .map(|it| (it * 1000, Some(it < available_until)))
            .collect();
        let writes: Vec<_> = (0..writes_until).map(|it| it * 1000).collect();
        check(&samples, &writes).map_or_else(|it| it.to_string(), |()| "true".to_owned())
    }

    #[test]
    fn status_may_lag_but_not_contradict_the_application() {
        assert_eq!(verdict(100, 100), "true");
        assert_eq!(verdict(50, 10), "true");
        assert!(verdict(100, 10).starts_with("Available was true for 87 s"));
        assert!(verdict(10, 100).starts_with("Available was false for 89 s"));
    }

    #[test]
    fn a_failed_sample_does_not_end_a_contradiction() {
        let samples = [(0, Some(true)), (40_000, None), (80_000, Some(true))];
        let error = check(&samples, &[]).unwrap_err().to_string();
        assert!(error.starts_with("Available was true for 80 s"));
    }

    #[test]
    fn status_that_stays_unknown_fails() {
        let samples = [(0, Some(true)), (1000, None), (61_000, None)];
        let error = check(&samples, &[0]).unwrap_err().to_string();
        assert!(error.starts_with("Available was unknown for 60 s"));
    }
}
