//! Labels and annotations. Ownership is decided by UID labels, never by names alone.

/// Standard label: `backlot` on everything the operator makes.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Value of [`MANAGED_BY`].
pub const MANAGED_BY_VALUE: &str = "backlot";
/// Standard label: the engine.
pub const NAME: &str = "app.kubernetes.io/name";
/// Standard label: the Database's name.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// Standard label: the component.
pub const COMPONENT: &str = "app.kubernetes.io/component";
/// Standard label: the engine's version.
pub const VERSION: &str = "app.kubernetes.io/version";
/// Name of the Database.
pub const DATABASE: &str = "backlot.dev/database";
/// Identity of the cluster: `Database.status.clusterUid`.
pub const CLUSTER_UID: &str = "backlot.dev/cluster-uid";
/// Shard of a member.
pub const SHARD: &str = "backlot.dev/shard";
/// Ordinal of a member.
pub const ORDINAL: &str = "backlot.dev/ordinal";
/// Name of a member's volume in the manifest.
pub const VOLUME: &str = "backlot.dev/volume";
/// Name of the DatabaseClass.
pub const CLASS: &str = "backlot.dev/class";
/// On the cluster's Secret: the founding record by group, kept with retained volumes.
pub const FOUNDED: &str = "backlot.dev/founded";
/// On a claim: the member has left; its volume is kept and the ordinal is not used again while it
/// exists.
pub const LEFT: &str = "backlot.dev/left";
/// Annotation of a cluster's Secret: UIDs of the clusters that restores in place have set aside, with commas between.
pub const SET_ASIDE: &str = "backlot.dev/set-aside";
/// On a volume: it was set to Retain because of `deletionPolicy: Retain`.
pub const RETAINED: &str = "backlot.dev/retained";
/// On the EndpointSlice of a leader that agents elect: the Service's cluster IP, for the connection reaper.
pub const LEADER_SERVICE_IP: &str = "backlot.dev/leader-service-ip";
/// On the EndpointSlice of that leader's followers: the read-only Service's cluster IP.
pub const READ_SERVICE_IP: &str = "backlot.dev/read-service-ip";
/// On an EndpointSlice: lineage and epoch of the route, `<lineage>.<epoch>`; only ever raised.
pub const ROUTE_EPOCH: &str = "backlot.dev/route-epoch";
/// Annotation of a Service that is exposed: the keys of the others that Backlot has set, with commas.
pub const EXPOSED: &str = "backlot.dev/exposed";
/// Finalizer of Databases with `deletionPolicy: Delete`.
pub const FINALIZER: &str = "backlot.dev/delete-volumes";
/// On an inspection pod: the image it looks at.
pub const INSPECTS: &str = "backlot.dev/inspects";
/// On a pod: the operator image that it was created with.
pub const AGENT: &str = "backlot.dev/agent";
/// On a pod: the revision of its group's record that it was made from.
pub const REVISION: &str = "backlot.dev/revision";
/// On a Backup and its VolumeSnapshot: the operator made it, by a schedule.
pub const SCHEDULED: &str = "backlot.dev/scheduled";
/// On a Database that the operator made to try a backup: name of the Database whose backup it is.
pub const VERIFIES: &str = "backlot.dev/verifies";
/// On a mover's pod: which work it does; as an annotation, the Secret that has it.
pub const JOB: &str = "backlot.dev/job";
/// On a mover's pod: name of the BackupStore.
pub const STORE: &str = "backlot.dev/store";
/// Value of [`NAME`] on movers' pods.
pub const MOVER: &str = "backlot-mover";
/// Annotation of a VolumeSnapshot: what it holds.
pub const CONTENT: &str = "backlot.dev/content";
/// Annotation of a VolumeSnapshot: a time at which it was cut, and its member had led all the while.
pub const CUT_BY: &str = "backlot.dev/cut-by";
/// Annotation of a Database: hash of the plan that a person has approved.
pub const APPROVED: &str = "backlot.dev/approved";
/// Annotation of a claim that grows by itself: size of the file system that was last found full.
pub const FULL_AT: &str = "backlot.dev/full-at";
/// Finalizer of Accounts: the engine drops the user first.
pub const DROP_USER: &str = "backlot.dev/drop-user";
/// On a Secret of somebody else's: name of the Account that may read its password, or put its binding into it.
pub const ACCOUNT: &str = "backlot.dev/account";
/// On a Secret that asks for a binding: namespace of that Account.
pub const ACCOUNT_NAMESPACE: &str = "backlot.dev/account-namespace";
/// Finalizer of a `DatabaseObject` with `deletionPolicy: Delete`.
pub const DROP_OBJECT: &str = "backlot.dev/drop-object";
/// Annotation of a member's pod amid a rotation. Its change makes the kubelet bring the Secret's files now, not within a minute.
pub const ROTATION: &str = "backlot.dev/rotation";
/// Annotation of a Service that has, or may still have, a `TLSRoute` of the same name.
pub const GATEWAY: &str = "backlot.dev/gateway";
/// On a Secret of the hub, and on what the view shows: name of the site.
pub const SITE: &str = "backlot.dev/site";
/// Annotation of a Database: the Rollout that edited it last.
pub const ROLLOUT: &str = "backlot.dev/rollout";
/// Annotation of a Database: who edited it last through the hub's page.
pub const EDITED_BY: &str = "backlot.dev/edited-by";
/// Finalizer of links and their halves: whom they hold hears of their end first.
pub const UNLINK: &str = "backlot.dev/unlink";
/// Annotation: the inherited labels and annotations that were last applied to the object, as JSON.
pub const INHERITED: &str = "backlot.dev/inherited";
/// Annotation of a pod: hash of the pod defaults and pull Secret names that it was created with.
pub const POD_DEFAULTS: &str = "backlot.dev/pod-defaults";
/// Annotation of a staging Database: UID of the Operation that restores in place.
pub const RESTORE_OPERATION: &str = "backlot.dev/restore-operation";
/// Annotation of a Database whose `spec.restoreFrom` is done: UID of the resulting cluster.
pub const RESTORED_CLUSTER: &str = "backlot.dev/restored-cluster";
/// Annotation of an Operation or a Backup: the UID under which it ran, and its final status.
pub const RECEIPT: &str = "backlot.dev/receipt";
/// Annotation of a retained volume: an encrypted copy of the cluster's Secret.
pub const ESCROW: &str = "backlot.dev/escrow";
/// Annotation of a retained volume: a digest of the content of [`ESCROW`].
pub const ESCROW_DIGEST: &str = "backlot.dev/escrow-digest";
/// Annotation of a retained volume: the serial number of the Secret in [`ESCROW`].
pub const ESCROW_SERIAL: &str = "backlot.dev/escrow-serial";
/// Annotation of a cluster's Secret: the namespace in which its link was recorded.
pub const LINK_NAMESPACE: &str = "backlot.dev/link-namespace";
/// Label of generated objects that hold addresses. Restored into another namespace, they would lead clients to the original.
pub const EXCLUDE_FROM_BACKUP: &str = "velero.io/exclude-from-backup";
