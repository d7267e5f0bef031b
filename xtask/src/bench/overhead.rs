//! `cargo xtask bench overhead`: the throughput of a Database, divided by that of the same image
//! and settings in a plain `StatefulSet`.
//!
//! The engine's script `test/overhead` has these commands:
//! - `export` runs in the Database's leader, and prints its settings and keys as a tar archive.
//! - `serve HOST` runs in each plain pod, with that archive in `/export/archive`. `HOST` is the
//!   first pod, which leads.
//! - `load HOST` runs in the client pod, creates the test data, and prints the workloads' names.
//! - `run HOST WORKLOAD` runs in the client pod for a few seconds, and prints operations per second.

use anyhow::{Context as _, Result};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::faults::shell;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::Profile;
use clap::{Args, value_parser};
use serde_json::{Value, json};

use super::statistics::{mean_with_margin, median};
use crate::install::{self, client_image, kubectl, local_cluster};

/// Arguments of `bench overhead`.
#[derive(Args, Clone, Debug)]
#[group(id = "overhead")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Number of times that each workload runs on each side.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(2..))]
    rounds: u32,
}

/// Name of the `StatefulSet` and of its headless Service.
const PLAIN: &str = "plain";
/// Host name of the first plain pod.
const PLAIN_LEADER: &str = "plain-0.plain";

/// Installs the operator on a running local cluster, then measures each type that has the script.
///
/// # Errors
///
/// Fails if either side does not start, or a workload fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let kubectl = kubectl(&cluster, "overhead");
    println!(
        "| Type | Workload | Backlot, per second | Plain pods, per second | Ratio, with its 95 % \
         margin |\n|---|---|---|---|---|"
    );
    kubectl.remove_namespace()?;
    for profile in arguments.install.types.profiles()? {
        if let Some(script) = profile.script("overhead") {
            kubectl.make_namespace()?;
            compare(&kubectl, &profile, &script, arguments.rounds)?;
            kubectl.remove_namespace()?;
        }
    }
    Ok(())
}

fn compare(kubectl: &Kubectl, profile: &Profile, script: &str, rounds: u32) -> Result<()> {
    let database = Database::new(kubectl, "managed", profile);
    let mut manifest = database.manifest(profile.members);
    manifest["spec"]["storage"]["size"] = json!("4Gi");
    manifest["spec"]["resources"]["limits"]["memory"] = json!("1Gi");
    kubectl.apply(&manifest.to_string())?;
    database.wait_ready(profile.members)?;
    database.wait_true("Encrypted")?;
    let leader = database.leader()?.context("the Database has no leader")?;
    let archive = shell(
        &database,
        &leader,
        &format!("set -- export\n({script}) | base64 -w 0"),
    )?;
    let pod = kubectl
        .get("pod", &leader)?
        .context("the leader has no pod")?;
    kubectl.apply(&plain_objects(&pod, profile.members, script, archive.trim()).to_string())?;
    database.start_client(&client_image()?)?;

    let client = |arguments: &[&str]| {
        let exec = [
            "exec",
            database.client_pod(),
            "--",
            "sh",
            "-c",
            script,
            "overhead",
        ];
        kubectl.run(&[&exec, arguments].concat())
    };
    let hosts = [database.name.as_str(), PLAIN_LEADER];
    wait_for("the plain pods", LIMIT, || {
        client(&["load", PLAIN_LEADER]).map(Some)
    })?;
    for workload in client(&["load", &database.name])?.lines() {
        let mut rates = [vec![], vec![]];
        for round in 0..rounds {
            // Alternate the order, so that a trend of the machine's speed favors neither side.
            for side in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
                let rate = client(&["run", hosts[side], workload])?;
                rates[side].push(rate.trim().parse::<f64>().context(rate)?);
            }
        }
        let [managed, plain] = rates;
        let ratios: Vec<_> = managed.iter().zip(&plain).map(|(a, b)| a / b).collect();
        let (ratio, margin) = mean_with_margin(&ratios);
        println!(
            "| {} | {workload} | {:.0} | {:.0} | {ratio:.3} ± {margin:.3} |",
            profile.class,
            median(managed),
            median(plain),
        );
    }
    Ok(())
}

/// Returns the objects of the unmanaged copy. Its pods have the image, resources and user of
/// `member`, and one node each.
fn plain_objects(member: &Value, replicas: u32, script: &str, archive: &str) -> Value {
    let (metadata, labels) = (json!({"name": PLAIN}), json!({"app": PLAIN}));
    let engine = &member["spec"]["containers"][0];
    let container = json!({
        "name": "engine",
        "image": engine["image"],
        "resources": engine["resources"],
        "securityContext": engine["securityContext"],
        "command": ["sh", "/export/script", "serve", PLAIN_LEADER],
        "volumeMounts": [
            {"name": "data", "mountPath": "/data"},
            {"name": "export", "mountPath": "/export"},
            {"name": "run", "mountPath": "/run/db"},
        ],
    });
    let apart =
        json!({"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"});
    let pod = json!({
        "containers": [container],
        "securityContext": member["spec"]["securityContext"],
        "terminationGracePeriodSeconds": 1,
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}},
        "volumes": [{"name": "export", "secret": {"secretName": PLAIN}}, {"name": "run", "emptyDir": {}}],
    });
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}});
    json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": metadata,
         "data": {"archive": archive}, "stringData": {"script": script}},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata,
         "spec": {"clusterIP": "None", "selector": labels}},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": {
            "replicas": replicas,
            "serviceName": PLAIN,
            "podManagementPolicy": "Parallel",
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        }},
    ]})
}
