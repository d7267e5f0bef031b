//! Bounds the time that one reconcile spends on writes that hang, as they do behind an unresponsive
//! admission webhook. Until a reconcile ends, its Database gets no new status and no new pod.

use std::time::Duration;

use backlot_core::planning::build::Kind;
use backlot_core::planning::plan::Write;

/// A Kubernetes API write that fails after running for this long is treated as timed out.
const SLOW: Duration = Duration::from_secs(3);

/// The Kubernetes object kinds whose updates have timed out in this reconcile.
#[derive(Default)]
pub(crate) struct SlowWrites(Vec<Kind>);

impl SlowWrites {
    /// Records that `write` failed after `duration`.
    pub(crate) fn add_failure(&mut self, write: &Write, duration: Duration) {
        self.0
            .extend(updated_kind(write).filter(|_| duration >= SLOW));
    }

    /// Whether to postpone `write`. After an update times out, this reconcile skips updates of the
    /// same kind and all metadata patches. Creations and deletions are never postponed.
    pub(crate) fn postpones(&self, write: &Write) -> bool {
        let is_metadata = matches!(write, Write::Patch { patch, .. }
            if patch.as_object().is_some_and(|it| it.keys().eq(["metadata"])));
        self.0
            .iter()
            .any(|slow| is_metadata || updated_kind(write) == Some(*slow))
    }
}

fn updated_kind(write: &Write) -> Option<Kind> {
    match write {
        Write::Apply(object) => Some(object.kind),
        Write::Patch { target, .. } | Write::Resize { target, .. } => Some(target.kind),
        Write::ClusterSecret(_)
        | Write::Keyring { .. }
        | Write::Succession(_)
        | Write::ImportSecret { .. }
        | Write::Files { .. }
        | Write::Create(_)
        | Write::Delete { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use backlot_core::planning::plan::Target;
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_timeout_postpones_similar_and_optional_writes_only() {
        let target = |kind| Target::of(kind, &Pod::default());
        let patch = |kind, field: &str| Write::Patch {
            target: target(kind),
            patch: json!({field: {}}),
        };
        let (mut slow, failed) = (SlowWrites::default(), patch(Kind::Service, "spec"));
        slow.add_failure(&failed, Duration::ZERO);
        assert!(!slow.postpones(&failed));
        slow.add_failure(&failed, SLOW);
        assert!(slow.postpones(&failed) && slow.postpones(&patch(Kind::Secret, "metadata")));
        assert!(!slow.postpones(&patch(Kind::Secret, "data")));
        assert!(!slow.postpones(&Write::Delete {
            target: target(Kind::Service),
            why: ""
        }));
    }
}
