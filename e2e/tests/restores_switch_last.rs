//! An in-place restore keeps the Database serving until the restored cluster is verified. An
//! impossible one fails without touching a member.

use anyhow::{Result, ensure};
use backlot_e2e::cluster::{backlot, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::store;
use serde_json::{Value, json};

/// UIDs of the pods that are not being deleted.
fn pods(database: &Database) -> Result<Vec<Value>> {
    let mut pods = database
        .kubectl
        .list("pods", "backlot.dev/database=orders")?;
    pods.retain(|it| it["metadata"]["deletionTimestamp"].is_null());
    Ok(pods
        .iter()
        .map(|it| it["metadata"]["uid"].clone())
        .collect())
}

#[test]
fn the_old_members_serve_until_the_restored_data_is_verified() -> Result<()> {
    for mut profile in profiles()?.into_iter().filter(|it| it.backup.is_some()) {
        profile.storage = profile.storage_for_backups.take();
        let Some(fixture) = fixture(&format!("switch-{}", profile.class))? else {
            return Ok(());
        };
        let (kubectl, store) = (&fixture.kubectl, store::create(&fixture.kubectl)?);
        let database = Database::create_with_records(&fixture, "orders", &profile, 10)?;
        backlot(&[
            "backup",
            "orders",
            "--store",
            &store,
            "-n",
            &kubectl.namespace,
        ])?;
        let (old_pods, old) = (
            pods(&database)?,
            database.get()?["status"]["clusterUid"].take(),
        );
        let restore = |name, backup: Option<&str>| {
            let from = json!({"storeName": store, "databaseName": "orders", "backupName": backup});
            let restore =
                json!({"from": from, "clusterUid": old, "acknowledgeClientRestart": true});
            database.order(name, &json!({"restore": restore}))
        };

        restore("impossible", Some("missing"))?;
        kubectl.run(&[
            "wait",
            "databaseoperation/impossible",
            "--for=condition=Failed",
            "--timeout=5m",
        ])?;
        let failure = kubectl.run(&["get", "databaseoperation/impossible"])?;
        ensure!(failure.contains("no backup"), "{failure}");
        ensure!(
            pods(&database)? == old_pods,
            "a failed restore replaced pods"
        );

        restore("back", None)?;
        database.write(11, 11)?;
        wait_for_switch(&database, &old_pods)?;
        database.wait_ready(profile.members)?;
        wait_for("the same client reads again", LIMIT, || {
            database.verify(1, 10).map(Some)
        })?;
        database.verify_missing(11)?;
        database.write(11, 12)?;
        wait_for("the staging Database is deleted", LIMIT, || {
            Ok(kubectl
                .list("databases", "backlot.dev/verifies")?
                .is_empty()
                .then_some(()))
        })?;
        let claims = kubectl.list("pvc", "backlot.dev/database=orders")?.len();
        ensure!(
            claims >= 2 * old_pods.len(),
            "only {claims} claims are left"
        );
        fixture.clean_up()?;
        store::remove(kubectl)?;
    }
    Ok(())
}

/// Waits for the DatabaseOperation, and checks that the old pods stay until the staged data is
/// verified.
fn wait_for_switch(database: &Database, old_pods: &[Value]) -> Result<()> {
    let kubectl = &database.kubectl;
    wait_for("the staged data is verified", LIMIT, || {
        let is_untouched = pods(database)? == old_pods;
        let statuses = "jsonpath={.items[*].status.conditions[?(@.type=='Restored')].status}";
        let is_verified = kubectl
            .run(&["get", "databases", "-o", statuses])?
            .contains("True");
        assert!(is_untouched || is_verified, "members stopped too early");
        Ok(is_verified.then_some(()))
    })?;
    kubectl.run(&[
        "wait",
        "databaseoperation/back",
        "--for=condition=Complete",
        "--timeout=8m",
    ])?;
    Ok(())
}
