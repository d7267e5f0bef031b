//! Which cluster, namespace and Database a command is about, and how it waits for the operator.

use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use backlot_api::{Database, labels};
use clap::Args;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::{ListParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::kubectl::Kubectl;

/// Pause between two looks.
pub const LOOK: Duration = Duration::from_secs(1);
/// Exit code when `--timeout` has passed.
const LATE: u8 = 3;
/// Exit code of [`Held`].
const HELD: u8 = 4;

/// Nothing is wrong, but a plan waits for an approval or a backup.
#[derive(Debug)]
pub struct Held;

impl std::fmt::Display for Held {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str("the plan waits for you")
    }
}

impl std::error::Error for Held {}

/// Where the cluster is, and how long a command may take.
#[derive(Args, Debug)]
pub struct Way {
    /// Context of the kubeconfig; the current one when absent.
    #[arg(long, global = true)]
    context: Option<String>,
    /// Stop waiting after this long, e.g. 90s or 10m, with exit code 3. What was ordered goes on.
    #[arg(long, global = true)]
    timeout: Option<jiff::SignedDuration>,
}

/// A Database.
#[derive(Args, Clone, Debug)]
pub struct Named {
    /// Name of the Database; `db/` may stand before it.
    #[arg(value_parser = without_kind)]
    pub database: String,
    /// Its namespace; that of your context when absent.
    #[arg(long, short)]
    pub namespace: Option<String>,
}

/// The name in `db/NAME` or `NAME`.
pub fn without_kind(text: &str) -> Result<String> {
    match text.split_once('/') {
        None => Ok(text.to_owned()),
        Some(("db" | "database" | "database.backlot.dev", name)) => Ok(name.to_owned()),
        Some(_) => bail!("give its name alone, and the namespace by -n"),
    }
}

impl Way {
    /// Does something with the cluster. Exit code 0: done. 1: it failed. 3: it takes too long. 4: [`Held`].
    pub fn run<F: Future<Output = Result<()>>>(
        mut self,
        work: impl FnOnce(Client, Kubectl) -> F,
    ) -> ExitCode {
        let limit = self.take_limit();
        let context = self.context.clone();
        let all = async { work(self.client().await?, Kubectl { context }).await };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build();
        let done = runtime.map(|it| it.block_on(async { tokio::time::timeout(limit, all).await }));
        match done.unwrap_or_else(|error| Ok(Err(error.into()))) {
            Ok(Ok(())) => ExitCode::SUCCESS,
            Ok(Err(error)) if error.is::<Held>() => ExitCode::from(HELD),
            Ok(Err(error)) => {
                match error.downcast_ref() {
                    Some(kube::Error::Api(status)) => eprintln!("error: {}", status.message),
                    _ => eprintln!("error: {error:#}"),
                }
                ExitCode::FAILURE
            }
            Err(_) => {
                eprintln!("error: not done within --timeout; what was ordered goes on");
                ExitCode::from(LATE)
            }
        }
    }

    /// The time that there is, for whoever keeps it.
    pub fn take_limit(&mut self) -> Duration {
        self.timeout
            .take()
            .map_or(Duration::MAX, jiff::SignedDuration::unsigned_abs)
    }

    async fn client(self) -> Result<Client> {
        let options = KubeConfigOptions {
            context: self.context,
            ..KubeConfigOptions::default()
        };
        let config = match options.context {
            Some(_) => Config::from_kubeconfig(&options).await?,
            None => Config::infer().await?,
        };
        let proxy_url = proxy_url(options.context);
        Ok(backlot_kubeio::proxy::configure(config, proxy_url.as_deref()).try_into()?)
    }
}

/// The kubeconfig's `proxy-url` for a context, by default the current one.
fn proxy_url(context: Option<String>) -> Option<String> {
    let file = Kubeconfig::read().ok()?;
    let name = context.or(file.current_context)?;
    let context = file.contexts.into_iter().find(|it| it.name == name)?;
    let name = context.context?.cluster;
    let cluster = file.clusters.into_iter().find(|it| it.name == name)?;
    cluster.cluster?.proxy_url
}

impl Named {
    /// Objects of a kind in its namespace.
    pub fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(
        &self,
        client: &Client,
    ) -> Api<K> {
        let namespace = self.namespace.as_deref();
        Api::namespaced(
            client.clone(),
            namespace.unwrap_or(client.default_namespace()),
        )
    }

    /// The object.
    pub async fn get(&self, client: &Client) -> Result<Database> {
        Ok(self.api::<Database>(client).get(&self.database).await?)
    }

    /// The object, unless it is stopped.
    pub async fn running(&self, client: &Client) -> Result<Database> {
        let (database, name) = (self.get(client).await?, &self.database);
        if database.spec.stopped {
            bail!("{name} is stopped: kubectl backlot start {name}");
        }
        Ok(database)
    }

    /// Objects of a kind that belong to the Database's cluster.
    pub async fn own<K>(&self, client: &Client, database: &Database) -> Result<Vec<K>>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let own = ListParams::default().labels(&selector(database));
        Ok(self.api::<K>(client).list(&own).await?.items)
    }

    /// Creates a DatabaseBackup or an Operation for it under a new name, and tells what becomes of that until it is over.
    pub async fn order<K>(
        &self,
        client: &Client,
        mut object: K,
        conditions: fn(K) -> Vec<Condition>,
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
        let mut news = News::default();
        loop {
            let conditions = conditions(api.get(&name).await?);
            if let Some(failed) = find(&conditions, "Failed").filter(|it| it.status == "True") {
                bail!("{}", failed.message);
            }
            if let Some(complete) = find(&conditions, "Complete") {
                news.tell(format!("{}: {}", complete.reason, complete.message));
                if complete.status == "True" {
                    return Ok(());
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Selects what belongs to a Database's cluster.
pub fn selector(database: &Database) -> String {
    let uid = database
        .status
        .as_ref()
        .and_then(|it| it.cluster_uid.as_deref());
    format!("{}={}", labels::CLUSTER_UID, uid.unwrap_or("none"))
}

/// The condition of this type.
pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|it| it.type_ == kind)
}

/// Prints a line unless it is the last one again.
#[derive(Default)]
pub struct News(String);

impl News {
    /// Prints it, if it is new.
    pub fn tell(&mut self, line: String) {
        if line != self.0 {
            println!("{line}");
            self.0 = line;
        }
    }
}
