//! Reconciles one DatabaseClass. Each image runs once in a short-lived inspection pod, where the
//! agent serves its manifest. The operator never contacts a registry, so pull secrets, mirrors and
//! air-gapped sites work as for any pod.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backlot_api::database_class::{ClassVersion, InspectedVersion, PullSecretRef};
use backlot_api::labels::AGENT;
use backlot_api::{DatabaseClass, DatabaseImage};
use backlot_core::class;
use backlot_core::health::{Conditions as _, Source};
use backlot_core::model::platform::Platform;
use backlot_core::model::pods;
use backlot_core::planning::build::{self, SecretRequest};
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use backlot_standard::layout::names;
use hyper::Method;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{Api, DeleteParams, PostParams, Preconditions};
use kube::{Client, ResourceExt};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use crate::agent_client::agents::endpoint;
use crate::agent_client::connection::{
    CallError, Identity, IdentityError, MAX_MANIFEST_BYTES, Peer,
};
use crate::runtime::caches::Caches;
use crate::runtime::context::LostImages;
use crate::runtime::status;
use crate::security::pki;

/// Name of the Secret with the TLS keys for connections to image inspection pods, in the operator's
/// namespace.
const IDENTITY: &str = "backlot-inspection";
/// Placeholder for the cluster UID in the certificates of image inspection pods.
const UID: &str = "inspection";
/// Poll interval while an image inspection is running.
const POLL_INTERVAL: Duration = Duration::from_millis(700);
/// Poll interval while an inspection pod cannot start, which can last indefinitely.
const BLOCKED_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a failed image inspection is retried.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Why a class could not be reconciled.
#[derive(Debug, thiserror::Error)]
pub enum ClassError {
    /// A Kubernetes API request failed.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// Key generation failed.
    #[error(transparent)]
    Pki(#[from] pki::PkiError),
    /// The generated JSON is not a valid pod.
    #[error("cannot build the image inspection pod: {0}")]
    Object(#[from] serde_json::Error),
    /// The Secret with the TLS keys for image inspection pods is unusable.
    #[error(
        "cannot load the TLS keys for image inspection from Secret {IDENTITY}: {0}. Delete \
        the Secret so that the operator recreates it"
    )]
    Identity(IdentityError),
}

/// Configuration for the pods that read the manifest of a database image.
#[derive(Clone)]
pub struct Inspector {
    /// Kubernetes client.
    pub client: Client,
    /// The operator's namespace.
    pub namespace: String,
    /// Container image that provides the agent binary to new pods.
    pub agent_image: String,
    /// Defaults for the pods that read the manifest of a database image.
    pub platform: Platform,
}

#[derive(Deserialize)]
struct Inspected {
    manifest: Value,
    #[serde(default)]
    verbs: Vec<String>,
}

enum Outcome {
    Pending(String, Duration),
    Complete(Box<InspectedVersion>, Option<Box<DatabaseImage>>),
}

/// The DatabaseClass controller.
pub struct ClassController {
    /// Source of the classes and inspected images.
    pub caches: Caches,
    /// Configuration for the pods that read the manifest of a database image.
    pub inspector: Inspector,
    /// Container images that Databases use but whose DatabaseImage object is missing.
    pub lost_images: watch::Receiver<LostImages>,
}

impl ClassController {
    /// Images that Databases of `class` use and that must be inspected again.
    fn lost_images(&self, class: &str) -> Vec<String> {
        let lost = self.lost_images.borrow();
        let own = lost.values().filter(|(of, _)| of == class);
        let own: BTreeSet<_> = own.flat_map(|(_, images)| images).collect();
        let unknown = own
            .into_iter()
            .filter(|image| self.caches.image(image).is_none());
        unknown.cloned().collect()
    }
}

impl Controller for ClassController {
    const NAME: &'static str = "class";
    const LEADER_ONLY: bool = true;
    type Error = ClassError;

    async fn reconcile(&self, key: &Key, _: u64) -> Result<Option<Duration>, ClassError> {
        match self.caches.classes.get(key) {
            Some(class) => {
                let lost = self.lost_images(&key.name);
                let result = reconcile(&self.inspector, &class, &lost).await;
                let outcome = WriteOutcome::of(&result);
                status::report(&self.inspector.client, &*class, Source::Main, &outcome).await?;
                result
            }
            None => Ok(None),
        }
    }
}

/// Inspects the images of the class's new versions, and the `lost` images, which are in use but
/// have no DatabaseImage. Returns the time until the next reconcile.
///
/// # Errors
///
/// Fails if a Kubernetes request fails, or if the inspection pod or its keys cannot be built. A
/// rejected image is reported in the status instead.
pub async fn reconcile(
    inspector: &Inspector,
    class: &DatabaseClass,
    lost: &[String],
) -> Result<Option<Duration>, ClassError> {
    let mut versions = class
        .status
        .as_ref()
        .map(|status| status.versions.clone())
        .unwrap_or_default();
    let observed = class
        .find_condition("Ready")
        .and_then(|ready| ready.observed_generation);
    if observed != class.metadata.generation {
        // Retry rejected images whenever the class is edited.
        versions.retain(|version| version.error.is_none());
    }
    versions.retain(|version| !class::needs_reinspection(version));
    versions = without_deleted_images(inspector, versions).await?;
    let mut class = class.clone();
    if let Some(status) = class.status.as_mut() {
        status.versions.clone_from(&versions);
    }
    let (mut pending, mut pending_unlisted) = (vec![], vec![]);
    let mut requeue_after = None::<Duration>;
    let lost = lost.iter().map(|image| ClassVersion {
        version: "in use".to_owned(),
        image: image.clone(),
        ..ClassVersion::default()
    });
    for version in class::to_inspect(&class).into_iter().chain(lost) {
        match inspect(inspector, &class, &version).await? {
            Outcome::Complete(inspected, image) => {
                if let Some(image) = image {
                    create_image(inspector, &image).await?;
                }
                versions.retain(|known| {
                    known.version != inspected.version || known.image != inspected.image
                });
                versions.push(*inspected);
            }
            Outcome::Pending(message, delay) => {
                if class.spec.versions.contains(&version) {
                    pending.push(message);
                } else {
                    pending_unlisted.push(message);
                }
                requeue_after =
                    Some(requeue_after.map_or(delay, |requeue_after| requeue_after.min(delay)));
            }
        }
    }
    let order = |name: &str| {
        class
            .spec
            .versions
            .iter()
            .position(|version| version.version == name)
    };
    versions.sort_by_key(|version| order(&version.version));
    let now = Timestamp::now();
    let status = class::class_status(&class, versions, &pending, &pending_unlisted, now);
    let api: Api<DatabaseClass> = Api::all(inspector.client.clone());
    let live = api.get(&class.name_any()).await?;
    let decided = DatabaseClass {
        status: Some(status),
        ..live.clone()
    };
    status::write_if_changed(&inspector.client, &live, decided).await?;
    Ok(requeue_after)
}

/// Removes the versions whose DatabaseImage is missing, so that they are inspected again.
async fn without_deleted_images(
    inspector: &Inspector,
    versions: Vec<InspectedVersion>,
) -> Result<Vec<InspectedVersion>, ClassError> {
    let api: Api<DatabaseImage> = Api::all(inspector.client.clone());
    let mut kept = vec![];
    for version in versions {
        let name = class::image_name_of(&version);
        if name.is_none() || api.get_opt(&name.unwrap_or_default()).await?.is_some() {
            kept.push(version);
        }
    }
    Ok(kept)
}

/// Creates the DatabaseImage that stores an inspection result, unless it exists.
async fn create_image(inspector: &Inspector, image: &DatabaseImage) -> Result<(), ClassError> {
    let api: Api<DatabaseImage> = Api::all(inspector.client.clone());
    match api.create(&PostParams::default(), image).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        other => other.map(drop).map_err(ClassError::from),
    }
}

fn pending(version: &ClassVersion, why: &str, delay: Duration) -> Outcome {
    let message = format!("{}: image {}: {why}", version.version, version.image);
    Outcome::Pending(message, delay)
}

async fn inspect(
    inspector: &Inspector,
    class: &DatabaseClass,
    version: &ClassVersion,
) -> Result<Outcome, ClassError> {
    let name = pod_name(class, version);
    let pull = &PullSecretRef::names(&class.spec.image_pull_secrets);
    let pods: Api<Pod> = Api::namespaced(inspector.client.clone(), &inspector.namespace);
    let Some(pod) = pods.get_opt(&name).await? else {
        identity(inspector).await?;
        let object = build::inspection_pod(
            class,
            &name,
            &inspector.namespace,
            &version.image,
            IDENTITY,
            &inspector.agent_image,
            &inspector.platform,
        );
        let pod: Pod = serde_json::from_value(object.body)?;
        match pods.create(&PostParams::default(), &pod).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            other => drop(other?),
        }
        return Ok(pending(
            version,
            "image inspection is in progress",
            POLL_INTERVAL,
        ));
    };
    let status = pod.status.clone().unwrap_or_default();
    let phase = status.phase.clone().unwrap_or_default();
    if !has_agent(&pod, &inspector.agent_image) || !inspector.platform.is_applied_to(&pod, pull) {
        remove(&pods, &pod).await?;
        return Ok(pending(
            version,
            "image inspection is in progress",
            POLL_INTERVAL,
        ));
    }
    let has_exited = pods::termination(&pod, pods::ENGINE_CONTAINER).is_some();
    if has_exited || matches!(phase.as_str(), "Failed" | "Succeeded") {
        let why = exit_message(&pod);
        remove(&pods, &pod).await?;
        let why = format!("image inspection failed: {why}. The operator will retry");
        return Ok(pending(version, &why, RETRY_DELAY));
    }
    let engine = status
        .container_statuses
        .iter()
        .flatten()
        .find(|container| container.name == "engine");
    let is_running = engine
        .and_then(|engine| engine.state.as_ref()?.running.as_ref())
        .is_some();
    let (Some(address), Some(engine), true) = (status.pod_ip.clone(), engine, is_running) else {
        return Ok(match pods::startup_problem(&pod) {
            Some(problem) => pending(version, &problem, BLOCKED_POLL_INTERVAL),
            None => pending(version, &format!("pod {name} is starting"), POLL_INTERVAL),
        });
    };
    let outcome = fetch_manifest(
        inspector,
        (class, version),
        &address,
        pin(&version.image, &engine.image_id),
    )
    .await?;
    if matches!(outcome, Outcome::Complete(..)) {
        remove(&pods, &pod).await?;
    }
    Ok(outcome)
}

fn pod_name(class: &DatabaseClass, version: &ClassVersion) -> String {
    let hash = Sha256::digest(format!("{} {}", class.name_any(), version.image));
    format!("backlot-inspect-{}", &format!("{hash:x}")[..12])
}

/// Whether the image inspection pod uses the agent image `image`. This matters because an older
/// agent omits manifest fields that it does not know.
fn has_agent(pod: &Pod, image: &str) -> bool {
    pod.annotations()
        .get(AGENT)
        .is_some_and(|agent| agent == image)
}

async fn fetch_manifest(
    inspector: &Inspector,
    (class, version): (&DatabaseClass, &ClassVersion),
    address: &str,
    pinned: String,
) -> Result<Outcome, ClassError> {
    let name = names::member(UID, UID);
    let peer = Peer::new(endpoint(address), name, identity(inspector).await?);
    let outcome = match peer
        .call::<Inspected>(Method::GET, "/v1/manifest", vec![], MAX_MANIFEST_BYTES)
        .await
    {
        Ok(response) => {
            let (inspected, image) = class::evaluate_inspection(
                class,
                version,
                pinned,
                &response.manifest,
                response.verbs,
            );
            Outcome::Complete(Box::new(inspected), image.map(Box::new))
        }
        Err(CallError::Refused { message, .. }) => {
            Outcome::Complete(Box::new(class::refused(version, message)), None)
        }
        Err(error) => pending(version, &error.to_string(), POLL_INTERVAL),
    };
    Ok(outcome)
}

/// Returns the image reference pinned to a digest: the class's own digest, or else the one that the
/// kubelet reports.
///
/// A node that holds the same image from several repositories may report any of their digests.
fn pin(image: &str, image_id: &str) -> String {
    match image.split_once('@').or_else(|| image_id.split_once('@')) {
        Some((_, digest)) => format!("{}@{digest}", class::repository(image)),
        None => image.to_owned(),
    }
}

async fn remove(pods: &Api<Pod>, pod: &Pod) -> Result<(), ClassError> {
    let preconditions = Preconditions {
        uid: pod.uid(),
        resource_version: None,
    };
    match pods
        .delete(
            &pod.name_any(),
            &DeleteParams::default().preconditions(preconditions),
        )
        .await
    {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        other => other.map(drop).map_err(ClassError::from),
    }
}

fn exit_message(pod: &Pod) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let containers = status
        .init_container_statuses
        .iter()
        .flatten()
        .chain(status.container_statuses.iter().flatten());
    let ended = containers
        .filter_map(|container| container.state.as_ref()?.terminated.clone())
        .find(|ended| ended.exit_code != 0);
    ended.map_or_else(
        || {
            status
                .message
                .clone()
                .or(status.reason.clone())
                .unwrap_or_else(|| "the image inspection pod terminated".to_owned())
        },
        |ended| {
            format!(
                "exit code {} {}",
                ended.exit_code,
                ended.message.or(ended.reason).unwrap_or_default()
            )
            .trim()
            .to_owned()
        },
    )
}

/// Loads the TLS identity for connections to image inspection pods, and creates its Secret on first
/// use.
async fn identity(inspector: &Inspector) -> Result<Identity, ClassError> {
    let secrets: Api<Secret> = Api::namespaced(inspector.client.clone(), &inspector.namespace);
    let order = SecretRequest {
        name: IDENTITY.to_owned(),
        cluster_uid: UID.to_owned(),
        other_keys: false,
        inherited: BTreeMap::new(),
        is_new: true,
        members: vec![UID.to_owned()],
        labels: Value::Null,
        passwords: BTreeMap::new(),
    };
    let entries = || pki::fill(&order, &BTreeMap::new());
    let secret = crate::security::own_secrets::get_or_create::<ClassError>(
        secrets,
        IDENTITY,
        &inspector.platform,
        entries,
    )
    .await?;
    Identity::of(&secret).map_err(ClassError::Identity)
}

#[cfg(test)]
mod tests {
    use super::pin;

    #[test]
    fn an_image_is_pinned_by_the_digest_that_runs() {
        assert_eq!(
            pin("reg.example:5000/pg:15", "reg.example:5000/pg@sha256:ab"),
            "reg.example:5000/pg@sha256:ab"
        );
        assert_eq!(
            pin("mirror/pg:15", "docker-pullable://other/pg@sha256:ab"),
            "mirror/pg@sha256:ab"
        );
        assert_eq!(pin("pg@sha256:ab", "sha256:cd"), "pg@sha256:ab");
        assert_eq!(pin("pg@sha256:ab", "other@sha256:cd"), "pg@sha256:ab");
    }
}
