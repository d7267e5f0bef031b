//! A Database can be restored from a backup, to a point in time if its log is archived, and after
//! its deletion. Types without backups are skipped.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, backlot, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::refusal::{Refusal, fails_with};
use backlot_e2e::store::{self, moment};
use serde_json::json;

/// The first record of the writer that runs during a backup.
const CONCURRENT: u32 = 100_000;

#[test]
fn backups_can_be_restored() -> Result<()> {
    for mut profile in profiles()? {
        profile.storage = profile.storage_for_backups.take();
        let Some(backup) = &profile.backup else {
            println!("{:<12} makes no backups", profile.class);
            continue;
        };
        let Some(fixture) = fixture(&format!("backups-{}", profile.class))? else {
            return Ok(());
        };
        let (start, store) = (Instant::now(), store::make(&fixture.kubectl)?);
        let report = |what: &str| {
            println!(
                "{:<12} {:>4} s  {what}",
                profile.class,
                start.elapsed().as_secs()
            );
        };
        let source = Database::create_with_records(&fixture, "source", &profile, 50)?;
        let has_log = backup.spool.is_some();
        source.edit(
            &json!({"backup": {"storeName": store, "logArchive": has_log, "verify": "Daily"}}),
        )?;
        report(&source.wait_true("Protected")?);
        source.wait_ready(profile.members)?;
        let acknowledged = back_up_under_writes(&source)?;
        if backup.volume_snapshots {
            report(&restore_a_volume_snapshot(
                &fixture, &source, &store, has_log,
            )?);
        }
        source.write(101, 150)?;
        let before = has_log
            .then(|| restore_across_a_failover(&fixture, &source, &store))
            .transpose()?;
        is_verified(&source)?;
        lower_retention_needs_approval(&source)?;
        report(&source.wait_true("Protected")?);

        let password = binding(&fixture, "source")?
            .remove("password")
            .context("no password")?;
        check_listed_after_deletion(&source, &store)?;
        let copy = source.restore(
            "copy",
            &json!({"storeName": store, "backupName": "by-hand"}),
        )?;
        remove_restore_from_early(&copy)?;
        report(&verify_restored_records(&fixture, &copy, 100)?);
        copy.verify(CONCURRENT, acknowledged)?;
        check_password_refused(&fixture, &copy, &password)?;
        copy.edit(&json!({"members": profile.members}))?;
        copy.wait_ready(profile.members)?;
        copy.write(101, 110)?;
        copy.verify(1, 110)?;
        report(&restore_in_place(&fixture, &copy, &store)?);

        if let Some(before) = before {
            let copy =
                source.restore("moment", &json!({"storeName": store, "targetTime": before}))?;
            report(&verify_restored_records(&fixture, &copy, 150)?);
        }
        if let Some(mask) = &profile.mask {
            let copy = source.restore(
                "masked",
                &json!({"storeName": store, "maskStatements": mask}),
            )?;
            report(&verify_restored_records(&fixture, &copy, 10)?);
        }
        copy.delete()?;
        report(&mask_by_an_image(&fixture, &source, &store)?);
        fixture.clean_up()?;
        store::remove(&fixture.kubectl)?;
    }
    Ok(())
}

/// With manual approval, an edit that would delete backups waits, and a revert discards it.
fn lower_retention_needs_approval(source: &Database) -> Result<()> {
    source.edit(&json!({"changes": {"approval": "Manual"}, "backup": {"retention": {}}}))?;
    let (_, _, message) = wait_for("the reason WaitingForApproval", LIMIT, || {
        let ready = source.condition("Ready")?;
        Ok(ready.filter(|it| it.1 == "WaitingForApproval"))
    })?;
    ensure!(message.contains("deletes backups"), "{message}");
    source.edit(&json!({"changes": null, "backup": {"retention": null}}))?;
    source.wait_ready(source.profile.members)
}

/// Removes `restoreFrom` as soon as the restore has started. The restore must still complete.
fn remove_restore_from_early(copy: &Database) -> Result<()> {
    wait_for("an accepted spec", LIMIT, || {
        let is_accepted = copy.get()?["status"]["acceptedSpec"].is_object();
        Ok(is_accepted.then_some(()))
    })?;
    copy.edit(&json!({"restoreFrom": null}))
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

/// Writes records 51 to 100, then takes the backup `by-hand` while a background client writes
/// records from [`CONCURRENT`] on. Returns a record of that client that was acknowledged just
/// before the backup began.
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

/// Restores a scheduled snapshot with records 1 to 100 and, with a log archive, a later point in
/// time.
fn restore_a_volume_snapshot(
    fixture: &Fixture,
    source: &Database,
    store: &str,
    has_log: bool,
) -> Result<String> {
    source.edit(&json!({"backup": {"volumeSnapshots": {"volumeSnapshotClassName": "local"}}}))?;
    let name = wait_for("a volume snapshot", LIMIT, || {
        let made = fixture
            .kubectl
            .list("volumesnapshots", "backlot.dev/scheduled")?
            .pop();
        let is_reported = source.get()?["status"]["backup"]["lastVolumeSnapshotTime"].is_string();
        Ok(made
            .filter(|_| is_reported)
            .map(|it| it["metadata"]["name"].clone()))
    })?;
    source.write(101, 120)?;
    // A target time closer to the snapshot is refused.
    std::thread::sleep(std::time::Duration::from_secs(4));
    let mut copies = vec![(100, json!({"storeName": store, "volumeSnapshotName": name}))];
    copies.extend(has_log.then(|| {
        (
            120,
            json!({"storeName": store, "volumeSnapshotName": name, "targetTime": moment()}),
        )
    }));
    source.write(121, 130)?;
    let mut message = vec![];
    for (last, from) in copies {
        let copy = source.restore(&format!("snapshot{last}"), &from)?;
        copy.edit(&json!({"members": source.profile.members}))?;
        message.push(verify_restored_records(fixture, &copy, last)?);
        copy.write(last + 1, last + 5)?;
        check_password_refused(fixture, &copy, &binding(fixture, &source.name)?["password"])?;
        fixture.kubectl.run(&["delete", "pod", "old-binding"])?;
        copy.delete()?;
    }
    Ok(message.join("\n"))
}

/// Checks that a restored copy gets no binding or endpoints until its masking image succeeds. The
/// successful masking run writes one test record.
fn mask_by_an_image(fixture: &Fixture, source: &Database, store: &str) -> Result<String> {
    let (kubectl, profile) = (&fixture.kubectl, &source.profile);
    let own = profile.client_needs_own_image().then_some(&*profile.class);
    let image = fixture.image(own.unwrap_or("client"))?;
    let offer = |script: &str| {
        // Kubernetes unescapes `$$` to `$`.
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
        let reported = copy.condition("Restored")?;
        let slices = kubectl.list(
            "endpointslices",
            "kubernetes.io/service-name in (branch,branch-ro)",
        )?;
        let is_reached = slices.iter().any(|slice| slice["endpoints"][0].is_object())
            || kubectl.get("secret", "branch-binding")?.is_some()
            || copy.condition("Ready")?.is_some_and(|it| it.0 == "True");
        assert!(!is_reached, "the copy can be reached without its mask");
        Ok(reported.filter(|reported| reported.1 == "MaskFailed"))
    })?;
    fails_with(copy.edit(&json!({"restoreFrom": null})), "has a maskName")?;
    offer(&profile.client()?)?;
    verify_restored_records(fixture, &copy, 101)
}

/// Restores records 1 to 100 in place. The existing client pod keeps working, and the old claims
/// are retained.
fn restore_in_place(fixture: &Fixture, copy: &Database, store: &str) -> Result<String> {
    let old = copy.get()?["status"]["clusterUid"].clone();
    let from = json!({"storeName": store, "databaseName": "source", "backupName": "by-hand"});
    let operation = json!({
        "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseOperation", "metadata": {"name": "back"},
        "spec": {"databaseName": copy.name, "restore": {"from": from, "clusterUid": old, "acknowledgeClientRestart": true}},
    });
    let apply = |until: &str| {
        let kubectl = &fixture.kubectl;
        kubectl.run(&["delete", "databaseoperation/back", "--ignore-not-found"])?;
        kubectl.apply(&operation.to_string())?;
        let waited = kubectl.run(&["wait", "databaseoperation/back", until, "--timeout=8m"]);
        let table = kubectl.run(&["get", "databaseoperations,databases"])?;
        waited.with_context(|| table.clone()).map(|_| table)
    };
    let message = apply("--for=condition=Complete")?;
    copy.wait_ready(copy.profile.members)?;
    // The kubelet updates the member list in the mounted binding with a delay.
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
    let kept = fixture.kubectl.list("pvc", &of_old)?.len();
    ensure!(
        kept >= copy.profile.members as usize,
        "{kept} old claims are left"
    );
    Ok(message)
}

/// Deletes the Database and its DatabaseBackups; the store still lists them.
fn check_listed_after_deletion(source: &Database, store: &str) -> Result<()> {
    let namespace = &source.kubectl.namespace;
    let reported = backlot(&["backup", &source.name, "--namespace", namespace])?;
    let made = reported.split(['/', ' ']).nth(1).context("no name")?;
    source.delete()?;
    source
        .kubectl
        .run(&["delete", "databasebackups", "--all"])?;
    let listed = backlot(&["backups", "--store", store])?;
    ensure!(
        listed.contains("by-hand") && listed.contains(made),
        "{reported}\n{listed}"
    );
    Ok(())
}

/// Tests point-in-time recovery to a time after a failover. Returns a timestamp from before the
/// failover, at which 150 records existed.
fn restore_across_a_failover(fixture: &Fixture, source: &Database, store: &str) -> Result<String> {
    let before = moment();
    source.write(151, 160)?;
    let leader = source.leader()?.context("the database has no leader")?;
    fixture
        .kubectl
        .run(&["delete", "pod", &leader, "--grace-period=0", "--force"])?;
    source.write(161, 200)?;
    // No write follows, so the log has no entry after the target time at which recovery could stop.
    let copy = source.restore(
        "latest",
        &json!({"storeName": store, "targetTime": moment()}),
    )?;
    verify_restored_records(fixture, &copy, 200)?;
    let (_, during_backup) = source.written()?.pop().context("nothing was written")?;
    copy.verify(CONCURRENT, during_backup)?;
    copy.delete()?;
    Ok(before)
}

/// Waits until `copy` is restored, and checks that it has records 1 to `last` but not the next one.
/// Returns the message of the `Restored` condition.
fn verify_restored_records(fixture: &Fixture, copy: &Database, last: u32) -> Result<String> {
    let message = copy.wait_true("Restored")?;
    copy.start_client(&fixture.image("client")?)?;
    copy.verify(1, last)?;
    copy.verify_missing(last + 1)?;
    Ok(message)
}

fn binding(fixture: &Fixture, database: &str) -> Result<BTreeMap<String, String>> {
    let template = r#"go-template={{range $key, $value := .data}}{{$key}}={{base64decode $value}}{{"\t"}}{{end}}"#;
    let secret = format!("secret/{database}-binding");
    let text = fixture.kubectl.run(&["get", &secret, "-o", template])?;
    // Entries are separated by tabs, because certificates contain newlines.
    let entries = text.split('\t').filter_map(|entry| entry.split_once('='));
    Ok(entries
        .map(|(key, value)| (key.into(), value.into()))
        .collect())
}

/// Checks that `copy` refuses a client that uses `password`.
fn check_password_refused(fixture: &Fixture, copy: &Database, password: &str) -> Result<()> {
    let mut entries = binding(fixture, &copy.name)?;
    let own = entries.get("password").context("no password")?.clone();
    for value in entries.values_mut() {
        *value = value.replace(&own, password);
    }
    let old = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "old-binding"}, "stringData": entries});
    fixture.kubectl.apply(&old.to_string())?;
    let intruder = copy.with_binding("old-binding");
    intruder.start_client(&fixture.image("client")?)?;
    intruder.expect_refusal(
        Refusal::Authentication,
        intruder.client(&["verify", "1", "1"]),
    )?;
    Ok(())
}
