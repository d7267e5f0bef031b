//! `cargo xtask bench idle`: what real databases with backups, TLS and an account cost while no
//! client uses them.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::Layout;
use backlot_e2e::cluster::Fixture;
use backlot_e2e::database::{Database, LIMIT, condition};
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::Profile;
use backlot_e2e::store;
use clap::{Args, value_parser};
use serde_json::{Value, json};

use super::member_cpu::{Consumer, Sample};
use super::operator_metrics::{OPERATOR, gained, requests};
use crate::install::{self, kubectl, local_cluster};

/// Arguments of `bench idle`.
#[derive(Args, Clone, Debug)]
#[group(id = "idle")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Duration of the measurement.
    #[arg(long, default_value_t = 120, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
}

/// Time after the first backups in which the last writes of the creation are made.
const SETTLING_TIME: Duration = Duration::from_secs(30);
const CONTAINER_IDS: &str = "jsonpath={.items[*].status.containerStatuses[*].containerID}";

/// Installs the operator on a running local cluster, and measures one idle Database of each type.
///
/// # Errors
///
/// Fails if a Database does not become ready or is not backed up.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let fixture = prepare(&cluster, "idle")?;
    let profiles = arguments.install.types.profiles()?;
    let databases = profiles.iter().map(|it| create(&fixture, &it.class, it));
    let databases = databases.collect::<Result<Vec<_>>>()?;
    wait_until_protected(&fixture.kubectl)?;
    measure(&cluster, &databases, arguments.seconds)?;
    clean_up(&fixture)
}

/// Creates an empty namespace with a BackupStore.
///
/// # Errors
///
/// Fails if the store does not become ready.
pub fn prepare(cluster: &Layout, namespace: &str) -> Result<Fixture> {
    let fixture = Fixture {
        kubectl: kubectl(cluster, namespace),
        cluster: cluster.name.clone(),
    };
    clean_up(&fixture)?;
    fixture.kubectl.make_namespace()?;
    store::create_with_size(&fixture.kubectl, "4Gi")?;
    Ok(fixture)
}

/// Deletes the namespace and its BackupStore.
///
/// # Errors
///
/// Fails if a deletion fails or times out.
pub fn clean_up(fixture: &Fixture) -> Result<()> {
    fixture.clean_up()?;
    store::remove(&fixture.kubectl)
}

/// Creates a Database with yearly backups and, if the type supports them, a log archive and a
/// DatabaseAccount. TLS is on by default.
///
/// # Errors
///
/// Fails if Kubernetes rejects an object.
pub fn create(fixture: &Fixture, name: &str, profile: &Profile) -> Result<Database> {
    let kubectl = &fixture.kubectl;
    let database = Database::new(kubectl, name, profile);
    let mut manifest = database.manifest(profile.members);
    manifest["spec"]["backup"] = json!({
        "storeName": kubectl.namespace,
        "schedule": "0 0 1 1 *",
        "logArchive": profile.backup.as_ref().is_some_and(|it| it.spool.is_some()),
    });
    kubectl.apply(&manifest.to_string())?;
    if let Some([grant, _]) = &profile.grants {
        let account = json!({
            "apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseAccount",
            "metadata": {"name": format!("{name}-writer")},
            "spec": {"databaseName": name, "grants": [grant]},
        });
        kubectl.apply(&account.to_string())?;
    }
    Ok(database)
}

/// Whether the object's condition `kind` has this status for its current generation.
pub fn has(object: &Value, kind: &str, status: &str) -> bool {
    condition(object, kind).is_some_and(|it| it.0 == status)
}

/// Waits until all Databases and accounts of the namespace are healthy and backed up.
///
/// # Errors
///
/// Fails on a timeout, with the status of one object that is not.
pub fn wait_until_protected(kubectl: &Kubectl) -> Result<()> {
    let healthy = [
        ("Ready", "True"),
        ("Progressing", "False"),
        ("Degraded", "False"),
    ];
    let expected = [
        ("databases", &healthy[..]),
        ("databases", &[("Protected", "True")]),
        ("databaseaccounts", &[("Ready", "True")]),
    ];
    wait_for("healthy and protected Databases", LIMIT, || {
        // Frequent lists would compete with the databases for CPU time.
        sleep(Duration::from_secs(5));
        for (kind, conditions) in expected {
            for object in kubectl.list(kind, "")? {
                let is_met = conditions.iter().all(|(kind, it)| has(&object, kind, it));
                let (name, status) = (&object["metadata"]["name"], &object["status"]);
                ensure!(is_met, "{name}: {}", status["conditions"]);
            }
        }
        Ok(Some(()))
    })
}

/// Prints the operator's API requests and the members' CPU time during `seconds`.
///
/// # Errors
///
/// Fails if the operator's metrics or the pods cannot be read.
pub fn measure(cluster: &Layout, databases: &[Database], seconds: u32) -> Result<()> {
    sleep(SETTLING_TIME);
    let mut pods = BTreeMap::<_, Vec<String>>::new();
    for database in databases {
        let selector = format!("backlot.dev/database={}", database.name);
        for pod in database.kubectl.list("pods", &selector)? {
            let uid = pod["metadata"]["uid"]
                .as_str()
                .context("a pod has no UID")?;
            pods.entry(&database.profile.class)
                .or_default()
                .push(uid.to_owned());
        }
    }
    let operator = kubectl(cluster, install::NAMESPACE);
    let containers = || operator.run(&["get", "pods", "-l", OPERATOR, "-o", CONTAINER_IDS]);
    let containers_before = containers()?;
    let (requests_before, before) = (requests(&operator)?, Sample::take()?);
    sleep(Duration::from_secs(seconds.into()));
    let (after, requests_after) = (Sample::take()?, requests(&operator)?);
    ensure!(
        containers()? == containers_before,
        "the operator restarted during the measurement, which reset its counters"
    );

    let count = |method| gained(&requests_after, &requests_before, method);
    let writes: u64 = ["POST", "PUT", "PATCH", "DELETE"].map(count).iter().sum();
    println!(
        "API requests of the operator in {seconds} s, with {} idle databases: {writes} writes, {} \
         reads\n\n\
         | % of a core per idle member | Agent and polls | Agent | Polls | Helpers | Engine |\n\
         |---|---|---|---|---|---|",
        databases.len(),
        count("GET"),
    );
    for (class, uids) in pods {
        let member_seconds = f64::from(seconds) * f64::from(u32::try_from(uids.len())?);
        let total = |sample: &Sample, consumer| -> f64 {
            let pods = uids.iter().map(|uid| sample.seconds_of(uid));
            pods.filter_map(|it| it.get(&consumer).copied()).sum()
        };
        let has_agent = |uid: &String| before.seconds_of(uid).contains_key(&Consumer::Agent);
        ensure!(
            uids.iter().all(has_agent),
            "a pod of class {class} has no agent process on this machine"
        );
        let [agent, polls, helpers, engine] = [
            Consumer::Agent,
            Consumer::Polls,
            Consumer::Helpers,
            Consumer::Engine,
        ]
        .map(|it| 100.0 * (total(&after, it) - total(&before, it)) / member_seconds);
        println!(
            "| {class} | {:.2} | {agent:.2} | {polls:.2} | {helpers:.2} | {engine:.2} |",
            agent + polls
        );
    }
    Ok(())
}
