//! The log archive survives a damaged or full store, a stop and a deletion, and is usable without
//! Kubernetes.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::checkout;
use backlot_e2e::cluster::{Fixture, backlot, fixture, profiles, program};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::{faults, markdown, store};
use serde_json::json;

#[test]
fn a_stop_under_writes_is_restored_despite_a_damaged_backup() -> Result<()> {
    with_source("stop", 3, |fixture, source, toolbox| {
        let store = &fixture.kubectl.namespace;
        toolbox.shell("touch /tmp/before")?;
        backlot(&["backup", "source", "--namespace", store])?;
        toolbox.shell(
            "find /store/*/source/data -type f -newer /tmp/before -exec truncate -s 100 {} +",
        )?;
        source.order("move", &json!({"switchover": {}}))?;
        source.wait_complete("move")?;
        source.write(11, 20)?;
        source.start_writing(21)?;
        backlot(&["stop", "source", "--namespace", store])?;
        let last = source
            .stop_writing()?
            .pop()
            .context("no write succeeded")?
            .1;
        ensure!(
            source.get()?["status"]["stop"]["logArchived"] == true,
            source.diagnostics()
        );
        let copy = source.restore("copy", &json!({"storeName": store}))?;
        println!("{last} records; {}", copy.wait_true("Restored")?);
        copy.start_client(&fixture.image("client")?)?;
        copy.verify(1, last)
    })
}

#[test]
fn a_full_store_causes_a_reported_gap_but_no_outage() -> Result<()> {
    with_source("full", 1, |fixture, source, _| {
        let set_quota = |size| {
            let patch = json!({"spec": {"quota": {"perNamespace": size}}});
            fixture
                .kubectl
                .patch("backupstore", &fixture.kubectl.namespace, &patch)
        };
        set_quota("1Mi")?;
        faults::shell(source, "source-0", &script(source, "fill")?)?;
        source.write(11, 20)?;
        let recoverable_from = || {
            Ok::<_, anyhow::Error>(source.get()?["status"]["backup"]["earliestRestoreTime"].take())
        };
        let before = recoverable_from()?;
        set_quota("1Gi")?;
        let (_, _, message) = wait_for("the gap is reported", LIMIT, || {
            Ok(source
                .condition("Protected")?
                .filter(|it| it.1 == "ArchiveDamaged"))
        })?;
        println!("{message}");
        source.wait_true("Protected")?;
        ensure!(
            recoverable_from()? != before,
            "earliestRestoreTime is before the gap"
        );
        source.edit(&json!({"backup": {"verify": "Daily"}}))?;
        wait_for("a verified restore, and its Database gone", LIMIT, || {
            let is_verified = source.get()?["status"]["backup"]["lastVerificationTime"].is_string();
            let verifications = fixture.kubectl.list("databases", "backlot.dev/verifies")?;
            Ok((is_verified && verifications.is_empty()).then_some(()))
        })
    })
}

#[test]
fn an_asynchronous_database_keeps_its_last_writes_across_a_stop() -> Result<()> {
    with_source("async", 3, |fixture, source, _| {
        let namespace = &fixture.kubectl.namespace;
        source.edit(&json!({"durability": "Async"}))?;
        source.wait_ready(3)?;
        source.start_writing(11)?;
        backlot(&["stop", "source", "--namespace", namespace])?;
        let last = source
            .stop_writing()?
            .pop()
            .context("no write succeeded")?
            .1;
        let copy = source.restore("copy", &json!({"storeName": namespace}))?;
        copy.wait_true("Restored")?;
        copy.start_client(&fixture.image("client")?)?;
        copy.verify(1, last)?;
        backlot(&["start", "source", "--namespace", namespace])?;
        source.verify(1, last)?;
        source.wait_true("Protected").map(drop)
    })
}

#[test]
fn a_deleted_database_is_recovered_without_kubernetes() -> Result<()> {
    with_source("delete", 1, |fixture, source, toolbox| {
        source.edit(&json!({"deletionPolicy": "Retain"}))?;
        source.write(11, 50)?;
        fixture
            .kubectl
            .run(&["delete", "database/source", "--timeout=5m"])?;
        recover_fifty_records(fixture, source, toolbox)
    })
}

#[test]
fn a_foreground_deletion_archives_the_last_writes() -> Result<()> {
    with_source("cascade", 1, |fixture, source, toolbox| {
        source.write(11, 50)?;
        fixture.kubectl.run(&[
            "delete",
            "database/source",
            "--cascade=foreground",
            "--timeout=5m",
        ])?;
        recover_fifty_records(fixture, source, toolbox)
    })
}

#[test]
fn a_namespace_deletion_archives_the_last_writes() -> Result<()> {
    with_source("namespace", 3, |fixture, source, toolbox| {
        let namespace = &fixture.kubectl.namespace;
        source.write(11, 50)?;
        fixture
            .kubectl
            .run(&["delete", "namespace", namespace, "--timeout=5m"])?;
        recover_fifty_records(fixture, source, toolbox)
    })
}

#[test]
fn an_archiver_that_fails_during_the_shutdown_is_reported() -> Result<()> {
    with_source("late", 1, |_, source, toolbox| {
        faults::shell(source, "source-0", &script(source, "delay-shutdown")?)?;
        source.edit(&json!({"stopped": true}))?;
        wait_for("the start of the shutdown", LIMIT, || {
            Ok((source.get()?["status"]["stop"]["logArchived"] == true).then_some(()))
        })?;
        toolbox.shell("chmod 0 /store/*/source")?;
        wait_for_reason(source, "FinalLogNotArchived")
    })
}

#[test]
fn a_vanished_repository_is_replaced_without_a_log_archive() -> Result<()> {
    with_source("vanish", 1, |fixture, source, toolbox| {
        source.edit(&json!({"backup": {"logArchive": false}}))?;
        source.wait_ready(1)?;
        let mut backups = fixture
            .kubectl
            .list("databasebackups", "backlot.dev/scheduled")?;
        let snapshot = backups.pop().context("no backup")?["status"]["result"]["snapshot"].take();
        let expired =
            json!({"snapshot": snapshot, "time": "2020-01-01T00:00:00Z", "result": "Present"});
        let patch = format!(
            "--patch={}",
            json!({"status": {"backup": {"lastCheck": expired}}})
        );
        let check = || {
            fixture.kubectl.run(&[
                "patch",
                "database/source",
                "--subresource=status",
                "--type=merge",
                &patch,
            ])?;
            wait_for("a new check", LIMIT, || {
                let mut check = source.get()?["status"]["backup"]["lastCheck"].take();
                Ok((check != expired).then(|| check["result"].take()))
            })
        };
        ensure!(check()? == "Present", source.diagnostics());
        toolbox.shell("rm -r /store/*/source/*")?;
        ensure!(check()? == "Damaged", source.diagnostics());
        wait_for_reason(source, "ArchiveDamaged")?;
        source.wait_true("Protected")?;
        let copy = source.restore("copy", &json!({"storeName": fixture.kubectl.namespace}))?;
        copy.wait_true("Restored")?;
        copy.start_client(&fixture.image("client")?)?;
        copy.verify(1, 10)
    })
}

fn wait_for_reason(source: &Database, reason: &str) -> Result<()> {
    wait_for(reason, LIMIT, || {
        Ok(source
            .condition("Protected")?
            .filter(|it| it.1 == reason)
            .map(drop))
    })
}

/// Follows the guide for recovery without Kubernetes, and checks that it recovers 50 test records.
fn recover_fifty_records(fixture: &Fixture, source: &Database, toolbox: &Toolbox) -> Result<()> {
    let restic = Path::new("/usr/bin/restic");
    if !restic.exists() {
        let installed = Command::new(checkout().join("dev/install-packages"))
            .arg("restic")
            .status()?;
        ensure!(installed.success(), "cannot install restic");
    }
    toolbox.install(restic, "restic")?;
    toolbox.install(&program("backlot")?, "backlot")?;
    let guide = fs::read_to_string(checkout().join(format!(
        "docs/how-to/backup/recover-{}.md",
        source.profile.class
    )))?;
    let steps: Vec<_> = markdown::blocks(&guide)
        .filter(|it| it.0 == "sh")
        .map(|it| it.1)
        .collect();
    let variables = format!(
        "cd /tmp; export HOME=/tmp PATH=$PATH:/tmp STORE=/store RESTIC_ROOT=/store SECRET=/secret DATABASE={}/source",
        fixture.kubectl.namespace
    );
    toolbox.shell(&format!("{variables}\n{}", steps.join("\n")))?;
    let count = toolbox.shell(&script(source, "count")?)?;
    ensure!(count.trim() == "50", "{count} of 50 records were recovered");
    Ok(())
}

fn script(source: &Database, command: &str) -> Result<String> {
    let script = source
        .profile
        .script("archive")
        .context("the image has no test/archive")?;
    Ok(format!("set -- {command}\n{script}"))
}

/// Runs a test with a Protected Database that has ten records.
fn with_source(
    name: &str,
    members: u32,
    test: impl Fn(&Fixture, &Database, &Toolbox) -> Result<()>,
) -> Result<()> {
    for profile in profiles()?
        .iter()
        .filter(|it| it.script("archive").is_some())
    {
        let Some(fixture) = fixture(&format!("archive-{name}-{}", profile.class))? else {
            return Ok(());
        };
        let source = Database::new(&fixture.kubectl, "source", profile);
        let mut manifest = source.manifest(members);
        manifest["spec"]["backup"] =
            json!({"storeName": store::make(&fixture.kubectl)?, "logArchive": true});
        fixture.kubectl.apply(&manifest.to_string())?;
        source.wait_ready(members)?;
        source.start_client(&fixture.image("client")?)?;
        source.wait_true("Protected")?;
        source.write(1, 10)?;
        test(
            &fixture,
            &source,
            &Toolbox::start(&fixture, &profile.class)?,
        )?;
        fixture.clean_up()?;
        store::remove(&fixture.kubectl)?;
    }
    Ok(())
}

/// A pod with the engine's programs and the store's volume and Secret.
struct Toolbox {
    kubectl: Kubectl,
    name: String,
}

impl Toolbox {
    fn start(fixture: &Fixture, class: &str) -> Result<Self> {
        let mut kubectl = fixture.kubectl.clone();
        let name = std::mem::replace(&mut kubectl.namespace, SYSTEM.to_owned());
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "terminationGracePeriodSeconds": 0,
            "securityContext": {"runAsUser": 65532, "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "tools", "image": fixture.image(class)?, "command": ["sleep", "3600"],
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                "volumeMounts": (["store", "secret", "tmp"].map(|it| json!({"name": it, "mountPath": format!("/{it}")}))),
            }],
            "volumes": [
                {"name": "store", "persistentVolumeClaim": {"claimName": name}},
                {"name": "secret", "secret": {"secretName": name}},
                {"name": "tmp", "emptyDir": {}},
            ],
        }});
        kubectl.apply(&pod.to_string())?;
        kubectl.run(&[
            "wait",
            "pod",
            &name,
            "--for=condition=Ready",
            "--timeout=3m",
        ])?;
        Ok(Self { kubectl, name })
    }

    fn shell(&self, script: &str) -> Result<String> {
        self.kubectl
            .run(&["exec", &self.name, "--", "sh", "-ec", script])
    }

    fn install(&self, program: &Path, name: &str) -> Result<()> {
        let script = format!("cat > /tmp/{name}; chmod +x /tmp/{name}");
        let mut copy = self
            .kubectl
            .command(&["exec", "-i", &self.name, "--", "sh", "-ec", &script]);
        ensure!(
            copy.stdin(File::open(program)?).status()?.success(),
            "cannot copy {name}"
        );
        Ok(())
    }
}

impl Drop for Toolbox {
    fn drop(&mut self) {
        drop(self.kubectl.run(&["delete", "pod", &self.name]));
    }
}
