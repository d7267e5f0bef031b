//! Paths defined by `backlot_standard::layout`. Tests relocate them below a temporary directory.

use std::path::{Path, PathBuf};

use backlot_standard::layout;
use backlot_standard::verb::Verb;

/// The layout of a member's container, optionally below another root.
#[derive(Clone, Debug, Default)]
pub struct Paths {
    root: Option<PathBuf>,
}

impl Paths {
    /// Returns the container's paths relocated below `root`.
    pub fn below(root: PathBuf) -> Self {
        Self { root: Some(root) }
    }

    /// Returns the directory that replaces `/` in tests, if one is set.
    pub fn root(&self) -> Option<&Path> {
        self.root.as_deref()
    }

    /// Resolves an absolute container path against the root.
    pub fn at(&self, path: &str) -> PathBuf {
        match &self.root {
            Some(root) if !Path::new(path).starts_with(root) => {
                root.join(path.trim_start_matches('/'))
            }
            _ => PathBuf::from(path),
        }
    }

    /// The image's manifest.
    pub fn manifest(&self) -> PathBuf {
        self.at(layout::MANIFEST)
    }

    /// Executable of a verb.
    pub fn verb(&self, verb: Verb) -> PathBuf {
        self.at(layout::VERBS_DIR).join(verb.name())
    }

    /// Path of the member's tmpfs directory.
    pub fn run(&self) -> PathBuf {
        self.at(layout::RUN_DIR)
    }

    /// Directory from which verbs read secrets.
    pub fn secrets(&self) -> PathBuf {
        self.run().join("secrets")
    }

    /// The agent's directory on tmpfs, for state that must survive a runtime restart but not the
    /// pod.
    pub fn session(&self) -> PathBuf {
        self.run().join(layout::STATE_DIR)
    }

    /// Socket on which the agent's runtime process answers the kubelet's liveness probe.
    pub fn probe(&self) -> PathBuf {
        self.session().join("probe")
    }

    /// Socket on which the agent's runtime process serves the member's status.
    pub fn status(&self) -> PathBuf {
        self.session().join("status")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_prepended_only_once() {
        let paths = Paths::below("/tmp/t".into());
        assert_eq!(paths.at("/run/db"), Path::new("/tmp/t/run/db"));
        assert_eq!(paths.at("/tmp/t/run/db"), Path::new("/tmp/t/run/db"));
        assert_eq!(Paths::default().at("/run/db"), Path::new("/run/db"));
    }
}
