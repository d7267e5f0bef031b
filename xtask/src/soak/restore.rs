//! Restores the state that an event left, and compares it with the database's digest at that time.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::application::Application;
use backlot_e2e::database::{Database, now_milliseconds};
use serde_json::{Value, json};

use crate::disruption::wait_for_condition;

/// Time to wait before a point-in-time restore, because the log is archived once a minute.
const ARCHIVE_DELAY: Duration = Duration::from_mins(1);

/// A restore and its expected result. It can run while the database undergoes later events.
pub struct RestoreCheck {
    /// The copy's `spec.restoreFrom`.
    from: Value,
    digest: String,
    created: Instant,
}

impl RestoreCheck {
    /// Expects a restore with this `spec.restoreFrom` to have this digest.
    pub fn new(from: Value, digest: String) -> Self {
        Self {
            from,
            digest,
            created: Instant::now(),
        }
    }

    /// Whether the restore can start without waiting for the archiver.
    pub fn is_due(&self) -> bool {
        self.from["targetTime"].is_null() || self.created.elapsed() > ARCHIVE_DELAY
    }

    /// Restores a copy of `source`, and deletes it if its data is as expected.
    ///
    /// # Errors
    ///
    /// Fails if the restore fails or the digest differs.
    pub fn run(&self, source: &Database, client_image: &str) -> Result<()> {
        let age = self.created.elapsed().as_millis();
        let name = format!("copy-{}", u128::from(now_milliseconds()?) - age);
        let copy = source.restore(&name, &self.from)?;
        copy.edit(&json!({"deletionPolicy": "Delete"}))?;
        wait_for_condition(&copy, "Restored", "True").with_context(|| copy.diagnostics())?;
        copy.start_client(client_image)?;
        let restored = Application::install(&copy)?.digest()?;
        ensure!(
            restored == self.digest,
            "the restored data differs:\n{restored}expected:\n{}",
            self.digest
        );
        let (database, pod) = (
            format!("database/{name}"),
            format!("pod/{}", copy.client_pod()),
        );
        copy.kubectl.run(&["delete", &database, &pod]).map(drop)
    }
}
