//! A Database that is backed up can be had again: as of a backup, as of any moment where its log is stored, and after
//! it was deleted. Types that make no backups have nothing to prove here.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Scene, backlot, profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::refusal::{Refusal, fails_with};
use backlot_e2e::store::{self, moment};
use serde_json::json;

/// The first record of the writer that runs during a backup.
const CONCURRENT: u32 = 100_000;

#[test]
fn what_was_backed_up_is_restored() -> Result<()> {
    for mut profile in profiles()? {
        profile.storage = profile.storage_for_backups.take();
        let Some(backup) = &profile.backup else {
            println!("{:<12} makes no backups", profile.class);
            continue;
        };
        let Some(scene) = scene(&format!("backups-{}", profile.class))? else {
            return Ok(());
        };
        let (start, store) = (Instant::now(), store::make(&scene.kubectl)?);
        let tell = |what: &str| {
            println!(
                "{:<12} {:>4} s  {what}",
                profile.class,
                start.elapsed().as_secs()
            );
        };
        let source = Database::in_use(&scene, "source", &profile, 50)?;
        let has_log = backup.spool.is_some();
        source.edit(
            &json!({"backup": {"storeName": store, "logArchive": has_log, "verify": "Daily"}}),
        )?;
        tell(&source.wait_true("Protected")?);
        source.wait_ready(profile.members)?;
        let acknowledged = back_up_under_writes(&source)?;
        if backup.volume_snapshots {
            tell(&restore_a_volume_snapshot(
                &scene, &source, &store, has_log,
            )?);
        }
        source.write(101, 150)?;
        let before = has_log
            .then(|| restore_across_a_failover(&scene, &source, &store))
            .transpose()?;
        is_verified(&source)?;
        tell(&source.wait_true("Protected")?);

        let password = binding(&scene, "source")?
            .remove("password")
            .context("no password")?;
        is_found_when_all_is_gone(&source, &store)?;
        let copy = source.restore(
            "copy",
            &json!({"storeName": store, "backupName": "by-hand"}),
        )?;
        tell(&has_just(&scene, &copy, 100)?);
        copy.verify(CONCURRENT, acknowledged)?;
        refuses(&scene, &copy, &password)?;
        copy.edit(&json!({"members": profile.members}))?;
        copy.wait_ready(profile.members)?;
        copy.write(101, 110)?;
        copy.verify(1, 110)?;
        tell(&restore_in_place(&scene, &copy, &store)?);

        if let Some(before) = before {
            let copy =
                source.restore("moment", &json!({"storeName": store, "targetTime": before}))?;
            tell(&has_just(&scene, &copy, 150)?);
        }
        if let Some(mask) = &profile.mask {
            let copy = source.restore(
                "masked",
                &json!({"storeName": store, "maskStatements": mask}),
            )?;
            tell(&has_just(&scene, &copy, 10)?);
        }
        copy.delete()?;
        tell(&mask_by_an_image(&scene, &source, &store)?);
        scene.clean_up()?;
        store::remove(&scene.kubectl)?;
    }
    Ok(())
}

fn is_verified(source: &Database) -> Result<()> {
    wait_for("a verified restore, and its Database gone", LIMIT, || {
        let is_verified = source.get()?["status"]["backup"]["lastVerificationTime"].is_string();
        Ok((is_verified
            && source
                .kubectl
                .list("databases", "backlot.dev/verifies")?
                .is_empty())
        .then_some(()))
    })
}

/// Makes the backup `by-hand` with the records up to 100, while far later ones are written.
/// Returns the last of those that was acknowledged before the backup began.
fn back_up_under_writes(source: &Database) -> Result<u32> {
    source.start_writing(CONCURRENT)?;
    source.write(51, 100)?;
    let (_, acknowledged) = wait_for("a write", LIMIT, || Ok(source.written()?.pop()))?;
    let backup = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup",
        "metadata": {"name": "by-hand"}, "spec": {"databaseName": source.name},
    });
    source.kubectl.apply(&backup.to_string())?;
    let waited = source.kubectl.run(&[
        "wait",
        "databasebackup/by-hand",
        "--for=condition=Complete",
        "--timeout=5m",
    ]);
    let table = source.kubectl.run(&["get", "databasebackups"])?;
    waited.context(table)?;
    source.stop_writing()?;
    Ok(acknowledged)
}

/// A scheduled snapshot has the records up to 100, and with the log a moment after it.
fn restore_a_volume_snapshot(
    scene: &Scene,
    source: &Database,
    store: &str,
    has_log: bool,
) -> Result<String> {
    source.edit(&json!({"backup": {"volumeSnapshots": {"volumeSnapshotClassName": "local"}}}))?;
    let name = wait_for("a volume snapshot", LIMIT, || {
        let made = scene
            .kubectl
            .list("volumesnapshots", "backlot.dev/scheduled")?
            .pop();
        let is_told = source.get()?["status"]["backup"]["lastVolumeSnapshotTime"].is_string();
        Ok(made
            .filter(|_| is_told)
            .map(|it| it["metadata"]["name"].clone()))
    })?;
    source.write(101, 120)?;
    // A moment closer to the snapshot is refused.
    std::thread::sleep(std::time::Duration::from_secs(4));
    let mut copies = vec![(100, json!({"storeName": store, "volumeSnapshotName": name}))];
    copies.extend(has_log.then(|| {
        (
            120,
            json!({"storeName": store, "volumeSnapshotName": name, "targetTime": moment()}),
        )
    }));
    source.write(121, 130)?;
    let mut told = vec![];
    for (last, from) in copies {
        let copy = source.restore(&format!("snapshot{last}"), &from)?;
        copy.edit(&json!({"members": source.profile.members}))?;
        told.push(has_just(scene, &copy, last)?);
        copy.write(last + 1, last + 5)?;
        refuses(scene, &copy, &binding(scene, &source.name)?["password"])?;
        scene.kubectl.run(&["delete", "pod", "old-binding"])?;
        copy.delete()?;
    }
    Ok(told.join("\n"))
}

/// While a mask has not succeeded, a copy has neither a binding nor a route. The mask that does is the type's client,
/// which leaves a record.
fn mask_by_an_image(scene: &Scene, source: &Database, store: &str) -> Result<String> {
    let (kubectl, profile) = (&scene.kubectl, &source.profile);
    let own = profile.client_needs_own_image().then_some(&*profile.class);
    let image = scene.image(own.unwrap_or("client"))?;
    let offer = |script: &str| {
        // Kubernetes makes one dollar of two.
        let command = [
            "sh",
            "-c",
            &script.replace('$', "$$"),
            "mask",
            "write",
            "101",
            "101",
        ];
        let masks = json!({"marks": {"image": image, "command": command}});
        kubectl.patch("backupstore", store, &json!({"spec": {"masks": masks}}))
    };
    offer("exit 1")?;
    let copy = source.restore(
        "branch",
        &json!({"storeName": store, "backupName": "by-hand", "maskName": "marks"}),
    )?;
    wait_for("the mask fails", LIMIT, || {
        let said = copy.condition("Restored")?;
        let slices = kubectl.list(
            "endpointslices",
            "kubernetes.io/service-name in (branch,branch-ro)",
        )?;
        let is_reached = slices.iter().any(|slice| slice["endpoints"][0].is_object())
            || kubectl.get("secret", "branch-binding")?.is_some()
            || copy.condition("Ready")?.is_some_and(|it| it.0 == "True");
        assert!(!is_reached, "the copy can be reached without its mask");
        Ok(said.filter(|said| said.1 == "MaskFailed"))
    })?;
    fails_with(copy.edit(&json!({"restoreFrom": null})), "has a maskName")?;
    offer(&profile.client()?)?;
    has_just(scene, &copy, 101)
}

/// Back to the records up to 100, for the client that has run all the time; the old claims stay.
fn restore_in_place(scene: &Scene, copy: &Database, store: &str) -> Result<String> {
    let old = copy.get()?["status"]["clusterUid"].clone();
    let from = json!({"storeName": store, "databaseName": "source", "backupName": "by-hand"});
    let operation = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseOperation", "metadata": {"name": "back"},
        "spec": {"databaseName": copy.name, "restore": {"from": from, "clusterUid": old, "acknowledgeClientRestart": true}},
    });
    let apply = |until: &str| {
        let kubectl = &scene.kubectl;
        kubectl.run(&["delete", "databaseoperation/back", "--ignore-not-found"])?;
        kubectl.apply(&operation.to_string())?;
        let waited = kubectl.run(&["wait", "databaseoperation/back", until, "--timeout=8m"]);
        let table = kubectl.run(&["get", "databaseoperations,databases"])?;
        waited.with_context(|| table.clone()).map(|_| table)
    };
    let told = apply("--for=condition=Complete")?;
    copy.wait_ready(copy.profile.members)?;
    // The kubelet takes its time to show a client the new members.
    wait_for("the client reads again", LIMIT, || {
        Ok(copy.verify(1, 1).ok())
    })?;
    copy.verify(1, 100)?;
    copy.verify_missing(101)?;
    copy.write(101, 105)?;
    apply("--for=condition=Failed")?;
    copy.verify(1, 105)?;
    let of_old = format!(
        "backlot.dev/cluster-uid={}",
        old.as_str().unwrap_or_default()
    );
    let kept = scene.kubectl.list("pvc", &of_old)?.len();
    ensure!(
        kept >= copy.profile.members as usize,
        "{kept} old claims are left"
    );
    Ok(told)
}

/// Deletes the Database and its DatabaseBackups; the store still lists them.
fn is_found_when_all_is_gone(source: &Database, store: &str) -> Result<()> {
    let namespace = &source.kubectl.namespace;
    let said = backlot(&["backup", &source.name, "--namespace", namespace])?;
    let made = said.split(['/', ' ']).nth(1).context("no name")?;
    source.delete()?;
    source
        .kubectl
        .run(&["delete", "databasebackups", "--all"])?;
    let listed = backlot(&["backups", "--store", store])?;
    ensure!(
        listed.contains("by-hand") && listed.contains(made),
        "{said}\n{listed}"
    );
    Ok(())
}

/// Answers a moment at which there were 150 records; restores a later one, at which another member led.
fn restore_across_a_failover(scene: &Scene, source: &Database, store: &str) -> Result<String> {
    let before = moment();
    source.write(151, 160)?;
    let leader = source.leader()?.context("nobody leads")?;
    scene
        .kubectl
        .run(&["delete", "pod", &leader, "--grace-period=0", "--force"])?;
    source.write(161, 200)?;
    // No write follows: the engine finds nothing after this moment at which to stop.
    let copy = source.restore(
        "latest",
        &json!({"storeName": store, "targetTime": moment()}),
    )?;
    has_just(scene, &copy, 200)?;
    let (_, during_backup) = source.written()?.pop().context("nothing was written")?;
    copy.verify(CONCURRENT, during_backup)?;
    copy.delete()?;
    Ok(before)
}

/// Waits for a copy, which must have the records up to `last` and not the next.
fn has_just(scene: &Scene, copy: &Database, last: u32) -> Result<String> {
    let told = copy.wait_true("Restored")?;
    copy.start_client(&scene.image("client")?)?;
    copy.verify(1, last)?;
    copy.verify_missing(last + 1)?;
    Ok(told)
}

fn binding(scene: &Scene, database: &str) -> Result<BTreeMap<String, String>> {
    let template = r#"go-template={{range $key, $value := .data}}{{$key}}={{base64decode $value}}{{"\t"}}{{end}}"#;
    let secret = format!("secret/{database}-binding");
    let text = scene.kubectl.run(&["get", &secret, "-o", template])?;
    // Not by lines: a certificate has many.
    let entries = text.split('\t').filter_map(|entry| entry.split_once('='));
    Ok(entries
        .map(|(key, value)| (key.into(), value.into()))
        .collect())
}

/// A client with the binding of `copy` and this password must not get in.
fn refuses(scene: &Scene, copy: &Database, password: &str) -> Result<()> {
    let mut entries = binding(scene, &copy.name)?;
    let own = entries.get("password").context("no password")?.clone();
    for value in entries.values_mut() {
        *value = value.replace(&own, password);
    }
    let old = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "old-binding"}, "stringData": entries});
    scene.kubectl.apply(&old.to_string())?;
    let intruder = copy.with_binding("old-binding");
    intruder.start_client(&scene.image("client")?)?;
    intruder.expect_refusal(
        Refusal::Authentication,
        intruder.client(&["verify", "1", "1"]),
    )?;
    Ok(())
}
