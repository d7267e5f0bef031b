//! Operations, `cancel`, `stop`, `start` and `wait`: each writes what a person could, and tells what comes of it.

use std::cmp::Reverse;

use anyhow::{Result, anyhow, ensure};
use backlot_api::Reason;
use backlot_api::database::DatabaseStatus;
use backlot_api::reason::has_reason;
use backlot_api::{Database, DatabaseOperation, labels};
use backlot_core::database::status::NEEDS_A_PERSON;
use backlot_core::lifecycle::stopping::is_stopped;
use backlot_core::records::origin;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use crate::cluster::{Held, LOOK, Named, News, find};

/// For so many looks an obstacle that needs a person may still go by itself.
const PATIENCE: u32 = 120;

/// Creates an Operation with this act, and waits for its end.
pub async fn operate(client: Client, named: Named, mut act: Value) -> Result<()> {
    named.running(&client).await?;
    act["databaseName"] = json!(named.database);
    let operation = DatabaseOperation::new("", serde_json::from_value(act)?);
    named
        .order(&client, operation, |it| {
            it.status.unwrap_or_default().conditions
        })
        .await
}

/// Cancels the Database's Operations that are not over, or the one with this name.
pub async fn cancel(client: Client, named: Named, only: Option<String>) -> Result<()> {
    let api = named.api::<DatabaseOperation>(&client);
    let mut open = api.list(&ListParams::default()).await?.items;
    let only = only
        .as_deref()
        .map(|it| it.rsplit('/').next().unwrap_or(it));
    open.retain(|it| {
        it.spec.database_name == named.database && !it.is_over() && it.spec.restore.is_none()
    });
    open.retain(|it| only.is_none_or(|name| it.name_any() == name));
    ensure!(
        !open.is_empty(),
        "{} has no such DatabaseOperation that could be cancelled; an edit is taken back by setting the spec back",
        named.database
    );
    // The last first, so that none gets its turn meanwhile.
    open.sort_by_key(|it| Reverse(it.creation_timestamp()));
    for name in open.iter().map(ResourceExt::name_any) {
        let patch = Patch::Merge(json!({"spec": {"cancel": true}}));
        api.patch(&name, &PatchParams::default(), &patch).await?;
        println!("databaseoperation/{name} cancelled; what a member is at goes on to its end");
    }
    Ok(())
}

/// The operator refused the spec. Contains the summary from the status.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct SpecRefused(String);

/// Sets `spec.stopped`, and waits until it holds.
pub async fn set_stopped(client: Client, named: Named, stopped: bool) -> Result<()> {
    ensure!(
        !named.get(&client).await?.spec.paused,
        "spec.paused is set. Unset it first; nothing was changed"
    );
    let patch = Patch::Merge(json!({"spec": {"stopped": stopped.then_some(true)}}));
    let api = named.api::<Database>(&client);
    let edited = api
        .patch(&named.database, &PatchParams::default(), &patch)
        .await?;
    ensure!(
        edited.spec.stopped == stopped,
        "the cluster knows no spec.stopped; apply the chart's crds/"
    );
    let name = named.database.clone();
    let outcome = wait(client, named).await;
    if stopped {
        return outcome.inspect(|()| println!("{name} is stopped"));
    }
    outcome.map_err(|error| {
        if error.is::<SpecRefused>() {
            error.context(format!("{name} starts, by the spec that was accepted last"))
        } else {
            error
        }
    })
}

/// Waits until the Database is as its spec says.
pub async fn wait(client: Client, named: Named) -> Result<()> {
    let mut hopeless = 0;
    let (mut news, stopped) = (News::default(), named.get(&client).await?.spec.stopped);
    loop {
        let database = named.get(&client).await?;
        ensure!(
            database.spec.stopped == stopped,
            "somebody else has changed spec.stopped"
        );
        let status = database.status.as_ref();
        let judged = status.filter(|it| it.observed_generation == database.metadata.generation);
        if let Some((status, summary)) = judged.and_then(|it| Some((it, it.summary.clone()?))) {
            let is_done = is_done(&database)?;
            news.tell(summary);
            ensure!(stopped || !is_held(&database, status), Held);
            let obstacle = find(&status.conditions, "Degraded")
                .filter(|it| it.status == "True" && has_reason(it, &NEEDS_A_PERSON));
            hopeless = if obstacle.is_some() { hopeless + 1 } else { 0 };
            ensure!(hopeless < PATIENCE, "it does not go on without you");
            // An approval changes no generation.
            let is_done = is_done && (stopped || status.pending_plan.is_none());
            if is_done {
                return Ok(());
            }
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Whether something waits for an approval that is not given, or for a backup.
fn is_held(database: &Database, status: &DatabaseStatus) -> bool {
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

/// An error where waiting would be of no use.
fn is_done(database: &Database) -> Result<bool> {
    ensure!(
        !database.spec.paused,
        "spec.paused is set, so nothing changes until you unset it"
    );
    if database.spec.stopped {
        return Ok(is_stopped(database));
    }
    let status = database.status.clone().unwrap_or_default();
    let summary = status.summary.unwrap_or_default();
    ensure!(!status.spec_refused, SpecRefused(summary));
    if origin::told(database).is_some_and(|it| it.status != "True") {
        let damaged = origin::told(database).filter(|it| it.reason == Reason::VerificationFailed);
        return damaged.map_or(Ok(false), |it| {
            Err(anyhow!("the copy is damaged: {}", it.message))
        });
    }
    // An obstacle may leave it Ready, with the edit not in force.
    let wanted = [
        ("Ready", "True"),
        ("Progressing", "False"),
        ("Degraded", "False"),
    ];
    Ok(wanted
        .iter()
        .all(|(kind, is)| find(&status.conditions, kind).is_some_and(|it| it.status == *is)))
}
