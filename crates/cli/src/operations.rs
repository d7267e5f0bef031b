//! Commands that create or cancel DatabaseOperations, and `stop`, `start` and `wait`.

use std::cmp::Reverse;

use anyhow::{Result, anyhow, ensure};
use backlot_api::Reason;
use backlot_api::database::DatabaseStatus;
use backlot_api::reason::has_reason;
use backlot_api::{Database, DatabaseOperation, labels};
use backlot_core::database::status::NEEDS_INTERVENTION;
use backlot_core::lifecycle::stopping::is_stopped;
use backlot_core::records::origin;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::{DatabaseRef, POLL_INTERVAL, PlanBlocked, find};
use crate::progress::ProgressPrinter;

/// Consecutive polls after which `wait` gives up on a Database that needs manual intervention. The
/// condition may still clear by itself before then.
const MAX_BLOCKED_POLLS: u32 = 120;

/// Creates a DatabaseOperation from `spec` and waits for it to finish.
///
/// # Errors
///
/// Fails if the Database is stopped, or the operation or an API request fails.
pub async fn operate(client: Client, database_ref: DatabaseRef, mut spec: Value) -> Result<()> {
    database_ref.get_running(&client).await?;
    spec["databaseName"] = json!(database_ref.database);
    let operation = DatabaseOperation::new("", serde_json::from_value(spec)?);
    database_ref
        .create_and_wait(&client, operation, async |it| {
            (it.status.unwrap_or_default().conditions, None)
        })
        .await
}

/// Cancels the Database's unfinished operations, or the one named `only`. Skips restores.
///
/// # Errors
///
/// Fails if no operation matches or an API request fails.
pub async fn cancel(client: Client, database_ref: DatabaseRef, only: Option<String>) -> Result<()> {
    let api = database_ref.api::<DatabaseOperation>(&client);
    let mut unfinished = api.list(&ListParams::default()).await?.items;
    let only = only
        .as_deref()
        .map(|it| it.rsplit('/').next().unwrap_or(it));
    unfinished.retain(|it| {
        it.spec.database_name == database_ref.database && !it.is_over() && it.spec.restore.is_none()
    });
    unfinished.retain(|it| only.is_none_or(|name| it.name_any() == name));
    ensure!(
        !unfinished.is_empty(),
        "Database {} has no matching DatabaseOperation that can be cancelled. To undo a spec change, revert the spec. To cancel an in-place restore, delete its DatabaseOperation",
        database_ref.database
    );
    // Cancel the newest first, so that no queued operation starts in the meantime.
    unfinished.sort_by_key(|it| Reverse(it.creation_timestamp()));
    for name in unfinished.iter().map(ResourceExt::name_any) {
        let patch = Patch::Merge(json!({"spec": {"cancel": true}}));
        api.patch(&name, &PatchParams::default(), &patch).await?;
        println!("databaseoperation/{name} cancelled; a step that is already running will finish");
    }
    Ok(())
}

/// The operator refused the spec. Contains the summary from the status.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SpecRefused(String);

/// Sets `spec.stopped` and waits until the Database has stopped or started.
///
/// # Errors
///
/// Fails if the Database is paused, the CRD lacks the field, or the patch or [`wait`] fails.
pub async fn set_stopped(client: Client, database_ref: DatabaseRef, stopped: bool) -> Result<()> {
    ensure!(
        !database_ref.get(&client).await?.spec.paused,
        "cannot stop or start the Database while spec.paused is set. Unset it first; nothing was changed"
    );
    let patch = Patch::Merge(json!({"spec": {"stopped": stopped.then_some(true)}}));
    let api = database_ref.api::<Database>(&client);
    let edited = api
        .patch(&database_ref.database, &PatchParams::default(), &patch)
        .await?;
    ensure!(
        edited.spec.stopped == stopped,
        "the installed Database CRD has no spec.stopped field. Update the CRDs by applying the Helm chart's crds/ directory"
    );
    let name = database_ref.database.clone();
    let outcome = wait(client, database_ref).await;
    if stopped {
        return outcome.inspect(|()| println!("Database {name} is stopped"));
    }
    outcome.map_err(|error| {
        if error.is::<SpecRefused>() {
            error.context(format!("Database {name} is starting with the last accepted spec because the current spec was refused"))
        } else {
            error
        }
    })
}

/// Waits until the Database matches its spec.
///
/// # Errors
///
/// Fails if the Database cannot progress without user action, `spec.stopped` changes, or an API
/// request fails.
pub async fn wait(client: Client, database_ref: DatabaseRef) -> Result<()> {
    let mut blocked_polls = 0;
    let (mut progress, stopped) = (
        ProgressPrinter::default(),
        database_ref.get(&client).await?.spec.stopped,
    );
    loop {
        let database = database_ref.get(&client).await?;
        ensure!(
            database.spec.stopped == stopped,
            "spec.stopped was changed by another client while this command was waiting. Check the status of the Database"
        );
        let status = database.status.as_ref();
        let current = status.filter(|it| it.observed_generation == database.metadata.generation);
        if let Some((status, summary)) = current.and_then(|it| Some((it, it.summary.clone()?))) {
            let is_done = is_done(&database)?;
            let restore = status.backup.as_ref().and_then(|it| it.restore_progress);
            progress.show(summary, restore);
            ensure!(
                stopped || !is_plan_blocked(&database, status),
                PlanBlocked {
                    name: database.name_any(),
                    namespace: database_ref.namespace(&client).to_owned()
                }
            );
            let obstacle = find(&status.conditions, "Degraded")
                .filter(|it| it.status == "True" && has_reason(it, &NEEDS_INTERVENTION));
            blocked_polls = if obstacle.is_some() {
                blocked_polls + 1
            } else {
                0
            };
            ensure!(
                blocked_polls < MAX_BLOCKED_POLLS,
                "the Database needs manual intervention. See its Degraded condition"
            );
            // An approval does not change the generation, so also check the pending plan.
            let is_done = is_done && (stopped || status.pending_plan.is_none());
            if is_done {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a planned change to the Database is waiting for approval or for a backup.
fn is_plan_blocked(database: &Database, status: &DatabaseStatus) -> bool {
    let approved = database.annotations().get(labels::APPROVED);
    status
        .pending_plan
        .as_ref()
        .is_some_and(|plan| Some(&plan.hash) != approved)
        || status
            .conditions
            .iter()
            .any(|it| it.reason == Reason::WaitingForBackup)
}

/// Whether the Database matches its spec. Fails if further waiting cannot help.
fn is_done(database: &Database) -> Result<bool> {
    ensure!(
        !database.spec.paused,
        "spec.paused is set, so the operator does not reconcile the Database. Unset it to continue"
    );
    if database.spec.stopped {
        return Ok(is_stopped(database));
    }
    let status = database.status.clone().unwrap_or_default();
    let summary = status.summary.unwrap_or_default();
    ensure!(!status.spec_refused, SpecRefused(summary));
    if origin::restored_condition(database).is_some_and(|it| it.status != "True") {
        let damaged = origin::restored_condition(database)
            .filter(|it| it.reason == Reason::VerificationFailed);
        return damaged.map_or(Ok(false), |it| {
            Err(anyhow!(
                "the restored data failed verification: {}",
                it.message
            ))
        });
    }
    // A blocked change can leave the Database Ready, so Ready alone is not enough.
    let expected = [
        ("Ready", "True"),
        ("Progressing", "False"),
        ("Degraded", "False"),
    ];
    Ok(expected
        .iter()
        .all(|(kind, is)| find(&status.conditions, kind).is_some_and(|it| it.status == *is)))
}
