//! `BackupStore`: a storage location for backups that an administrator provides to namespaces.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use ring::hmac;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::protection::BackupPolicy;
use crate::scalar::Scalar;

/// Secret key of the store password, from which each Database's encryption key is derived.
pub const PASSWORD: &str = "password";
/// Secret key of the S3 access key ID.
pub const ACCESS_KEY_ID: &str = "accessKeyId";
/// Secret key of the S3 secret access key.
pub const SECRET_ACCESS_KEY: &str = "secretAccessKey";
/// Secret key of the Azure storage account key.
pub const ACCOUNT_KEY: &str = "accountKey";
/// Secret key of the Google service account key, in JSON format.
pub const SERVICE_ACCOUNT_KEY: &str = "serviceAccountKey";
/// Optional Secret key with `USER:PASSWORD` for the HTTP proxy.
pub const PROXY_CREDENTIALS: &str = "proxyCredentials";

/// Excludes credentials, because every user can read a BackupStore.
const PROXY_URL: &str = r"^http://([-.a-zA-Z0-9]+|\[[:0-9a-fA-F]+\]):[0-9]{1,5}/?$";
const PREFIX: &str = r"^([-_a-zA-Z0-9][-._a-zA-Z0-9]*/?)*$";

/// Derives the password of the repository `namespace/name`: the hex-encoded HMAC-SHA256 of that
/// path, keyed with the store password.
pub fn password_of(repository: &str, store_password: &[u8]) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, store_password.trim_ascii());
    let derived = hmac::sign(&key, repository.as_bytes());
    let digits = derived.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect::<Vec<_>>().concat()
}

/// Location, credentials and access rules of the store. Exactly one of `s3`, `gcs`, `azure` and
/// `claimName` must be set.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "BackupStore",
    plural = "backupstores",
    category = "backlot",
    status = "BackupStoreStatus",
    derive = "PartialEq",
    doc = "A storage location for the backups and archived logs of selected namespaces.",
    validation = Rule::new("self.metadata.name.size() <= 63 && !self.metadata.name.contains('.')")
        .message("metadata.name must have at most 63 characters and no dots, because it is used in pod names"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].message"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.gcs), has(self.azure), has(self.claimName)].exists_one(is, is)")
        .message("spec: exactly one of s3, gcs, azure and claimName must be set"),
    validation = Rule::new("!has(self.azure) || !has(self.azure.identity) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith('https://')")
        .message("spec.azure.endpoint must use https if identity is set, to protect the access token"),
    validation = Rule::new("!has(self.s3) || !has(self.s3.proxyURL) || !has(self.s3.endpoint) || self.s3.endpoint.startsWith('https://')")
        .message("spec.s3.endpoint must use https if proxyURL is set"),
    validation = Rule::new("!has(self.azure) || !has(self.azure.proxyURL) || !has(self.azure.endpoint) || self.azure.endpoint.startsWith('https://')")
        .message("spec.azure.endpoint must use https if proxyURL is set"),
    validation = Rule::new("!has(self.azure) || !has(self.perNamespaceCredentials) || !self.perNamespaceCredentials")
        .message("spec.perNamespaceCredentials is not supported for Azure. Create a BackupStore for each tenant"),
    validation = Rule::new("has(self.s3) ? has(oldSelf.s3) && self.s3.bucket == oldSelf.s3.bucket && self.s3.prefix == oldSelf.s3.prefix : has(self.gcs) ? has(oldSelf.gcs) && self.gcs.bucket == oldSelf.gcs.bucket && self.gcs.prefix == oldSelf.gcs.prefix : has(self.azure) ? has(oldSelf.azure) && self.azure.account == oldSelf.azure.account && self.azure.container == oldSelf.azure.container && self.azure.prefix == oldSelf.azure.prefix : has(self.claimName) && has(oldSelf.claimName) && self.claimName == oldSelf.claimName")
        .message("spec: the storage location is immutable, because it may contain backups. Create a new BackupStore")
)]
pub struct BackupStoreSpec {
    /// Stores backups in an Amazon S3 or S3-compatible bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
    /// Stores backups in a Google Cloud Storage bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,
    /// Stores backups in an Azure Blob Storage container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,
    /// Stores backups on this PersistentVolumeClaim in the operator's namespace. Several pods mount
    /// it concurrently. Immutable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: Option<String>,
    /// Secret in the operator's namespace with the encryption password in the key `password`. If
    /// the password is lost, no backup can be restored, so keep a copy outside the cluster. Unless
    /// `identity` is used, the Secret also needs `accessKeyId` and `secretAccessKey` for S3,
    /// `serviceAccountKey` for GCS, or `accountKey` for Azure.
    pub secret_ref: StoreSecretRef,
    /// Uses separate credentials for each namespace, so that access can be limited to
    /// `PREFIX/NAMESPACE/`. They come from the Secret `SECRET.NAMESPACE`, where SECRET is
    /// `secretRef.name`, or, with `identity`, the ServiceAccount `backlot-mover.STORE.NAMESPACE`.
    /// Applies to `s3` and `gcs`. Defaults to false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub per_namespace_credentials: bool,
    /// Selects the namespaces that may use the store. An empty selector matches all namespaces.
    pub namespace_selector: LabelSelector,
    /// Backup policy for Databases in the selected namespaces that do not set `spec.backup`. If
    /// unset, this store schedules no backups for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_policy: Option<BackupPolicy>,
    /// Permissions to restore the backups of another namespace. A grant exposes all data in those
    /// backups. A namespace that was re-created, or is in another Kubernetes cluster, needs a grant
    /// with its own name as both source and destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restore_grants: Vec<RestoreGrant>,
    /// Names of the VolumeSnapshotClasses that the selected namespaces may use for backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_snapshot_class_names: Vec<String>,
    /// Data masking images, by name. A Database selects one with `spec.restoreFrom.maskName`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    pub masks: BTreeMap<String, Mask>,
    /// Limits the size of each namespace's backups and logs. At the limit, backups fail and logs
    /// are not archived. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<StoreQuota>,
    /// Minimum number of past days to which a Database can be restored, regardless of a Database's
    /// `spec.backup.retention`. There is no minimum by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3660))]
    pub minimum_retention_days: Option<u32>,
    /// Maximum number of concurrent backups. Half of the slots are reserved for namespaces with no
    /// running backup. Defaults to 4.
    #[serde(default = "default_max_concurrent_backups")]
    #[schemars(range(min = 1, max = 100))]
    pub max_concurrent_backups: u32,
}

/// Reference to a Secret in the operator's namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreSecretRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

/// Storage limits per namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreQuota {
    /// Limit for namespaces without an override, for example "100Gi".
    #[schemars(schema_with = "crate::schema::quantity")]
    pub per_namespace: Scalar,
    /// Limits for individual namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<NamespaceQuota>,
}

/// Storage limit for one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceQuota {
    /// Name of the namespace.
    pub namespace: String,
    /// Limit for the namespace, for example "2Ti".
    #[schemars(schema_with = "crate::schema::quantity")]
    pub size: Scalar,
}

/// Observed availability of the store.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStoreStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Time at which the store last passed a health check in a new pod. A monitor pod repeats the
    /// check every five minutes, and updates the status only after a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_probe_time: Option<Time>,
    /// Conditions of the store. Ready is true if the latest probe could write, read and list an
    /// object.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// A container that masks personal data in a restored Database. It runs in the operator's namespace
/// with the connection details mounted at `/bindings/db`, and must exit with code 0 on success. It
/// must be idempotent, because it is retried after a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Mask {
    /// Container image reference.
    #[schemars(length(min = 1, max = 512))]
    pub image: String,
    /// Command to run. Defaults to the image's entrypoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub command: Vec<String>,
}

fn default_max_concurrent_backups() -> u32 {
    4
}

impl BackupStoreSpec {
    /// Returns the configured storage location.
    pub fn location(&self) -> StoreLocation {
        let s3 = self.s3.clone().map(StoreLocation::S3);
        let azure = self.azure.clone().map(StoreLocation::Azure);
        let gcs = self.gcs.clone().map(StoreLocation::Gcs);
        s3.or(gcs).or(azure).unwrap_or(StoreLocation::Claim)
    }
}

/// Storage location of backups, as passed to a backup or restore pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StoreLocation {
    /// An S3 bucket.
    S3(S3),
    /// A Google Cloud Storage bucket.
    Gcs(Gcs),
    /// An Azure Blob Storage container.
    Azure(Azure),
    /// A volume mounted at [`crate::job::CLAIM`].
    Claim,
}

impl StoreLocation {
    /// Returns the Secret keys required to access this location.
    pub fn credentials(&self) -> &'static [&'static str] {
        match self {
            Self::S3(S3 { identity: None, .. }) => &[ACCESS_KEY_ID, SECRET_ACCESS_KEY],
            Self::Gcs(Gcs { identity: None, .. }) => &[SERVICE_ACCOUNT_KEY],
            Self::Azure(Azure { identity: None, .. }) => &[ACCOUNT_KEY],
            Self::S3(_) | Self::Gcs(_) | Self::Azure(_) | Self::Claim => &[],
        }
    }

    /// Returns the URL of the HTTP proxy for this location.
    pub fn proxy_url(&self) -> Option<&str> {
        match self {
            Self::S3(it) => it.proxy_url.as_deref(),
            Self::Gcs(it) => it.proxy_url.as_deref(),
            Self::Azure(it) => it.proxy_url.as_deref(),
            Self::Claim => None,
        }
    }

    /// Returns the audience of the backup pod's ServiceAccount token if workload identity is used.
    /// The chart's admission policy must allow the same audiences.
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

/// An Amazon S3 or S3-compatible bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Name of the bucket. Immutable.
    #[schemars(length(min = 3, max = 63), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub bucket: String,
    /// Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// Region of the bucket. Defaults to `us-east-1`.
    #[serde(default = "default_region")]
    pub region: String,
    /// URL of the S3 API, for example `https://store.example:9000`. Defaults to the regional AWS
    /// endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"))]
    pub endpoint: Option<String>,
    /// PEM-encoded CA certificates used to verify the endpoint. Defaults to the public CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "-----BEGIN CERTIFICATE-----"))]
    pub ca_bundle: Option<String>,
    /// URL of an HTTP proxy for the store and its token service, for example
    /// `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy
    /// go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "proxyURL")]
    #[schemars(length(max = 300), regex(pattern = PROXY_URL))]
    pub proxy_url: Option<String>,
    /// Authenticates with workload identity instead of access keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

/// An IAM role that trusts the ServiceAccount `backlot-mover.STORE` in the operator's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// ARN of the IAM role to assume.
    #[schemars(length(min = 1, max = 2048))]
    pub role: String,
    /// URL of the Security Token Service (STS). Defaults to the regional AWS endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

/// A Google Cloud Storage bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gcs {
    /// Name of the bucket. Immutable.
    #[schemars(length(min = 3, max = 222), regex(pattern = r"^[-._a-z0-9]+$"))]
    pub bucket: String,
    /// Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// URL of the storage API. Defaults to the Google Cloud endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
    /// URL of an HTTP proxy for the store and its token service, for example
    /// `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy
    /// go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "proxyURL")]
    #[schemars(length(max = 300), regex(pattern = PROXY_URL))]
    pub proxy_url: Option<String>,
    /// Authenticates with workload identity federation instead of a service account key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<GcsIdentity>,
}

/// A workload identity pool provider that trusts this Kubernetes cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GcsIdentity {
    /// Resource name of the provider:
    /// `projects/NUMBER/locations/global/workloadIdentityPools/POOL/providers/PROVIDER`.
    #[schemars(length(max = 253), regex(pattern = r"^projects/[0-9]+/.*/providers/."))]
    pub provider: String,
    /// URL of the Security Token Service (STS). Defaults to the Google Cloud endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

impl GcsIdentity {
    /// Returns the token audience, which is the provider's full resource name.
    pub fn audience(&self) -> String {
        format!("//iam.googleapis.com/{}", self.provider)
    }
}

/// An Azure identity with a federated credential for the ServiceAccount `backlot-mover.STORE` in
/// the operator's namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AzureIdentity {
    /// Microsoft Entra tenant ID.
    #[schemars(length(max = 253), regex(pattern = r"^[-.a-zA-Z0-9]+$"))]
    pub tenant_id: String,
    /// Client ID of the identity.
    #[schemars(length(min = 1, max = 63))]
    pub client_id: String,
    /// URL of the Microsoft Entra authority host. Defaults to the Azure public cloud.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https://"))]
    pub endpoint: Option<String>,
}

/// An Azure Blob Storage container.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Name of the storage account. Immutable.
    #[schemars(length(max = 24), regex(pattern = r"^[a-z0-9]{3,24}$"))]
    pub account: String,
    /// Name of the container. Immutable.
    #[schemars(length(min = 3, max = 63))]
    pub container: String,
    /// Path prefix for all objects, for example `backlot/production`. Empty by default. Immutable.
    #[serde(default)]
    #[schemars(length(max = 253), regex(pattern = PREFIX))]
    pub prefix: String,
    /// URL of the storage account. Defaults to its endpoint in the Azure public cloud.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://"))]
    pub endpoint: Option<String>,
    /// URL of an HTTP proxy for the store and its token service, for example
    /// `http://proxy.example:3128`. The proxy must support `CONNECT`. Credentials for the proxy
    /// go into the key `proxyCredentials` of the Secret, as `USER:PASSWORD`. Defaults to none.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "proxyURL")]
    #[schemars(length(max = 300), regex(pattern = PROXY_URL))]
    pub proxy_url: Option<String>,
    /// Authenticates with workload identity instead of an account key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<AzureIdentity>,
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

/// Permission to restore the backups of one namespace in another. The destination namespace can
/// read all of the data, without masking.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreGrant {
    /// Namespace that owns the backups.
    pub from_namespace: String,
    /// Namespace in which the backups may be restored.
    pub to_namespace: String,
    /// UID of the destination namespace. If unset, the grant also applies to any future namespace
    /// with the same name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_namespace_uid: Option<String>,
}
