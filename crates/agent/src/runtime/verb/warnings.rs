//! Retains the warnings and risks in verb results for the member's status.
//!
//! Invariant: what is retained is bounded in size and contains no secret.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use backlot_standard::result::Exit;
use backlot_standard::status::Warning;
use backlot_standard::verb::Verb;

use crate::runtime::Runtime;
use crate::runtime::verb::directory::{Outcome, shorten};
use crate::runtime::verb::secrets;

const MAX_PER_VERB: usize = 8;
/// How long a verb's warnings are retained. They must expire because the verb may never run on this
/// member again. Longer than the interval between daily backups.
const RETENTION: Duration = Duration::from_hours(25);

/// The latest warnings of each verb, and when they were reported.
#[derive(Clone, Debug, Default)]
pub struct Warnings(BTreeMap<Verb, (Instant, Vec<Warning>)>);

impl Warnings {
    /// The warnings that have not expired.
    pub fn current(&self) -> Vec<Warning> {
        let recent = self.0.values().filter(|(at, _)| at.elapsed() < RETENTION);
        recent.flat_map(|(_, warnings)| warnings.clone()).collect()
    }
}

impl Runtime {
    /// Stores the warnings of a verb call in place of that verb's earlier warnings. A call without
    /// warnings clears the earlier ones only if it succeeded.
    pub(super) fn record_warnings(&self, verb: Verb, outcome: &Outcome) {
        let result = &outcome.result;
        let risks = result.risks.iter().map(|it| (Some(it.on), &it.message));
        let warnings: Vec<_> = risks
            .chain(result.warnings.iter().map(|message| (None, message)))
            .take(MAX_PER_VERB)
            .map(|(applies_to, message)| Warning {
                member: self.member.id.clone(),
                verb: verb.name().to_owned(),
                message: shorten(secrets::redact(message, &self.settings.paths.secrets())),
                applies_to,
            })
            .collect();
        let had_warnings = self.state.borrow().warnings.0.contains_key(&verb);
        if !warnings.is_empty() {
            self.update(|state| state.warnings.0.insert(verb, (Instant::now(), warnings)));
        } else if had_warnings && outcome.exit == Exit::Done {
            self.update(|state| state.warnings.0.remove(&verb));
        }
    }
}
