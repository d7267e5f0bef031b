//! What an image claims, from which the checks are picked.

use std::path::PathBuf;

use backlot_standard::link::Family;
use backlot_standard::manifest::Manifest;
use backlot_standard::verb::Verb;

/// What the image promises: its manifest and the verbs that it has.
#[derive(Clone, Debug)]
pub struct Claims {
    /// The manifest.
    pub manifest: Manifest,
    /// Its verbs.
    pub verbs: Vec<Verb>,
    /// It has a client for tests.
    pub has_workload: bool,
    /// Its author's own test (`--extra`).
    pub extra: Option<PathBuf>,
}

impl Claims {
    /// The family of the image's link, if it has one.
    pub fn family(&self) -> Option<Family> {
        Some(self.manifest.link()?.0)
    }

    /// Whether the image has the verb.
    pub fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }
}
