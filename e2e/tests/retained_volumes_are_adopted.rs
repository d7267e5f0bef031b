//! Retained volumes are enough to recover a Database after its namespace is deleted. Objects that
//! are recreated without status adopt their pods and repeat nothing.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{backlot, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use serde_json::{Value, json};

#[test]
fn a_database_outlives_its_namespace() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("adopt-{}", profile.class))? else {
            return Ok(());
        };
        let kubectl = &fixture.kubectl;
        let database = Database::create_with_records(&fixture, "orders", &profile, 10)?;
        let uid = database.get()?["status"]["clusterUid"].take();
        let uid = uid.as_str().context("no cluster UID")?;
        let adopt = || {
            backlot(&[
                "adopt",
                "orders",
                "-n",
                &kubectl.namespace,
                "--cluster-uid",
                uid,
            ])
        };

        let outdated = portable(kubectl, "secret", "orders-cluster")?;
        database.edit(&json!({"rotation": {"requestId": "1"}}))?;
        database.wait_ready(profile.members)?;
        kubectl.run_with(&["replace", "-f", "-"], &outdated.to_string())?;
        wait_for("the outdated Secret is noticed", LIMIT, || {
            Ok(database
                .condition("Ready")?
                .filter(|it| it.1 == "SecretOutdated"))
        })?;
        adopt()?;
        database.wait_ready(profile.members)?;

        kubectl.run(&["delete", "namespace", &kubectl.namespace, "--timeout=5m"])?;
        kubectl.make_namespace()?;
        println!("{}", adopt()?);
        database.create()?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(11, 12)?;
        database.verify(1, 12)?;

        recreate_without_status(&database)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// Fetches an object and keeps only what a namespace backup tool would restore: no status, and no
/// metadata except the name, labels and annotations.
fn portable(kubectl: &Kubectl, kind: &str, name: &str) -> Result<Value> {
    let mut object = kubectl.get(kind, name)?.context("not found")?;
    let old = object["metadata"].take();
    object["metadata"] =
        json!({"name": name, "labels": old["labels"], "annotations": old["annotations"]});
    object
        .as_object_mut()
        .context("no object")?
        .remove("status");
    Ok(object)
}

fn recreate_without_status(database: &Database) -> Result<()> {
    let kubectl = &database.kubectl;
    database.order("restart", &json!({"restart": {}}))?;
    kubectl.run(&[
        "wait",
        "databaseoperation/restart",
        "--for=condition=Complete",
        "--timeout=8m",
    ])?;
    let operation = wait_for("the final receipt", LIMIT, || {
        let object = portable(kubectl, "databaseoperation", "restart")?;
        Ok(object.to_string().contains("Complete").then_some(object))
    })?;
    let pods = |field: &str| {
        let path = format!("jsonpath={{.items[*].metadata.{field}}}");
        kubectl.run(&[
            "get",
            "pods",
            "-l",
            "backlot.dev/database=orders",
            "-o",
            &path,
        ])
    };
    let before = pods("uid")?;
    kubectl.run(&[
        "delete",
        "database/orders",
        "databaseoperation/restart",
        "--cascade=orphan",
    ])?;
    database.create()?;
    kubectl.run_with(&["create", "-f", "-"], &operation.to_string())?;
    database.wait_complete("restart")?;
    database.wait_ready(database.profile.members)?;
    ensure!(pods("uid")? == before, "the restart was repeated");
    let owners = pods("ownerReferences[0].name")?;
    ensure!(
        owners.split_whitespace().count() == before.split_whitespace().count(),
        "not all pods were adopted: {owners}"
    );
    Ok(())
}
