//! Installs Backlot on a local cluster the way a platform engineer would: images, Helm chart,
//! classes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use backlot_dev_cluster::process::capture;
use backlot_dev_cluster::{CONTROL_PLANE, Layout};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::{Profile, checkout};
use clap::Args;
use serde_json::{Value, json};

use crate::chart::Images;
use crate::{image, parallel};

/// Namespace of the operator.
pub const NAMESPACE: &str = "backlot-system";

/// The description that marks a Helm revision as created by [`install_chart`]. A later upgrade by
/// other means has a different description.
pub const DESCRIPTION: &str = "Demo or development installation";

/// Arguments of `install` and `demo`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Name of the local cluster.
    #[arg(long, env = "BACKLOT_CLUSTER", default_value = "dev")]
    pub cluster: String,
    #[command(flatten)]
    pub types: Types,
}

/// The database types that a command applies to.
#[derive(Args, Clone, Debug)]
pub struct Types {
    /// Only these types; without it those whose tests are quick (images/<type>/test/quick).
    #[arg(long = "type", value_delimiter = ',')]
    types: Vec<String>,
    /// Every type.
    #[arg(long, conflicts_with = "types")]
    all_types: bool,
}

impl Types {
    /// Selects the database types of `profiles`.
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

    /// Whether the user selected no database types, so that the default selection applies.
    pub fn are_default(&self) -> bool {
        !self.are_named() && !self.all_types
    }

    /// Names of the chosen types. A type that is chosen by name needs no test profile.
    ///
    /// # Errors
    ///
    /// Fails if a profile cannot be read.
    pub fn names(&self) -> Result<Vec<String>> {
        if self.are_named() {
            return Ok(self.types.clone());
        }
        Ok(self
            .profiles()?
            .into_iter()
            .map(|profile| profile.class)
            .collect())
    }

    /// Profiles of the chosen types.
    ///
    /// # Errors
    ///
    /// Fails if a selected type has no valid profile.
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
///
/// # Errors
///
/// Fails if `CLUSTER` selects another provider or the layout cannot be determined.
pub fn local_cluster(name: &str) -> Result<Layout> {
    if let Ok(provider) = std::env::var("CLUSTER")
        && provider != "local"
    {
        bail!(
            "CLUSTER={provider}: this command needs the built-in cluster. To install Backlot on \
             another cluster, see docs/install.md"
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
///
/// # Errors
///
/// Fails if an image cannot be built or delivered, or the installation fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    install(&local_cluster(&arguments.cluster)?, &arguments.types)
}

/// The image of the client pods, pinned.
///
/// # Errors
///
/// Fails if the image cannot be built.
pub fn client_image() -> Result<String> {
    Ok(image::build(&image::Store::open()?, "client")?.pinned())
}

/// Builds the images of `types`, loads them into `cluster` and installs the Helm chart.
///
/// # Errors
///
/// Fails if an image cannot be built or delivered, or the installation fails.
pub fn install(cluster: &Layout, types: &Types) -> Result<()> {
    let start = Instant::now();
    let store = image::Store::open()?;
    let load = |name: &str| Ok(image::load(&store, &cluster.name, name)?.pinned());
    let (images, client) = deliver_with_client(&types.profiles()?, load)?;
    let mut values = json!({
        // Tests often remove nodes, so replace their members quickly.
        "replaceAfterSeconds": 10,
        "certManager": true,
        "allow": {"importSources": ["*.svc"]},
        "connectionReaper": {"enabled": true, "netnsDirectory": cluster.pod_networks(), "env": [
            {"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
            {"name": "BACKLOT_NETNS_DIRECTORY", "value": "/netns/$(NODE)"},
        ]},
        "exposure": {"domain": "db.test", "types": ["LoadBalancer", "NodePort", "PodAddress", "TLSRoute"],
            "gateway": {"namespace": NAMESPACE, "name": "outside", "port": 8443}},
        // The local cluster has no Prometheus Operator.
        "metrics": {"enabled": true, "podMonitors": false},
        // Tests run Prometheus there, and benchmarks read metrics through the API server.
        "networkPolicy": {"metricsFrom": [{"ipBlock": {"cidr": format!("{CONTROL_PLANE}/32")}}]},
    });
    images.pin(&store, &mut values)?;
    install_chart(&kubectl(cluster, NAMESPACE), &values)?;
    eprintln!(
        "installed on cluster {} in {:.0} s; client image {client}",
        cluster.name,
        start.elapsed().as_secs_f64(),
    );
    Ok(())
}

/// Like [`Images::deliver`], and also delivers and returns the client image.
///
/// # Errors
///
/// Fails if `deliver` fails for any image.
pub fn deliver_with_client(
    profiles: &[Profile],
    deliver: impl Fn(&str) -> Result<String> + Sync,
) -> Result<(Images, String)> {
    std::thread::scope(|scope| {
        let client = scope.spawn(|| deliver("client"));
        let images = Images::deliver(&Types::of(profiles).names()?, &deliver)?;
        Ok((images, parallel::join(client)?))
    })
}

/// Installs or upgrades the checkout's chart, then waits for the operator and its classes.
///
/// # Errors
///
/// Fails if an image cannot be built or delivered, or the installation fails.
pub fn install_chart(kubectl: &Kubectl, values: &Value) -> Result<()> {
    let chart = checkout().join("deploy/chart");
    kubectl.make_namespace()?;
    // Helm installs CRDs once and never upgrades them; here they follow the checkout.
    let crds = chart.join("crds").display().to_string();
    kubectl.run(&["apply", "--server-side", "--force-conflicts", "-f", &crds])?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, values.to_string())?;
    let mut helm = kubectl.helm(&["upgrade", "--install", "backlot"]);
    helm.arg(&chart)
        .args(["--skip-crds", "--description", DESCRIPTION]);
    capture(helm.arg("--values").arg(file.path()))?;
    kubectl
        .run(&[
            "rollout",
            "status",
            "deployment/backlot-operator",
            "--timeout=180s",
        ])
        .context("the operator did not start: see docs/install.md#troubleshooting")?;
    let mut classes = values["classes"].as_object().into_iter().flatten();
    classes.try_for_each(|(name, _)| wait_for_class(kubectl, name))
}

fn wait_for_class(kubectl: &Kubectl, name: &str) -> Result<()> {
    wait_for(
        &format!("class {name} Ready"),
        Duration::from_mins(3),
        || {
            let class = kubectl.get("databaseclass", name)?.unwrap_or_default();
            let mut conditions = class["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            let ready = conditions.find(|condition| {
                condition["type"] == "Ready"
                    && condition["observedGeneration"] == class["metadata"]["generation"]
            });
            match ready {
                Some(condition) if condition["status"] == "True" => Ok(Some(())),
                Some(condition) => bail!("{}", condition["message"]),
                None => Ok(None),
            }
        },
    )
}
