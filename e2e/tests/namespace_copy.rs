//! A namespace that is restored under another name does not affect the original. No network policy
//! is copied.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_standard::log_event::LogEvent;
use serde_json::{Value, json};

const SELECTOR: &str = "backlot.dev/database=db";
const SNAPSHOTS: &str = "snapshot.storage.k8s.io/v1";
const LIMIT: Duration = Duration::from_mins(3);

#[test]
fn a_restored_copy_is_independent_of_the_original() -> Result<()> {
    for profile in profiles()? {
        let namespace = |prefix| fixture(&format!("{prefix}-{}", profile.class));
        let (Some(source), Some(target)) = (namespace("original")?, namespace("copy")?) else {
            return Ok(());
        };
        let original = Database::create_with_records(&source, "db", &profile, 20)?;
        let copy = Database::new(&target.kubectl, "db", &profile);
        restore_and_check(&original, &copy, &target)
            .with_context(|| original.diagnostics() + &copy.diagnostics())?;
        target.clean_up()?;
        source.clean_up()?;
    }
    Ok(())
}

fn restore_and_check(original: &Database, copy: &Database, target: &Fixture) -> Result<()> {
    let members = original.profile.members;
    let term = || anyhow::Ok(original.get()?["status"]["groups"][0]["epoch"].take());
    let term_before = term()?;
    for kind in ["pvc", "secrets", "pods"] {
        for object in original.kubectl.list(kind, SELECTOR)? {
            restore(&original.kubectl, &copy.kubectl, object)?;
        }
    }
    // Backup tools restore pods before custom resources.
    let mut is_refused = false;
    for member in original.members()? {
        let log = wait_for("the copy's agent to wait", LIMIT, || {
            let log = copy.kubectl.run(&["logs", &member, "-c", "engine"])?;
            Ok((log.contains("WaitingForView") || log.contains("ForeignVolume")).then_some(log))
        })?;
        ensure!(!log.contains(&LogEvent::EngineStarted.pattern()), "{log}");
        is_refused |= log.contains("ForeignVolume");
    }
    copy.create()?;
    original.write(21, 30)?;
    if is_refused {
        ensure!(
            !original.has_elections()?,
            "this engine should be relocatable"
        );
        copy.kubectl
            .wait_for_message("database", "db", "copied from namespace", LIMIT)?;
    } else {
        copy.wait_ready(members)?;
        copy.start_client(&target.image("client")?)?;
        copy.write(101, 110)?;
        copy.verify(1, 20)?;
        copy.verify_missing(21)
            .context("the copy replicates from the original")?;
        original
            .verify_missing(101)
            .context("the copy's client wrote to the original")?;
        copy.client(&["verify", "101", "101"])?;
    }
    ensure!(term()? == term_before, "the original held an election");

    let member = original
        .leader()?
        .or(original.members()?.pop())
        .context("no member")?;
    original.kubectl.run(&["delete", "pod", &member])?;
    original.write(31, 40)?;
    original.wait_ready(members)?;
    original.verify(1, 40)
}

/// Creates the object in the other namespace without status, UID and owners, as Velero does.
fn restore(from: &Kubectl, to: &Kubectl, mut object: Value) -> Result<()> {
    let mut metadata = object["metadata"].take();
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.retain(|key, _| !key.contains("kubernetes.io/"));
    }
    let name = metadata["name"].as_str().context("no name")?;
    object["metadata"] =
        json!({"name": name, "labels": metadata["labels"], "annotations": metadata["annotations"]});
    if object["kind"] == "Pod" {
        object["spec"]["nodeName"].take();
    } else if object["kind"] == "PersistentVolumeClaim" {
        import_snapshot(from, to, name)?;
        object["spec"]["volumeName"].take();
        object["spec"]["dataSource"] =
            json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name});
    }
    to.run_with(&["create", "-f", "-"], &object.to_string())
        .map(drop)
}

/// Takes a snapshot of a claim, and makes it available in the other namespace.
fn import_snapshot(from: &Kubectl, to: &Kubectl, claim: &str) -> Result<()> {
    let object = |kind, name: &str, spec: Value| {
        json!({"apiVersion": SNAPSHOTS, "kind": kind, "metadata": {"name": name}, "spec": spec})
            .to_string()
    };
    let spec =
        json!({"volumeSnapshotClassName": "local", "source": {"persistentVolumeClaimName": claim}});
    from.apply(&object("VolumeSnapshot", claim, spec))?;
    let content = wait_for("the snapshot", LIMIT, || {
        let snapshot = from.get("volumesnapshot", claim)?.unwrap_or_default();
        let name = snapshot["status"]["boundVolumeSnapshotContentName"]
            .as_str()
            .context("not bound")?;
        Ok(from
            .get("volumesnapshotcontent", name)?
            .filter(|it| it["status"]["readyToUse"] == true))
    })?;
    let name = format!(
        "copy-{}",
        content["metadata"]["uid"].as_str().context("no UID")?
    );
    let spec = json!({
        "deletionPolicy": "Delete",
        "driver": content["spec"]["driver"],
        "source": {"snapshotHandle": content["status"]["snapshotHandle"]},
        "volumeSnapshotRef": {"name": claim, "namespace": to.namespace},
    });
    to.apply(&object("VolumeSnapshotContent", &name, spec))?;
    let spec = json!({"source": {"volumeSnapshotContentName": name}});
    to.apply(&object("VolumeSnapshot", claim, spec)).map(drop)
}
