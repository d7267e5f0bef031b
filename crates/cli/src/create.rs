//! `backlot create`: creates a Database from a preset of its class.

use anyhow::{Context as _, Result, ensure};
use backlot_api::Database;
use backlot_client::class::{self, Class};
use backlot_client::manifests;
use backlot_core::model::{names, quantity};
use clap::Args;
use kube::api::{PostParams, ResourceExt as _};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::cluster::DatabaseRef;
use crate::{operations, plan};

/// Arguments of `backlot create`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Name of the DatabaseClass, which selects the engine.
    #[arg(long)]
    class: String,
    /// Name of a size preset of the class. Defaults to its first preset.
    #[arg(long)]
    preset: Option<String>,
    /// Version of the engine. Defaults to the default version of the class.
    #[arg(long)]
    version: Option<String>,
    /// Number of members, instead of that of the preset.
    #[arg(long)]
    members: Option<u32>,
    /// Memory of each member, e.g. 4Gi, instead of that of the preset.
    #[arg(long, value_parser = parse_quantity)]
    memory: Option<String>,
    /// Size of each volume, e.g. 20Gi, instead of that of the preset.
    #[arg(long, value_parser = parse_quantity)]
    storage: Option<String>,
    /// An engine setting. Can be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The BackupStore for scheduled backups. Defaults to one that is available to the namespace.
    #[arg(long)]
    store: Option<String>,
    /// Schedule no backups, unless a BackupStore's default policy applies.
    #[arg(long, conflicts_with = "store")]
    no_backups: bool,
    #[command(flatten)]
    submission: Submission,
}

/// What to do with a generated manifest.
#[derive(Args, Debug)]
pub struct Submission {
    /// Print the manifest as YAML, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Return as soon as the request is accepted.
    #[arg(long)]
    pub no_wait: bool,
}

fn parse_quantity(text: &str) -> Result<String> {
    quantity::bytes(&text.into()).context("expected a quantity such as 512Mi or 4Gi")?;
    Ok(text.to_owned())
}

/// Creates the Database and waits until it is ready.
///
/// # Errors
///
/// Fails if the class, preset or store is unknown, the spec would be refused, or waiting fails.
pub async fn run(client: Client, arguments: Arguments) -> Result<()> {
    let namespace = arguments.database_ref.namespace(&client);
    let class = Class::read(&client, &arguments.class, arguments.version.as_deref()).await?;
    let preset = manifests::preset(&class.object, arguments.preset.as_deref())?;
    let stores = class::backup_stores(&client, namespace).await?;
    let store = manifests::backup_store(&stores, arguments.store.as_deref())?;
    let supports_backups = class.manifest.backup.is_some();
    ensure!(
        supports_backups || arguments.store.is_none(),
        "--store: DatabaseClass {} does not support backups",
        arguments.class
    );
    let store = store.filter(|_| supports_backups && !arguments.no_backups);
    if store.is_none() && !arguments.no_backups {
        eprintln!(
            "warning: no backups are scheduled, because no BackupStore is available to this namespace and engine"
        );
    }
    let mut spec = manifests::new_spec(&class, preset, store, &stores);
    let overrides = [
        (&["version"][..], json!(arguments.version)),
        (&["members"], json!(arguments.members)),
        (&["storage", "size"], json!(arguments.storage)),
        (&["resources", "limits", "memory"], json!(arguments.memory)),
    ];
    for (path, value) in overrides.into_iter().filter(|(_, value)| !value.is_null()) {
        *path.iter().fold(&mut spec, |at, key| &mut at[*key]) = value;
    }
    if arguments.memory.is_some() {
        // The request defaults to the limit, and must not differ from it.
        spec["resources"]["requests"]["memory"] = Value::Null;
    }
    for setting in &arguments.set {
        let (key, value) = setting
            .split_once('=')
            .context("--set: expected KEY=VALUE")?;
        spec["config"][key] = json!(value);
    }
    let manifest = manifests::object(
        "Database",
        namespace,
        &arguments.database_ref.database,
        spec,
    );
    submit(&client, manifest, &arguments.submission).await
}

/// Prints the plan for a new Database, creates it unless it would be refused, and waits for it.
///
/// # Errors
///
/// Fails if the API server or the operator refuses the Database, or waiting fails.
pub async fn submit(client: &Client, manifest: Value, submission: &Submission) -> Result<()> {
    if submission.dry_run {
        print!("{}", serde_norway::to_string(&manifest)?);
        return Ok(());
    }
    let database: Box<Database> = serde_json::from_value(manifest)?;
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let api = Api::namespaced(client.clone(), &namespace);
    let dry_run = PostParams {
        dry_run: true,
        field_manager: None,
    };
    let as_stored = api.create(&dry_run, &*database).await?;
    Box::pin(plan::show(client, vec![as_stored], None)).await?;
    api.create(&PostParams::default(), &database).await?;
    println!("database/{name} created");
    if !submission.no_wait {
        let database_ref = DatabaseRef {
            database: name.clone(),
            namespace: Some(namespace.clone()),
        };
        operations::wait(client.clone(), database_ref).await?;
        println!(
            "Connection details: kubectl get secret {} -n {namespace} -o yaml",
            names::binding_secret(&name)
        );
    }
    Ok(())
}
