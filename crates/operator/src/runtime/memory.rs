//! Per-Database state that is kept in memory between reconciles.
//!
//! Invariant: this state may be lost at any time. It only avoids repeated work, and data safety
//! never depends on it.

use std::collections::HashMap;
use std::time::Duration;

use backlot_core::planning::build::{Kind, Object};
use backlot_core::planning::plan::Activity;
use backlot_standard::operation::OperationReport;
use tokio::time::Instant;

use crate::agent_client::views::Views;

/// The maximum retry delay is 2 to the power of this value, in seconds.
const MAX_BACKOFF_EXPONENT: u32 = 6;
/// Time within which a created object normally appears in the watch cache.
const MAX_WATCH_LAG: Duration = Duration::from_secs(2);
/// Maximum number of different warnings per [`WARNING_INTERVAL`].
const MAX_WARNINGS: usize = 32;
/// Minimum interval between two warnings with the same reason.
const WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// The in-memory state of one Database.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) views: Views,
    /// When the Database's status was written last.
    pub(crate) last_status_write: Option<Instant>,
    /// The write failure from the previous reconcile, if any.
    pub(crate) write_failure: Option<Activity>,
    /// Finished operations that are no longer in the member's status (it lists recent ones only).
    pub(crate) finished: Vec<Finished>,
    pub(crate) recently_created: RecentlyCreated,
    pub(crate) retries: Retries,
    pub(crate) warnings: Warnings,
    /// Separate, because a member chooses their texts and could use up the limit.
    pub(crate) image_warnings: Warnings,
    /// When each volume was first seen without a usable node.
    pub(crate) stranded: HashMap<String, Instant>,
}

/// Recently created objects, which may not be in the watch cache yet.
#[derive(Default)]
pub(crate) struct RecentlyCreated(Vec<(Kind, String, Instant)>);

impl RecentlyCreated {
    pub(crate) fn contains(&mut self, object: &Object) -> bool {
        self.0.retain(|(.., since)| since.elapsed() < MAX_WATCH_LAG);
        let mut recently_created = self.0.iter();
        recently_created.any(|(kind, name, _)| (*kind, name) == (object.kind, &object.name))
    }

    /// Forgets all objects, and frees their memory.
    pub(crate) fn clear(&mut self) {
        self.0 = vec![];
    }

    pub(crate) fn record(&mut self, object: &Object) {
        self.0
            .push((object.kind, object.name.clone(), Instant::now()));
    }
}

/// Backoff state of failed operations, by operation ID.
#[derive(Default)]
pub(crate) struct Retries(HashMap<String, Retry>);

struct Retry {
    failures: u32,
    due: Instant,
}

impl Retries {
    pub(crate) fn is_due(&self, id: &str) -> bool {
        self.0
            .get(id)
            .is_none_or(|retry| retry.due <= Instant::now())
    }

    pub(crate) fn record(&mut self, id: &str, has_failed: bool) {
        if !has_failed {
            self.0.remove(id);
            return;
        }
        let before = self.0.get(id).map_or(0, |retry| retry.failures);
        let failures = (before + 1).min(MAX_BACKOFF_EXPONENT);
        let due = Instant::now() + Duration::from_secs(1 << failures);
        self.0.insert(id.to_owned(), Retry { failures, due });
    }
}

/// An operation that a member reported as done.
pub(crate) struct Finished {
    pub(crate) member: String,
    pub(crate) report: OperationReport,
}

/// When a warning was last published, by reason.
#[derive(Default)]
pub(crate) struct Warnings(HashMap<String, Instant>);

impl Warnings {
    /// Whether a warning with this reason may be published now. If so, starts a new interval.
    pub(crate) fn is_due(&mut self, reason: &str) -> bool {
        self.0
            .retain(|_, published| published.elapsed() < WARNING_INTERVAL);
        let is_due = !self.0.contains_key(reason) && self.0.len() < MAX_WARNINGS;
        if is_due {
            self.0.insert(reason.to_owned(), Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_the_text_does_not_avoid_the_rate_limit() {
        let mut warnings = Warnings::default();
        let published = (0..1000).filter(|it| warnings.is_due(&it.to_string()));
        assert_eq!(published.count(), MAX_WARNINGS);
    }

    #[tokio::test(start_paused = true)]
    async fn warnings_are_rate_limited_per_reason() {
        let mut warnings = Warnings::default();
        assert_eq!(
            ["JoinFailed", "JoinFailed", "LeaveFailed"].map(|reason| warnings.is_due(reason)),
            [true, false, true]
        );
        tokio::time::advance(WARNING_INTERVAL / 2).await;
        assert!(!warnings.is_due("JoinFailed"));
        tokio::time::advance(WARNING_INTERVAL).await;
        assert!(warnings.is_due("JoinFailed"));
    }
}
