//! Decides whether a member accepts a configuration from the operator (SPEC.md, appendix A).
//!
//! Invariant: the stored view belongs to this cluster, and neither its generation nor its operator
//! epoch ever decreases.

use backlot_standard::link::LinkView;
use backlot_standard::view::ClusterView;

/// Why the agent rejected a configuration (cluster view) from the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The operator's configuration was not signed by the cluster's CA.
    #[error(
        "rejected the operator's configuration: its signature does not match this database's CA"
    )]
    Signature,
    /// The operator's configuration is for another cluster.
    #[error(
        "the operator's configuration is for cluster {theirs}, but this member belongs to {ours}"
    )]
    Cluster {
        /// The cluster UID in the operator's configuration.
        theirs: String,
        /// This member's cluster UID.
        ours: String,
    },
    /// The operator's configuration is for a Database in another namespace.
    #[error(
        "the operator's configuration is for namespace {0}, but this member runs in another \
         namespace"
    )]
    Namespace(String),
    /// The operator's configuration cannot be parsed.
    #[error("the operator's configuration cannot be read: {0}")]
    Unreadable(String),
    /// The configuration received from the operator is older than the stored configuration.
    #[error(
        "rejected outdated configuration from the operator: generation {given} is older than \
         {held}, which this agent holds"
    )]
    Older {
        /// Generation of the configuration that was just received from the operator.
        given: u64,
        /// Generation of the operator's configuration that this agent has stored.
        held: u64,
    },
    /// The cluster view comes from an operator that is no longer the leader.
    #[error(
        "rejected configuration from a former operator leader: epoch {given} is older than {seen}"
    )]
    OldEpoch {
        /// Operator epoch in the received configuration. It identifies the sender's term as the
        /// leading operator replica.
        given: u64,
        /// Highest operator epoch received. Lower epochs come from an operator replica that is no
        /// longer the leader.
        seen: u64,
    },
    /// The received configuration from the operator has outdated link state. Contains the epoch of
    /// the stored link state.
    #[error(
        "the operator's configuration has outdated replication link state: this member already \
         has the newer link epoch {0}, so the cluster Secret was lost or restored \
         (docs/concepts/cross-cluster-replication.md)"
    )]
    OldLink(u64),
    /// The configuration received from the operator has the same generation as the stored one, but
    /// different content.
    #[error(
        "rejected the operator's configuration: generation {0} is already stored with different \
         content"
    )]
    Different(u64),
}

/// Parses the operator's configuration from JSON.
///
/// # Errors
///
/// Fails if the payload is malformed or the view is for another cluster.
pub fn parse(payload: &str, cluster_uid: &str) -> Result<ClusterView, Refusal> {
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

/// Checks that the operator's configuration is for this member's namespace. A member restored into
/// another namespace has the original's keys and cluster UID, but must never use the original's
/// addresses.
///
/// # Errors
///
/// Fails if both namespaces are known and they differ.
pub fn check_namespace(view: &ClusterView, own: Option<&str>) -> Result<(), Refusal> {
    match (&view.namespace, own) {
        (Some(theirs), Some(own)) if theirs != own => Err(Refusal::Namespace(theirs.clone())),
        _ => Ok(()),
    }
}

/// Whether the replication link state `new` may replace the stored state. A newer configuration
/// generation does not prove this: an operator whose objects were restored from a backup sends old
/// link state in new generations.
pub fn may_replace_link(new: Option<&LinkView>, held: &LinkView) -> bool {
    let version = |it: &LinkView| (it.serial, it.link.epoch);
    new.map_or(held.link.role.accepts_writes(), |new| {
        version(new) >= version(held)
    })
}

/// Checks that `new` may replace the stored configuration from the operator.
///
/// # Errors
///
/// Fails if the operator epoch, link state or generation of `new` is stale, or if `new` reuses a
/// generation with different content.
pub fn check_replacement(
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
        .filter(|it| !may_replace_link(new.link.as_ref(), it))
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
        parse(&payload.to_string(), "uid")
    }

    #[test]
    fn only_newer_views_of_the_same_cluster_are_accepted() {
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
            assert_eq!(check_replacement(&new, Some(&held), 3), expected, "{name}");
        }
        let other = view("other", 6, 3, "n");
        assert!(matches!(other, Err(Refusal::Cluster { .. })));
        assert!(matches!(parse("{", "uid"), Err(Refusal::Unreadable(_))));
    }
}
