//! An Account can do what it was granted and no more, outlives a failover, gets a new password under load, and goes.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Scene, profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::knocker::Knocker;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::load::Load;
use backlot_e2e::refusal::Refusal;
use backlot_standard::accounts::{Access, Grant};
use serde_json::{Value, json};

const ACCOUNT: &str = "backlot.dev/account";
const ACCOUNT_NAMESPACE: &str = "backlot.dev/account-namespace";

#[test]
fn an_account_has_its_rights_and_is_rotated_without_a_failed_write() -> Result<()> {
    for profile in profiles()? {
        let Some([write, read]) = &profile.grants else {
            continue;
        };
        let Some(scene) = scene(&format!("accounts-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&scene, &profile, &json!({}))?;
        load.database.wait_true("Encrypted")?;
        let writer = account(&scene, &load.database, "writer", write)?;
        writer.write(1, 30)?;
        let reader = account(&scene, &load.database, "reader", read)?;
        reader.verify(1, 30)?;
        let (knocker, looker) = (Knocker::new(&writer)?, Knocker::new(&reader)?);
        looker.expect_refusal(Refusal::Authorization, "/bindings/db")?;

        rotate(&writer, &knocker)?;
        lend(&scene, &load.database, write)?;

        knocker.unharmed("another operator", || {
            replace_operator(&scene, &load.database, read)
        })?;
        load.order("restart", &[])?;
        writer.write(31, 40)?;
        reader.verify(1, 40)?;
        revoke(&scene, &reader, read)?;

        scene
            .kubectl
            .run(&["delete", "databaseaccount", "reader", "--timeout=60s"])?;
        writer.refresh_binding()?;
        knocker.keep()?;
        wait_for("a write", LIMIT, || knocker.once("/tmp/kept").map(Some))?;
        scene
            .kubectl
            .run(&["delete", "databaseaccount", "writer", "--wait=false"])?;
        if write.access == Access::Own {
            says(
                &writer,
                "writer",
                &format!("owner of {} {}", write.kind, write.name),
            )?;
        } else {
            scene.kubectl.run(&[
                "wait",
                "--for=delete",
                "databaseaccount/writer",
                "--timeout=60s",
            ])?;
        }
        knocker.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
        load.database.verify(1, 20)?;
        scene.clean_up()?;
    }
    Ok(())
}

/// The client uses a copy of the binding, because the new grant may point the original elsewhere.
fn revoke(scene: &Scene, reader: &Database, read: &Grant) -> Result<()> {
    let binding = scene
        .kubectl
        .get("secret", reader.binding())?
        .unwrap_or_default();
    let copy = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "revoked"}, "data": binding["data"]});
    scene.kubectl.apply(&copy.to_string())?;
    let client = reader.with_binding("revoked");
    client.start_client(&scene.image("client")?)?;
    client.verify(21, 40)?;
    let elsewhere = Grant {
        name: "app".to_owned(),
        ..read.clone()
    };
    scene.kubectl.patch(
        "databaseaccount",
        "reader",
        &json!({"spec": {"grants": [elsewhere]}}),
    )?;
    says(reader, "reader", "can connect")?;
    client.expect_refusal(
        Refusal::Authorization,
        client.client(&["verify", "21", "40"]),
    )
}

/// Makes an Account, and an application that has its binding.
fn account(scene: &Scene, database: &Database, name: &str, grant: &Grant) -> Result<Database> {
    let (spec, begun) = (
        json!({"databaseName": database.name, "grants": [grant]}),
        Instant::now(),
    );
    let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount", "metadata": {"name": name}, "spec": spec});
    scene.kubectl.apply(&object.to_string())?;
    says(database, name, "can connect")?;
    println!(
        "{:<14} {name} was ready after {:.1} s",
        database.name,
        begun.elapsed().as_secs_f32()
    );
    let application = database.with_binding(&format!("{name}-account"));
    application.start_client(&scene.image("client")?)?;
    Ok(application)
}

/// Waits for these words in an Account's condition, for its present spec.
fn says(database: &Database, name: &str, words: &str) -> Result<()> {
    let wait = database
        .kubectl
        .wait_says("databaseaccount", name, words, LIMIT / 10);
    wait.with_context(|| database.story())
}

/// The old password works for the overlap, and no longer.
fn rotate(writer: &Database, knocker: &Knocker<'_>) -> Result<()> {
    knocker.keep()?;
    knocker.unharmed("a new password", || {
        let rotation = json!({"spec": {"rotation": {"requestId": "1", "overlap": "20s"}}});
        writer
            .kubectl
            .patch("databaseaccount", "writer", &rotation)?;
        says(writer, "writer", "has a new password")?;
        knocker
            .once("/tmp/kept")
            .context("the old password does not overlap")?;
        writer.refresh_binding()?;
        says(writer, "writer", "can connect")
    })?;
    knocker.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
    Ok(())
}

/// An application in another namespace, with a password that a person has chosen and then changes.
fn lend(scene: &Scene, database: &Database, grant: &Grant) -> Result<()> {
    let (home, other) = (
        &scene.kubectl,
        Kubectl::new(format!("{}-app", scene.kubectl.namespace)),
    );
    let secret = |kubectl: &Kubectl, name: &str, labels: Value, entries: Value| {
        let metadata = json!({"name": name, "labels": labels});
        kubectl.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries}).to_string())
    };
    let choose = |password| {
        secret(
            home,
            "chosen",
            json!({ACCOUNT: "visitor"}),
            json!({"password": password}),
        )
    };
    let grant = Grant {
        access: Access::Write,
        ..grant.clone()
    };
    let spec = json!({"databaseName": database.name, "grants": [grant], "passwordSecretRef": {"name": "chosen"}, "bindingNamespaces": [other.namespace]});
    home.apply(&json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount", "metadata": {"name": "visitor"}, "spec": spec}).to_string())?;
    says(database, "visitor", "there is no Secret chosen")?;
    choose("chosen.by-a_person-1")?;
    says(database, "visitor", "has not asked for it")?;
    other.make_namespace()?;
    let asks = json!({ACCOUNT: "visitor", ACCOUNT_NAMESPACE: home.namespace});
    secret(&other, "visitor-account", asks, json!({}))?;
    says(database, "visitor", "can connect")?;

    let application =
        Database::new(&other, &database.name, &database.profile).with_binding("visitor-account");
    application.start_client_for(database, &scene.image("client")?)?;
    let knocker = Knocker::new(&application)?;
    knocker.unharmed("a password by hand", || {
        choose("chosen.by-a_person-2")?;
        says(database, "visitor", "has a new password")?;
        application.refresh_binding()
    })?;
    let mounted = other.run(&[
        "exec",
        application.client_pod(),
        "--",
        "cat",
        "/bindings/db/password",
    ])?;
    ensure!(mounted == "chosen.by-a_person-2", "it has another password");
    home.run(&["delete", "databaseaccount", "visitor", "--timeout=60s"])?;
    other
        .run(&["delete", "namespace", &other.namespace, "--wait=false"])
        .map(drop)
}

fn replace_operator(scene: &Scene, database: &Database, grant: &Grant) -> Result<()> {
    let operator = Kubectl::new("backlot-system");
    operator.run(&["rollout", "restart", "deployment/backlot-operator"])?;
    operator.run(&["rollout", "status", "deployment/backlot-operator"])?;
    // That it is ready shows that the new one has looked at all.
    account(scene, database, "later", grant).map(drop)
}
