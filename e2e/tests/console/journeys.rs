//! Runs the browser journeys, and checks their results with clients and kubectl.

use std::fs::read_to_string;

use anyhow::{Result, ensure};
use backlot_dev_cluster::open_node_ports;
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::store;
use serde_json::{Value, json};

use crate::team::{Team, has_exactly};

/// Number of records in the Database `orders`.
pub const RECORDS: u32 = 20;
const NODE_PORT: u16 = 30445;

pub fn create_and_connect(team: &Team) -> Result<()> {
    let (orders, kubectl) = (&team.orders, &team.fixture.kubectl);
    team.journey("create", json!({}))?;
    // A GitOps tool that applies the YAML from the plan changes nothing.
    let before = orders.get()?["spec"].take();
    kubectl.apply(&read_to_string(team.file("orders.yaml"))?)?;
    ensure!(
        orders.get()?["spec"] == before,
        "the YAML differs from what was applied"
    );
    orders.start_client(&team.fixture.image("client")?)?;
    orders.write(1, RECORDS)?;
    if let Ok(example) = read_to_string(team.file("example.sh")) {
        let application = orders.with_client("example");
        application.start_client_with(&orders.get()?["status"]["image"], &json!({}))?;
        kubectl.run(&[
            "exec",
            application.client_pod(),
            "--",
            "sh",
            "-euc",
            &example,
        ])?;
    }
    Ok(())
}

pub fn inspect_and_operate(team: &Team) -> Result<()> {
    team.journey("inspect", json!({}))?;
    team.journey("operate", json!({}))?;
    ensure!(
        team.orders.get()?["spec"]["storage"]["size"] == "3Gi",
        "the edit was not applied"
    );
    team.orders.verify(1, RECORDS)
}

pub fn clone_and_restore(team: &Team) -> Result<()> {
    let orders = &team.orders;
    team.journey("clone", json!({}))?;
    team.verify_and_delete("orders-clone", RECORDS)?;
    let moment = store::moment();
    orders.write(RECORDS + 1, RECORDS + 1)?;
    let uid = orders.get()?["status"]["clusterUid"].take();
    team.journey("restore", json!({"moment": moment.trim_end_matches('Z')}))?;
    ensure!(
        orders.get()?["status"]["clusterUid"] != uid,
        "the data was not replaced"
    );
    team.verify_and_delete("orders-restored", RECORDS)?;
    has_exactly(orders, RECORDS)
}

/// Uses the console that the chart installs.
pub fn users_without_permissions(team: &Team) -> Result<()> {
    let (site, kubectl) = (&team.site, &team.fixture.kubectl);
    let service = json!({"type": "NodePort", "nodePort": NODE_PORT});
    site.helm(&json!({"console": {"enabled": true, "service": service}}))?;
    let console = format!("https://{}:{NODE_PORT}", open_node_ports(&site.cluster)?);
    let state = || -> Result<Value> {
        let names = kubectl.run(&["get", "db,dbop,dbaccount", "-o", "name"])?;
        Ok(json!([names, team.orders.get()?["metadata"]["generation"]]))
    };
    let before = state()?;
    for (journey, account) in [
        ("viewer", "view"),
        ("outsider", "nobody"),
        ("inspect", "edit"),
    ] {
        let token = site.token(&kubectl.namespace, account)?;
        team.journey(journey, json!({"console": console, "token": token}))?;
    }
    ensure!(
        state()? == before,
        "a user without permissions changed something"
    );
    site.helm(&json!({"console": {"enabled": false}}))
}

pub fn import(team: &Team) -> Result<()> {
    if !backlot_e2e::import::has_source(&team.orders.profile) {
        return Ok(());
    }
    let profile = &team.orders.profile;
    team.orders
        .edit(&json!({"config": profile.capabilities.import_source_config}))?;
    team.orders.wait_ready(profile.members)?;
    team.journey("import", json!({}))?;
    team.verify_and_delete("imported", RECORDS)
}

pub fn upgrade(team: &Team) -> Result<()> {
    let patch = json!({"spec": {"defaultVersion": "new"}});
    team.fixture
        .kubectl
        .patch("databaseclass", &team.class, &patch)?;
    team.journey("upgrade", json!({}))?;
    ensure!(
        team.orders.get()?["status"]["classVersion"] == "new",
        "the version is still old"
    );
    team.orders.verify(1, RECORDS)
}

pub fn operator_is_down(team: &Team) -> Result<()> {
    let operator = team.site.kubectl(SYSTEM);
    let deployment = operator
        .get("deployment", "backlot-operator")?
        .unwrap_or_default();
    let scale = |replicas: &Value| {
        operator.patch(
            "deployment",
            "backlot-operator",
            &json!({"spec": {"replicas": replicas}}),
        )
    };
    scale(&json!(0))?;
    let outcome = team.journey("operatorIsDown", json!({}));
    scale(&deployment["spec"]["replicas"])?;
    operator.run(&[
        "rollout",
        "status",
        "deployment/backlot-operator",
        "--timeout=3m",
    ])?;
    outcome
}
