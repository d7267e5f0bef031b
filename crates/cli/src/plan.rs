//! `plan`, `apply` and `approve`: what an edit will do, by the operator's own functions.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::{Database, labels};
use backlot_preview::{Report, plan};
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt as _};
use serde_json::{Value, json};

use crate::acts::wait;
use crate::cluster::{Named, without_kind};
use crate::kubectl::Kubectl;
use crate::report::text;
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
    for plan in plans.into_iter().filter(|_| edit.wait) {
        let named = Named {
            database: plan.database,
            namespace: Some(plan.namespace),
        };
        wait(client.clone(), named).await?;
    }
    Ok(())
}

/// Approves the plan that waits, if it is still the one with this hash, and waits until it is carried out.
pub async fn approve(client: Client, named: Named, hash: String) -> Result<()> {
    let held = named
        .get(&client)
        .await?
        .status
        .and_then(|it| it.pending_plan);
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
    let mut plans = vec![];
    for database in databases {
        let named = Named {
            database: database.name_any(),
            namespace: database.namespace(),
        };
        let pods = named.own::<Pod>(client, &database).await?;
        let inspections = kubectl.inspect(&pods).await;
        plans.push(plan(client, database, pods, inspections).await?);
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
