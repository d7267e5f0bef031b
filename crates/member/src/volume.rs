//! Determines the owner of a volume from its identity stamp (ADR 7).
//!
//! Invariant: a volume belongs to this member only if its stamp names this member.

use serde::{Deserialize, Serialize};

/// The identity that is stored on a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stamp {
    /// Cluster that the volume belongs to.
    pub cluster_uid: String,
    /// Member that the volume belongs to.
    pub member: String,
    /// Random identity of the volume.
    pub incarnation: String,
}

/// Whether the data volume belongs to this member, belongs to another member or is unusable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// No volume: the member is stateless. The agent's state is on tmpfs.
    None,
    /// The volume's identity file names this member.
    Ours {
        /// Identity of the volume.
        incarnation: String,
    },
    /// The volume belongs to another member, or has data but no identity file.
    Foreign {
        /// Explains why the volume is not considered to belong to this member.
        message: String,
    },
    /// The volume cannot be read or written.
    Unusable {
        /// Describes the error.
        message: String,
    },
}

impl Volume {
    /// Classifies a volume by comparing its identity file with this member's identity.
    pub fn stamped(stamp: Stamp, cluster_uid: &str, member: &str) -> Self {
        if stamp.cluster_uid == cluster_uid && stamp.member == member {
            return Self::Ours {
                incarnation: stamp.incarnation,
            };
        }
        let message = format!(
            "the volume belongs to member {} of cluster {}, but is mounted by member {member} \
             of cluster {cluster_uid}",
            stamp.member, stamp.cluster_uid
        );
        Self::Foreign { message }
    }

    /// Returns the state of a volume that contains `file` but no identity file.
    pub fn unstamped(file: &str) -> Self {
        let message = format!(
            "the volume contains `{file}` but has no identity stamp (the file that records which \
             member owns the volume); give the member an empty volume, or restore that file"
        );
        Self::Foreign { message }
    }

    /// Returns the state of a volume copied from `namespace`, for an engine that must not start on
    /// such a copy because it could contact the original members.
    pub fn copied_from(namespace: &str) -> Self {
        let message = format!(
            "the volume was copied from namespace {namespace} and cannot be used, because the \
             engine could connect to the original members at the addresses stored in its data. \
             Restore a backup with spec.restoreFrom instead"
        );
        Self::Foreign { message }
    }

    /// Whether the agent may use the state that is stored on this volume.
    pub fn is_own(&self) -> bool {
        matches!(self, Self::None | Self::Ours { .. })
    }
}
