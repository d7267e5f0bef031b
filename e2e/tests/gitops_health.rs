//! Flux (kstatus) and Argo CD compute the true health of live objects, including rejected writes.

use std::io::{Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::capture;
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::{Database, LIMIT};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::checkout;
use serde_json::{Value, json};
use tempfile::TempDir;

const CURRENT: &str = "Current Healthy";
const IN_PROGRESS: &str = "InProgress Progressing";
const FAILED: &str = "Failed Degraded";
const DENIAL: &str = "company policy forbids this";
const TIMEOUT: Duration = Duration::from_mins(4);

/// The compiled program `dev/health`.
struct Checker(TempDir);

impl Checker {
    fn build() -> Result<Self> {
        let directory = TempDir::new()?;
        let mut go = Command::new("go");
        go.current_dir(checkout().join("dev/health"));
        capture(go.args(["build", "-o"]).arg(directory.path()))?;
        Ok(Self(directory))
    }

    fn health(&self, object: &Value) -> Result<String> {
        let mut input = tempfile::tempfile()?;
        input.write_all(object.to_string().as_bytes())?;
        input.rewind()?;
        let output = Command::new(self.0.path().join("health"))
            .arg(checkout().join("deploy/argocd/argocd-cm.yaml"))
            .stdin(input)
            .output()?;
        ensure!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// Waits until an object has the expected health, and returns it.
    fn wait(&self, kubectl: &Kubectl, kind: &str, name: &str, expected: &str) -> Result<Value> {
        wait_for(&format!("{kind} {name} is {expected}"), TIMEOUT, || {
            let object = kubectl.get(kind, name)?.context("not found")?;
            let health = self.health(&object)?;
            ensure!(
                health == expected,
                "{health}: {}",
                object["status"]["conditions"]
            );
            Ok(Some(object))
        })
    }
}

/// An admission policy that rejects new objects of one resource in one namespace, until it is
/// dropped.
struct Policy<'a>(&'a Kubectl);

impl<'a> Policy<'a> {
    /// Returns once the policy rejects a copy of the existing object `name`.
    fn reject(kubectl: &'a Kubectl, resource: &str, name: &str) -> Result<Self> {
        let (version, metadata) = (
            "admissionregistration.k8s.io/v1",
            json!({"name": kubectl.namespace}),
        );
        let rule = json!({"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [resource]});
        let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": kubectl.namespace}});
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": version, "kind": "ValidatingAdmissionPolicy", "metadata": metadata, "spec": {
                "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
                "validations": [{"expression": "false", "message": DENIAL}]}},
            {"apiVersion": version, "kind": "ValidatingAdmissionPolicyBinding", "metadata": metadata,
                "spec": {"policyName": kubectl.namespace, "validationActions": ["Deny"]}},
        ]});
        kubectl.apply(&objects.to_string())?;
        let policy = Self(kubectl);
        let mut copy = kubectl.get(resource, name)?.context("not found")?;
        copy["metadata"] = json!({"name": "copy"});
        wait_for("the policy is enforced", TIMEOUT, || {
            let created =
                kubectl.run_with(&["create", "--dry-run=server", "-f-"], &copy.to_string());
            Ok(created
                .err()
                .filter(|error| error.to_string().contains(DENIAL)))
        })?;
        Ok(policy)
    }
}

impl Drop for Policy<'_> {
    fn drop(&mut self) {
        let kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy";
        if let Err(error) = self.0.run(&["delete", kinds, &self.0.namespace]) {
            eprintln!("{error:#}");
        }
    }
}

#[test]
fn gitops_tools_read_the_true_health() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("gitops-{}", profile.class))? else {
            return Ok(());
        };
        let (kubectl, checker) = (&fixture.kubectl, Checker::build()?);
        let database = Database::new(kubectl, "db", &profile);
        let manifest = database.manifest(profile.members).to_string();
        let created = kubectl.run_with(&["create", "-f-", "-ojson"], &manifest)?;
        ensure!(
            checker.health(&serde_json::from_str(&created)?)? == IN_PROGRESS,
            "{created}"
        );
        database.wait_ready(profile.members)?;
        checker.wait(kubectl, "database", "db", CURRENT)?;
        checker.wait(kubectl, "databaseclass", &profile.class, CURRENT)?;

        rejected_write(&checker, &database, "secrets", "db-binding")?;
        if database.leader()?.is_some() {
            rejected_write(&checker, &database, "endpointslices", "db")?;
        }
        failures(&checker, &database)?;
        rolling_change(&checker, &database)?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn rejected_write(
    checker: &Checker,
    database: &Database,
    resource: &str,
    name: &str,
) -> Result<()> {
    let kubectl = &database.kubectl;
    let policy = Policy::reject(kubectl, resource, name)?;
    kubectl.run(&["delete", resource, name])?;
    checker.wait(kubectl, "database", "db", FAILED)?;
    let message = database.wait_true("Stalled")?;
    println!("{message}");
    ensure!(message.contains(DENIAL) && !message.contains("Status {"));
    ensure!(
        database
            .condition("Ready")?
            .is_some_and(|it| it.0 == "False")
    );
    let events = kubectl.run(&["events", "--for=database/db", "--types=Warning"])?;
    ensure!(events.contains(&message), "{events}");
    drop(policy);
    checker.wait(kubectl, "database", "db", CURRENT)?;
    ensure!(
        kubectl.get(resource, name)?.is_some(),
        "{resource} {name} is still missing"
    );
    Ok(())
}

fn failures(checker: &Checker, database: &Database) -> Result<()> {
    let kubectl = &database.kubectl;
    let backup = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseBackup", "metadata": {"name": "bad"},
        "spec": {"databaseName": "db", "storeName": "missing"}});
    kubectl.apply(&backup.to_string())?;
    checker.wait(kubectl, "databasebackup", "bad", FAILED)?;
    database.order("bad", &json!({"switchover": {"to": "db-99"}}))?;
    checker.wait(kubectl, "databaseoperation", "bad", FAILED)?;
    let invalid = &database.profile.refused;
    database.edit(&json!({"config": {&invalid.key: invalid.value}}))?;
    checker.wait(kubectl, "database", "db", FAILED)?;
    database.edit(&json!({"config": null}))?;
    checker.wait(kubectl, "database", "db", CURRENT).map(drop)
}

/// Raises the memory limit, and checks that the Database is not reported as healthy until every
/// member has the new limit.
fn rolling_change(checker: &Checker, database: &Database) -> Result<()> {
    let kubectl = &database.kubectl;
    let mebibytes = database.profile.memory_mib()? + 33;
    let memory = format!("{mebibytes}Mi");
    database.edit(&json!({"resources": {"limits": {"memory": memory}}}))?;
    let health = wait_for("the end of the change", LIMIT, || {
        Ok(Some(checker.health(&database.get()?)?).filter(|it| it != IN_PROGRESS))
    })?;
    ensure!(health == CURRENT, "{health}: {}", database.diagnostics());
    for member in database.members()? {
        let pod = kubectl
            .get("pod", &member)?
            .context("healthy without a pod")?;
        let limit = &pod["spec"]["containers"][0]["resources"]["limits"]["memory"];
        let bytes = (mebibytes << 20).to_string();
        ensure!(
            *limit == memory || *limit == bytes,
            "healthy while {member} has {limit}"
        );
    }
    Ok(())
}
