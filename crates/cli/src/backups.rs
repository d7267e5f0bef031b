//! `backlot backup` and `backlot backups`.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use backlot_api::backup::DatabaseBackupSpec;
use backlot_api::job::{Listed, Outcome};
use backlot_api::{BackupStore, DatabaseBackup};
use backlot_core::backup::listing_pod;
use backlot_core::model::pods::{MOVER_CONTAINER, has_mover_ended, termination};
use clap::Args;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, LogParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use tokio::time::sleep;

use crate::cluster::{LOOK, Named};
use crate::table::{table, word};

/// Time in which a pod starts.
const START: Duration = Duration::from_mins(2);

/// Arguments of `backlot backup`.
#[derive(Args, Debug)]
pub struct Order {
    #[command(flatten)]
    named: Named,
    /// Name of the BackupStore; that of the Database when absent.
    #[arg(long)]
    store: Option<String>,
    /// Name of a VolumeSnapshotClass: make a volume snapshot instead.
    #[arg(long, conflicts_with = "store")]
    volume_snapshot_class: Option<String>,
}

/// Arguments of `backlot backups`.
#[derive(Args, Debug)]
pub struct Question {
    /// Name of the BackupStore.
    #[arg(long)]
    store: String,
    /// Only those of this namespace.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Where the operator runs.
    #[arg(long, default_value = "backlot-system")]
    operator_namespace: String,
}

/// Creates a DatabaseBackup and tells what becomes of it. It goes on when this program is ended.
pub async fn order(client: Client, order: Order) -> Result<()> {
    let spec = DatabaseBackupSpec {
        store_name: order.store,
        ..DatabaseBackupSpec::new(order.named.database.clone(), order.volume_snapshot_class)
    };
    let conditions = |it: DatabaseBackup| it.status.unwrap_or_default().conditions;
    order
        .named
        .order(&client, DatabaseBackup::new("", spec), conditions)
        .await
}

/// Prints the backups in a store, as a pod finds them that reaches it as movers do.
pub async fn list(client: Client, question: Question) -> Result<()> {
    let store = Api::<BackupStore>::all(client.clone())
        .get(&question.store)
        .await?;
    let own = &question.operator_namespace;
    let deployments = Api::<Deployment>::namespaced(client.clone(), own);
    let operator = deployments.get_opt("backlot-operator").await?;
    let operator = operator.and_then(|it| it.spec?.template.spec);
    let operator =
        operator.with_context(|| format!("--operator-namespace: no operator runs in {own}"))?;
    let image = operator.containers.first().and_then(|it| it.image.as_ref());
    let pod = listing_pod(
        &store,
        question.namespace,
        image.context("the operator has no image")?,
        &crate::platform::read(&client, own).await?,
    );
    let pods = Api::<Pod>::namespaced(client, own);
    let pod = serde_json::from_value(pod)?;
    let name = pods.create(&PostParams::default(), &pod).await?.name_any();
    let printed = tokio::select! {
        printed = print(&pods, &name) => printed,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    pods.delete(&name, &DeleteParams::default()).await?;
    printed
}

async fn print(pods: &Api<Pod>, name: &str) -> Result<()> {
    let start = Instant::now();
    let ended = loop {
        let pod = pods.get(name).await?;
        if has_mover_ended(&pod) {
            break termination(&pod, MOVER_CONTAINER).and_then(|it| it.message.clone());
        }
        let status = pod.status.unwrap_or_default();
        match status.phase.as_deref() {
            Some("Pending") if start.elapsed() > START => {
                let said = status
                    .conditions
                    .into_iter()
                    .flatten()
                    .find_map(|it| it.message);
                bail!("the pod {name} did not start: {}", said.unwrap_or_default())
            }
            _ => sleep(LOOK).await,
        }
    };
    let of_mover = LogParams {
        container: Some(MOVER_CONTAINER.to_owned()),
        ..LogParams::default()
    };
    let log = pods.logs(name, &of_mover).await?;
    let listed = log
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok());
    print!("{}", text(listed));
    match ended.and_then(|said| serde_json::from_str(&said).ok()) {
        Some(Outcome::Done) => Ok(()),
        Some(Outcome::Failed(why)) => bail!("the list is not whole: {why}"),
        _ => bail!("the list is not whole: its pod was ended"),
    }
}

fn text(backups: impl Iterator<Item = Listed>) -> String {
    let head = [
        "DATABASE",
        "BACKUP",
        "ID",
        "FINISHED",
        "ENGINE",
        "MIB",
        "CONSISTENCY",
        "LOG UNTIL",
        "CLUSTER",
    ];
    let row = |it: Listed| {
        let taken = &it.taken;
        [
            it.database,
            it.name,
            taken.snapshot.clone(),
            taken.completion_time.0.to_string(),
            format!("{} {}", it.engine, it.version),
            taken.bytes.div_ceil(1 << 20).to_string(),
            word(&json!(taken.consistency)),
            it.log_until.map_or("-".to_owned(), |time| time.to_string()),
            format!("{:.8}", it.cluster_uid),
        ]
    };
    let rows: Vec<_> = backups.map(row).collect();
    if rows.is_empty() {
        return "No backups were found; mind the store's prefix.\n".to_owned();
    }
    table(head, rows)
}
