//! An import source, and an image whose import steps succeed at once unless a fault is injected.

use backlot_core::records::import_record::ImportRecord;
use backlot_standard::import::{ImportReport, StepOutcome};
use backlot_standard::view::ClusterView;
use serde_json::{Value, json};

use super::{World, from};

impl World {
    /// Returns the patch that the operator writes after it has read the source's Secret.
    pub(super) fn read_import_secret(&self, record: &ImportRecord) -> Value {
        let entries = [("host", "legacy"), ("port", "1")].map(|(key, it)| (key.into(), it.into()));
        let mut record = record.clone();
        record.read_secret(&entries.into(), &self.platform.allow.import_sources);
        record.patch()
    }

    pub(super) fn import_report(&self, view: Option<&ClusterView>) -> Option<Box<ImportReport>> {
        let request = view?.import.as_ref()?;
        let fault = self.import_fault.clone().filter(|it| it.0 == request.step);
        Some(Box::new(ImportReport {
            revision: request.revision.clone(),
            outcome: fault.map_or(StepOutcome::Done, |it| it.1),
            output: from(json!({"copied": true, "manualCleanup": "drop slot"})),
            bytes_per_second: None,
        }))
    }
}
