//! Installs Backlot on a local cluster the way a platform engineer would: images, Helm chart,
//! classes.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use backlot_dev_cluster::Layout;
use backlot_dev_cluster::process::capture;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::{Profile, checkout};
use clap::Args;
use serde_json::{Map, Value, json};

use crate::image;

/// Namespace of the operator.
pub const NAMESPACE: &str = "backlot-system";

/// Arguments of `install` and `demo`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Name of the local cluster.
    #[arg(long, env = "BACKLOT_CLUSTER", default_value = "dev")]
    pub cluster: String,
    #[command(flatten)]
    pub types: Types,
}

/// Which types a command is about.
#[derive(Args, Clone, Debug)]
pub struct Types {
    /// Only these types; without it those whose tests are quick (images/<type>/test/quick).
    #[arg(long = "type")]
    types: Vec<String>,
    /// Every type.
    #[arg(long, conflicts_with = "types")]
    all_types: bool,
}

impl Types {
    /// These types.
    pub fn of(profiles: &[Profile]) -> Self {
        Self {
            types: profiles
                .iter()
                .map(|profile| profile.class.clone())
                .collect(),
            all_types: false,
        }
    }

    /// Whether types are chosen by name.
    pub fn are_named(&self) -> bool {
        !self.types.is_empty()
    }

    /// Profiles of the chosen types.
    pub fn profiles(&self) -> Result<Vec<Profile>> {
        let mut all = Profile::all()?;
        if let Some(unknown) = self
            .types
            .iter()
            .find(|name| all.iter().all(|profile| profile.class != **name))
        {
            bail!("--type {unknown}: there is no images/{unknown}/test/e2e.json");
        }
        all.retain(|profile| match &*self.types {
            [] => self.all_types || profile.is_quick(),
            named => named.contains(&profile.class),
        });
        Ok(all)
    }
}

/// The local cluster of this name.
pub fn local_cluster(name: &str) -> Result<Layout> {
    if let Ok(provider) = std::env::var("CLUSTER")
        && provider != "local"
    {
        bail!(
            "CLUSTER={provider}: images are loaded into local clusters only. Push them to your \
             registry (cargo xtask image build --all), then helm install backlot deploy/chart \
             with image.repository and classes set"
        );
    }
    Layout::new(name)
}

/// kubectl in a namespace of a local cluster.
pub fn kubectl(cluster: &Layout, namespace: &str) -> Kubectl {
    Kubectl::with(cluster.environment(), namespace)
}

/// Builds what is missing, loads it into the cluster, installs the chart, waits until every class
/// is usable.
pub fn run(arguments: &Arguments) -> Result<()> {
    install(&local_cluster(&arguments.cluster)?, &arguments.types)
}

/// The image of the client pods, pinned.
pub fn client_image() -> Result<String> {
    Ok(image::build(&image::Store::open()?, "client")?.pinned())
}

/// As [`run`], for callers that have the cluster at hand.
pub fn install(cluster: &Layout, types: &Types) -> Result<()> {
    let start = Instant::now();
    let profiles = types.profiles()?;
    let store = image::Store::open()?;
    let mut classes = Map::new();
    for profile in &profiles {
        let built = image::load(&store, &cluster.name, &profile.class)?;
        classes.insert(
            profile.class.clone(),
            json!([{"version": built.version, "image": built.pinned()}]),
        );
    }
    let client = image::load(&store, &cluster.name, "client")?;
    let operator = image::load(&store, &cluster.name, "operator")?;
    let values = json!({
        "image": {"repository": operator.repository(), "digest": operator.digest},
        "classes": classes,
        // Nodes are lost often here, and nobody waits for them.
        "replaceAfterSeconds": 10,
        "certManager": true,
        "exposure": {"domain": "db.test", "types": ["LoadBalancer", "NodePort", "PodAddress", "TLSRoute"],
            "gateway": {"namespace": NAMESPACE, "name": "outside", "port": 8443}},
        // There is no operator of Prometheus here.
        "metrics": {"enabled": true, "podMonitors": false},
    });
    let kubectl = kubectl(cluster, NAMESPACE);
    kubectl.make_namespace()?;
    helm(cluster, &kubectl, &values)?;
    kubectl.run(&[
        "rollout",
        "status",
        "deployment/backlot-operator",
        "--timeout=180s",
    ])?;
    for profile in &profiles {
        wait_for(
            &format!("class {} Ready", profile.class),
            Duration::from_mins(3),
            || {
                let class = kubectl
                    .get("databaseclass", &profile.class)?
                    .unwrap_or_default();
                let conditions = class["status"]["conditions"]
                    .as_array()
                    .cloned()
                    .unwrap_or_default();
                let current = conditions.iter().find(|condition| {
                    condition["observedGeneration"] == class["metadata"]["generation"]
                });
                match current {
                    Some(condition) if condition["status"] == "True" => Ok(Some(())),
                    Some(condition) => bail!("{}", condition["message"]),
                    None => Ok(None),
                }
            },
        )?;
    }
    eprintln!(
        "installed on cluster {} in {:.0} s; client image {}",
        cluster.name,
        start.elapsed().as_secs_f64(),
        client.pinned()
    );
    Ok(())
}

fn helm(cluster: &Layout, kubectl: &Kubectl, values: &Value) -> Result<()> {
    let chart: PathBuf = checkout().join("deploy/chart");
    // Helm installs CRDs once and never upgrades them; here they follow the checkout.
    kubectl.run(&[
        "apply",
        "--server-side",
        "--force-conflicts",
        "-f",
        &chart.join("crds").display().to_string(),
    ])?;
    let file = std::env::temp_dir().join(format!("backlot-values-{}.json", std::process::id()));
    std::fs::write(&file, values.to_string())?;
    let mut helm = Command::new("helm");
    helm.envs(cluster.environment())
        .args(["upgrade", "--install", "backlot"])
        .arg(&chart)
        .args(["--namespace", NAMESPACE, "--skip-crds", "--values"])
        .arg(&file);
    let installed = capture(&mut helm);
    std::fs::remove_file(&file)?;
    installed.map(drop)
}
