//! Selects the Kubernetes cluster, namespace and Database for a command, and waits for results.

use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use backlot_api::Database;
use backlot_api::progress::Progress;
use backlot_client::members::selector;
use clap::Args;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::kubectl::Kubectl;
use crate::kubectl_flags::KubectlFlags;
use crate::progress::ProgressPrinter;

/// Interval between status polls.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Exit code when `--timeout` has passed.
const EXIT_TIMEOUT: u8 = 3;
/// Exit code when a planned change is waiting for approval or for a backup ([`PlanBlocked`]).
const EXIT_PLAN_BLOCKED: u8 = 4;

/// A planned change is waiting for approval or for a backup. This is not a failure of the Database.
#[derive(Debug)]
pub struct PlanBlocked {
    /// Name of the Database.
    pub name: String,
    /// Namespace of the Database.
    pub namespace: String,
}

impl std::fmt::Display for PlanBlocked {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { name, namespace } = self;
        write!(
            formatter,
            "the change is waiting for approval or for a backup. For details, run: kubectl \
             backlot status {name} -n {namespace}"
        )
    }
}

impl std::error::Error for PlanBlocked {}

/// Options shared by all commands that connect to Kubernetes.
#[derive(Args)]
pub struct ClusterOptions {
    /// Stop waiting after this long, e.g. 90s or 10m, and exit with code 3. The requested change
    /// continues in the cluster. Without this flag, the command waits indefinitely.
    #[arg(long, global = true)]
    timeout: Option<jiff::SignedDuration>,
    #[command(flatten)]
    pub flags: KubectlFlags,
}

/// The name and namespace of a Database.
#[derive(Args, Clone, Debug)]
pub struct DatabaseRef {
    /// Name of the Database, optionally prefixed with `db/`.
    #[arg(value_parser = without_kind)]
    pub database: String,
    /// Namespace of the Database. Defaults to the namespace of the context.
    #[arg(long, short)]
    pub namespace: Option<String>,
}

/// Extracts the name from `db/NAME` or `NAME`.
///
/// # Errors
///
/// Fails if the prefix is not a name of the Database kind.
pub fn without_kind(text: &str) -> Result<String> {
    match text.split_once('/') {
        None => Ok(text.to_owned()),
        Some(("db" | "database" | "database.backlot.dev", name)) => Ok(name.to_owned()),
        Some(_) => bail!("expected NAME or db/NAME. Use -n to set the namespace"),
    }
}

impl ClusterOptions {
    /// Connects to Kubernetes and runs `work`. Returns exit code 0 on success, 1 on failure, 3 on
    /// timeout and 4 for [`PlanBlocked`].
    pub fn run<F: Future<Output = Result<()>>>(
        mut self,
        work: impl FnOnce(Client, Kubectl) -> F,
    ) -> ExitCode {
        let timeout = self.take_timeout();
        let flags = self.flags.to_arguments();
        let all = async { work(self.flags.client().await?, Kubectl { flags }).await };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build();
        let done =
            runtime.map(|it| it.block_on(async { tokio::time::timeout(timeout, all).await }));
        match done.unwrap_or_else(|error| Ok(Err(error.into()))) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(error)) if error.is::<PlanBlocked>() => {
                eprintln!("{error}");
                ExitCode::from(EXIT_PLAN_BLOCKED)
            }
            Ok(Err(error)) => {
                match error.downcast_ref() {
                    Some(kube::Error::Api(status)) => eprintln!("error: {}", status.message),
                    _ => eprintln!("error: {error:#}"),
                }
                ExitCode::FAILURE
            }
            Err(_) => {
                eprintln!(
                    "error: --timeout expired; any requested change continues in the cluster"
                );
                ExitCode::from(EXIT_TIMEOUT)
            }
        }
    }

    /// Removes and returns the `--timeout` value, for a command that enforces the timeout itself.
    pub fn take_timeout(&mut self) -> Duration {
        self.timeout
            .take()
            .map_or(Duration::MAX, jiff::SignedDuration::unsigned_abs)
    }
}

impl DatabaseRef {
    /// Returns the Database's namespace.
    pub fn namespace<'a>(&'a self, client: &'a Client) -> &'a str {
        self.namespace
            .as_deref()
            .unwrap_or(client.default_namespace())
    }

    /// Returns the API for kind `K` in the Database's namespace.
    pub fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
        &self,
        client: &Client,
    ) -> Api<K> {
        Api::namespaced(client.clone(), self.namespace(client))
    }

    /// Fetches the Database.
    ///
    /// # Errors
    ///
    /// Fails if the Database does not exist or cannot be read.
    pub async fn get(&self, client: &Client) -> Result<Database> {
        Ok(self.api::<Database>(client).get(&self.database).await?)
    }

    /// Fetches a Database that must be running.
    ///
    /// # Errors
    ///
    /// Fails if the Database is stopped or cannot be read.
    pub async fn get_running(&self, client: &Client) -> Result<Database> {
        let (database, name) = (self.get(client).await?, &self.database);
        if database.spec.stopped {
            bail!(
                "Database {name} is stopped. To start it, run: kubectl backlot start {name} -n {}",
                self.namespace(client)
            );
        }
        Ok(database)
    }

    /// Lists the objects of kind `K` that carry the Database's cluster UID.
    ///
    /// # Errors
    ///
    /// Fails if the API request fails.
    pub async fn list_owned<K>(&self, client: &Client, database: &Database) -> Result<Vec<K>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let own = ListParams::default().labels(&selector(database));
        Ok(self.api::<K>(client).list(&own).await?.items)
    }

    /// Creates a DatabaseBackup or DatabaseOperation with a generated name, and prints its progress
    /// until it finishes.
    ///
    /// # Errors
    ///
    /// Fails if the object reports `Failed` or an API request fails.
    pub async fn create_and_wait<K>(
        &self,
        client: &Client,
        mut object: K,
        state: impl AsyncFn(K) -> (Vec<Condition>, Option<Progress>),
    ) -> Result<()>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        self.get(client).await?;
        let (api, metadata) = (self.api::<K>(client), object.meta_mut());
        (metadata.name, metadata.generate_name) = (None, Some(format!("{}-", self.database)));
        let name = api
            .create(&PostParams::default(), &object)
            .await?
            .name_any();
        println!("{}/{name} created", K::kind(&()).to_lowercase());
        let mut progress = ProgressPrinter::default();
        loop {
            let (conditions, transfer) = state(api.get(&name).await?).await;
            if let Some(failed) = find(&conditions, "Failed").filter(|it| it.status == "True") {
                bail!("{}", failed.message);
            }
            if let Some(complete) = find(&conditions, "Complete") {
                progress.show(
                    format!("{}: {}", complete.reason, complete.message),
                    transfer,
                );
                if complete.status == "True" {
                    return Ok(());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Finds the condition of type `kind`.
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|it| it.type_ == kind)
}
