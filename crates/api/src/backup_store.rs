//! `BackupStore`: where backups lie. Administrators make them, and offer them to namespaces.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::protection::Policy;
use crate::scalar::Scalar;

/// Entry of a store's Secret from which the key of each Database's backups is derived.
pub const PASSWORD: &str = "password";
/// Entry with the id of the key for S3.
pub const ACCESS_KEY_ID: &str = "accessKeyId";
/// Entry with that key.
pub const SECRET_ACCESS_KEY: &str = "secretAccessKey";
/// Entry with the key of an Azure storage account.
pub const ACCOUNT_KEY: &str = "accountKey";
/// Entry with the key of a service account of Google's, as JSON.
pub const SERVICE_ACCOUNT_KEY: &str = "serviceAccountKey";

const PREFIX: &str = r"^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$";

/// Password of the repository `namespace/name`: HMAC-SHA256 of that under the store's password, in hexadecimal.
pub fn password_of(repository: &str, store_password: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, store_password.trim_ascii());
    let derived = hmac::sign(&key, repository.as_bytes());
    let digits = derived.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().concat()
}

/// Where backups lie, and who may put theirs there.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "BackupStore",
    plural = "backupstores",
    category = "backlot",
    status = "BackupStoreStatus",
    derive = "PartialEq",
    doc = "A place for backups, offered to namespaces.",
    validation = Rule::new("self.metadata.name.size() <= 63 && !self.metadata.name.contains('.')")
        .message("metadata.name: at most 63 characters and no dot, because names of pods are made from it"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.gcs), has(self.azure), has(self.claim)].exists_one(is, is)")
        .message("spec: name one place, s3, gcs, azure or claim"),
    validation = Rule::new("!has(self.azure) || !has(self.azure.identity) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith('https://')")
        .message("spec.azure.endpoint: an identity needs https, because whoever sees its token can use it"),
    validation = Rule::new("!has(self.azure) || !has(self.perNamespaceCredentials) || !self.perNamespaceCredentials")
        .message("spec.perNamespaceCredentials: an Azure key or client id is the same for all namespaces. Create a BackupStore for each tenant"),
    validation = Rule::new("has(self.s3) ? has(oldSelf.s3) && self.s3.bucket == oldSelf.s3.bucket && self.s3.prefix == oldSelf.s3.prefix : has(self.gcs) ? has(oldSelf.gcs) && self.gcs.bucket == oldSelf.gcs.bucket && self.gcs.prefix == oldSelf.gcs.prefix : has(self.azure) ? has(oldSelf.azure) && self.azure.account == oldSelf.azure.account && self.azure.container == oldSelf.azure.container && self.azure.prefix == oldSelf.azure.prefix : has(self.claim) && has(oldSelf.claim) && self.claim == oldSelf.claim")
        .message("spec: the place is immutable, because backups may lie there. Create another BackupStore")
)]
pub struct BackupStoreSpec {
    /// A bucket of S3, or of a store that speaks its protocol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// A bucket of Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,
    /// A container of Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,
    /// Name of a PersistentVolumeClaim in the operator's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub claim: Option<String>,
    /// Name of a Secret in the operator's namespace, with `password`, and `accessKeyId` and `secretAccessKey`
    /// for S3, `serviceAccountKey` for GCS or `accountKey` for Azure, unless the place has an `identity`. Without the password no backup can be read: keep a copy elsewhere.
    #[schemars(length(min = 1, max = 253))]
    pub secret: String,
    /// Gives the movers of each namespace their own credentials, which can be limited to `PREFIX/NAMESPACE/`: the Secret
    /// `SECRET.NAMESPACE`, or with `identity` the ServiceAccount `backlot-mover.STORE.NAMESPACE`. For `s3` and `gcs`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub per_namespace_credentials: bool,
    /// Namespaces that may use the store; `{}` is all.
    pub namespaces: LabelSelector,
    /// How Databases of these namespaces are backed up that have no `spec.backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Policy>,
    /// Namespaces that may restore backups of others. A namespace that was re-created, or is in another
    /// Kubernetes cluster, needs an entry from its name to its name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<Copying>,
    /// VolumeSnapshotClasses with which these namespaces may make volume snapshots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_snapshot_classes: Vec<String>,
    /// Images that remove personal data from a copy, by the name that `restoreFrom.maskImage` gives.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub masks: BTreeMap<String, Mask>,
    /// Limits the size of each namespace's backups and logs. Unlimited when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<StoreQuota>,
    /// Number of days that remain restorable, regardless of a Database's `keep`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3660))]
    pub minimum_retention_days: Option<u32>,
    /// Number of concurrent backups. Half of the slots are reserved for namespaces with no running backup.
    #[serde(default = "four")]
    #[schemars(range(min = 1, max = 100))]
    pub at_once: u32,
}

/// How much each namespace may store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreQuota {
    /// The limit for namespaces without an override, e.g. "100Gi".
    #[schemars(schema_with = "crate::schema::quantity")]
    pub per_namespace: Scalar,
    /// Limits for individual namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<NamespaceQuota>,
}

/// The limit for one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NamespaceQuota {
    /// Name of the namespace.
    pub namespace: String,
    /// Its limit, e.g. "2Ti".
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Scalar,
}

/// Whether a store works.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStoreStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When the last successful probe ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_probe_time: Option<Time>,
    /// Ready: the latest probe could write, read and list an object.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A program that runs in the operator's namespace with the binding of a copy in `/bindings/db`. It ends with 0 when
/// the copy is masked, and may be run again after any failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Mask {
    /// Its image.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,
    /// Its command; that of the image when absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
}

fn four() -> u32 {
    4
}

impl BackupStoreSpec {
    /// Where its backups lie.
    pub fn place(&self) -> Place {
        let s3 = self.s3.clone().map(Place::S3);
        let azure = self.azure.clone().map(Place::Azure);
        let gcs = self.gcs.clone().map(Place::Gcs);
        s3.or(gcs).or(azure).unwrap_or(Place::Claim)
    }
}

/// Where a mover finds a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    /// In a bucket.
    S3(S3),
    /// In a bucket of Google's.
    Gcs(Gcs),
    /// In a container.
    Azure(Azure),
    /// In the directory [`crate::job::CLAIM`].
    Claim,
}

impl Place {
    /// The entries of the store's Secret that open it.
    pub fn credentials(&self) -> &'static [&'static str] {
        match self {
            Self::S3(S3 { identity: None, .. }) => &[ACCESS_KEY_ID, SECRET_ACCESS_KEY],
            Self::Gcs(Gcs { identity: None, .. }) => &[SERVICE_ACCOUNT_KEY],
            Self::Azure(Azure { identity: None, .. }) => &[ACCOUNT_KEY],
            Self::S3(_) | Self::Gcs(_) | Self::Azure(_) | Self::Claim => &[],
        }
    }

    /// For whom the token of a mover's pod is, where the place wants one. The chart's admission policy names these too.
    pub fn audience(&self) -> Option<String> {
        match self {
            Self::S3(it) => it.identity.as_ref().map(|_| "sts.amazonaws.com".into()),
            Self::Gcs(it) => it.identity.as_ref().map(GcsIdentity::audience),
            Self::Azure(it) => it
                .identity
                .as_ref()
                .map(|_| "api://AzureADTokenExchange".into()),
            Self::Claim => None,
        }
    }
}

/// A bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Its name.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub bucket: String,
    /// Where in it backups lie, e.g. `backlot/production`.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// Its region.
    #[serde(default = "first_region")]
    pub region: String,
    /// URL of the store, e.g. `https://store.example:9000`; Amazon's for the region when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"))]
    pub endpoint: Option<String>,
    /// Certificates (PEM) of who signed the store's; public authorities are trusted when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "-----BEGIN CERTIFICATE-----"))]
    pub certificate_authority: Option<String>,
    /// Workload identity in the place of keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

/// A role that trusts the ServiceAccount `backlot-mover.STORE` of the operator's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// ARN of the role.
    #[schemars(length(min = 1, max = 2048))]
    pub role: String,
    /// URL of the service that gives keys for a token; Amazon's for the region when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

/// A bucket of Google's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gcs {
    /// Its name.
    #[schemars(length(min = 3, max = 222), regex(pattern = r"^[-._a-z0-9]+$"))]
    pub bucket: String,
    /// Where in it backups lie, e.g. `backlot/production`.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// URL of the service; Google's when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
    /// Workload identity federation in the place of a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<GcsIdentity>,
}

/// A provider of a workload identity pool that trusts this Kubernetes cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GcsIdentity {
    /// Its name: `projects/NUMBER/locations/global/workloadIdentityPools/POOL/providers/PROVIDER`.
    #[schemars(length(max = 253), regex(pattern = r"^projects/[0-9]+/.*/providers/."))]
    pub provider: String,
    /// URL of the service that gives a token for a token; Google's when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

impl GcsIdentity {
    /// The provider's full name, as tokens have it.
    pub fn audience(&self) -> String {
        format!("//iam.googleapis.com/{}", self.provider)
    }
}

/// An identity with a federated credential for the ServiceAccount `backlot-mover.STORE` of the operator's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AzureIdentity {
    /// Id of its tenant.
    #[schemars(length(max = 253), regex(pattern = r"^[-.a-zA-Z0-9]+$"))]
    pub tenant_id: String,
    /// Its client id.
    #[schemars(length(min = 1, max = 63))]
    pub client_id: String,
    /// URL of the authority; that of Azure's public cloud when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

/// A container of blobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Name of the storage account.
    #[schemars(length(max = 24), regex(pattern = r"^[a-z0-9]{3,24}$"))]
    pub account: String,
    /// Name of the container.
    #[schemars(length(min = 3, max = 63))]
    pub container: String,
    /// Where in it backups lie, e.g. `backlot/production`.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// URL of the account; that in Azure's public cloud when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"))]
    pub endpoint: Option<String>,
    /// Workload identity in the place of a key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<AzureIdentity>,
}

fn first_region() -> String {
    "us-east-1".to_owned()
}

/// Leave to restore backups of one namespace in another. Who has it can read all of that data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Copying {
    /// Namespace whose backups are read.
    pub from: String,
    /// Namespace in which they may be restored.
    pub to: String,
    /// UID of that namespace. When absent, any later namespace with the same name has the permission too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_uid: Option<String>,
}
