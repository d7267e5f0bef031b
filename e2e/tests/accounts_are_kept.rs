//! A DatabaseAccount has exactly its granted privileges, survives a failover, rotates its password
//! under load and can be deleted.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::load::Load;
use backlot_e2e::probe::WriteProbe;
use backlot_e2e::refusal::Refusal;
use backlot_standard::accounts::{Access, Grant};
use backlot_standard::binding::SecretFormat;
use serde_json::{Value, json};

const ACCOUNT: &str = "backlot.dev/account";
const ACCOUNT_NAMESPACE: &str = "backlot.dev/account-namespace";

#[test]
fn an_account_has_its_rights_and_is_rotated_without_a_failed_write() -> Result<()> {
    for profile in profiles()? {
        let Some([write, read]) = &profile.grants else {
            continue;
        };
        let Some(fixture) = fixture(&format!("accounts-{}", profile.class))? else {
            return Ok(());
        };
        let load = Load::new(&fixture, &profile, &json!({}))?;
        load.database.wait_true("Encrypted")?;
        let writer = account(&fixture, &load.database, "writer", write)?;
        writer.write(1, 30)?;
        let reader = account(&fixture, &load.database, "reader", read)?;
        reader.verify(1, 30)?;
        let (probe, reader_probe) = (WriteProbe::new(&writer)?, WriteProbe::new(&reader)?);
        reader_probe.expect_refusal(Refusal::Authorization, "/bindings/db")?;

        rotate(&writer, &probe)?;
        check_cross_namespace_binding(&fixture, &load.database, write)?;

        probe.without_failed_writes("another operator", || {
            replace_operator(&fixture, &load.database, read)
        })?;
        load.order("restart", &[])?;
        writer.write(31, 40)?;
        reader.verify(1, 40)?;
        revoke(&fixture, &reader, read)?;

        fixture
            .kubectl
            .run(&["delete", "databaseaccount", "reader", "--timeout=60s"])?;
        writer.refresh_binding()?;
        probe.keep()?;
        wait_for("a write", LIMIT, || probe.once("/tmp/kept").map(Some))?;
        fixture
            .kubectl
            .run(&["delete", "databaseaccount", "writer", "--wait=false"])?;
        if write.access == Access::Own {
            wait_for_account(
                &writer,
                "writer",
                &format!("owner of {} {}", write.kind, write.name),
            )?;
        } else {
            fixture.kubectl.run(&[
                "wait",
                "--for=delete",
                "databaseaccount/writer",
                "--timeout=60s",
            ])?;
        }
        probe.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
        load.database.verify(1, 20)?;
        fixture.clean_up()?;
    }
    Ok(())
}

/// Checks that an account loses read access when its grant is replaced. The client uses a copy of
/// the binding Secret, because the new grant may change the database named in the original.
fn revoke(fixture: &Fixture, reader: &Database, read: &Grant) -> Result<()> {
    let binding = fixture
        .kubectl
        .get("secret", reader.binding())?
        .unwrap_or_default();
    let copy = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "revoked"}, "data": binding["data"]});
    fixture.kubectl.apply(&copy.to_string())?;
    let client = reader.with_binding("revoked");
    client.start_client(&fixture.image("client")?)?;
    client.verify(21, 40)?;
    let elsewhere = reader
        .profile
        .unrelated_grant
        .clone()
        .unwrap_or_else(|| Grant {
            name: "app".to_owned(),
            ..read.clone()
        });
    fixture.kubectl.patch(
        "databaseaccount",
        "reader",
        &json!({"spec": {"grants": [elsewhere]}}),
    )?;
    wait_for_account(reader, "reader", "can connect to the database")?;
    client.expect_refusal(
        Refusal::Authorization,
        client.client(&["verify", "21", "40"]),
    )
}

/// Creates a DatabaseAccount and a client pod with its binding.
fn account(fixture: &Fixture, database: &Database, name: &str, grant: &Grant) -> Result<Database> {
    let (spec, started) = (
        json!({"databaseName": database.name, "grants": [grant]}),
        Instant::now(),
    );
    let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount", "metadata": {"name": name}, "spec": spec});
    fixture.kubectl.apply(&object.to_string())?;
    wait_for_account(database, name, "can connect to the database")?;
    println!(
        "{:<14} {name} was ready after {:.1} s",
        database.name,
        started.elapsed().as_secs_f32()
    );
    let application = database.with_binding(&format!("{name}-account"));
    application.start_client(&fixture.image("client")?)?;
    Ok(application)
}

/// Waits until the current condition message of a DatabaseAccount contains `words`.
fn wait_for_account(database: &Database, name: &str, words: &str) -> Result<()> {
    let wait = database
        .kubectl
        .wait_for_message("databaseaccount", name, words, LIMIT / 10);
    wait.with_context(|| database.diagnostics())
}

/// Rotates an account's password. The old password must work during the overlap period and be
/// rejected afterwards.
fn rotate(writer: &Database, probe: &WriteProbe<'_>) -> Result<()> {
    probe.keep()?;
    probe.without_failed_writes("a new password", || {
        let rotation = json!({"spec": {"rotation": {"requestId": "1", "overlap": "20s"}}});
        writer
            .kubectl
            .patch("databaseaccount", "writer", &rotation)?;
        wait_for_account(writer, "writer", "has a new password")?;
        probe
            .once("/tmp/kept")
            .context("the old password does not overlap")?;
        writer.refresh_binding()?;
        wait_for_account(writer, "writer", "can connect to the database")
    })?;
    probe.expect_refusal(Refusal::Authentication, "/tmp/kept")?;
    Ok(())
}

/// Tests a client in another namespace with a user-supplied password, which is then changed.
fn check_cross_namespace_binding(
    fixture: &Fixture,
    database: &Database,
    grant: &Grant,
) -> Result<()> {
    let (home, other) = (
        &fixture.kubectl,
        Kubectl::new(format!("{}-app", fixture.kubectl.namespace)),
    );
    let secret = |kubectl: &Kubectl, name: &str, labels: Value, entries: Value| {
        let metadata = json!({"name": name, "labels": labels});
        kubectl.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries}).to_string())
    };
    let [first, second] = match database.profile.capabilities.password_format {
        SecretFormat::Alphanumeric => ["chosen.by-a_person-1", "chosen.by-a_person-2"],
        SecretFormat::Uuid => [
            "3f2b8c1e-7a4d-4e9b-9c55-0d6f1a2b3c41",
            "3f2b8c1e-7a4d-4e9b-9c55-0d6f1a2b3c42",
        ],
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
    wait_for_account(database, "visitor", "there is no Secret chosen")?;
    choose(first)?;
    wait_for_account(database, "visitor", "has not requested a copy")?;
    other.make_namespace()?;
    let asks = json!({ACCOUNT: "visitor", ACCOUNT_NAMESPACE: home.namespace});
    secret(&other, "visitor-account", asks, json!({}))?;
    wait_for_account(database, "visitor", "can connect to the database")?;

    let application =
        Database::new(&other, &database.name, &database.profile).with_binding("visitor-account");
    application.start_client_for(database, &fixture.image("client")?)?;
    let probe = WriteProbe::new(&application)?;
    probe.without_failed_writes("a password by hand", || {
        choose(second)?;
        wait_for_account(database, "visitor", "has a new password")?;
        application.refresh_binding()
    })?;
    let mounted = other.run(&[
        "exec",
        application.client_pod(),
        "--",
        "cat",
        "/bindings/db/password",
    ])?;
    ensure!(
        mounted == second,
        "the binding does not have the new password"
    );
    home.run(&["delete", "databaseaccount", "visitor", "--timeout=60s"])?;
    other
        .run(&["delete", "namespace", &other.namespace, "--wait=false"])
        .map(drop)
}

fn replace_operator(fixture: &Fixture, database: &Database, grant: &Grant) -> Result<()> {
    let operator = Kubectl::new("backlot-system");
    operator.run(&["rollout", "restart", "deployment/backlot-operator"])?;
    operator.run(&["rollout", "status", "deployment/backlot-operator"])?;
    // A new account becomes ready only after the new operator has reconciled all accounts.
    account(fixture, database, "later", grant).map(drop)
}
