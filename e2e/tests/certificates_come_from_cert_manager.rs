//! cert-manager's own controllers sign for a Database: from the start, at a renewal, and by another authority.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::{capture, passed_through};
use backlot_dev_cluster::{Layout, cache};
use backlot_e2e::cluster::{Scene, profiles, scene};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::knocker::Knocker;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::outside::{Daemon, within};
use backlot_e2e::profile::checkout;
use backlot_e2e::refusal::Refusal;
use serde_json::json;
use tempfile::TempDir;

#[test]
fn an_issuer_signs_renews_and_changes_its_authority_without_a_failed_write() -> Result<()> {
    for profile in profiles()?.iter().filter(|it| it.offers.takes_issuers) {
        let Some(scene) = scene(&format!("issuer-{}", profile.class))? else {
            return Ok(());
        };
        let _running = cert_manager(&scene)?;
        let database = Database::new(&scene.kubectl, &profile.class, profile);
        let mut object = database.manifest(profile.members);
        object["spec"]["tls"] = json!({"issuerRef": {"name": "house"}, "duration": "2m", "rotation": {"overlap": "20s"}});
        scene.kubectl.apply(&object.to_string())?;
        wait_for("it tells of the missing issuer", LIMIT, || {
            Ok(database
                .story()
                .contains("Issuer house has not signed")
                .then_some(()))
        })?;

        let first = authority(&scene)?;
        let issuer = json!({"apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": {"name": "house"}, "spec": {"ca": {"secretName": "house"}}});
        scene.kubectl.apply(&issuer.to_string())?;
        database.wait_ready(profile.members)?;
        database.start_client(&scene.image("client")?)?;
        database.write(1, 20)?;
        ensure!(trusted(&database)? == first, "clients trust another");

        let knocker = Knocker::new(&database)?;
        let end = || anyhow::Ok(database.get()?["status"]["tls"]["notAfter"].clone());
        knocker.unharmed("a renewal", || {
            let before = end()?;
            wait_for("another certificate", LIMIT, || {
                Ok((end()? != before).then_some(()))
            })
        })?;
        knocker.keep()?;
        knocker.unharmed("another authority", || {
            let second = authority(&scene)?;
            wait_for("only the new one is trusted", LIMIT, || {
                database.refresh_binding()?;
                Ok((trusted(&database)? == second).then_some(()))
            })
        })?;
        knocker.expect_refusal(Refusal::Certificate, "/tmp/kept")?;
        database.verify(1, 20)?;
        scene.clean_up()?;
    }
    Ok(())
}

fn cert_manager(scene: &Scene) -> Result<Daemon> {
    let go = |arguments: &[&str]| {
        let mut go = Command::new("go");
        go.current_dir(checkout().join("dev/cert-manager"))
            .env("CGO_ENABLED", "0")
            .args(arguments);
        go
    };
    let program = cache()?.join("tools/cert-manager");
    passed_through(go(&["build", "-o"]).arg(&program))?;
    let module = capture(&mut go(&[
        "list",
        "-m",
        "-f",
        "{{.Dir}}",
        "github.com/cert-manager/cert-manager",
    ]))?;
    let definitions = format!("{}/deploy/crds", module.trim());
    scene
        .kubectl
        .run(&["apply", "--server-side", "-f", &definitions])?;
    scene
        .kubectl
        .run(&["wait", "--for=condition=Established", "-f", &definitions])?;
    let cluster = Layout::new(&scene.cluster)?;
    let mut command = within(&cluster.network());
    Daemon::start(
        &cluster,
        "cert-manager",
        command.arg(program).arg(cluster.kubeconfig()),
    )
}

/// Puts a new authority into the issuer's Secret, and answers its certificate.
fn authority(scene: &Scene) -> Result<String> {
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
    scene.kubectl.apply(&secret.to_string())?;
    Ok(read("certificate")?)
}

fn trusted(database: &Database) -> Result<String> {
    let entry = r#"go-template={{index .data "ca.crt" | base64decode}}"#;
    database
        .kubectl
        .run(&["get", "secret", database.binding(), "-o", entry])
}
