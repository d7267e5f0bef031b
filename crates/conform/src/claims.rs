//! The capabilities that an image claims, which determine the checks to run.

use std::path::PathBuf;

use backlot_standard::link::Topology;
use backlot_standard::manifest::Manifest;
use backlot_standard::verb::Verb;

/// An image's manifest, verbs and test programs.
#[derive(Clone, Debug)]
pub struct Claims {
    /// The database image's manifest.
    pub manifest: Manifest,
    /// The verbs present in the image.
    pub verbs: Vec<Verb>,
    /// Whether the image has `/db/test/workload`.
    pub has_workload: bool,
    /// The engine-specific test program (`--extra`).
    pub extra: Option<PathBuf>,
    /// The earlier image to upgrade from (`--upgrade-from`).
    pub upgrade_from: Option<String>,
}

impl Claims {
    /// Returns the replication link topology that the image supports, if any.
    pub fn topology(&self) -> Option<Topology> {
        Some(self.manifest.link()?.0)
    }

    /// Whether the image has the verb.
    pub fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }
}
