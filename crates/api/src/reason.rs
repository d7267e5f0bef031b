//! The reasons of all conditions and events.
//!
//! Logic depends on reasons and on structured status, never on the text of a message.

use backlot_standard::link::ReplicationState;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Serialize;
use strum::{Display, EnumMessage, EnumString, IntoStaticStr, VariantArray};

/// The cause of a condition or an event.
///
/// The name of a variant is its value in the API and in metric labels. Its documentation becomes
/// `docs/reference/reasons.md`.
///
/// ```
/// use backlot_api::Reason;
///
/// assert_eq!("NoQuorum".parse(), Ok(Reason::NoQuorum));
/// assert_eq!(Reason::NoQuorum.as_str(), "NoQuorum");
/// ```
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Display,
    EnumMessage,
    EnumString,
    IntoStaticStr,
    VariantArray,
)]
pub enum Reason {
    // General
    /// The resource matches its spec and is usable.
    Ready,
    /// The operation finished successfully.
    Complete,
    /// The backup or restore is starting.
    Starting,
    /// The backup is in progress.
    Running,
    /// The backup is waiting for a member, its pod or its volume snapshots.
    Waiting,
    /// `spec.paused` is set, so no changes are applied.
    Paused,
    /// The state of the members is unknown. The `Ready` condition of the Database has the cause.
    NotObserved,
    /// The referenced Database does not exist.
    DatabaseNotFound,
    /// The referenced Database is not ready.
    DatabaseNotReady,
    /// The database image does not support the requested feature.
    Unsupported,
    /// An object that Backlot needs to create already exists and has a different owner.
    NameConflict,
    /// The Kubernetes API rejected a write, for example because of RBAC, a quota or an admission
    /// policy.
    WriteRejected,
    /// A write to the Kubernetes API failed and will be retried.
    WriteFailed,
    /// The resource works, but a write that the Kubernetes API rejected prevents part of its spec
    /// from taking effect.
    NotFullyApplied,
    /// A site reported a reason that this version of the hub does not know.
    Unrecognized,

    // Availability
    /// No problem is known.
    Healthy,
    /// No change is in progress.
    Settled,
    /// The leader accepts writes.
    LeaderWritable,
    /// Members of a database without a single leader accept writes.
    MembersServing,
    /// The database has no leader that accepts writes.
    NoWritableLeader,
    /// The leader accepts writes, but the write Service does not route to it.
    LeaderNotRouted,
    /// An EndpointSlice of another owner takes part of the traffic of one of the Database's Services.
    ForeignEndpoints,
    /// No member serves clients.
    NoServingMember,
    /// Too few voting members are reachable to accept writes.
    NoQuorum,
    /// The engine rejects writes because it reached a disk or memory limit.
    WritesBlocked,
    /// At least one member is unhealthy or has not started.
    MembersNotReady,
    /// A member is recovering from the loss of its pod or engine process.
    MembersRecovering,
    /// All members run, but the engine reports missing replicas, data or quorum.
    EngineDegraded,
    /// The members elected a new leader.
    LeaderElected,
    /// The operator made the member with the newest data the leader.
    LeaderAssigned,
    /// New members are still catching up and do not vote in leader elections yet.
    VotesMissing,
    /// The requested durability takes effect once a majority of members has all data.
    DurabilityPending,
    /// The durability of acknowledged writes changed.
    DurabilityChanged,
    /// The database image reported a warning. See `status.warnings`.
    ImageWarning,

    // Invalid specs
    /// The spec cannot be applied. Members keep the last accepted spec.
    SpecRefused,
    /// The referenced DatabaseClass does not exist.
    ClassNotFound,
    /// The DatabaseClass does not list the requested version.
    VersionNotFound,
    /// The operator has not read the manifest of the image yet.
    ImageNotInspected,
    /// The image does not conform to a supported version of the image standard.
    ImageRefused,
    /// The spec exceeds a DatabaseQuota of the namespace.
    QuotaExceeded,
    /// The name of the Database has more than 32 characters.
    NameTooLong,
    /// `spec.components` names a component that the image does not have.
    ComponentNotFound,
    /// The engine does not support the requested number of members.
    InvalidMemberCount,
    /// A setting in `spec.config` is unknown, has the wrong type or is out of range.
    InvalidSetting,
    /// The content of an entry of `spec.files` is missing, unreadable or too large.
    InvalidFile,
    /// The setting cannot change after the bootstrap.
    SettingImmutable,
    /// A CPU, memory or storage quantity is invalid.
    InvalidQuantity,
    /// The memory limit is below the minimum of the engine, or too low for the current data.
    MemoryTooSmall,
    /// A leader lease is configured for an engine that runs its own elections.
    InvalidLease,
    /// The engine does not support the requested durability with this number of members.
    InvalidDurability,
    /// A value in a `placement` or in `spec.podMetadata` is invalid or not allowed.
    InvalidPlacement,
    /// A label or annotation is invalid, restricted or managed by Backlot.
    InvalidMetadata,
    /// The maintenance window in `spec.changes` is invalid.
    InvalidChangePolicy,
    /// `spec.tls` is invalid or not supported by the image.
    InvalidTls,
    /// `spec.rotation` is invalid.
    InvalidRotation,
    /// `spec.exposure` is invalid or not allowed by the installation.
    InvalidExposure,
    /// A backup schedule is not a valid cron expression.
    InvalidSchedule,

    // Import
    /// The image does not support `spec.importFrom`, or the Database already has data.
    InvalidImport,
    /// An import is in progress. Clients get access after its cutover.
    Importing,
    /// The import cannot continue. See `status.import.blockers`.
    ImportBlocked,
    /// The import was cancelled, and the Database stays closed to clients.
    ImportCancelled,
    /// The import's objects have not been removed from the source, where they can fill the disk.
    ImportCleanupPending,
    /// The cutover is comparing or copying data.
    CuttingOver,
    /// The cutover waits for `spec.cutover.writesStopped`.
    AwaitingWriteStop,
    /// The Database has no import that is ready for a cutover.
    CutoverRefused,
    /// The cutover has ended without opening the Database. Applications can use the source.
    CutoverAborted,

    // Bootstrap, scaling and deletion
    /// The keys, Services, volumes and first members are being created.
    Creating,
    /// Kubernetes objects are being updated after a spec change.
    Applying,
    /// Pods are being scheduled or engines are starting.
    WaitingForMembers,
    /// A component is waiting for a component that it depends on.
    WaitingForComponent,
    /// The first member is initializing the database.
    Bootstrapping,
    /// The database was initialized.
    Bootstrapped,
    /// The image could not initialize the database. The operator retries.
    BootstrapFailed,
    /// The volume of the first member was replaced during the bootstrap.
    BootstrapVolumeReplaced,
    /// The annotation of the cluster Secret that stores the bootstrap and membership state is
    /// corrupt.
    BootstrapRecordUnreadable,
    /// A volume contains data, although the operator has not initialized the database. The data was
    /// not modified.
    UnexpectedData,
    /// A new member is joining the database.
    Joining,
    /// A new member cannot join until the existing members are running.
    JoinPending,
    /// The image could not add a member. The operator retries.
    JoinFailed,
    /// A member joined the database.
    MemberJoined,
    /// Data is being redistributed across the members.
    Rebalancing,
    /// Data was redistributed across the members.
    Rebalanced,
    /// The image could not redistribute the data. The operator retries.
    RebalanceFailed,
    /// Members are being removed.
    ScalingDown,
    /// A member cannot be removed safely now.
    ScaleDownBlocked,
    /// The image cannot remove members.
    ScaleDownUnsupported,
    /// A member is handing over its data and roles before its removal.
    Leaving,
    /// The image could not remove a member. The operator retries.
    LeaveFailed,
    /// A member left the database.
    MemberLeft,
    /// Retained volumes of former members occupy all member ordinals.
    NoFreeOrdinal,
    /// `spec.stopped` is set and the members are shutting down.
    Stopping,
    /// No member runs. Volumes and credentials are retained.
    Stopped,
    /// The Database is being deleted.
    Deleting,

    // Updates and upgrades
    /// Members are applying changed settings.
    ApplyingSettings,
    /// A member rejected the new settings and keeps the previous ones.
    SettingsNotApplied,
    /// An agent rejected the cluster configuration that the operator sent.
    ViewRefused,
    /// Members are restarting one at a time.
    Restarting,
    /// A restart is waiting until it is safe to stop the next member.
    RestartPending,
    /// A rolling update is in progress.
    Updating,
    /// Kubernetes would reject the updated pods, or they could not start.
    UpdateRefused,
    /// An updated member is not becoming ready, so the rolling update has stopped.
    UpdateStopped,
    /// The CPU or memory of a running member is being increased.
    Resizing,
    /// A pod could not be resized in place and will be replaced instead.
    ResizeFailed,
    /// A member is being replaced by one with a different placement or volume.
    Moving,
    /// Moving a member to new volumes is waiting until all members are healthy.
    MovePending,
    /// The change requires moving members to new volumes, which this database does not allow.
    MoveRefused,
    /// A change requires approval.
    WaitingForApproval,
    /// A change requires a recent backup.
    WaitingForBackup,
    /// A change is waiting for the maintenance window.
    WaitingForMaintenanceWindow,
    /// The members run the default version of the class, or a later one.
    UpToDate,
    /// The class recommends a newer version or image.
    NewerVersion,
    /// The members run a deprecated version.
    Deprecated,
    /// A version upgrade is in progress.
    Upgrading,
    /// The engine cannot add or move members during an upgrade.
    BlockedByUpgrade,
    /// There is no upgrade path from the running version to the requested one.
    UpgradeUnsupported,
    /// A step of the upgrade failed. The operator retries.
    UpgradeStepFailed,
    /// A major upgrade cannot start until a problem is fixed. The old version serves clients.
    UpgradeBlocked,
    /// An attempt at a major upgrade failed, and the old version serves clients again.
    UpgradeRolledBack,
    /// The upgrade can no longer be rolled back.
    PointOfNoReturnPassed,
    /// The upgrade finished.
    UpgradeCompleted,

    // Pods and volumes
    /// A member pod cannot be scheduled or started.
    PodNotStarting,
    /// A pod must finish terminating before it is replaced.
    PodTerminating,
    /// A label that Services and the PodDisruptionBudget select on was changed.
    PodRelabelled,
    /// A terminated pod was replaced.
    PodReplaced,
    /// A member that lost its volume is being replaced.
    Replacing,
    /// A member is being replaced by one with a new copy of the data.
    Rebuilding,
    /// The rebuild of a member is waiting until the other members are healthy.
    RebuildPending,
    /// The volume of a member is gone, and replacing the member automatically is not safe.
    VolumeLost,
    /// The claim of a member was deleted and will be removed with its pod.
    VolumeTerminating,
    /// A claim that has no volume yet is being recreated with the current size and StorageClass.
    ReplacingClaim,
    /// An admission policy or a restore gave a claim another StorageClass than the spec names.
    StorageClassOverridden,
    /// A volume is at least 80% full.
    VolumeNearlyFull,
    /// The storage driver is expanding volumes.
    VolumeExpanding,
    /// The storage driver could not expand a volume.
    VolumeResizeFailed,
    /// The volumes and the cluster Secret of a deleted Database were retained.
    VolumesRetained,
    /// Claims with the name of this Database contain the data of a different database.
    VolumeIdentityMismatch,
    /// Retained volumes with this name belong to a Database of a different class.
    RetainedClassMismatch,
    /// A Database that was created through the hub has the name of retained data.
    AdoptionForbidden,
    /// The cluster Secret records an initialized database, but none of its volumes exists.
    RetainedVolumesMissing,

    // Secrets, TLS and external access
    /// The cluster Secret was deleted. Members keep running.
    SecretMissing,
    /// The operator recreated the deleted cluster Secret with the same content.
    SecretRestored,
    /// The cluster Secret was replaced by an older copy.
    SecretOutdated,
    /// An entry in the cluster Secret is corrupt.
    SecretUnreadable,
    /// The connection details exceed the size limit of the binding Secret.
    BindingTooLarge,
    /// The cluster Secret belongs to a different database.
    SecretIdentityMismatch,
    /// A password was removed from the cluster Secret.
    CredentialMissing,
    /// All members reject unencrypted connections.
    TlsRequired,
    /// Members accept both encrypted and unencrypted connections.
    TlsOptional,
    /// TLS is turned off.
    TlsDisabled,
    /// Members are applying a new TLS configuration.
    TlsChanging,
    /// The operator is waiting for cert-manager to issue a certificate.
    CertificateRequested,
    /// The certificate request failed or was denied.
    CertificateNotIssued,
    /// The server certificate has expired.
    CertificateExpired,
    /// Missing TLS keys were regenerated. Clients must read their binding Secret again.
    KeysReplaced,
    /// A requested credential rotation has not finished.
    RotationRequested,
    /// A scheduled credential rotation is in progress.
    Rotating,
    /// A credential rotation cannot start yet.
    RotationPending,
    /// A credential rotation finished.
    Rotated,
    /// The external endpoint is not ready. Clients inside the Kubernetes cluster are served.
    ExposurePending,

    // Accounts and database objects
    /// The account has not been applied on all members yet.
    AccountPending,
    /// The user name, a grant or the rotation settings are invalid.
    InvalidAccount,
    /// The password Secret is missing or its password is invalid.
    InvalidPassword,
    /// The binding Secret of the account has not been written yet.
    BindingPending,
    /// The DatabaseObject has not been applied to the engine yet.
    ObjectPending,
    /// The type, name or settings of the DatabaseObject are invalid.
    InvalidObject,
    /// The engine rejected the account or object. The operator retries.
    RejectedByEngine,
    /// The object was changed in the engine and differs from its spec.
    Drifted,
    /// The engine cannot drop the account or object.
    DropRefused,

    // Classes
    /// The images of the class are being inspected.
    Inspecting,
    /// All versions of the class are usable.
    Inspected,
    /// No version of the class is usable.
    NoVersions,

    // Operations
    /// The operation or backup is waiting for an earlier one, or for a free slot of its store.
    Queued,
    /// The operation is finishing its current step before it is cancelled.
    Cancelling,
    /// The operation was cancelled.
    Cancelled,
    /// The deadline of the operation has passed.
    DeadlineExceeded,
    /// The resource was restored from a namespace backup without its status and is not run again.
    Interrupted,
    /// A newer restore replaced this one.
    Superseded,
    /// The Database has no member with this name.
    MemberNotFound,
    /// The operation is waiting for another change to the members.
    MembersChanging,
    /// A planned switchover is in progress.
    SwitchingOver,
    /// The members elected a different leader than the requested one.
    DifferentLeaderElected,
    /// A leader change or a link switchover would lose data that the engine has not replicated.
    UnreplicatedData,
    /// The remaining members are recovering from the loss of quorum.
    Recovering,
    /// A majority of the members is running and electing a leader, so no recovery is forced.
    Electing,
    /// An unreachable member may have data that no other member has.
    LossNotProven,
    /// The database already has a leader, so quorum recovery is not needed.
    RecoveryNotNeeded,
    /// No member has data to recover from.
    NoMemberHasData,
    /// The cluster UID in the operation differs from that of the Database.
    ClusterUidMismatch,
    /// The leader has changed since the operation was prepared.
    StaleEpoch,
    /// A maintenance task is running.
    Maintaining,
    /// The image has no maintenance task with this name.
    TaskNotFound,
    /// The maintenance task failed on a member.
    TaskFailed,

    // Backups
    /// The Database has a current backup.
    BackedUp,
    /// The backup is complete.
    Stored,
    /// The current data has no complete backup.
    NoBackupYet,
    /// A scheduled backup is late.
    BackupOverdue,
    /// A backup failed.
    BackupFailed,
    /// The image does not support this backup method.
    BackupUnsupported,
    /// The engine has no log that can be archived.
    LogArchiveUnsupported,
    /// Recent log segments have not been archived.
    LogArchiveLagging,
    /// The newest backup or its log is missing, damaged or belongs to data that has since diverged.
    ArchiveDamaged,
    /// The last writes before the shutdown may be missing from the store.
    FinalLogNotArchived,
    /// The newest backup cannot be restored onto the current spec.
    NotRestorable,
    /// The BackupStore does not exist or is not available to this namespace.
    StoreNotFound,
    /// The BackupStore does not allow this VolumeSnapshotClass.
    SnapshotClassNotFound,
    /// The store passed a write, read and list test.
    StoreAvailable,
    /// The store is unreachable or full, or rejects the credentials.
    StoreFailed,
    /// The pod that transfers backup data cannot start.
    MoverNotStarting,
    /// No backup was verified within twice the configured interval.
    VerificationOverdue,

    // Restores
    /// A restore is in progress.
    Restoring,
    /// All members are running, and clients are blocked until the restore finishes.
    Loading,
    /// The restore finished.
    Restored,
    /// A restore attempt failed and will be retried.
    RestoreRetrying,
    /// The restore failed and will not be retried.
    RestoreFailed,
    /// The requested restore is not possible.
    RestoreRefused,
    /// A resource that an unfinished restore needs was deleted.
    RestoreInterrupted,
    /// The BackupStore does not allow this namespace to restore the backup.
    RestoreNotGranted,
    /// The VolumeSnapshot does not exist or cannot be used.
    SnapshotNotFound,
    /// The masking image is processing the restored data.
    Masking,
    /// The BackupStore has no data masking image with this name.
    MaskNotFound,
    /// The masking image failed.
    MaskFailed,
    /// The integrity check of the restored data did not finish and will be retried.
    NotVerifiedYet,
    /// The backup could not be restored, or the restored data is corrupt.
    VerificationFailed,

    // Rollouts
    /// The rollout is checking that the Databases it has updated stay healthy before it continues.
    Soaking,
    /// The canary Databases were updated, and the rollout is waiting for a user to let it continue.
    CanariesDone,
    /// None of the remaining Databases can be updated now.
    Blocked,
    /// A Database failed after its update, so the rollout has stopped.
    Halted,
    /// All remaining Databases would refuse the change.
    Refused,
    /// The spec of the rollout is invalid.
    InvalidRollout,
    /// The selector matches no Database.
    NothingSelected,
    /// The rollout is reverting its changes.
    RollingBack,
    /// The rollout finished.
    RolledOut,
    /// The rollback finished.
    RolledBack,

    // Cross-cluster replication
    /// Replication has not started.
    NotStarted,
    /// The linked Database has applied the current configuration of the replication link.
    Applied,
    /// The target is receiving its initial copy of the data.
    Seeding,
    /// The replica cannot reach the source yet.
    Connecting,
    /// The replica is applying a backlog of changes.
    CatchingUp,
    /// Replication is working.
    Replicating,
    /// The replica is connected but makes no progress.
    Stalled,
    /// The replication lag is too high for a switchover.
    Lagging,
    /// The replica cannot follow the history of the source.
    Diverged,
    /// After a forced failover, the former writer needs a new copy of the data.
    NeedsReseed,
    /// The Database is a read-only replica.
    Mirror,
    /// The link blocks writes to this Database.
    Fenced,
    /// The hub cannot reach the Kubernetes cluster (site) in which the Database runs.
    SiteUnreachable,
    /// No replica of the operator is ready, so the status of the Database is not updated.
    OperatorDown,
    /// The operator of a site has not confirmed the current state of the link.
    WaitingForSite,
    /// No LinkGrant allows this link.
    NotGranted,
    /// The replication endpoint has no address yet.
    EndpointPending,
    /// The replication endpoint is invalid or not allowed by the installation.
    InvalidEndpoint,
    /// The Database has no member of the component that runs the replication.
    WorkerMissing,
    /// The two Databases cannot replicate to each other.
    Incompatible,
    /// The target Database of the replication link already contains data.
    NotEmpty,
    /// A Database is already part of another link.
    AlreadyLinked,
    /// The switchover timed out, and the original writer accepts writes again.
    SwitchoverAbandoned,
    /// A forced failover is not possible in the current state.
    ForceRefused,
    /// Replacing the mirror's data with a new copy (a reseed) is not possible, or would leave no
    /// complete copy of the data.
    ReseedRefused,
    /// A linked Database was replaced by a different one with the same name.
    Replaced,
    /// The deletion of a LocalDatabaseLink is waiting for an explicit promotion of its Database.
    PromotionRequired,
    /// A Database left the link and may accept writes independently.
    Released,
    /// A site has a newer state of the link than the hub.
    HubOutdated,
    /// The hub and a site disagree about the version (epoch) of the link's configuration.
    EpochMismatch,
    /// The DatabaseLink was deleted.
    LinkDeleted,
    /// At most one of the two Databases accepts writes.
    SingleWriter,
    /// Both Databases accept writes by design.
    MultipleWriters,
    /// Both Databases may accept writes independently (split brain).
    NotFenced,
}

impl Reason {
    /// The reason of a condition, or [`Self::Unrecognized`] if another Backlot version wrote it.
    pub fn of(condition: &Condition) -> Self {
        condition.reason.parse().unwrap_or(Self::Unrecognized)
    }

    /// Returns the reason as it appears in conditions and events.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Whether the condition has one of these reasons.
pub fn has_reason(condition: &Condition, reasons: &[Reason]) -> bool {
    reasons.iter().any(|reason| condition.reason == *reason)
}

impl PartialEq<Reason> for String {
    fn eq(&self, reason: &Reason) -> bool {
        self == reason.as_str()
    }
}

impl From<ReplicationState> for Reason {
    fn from(flow: ReplicationState) -> Self {
        match flow {
            ReplicationState::Connecting => Self::Connecting,
            ReplicationState::CatchingUp => Self::CatchingUp,
            ReplicationState::Replicating => Self::Replicating,
            ReplicationState::Stalled => Self::Stalled,
            ReplicationState::Diverged => Self::Diverged,
        }
    }
}
