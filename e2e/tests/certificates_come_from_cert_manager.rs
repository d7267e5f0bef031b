//! The real cert-manager controllers issue a Database's certificates: initially, on renewal and
//! after a CA change.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::{capture, run_attached};
use backlot_dev_cluster::{Layout, cache};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::outside::{Daemon, within};
use backlot_e2e::probe::WriteProbe;
use backlot_e2e::profile::checkout;
use backlot_e2e::refusal::Refusal;
use serde_json::json;
use tempfile::TempDir;

#[test]
fn issuance_renewal_and_ca_rotation_fail_no_write() -> Result<()> {
    for profile in profiles()?
        .iter()
        .filter(|it| it.capabilities.takes_issuers)
    {
        let Some(fixture) = fixture(&format!("issuer-{}", profile.class))? else {
            return Ok(());
        };
        let _running = cert_manager(&fixture)?;
        let database = Database::new(&fixture.kubectl, &profile.class, profile);
        let mut object = database.manifest(profile.members);
        object["spec"]["tls"] = json!({"issuerRef": {"name": "house"}, "duration": "2m", "rotation": {"overlap": "20s"}});
        fixture.kubectl.apply(&object.to_string())?;
        wait_for("the report of the missing issuer", LIMIT, || {
            Ok(database
                .diagnostics()
                .contains("Issuer house has not signed")
                .then_some(()))
        })?;

        let first = replace_ca(&fixture)?;
        let issuer = json!({"apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": {"name": "house"}, "spec": {"ca": {"secretName": "house"}}});
        fixture.kubectl.apply(&issuer.to_string())?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(1, 20)?;
        ensure!(
            trusted(&database)? == first,
            "the binding has an unexpected CA"
        );

        let probe = WriteProbe::new(&database)?;
        let end = || anyhow::Ok(database.get()?["status"]["tls"]["notAfter"].clone());
        probe.without_failed_writes("a renewal", || {
            let before = end()?;
            wait_for("another certificate", LIMIT, || {
                Ok((end()? != before).then_some(()))
            })
        })?;
        probe.keep()?;
        probe.without_failed_writes("CA rotation", || {
            let second = replace_ca(&fixture)?;
            wait_for("a binding with only the new CA", LIMIT, || {
                database.refresh_binding()?;
                Ok((trusted(&database)? == second).then_some(()))
            })
        })?;
        probe.expect_refusal(Refusal::Certificate, "/tmp/kept")?;
        database.verify(1, 20)?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn cert_manager(fixture: &Fixture) -> Result<Daemon> {
    let go = |arguments: &[&str]| {
        let mut go = Command::new("go");
        go.current_dir(checkout().join("dev/cert-manager"))
            .env("CGO_ENABLED", "0")
            .args(arguments);
        go
    };
    let program = cache()?.join("tools/cert-manager");
    run_attached(go(&["build", "-o"]).arg(&program))?;
    let module = capture(&mut go(&[
        "list",
        "-m",
        "-f",
        "{{.Dir}}",
        "github.com/cert-manager/cert-manager",
    ]))?;
    let definitions = format!("{}/deploy/crds", module.trim());
    fixture
        .kubectl
        .run(&["apply", "--server-side", "-f", &definitions])?;
    fixture
        .kubectl
        .run(&["wait", "--for=condition=Established", "-f", &definitions])?;
    let cluster = Layout::new(&fixture.cluster)?;
    let mut command = within(&cluster.network());
    Daemon::start(
        &cluster,
        "cert-manager",
        command.arg(program).arg(cluster.kubeconfig()),
    )
}

/// Stores a new CA in the issuer's Secret and returns its certificate.
fn replace_ca(fixture: &Fixture) -> Result<String> {
    let folder = TempDir::new()?;
    let request = "req -x509 -newkey rsa:2048 -noenc -days 1 -keyout key -out certificate -subj";
    let name = format!(
        "/CN={}",
        folder.path().file_name().context("no name")?.display()
    );
    capture(
        Command::new("openssl")
            .current_dir(&folder)
            .args(request.split(' '))
            .arg(name),
    )?;
    let read = |file| fs::read_to_string(folder.path().join(file));
    let entries = json!({"tls.crt": read("certificate")?, "tls.key": read("key")?});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "house"}, "stringData": entries});
    fixture.kubectl.apply(&secret.to_string())?;
    Ok(read("certificate")?)
}

fn trusted(database: &Database) -> Result<String> {
    let entry = r#"go-template={{index .data "ca.crt" | base64decode}}"#;
    database
        .kubectl
        .run(&["get", "secret", database.binding(), "-o", entry])
}
