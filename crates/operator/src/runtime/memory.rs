//! What is kept of one Database between two reconciles.
//!
//! Invariant: all of it may be lost at any time; it saves work and repetitions, and no decision about
//! data depends on it.

use std::collections::HashMap;
use std::time::Duration;

use backlot_core::planning::build::{Kind, Object};
use backlot_core::planning::plan::Activity;
use backlot_standard::operation::OperationReport;
use tokio::time::Instant;

use crate::agent_client::views::Views;

/// The longest pause is 2 to the power of this, in seconds.
const MOST_FAILURES: u32 = 6;
/// Time in which watches show what was made, unless something is wrong.
const SHOWN: Duration = Duration::from_secs(2);
/// At most one warning of each reason in this time.
const WARNED: Duration = Duration::from_mins(10);

/// What is kept of one Database between two reconciles.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) views: Views,
    /// When the Database's status was written last.
    pub(crate) told: Option<Instant>,
    /// Why the last write failed, as long as it does.
    pub(crate) trouble: Option<Activity>,
    /// Finished operations that are no longer in the member's status (it lists recent ones only).
    pub(crate) finished: Vec<Finished>,
    pub(crate) made: Made,
    pub(crate) retries: Retries,
    pub(crate) warnings: Warnings,
    /// Since when no node is left that may have a volume, by volume.
    pub(crate) stranded: HashMap<String, Instant>,
}

/// Objects that were made so shortly ago that the watch may not have shown them yet.
#[derive(Default)]
pub(crate) struct Made(Vec<(Kind, String, Instant)>);

impl Made {
    pub(crate) fn has(&mut self, object: &Object) -> bool {
        self.0.retain(|(.., since)| since.elapsed() < SHOWN);
        let mut made = self.0.iter();
        made.any(|(kind, name, _)| (*kind, name) == (object.kind, &object.name))
    }

    pub(crate) fn note(&mut self, object: &Object) {
        self.0
            .push((object.kind, object.name.clone(), Instant::now()));
    }
}

/// When failing operations are asked for again, by id.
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

    pub(crate) fn note(&mut self, id: &str, has_failed: bool) {
        if !has_failed {
            self.0.remove(id);
            return;
        }
        let before = self.0.get(id).map_or(0, |retry| retry.failures);
        let failures = (before + 1).min(MOST_FAILURES);
        let due = Instant::now() + Duration::from_secs(1 << failures);
        self.0.insert(id.to_owned(), Retry { failures, due });
    }
}

/// An operation that a member answered as done.
pub(crate) struct Finished {
    pub(crate) member: String,
    pub(crate) report: OperationReport,
}

/// When a warning was last given, by reason.
#[derive(Default)]
pub(crate) struct Warnings(HashMap<String, Instant>);

impl Warnings {
    /// Whether no warning of this reason was given lately; from now on there was one.
    pub(crate) fn is_due(&mut self, reason: &str) -> bool {
        self.0.retain(|_, given| given.elapsed() < WARNED);
        let is_due = !self.0.contains_key(reason);
        self.0.entry(reason.to_owned()).or_insert_with(Instant::now);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_obstacle_is_told_once_in_a_while_and_another_at_once() {
        let mut warnings = Warnings::default();
        assert_eq!(
            ["JoinFailed", "JoinFailed", "LeaveFailed"].map(|reason| warnings.is_due(reason)),
            [true, false, true]
        );
        tokio::time::advance(WARNED / 2).await;
        assert!(!warnings.is_due("JoinFailed"));
        tokio::time::advance(WARNED).await;
        assert!(warnings.is_due("JoinFailed"));
    }
}
