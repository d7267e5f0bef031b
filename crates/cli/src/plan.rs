//! `plan`, `apply` and `approve`: what an edit will do, by the operator's own functions.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::database::ExposureType;
use backlot_api::{Database, DatabaseClass, DatabaseImage, Shared, labels};
use backlot_core::class::{self, Recorded};
use backlot_core::names;
use backlot_core::quantity::{self, show_bytes};
use backlot_core::snapshot::{Answers, Objects, Observed, OperatorFacts, Snapshot};
use backlot_core::snapshot::{ExposurePolicy, Gateway};
use backlot_core::validate;
use clap::Args;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::acts::wait;
use crate::cluster::{Named, without_kind};
use crate::kubectl::{Inspections, Kubectl};
use crate::report::{Report, text};
use crate::table::Output;

/// Arguments of `backlot plan`.
#[derive(Args, Debug)]
pub struct PlanArguments {
    /// A Database as it is: what is still to come for it.
    #[arg(value_parser = without_kind, required_unless_present = "filename", conflicts_with = "filename")]
    database: Option<String>,
    /// A file with Databases as you would apply it; - for standard input.
    #[arg(long, short)]
    filename: Option<PathBuf>,
    /// Their namespace; that of your context when absent.
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Arguments of `backlot apply`.
#[derive(Args, Debug)]
pub struct ApplyArguments {
    /// A file with Databases; - for standard input. Their classes and namespaces must be there already.
    #[arg(long, short)]
    filename: PathBuf,
    /// Their namespace; that of your context when absent.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Wait until all are as their specs say.
    #[arg(long)]
    wait: bool,
}

/// Prints plans; fails if a spec would be refused.
pub async fn print(client: Client, kubectl: Kubectl, arguments: PlanArguments) -> Result<()> {
    let namespace = arguments.namespace;
    let databases = match (arguments.filename, arguments.database) {
        (Some(file), _) => merged(&kubectl, namespace.as_deref(), &read(&file)?).await?,
        (None, database) => vec![
            Named {
                database: database.unwrap_or_default(),
                namespace,
            }
            .get(&client)
            .await?,
        ],
    };
    Box::pin(show(&client, &kubectl, databases, Some(arguments.output)))
        .await
        .map(drop)
}

/// Prints plans, and applies the file unless a spec would be refused.
pub async fn apply(client: Client, kubectl: Kubectl, edit: ApplyArguments) -> Result<()> {
    let (file, namespace) = (read(&edit.filename)?, edit.namespace.as_deref());
    let plans = Box::pin(show(
        &client,
        &kubectl,
        merged(&kubectl, namespace, &file).await?,
        None,
    ))
    .await?;
    print!(
        "{}",
        kubectl
            .capture(namespace, &["apply", "-f", "-"], &file)
            .await?
    );
    for plan in plans.iter().filter(|_| edit.wait) {
        wait(client.clone(), plan.named()).await?;
    }
    Ok(())
}

/// Approves the plan that waits, if it is still the one with this hash, and waits until it is carried out.
pub async fn approve(client: Client, named: Named, hash: String) -> Result<()> {
    let held = named.get(&client).await?.status.and_then(|it| it.plan);
    let name = &named.database;
    let held = held.with_context(|| format!("no plan of {name} waits"))?;
    ensure!(
        held.hash == hash,
        "the plan that waits has another hash: see kubectl backlot plan {name}"
    );
    let patch = Patch::Merge(json!({"metadata": {"annotations": {labels::APPROVED: hash}}}));
    named
        .api::<Database>(&client)
        .patch(name, &PatchParams::default(), &patch)
        .await?;
    println!("approved: {}", held.changes.join(", "));
    wait(client, named).await
}

fn read(file: &Path) -> Result<String> {
    let text = if file == Path::new("-") {
        std::io::read_to_string(std::io::stdin())
    } else {
        std::fs::read_to_string(file)
    };
    text.with_context(|| format!("--filename {}", file.display()))
}

/// The Databases of a file as the API server would have them; nothing is stored.
async fn merged(kubectl: &Kubectl, namespace: Option<&str>, file: &str) -> Result<Vec<Database>> {
    let tried = kubectl
        .capture(
            namespace,
            &["apply", "--dry-run=server", "-o", "json", "-f", "-"],
            file,
        )
        .await?;
    let tried: Value = serde_json::from_str(&tried)?;
    let mut objects = tried["items"]
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![tried]);
    objects.retain(|it| {
        it["kind"] == "Database"
            && it["apiVersion"]
                .as_str()
                .is_some_and(|it| it.starts_with("backlot.dev/"))
    });
    ensure!(
        !objects.is_empty(),
        "--filename: there is no Database in it"
    );
    Ok(serde_json::from_value(objects.into())?)
}

async fn show(
    client: &Client,
    kubectl: &Kubectl,
    databases: Vec<Database>,
    output: Option<Output>,
) -> Result<Vec<Report>> {
    let images = Api::<DatabaseImage>::all(client.clone())
        .list(&ListParams::default())
        .await?
        .items;
    let mut plans = vec![];
    for database in databases {
        plans.push(plan(client, kubectl, database, &images).await?);
    }
    let all = |_| plans.iter().map(text).collect::<Vec<_>>().join("\n");
    match output {
        Some(output) => output.print(&plans, all)?,
        None => print!("{}", all(false)),
    }
    if plans.iter().any(|plan| !plan.refused.is_empty()) {
        bail!("refused; nothing was changed");
    }
    Ok(plans)
}

async fn plan(
    client: &Client,
    kubectl: &Kubectl,
    mut database: Database,
    images: &[DatabaseImage],
) -> Result<Report> {
    let mut report = Report {
        database: database.name_any(),
        namespace: database.namespace().unwrap_or_default(),
        ..Report::default()
    };
    let named = report.named();
    let pods = named.own::<Pod>(client, &database).await?;
    let inspections = kubectl.inspect(&pods).await;
    if inspections.len() < pods.len() {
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
        .and_then(|it| it.plan.clone())
        .filter(|_| is_as_accepted && is_upgrading);
    let snapshot = observe(client, &named, database, images, (pods, inspections)).await?;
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
        && spec.components.values().all(|it| it.storage_size.is_none());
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
    let class = database.spec.storage.class_name.as_ref()?;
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
    named: &Named,
    database: Database,
    images: &[DatabaseImage],
    (pods, inspections): (Vec<Pod>, Inspections),
) -> Result<Snapshot> {
    let own = ListParams::default().labels(&format!("{}={}", labels::DATABASE, named.database));
    let claims = named
        .api::<PersistentVolumeClaim>(client)
        .list(&own)
        .await?;
    // Its annotation has the founding record; keys and passwords are not read.
    let secret = named
        .api::<Secret>(client)
        .get_metadata(&names::cluster_secret(&named.database))
        .await;
    let secret = secret.ok().map(|it| Secret {
        metadata: it.metadata,
        ..Secret::default()
    });
    let class = Api::<DatabaseClass>::all(client.clone())
        .get_opt(&database.spec.class)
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
        // What only the operator's own settings refuse is not foreseen.
        operator: OperatorFacts {
            control_plane: true,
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
        },
    })
}
