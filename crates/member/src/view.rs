//! Which cluster view a member takes.
//!
//! Invariant: what is held belongs to this cluster, and is never older than what was held before,
//! neither by generation nor by the operator's epoch.

use backlot_standard::link::LinkView;
use backlot_standard::view::ClusterView;

/// Why a view is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The signature is not by the cluster's CA.
    #[error("the view's signature is not by this cluster's CA")]
    Signature,
    /// It is for another cluster.
    #[error("the view is of cluster {theirs}, this member belongs to {ours}")]
    Cluster {
        /// Cluster of the view.
        theirs: String,
        /// Cluster of this member.
        ours: String,
    },
    /// It is for a Database in another namespace.
    #[error("the view is for namespace {0}, but this member runs in another namespace")]
    Namespace(String),
    /// It cannot be read.
    #[error("the view cannot be read: {0}")]
    Unreadable(String),
    /// It is older than the one held.
    #[error("the view's generation {given} is older than {held}, which this agent holds")]
    Older {
        /// Generation given.
        given: u64,
        /// Generation held.
        held: u64,
    },
    /// It is by an operator that is no longer the leader.
    #[error("the view's epoch {given} is older than {seen}, which this agent has seen")]
    OldEpoch {
        /// Epoch given.
        given: u64,
        /// Highest epoch seen.
        seen: u64,
    },
    /// It knows less of the link than the one held.
    #[error("it is behind epoch {0} of the link; the Secret was lost or restored (docs/links.md)")]
    OldLink(u64),
    /// Same generation as the one held, different content.
    #[error("another view of the same generation {0} is held")]
    Different(u64),
}

/// Reads a view of this cluster.
pub fn read(payload: &str, cluster_uid: &str) -> Result<ClusterView, Refusal> {
    let view: ClusterView =
        serde_json::from_str(payload).map_err(|error| Refusal::Unreadable(error.to_string()))?;
    if view.cluster_uid != cluster_uid {
        return Err(Refusal::Cluster {
            theirs: view.cluster_uid,
            ours: cluster_uid.to_owned(),
        });
    }
    Ok(view)
}

/// Refuses a view of another namespace. A restored copy has the keys and the cluster UID of the original, but must
/// never use the original's addresses.
pub fn check_namespace(view: &ClusterView, own: Option<&str>) -> Result<(), Refusal> {
    match (&view.namespace, own) {
        (Some(theirs), Some(own)) if theirs != own => Err(Refusal::Namespace(theirs.clone())),
        _ => Ok(()),
    }
}

/// Whether what a view says of the link may replace what is held. An operator whose objects were restored from a backup gives
/// new numbers to old decisions.
pub fn may_follow(new: Option<&LinkView>, held: &LinkView) -> bool {
    let age = |it: &LinkView| (it.serial, it.link.epoch);
    new.map_or(held.link.role.stands_alone(), |new| age(new) >= age(held))
}

/// Compares a view with the one held and the highest epoch seen.
pub fn compare(
    new: &ClusterView,
    held: Option<&ClusterView>,
    seen_epoch: u64,
) -> Result<(), Refusal> {
    if new.operator_epoch < seen_epoch {
        return Err(Refusal::OldEpoch {
            given: new.operator_epoch,
            seen: seen_epoch,
        });
    }
    if let Some(link) = held
        .and_then(|it| it.link.as_ref())
        .filter(|it| !may_follow(new.link.as_ref(), it))
    {
        return Err(Refusal::OldLink(link.link.epoch));
    }
    match held {
        Some(held) if new.generation < held.generation => Err(Refusal::Older {
            given: new.generation,
            held: held.generation,
        }),
        Some(held) if new.generation == held.generation && new != held => {
            Err(Refusal::Different(held.generation))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(uid: &str, generation: u64, epoch: u64, name: &str) -> Result<ClusterView, Refusal> {
        let payload = serde_json::json!({
            "standard": "0.1", "generation": generation, "operatorEpoch": epoch, "clusterUid": uid,
            "clusterName": name, "engineName": "e", "groups": [], "members": [], "components": {},
        });
        read(&payload.to_string(), "uid")
    }

    #[test]
    fn only_the_clusters_own_newer_views_are_held() {
        let held = view("uid", 5, 3, "n").unwrap();
        let cases = [
            ("newer", (6, 3, "n"), Ok(())),
            ("the same again", (5, 3, "n"), Ok(())),
            ("other content", (5, 3, "m"), Err(Refusal::Different(5))),
            (
                "newer by an old operator",
                (6, 2, "n"),
                Err(Refusal::OldEpoch { given: 2, seen: 3 }),
            ),
            (
                "older",
                (4, 3, "n"),
                Err(Refusal::Older { given: 4, held: 5 }),
            ),
        ];
        for (name, (generation, epoch, content), expected) in cases {
            let new = view("uid", generation, epoch, content).unwrap();
            assert_eq!(compare(&new, Some(&held), 3), expected, "{name}");
        }
        let other = view("other", 6, 3, "n");
        assert!(matches!(other, Err(Refusal::Cluster { .. })));
        assert!(matches!(read("{", "uid"), Err(Refusal::Unreadable(_))));
    }
}
