//! A Database meets a missing StorageClass, several quotas and a Service that has its name. It harms
//! nothing, and recovers after the correction.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::wait_for;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_mins(4);

fn wait_degraded(database: &Database, reason: &str, text: &str) -> Result<()> {
    wait_for(reason, TIMEOUT, || {
        let degraded = database.condition("Degraded")?;
        Ok(degraded.filter(|(_, actual, message)| actual == reason && message.contains(text)))
    })
    .map(drop)
}

#[test]
fn a_new_database_starts_after_its_storage_class_is_corrected() -> Result<()> {
    let Some(fixture) = fixture("wrong-class")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let database = Database::new(&fixture.kubectl, "db", &profile);
    let mut manifest = database.manifest(1);
    manifest["spec"]["storage"]["storageClassName"] = json!("typo");
    fixture.kubectl.apply(&manifest.to_string())?;
    wait_degraded(&database, "PodNotStarting", "`typo`")?;

    database.edit(&json!({"storage": {"storageClassName": null}}))?;
    database.wait_ready(1)?;
    let claims = fixture.kubectl.list("pvc", "backlot.dev/database=db")?;
    let is_bound = |claim: &Value| claim["status"]["phase"] == "Bound";
    ensure!(claims.iter().all(is_bound), "a pending claim remains");
    fixture.clean_up()
}

#[test]
fn an_edit_that_exceeds_the_second_of_two_quotas_is_refused() -> Result<()> {
    let Some(fixture) = fixture("two-quotas")? else {
        return Ok(());
    };
    let (kubectl, profile) = (&fixture.kubectl, profiles()?.swap_remove(0));
    let database = Database::new(kubectl, "db", &profile);
    kubectl.apply(&database.manifest(1).to_string())?;
    database.wait_ready(1)?;
    let pod_uid = || kubectl.run(&["get", "pod/db-0", "-o=jsonpath={.metadata.uid}"]);
    let before = pod_uid()?;
    for (name, hard) in [("a-pods", "pods=1"), ("b-memory", "limits.memory=2Gi")] {
        kubectl.run(&["create", "quota", name, "--hard", hard])?;
        let is_counted = "--for=jsonpath={.status.used}";
        kubectl.run(&["wait", "quota", name, is_counted, "--timeout=1m"])?;
    }

    // A toleration cannot be applied in place, so the edit needs a new pod.
    let placement = json!({"tolerations": [{"key": "other", "operator": "Exists"}]});
    database.edit(&json!({"resources": {"limits": {"memory": "3Gi"}}, "placement": placement}))?;
    wait_degraded(&database, "UpdateRefused", "b-memory")?;
    ensure!(pod_uid()? == before, "the member was taken down");

    database.edit(&json!({"resources": {"limits": {"memory": "2Gi"}}}))?;
    wait_for("a new pod", TIMEOUT, || {
        Ok(pod_uid().ok().filter(|uid| *uid != before))
    })?;
    database.wait_ready(1)?;
    fixture.clean_up()
}

#[test]
fn a_service_of_another_owner_gets_no_endpoints() -> Result<()> {
    let Some(fixture) = fixture("foreign-service")? else {
        return Ok(());
    };
    let (kubectl, profile) = (&fixture.kubectl, profiles()?.swap_remove(0));
    kubectl.run(&["create", "service", "clusterip", "db", "--clusterip=None"])?;
    let database = Database::new(kubectl, "db", &profile);
    kubectl.apply(&database.manifest(1).to_string())?;
    wait_degraded(&database, "NameConflict", "Service db")?;
    let is_ready = ["wait", "pod/db-0", "--for=condition=Ready", "--timeout=10s"];
    wait_for("a ready member", TIMEOUT, || {
        kubectl.run(&is_ready).map(Some)
    })?;
    std::thread::sleep(Duration::from_secs(5));
    let slices = || kubectl.list("endpointslices", "kubernetes.io/service-name=db");
    let has_member = |slice: &Value| slice["endpoints"].to_string().contains("db-0");
    ensure!(
        !slices()?.iter().any(has_member),
        "the member gets the other Service's traffic"
    );

    kubectl.run(&["delete", "service", "db"])?;
    database.wait_ready(1)?;
    wait_for("the member's endpoint", TIMEOUT, || {
        Ok(slices()?.iter().any(has_member).then_some(()))
    })?;
    fixture.clean_up()
}

#[test]
fn endpoints_of_another_owner_are_reported() -> Result<()> {
    let Some(fixture) = fixture("foreign-endpoints")? else {
        return Ok(());
    };
    let (kubectl, profile) = (&fixture.kubectl, profiles()?.swap_remove(0));
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "db-1", "labels": {"kubernetes.io/service-name": "db"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["192.0.2.1"]}],
    });
    kubectl.apply(&slice.to_string())?;
    let database = Database::new(kubectl, "db", &profile);
    kubectl.apply(&database.manifest(1).to_string())?;
    wait_degraded(&database, "ForeignEndpoints", "EndpointSlice db-1")?;
    ensure!(
        kubectl.get("service", "db")?.is_none(),
        "the Service exists"
    );
    kubectl.run(&["delete", "endpointslice", "db-1"])?;
    database.wait_ready(1)?;

    // Kubernetes copies an Endpoints object to the slices of a Service that has no selector.
    let service = kubectl.get("service", "db")?.context("no Service")?;
    if service["spec"]["selector"].is_null() {
        let endpoints = json!({
            "apiVersion": "v1",
            "kind": "Endpoints",
            "metadata": {"name": "db"},
            "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 1}]}],
        });
        kubectl.apply(&endpoints.to_string())?;
        wait_degraded(&database, "ForeignEndpoints", "Endpoints object named db")?;
        kubectl.run(&["delete", "endpoints", "db"])?;
        database.wait_ready(1)?;
    }
    fixture.clean_up()
}
