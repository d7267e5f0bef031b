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

use crate::cluster::{DatabaseRef, POLL_INTERVAL};
use crate::table::{display_value, table};

/// How long the temporary pod that lists backups may stay Pending.
const POD_START_TIMEOUT: Duration = Duration::from_mins(2);

/// Arguments of `backlot backup`.
#[derive(Args, Debug)]
pub struct BackupArguments {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Name of the BackupStore. Defaults to the Database's store.
    #[arg(long)]
    store: Option<String>,
    /// Take a volume snapshot with this VolumeSnapshotClass instead of using a store.
    #[arg(long, conflicts_with = "store")]
    volume_snapshot_class: Option<String>,
}

/// Arguments of `backlot backups`.
#[derive(Args, Debug)]
pub struct QueryArguments {
    /// Name of the BackupStore.
    #[arg(long)]
    store: String,
    /// Only list backups from this namespace.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Namespace of the operator.
    #[arg(long, default_value = backlot_client::operator::DEFAULT_NAMESPACE)]
    operator_namespace: String,
}

/// Creates a DatabaseBackup and prints its progress. The backup continues if the CLI exits.
///
/// # Errors
///
/// Fails if the backup or an API request fails.
pub async fn create(client: Client, arguments: BackupArguments) -> Result<()> {
    let spec = DatabaseBackupSpec {
        store_name: arguments.store,
        ..DatabaseBackupSpec::new(
            arguments.database_ref.database.clone(),
            arguments.volume_snapshot_class,
        )
    };
    let state = async |it: DatabaseBackup| {
        let status = it.status.unwrap_or_default();
        (status.conditions, status.progress)
    };
    arguments
        .database_ref
        .create_and_wait(&client, DatabaseBackup::new("", spec), state)
        .await
}

/// Lists the backups in a BackupStore, using a temporary pod with the same access as a backup pod.
///
/// # Errors
///
/// Fails if the store or operator is not found, or the pod does not complete the listing.
pub async fn list(client: Client, arguments: QueryArguments) -> Result<()> {
    let store = Api::<BackupStore>::all(client.clone())
        .get(&arguments.store)
        .await?;
    let operator_namespace = &arguments.operator_namespace;
    let deployments = Api::<Deployment>::namespaced(client.clone(), operator_namespace);
    let operator = deployments.get_opt("backlot-operator").await?;
    let operator = operator.and_then(|it| it.spec?.template.spec);
    let operator = operator.with_context(|| {
        format!("no operator runs in namespace {operator_namespace}. Set --operator-namespace to the namespace of Deployment backlot-operator")
    })?;
    let image = operator.containers.first().and_then(|it| it.image.as_ref());
    let pod = listing_pod(
        &store,
        arguments.namespace,
        image.context("cannot determine the operator's container image")?,
        &crate::platform::read(&client, operator_namespace).await?,
    );
    let pods = Api::<Pod>::namespaced(client, operator_namespace);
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
    let termination_message = loop {
        let pod = pods.get(name).await?;
        if has_mover_ended(&pod) {
            break termination(&pod, MOVER_CONTAINER).and_then(|it| it.message.clone());
        }
        let status = pod.status.unwrap_or_default();
        match status.phase.as_deref() {
            Some("Pending") if start.elapsed() > POD_START_TIMEOUT => {
                let message = status
                    .conditions
                    .into_iter()
                    .flatten()
                    .find_map(|it| it.message);
                bail!(
                    "cannot list the backups because the pod {name} did not start: {}",
                    message.unwrap_or_default()
                )
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    };
    let log_params = LogParams {
        container: Some(MOVER_CONTAINER.to_owned()),
        ..LogParams::default()
    };
    let log = pods.logs(name, &log_params).await?;
    let listed = log
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok());
    print!("{}", text(listed));
    match termination_message.and_then(|message| serde_json::from_str(&message).ok()) {
        Some(Outcome::Done) => Ok(()),
        Some(Outcome::Failed(why)) => bail!("the backup list is incomplete: {why}"),
        _ => bail!("the backup list is incomplete: the listing pod was terminated. Try again"),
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
            display_value(&json!(taken.consistency)),
            it.log_until.map_or("-".to_owned(), |time| time.to_string()),
            format!("{:.8}", it.cluster_uid),
        ]
    };
    let rows: Vec<_> = backups.map(row).collect();
    if rows.is_empty() {
        return "No backups were found. Check the prefix of the BackupStore.\n".to_owned();
    }
    table(head, rows)
}
