//! The reasons for which an agent does not run its engine.

use strum::{Display, EnumMessage, EnumString, IntoStaticStr, VariantArray};

/// A known value of `blocked.reason` in a member's status (SPEC.md, appendix A).
///
/// The field itself is a string, because the agent and the operator can have different versions.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Display, EnumMessage, EnumString, IntoStaticStr, VariantArray,
)]
pub enum BlockReason {
    /// The member has not received its configuration from the operator.
    WaitingForView,
    /// The member is waiting for the first member to bootstrap the database.
    WaitingForBootstrap,
    /// The member is waiting for its turn to join, because the engine requires new members to start
    /// one at a time.
    WaitingForAdmission,
    /// The member cannot replicate from the leader with its current data. The data is kept until it
    /// is safe to replace it.
    WaitingForRebuild,
    /// The configuration does not list this member.
    NotAMember,
    /// The member has left the database.
    Removed,
    /// The volume belongs to a different database, member or namespace.
    ForeignVolume,
    /// The volume is not the one that this member joined with.
    VolumeReplaced,
    /// Another container is still using the volume.
    VolumeInUse,
    /// The volume cannot be read or written.
    VolumeUnusable,
    /// The member has joined the database, but its volume is empty.
    DataMissing,
    /// The data is incomplete or too old, and the image cannot copy it from another member.
    DataUnfit,
    /// The engine cannot read the data.
    UnreadableData,
    /// The data predates a forced recovery or a fresh copy from a linked database, so the member
    /// cannot vote or lead.
    HistoryReplaced,
    /// The record of the member's votes is missing or corrupt, so it cannot vote.
    ElectionStateLost,
    /// The engine has removed this member, and its data must not be reused.
    RetiredMember,
    /// The engine cannot start, because it attributes this pod's IP address to another member. The
    /// operator replaces the pod.
    AddressConflict,
    /// The engine exits or times out at every start.
    StartFailed,
    /// A verb of the image failed during the start. The agent retries.
    VerbFailed,
    /// The agent cannot use the manifest of the image.
    ManifestInvalid,
    /// A bootstrap was requested from a member that was not chosen for it.
    NotBootstrapMember,
    /// A bootstrap was requested for a database that is already initialized.
    AlreadyBootstrapped,
    /// A bootstrap was requested, but the volume already contains data.
    DataNotFresh,
}

impl BlockReason {
    /// Whether this reason means that the member is waiting for an expected event, such as
    /// bootstrap, and has not failed.
    pub fn is_waiting(self) -> bool {
        matches!(
            self,
            Self::WaitingForView
                | Self::WaitingForBootstrap
                | Self::WaitingForAdmission
                | Self::WaitingForRebuild
        )
    }
}

impl PartialEq<BlockReason> for String {
    fn eq(&self, reason: &BlockReason) -> bool {
        self == <&str>::from(reason)
    }
}
