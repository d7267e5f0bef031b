//! Dedicated voters, such as controllers or masters, run on their own nodes and StorageClass. A
//! change to one component's pool leaves the members of the other component untouched.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::load::Load;
use serde_json::{Value, json};

const HOSTNAME: &str = "kubernetes.io/hostname";

#[test]
fn each_component_has_its_own_nodes_and_storage_class() -> Result<()> {
    for profile in profiles()? {
        let Some(voters) = &profile.capabilities.dedicated_voters else {
            continue;
        };
        let Some(fixture) = fixture(&format!("pools-{}", profile.class))? else {
            return Ok(());
        };
        let nodes = fixture.kubectl.list("nodes", HOSTNAME)?;
        let node = |index: usize| nodes[index]["metadata"]["name"].clone();
        let on_node = |index| json!({"nodeSelector": {HOSTNAME: node(index)}});
        let network = json!({"storageClassName": "network"});
        let voter_pool =
            json!({"name": voters, "members": 1, "storage": network, "placement": on_node(1)});
        let spec = json!({
            "placement": on_node(0),
            "components": [voter_pool],
            "deletionPolicy": "Delete",
        });
        let mut load = Load::new(&fixture, &profile, &spec)?;
        let (voter_pods, data_pods) = pods(&load, voters)?;
        ensure_pool(&load, &voter_pods, &node(1), true)?;
        ensure_pool(&load, &data_pods, &node(0), false)?;

        load.during("another pool for the data members", |load| {
            let data_pool = json!({"name": "data", "storage": network, "placement": on_node(2)});
            let edit = json!({"components": [voter_pool, data_pool]});
            load.database.edit(&edit)?;
            load.order("wait", &[]).map(drop)
        })?;
        let (voter_pods_after, data_pods) = pods(&load, voters)?;
        ensure_pool(&load, &data_pods, &node(2), true)?;
        ensure!(
            voter_pods[0]["metadata"]["uid"] == voter_pods_after[0]["metadata"]["uid"],
            "the voter's pod was replaced"
        );
        fixture.clean_up()?;
    }
    Ok(())
}

/// Returns the pods of `component`, and the other pods.
fn pods(load: &Load, component: &str) -> Result<(Vec<Value>, Vec<Value>)> {
    let pods = load.list("pods")?.into_iter();
    Ok(pods.partition(|pod| pod["metadata"]["labels"]["app.kubernetes.io/component"] == component))
}

/// Checks the node of each pod, and whether its claim has the StorageClass `network`.
fn ensure_pool(load: &Load, pods: &[Value], node: &Value, is_network: bool) -> Result<()> {
    ensure!(!pods.is_empty(), "the component has no pods");
    for pod in pods {
        let name = pod["metadata"]["name"].as_str().context("no name")?;
        let actual = &pod["spec"]["nodeName"];
        ensure!(actual == node, "{name} runs on {actual} instead of {node}");
        let claim = load.database.kubectl.get("pvc", name)?;
        let class = claim.context("no claim")?["spec"]["storageClassName"].take();
        ensure!((class == "network") == is_network, "{name} uses {class}");
    }
    Ok(())
}
