//! Reports the progress of a transfer to a member, which passes it on to the operator (ADR 71).

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backlot_standard::backup::TransferReport;

use crate::member::Member;
use crate::{Surroundings, format_error};

/// Time between two reports. Each can cause a status update in Kubernetes.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Measures how much data some members send and receive in one attempt of a backup or restore.
pub(crate) struct Meter<'a> {
    members: &'a [Arc<dyn Member>],
    total_bytes: OnceLock<u64>,
    start_time: Instant,
    start_bytes: u64,
    complete: OnceLock<()>,
}

/// Runs `work`, and meanwhile calls `tick` after each `interval`.
pub(crate) fn repeat_during<T>(
    interval: Duration,
    tick: impl Fn() + Send,
    work: impl FnOnce() -> T,
) -> T {
    let (stop_sender, stop) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while stop.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                tick();
            }
        });
        // Dropping the sender stops the thread, also if `work` panics.
        let _stop_sender = stop_sender;
        work()
    })
}

fn transferred_bytes(members: &[Arc<dyn Member>]) -> u64 {
    members.iter().map(|it| it.transferred_bytes()).sum()
}

impl<'a> Meter<'a> {
    /// Starts measuring. `total_bytes` is the expected amount of data, if it is known.
    pub(crate) fn start(members: &'a [Arc<dyn Member>], total_bytes: Option<u64>) -> Self {
        Self {
            members,
            total_bytes: total_bytes.map_or_else(OnceLock::new, OnceLock::from),
            start_time: Instant::now(),
            start_bytes: transferred_bytes(members),
            complete: OnceLock::new(),
        }
    }

    /// Sets the expected amount of data, if it was unknown at the start.
    pub(crate) fn set_total(&self, bytes: u64) {
        self.total_bytes.get_or_init(|| bytes);
    }

    /// Records that all data has been transferred.
    pub(crate) fn mark_complete(&self) {
        self.complete.get_or_init(|| ());
    }

    /// Runs `work`, and meanwhile sends reports to `recipient`. Work that ends before the first
    /// report is due causes no report. A report that cannot be delivered is only logged.
    pub(crate) fn report_during<T>(
        &self,
        recipient: &dyn Member,
        environment: &impl Surroundings,
        work: impl FnOnce() -> T,
    ) -> T {
        let report = || self.send_report(recipient, environment);
        repeat_during(environment.report_interval(), report, work)
    }

    fn send_report(&self, recipient: &dyn Member, environment: &impl Surroundings) {
        let is_complete = self.complete.get().is_some();
        let done_bytes = transferred_bytes(self.members) - self.start_bytes;
        let report = TransferReport {
            time: environment.now().as_second(),
            done_bytes,
            total_bytes: self.total_bytes.get().copied(),
            bytes_per_second: done_bytes / self.start_time.elapsed().as_secs().max(1),
            is_complete,
        };
        tracing::info!(done_bytes, is_complete, "transfer progress");
        if let Err(error) = recipient.report_transfer(&report) {
            tracing::info!(error = format_error(&error), "cannot report progress");
        }
    }
}
