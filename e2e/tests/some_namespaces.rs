//! An operator with `watchNamespaces` manages those namespaces through Roles and ignores all
//! others.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::Kubectl;
use backlot_e2e::profile::{Profile, checkout};
use serde_json::json;

#[test]
fn operator_manages_only_watched_namespaces() -> Result<()> {
    let fixtures = (
        fixture("watched")?,
        fixture("also-watched")?,
        fixture("not-watched")?,
    );
    let (Some(first), Some(second), Some(other)) = fixtures else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let watched = [&*first.kubectl.namespace, &*second.kubectl.namespace];
    let outcome = watch(&watched).and_then(|()| live([&first, &second], &other, &profile));
    // Other tests on this cluster need the operator to watch all namespaces.
    watch(&[])?;
    outcome?;
    other.clean_up()
}

fn live(watched: [&Fixture; 2], other: &Fixture, profile: &Profile) -> Result<()> {
    let ignored = Database::new(&other.kubectl, "db", profile);
    ignored.create()?;
    for (index, fixture) in watched.into_iter().enumerate() {
        let database = Database::new(&fixture.kubectl, "db", profile);
        database.create()?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(1, 20)?;
        database.edit(&json!({"members": profile.grown}))?;
        database.wait_ready(profile.grown)?;
        database.verify(1, 20)?;
        let abandoned = upgrade(
            &[&other.kubectl.namespace],
            "allow.unwatchedDatabases=false",
        );
        ensure!(
            abandoned.is_err_and(|error| error.to_string().contains("would keep its last status")),
            "the namespace of a running Database could be removed from watchNamespaces"
        );
        if index == 0 {
            fixture.clean_up()?;
        } else {
            delete_namespace_during_restart(&database)?;
        }
    }
    // The CRD's default status, which keeps GitOps tools from reporting the Database as healthy.
    let untouched = json!({"conditions": [], "members": 0, "observedGeneration": -1});
    let status = ignored.get()?["status"].take();
    ensure!(
        status == untouched,
        "a Database in an unwatched namespace was reconciled: {status}"
    );
    Ok(())
}

/// The restarted operator has no Role in the namespace, but must remove the Database's finalizer.
fn delete_namespace_during_restart(database: &Database) -> Result<()> {
    let (kubectl, namespace) = (&database.kubectl, &database.kubectl.namespace);
    database.edit(&json!({"deletionPolicy": "Delete"}))?;
    let has_finalizer = "--for=jsonpath={.metadata.finalizers[0]}";
    kubectl.run(&["wait", "db", &database.name, has_finalizer, "--timeout=2m"])?;
    let operator = Kubectl::new("backlot-system");
    let deployment = "deployment/backlot-operator";
    let replicas = operator.run(&["get", deployment, "-o", "jsonpath={.spec.replicas}"])?;
    operator.run(&["scale", deployment, "--replicas=0"])?;
    let role = "role/backlot-operator-databases";
    let deleted = kubectl
        .run(&["delete", "namespace", namespace, "--wait=false"])
        .and_then(|_| kubectl.run(&["wait", role, "--for=delete", "--timeout=2m"]));
    operator.run(&["scale", deployment, "--replicas", replicas.trim()])?;
    deleted?;
    kubectl.run(&["get", "db", &database.name])?;
    let namespace = format!("namespace/{namespace}");
    kubectl.run(&["wait", &namespace, "--for=delete", "--timeout=8m"])?;
    Ok(())
}

/// Upgrades the chart with this value of `watchNamespaces`, and one more `KEY=VALUE`.
fn upgrade(namespaces: &[&str], value: &str) -> Result<()> {
    let output = Command::new("helm")
        .args(["upgrade", "backlot"])
        .arg(checkout().join("deploy/chart"))
        .args([
            "--namespace",
            "backlot-system",
            "--reuse-values",
            "--skip-crds",
        ])
        .args([
            "--set-json",
            &format!("watchNamespaces={}", json!(namespaces)),
        ])
        .args(["--set", value])
        .output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "helm failed: {errors}");
    Ok(())
}

/// Installs the chart for these namespaces; for all of them when there are none.
fn watch(namespaces: &[&str]) -> Result<()> {
    // Earlier tests on this cluster may have left Databases behind.
    upgrade(namespaces, "allow.unwatchedDatabases=true")?;
    let operator = Kubectl::new("backlot-system");
    operator.run(&[
        "rollout",
        "status",
        "deployment/backlot-operator",
        "--timeout=180s",
    ])?;
    // Old replicas may still be terminating.
    std::thread::sleep(Duration::from_secs(5));
    Ok(())
}
