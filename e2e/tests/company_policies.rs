//! Every kind of pod runs on a cluster with a `LimitRange`, assigned user IDs, required labels,
//! tainted nodes and an injected volume. The policies reject a pod that lacks any default, so each
//! working feature proves its pods.
//!
//! This test taints all nodes and changes the Helm release, so it needs the cluster to itself. It
//! restores both.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_dev_cluster::{Layout, packages};
use backlot_e2e::cluster::{Fixture, backlot, backlot_with, fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::outside::{Daemon, within};
use backlot_e2e::profile::checkout;
use backlot_e2e::store;
use serde::Deserialize as _;
use serde_json::{Value, json};

const CLUSTER_POLICIES: &str = include_str!("../fixtures/company/cluster.yaml");
const NAMESPACE_POLICIES: &str = include_str!("../fixtures/company/namespaced.yaml");
const VALUES: &str = "--values e2e/fixtures/company/values.yaml";
/// Helm arguments that let the operator be scheduled but assign all pods that it creates to a
/// nonexistent node pool.
const WRONG_POOL: &str = "--set nodeSelector.pool=data,podDefaults.nodeSelector.pool=typo";
const TIMEOUT: Duration = Duration::from_mins(4);

#[test]
fn every_kind_of_pod_runs_under_company_policies() -> Result<()> {
    let Some(fixture) = fixture("company")? else {
        return Ok(());
    };
    let Some(profile) = profiles()?.into_iter().find(|it| it.backup.is_some()) else {
        println!("skipped: none of the selected types supports backups");
        return fixture.clean_up();
    };
    invalid_values_are_rejected()?;
    let database = Database::new(&fixture.kubectl, "db", &profile);
    let (store, client_image) = (fixture.kubectl.namespace.clone(), fixture.image("client")?);
    let files = tempfile::tempdir()?;
    let (_injector, ca_bundle) = start_injector(&fixture, files.path())?;
    let original_values = files.path().join("values.json");
    fs::write(&original_values, helm("get values backlot --output json")?)?;

    let outcome = enforce_policies(&fixture, &ca_bundle)
        .and_then(|()| chart_pods_are_admitted(&fixture))
        .and_then(|()| wrong_values_are_reported_and_corrected(&database, &store, &client_image))
        .and_then(|()| auxiliary_pods_run(&database, &store, &client_image))
        .and_then(|()| user_id_change_is_refused())
        .and_then(|()| hub_without_pull_secret_is_refused())
        .and_then(|()| metadata(&database, "pod", "db-0"));
    let removed = remove_policies(&fixture);
    upgrade(&format!(
        "--reset-values --set allow.userIdChange=true --values {}",
        original_values.display()
    ))?;
    let pod_before = outcome?;
    removed?;

    metadata_is_removed_without_a_restart(&database, &pod_before)?;
    fixture.clean_up()?;
    store::remove(&fixture.kubectl)
}

fn helm(arguments: &str) -> Result<String> {
    let mut helm = Command::new("helm");
    helm.current_dir(checkout()).args(["--namespace", SYSTEM]);
    capture(helm.args(arguments.split(' ')))
}

fn run(kubectl: &Kubectl, arguments: &str) -> Result<String> {
    kubectl.run(&arguments.split(' ').collect::<Vec<_>>())
}

fn upgrade(options: &str) -> Result<()> {
    println!("helm upgrade {options}");
    helm(&format!("upgrade backlot deploy/chart {options}"))?;
    run(
        &Kubectl::new(SYSTEM),
        "rollout status deployment/backlot-operator --timeout=4m",
    )
    .map(drop)
}

fn metadata(database: &Database, kind: &str, name: &str) -> Result<Value> {
    let object = database.kubectl.get(kind, name)?;
    Ok(object.with_context(|| format!("{kind} {name} is missing"))?["metadata"].take())
}

fn wait_for_status(kubectl: &Kubectl, kind: &str, name: &str, text: &str) -> Result<()> {
    wait_for(
        &format!("`{text}` in the status of {kind} {name}"),
        TIMEOUT,
        || {
            let object = kubectl.get(kind, name)?.unwrap_or_default();
            let status = object["status"].to_string();
            ensure!(status.contains(text), "{status}");
            Ok(Some(()))
        },
    )
}

fn user_id_change_is_refused() -> Result<()> {
    let result =
        helm("upgrade backlot deploy/chart --reuse-values --set podDefaults.omitUserIds=false");
    ensure!(
        result.is_err_and(|error| format!("{error:#}").contains("may not start again")),
        "the user ID of an existing Database was changed"
    );
    Ok(())
}

/// The hub's APIService would block namespace deletion while its image cannot be pulled.
fn hub_without_pull_secret_is_refused() -> Result<()> {
    let system = Kubectl::new(SYSTEM);
    run(&system, "create secret generic regcred")?;
    let result = helm("upgrade backlot deploy/chart --reuse-values --set hub.enabled=true");
    run(&system, "delete secret regcred")?;
    ensure!(
        result.is_err_and(|error| format!("{error:#}").contains("missing in the hub's namespace")),
        "the hub was enabled without its pull secret"
    );
    Ok(())
}

fn invalid_values_are_rejected() -> Result<()> {
    // A parent chart passes its condition to a dependency as a value.
    helm("template deploy/chart --set enabled=true")?;
    for value in [
        "imagePullSecrets[0].nam=regcred",
        "podDefaults.nodeSelectors.pool=data",
        "podDefaults.labels.team=a/b",
        "podDefaults.resources.limits.memory=1GB",
        "podDefaults.tolerations[0].value=data",
        "podDefaults.serviceAccountName=backlot-operator",
        r"inheritedMetadata.labels.backlot\.dev/database=other",
        "allow.volumeTypes[0]=projected",
    ] {
        let result = helm(&format!("template deploy/chart --set {value}"));
        ensure!(
            result.is_err_and(|error| format!("{error:#}").contains("schema")),
            "the schema accepts {value}"
        );
    }
    Ok(())
}

/// Starts the webhook next to the API server, and returns it with its base64-encoded certificate.
fn start_injector(fixture: &Fixture, directory: &Path) -> Result<(Daemon, String)> {
    packages::ensure(&[("openssl", "openssl"), ("python3", "python3")])?;
    let openssl = |arguments: &str| {
        capture(
            Command::new("openssl")
                .current_dir(directory)
                .args(arguments.split(' ')),
        )
    };
    openssl(
        "req -x509 -newkey ed25519 -nodes -subj /CN=injector -addext subjectAltName=IP:10.0.0.1 -keyout key -out crt",
    )?;
    let cluster = Layout::new(&fixture.cluster)?;
    let mut command = within(&cluster.network());
    command
        .current_dir(directory)
        .args([
            "python3",
            "-c",
            include_str!("../fixtures/company/injector.py"),
        ])
        .args(["10.0.0.1", "9443", "crt", "key"]);
    Ok((
        Daemon::start(&cluster, "injector", &mut command)?,
        openssl("base64 -A -in crt")?,
    ))
}

fn enforce_policies(fixture: &Fixture, ca_bundle: &str) -> Result<()> {
    fixture
        .kubectl
        .apply(&CLUSTER_POLICIES.replace("CA_BUNDLE", ca_bundle.trim()))?;
    run(&fixture.kubectl, "label nodes --all --overwrite pool=data")?;
    run(
        &fixture.kubectl,
        "taint nodes --all --overwrite pool=data:NoSchedule",
    )?;
    for namespace in [SYSTEM, &fixture.kubectl.namespace] {
        Kubectl::new(namespace).apply(NAMESPACE_POLICIES)?;
        run(
            &fixture.kubectl,
            &format!("label namespace {namespace} company=enforced"),
        )?;
    }
    Ok(())
}

/// Removes the test's admission policies, labels and taints. Attempts every step, even if an
/// earlier one fails.
fn remove_policies(fixture: &Fixture) -> Result<()> {
    let system = Kubectl::new(SYSTEM);
    let delete = |manifest| system.run_with(&["delete", "--ignore-not-found", "-f", "-"], manifest);
    let results = [
        run(
            &system,
            &format!(
                "label namespace {SYSTEM} {} company-",
                fixture.kubectl.namespace
            ),
        ),
        run(&system, "taint nodes --all pool-"),
        run(&system, "label nodes --all pool-"),
        delete(CLUSTER_POLICIES),
        delete(NAMESPACE_POLICIES),
    ];
    results.into_iter().try_for_each(|result| result.map(drop))
}

/// Submits the chart's operator, hub and site pods as dry runs. The admission policies must accept
/// each pod with the Helm values in [`VALUES`], and reject it without them.
fn chart_pods_are_admitted(fixture: &Fixture) -> Result<()> {
    let template =
        "template deploy/chart --set hub.enabled=true,site.access=View,site.dialSecret=hub";
    for (command, is_compliant) in [
        (template.to_owned(), false),
        (format!("{template} {VALUES}"), true),
    ] {
        let mut deployments = serde_norway::Deserializer::from_str(&helm(&command)?)
            .map(Value::deserialize)
            .collect::<Result<Vec<_>, _>>()?;
        deployments.retain(|object| object["kind"] == "Deployment");
        ensure!(deployments.len() == 3, "expected operator, hub and site");
        for mut deployment in deployments {
            let mut pod = deployment["spec"]["template"].take();
            pod["apiVersion"] = json!("v1");
            pod["kind"] = json!("Pod");
            pod["metadata"]["name"] = deployment["metadata"]["name"].take();
            pod["spec"]["serviceAccountName"] = json!("databases");
            wait_for("the expected admission decision", TIMEOUT, || match fixture
                .kubectl
                .run_with(&["create", "--dry-run=server", "-f", "-"], &pod.to_string())
            {
                Err(error) if !is_compliant && error.to_string().contains("cost-center") => {
                    Ok(Some(()))
                }
                result => result.map(|_| is_compliant.then_some(())),
            })?;
        }
    }
    Ok(())
}

/// Checks that wrong Helm values block a member pod, an image inspection pod and a backup pod, and
/// that all three start once the values are corrected.
fn wrong_values_are_reported_and_corrected(
    database: &Database,
    store: &str,
    mask_image: &str,
) -> Result<()> {
    let kubectl = &database.kubectl;
    let compliant = format!("--reset-then-reuse-values {VALUES}");
    upgrade(&format!(
        "{compliant} {WRONG_POOL} --set allow.volumeTypes={{csi}}"
    ))?;
    let mut manifest = database.manifest(1);
    manifest["spec"]["resources"]["requests"]["cpu"] = json!("100m");
    manifest["spec"]["inheritedMetadata"] =
        json!({"labels": {"cost-center": "shop", "istio.io/dataplane-mode": "none"}});
    kubectl.apply(&manifest.to_string())?;
    wait_for_status(kubectl, "database", "db", "allow.volumeTypes")?;

    upgrade(&format!("{compliant} {WRONG_POOL}"))?;
    let class = copy_class(database)?;
    // The claim must be new, because a mover follows an existing volume out of the pool.
    store::create(kubectl)?;
    let masks = json!({"none": {"image": mask_image, "command": ["true"]}});
    kubectl.patch("backupstore", store, &json!({"spec": {"masks": masks}}))?;
    let blocked = [
        ("database", "db"),
        ("databaseclass", &class),
        ("backupstore", store),
    ];
    for (kind, name) in blocked {
        wait_for_status(kubectl, kind, name, "nodes are available")?;
    }

    upgrade(&compliant)?;
    for (kind, name) in blocked {
        run(
            kubectl,
            &format!("wait {kind}/{name} --for=condition=Ready --timeout=4m"),
        )?;
    }
    ensure!(metadata(database, "pvc", "db-0")?["labels"]["cost-center"] == "shop");
    ensure!(metadata(database, "service", "db")?["annotations"]["example.com/monitored"] == "true");
    Ok(())
}

/// Creates a class that needs an inspection and is deleted with the namespace. Returns its name.
fn copy_class(database: &Database) -> Result<String> {
    let (kubectl, name) = (&database.kubectl, &database.kubectl.namespace);
    let mut class = kubectl
        .get("databaseclass", &database.profile.class)?
        .context("the class is missing")?;
    let uid = metadata(database, "namespace", name)?["uid"].take();
    let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": name, "uid": uid});
    class["metadata"] = json!({"name": name, "ownerReferences": [owner]});
    kubectl.apply(&class.to_string())?;
    Ok(name.clone())
}

/// Runs the shell, backup, log archive, verification, listing, restore and masking pods.
fn auxiliary_pods_run(database: &Database, store: &str, client_image: &str) -> Result<()> {
    let (kubectl, profile) = (&database.kubectl, &database.profile);
    database.start_client(client_image)?;
    database.write(1, 5)?;
    if let Some([input, expected]) = &profile.shell {
        let output = backlot_with(
            &["connect", "db", "-n", &kubectl.namespace],
            &format!("{input}\n"),
        )?;
        ensure!(
            output.contains(expected),
            "unexpected shell output: {output}"
        );
    }
    let has_log = profile.backup.iter().any(|backup| backup.spool.is_some());
    database
        .edit(&json!({"backup": {"storeName": store, "logArchive": has_log, "verify": "Daily"}}))?;
    wait_for_status(kubectl, "database", "db", "lastVerificationTime")?;
    println!("{}", database.wait_true("Protected")?);
    let listed = backlot(&["backups", "--store", store])?;
    ensure!(
        listed.contains(&kubectl.namespace),
        "the backup is not listed: {listed}"
    );
    let copy = database.restore("copy", &json!({"storeName": store, "maskName": "none"}))?;
    println!("{}", copy.wait_true("Restored")?);
    copy.start_client(client_image)?;
    copy.verify(1, 5)
}

fn metadata_is_removed_without_a_restart(database: &Database, pod_before: &Value) -> Result<()> {
    database.edit(&json!({"inheritedMetadata": null}))?;
    wait_for("removal of the inherited metadata", TIMEOUT, || {
        for (kind, name) in [("service", "db"), ("secret", "db-cluster"), ("pod", "db-0")] {
            let metadata = metadata(database, kind, name)?.to_string();
            ensure!(
                !metadata.contains("cost-center") && !metadata.contains("example.com"),
                "{metadata}"
            );
        }
        Ok(Some(()))
    })?;
    ensure!(
        metadata(database, "pod", "db-0")?["uid"] == pod_before["uid"],
        "the member was restarted"
    );
    database.verify(1, 5)
}
