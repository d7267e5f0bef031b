//! `backlot restore`: restores a Database's backups into a new Database, or in place.

use std::io::IsTerminal as _;

use anyhow::{Context as _, Result, ensure};
use backlot_api::protection::RestoreFrom;
use backlot_api::{Database, DatabaseBackup, DatabaseOperation};
use backlot_client::class::Class;
use backlot_client::manifests::{self, RecoveryPoint};
use backlot_client::restores;
use clap::{ArgGroup, Args};
use jiff::Timestamp;
use kube::api::PostParams;
use kube::{Client, ResourceExt as _};

use crate::cluster::DatabaseRef;
use crate::create::{self, Submission};

/// Arguments of `backlot restore`.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("destination").required(true).args(["to", "in_place"])))]
pub struct Arguments {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Name of the new Database. It is sized and configured like the source, which is not changed.
    #[arg(long, value_name = "NAME")]
    to: Option<String>,
    /// Replace the data of the Database. Writes after the recovery point remain only on the old
    /// volumes.
    #[arg(long)]
    in_place: bool,
    /// The point in time to restore, e.g. 2026-12-17T03:10:00Z. Defaults to the latest state.
    #[arg(long)]
    time: Option<Timestamp>,
    /// Name of the DatabaseBackup to restore. Its log is replayed only with --time.
    #[arg(long)]
    backup: Option<String>,
    /// The name of the Database again, which confirms --in-place without a prompt.
    #[arg(long, value_name = "NAME", conflicts_with = "to")]
    confirm: Option<String>,
    #[command(flatten)]
    submission: Submission,
}

/// Starts the restore and prints its progress.
///
/// # Errors
///
/// Fails if the recovery point does not exist, an in-place restore is not confirmed, or the restore
/// or an API request fails.
pub async fn run(client: Client, arguments: Arguments) -> Result<()> {
    let source = Box::new(arguments.database_ref.get(&client).await?);
    let backup = match &arguments.backup {
        Some(name) => Some(
            arguments
                .database_ref
                .api::<DatabaseBackup>(&client)
                .get(name)
                .await?,
        ),
        None => None,
    };
    let point = match (&backup, arguments.time) {
        (Some(backup), time) => RecoveryPoint::Backup(backup, time),
        (None, Some(time)) => RecoveryPoint::Time(time),
        (None, None) => RecoveryPoint::Latest,
    };
    let from = manifests::restore_from(&source, &point, Timestamp::now())?;
    eprintln!("The restore uses {}.", point.describe(&source));
    match &arguments.to {
        Some(name) => {
            let copy = manifests::restored_copy(&source, name, &from);
            Box::pin(create::submit(&client, copy, &arguments.submission)).await
        }
        None => Box::pin(in_place(&client, &arguments, &source, &from)).await,
    }
}

async fn in_place(
    client: &Client,
    arguments: &Arguments,
    database: &Database,
    from: &RestoreFrom,
) -> Result<()> {
    let Arguments {
        database_ref,
        submission,
        ..
    } = arguments;
    let name = &database_ref.database;
    let manifest = Class::of(client, database).await?.manifest;
    let needs_restart = manifest
        .backup
        .as_ref()
        .is_some_and(|it| it.restore_needs_client_restart);
    eprintln!(
        "WARNING: {name} loses all writes after the recovery point, including those during the \
         restore. They remain only on the old volumes."
    );
    if needs_restart {
        eprintln!(
            "WARNING: restart the applications afterwards. Clients of this engine can otherwise stop working."
        );
    }
    let spec = manifests::in_place_restore(database, from, needs_restart);
    let operation_name = format!(
        "{name}-restore-{}",
        Timestamp::now().strftime("%Y%m%d-%H%M%S")
    );
    let manifest = manifests::object(
        "DatabaseOperation",
        database_ref.namespace(client),
        &operation_name,
        spec,
    );
    if submission.dry_run {
        print!("{}", serde_norway::to_string(&manifest)?);
        return Ok(());
    }
    let typed = arguments
        .confirm
        .clone()
        .map_or_else(|| ask_for_name(name), Ok)?;
    ensure!(
        typed.trim() == name,
        "the confirmation does not match the name {name}; nothing was changed"
    );
    let operation: DatabaseOperation = serde_json::from_value(manifest)?;
    if submission.no_wait {
        let created = database_ref
            .api(client)
            .create(&PostParams::default(), &operation)
            .await?;
        println!("databaseoperation/{} created", created.name_any());
        return Ok(());
    }
    let state = async |it: DatabaseOperation| {
        let progress = restores::in_place_progress(client, database).await;
        (it.status.unwrap_or_default().conditions, progress)
    };
    Box::pin(database_ref.create_and_wait(client, operation, state)).await
}

fn ask_for_name(name: &str) -> Result<String> {
    ensure!(
        std::io::stdin().is_terminal(),
        "--in-place replaces the data. To confirm, add --confirm {name}"
    );
    eprint!("Type {name} to continue: ");
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .context("cannot read the confirmation")?;
    Ok(answer)
}
