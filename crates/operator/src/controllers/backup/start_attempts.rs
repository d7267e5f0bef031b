//! Backoff for log archivers that do not start, for example because of a resource quota.
//!
//! Each attempt issues a certificate for every Database of the archiver and writes to the API.

use std::collections::HashMap;
use std::time::Duration;

use backlot_kubeio::writes::WriteOutcome;
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_secs(2);
const MAX_DELAY: Duration = Duration::from_mins(1);

/// The name of a job, and the UID of its pod if that exists. A change of either ends the backoff.
pub(super) type Start = (String, Option<String>);

/// The last attempt of each start that is still needed.
#[derive(Default)]
pub(super) struct StartAttempts(HashMap<Start, Attempt>);

struct Attempt {
    time: Instant,
    delay: Duration,
    outcome: WriteOutcome,
}

impl StartAttempts {
    /// Runs `attempt` if it is due according to `earlier`, and returns the latest outcome.
    pub(super) async fn run(
        &mut self,
        earlier: &mut Self,
        start: Start,
        attempt: impl Future<Output = WriteOutcome>,
    ) -> WriteOutcome {
        let latest = match earlier.0.remove(&start) {
            Some(last) if last.time.elapsed() < last.delay => last,
            last => Attempt {
                outcome: attempt.await,
                time: Instant::now(),
                delay: last.map_or(FIRST_DELAY, |it| MAX_DELAY.min(it.delay * 2)),
            },
        };
        let outcome = latest.outcome.clone();
        self.0.insert(start, latest);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rejected_start_is_retried_ever_less_often_and_stays_reported() {
        let (mut attempts, mut count) = (StartAttempts::default(), 0);
        for _ in 0..200 {
            let rejected = async {
                count += 1;
                WriteOutcome::of_response(403, "exceeded quota".into())
            };
            let mut earlier = std::mem::take(&mut attempts);
            let outcome = attempts.run(&mut earlier, Start::default(), rejected).await;
            assert!(outcome.is_rejected());
            tokio::time::advance(Duration::from_secs(3)).await;
        }
        assert!(
            (10..=15).contains(&count),
            "{count} attempts in ten minutes"
        );
    }
}
