//! `backlot report`: writes a support bundle about one Database.
//!
//! Invariants: the bundle contains no data of any Secret or ConfigMap, and everything in it has
//! passed the redactor. What cannot be read is listed in the bundle, and does not fail the command.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::fs::OpenOptions;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use backlot_api::link::LocalDatabaseLink;
use backlot_api::{
    Database, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseObject, DatabaseOperation,
};
use backlot_client::members::{self, CONTAINER, Query};
use backlot_client::{events, operator};
use backlot_kubeio::errors::describe;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::api::{ListParams, LogParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::cluster::DatabaseRef;
use crate::redact::{Redactor, sensitive_settings};

const LOG_LINES: i64 = 5000;
const MAX_LOG_BYTES: i64 = 16 << 20;

/// Arguments of `backlot report`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    database_ref: DatabaseRef,
    /// Path of the new archive. Defaults to backlot-report-NAME-TIME.tar.gz.
    #[arg(long, short)]
    file: Option<PathBuf>,
    /// Include the logs of the members, and the operator's lines about the Database. An engine's
    /// log can contain application data, which is not redacted.
    #[arg(long)]
    logs: bool,
    /// Namespace of the operator.
    #[arg(long, default_value = operator::DEFAULT_NAMESPACE)]
    operator_namespace: String,
}

/// Collects the bundle and writes the archive.
///
/// # Errors
///
/// Fails if the Database cannot be read, or the file exists or cannot be written.
pub async fn run(client: Client, arguments: Arguments) -> Result<()> {
    let target = &arguments.database_ref;
    let database = Box::new(target.get(&client).await?);
    let secrets = secret_values(&client, target).await;
    let knows_secrets = secrets.is_ok();
    let known = [
        secrets.unwrap_or_default(),
        sensitive_settings(&json!(database))?,
    ];
    let mut bundle = Bundle {
        redactor: Redactor::new(&known.concat())?,
        files: BTreeMap::new(),
        omissions: String::new(),
    };
    let pods = members::list_pods(&client, &database).await;
    let member_pods = pods.as_ref().cloned().unwrap_or_default();
    bundle.add("pods", pods.map_err(Into::into));
    bundle.add(
        "members",
        Ok(members::inspect(&client, &member_pods, Query::Status).await),
    );
    Box::pin(add_objects(&mut bundle, &client, target, &database)).await;
    let operators = operator_pods(&client, &arguments.operator_namespace).await;
    let operator_images = operators
        .iter()
        .flatten()
        .map(|it| it.spec.as_ref().map(|it| &it.containers[0].image));
    let versions = json!({
        "cli": env!("CARGO_PKG_VERSION"),
        "kubernetes": client.apiserver_version().await.ok().map(|it| it.git_version),
        "operatorImages": operator_images.collect::<Vec<_>>(),
    });
    bundle.add("versions", Ok(versions));
    if arguments.logs {
        for pod in &member_pods {
            bundle.add_logs(&client, pod, CONTAINER, "").await;
        }
        let key = format!("\"{}/{}\"", target.namespace(&client), target.database);
        for pod in &bundle
            .or_omit("the operator's log", operators)
            .unwrap_or_default()
        {
            bundle.add_logs(&client, pod, "operator", &key).await;
        }
    }
    let name = format!(
        "backlot-report-{}-{}",
        target.database,
        Timestamp::now().strftime("%Y%m%d-%H%M%S")
    );
    let path = arguments
        .file
        .unwrap_or_else(|| format!("{name}.tar.gz").into());
    eprint!("{}", bundle.omissions);
    bundle
        .write(&path, &name)
        .with_context(|| format!("cannot write {}", path.display()))?;
    if !knows_secrets {
        eprintln!(
            "warning: the archive may contain passwords. You cannot list Secrets, so only text that \
             looks like a credential was redacted"
        );
    }
    println!(
        "Wrote {}. Recognized credentials are redacted. Review the content before you share it.",
        path.display()
    );
    Ok(())
}

async fn add_objects(
    bundle: &mut Bundle,
    client: &Client,
    target: &DatabaseRef,
    database: &Database,
) {
    bundle.add("database", Ok(database));
    let class = Api::<DatabaseClass>::all(client.clone())
        .get(&database.spec.class_name)
        .await;
    bundle.add("class", class.map_err(Into::into));
    bundle.add(
        "events",
        events::list(client, database).await.map_err(Into::into),
    );
    bundle.add(
        "claims",
        target
            .list_owned::<PersistentVolumeClaim>(client, database)
            .await,
    );
    bundle.add(
        "services",
        target.list_owned::<Service>(client, database).await,
    );
    bundle.add(
        "accounts",
        referring::<DatabaseAccount>(client, target).await,
    );
    bundle.add("backups", referring::<DatabaseBackup>(client, target).await);
    bundle.add("objects", referring::<DatabaseObject>(client, target).await);
    bundle.add(
        "operations",
        referring::<DatabaseOperation>(client, target).await,
    );
    let link = target
        .api::<LocalDatabaseLink>(client)
        .get_opt(&target.database)
        .await;
    bundle.add("link", link.map_err(Into::into));
}

/// Lists the objects whose `spec.databaseName` is the Database.
async fn referring<K>(client: &Client, target: &DatabaseRef) -> Result<Vec<K>>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned,
{
    let mut all = target
        .api::<K>(client)
        .list(&ListParams::default())
        .await?
        .items;
    all.retain(|it| json!(it)["spec"]["databaseName"] == *target.database);
    Ok(all)
}

/// Returns the values of the namespace's Secrets, except those that only describe an endpoint.
async fn secret_values(client: &Client, target: &DatabaseRef) -> Result<Vec<String>> {
    const PUBLIC: [&str; 8] = [
        "database",
        "host",
        "hosts",
        "namespace",
        "port",
        "provider",
        "type",
        "username",
    ];
    let all = target
        .api::<Secret>(client)
        .list(&ListParams::default())
        .await?;
    let entries = all.into_iter().flat_map(|it| it.data.unwrap_or_default());
    let secret = entries.filter(|(key, _)| !PUBLIC.contains(&key.as_str()));
    let texts = secret.filter_map(|(_, value)| String::from_utf8(value.0).ok());
    Ok(texts.map(|it| it.trim().to_owned()).collect())
}

async fn operator_pods(client: &Client, namespace: &str) -> Result<Vec<Pod>> {
    let own =
        ListParams::default().labels(&format!("{}={}", backlot_api::labels::NAME, operator::NAME));
    Ok(Api::namespaced(client.clone(), namespace)
        .list(&own)
        .await?
        .items)
}

struct Bundle {
    redactor: Redactor,
    files: BTreeMap<String, String>,
    /// One line for each part that could not be read.
    omissions: String,
}

impl Bundle {
    fn or_omit<T>(&mut self, what: &str, content: Result<T>) -> Option<T> {
        let note = |error: anyhow::Error| {
            let _ = writeln!(
                self.omissions,
                "not included: {what}: {}",
                describe(&*error)
            );
        };
        content.map_err(note).ok()
    }

    fn add(&mut self, name: &str, content: Result<impl Serialize>) {
        let yaml = content.and_then(|it| {
            let mut value = serde_json::to_value(it)?;
            self.redactor.object(&mut value);
            Ok(serde_norway::to_string(&value)?)
        });
        if let Some(yaml) = self.or_omit(name, yaml) {
            self.files.insert(format!("{name}.yaml"), yaml);
        }
    }

    /// Adds the lines that contain `filter`, also from before the container's last restart.
    async fn add_logs(&mut self, client: &Client, pod: &Pod, container: &str, filter: &str) {
        let name = pod.name_any();
        let mut statuses = pod
            .status
            .iter()
            .flat_map(|it| it.container_statuses.iter().flatten());
        let has_restarted = statuses.any(|it| it.name == container && it.restart_count > 0);
        for (suffix, previous) in [("", false), (".previous", true)] {
            if previous && !has_restarted {
                continue;
            }
            let options = LogParams {
                container: Some(container.to_owned()),
                previous,
                tail_lines: Some(LOG_LINES),
                limit_bytes: Some(MAX_LOG_BYTES),
                ..LogParams::default()
            };
            let log = members::read_log(client, pod, &options).await;
            let file = format!("logs/{name}{suffix}.log");
            if let Some(log) = self.or_omit(&file, log.map_err(Into::into)) {
                let lines: String = log
                    .split_inclusive('\n')
                    .filter(|it| it.contains(filter))
                    .collect();
                self.files.insert(file, self.redactor.text(&lines));
            }
        }
    }

    fn write(mut self, path: &Path, directory: &str) -> Result<()> {
        if !self.omissions.is_empty() {
            self.files.insert(
                "omissions.txt".to_owned(),
                self.redactor.text(&self.omissions),
            );
        }
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        for (name, content) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(Timestamp::now().as_second().unsigned_abs());
            archive.append_data(
                &mut header,
                format!("{directory}/{name}"),
                content.as_bytes(),
            )?;
        }
        archive.into_inner()?.finish()?;
        Ok(())
    }
}
