//! A Database works in namespaces that deny all traffic by default, and its own policy keeps
//! applications away from the agent.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::profile::Profile;
use backlot_e2e::store;
use backlot_standard::layout::AGENT_PORT;
use serde_json::json;

#[test]
fn a_database_works_under_default_deny_policies() -> Result<()> {
    let Some(fixture) = fixture("default-deny")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let policies = include_str!("../fixtures/default-deny.yaml");
    let policies = policies.replace("NAMESPACE", &fixture.kubectl.namespace);
    // The policies are in two namespaces, so the command must not name one.
    let kubectl = |verb| {
        let arguments = ["--namespace=", verb, "-f", "-"];
        fixture.kubectl.run_with(&arguments, &policies)
    };
    kubectl("apply")?;
    let outcome = back_up_and_restore(&fixture, &profile);
    outcome.and(kubectl("delete"))?;
    fixture.clean_up()?;
    store::remove(&fixture.kubectl)
}

fn back_up_and_restore(fixture: &Fixture, profile: &Profile) -> Result<()> {
    let store = store::make(&fixture.kubectl)?;
    let source = Database::create_with_records(fixture, "source", profile, 20)?;
    agent_is_unreachable(&source)?;
    source.edit(&json!({"backup": {"storeName": store}}))?;
    source.wait_true("Protected")?;
    let backup = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup",
        "metadata": {"name": "now"}, "spec": {"databaseName": source.name},
    });
    fixture.kubectl.apply(&backup.to_string())?;
    fixture
        .kubectl
        .wait_complete("databasebackup", "now", LIMIT)?;
    let copy = source.restore("copy", &json!({"storeName": store, "backupName": "now"}))?;
    let copy = copy.with_client("reader");
    copy.wait_ready(1)?;
    copy.start_client(&fixture.image("client")?)?;
    copy.verify(1, 20)
}

/// The application's egress rule allows every port, so only Backlot's policy can block it.
fn agent_is_unreachable(database: &Database) -> Result<()> {
    for member in database.members()? {
        let pod = database.kubectl.get("pod", &member)?.context("no pod")?;
        let address = pod["status"]["podIP"].as_str().context("no address")?;
        let probe = format!("exec 3<>/dev/tcp/{address}/{AGENT_PORT} && echo open");
        let probe = format!("timeout 5 bash -c '{probe}' 2>&1 || echo closed");
        let client = database.client_pod();
        let output = database
            .kubectl
            .run(&["exec", client, "--", "sh", "-c", &probe])?;
        ensure!(output.contains("Connection refused"), "{member}: {output}");
    }
    Ok(())
}
