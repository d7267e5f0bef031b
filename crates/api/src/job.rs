//! What the operator tells a mover, and what the mover answers. No resources: a file in the mover's pod,
//! and the message of its end.

use std::collections::BTreeMap;

use backlot_standard::backup::Method;
use backlot_standard::segment_names::SegmentNames;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backup::Taken;
use crate::backup_store::Place;
use crate::protection::{Keep, Restored, Volume};

/// Directory with [`JOB`], [`KEYS`], and the store's credentials by the names that they have in its Secret.
pub const DIRECTORY: &str = "/backlot/job";
/// File with the [`Job`].
pub const JOB: &str = "job.json";
/// File with the [`Keyring`].
pub const KEYS: &str = "keys.json";
/// File with the token of the pod's ServiceAccount, where a store wants one.
pub const TOKEN: &str = "token";
/// Where the claim of a store is mounted.
pub const CLAIM: &str = "/backlot/store";
/// File for the [`Outcome`]; Kubernetes keeps 4096 bytes of it.
pub const OUTCOME: &str = "/dev/termination-log";

/// A mover's work. It holds no secret.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// The store.
    pub place: Place,
    /// What is to be done.
    pub task: Task,
    /// Maximum size of all objects of the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
}

/// Kinds of work.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Take a backup, then remove those that are not kept.
    Backup(Cluster, Box<Order>),
    /// Give a backup to the members: the founder alone, or all of a cluster that runs.
    Restore(Cluster, Box<Choice>),
    /// Have a member check its data; and whether an image has masked it.
    Verify(Cluster, bool),
    /// Check that all objects of the backup with this snapshot ID exist.
    CheckPresence(Cluster, String),
    /// Store the logs of these clusters, until that fails for long.
    Archive(Vec<Cluster>),
    /// Print a [`Listed`] for each backup of this namespace, or of all. Only people ask for it, and give the
    /// store's password as a file.
    List(Option<String>),
    /// Find out whether the store can be written, read and listed.
    Probe,
}

impl Task {
    /// Whose members it talks to.
    pub fn clusters(&self) -> &[Cluster] {
        match self {
            Self::Backup(cluster, _)
            | Self::Restore(cluster, _)
            | Self::Verify(cluster, _)
            | Self::CheckPresence(cluster, _) => std::slice::from_ref(cluster),
            Self::Archive(clusters) => clusters,
            Self::List(_) | Self::Probe => &[],
        }
    }
}

/// A cluster as a mover knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Its identity.
    pub uid: String,
    /// Name of its Database.
    pub name: String,
    /// Namespace of its Database.
    #[serde(default)]
    pub namespace: String,
    /// Where in the store the backups lie that it writes or begins with: `namespace/name`.
    pub repository: String,
    /// Members, the best for the work first.
    pub members: Vec<Member>,
    /// Whether its Database is being stopped or deleted.
    #[serde(default)]
    pub is_stopping: bool,
}

impl Cluster {
    /// The top-level directory of its repository, which is named after a namespace.
    pub fn directory(&self) -> &str {
        self.repository.split('/').next().unwrap_or_default()
    }
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its id.
    pub name: String,
    /// `host:port` of its agent.
    pub address: String,
}

/// A backup that is to be taken.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// UID of the Backup: an order that is given twice makes one backup.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Whether a schedule asked for it.
    pub is_scheduled: bool,
    /// Name of the engine.
    pub engine: String,
    /// Its version.
    pub version: String,
    /// How.
    pub method: Method,
    /// Spec, manifest and members, for whoever has nothing but the store.
    pub about: Value,
    /// What stays afterwards; absent: all.
    pub keep: Option<Keep>,
    /// Days that remain restorable regardless of `keep`.
    #[serde(default)]
    pub minimum_retention_days: u32,
    /// UID of the namespace that will own the backup.
    pub namespace_uid: Option<String>,
    /// Whether `spec.copies` grants the backups of earlier namespaces with the same name.
    #[serde(default)]
    pub inherits_backups: bool,
    /// The Database's `logArchive`. Only `false` lets an exhausted quota delete the log of retained backups.
    pub log_archive: Option<bool>,
    /// Whether the cluster was created by a restore.
    #[serde(default)]
    pub is_restored: bool,
    /// How the engine numbers its log segments.
    pub segment_names: Option<SegmentNames>,
}

/// Which backup is restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Choice {
    /// Name of the engine that is to read it.
    pub engine: String,
    /// Its name or snapshot.
    pub backup: Option<String>,
    /// The moment wanted.
    pub time: Option<Timestamp>,
    /// The log position wanted, after the named backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<String>,
    /// Size of the largest backup that the target can hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// What is applied to the data before anybody sees it.
    pub mask: Option<String>,
    /// What the founder's volume is made from, in the place of a backup of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
    /// Only backups of the namespace with this UID may be read. Absent if `spec.copies` allows the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
}

/// Keys by UID of the cluster.
pub type Keyring = BTreeMap<String, Keys>;

/// What opens one repository and one cluster's agents.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Keys {
    /// Password of the repository.
    pub password: String,
    /// The cluster's authority, PEM.
    pub authority: String,
    /// The mover's certificate, PEM.
    pub certificate: String,
    /// Its key, PEM.
    pub key: String,
}

/// A backup that a store has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listed {
    /// Whose: `namespace/name`.
    pub database: String,
    /// Its name.
    pub name: String,
    /// Name of the engine.
    pub engine: String,
    /// Its version.
    pub version: String,
    /// Identity of the cluster that it is of.
    pub cluster_uid: String,
    /// Up to when a log goes on from it.
    pub log_until: Option<Timestamp>,
    /// The rest.
    pub taken: Taken,
}

/// How a job ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The backup is in the store.
    Taken {
        /// What it is.
        taken: Box<Taken>,
        /// Snapshots of the cluster that are left; absent when they are not known, or too many to name.
        kept: Option<Vec<String>>,
        /// Damage to earlier backups, or why expired ones were not deleted.
        warning: Option<String>,
    },
    /// The founder has the data.
    Restored(Restored),
    /// All backups were printed, or the store works.
    Done,
    /// The data is sound.
    Verified,
    /// The engine says that it is not.
    Damaged(String),
    /// Why the work cannot be done, however often it is retried.
    Refused(String),
    /// Why the work was not done.
    Failed(String),
}
