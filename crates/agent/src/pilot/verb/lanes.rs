//! The lanes: one verb at a time in each, beside each other. Invariant: `election` never waits for
//! `data`.

use backlot_standard::verb::Lane;
use tokio::sync::{Mutex, MutexGuard, Notify};

/// The lanes.
#[derive(Debug, Default)]
pub struct Lanes {
    observe: One,
    lifecycle: One,
    data: One,
    election: One,
    link: One,
}

#[derive(Debug, Default)]
struct One {
    occupied: Mutex<()>,
    cancel: Notify,
}

impl Lanes {
    /// Waits until the lane is free and occupies it. Entering `election` ends what runs in `data`.
    pub async fn enter(&self, lane: Lane) -> MutexGuard<'_, ()> {
        if lane == Lane::Election {
            self.cancel(Lane::Data);
        }
        self.one(lane).occupied.lock().await
    }

    /// Ends what runs in the lane, and keeps it free.
    pub async fn clear(&self, lane: Lane) -> MutexGuard<'_, ()> {
        self.cancel(lane);
        self.one(lane).occupied.lock().await
    }

    /// Whether a call is running in this lane.
    pub fn is_occupied(&self, lane: Lane) -> bool {
        self.one(lane).occupied.try_lock().is_err()
    }

    /// Resolves when the call in this lane is to end.
    pub async fn cancelled(&self, lane: Lane) {
        self.one(lane).cancel.notified().await;
    }

    /// Ends the call in this lane, if there is one.
    pub fn cancel(&self, lane: Lane) {
        self.one(lane).cancel.notify_waiters();
    }

    fn one(&self, lane: Lane) -> &One {
        match lane {
            Lane::Observe => &self.observe,
            Lane::Lifecycle => &self.lifecycle,
            Lane::Data => &self.data,
            Lane::Link => &self.link,
            Lane::Election => &self.election,
        }
    }
}
