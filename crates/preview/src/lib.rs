//! What an edit of a Database will do, as a client of Kubernetes can tell it: for the command line, the page, and rollouts.
//!
//! Invariant: it only reads, and decides by the operator's own functions.

mod report;

use std::collections::BTreeMap;

use backlot_api::Reason;
use backlot_api::database::ExposureType;
use backlot_api::{Database, DatabaseClass, DatabaseImage, DatabaseQuota, Shared, labels};
use backlot_core::class::{self, Recorded};
use backlot_core::lifecycle::validate;
use backlot_core::model::names;
use backlot_core::model::platform::{Allow, Platform};
use backlot_core::model::quantity::{self, show_bytes};
use backlot_core::model::snapshot::{
    Answers, ExposurePolicy, Gateway, Objects, Observed, OperatorFacts, Snapshot,
};
use backlot_core::planning::desired::Wanted;
use backlot_standard::status::Inspection;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _, Result};

pub use report::{Report, STEP};

/// What members say of themselves, by name.
pub type Inspections = BTreeMap<String, Inspection>;

/// The plan for a Database as the API server would store it. Callers without access to pods pass empty collections.
pub async fn plan(
    client: &Client,
    mut database: Database,
    pods: Vec<Pod>,
    inspections: Inspections,
) -> Result<Report> {
    let mut report = Report {
        database: database.name_any(),
        namespace: database.namespace().unwrap_or_default(),
        ..Report::default()
    };
    let groups = database.status.iter().flat_map(|it| &it.groups);
    if !database.spec.stopped && inspections.len() < groups.map(|it| it.members.len()).sum() {
        report.notes.push(
            "Not all members could be asked: settings of an earlier edit may restart more of them."
                .to_owned(),
        );
        if let Some(status) = &mut database.status {
            let led = status.groups.iter_mut().filter(|it| {
                it.members
                    .iter()
                    .any(|it| Some(&it.name) == status.leader.as_ref())
            });
            led.for_each(|group| group.leader.clone_from(&status.leader));
        }
    }
    report.used_bytes = inspections
        .iter()
        .map(|(name, it)| (name.clone(), it.used_bytes))
        .collect();
    report.notes.extend(missing_class(client, &database).await);
    report.notes.extend(too_small(&database, &inspections));
    let rests = database.spec.paused || database.spec.stopped;
    report.notes.extend(
        rests.then(|| "It is paused or stopped: the plan begins when it goes on.".to_owned()),
    );
    // One of an edit is made anew here; that of an upgrade's last step stays while the spec does.
    let status = database.status.as_ref();
    let is_as_accepted =
        status.is_some_and(|it| it.accepted_spec.as_deref() == Some(&database.spec));
    let is_upgrading =
        status.is_some_and(|it| it.groups.iter().any(|group| group.upgrade.is_some()));
    let held = status
        .and_then(|it| it.pending_plan.clone())
        .filter(|_| is_as_accepted && is_upgrading);
    let mut snapshot = observe(client, database, pods, inspections).await?;
    add_quotas(client, &mut snapshot).await?;
    match validate::preview(&snapshot) {
        Ok(preview) => report.preview = preview,
        Err(refusals) => report.refused = refusals.into_iter().map(|it| it.message).collect(),
    }
    // The last step of an upgrade.
    if let Some(held) =
        held.filter(|it| report.preview.changes.is_empty() && it.point_of_no_return.is_some())
    {
        let preview = &mut report.preview;
        (
            preview.changes,
            preview.point_of_no_return,
            preview.approval,
        ) = (held.changes, held.point_of_no_return, Some(held.hash));
    }
    Ok(report)
}

/// Not a refusal: a copy may need less than its source uses.
fn too_small(database: &Database, inspections: &Inspections) -> Option<String> {
    let spec = &database.spec;
    let has_one_size = spec.storage.auto_grow.is_none()
        && spec.components.iter().all(|it| it.storage.size.is_none());
    let size = quantity::bytes(spec.storage.size.as_ref()?).filter(|_| has_one_size)?;
    let used = inspections
        .values()
        .map(|it| it.used_bytes)
        .max()
        .filter(|used| *used > size)?;
    let (used, size) = (show_bytes(used >> 20 << 20), show_bytes(size));
    Some(format!(
        "A MEMBER USES {used}, which may not fit into volumes of {size}."
    ))
}

/// Not a refusal: volumes that were made by hand need no class, and not everybody may look.
async fn missing_class(client: &Client, database: &Database) -> Option<String> {
    let class = database.spec.storage.storage_class_name.as_ref()?;
    let found = Api::<StorageClass>::all(client.clone())
        .get_opt(class)
        .await;
    let note =
        format!("THERE IS NO StorageClass {class}: new members may wait for volumes for ever.");
    matches!(found, Ok(None)).then_some(note)
}

/// What the operator would see, as far as the person may.
async fn observe(
    client: &Client,
    database: Database,
    pods: Vec<Pod>,
    inspections: Inspections,
) -> Result<Snapshot> {
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let images = Api::<DatabaseImage>::all(client.clone())
        .list(&ListParams::default())
        .await?;
    let own = ListParams::default().labels(&format!("{}={name}", labels::DATABASE));
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), &namespace)
        .list(&own)
        .await?;
    // Its annotation has the founding record; keys and passwords are not read.
    let secret = Api::<Secret>::namespaced(client.clone(), &namespace)
        .get_metadata(&names::cluster_secret(&name))
        .await;
    let secret = secret.ok().map(|it| Secret {
        metadata: it.metadata,
        ..Secret::default()
    });
    let class = Api::<DatabaseClass>::all(client.clone())
        .get_opt(&database.spec.class_name)
        .await?;
    let recorded = Recorded::of(&database, secret.as_ref());
    let find = |pinned: &str| images.iter().find(|image| class::is_kept(image, pinned));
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

/// Adds the quotas of the namespace and, if the spec asks for more, what others take of them: that needs a list of all.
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
    let has = |it: &Database| {
        it.status
            .as_ref()
            .and_then(|it| it.footprint)
            .unwrap_or_default()
    };
    let own = has(&snapshot.database);
    let grows = |wanted: Wanted| wanted.footprint.zip_with(own, u64::max) != own;
    if !snapshot.objects.quotas.is_empty()
        && validate::check(snapshot).map_or_else(
            |all| all.iter().any(|it| it.reason == Reason::QuotaExceeded),
            grows,
        )
    {
        let near = Api::<Database>::namespaced(client.clone(), &namespace)
            .list(&all)
            .await?;
        let others = near
            .iter()
            .filter(|it| it.metadata.name != snapshot.database.metadata.name);
        snapshot.objects.taken_by_others = others.map(has).sum();
    }
    Ok(())
}

/// What only the operator's own settings refuse is not foreseen.
fn permissive_operator() -> OperatorFacts {
    OperatorFacts {
        control_plane: true,
        platform: Shared::from(Platform {
            allow: Allow {
                metadata_keys: vec!["*".to_owned()],
                priority_classes: vec!["*".to_owned()],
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
