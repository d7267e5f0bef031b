//! Lanes limit verb concurrency. Each lane runs one verb at a time, in parallel with other lanes.
//!
//! Invariant: `election` never waits for `data`.

use backlot_standard::verb::Lane;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// Locks and cancellation signals for verb calls. Verbs are grouped into classes (lanes), and only
/// one verb per lane runs at a time.
#[derive(Debug, Default)]
pub struct Lanes {
    observe: LaneState,
    lifecycle: LaneState,
    data: LaneState,
    election: LaneState,
    link: LaneState,
}

#[derive(Debug, Default)]
struct LaneState {
    occupied: Mutex<()>,
    cancel: Notify,
}

impl Lanes {
    /// Acquires the lock that lets only one verb of the class `lane` run at a time.
    pub async fn enter(&self, lane: Lane) -> MutexGuard<'_, ()> {
        self.state(lane).occupied.lock().await
    }

    /// Cancels the verb call that holds the lock `lane`, and blocks new calls until the guard is
    /// dropped.
    pub async fn clear(&self, lane: Lane) -> MutexGuard<'_, ()> {
        self.cancel(lane);
        self.state(lane).occupied.lock().await
    }

    /// Whether a verb call holds the lock `lane`.
    pub fn is_occupied(&self, lane: Lane) -> bool {
        self.state(lane).occupied.try_lock().is_err()
    }

    /// Resolves when the verb call that holds the lock `lane` is cancelled.
    pub async fn cancelled(&self, lane: Lane) {
        self.state(lane).cancel.notified().await;
    }

    /// Cancels the verb call that holds the lock `lane`, if any.
    pub fn cancel(&self, lane: Lane) {
        self.state(lane).cancel.notify_waiters();
    }

    fn state(&self, lane: Lane) -> &LaneState {
        match lane {
            Lane::Observe => &self.observe,
            Lane::Lifecycle => &self.lifecycle,
            Lane::Data => &self.data,
            Lane::Link => &self.link,
            Lane::Election => &self.election,
        }
    }
}
