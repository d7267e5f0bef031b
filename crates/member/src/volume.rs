//! Whose volume it is: what follows from its identity stamp.
//!
//! Invariant: a volume is this member's only by a stamp that says so.

use serde::{Deserialize, Serialize};

/// What the stamp says.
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

/// The volume as found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// No volume: the member is stateless. The agent's state is on tmpfs.
    None,
    /// Stamped as this member's.
    Ours {
        /// Identity of the volume.
        incarnation: String,
    },
    /// Somebody else's, or not empty and without a stamp.
    Foreign {
        /// What was found.
        message: String,
    },
    /// Cannot be read or written.
    Unusable {
        /// Why.
        message: String,
    },
}

impl Volume {
    /// A volume with a stamp, as this member sees it.
    pub fn stamped(stamp: Stamp, cluster_uid: &str, member: &str) -> Self {
        if stamp.cluster_uid == cluster_uid && stamp.member == member {
            return Self::Ours {
                incarnation: stamp.incarnation,
            };
        }
        let message = format!(
            "the volume belongs to member {} of cluster {}, this is {member} of {cluster_uid}",
            stamp.member, stamp.cluster_uid
        );
        Self::Foreign { message }
    }

    /// A volume without a stamp that holds this file.
    pub fn unstamped(file: &str) -> Self {
        let message = format!(
            "the volume has no identity stamp but holds `{file}`; give the member an empty volume, \
             or restore the stamp"
        );
        Self::Foreign { message }
    }

    /// A volume from another namespace, of an engine that is not relocatable.
    pub fn copied_from(namespace: &str) -> Self {
        let message = format!(
            "the volume was copied from namespace {namespace}, and this engine could connect to the original \
             members by addresses stored in its data. Restore a Backup with spec.restoreFrom instead"
        );
        Self::Foreign { message }
    }

    /// Whether what the agent stored on it may be gone on with.
    pub fn is_own(&self) -> bool {
        matches!(self, Self::None | Self::Ours { .. })
    }
}
