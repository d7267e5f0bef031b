//! A control plane: etcd in memory, API server, controllers and scheduler. A minimal control plane
//! omits the last two, whose work for each pod grows with the number of pods.
//!
//! Default rate limits must not affect the results. QPS limits are raised, and [`crate::volumes`]
//! binds claims concurrently instead of the sequential Kubernetes binder.

use std::fmt::Debug;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::Database;
use k8s_openapi::api::core::v1::{Namespace, Node, ServiceAccount};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ListParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::{NAMESPACE, log_progress, nodes, volumes};

/// The API server's advertised IP address, which is never assigned to a pod.
const API_SERVER: &str = "198.19.255.254";
/// Timeout for each startup step.
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// A running control plane. It ends with this process.
pub struct ControlPlane {
    /// An administrator client whose calls are not counted.
    pub client: Client,
    /// Certificates and logs.
    pub folder: PathBuf,
}

/// Starts the control plane and creates the CRDs, namespaces and a StorageClass.
///
/// # Errors
///
/// Fails if a process, file or API request that it needs fails.
pub async fn start(folder: &Path, is_minimal: bool) -> Result<ControlPlane> {
    log_progress("starting a control plane");
    let logs = folder.join("logs");
    let data = folder.join("etcd");
    for folder in [&logs, &data] {
        fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    }
    let data = data.display().to_string();
    run("mount", &["-t", "tmpfs", "fleet", &data]).await?;
    run("ip", &["link", "set", "lo", "up"]).await?;
    run(
        "ip",
        &["route", "replace", "local", nodes::PODS, "dev", "lo"],
    )
    .await?;
    fs::write(folder.join("audit-policy.json"), audit_policy().to_string())?;
    for (name, arguments) in programs(folder)
        .into_iter()
        .take(if is_minimal { 2 } else { 4 })
    {
        let log = logs.join(format!("{name}.log"));
        spawn(Command::new(name).args(arguments), &log)?;
    }
    let plane = ControlPlane {
        client: client(folder, "fleet").await?,
        folder: folder.to_owned(),
    };
    plane.set_up().await?;
    tokio::spawn(volumes::bind_all(plane.client.clone()));
    tokio::spawn(nodes::run_pods(plane.client.clone(), is_minimal));
    Ok(plane)
}

/// A client with the certificate of `user`.
///
/// # Errors
///
/// Fails if a process, file or API request that it needs fails.
pub async fn client(folder: &Path, user: &str) -> Result<Client> {
    let file = Kubeconfig::read_from(kubeconfig(folder, user))?;
    let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// The kubeconfig of `user`, which `cargo xtask` has made.
pub fn kubeconfig(folder: &Path, user: &str) -> PathBuf {
    folder.join("pki").join(format!("{user}.kubeconfig"))
}

/// Starts a program whose output goes to the end of `log`.
///
/// # Errors
///
/// Fails if a process, file or API request that it needs fails.
pub fn spawn(command: &mut Command, log: &Path) -> Result<Child> {
    let file = File::options().create(true).append(true).open(log)?;
    command
        .stdin(Stdio::null())
        .stdout(file.try_clone()?)
        .stderr(file)
        .spawn()
        .with_context(|| format!("start {}", command.as_std().get_program().display()))
}

async fn run(program: &str, arguments: &[&str]) -> Result<()> {
    let status = Command::new(program).args(arguments).status().await;
    let status = status.with_context(|| format!("start {program}"))?;
    ensure!(
        status.success(),
        "{program} {}: {status}",
        arguments.join(" ")
    );
    Ok(())
}

/// Logs only the calls of the measured clients.
fn audit_policy() -> Value {
    json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [{"level": "Metadata", "users": ["operator", "writer"]}, {"level": "None"}],
    })
}

fn programs(folder: &Path) -> [(&'static str, Vec<String>); 4] {
    let file = |flag: &str, path: &str| format!("--{flag}={}", folder.join(path).display());
    let plain = |flags: &[&str]| flags.iter().map(ToString::to_string).collect::<Vec<_>>();
    let as_fleet = || file("kubeconfig", "pki/fleet.kubeconfig");
    let mut etcd = plain(&["--unsafe-no-fsync", "--quota-backend-bytes=8589934592"]);
    etcd.push(file("data-dir", "etcd"));
    let mut api_server = plain(&[
        "--etcd-servers=http://127.0.0.1:2379",
        "--secure-port=6443",
        "--service-cluster-ip-range=10.96.0.0/14",
        "--authorization-mode=AlwaysAllow",
        // Only the controller manager would remove the taint of a new node.
        "--disable-admission-plugins=TaintNodesByCondition",
        "--service-account-issuer=https://kubernetes.default.svc",
        "--audit-log-maxsize=100000",
    ]);
    api_server.extend([
        format!("--advertise-address={API_SERVER}"),
        file("client-ca-file", "pki/ca.crt"),
        file("tls-cert-file", "pki/kube-apiserver-127.0.0.1.crt"),
        file("tls-private-key-file", "pki/kube-apiserver-127.0.0.1.key"),
        file("service-account-key-file", "pki/service-accounts.pub"),
        file(
            "service-account-signing-key-file",
            "pki/service-accounts.key",
        ),
        file("audit-policy-file", "audit-policy.json"),
        file("audit-log-path", "etcd/audit.log"),
    ]);
    let mut controllers = plain(&[
        "--leader-elect=false",
        "--controllers=*,-persistentvolume-binder-controller",
        "--node-monitor-grace-period=1h",
        "--kube-api-qps=300",
        "--kube-api-burst=600",
    ]);
    controllers.extend([
        as_fleet(),
        file(
            "service-account-private-key-file",
            "pki/service-accounts.key",
        ),
        file("root-ca-file", "pki/ca.crt"),
    ]);
    let mut scheduler = plain(&[
        "--leader-elect=false",
        "--kube-api-qps=500",
        "--kube-api-burst=1000",
    ]);
    scheduler.push(as_fleet());
    [
        ("etcd", etcd),
        ("kube-apiserver", api_server),
        ("kube-controller-manager", controllers),
        ("kube-scheduler", scheduler),
    ]
}

impl ControlPlane {
    /// Creates the objects that a run requires.
    async fn set_up(&self) -> Result<()> {
        let client = || self.client.clone();
        let logs = self.folder.join("logs");
        wait("the API server", &logs, async || {
            client().apiserver_version().await.is_ok()
        })
        .await?;
        for definition in backlot_api::definitions() {
            create(Api::<CustomResourceDefinition>::all(client()), definition).await?;
        }
        let class = json!({
            "metadata": {"name": volumes::CLASS},
            "provisioner": "backlot.dev/fleet",
            "volumeBindingMode": "Immediate",
        });
        create(
            Api::<StorageClass>::all(client()),
            serde_json::from_value(class)?,
        )
        .await?;
        for node in nodes::all()? {
            create(Api::<Node>::all(client()), node).await?;
        }
        let databases = Api::<Database>::all(client());
        wait("the Database resource", &logs, async || {
            databases.list(&ListParams::default()).await.is_ok()
        })
        .await?;
        self.create_namespace("backlot-system").await?;
        self.create_namespace(NAMESPACE).await
    }

    /// Creates a namespace and its default ServiceAccount.
    ///
    /// # Errors
    ///
    /// Fails if a process, file or API request that it needs fails.
    pub async fn create_namespace(&self, name: &str) -> Result<()> {
        let namespace = serde_json::from_value(json!({"metadata": {"name": name}}))?;
        create(Api::<Namespace>::all(self.client.clone()), namespace).await?;
        let accounts = Api::<ServiceAccount>::namespaced(self.client.clone(), name);
        let account = serde_json::from_value(json!({"metadata": {"name": "default"}}))?;
        match accounts.create(&PostParams::default(), &account).await {
            // The controller manager was faster.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            created => Ok(created.map(drop)?),
        }
    }

    /// Returns the current etcd revision, taken from a list response.
    ///
    /// # Errors
    ///
    /// Fails if a process, file or API request that it needs fails.
    pub async fn revision(&self) -> Result<usize> {
        let nodes = Api::<Node>::all(self.client.clone());
        let listed = nodes.list(&ListParams::default().limit(1)).await?;
        let revision = listed.metadata.resource_version.unwrap_or_default();
        revision.parse().context("a list without a revision")
    }
}

async fn create<K>(api: Api<K>, object: K) -> Result<()>
where
    K: Clone + DeserializeOwned + Serialize + Debug,
{
    api.create(&PostParams::default(), &object).await?;
    Ok(())
}

async fn wait(what: &str, logs: &Path, is_there: impl AsyncFn() -> bool) -> Result<()> {
    let started = Instant::now();
    while !is_there().await {
        if started.elapsed() > START_TIMEOUT {
            bail!(
                "waited {} s for {what}: see {}",
                START_TIMEOUT.as_secs(),
                logs.display()
            );
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
