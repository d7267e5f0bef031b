//! Previews the effect of a Database change with the operator's own planning logic.
//!
//! ```no_run
//! # async fn example(client: kube::Client, edited: backlot_api::Database) -> kube::Result<()> {
//! let report = backlot_client::preview::plan(&client, edited, vec![], Default::default()).await?;
//! println!("{}", report.headline());
//! # Ok(())
//! # }
//! ```

mod report;

use std::collections::BTreeSet;

use backlot_api::Reason;
use backlot_api::database::ExposureType;
use backlot_api::{Database, DatabaseClass, DatabaseImage, DatabaseQuota, Shared, labels};
use backlot_core::class::{self, RecordedImages};
use backlot_core::lifecycle::validate;
use backlot_core::model::names;
use backlot_core::model::platform::{Allow, Platform};
use backlot_core::model::quantity::{self, format_bytes};
use backlot_core::model::snapshot::{
    Answers, ExposurePolicy, Gateway, ImageFacts, Objects, Observed, OperatorFacts, Snapshot,
};
use backlot_core::planning::desired::Desired;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _, Result};

use crate::class::manifest_problem;
use crate::members::Inspections;
pub use report::{Report, STEP};

/// Predicts what the operator will do with an edited Database, which must be passed as the API
/// server would store it. Callers without access to pods pass empty collections. A refused spec is
/// reported in [`Report::refused`].
///
/// # Errors
///
/// Fails if a required API request fails.
pub async fn plan(
    client: &Client,
    mut database: Database,
    pods: Vec<Pod>,
    inspections: Inspections,
) -> Result<Report> {
    let mut report = Report {
        database: database.name_any(),
        namespace: database.namespace().unwrap_or_default(),
        is_new: database.status.iter().all(|it| it.groups.is_empty()),
        ..Report::default()
    };
    let groups = database.status.iter().flat_map(|it| &it.groups);
    if !database.spec.stopped && inspections.len() < groups.map(|it| it.members.len()).sum() {
        let mut conditions = database.status.iter().flat_map(|it| &it.conditions);
        let is_settled = conditions.any(|it| it.reason == Reason::Settled);
        report.notes.extend((!is_settled).then(|| {
            "Some members could not be queried. Settings from an earlier change may cause \
             additional restarts that this preview does not list."
                .to_owned()
        }));
        if let Some(status) = &mut database.status {
            let leader_groups = status.groups.iter_mut().filter(|it| {
                it.members
                    .iter()
                    .any(|it| Some(&it.name) == status.leader.as_ref())
            });
            leader_groups.for_each(|group| group.leader.clone_from(&status.leader));
        }
    }
    report.used_bytes = inspections
        .iter()
        .map(|(name, it)| (name.clone(), it.used_bytes))
        .collect();
    report
        .notes
        .extend(missing_storage_class_notes(client, &database).await);
    report
        .notes
        .extend(volume_size_note(&database, &inspections));
    let is_suspended = database.spec.paused || database.spec.stopped;
    report.notes.extend(is_suspended.then(|| {
        "The Database is paused or stopped. The changes are applied when the Database is \
         resumed."
            .to_owned()
    }));
    // The pending plan for a spec change is recomputed below. The pending plan for the last step of
    // an upgrade stays valid while the spec is unchanged.
    let status = database.status.as_ref();
    let is_as_accepted = database.accepted_spec() == Some(&database.spec);
    let is_upgrading = status.is_some_and(|it| {
        it.blue_green.is_some() || it.groups.iter().any(|group| group.upgrade.is_some())
    });
    let pending = status
        .and_then(|it| it.pending_plan.clone())
        .filter(|_| is_as_accepted && is_upgrading);
    let claims = list_claims(client, &database).await?;
    if report.is_new {
        report.notes.extend(adoption_note(&claims));
    }
    let mut snapshot = observe(client, database, claims, pods, inspections).await?;
    let mut images = snapshot.images.iter();
    if let Some(problem) = images.find_map(|(name, it)| manifest_problem(name, &it.manifest)) {
        report.refused = vec![problem];
        return Ok(report);
    }
    add_quotas(client, &mut snapshot).await?;
    if let ImageFacts::Usable(image) = &snapshot.image {
        report.image = Some(image.pinned.clone());
    }
    match validate::preview(&snapshot) {
        Ok(preview) => report.preview = preview,
        Err(refusals) => report.refused = refusals.into_iter().map(|it| it.message).collect(),
    }
    // The last step of an upgrade.
    if let Some(pending) =
        pending.filter(|it| report.preview.changes.is_empty() && it.point_of_no_return.is_some())
    {
        let preview = &mut report.preview;
        let blockers = pending.blockers.iter().map(|it| format!("BLOCKED: {it}"));
        report.notes.extend(blockers);
        preview.warnings.extend(pending.warnings);
        (
            preview.changes,
            preview.point_of_no_return,
            preview.approval,
        ) = (
            pending.changes,
            pending.point_of_no_return,
            Some(pending.hash),
        );
    }
    Ok(report)
}

/// Lists the claims with the Database's name, including those of earlier Databases.
async fn list_claims(client: &Client, database: &Database) -> Result<Vec<PersistentVolumeClaim>> {
    let own =
        ListParams::default().labels(&format!("{}={}", labels::DATABASE, database.name_any()));
    let api = Api::namespaced(client.clone(), &database.namespace().unwrap_or_default());
    Ok(api.list(&own).await?.items)
}

/// Names the retained volumes that a new Database would take over. Former members' volumes stay unused.
fn adoption_note(claims: &[PersistentVolumeClaim]) -> Option<String> {
    let current = claims
        .iter()
        .filter(|it| !it.annotations().contains_key(labels::LEFT));
    let names: Vec<_> = current.map(kube::ResourceExt::name_any).collect();
    (!names.is_empty()).then(|| {
        format!(
            "The Database adopts the retained volume claims {}, with their data and passwords. For \
             an empty database, choose another name.",
            names.join(", ")
        )
    })
}

/// Warns if a member's data exceeds the requested volume size. This is only a warning, because a
/// copy may need less space than its source.
fn volume_size_note(database: &Database, inspections: &Inspections) -> Option<String> {
    let spec = &database.spec;
    let has_one_size = spec.storage.auto_grow.is_none()
        && spec.components.iter().all(|it| it.storage.size.is_none());
    let size = quantity::bytes(spec.storage.size.as_ref()?).filter(|_| has_one_size)?;
    let used = inspections
        .values()
        .map(|it| it.used_bytes)
        .max()
        .filter(|used| *used > size)?;
    let (used, size) = (format_bytes(used >> 20 << 20), format_bytes(size));
    Some(format!(
        "WARNING: a member uses {used} of storage, which may not fit into volumes of {size}."
    ))
}

/// Warns about each storage class that does not exist. This is only a warning, because statically
/// provisioned volumes need no class, and the caller may lack permission to check.
async fn missing_storage_class_notes(client: &Client, database: &Database) -> Vec<String> {
    let overrides = database.spec.components.iter();
    let classes: BTreeSet<_> = overrides
        .filter_map(|it| it.storage.storage_class_name.as_ref())
        .chain(&database.spec.storage.storage_class_name)
        .collect();
    let (api, mut notes) = (Api::<StorageClass>::all(client.clone()), vec![]);
    for class in classes {
        if matches!(api.get_opt(class).await, Ok(None)) {
            notes.push(format!(
                "WARNING: StorageClass {class} does not exist. New members may wait for volumes \
                 indefinitely."
            ));
        }
    }
    notes
}

/// Builds the state of the Database and its objects that the operator would see, as far as the
/// caller's permissions allow.
async fn observe(
    client: &Client,
    mut database: Database,
    mut claims: Vec<PersistentVolumeClaim>,
    pods: Vec<Pod>,
    inspections: Inspections,
) -> Result<Snapshot> {
    // Without a dry run, a new Database has no UID. A restore or an import would seem refused.
    (database.metadata.uid)
        .get_or_insert_with(|| "00000000-0000-0000-0000-000000000000".to_owned());
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let images = Api::<DatabaseImage>::all(client.clone())
        .list(&ListParams::default())
        .await?;
    // The Secret's annotation holds the bootstrap record. Keys and passwords are not read.
    let secret = Api::<Secret>::namespaced(client.clone(), &namespace)
        .get_metadata(&names::cluster_secret(&name))
        .await;
    // Only the Secret tells whether the claims of other clusters are superseded or can be adopted.
    // Without access to it, they would look like orphaned data, and the spec would seem refused.
    if matches!(&secret, Err(kube::Error::Api(it)) if it.is_forbidden()) {
        let own = database
            .status
            .as_ref()
            .and_then(|it| it.cluster_uid.as_ref());
        claims.retain(|it| it.labels().get(labels::CLUSTER_UID) == own);
    }
    let secret = secret.ok().map(|it| Secret {
        metadata: it.metadata,
        ..Secret::default()
    });
    let class = Api::<DatabaseClass>::all(client.clone())
        .get_opt(&database.spec.class_name)
        .await?;
    let recorded = RecordedImages::of(&database, secret.as_ref());
    let find = |pinned: &str| {
        images
            .iter()
            .find(|image| class::is_record_of(image, pinned))
    };
    let (image, images) = class::images_of(&database, &recorded, class.as_ref(), find);
    Ok(Snapshot {
        now: jiff::Timestamp::now(),
        database,
        class: class.map(Shared::from),
        image,
        images,
        objects: Objects {
            secret: secret.map(Shared::from),
            pods: pods.into_iter().map(Shared::from).collect(),
            claims: claims.into_iter().map(Shared::from).collect(),
            ..Objects::default()
        },
        agents: inspections
            .into_iter()
            .map(|(name, it)| (name, Observed::Known(it.status)))
            .collect(),
        answers: Answers::default(),
        operator: permissive_operator(),
    })
}

/// Adds the namespace's quotas. The usage of other Databases requires listing them all, so it is
/// only added if the spec requests more resources.
async fn add_quotas(client: &Client, snapshot: &mut Snapshot) -> Result<()> {
    let namespace = snapshot.database.namespace().unwrap_or_default();
    let all = ListParams::default();
    snapshot.objects.quotas = match Api::<DatabaseQuota>::namespaced(client.clone(), &namespace)
        .list(&all)
        .await
    {
        Err(kube::Error::Api(it)) if it.is_forbidden() || it.is_not_found() => vec![],
        listed => listed?.into_iter().map(Shared::from).collect(),
    };
    let footprint_of = |it: &Database| {
        it.status
            .as_ref()
            .and_then(|it| it.footprint)
            .unwrap_or_default()
    };
    let own = footprint_of(&snapshot.database);
    let grows = |desired: Desired| desired.footprint.zip_with(own, u64::max) != own;
    if !snapshot.objects.quotas.is_empty()
        && validate::check(snapshot).map_or_else(
            |all| all.iter().any(|it| it.reason == Reason::QuotaExceeded),
            grows,
        )
    {
        let databases = Api::<Database>::namespaced(client.clone(), &namespace)
            .list(&all)
            .await?;
        let others = databases
            .iter()
            .filter(|it| it.metadata.name != snapshot.database.metadata.name);
        snapshot.objects.used_by_others = others.map(footprint_of).sum();
    }
    Ok(())
}

/// Operator settings that allow everything. The preview cannot predict refusals that depend on the
/// real operator's settings.
fn permissive_operator() -> OperatorFacts {
    OperatorFacts {
        control_plane: true,
        platform: Shared::from(Platform {
            allow: Allow {
                metadata_keys: vec!["*".to_owned()],
                priority_classes: vec!["*".to_owned()],
                import_sources: vec!["*".to_owned()],
            },
            ..Platform::default()
        }),
        exposure: ExposurePolicy {
            domain: "invalid".to_owned(),
            types: vec![
                ExposureType::LoadBalancer,
                ExposureType::NodePort,
                ExposureType::PodAddress,
                ExposureType::TLSRoute,
            ],
            gateway: Gateway {
                name: "any".to_owned(),
                ..Gateway::default()
            },
            ..ExposurePolicy::default()
        },
        ..OperatorFacts::default()
    }
}
