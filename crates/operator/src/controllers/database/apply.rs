//! Applies a plan's writes to Kubernetes. A create never overwrites an object. Other writes carry
//! the UID and resourceVersion of the observed object. A delete is preceded by fresh reads of the
//! Database and of the target.

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::{Database, FIELD_MANAGER, Shared, labels};
use backlot_core::model::names;
use backlot_core::model::platform::Platform;
use backlot_core::model::snapshot::{annotation, belongs_to, label};
use backlot_core::model::sources::{Contents, Source, SourceError};
use backlot_core::planning::build::{self, Kind, Object, SecretRequest};
use backlot_core::planning::desired::FileEntry;
use backlot_core::planning::plan::{Activity, Succession, Target, Write, stuck};
use backlot_core::records::import_record::ImportRecord;
use backlot_core::records::keyring::{Issuer, Keyring, KeyringUpdate};
use backlot_core::records::staging;
use backlot_core::security::credentials;
use backlot_kubeio::cache::Key;
use backlot_kubeio::errors::describe;
use backlot_kubeio::item::Item;
use backlot_kubeio::writes::WriteOutcome;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{ApiResource, DynamicResourceScope};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};

use crate::security::cert_manager::{IssuerError, Request};
use crate::security::certificates::BuiltInIssuer;
use crate::security::pki::{self, PkiError};
use crate::security::user_certificate::{self, UserCertificateError};

/// Why a write failed.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// A Kubernetes API request failed.
    #[error("{verb} {} {name}: {}", kind.resource().kind, describe(source))]
    Api {
        /// The API verb, such as `create`.
        verb: &'static str,
        /// Kind of the object.
        kind: Kind,
        /// Name of the object.
        name: String,
        /// The client's error.
        source: Box<kube::Error>,
    },
    /// The object changed after it was read. The next reconcile plans again.
    #[error("{} {name} was modified concurrently; the operator will retry", kind.resource().kind)]
    Stale {
        /// Kind of the object.
        kind: Kind,
        /// Name of the object.
        name: String,
    },
    /// An object with this name exists and does not belong to the Database.
    #[error(
        "{} {name} exists and does not belong to this Database. Delete it if it is unused, or \
         create the Database under another name{}",
        kind.resource().kind,
        consequence(*kind)
    )]
    NameConflict {
        /// Kind of the object.
        kind: Kind,
        /// Name of the object.
        name: String,
    },
    /// cert-manager did not issue a certificate.
    #[error("spec.tls.issuerRef: {0}")]
    Issuer(#[from] IssuerError),
    /// The user's certificate is not usable.
    #[error("spec.tls.secretRef: Secret {0}: {1}")]
    Certificate(String, UserCertificateError),
    /// A user's ConfigMap or Secret is missing or no longer has the label that permits reading it.
    #[error(transparent)]
    Source(SourceError),
    /// A user's ConfigMap or Secret could not be read.
    #[error("get {}: {}", .0, describe(.1))]
    Read(Source, #[source] Box<kube::Error>),
    /// Key generation failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// An object could not be converted to or from JSON.
    #[error("cannot convert a Kubernetes object to or from JSON: {0}")]
    Object(#[from] serde_json::Error),
}

/// Returns a sentence about the risk while an object of this kind is missing, if it is not obvious.
fn consequence(kind: Kind) -> &'static str {
    match kind {
        Kind::Policy => ". Until then, any running member's peer and admin ports are unprotected",
        _ => "",
    }
}

impl ApplyError {
    /// The problem to report in the status, or `None` if a retry is enough to resolve the error.
    pub fn to_activity(&self) -> Option<Activity> {
        let reason = match self {
            Self::Stale { .. } => return None,
            Self::NameConflict { .. } => Reason::NameConflict,
            Self::Issuer(_) | Self::Certificate(..) => Reason::CertificateNotIssued,
            Self::Api { .. } if WriteOutcome::of_error(self).is_rejected() => Reason::WriteRejected,
            Self::Api { .. }
            | Self::Source(_)
            | Self::Read(..)
            | Self::Pki(_)
            | Self::Object(_) => Reason::WriteFailed,
        };
        Some(stuck(reason, self.to_string()))
    }

    /// Whether the write failed because the namespace is being deleted.
    pub fn is_terminating(&self) -> bool {
        let Self::Api { source, .. } = self else {
            return false;
        };
        let kube::Error::Api(status) = &**source else {
            return false;
        };
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        causes.any(|cause| cause.reason == "NamespaceTerminating")
    }
}

fn is_managed(object: &impl Resource) -> bool {
    label(object, labels::MANAGED_BY) == Some(labels::MANAGED_BY_VALUE)
}

/// Writes the Kubernetes objects of Databases.
#[derive(Clone)]
pub struct Writer {
    client: Client,
    platform: Shared<Platform>,
}

impl Writer {
    /// Creates a writer that adds the metadata from `platform` to new objects.
    pub fn new(client: Client, platform: Shared<Platform>) -> Self {
        Self { client, platform }
    }

    fn api<K>(&self, namespace: &str, kind: Kind) -> Api<K>
    where
        K: Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
    {
        let resource = kind.resource();
        if kind.is_namespaced() {
            Api::namespaced_with(self.client.clone(), namespace, &resource)
        } else {
            Api::all_with(self.client.clone(), &resource)
        }
    }

    /// Applies one write for `database`.
    ///
    /// # Errors
    ///
    /// Fails if Kubernetes rejects the write, the target has changed or has another owner, or a key
    /// or certificate cannot be obtained. See [`ApplyError`].
    pub async fn write(&self, database: &Database, write: &Write) -> Result<(), ApplyError> {
        let key = Key::of(database);
        match write {
            Write::ClusterSecret(order) => self.cluster_secret(database, order).await,
            Write::Keyring { target, order } => self.keyring(database, target, order).await,
            Write::Succession(succession) => self.replace_cluster_keys(database, succession).await,
            Write::Files { secret, entries } => self.copy_files(database, secret, entries).await,
            Write::ImportSecret {
                target,
                source,
                record,
            } => {
                let entries = self.read_source(&key.namespace, source).await?.entries;
                let mut record = record.clone();
                record.read_secret(&entries, &self.platform.allow.import_sources);
                self.patch(database, target, &record.patch()).await
            }
            Write::Create(object) => self.create(database, object).await,
            Write::Apply(object) => {
                self.merge(&key, object.kind, &object.name, &object.body)
                    .await
            }
            Write::Patch { target, patch } if target.kind == Kind::Database => {
                // This reconcile has updated the status, so use the new resourceVersion.
                let target = Target::of(Kind::Database, database);
                self.patch(database, &target, patch).await
            }
            Write::Patch { target, patch } => self.patch(database, target, patch).await,
            Write::Resize { target, resources } => self.resize(&key, target, resources).await,
            Write::Delete { target, why } => self.delete(database, target, why).await,
        }
    }

    /// Updates the TLS keys and certificates in the cluster Secret. With an external issuer this
    /// takes several reconciles: store the key, request a certificate, and store the certificate.
    async fn keyring(
        &self,
        database: &Database,
        target: &Target,
        order: &KeyringUpdate,
    ) -> Result<(), ApplyError> {
        let key = Key::of(database);
        let (request, signed) = match (order.signer(), &order.requested_key) {
            (None, _) => (None, None),
            (
                Some(Issuer::Secret {
                    secret_name,
                    client_auth,
                }),
                _,
            ) => {
                let source = Source::Secret(secret_name.clone());
                let entries = self.read_source(&key.namespace, &source).await?.entries;
                let signed = user_certificate::read(&entries, &order.terms.names, *client_auth)
                    .map_err(|error| ApplyError::Certificate(secret_name.clone(), error))?;
                (None, Some(signed))
            }
            (Some(Issuer::CertManager(_)), None) => {
                let new = rcgen::KeyPair::generate()
                    .map_err(PkiError::from)?
                    .serialize_pem();
                let patch = json!({"data": {Keyring::REQUESTED_KEY: BASE64.encode(new)}});
                return self.patch(database, target, &patch).await;
            }
            (Some(Issuer::CertManager(issuer)), Some(own)) => {
                let request =
                    Request::new(self.client.clone(), database, issuer, (own, &order.terms));
                let request = request.map_err(PkiError::from)?;
                let Some(signed) = request.poll(&self.platform).await? else {
                    return Ok(());
                };
                (Some(request), Some(signed))
            }
        };
        let keyring = order.apply(&BuiltInIssuer(key.to_string()), signed.as_ref())?;
        tracing::info!(database = %key, step = ?order.step, "updating the Database's TLS keys and certificates");
        let keyring = BASE64.encode(serde_json::to_vec(&keyring)?);
        let patch = json!({"data": {Keyring::ENTRY: keyring, Keyring::REQUESTED_KEY: null}});
        self.patch(database, target, &patch).await?;
        if let Some(request) = request {
            request.delete().await?;
        }
        Ok(())
    }

    /// Creates `secret` with the contents of `entries`, unless one of them has changed since the
    /// write was planned.
    async fn copy_files(
        &self,
        database: &Database,
        secret: &Object,
        entries: &[FileEntry],
    ) -> Result<(), ApplyError> {
        let (namespace, mut files) = (database.namespace().unwrap_or_default(), Entries::new());
        for entry in entries {
            let mut contents = self.read_source(&namespace, &entry.source).await?;
            if contents.fingerprint(&entry.key).as_ref() != Some(&entry.fingerprint) {
                let (kind, name) = (Kind::Secret, secret.name.clone());
                return Err(ApplyError::Stale { kind, name });
            }
            let content = contents.entries.remove(&entry.key);
            files.insert(entry.name.clone(), content.unwrap_or_default());
        }
        let mut secret = secret.clone();
        secret.body["data"] = json!(encode(files));
        self.create(database, &secret).await
    }

    /// Reads a user's ConfigMap or Secret from the API server, if its label permits that.
    async fn read_source(&self, namespace: &str, source: &Source) -> Result<Contents, ApplyError> {
        fn is_readable(object: &impl Resource) -> bool {
            label(object, labels::READABLE) == Some("true")
        }
        let client = self.client.clone();
        let contents = match source {
            Source::ConfigMap(name) => {
                let found = Api::<ConfigMap>::namespaced(client, namespace)
                    .get_opt(name)
                    .await;
                found.map(|it| it.filter(is_readable).map(Contents::of_config_map))
            }
            Source::Secret(name) => {
                let found = Api::<Secret>::namespaced(client, namespace)
                    .get_opt(name)
                    .await;
                found.map(|it| it.filter(is_readable).map(Contents::of_secret))
            }
        };
        contents
            .map_err(|error| ApplyError::Read(source.clone(), Box::new(error)))?
            .ok_or_else(|| ApplyError::Source(SourceError::Missing(source.clone())))
    }

    /// Patches `object` in the namespace that its own metadata names, which may differ from the
    /// Database's namespace.
    pub(crate) async fn apply_elsewhere(&self, object: &Object) -> Result<(), ApplyError> {
        let namespace = object.body["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default();
        let key = Key {
            namespace: namespace.to_owned(),
            name: object.name.clone(),
        };
        self.merge(&key, object.kind, &object.name, &object.body)
            .await
    }

    async fn create(&self, database: &Database, object: &Object) -> Result<(), ApplyError> {
        let key = &Key::of(database);
        let mut body: DynamicObject = serde_json::from_value(object.body.clone())?;
        // Pods receive their metadata with the other pod defaults.
        if object.kind != Kind::Pod {
            let kind = object.kind.resource().kind;
            self.platform
                .add_metadata(&mut body.metadata, &kind, Some(database));
        }
        let parameters = PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };
        match self
            .api(&key.namespace, object.kind)
            .create(&parameters, &body)
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if code(&error) == Some(409) => self.explain_conflict(key, object).await,
            Err(source) => Err(failed("create", object.kind, &object.name, source)),
        }
    }

    /// Returns the error for a create request that failed because the name exists: `NameConflict`
    /// if the existing object has another cluster UID or is an unmanaged EndpointSlice, and
    /// `Stale` otherwise.
    async fn explain_conflict(&self, key: &Key, object: &Object) -> Result<(), ApplyError> {
        let live = self.get(&key.namespace, object.kind, &object.name).await?;
        let desired = object.body["metadata"]["labels"][labels::CLUSTER_UID].as_str();
        let (kind, name) = (object.kind, object.name.clone());
        match live {
            // The operator can neither watch nor change it, so it would keep an outdated route.
            Some(live) if kind == Kind::Slice && !is_managed(&live) => {
                Err(ApplyError::NameConflict { kind, name })
            }
            Some(live) if live.labels().get(labels::CLUSTER_UID).map(String::as_str) == desired => {
                Err(ApplyError::Stale { kind, name })
            }
            Some(_) => Err(ApplyError::NameConflict { kind, name }),
            None => Err(ApplyError::Stale { kind, name }),
        }
    }

    async fn patch(
        &self,
        database: &Database,
        target: &Target,
        patch: &Value,
    ) -> Result<(), ApplyError> {
        let (key, mut patch) = (&Key::of(database), patch.clone());
        if target.name == names::cluster_secret(&key.name) && patch["data"].is_object() {
            let serial = credentials::serial(&self.secret(&key.namespace, &target.name).await?.0);
            // Changes of an outdated copy would eventually make it look current.
            if serial < database.status.as_ref().and_then(|it| it.secret_serial) {
                let (kind, name) = (Kind::Secret, target.name.clone());
                return Err(ApplyError::Stale { kind, name });
            }
            let next = serial.unwrap_or(0).saturating_add(1).to_string();
            patch["data"][credentials::SERIAL] = json!(BASE64.encode(next));
        }
        patch["metadata"]["uid"] = json!(target.uid);
        patch["metadata"]["resourceVersion"] = json!(target.resource_version);
        self.merge(key, target.kind, &target.name, &patch).await
    }

    async fn resize(
        &self,
        key: &Key,
        target: &Target,
        resources: &Value,
    ) -> Result<(), ApplyError> {
        let parameters = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let patch = json!({
            "metadata": {"uid": target.uid, "resourceVersion": target.resource_version},
            "spec": {"containers": [{"name": "engine", "resources": resources}]},
        });
        self.api::<Item<DynamicObject>>(&key.namespace, Kind::Pod)
            .patch_subresource(
                "resize",
                &target.name,
                &parameters,
                &Patch::Strategic(patch),
            )
            .await
            .map(drop)
            .map_err(|error| conflict_or("resize", Kind::Pod, &target.name, error))
    }

    /// Sends a merge patch, which replaces whole lists. Server-side apply would keep list entries
    /// that other clients added.
    async fn merge(
        &self,
        key: &Key,
        kind: Kind,
        name: &str,
        patch: &Value,
    ) -> Result<(), ApplyError> {
        let parameters = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        self.api::<Item<DynamicObject>>(&key.namespace, kind)
            .patch(name, &parameters, &Patch::Merge(patch))
            .await
            .map(drop)
            .map_err(|error| conflict_or("patch", kind, name, error))
    }

    async fn delete(
        &self,
        database: &Database,
        target: &Target,
        why: &str,
    ) -> Result<(), ApplyError> {
        let namespace = database.namespace().unwrap_or_default();
        let stale = |kind, name: &str| ApplyError::Stale {
            kind,
            name: name.to_owned(),
        };
        let Some(live) = self.get(&namespace, target.kind, &target.name).await? else {
            return Ok(());
        };
        // A claim that was unbound when the plan was made may have a volume by now.
        let is_changed_claim = target.kind == Kind::Claim
            && live.resource_version().as_ref() != Some(&target.resource_version);
        if live.uid().as_deref() != Some(&target.uid) || is_changed_claim {
            return Err(stale(target.kind, &target.name));
        }
        // Check the Database last: another operator may have taken over, and the spec may have been
        // reverted.
        let owner = self
            .get(&namespace, Kind::Database, &database.name_any())
            .await?;
        let is_same = owner.is_some_and(|owner| {
            owner.uid() == database.uid() && owner.resource_version() == database.resource_version()
        });
        if !is_same {
            return Err(stale(Kind::Database, &database.name_any()));
        }
        tracing::info!(database = database.name_any(), namespace, kind = ?target.kind, name = target.name, why, "delete");
        let preconditions = Preconditions {
            uid: live.uid(),
            resource_version: live.resource_version(),
        };
        let parameters = DeleteParams::default().preconditions(preconditions);
        match self
            .api::<Item<DynamicObject>>(&namespace, target.kind)
            .delete(&target.name, &parameters)
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if code(&error) == Some(404) => Ok(()),
            Err(error) => Err(conflict_or("delete", target.kind, &target.name, error)),
        }
    }

    async fn get(
        &self,
        namespace: &str,
        kind: Kind,
        name: &str,
    ) -> Result<Option<Item<DynamicObject>>, ApplyError> {
        self.api(namespace, kind)
            .get_opt(name)
            .await
            .map_err(|source| failed("get", kind, name, source))
    }

    /// Creates the cluster's Secret, or adds entries to it. Existing entries are never replaced.
    async fn cluster_secret(
        &self,
        database: &Database,
        order: &SecretRequest,
    ) -> Result<(), ApplyError> {
        let namespace = database.namespace().unwrap_or_default();
        if order.is_new {
            let mut data = encode(pki::fill(order, &BTreeMap::new())?);
            data.extend(encode(order.inherited.clone()));
            let object = build::cluster_secret(&namespace, &order.labels, &order.name, &data);
            return self.create(database, &object).await;
        }
        let (live, present) = self.secret(&namespace, &order.name).await?;
        let mut data = pki::fill(order, &present)?;
        data.retain(|key, _| !present.contains_key(key));
        let patch = json!({"data": encode(data)});
        self.patch(database, &Target::of(Kind::Secret, &live), &patch)
            .await
    }

    /// Reads a Secret and its entries from the API server, bypassing the cache.
    async fn secret(&self, namespace: &str, name: &str) -> Result<(Secret, Entries), ApplyError> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        let live = api.get(name).await;
        let live = live.map_err(|source| failed("get", Kind::Secret, name, source))?;
        let entries = live.data.iter().flatten();
        let entries = entries
            .map(|(key, value)| (key.clone(), value.0.clone()))
            .collect();
        Ok((live, entries))
    }

    /// Makes the Secret `name` a copy of `live`, the Secret of the cluster `cluster_uid`.
    async fn copy_secret(
        &self,
        database: &Database,
        live: &Secret,
        entries: &Entries,
        name: &str,
        cluster_uid: &str,
    ) -> Result<(), ApplyError> {
        let mut renamed = live.clone();
        renamed.metadata.name = Some(name.to_owned());
        if let Some(object) = build::restored_secret(&renamed) {
            match self.create(database, &object).await {
                Ok(()) | Err(ApplyError::Stale { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let (copy, copied) = self.secret(&Key::of(database).namespace, name).await?;
        if copied == *entries {
            return Ok(());
        }
        if !belongs_to(&copy, cluster_uid) {
            let (kind, name) = (Kind::Secret, name.to_owned());
            return Err(ApplyError::NameConflict { kind, name });
        }
        // The original has changed since an earlier attempt, for example for a DatabaseAccount.
        let patch = json!({"data": replacement(&copied, entries.clone())});
        self.patch(database, &Target::of(Kind::Secret, &copy), &patch)
            .await
    }

    /// Replaces the keys in the cluster's Secret with those of the temporary Database of an
    /// in-place restore, after verifying that a copy holds the old keys.
    async fn replace_cluster_keys(
        &self,
        database: &Database,
        succession: &Succession,
    ) -> Result<(), ApplyError> {
        let key = &Key::of(database);
        let Succession {
            name,
            copy,
            staged,
            old,
            new,
        } = succession;
        let (live, present) = self.secret(&key.namespace, name).await?;
        let (staged, mut entries) = self.secret(&key.namespace, staged).await?;
        if !belongs_to(&live, old) || !belongs_to(&staged, new) {
            return Ok(());
        }
        self.copy_secret(database, &live, &present, copy, old)
            .await?;
        entries.remove(ImportRecord::ENTRY);
        entries.extend(staging::credentials(&live));
        let data = replacement(&present, entries);
        let earlier = annotation(&live, labels::SUPERSEDED);
        let superseded = earlier.map_or(old.clone(), |earlier| format!("{earlier},{old}"));
        let record = annotation(&staged, labels::BOOTSTRAPPED);
        let annotations = json!({labels::BOOTSTRAPPED: record, labels::SUPERSEDED: superseded});
        let metadata = json!({"labels": {labels::CLUSTER_UID: new}, "annotations": annotations});
        let patch = json!({"metadata": metadata, "data": data});
        self.patch(database, &Target::of(Kind::Secret, &live), &patch)
            .await
    }
}

type Entries = BTreeMap<String, Vec<u8>>;

fn encode(entries: Entries) -> BTreeMap<String, String> {
    let entries = entries.into_iter();
    entries
        .map(|(key, value)| (key, BASE64.encode(value)))
        .collect()
}

/// The `data` of a merge patch that replaces the entries `old` with `new`.
fn replacement(old: &Entries, new: Entries) -> BTreeMap<String, Option<String>> {
    let removed = old.keys().map(|key| (key.clone(), None));
    let added = encode(new).into_iter().map(|(key, it)| (key, Some(it)));
    removed.chain(added).collect()
}

fn code(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

fn failed(verb: &'static str, kind: Kind, name: &str, source: kube::Error) -> ApplyError {
    ApplyError::Api {
        verb,
        kind,
        name: name.to_owned(),
        source: Box::new(source),
    }
}

fn conflict_or(verb: &'static str, kind: Kind, name: &str, error: kube::Error) -> ApplyError {
    match code(&error) {
        Some(409 | 404) => ApplyError::Stale {
            kind,
            name: name.to_owned(),
        },
        _ => failed(verb, kind, name, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_includes_the_api_servers_message() {
        let status = kube::core::Status::failure("exceeded quota: small", "Forbidden");
        let source = kube::Error::Api(status.with_code(403).boxed());
        let refused = failed("create", Kind::Pod, "orders-0", source);
        assert_eq!(
            refused.to_activity().unwrap().message,
            "create Pod orders-0: exceeded quota: small"
        );
    }
}
