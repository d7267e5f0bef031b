//! `backlot import`: leads through the import of a Database that has `spec.importFrom`.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::import::{ImportPhase, ImportStatus};
use backlot_api::{Database, DatabaseOperation, Reason};
use clap::{Args, Subcommand};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::cluster::{DatabaseRef, POLL_INTERVAL, find};
use crate::progress::ProgressPrinter;

/// Consecutive polls after which a started import counts as blocked. It recovers from a failover
/// sooner.
const MAX_BLOCKED_POLLS: u32 = 60;

/// Arguments of `backlot import`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Check the source without changing it, and list what blocks the import or is left out.
    Check(DatabaseRef),
    /// Start the copy, and show its progress until a cutover can begin.
    Start(DatabaseRef),
    /// Compare the data, wait until writes to the source have stopped, and enable client access.
    Cutover {
        #[command(flatten)]
        database_ref: DatabaseRef,
        /// Confirm that nothing writes to the source any more. Later writes are not copied. Without
        /// this flag and without a terminal, the command ends after the comparison.
        #[arg(long)]
        writes_stopped: bool,
    },
    /// Discard the copy and start again, for example after a schema change at the source.
    Retry(DatabaseRef),
    /// Stop the import permanently, and remove its objects from the source.
    Cancel(DatabaseRef),
}

/// Runs one step of an import.
///
/// # Errors
///
/// Fails if the Database has no unfinished import, the step is blocked or aborted, or an API
/// request fails.
pub async fn run(client: Client, Arguments { step }: Arguments) -> Result<()> {
    let (Step::Check(target)
    | Step::Start(target)
    | Step::Retry(target)
    | Step::Cancel(target)
    | Step::Cutover {
        database_ref: target,
        ..
    }) = &step;
    let (database, name) = (target.get_running(&client).await?, &target.database);
    let is_removal_pending =
        database.spec.import_from.is_none() && database.imports().next().is_some();
    let ImportStatus { phase, attempt, .. } =
        *database.status.and_then(|it| it.import).unwrap_or_default();
    ensure!(
        !phase.is_open(),
        "Database {name} has already completed its cutover"
    );
    ensure!(
        !is_removal_pending,
        "spec.importFrom was removed from Database {name} in an edit that is not applied yet. \
         Approve or correct that edit to cancel the import"
    );
    let from = database.spec.import_from.with_context(|| {
        format!("Database {name} has no spec.importFrom. Create a new Database with that field")
    })?;
    let import = Import {
        api: target.api(&client),
        name,
    };
    let namespace = database.metadata.namespace.unwrap_or_default();
    let suggest = |step| println!("Next: kubectl backlot import {step} {name} -n {namespace}");
    let next_attempt = json!({"attempt": from.attempt.max(attempt).saturating_add(1)});
    let edit = match step {
        Step::Cutover { writes_stopped, .. } => {
            if !cut_over(&target.api(&client), name, writes_stopped).await? {
                suggest("cutover --writes-stopped");
            }
            return Ok(());
        }
        Step::Cancel(_) => {
            return import
                .edit(Value::Null, |it| it.phase == ImportPhase::Cancelled)
                .await;
        }
        Step::Check(_) => {
            // A new attempt repeats the check at once. It would discard a copy that has started.
            let is_waiting = from.preflight_only && phase == ImportPhase::Preflight;
            let edit = if is_waiting { next_attempt } else { json!({}) };
            import.edit(edit, |it| it.preflight_passed).await?;
            suggest(if phase.accepts_cutover() {
                "cutover"
            } else {
                "start"
            });
            return Ok(());
        }
        Step::Start(_) => json!({"preflightOnly": null}),
        Step::Retry(_) => json!({"preflightOnly": null, "attempt": next_attempt["attempt"]}),
    };
    import
        .edit(edit, |it| {
            it.phase.accepts_cutover() && it.blockers.is_empty()
        })
        .await?;
    suggest("cutover");
    Ok(())
}

struct Import<'a> {
    api: Api<Database>,
    name: &'a str,
}

impl Import<'_> {
    /// Patches `spec.importFrom`, and prints progress and warnings until `is_done`.
    async fn edit(&self, patch: Value, is_done: fn(&ImportStatus) -> bool) -> Result<()> {
        let patch = Patch::Merge(json!({"spec": {"importFrom": patch}}));
        self.api
            .patch(self.name, &PatchParams::default(), &patch)
            .await?;
        let (mut progress, mut printed) = (ProgressPrinter::default(), BTreeSet::new());
        let mut blocked_polls = 0;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let database = self.api.get(self.name).await?;
            let generation = database.metadata.generation;
            let Some(status) = database
                .status
                .filter(|it| it.observed_generation == generation)
            else {
                continue;
            };
            let summary = status.summary.unwrap_or_default();
            ensure!(!status.spec_refused && !database.spec.paused, "{summary}");
            let Some(import) = status.import else {
                continue;
            };
            ensure!(
                !import.phase.is_open(),
                "the cutover has completed in the meantime"
            );
            blocked_polls = if import.blockers.is_empty() {
                0
            } else {
                blocked_polls + 1
            };
            ensure!(blocked_polls < MAX_BLOCKED_POLLS, "{summary}");
            if database
                .spec
                .import_from
                .as_ref()
                .is_some_and(|it| it.attempt > import.attempt)
            {
                continue;
            }
            for warning in import
                .warnings
                .iter()
                .filter(|it| printed.insert((*it).clone()))
            {
                println!("warning: {warning}");
            }
            if import.phase == ImportPhase::Preflight
                && blocked_polls > 0
                && database.spec.import_from.is_some()
            {
                bail!(
                    "the import cannot start:\n- {}",
                    import.blockers.join("\n- ")
                );
            }
            progress.show(summary, import.progress);
            if is_done(&import) {
                return Ok(());
            }
        }
    }
}

/// Runs or resumes a cutover. Returns false if it waits for writes to stop and there is no terminal.
async fn cut_over(
    api: &Api<DatabaseOperation>,
    database: &str,
    mut writes_stopped: bool,
) -> Result<bool> {
    let name = find_or_create_cutover(api, database).await?;
    let mut progress = ProgressPrinter::default();
    loop {
        let operation = api.get(&name).await?;
        let conditions = operation.status.unwrap_or_default().conditions;
        if let Some(failed) = find(&conditions, "Failed").filter(|it| it.status == "True") {
            bail!("{}", failed.message);
        }
        let is_confirmed = operation.spec.cutover.is_some_and(|it| it.writes_stopped);
        if writes_stopped && !is_confirmed {
            let patch = Patch::Merge(json!({"spec": {"cutover": {"writesStopped": true}}}));
            api.patch(&name, &PatchParams::default(), &patch).await?;
        }
        match find(&conditions, "Complete") {
            Some(it) if it.reason != Reason::AwaitingWriteStop => {
                progress.print(it.message.clone());
                if it.status == "True" {
                    return Ok(true);
                }
            }
            Some(_) if !writes_stopped && !is_confirmed => {
                writes_stopped = ask_to_stop_writes()?;
                if !writes_stopped {
                    return Ok(false);
                }
            }
            _ => {}
        }
        // Applications may be waiting.
        tokio::time::sleep(POLL_INTERVAL / 5).await;
    }
}

async fn find_or_create_cutover(api: &Api<DatabaseOperation>, database: &str) -> Result<String> {
    let mut existing = api.list(&ListParams::default()).await?.into_iter();
    let is_open = |it: &DatabaseOperation| {
        it.spec.database_name == database
            && it.spec.cutover.is_some()
            && !it.spec.cancel
            && !it.is_over()
    };
    if let Some(operation) = existing.find(is_open) {
        return Ok(operation.name_any());
    }
    let operation = serde_json::from_value(json!({
        "metadata": {"generateName": format!("{database}-cutover-")},
        "spec": {"databaseName": database, "cutover": {}},
    }))?;
    let name = api
        .create(&PostParams::default(), &operation)
        .await?
        .name_any();
    println!("databaseoperation/{name} created");
    Ok(name)
}

fn ask_to_stop_writes() -> Result<bool> {
    println!("The cutover is ready. Now stop everything that writes to the source.");
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        println!("Later writes to the source are not copied. Type \"stopped\" to continue:");
        std::io::stdin().read_line(&mut answer)?;
    }
    Ok(answer.trim() == "stopped")
}
