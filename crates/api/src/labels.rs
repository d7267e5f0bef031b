//! Labels and annotations. Ownership is decided by UID labels, never by names alone.

/// Standard label: `backlot` on every object that the operator creates.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Value of [`MANAGED_BY`].
pub const MANAGED_BY_VALUE: &str = "backlot";
/// Standard label: the Service to which an EndpointSlice adds endpoints.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Standard label: the controller of an EndpointSlice.
pub const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Value of [`SLICE_MANAGED_BY`] for the slices that Kubernetes derives from a Service's selector.
pub const KUBERNETES_SLICE_CONTROLLER: &str = "endpointslice-controller.k8s.io";
/// Standard label: the engine.
pub const NAME: &str = "app.kubernetes.io/name";
/// Standard label: the Database's name.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Standard label: the component.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Standard label: the engine's version.
pub const VERSION: &str = "app.kubernetes.io/version";
/// Label with the name of the Database.
pub const DATABASE: &str = "backlot.dev/database";
/// Label with the identity of the cluster: `Database.status.clusterUid`.
pub const CLUSTER_UID: &str = "backlot.dev/cluster-uid";
/// Label with the shard of a member.
pub const SHARD: &str = "backlot.dev/shard";
/// Label with the ordinal of a member.
pub const ORDINAL: &str = "backlot.dev/ordinal";
/// Label with the name of a member's volume in the manifest.
pub const VOLUME: &str = "backlot.dev/volume";
/// Label with the name of the DatabaseClass.
pub const CLASS: &str = "backlot.dev/class";
/// Annotation of the cluster Secret: the bootstrap and membership state of each replication group.
/// It outlives the Database if the volumes are retained.
pub const BOOTSTRAPPED: &str = "backlot.dev/bootstrapped";
/// Marks a volume claim whose member has left the database. The member's ordinal is not reused
/// while the claim exists.
pub const LEFT: &str = "backlot.dev/left";
/// Annotation of a cluster Secret: comma-separated UIDs of the clusters that in-place restores have
/// superseded.
pub const SUPERSEDED: &str = "backlot.dev/superseded-clusters";
/// On a volume: its reclaim policy was set to `Retain` because of `deletionPolicy: Retain`.
pub const RETAINED: &str = "backlot.dev/retained";
/// On the EndpointSlice of an elected leader: the cluster IP of the Service. `backlot-reaper` uses
/// it to abort connections to a former leader.
pub const LEADER_SERVICE_IP: &str = "backlot.dev/leader-service-ip";
/// On the EndpointSlice of the followers: the cluster IP of the read-only Service.
pub const READ_SERVICE_IP: &str = "backlot.dev/read-service-ip";
/// On an EndpointSlice: its version, `<lineage>.<epoch>`, which never decreases. The lineage counts
/// volume rollbacks, and the epoch identifies the leader's election.
pub const ROUTE_EPOCH: &str = "backlot.dev/route-epoch";
/// Annotation of an exposed Service: comma-separated keys of the annotations that Backlot set.
pub const EXPOSED: &str = "backlot.dev/exposed";
/// Finalizer of a Database that needs cleanup: deleting its volumes, archiving its last log segments
/// or ending an import. Only `deletionPolicy` determines whether the volumes are deleted.
pub const FINALIZER: &str = "backlot.dev/cleanup";
/// On a pod that reads a database image's manifest: identifies that image.
pub const INSPECTS: &str = "backlot.dev/inspects";
/// On a pod: the operator image that it was created with.
pub const AGENT: &str = "backlot.dev/agent";
/// On a pod: the number of the pod configuration (revision) that it was created from.
pub const REVISION: &str = "backlot.dev/revision";
/// Marks a DatabaseBackup and its VolumeSnapshot as created by a schedule.
pub const SCHEDULED: &str = "backlot.dev/scheduled";
/// Marks a DatabaseBackup that the operator created ahead of its schedule.
pub const EXTRA: &str = "backlot.dev/extra";
/// On a restore verification Database: name of the Database whose backup it verifies.
pub const VERIFIES: &str = "backlot.dev/verifies";
/// On a backup or restore pod: the label identifies the job, and the annotation names the job's
/// Secret.
pub const JOB: &str = "backlot.dev/job";
/// On a backup or restore pod: name of the BackupStore.
pub const STORE: &str = "backlot.dev/store";
/// Value of the [`NAME`] label on backup, restore and log archiver pods.
pub const MOVER: &str = "backlot-mover";
/// Value of the [`NAME`] label on the pod that lists a store's backups for an administrator.
pub const BACKUP_LISTER: &str = "backlot-list-backups";
/// Annotation of a VolumeSnapshot: metadata about its content, as JSON.
pub const CONTENT: &str = "backlot.dev/content";
/// Annotation of a VolumeSnapshot: a time by which the snapshot had been taken. The source member
/// remained the leader until then.
pub const CUT_BY: &str = "backlot.dev/cut-by";
/// Annotation of a Database: hash of the approved change plan.
pub const APPROVED: &str = "backlot.dev/approved";
/// Annotation of an automatically expanded claim: size of the file system when it was last full.
pub const FULL_AT: &str = "backlot.dev/full-at";
/// Annotation of a claim: `DATABASE-UID/BYTES/CLASS` as the operator requested it, before Kubernetes
/// applied defaults.
pub const CLAIM_REQUEST: &str = "backlot.dev/claim-request";
/// Finalizer of a DatabaseAccount: blocks deletion until the engine has dropped the user.
pub const DROP_USER: &str = "backlot.dev/drop-user";
/// On a user-managed ConfigMap or Secret: with the value `true`, every Database in the namespace may
/// use its content in `spec.files` and `spec.tls.secretRef`.
pub const READABLE: &str = "backlot.dev/readable";
/// On a user-managed Secret: name of the DatabaseAccount that may read a password from it or write
/// connection details to it.
pub const ACCOUNT: &str = "backlot.dev/account";
/// On a Secret that requests a copy of an account's credentials: namespace of the DatabaseAccount.
pub const ACCOUNT_NAMESPACE: &str = "backlot.dev/account-namespace";
/// Finalizer of a `DatabaseObject` with `deletionPolicy: Delete`.
pub const DROP_OBJECT: &str = "backlot.dev/drop-object";
/// Annotation of a member pod during a rotation. Changing it makes the kubelet refresh mounted
/// Secrets immediately.
pub const ROTATION: &str = "backlot.dev/rotation";
/// Annotation of a Service that has, or may still have, a `TLSRoute` of the same name.
pub const GATEWAY: &str = "backlot.dev/gateway";
/// On hub Secrets and fleet API objects: name of the site.
pub const SITE: &str = "backlot.dev/site";
/// Annotation of a Database: the DatabaseRollout that last modified it.
pub const ROLLOUT: &str = "backlot.dev/rollout";
/// Annotation of a Database: the user who last modified it in the console.
pub const EDITED_BY: &str = "backlot.dev/edited-by";
/// Annotation of a new Database that must not adopt the data of a deleted one. A site requires it
/// from the hub. The operator removes it once the Database has its own cluster UID.
pub const FORBID_ADOPTION: &str = "backlot.dev/forbid-adoption";
/// Finalizer of a DatabaseLink or LocalDatabaseLink: blocks deletion until the linked databases
/// have processed the removal.
pub const UNLINK: &str = "backlot.dev/unlink";
/// Annotation with which a user confirms that deleting the LocalDatabaseLink may make the Database
/// an independent writer. Its value is the link's UID. A hub cannot set it.
pub const PROMOTE: &str = "backlot.dev/promote-accept-data-loss";
/// Annotation: the inherited labels and annotations last applied to the object, as JSON.
pub const INHERITED: &str = "backlot.dev/inherited";
/// Annotation of a pod: hash of the pod defaults and pull Secret names that it was created with.
pub const POD_DEFAULTS: &str = "backlot.dev/pod-defaults";
/// Annotation of the temporary Database of an in-place restore: UID of the DatabaseOperation that
/// requested the restore.
pub const RESTORE_OPERATION: &str = "backlot.dev/restore-operation";
/// Annotation of a Database whose `spec.restoreFrom` or `spec.importFrom` is done: UID of the
/// resulting cluster.
pub const RESTORED_CLUSTER: &str = "backlot.dev/restored-cluster";
/// Annotation of a Database: the `status.import.id` of an import whose source needs no cleanup.
pub const SKIP_IMPORT_CLEANUP: &str = "backlot.dev/skip-import-cleanup";
/// Annotation of a DatabaseOperation or DatabaseBackup: its original UID and final status.
pub const RECEIPT: &str = "backlot.dev/receipt";
/// Annotation of a retained volume: an encrypted copy of the cluster's Secret.
pub const ESCROW: &str = "backlot.dev/escrow";
/// Annotation of a retained volume: a digest of the copy of the cluster Secret in [`ESCROW`].
pub const ESCROW_DIGEST: &str = "backlot.dev/escrow-digest";
/// Annotation of a retained volume: the serial number of the Secret in [`ESCROW`].
pub const ESCROW_SERIAL: &str = "backlot.dev/escrow-serial";
/// Annotation of a cluster's Secret: the namespace in which the Database's replication link was set
/// up.
pub const LINK_NAMESPACE: &str = "backlot.dev/link-namespace";
/// Label of generated objects that contain addresses. If restored into another namespace, they
/// would direct clients to the original database.
pub const EXCLUDE_FROM_BACKUP: &str = "velero.io/exclude-from-backup";
