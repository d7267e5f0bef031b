//! Runs end-to-end scenarios (`e2e/tests`) on a local cluster: start, install, test, remove.

use std::fs;

use anyhow::{Result, ensure};
use backlot_dev_cluster::process::run_attached;
use backlot_dev_cluster::{Layout, Options, cache, down, up};
use backlot_e2e::cluster::{CLUSTER, TYPES, XTASK};
use backlot_e2e::profile::{Profile, checkout};
use clap::Args;

use crate::install::{Types, install, local_cluster};

/// Arguments of `e2e`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Use this local cluster and leave it running. Default: a temporary cluster.
    #[arg(long)]
    cluster: Option<String>,
    #[command(flatten)]
    types: Types,
    /// Name of a file in e2e/tests, such as `bad_input`. Can be repeated.
    #[arg(long = "scenario", default_value = "smoke")]
    scenarios: Vec<String>,
}

/// How the release test suite (`cargo xtask qualify`) runs an end-to-end scenario.
pub enum Scope {
    /// The scenario runs once for each engine that has the tested capability.
    PerEngine(fn(&Profile) -> bool),
    /// The scenario tests the operator, so it runs with only one engine.
    Once,
    /// Like `Once`, but the scenario creates its own cluster and installs Backlot itself.
    OwnCluster,
}

/// The scope of a scenario. A scenario that skips some engines must be listed with the same
/// condition, or the support matrix would report a pass for them.
pub fn scope(scenario: &str) -> Scope {
    use Scope::{Once, OwnCluster, PerEngine};
    match scenario {
        "demo_without_root" | "install_guide" => OwnCluster,
        "bad_images"
        | "gitops_health"
        | "installed_rights"
        | "ipv6"
        | "network_policies"
        | "operator_unavailable"
        | "operator_upgrade"
        | "provisioning"
        | "sites_are_one_fleet"
        | "some_namespaces"
        | "tutorial" => Once,
        "accounts_are_kept" => PerEngine(|it| it.grants.is_some()),
        "applications" => PerEngine(|it| it.script("applications/Containerfile").is_some()),
        "backups_are_restored" | "company_policies" | "console" | "restores_switch_last" => {
            PerEngine(|it| it.backup.is_some())
        }
        "certificates_come_from_cert_manager" => PerEngine(|it| it.capabilities.takes_issuers),
        "clients_come_from_outside" => PerEngine(Profile::can_be_exposed),
        "clients_resume" => PerEngine(|it| it.script("clients.js").is_some()),
        "connections_are_encrypted" | "credentials_are_rotated" => {
            PerEngine(|it| it.script("once").is_some())
        }
        "configurations" => PerEngine(|it| it.script("configurations.json").is_some()),
        "corrupt_member" => PerEngine(|it| it.damage.is_some()),
        "cpu_saturation" => PerEngine(|it| it.script("saturate").is_some()),
        "imports" => PerEngine(backlot_e2e::import::has_source),
        "large_backups" => PerEngine(|it| it.script("bulk").is_some()),
        "leader_dies" => PerEngine(|it| it.capabilities.has_leader),
        "leader_is_cut_off" => PerEngine(|it| it.script("session").is_some()),
        "links_lose_no_write" => PerEngine(|it| it.family().is_some()),
        "log_archive" => PerEngine(|it| it.script("archive").is_some()),
        "major_upgrades" => PerEngine(|it| it.script("upgrade-blocker").is_some()),
        "node_pools" => PerEngine(|it| it.capabilities.dedicated_voters.is_some()),
        "objects_are_declared" => PerEngine(|it| !it.objects.is_empty()),
        "operations" => PerEngine(Profile::has_agent_elections),
        "own_certificate" => PerEngine(|it| it.capabilities.tls_restarts.is_some()),
        "pooling" => PerEngine(backlot_e2e::pooling::has_pooler),
        "stuck_engine" => PerEngine(|it| it.script("block").is_some()),
        "unreplicated_data" => PerEngine(|it| it.script("unreplicated").is_some()),
        "versions_are_upgraded" => PerEngine(|it| it.upgrade.is_some()),
        _ => PerEngine(|_| true),
    }
}

/// Names of all scenarios, sorted.
///
/// # Errors
///
/// Fails if `e2e/tests` cannot be read.
pub fn scenarios() -> Result<Vec<String>> {
    let mut names = vec![];
    for entry in fs::read_dir(checkout().join("e2e/tests"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "rs") || path.join("main.rs").is_file() {
            names.extend(path.file_stem().map(|name| name.display().to_string()));
        }
    }
    names.sort();
    Ok(names)
}

/// Runs the scenarios. A temporary cluster is removed even if they fail.
///
/// # Errors
///
/// Fails if the cluster setup or a scenario fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    // A worker removes the clusters with its name if it has to kill this process.
    let name = (arguments.cluster.clone())
        .or_else(|| std::env::var("WORKER_CLUSTER").ok())
        .unwrap_or_else(|| format!("e2e{}", std::process::id()));
    let outcome = test(arguments, &local_cluster(&name)?);
    if arguments.cluster.is_some() {
        return outcome;
    }
    outcome.and(remove_clusters(&name))
}

/// Removes the local cluster `name` and the clusters `name-*` that scenarios create beside it.
///
/// # Errors
///
/// Fails if a cluster cannot be removed.
pub fn remove_clusters(name: &str) -> Result<()> {
    let folder = cache()?.join("clusters");
    fs::create_dir_all(&folder)?;
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let found = entry.file_name().display().to_string();
        if entry.path().is_dir() && (found == name || found.starts_with(&format!("{name}-"))) {
            down(&Layout::new(&found)?)?;
        }
    }
    Ok(())
}

fn test(arguments: &Arguments, cluster: &Layout) -> Result<()> {
    let profiles = arguments.types.profiles()?;
    let names: Vec<_> = profiles.iter().map(|profile| &*profile.class).collect();
    crate::cargo::build_command_line()?;
    let mut cargo = crate::cargo::cargo();
    cargo.args(["test", "--locked", "--no-fail-fast"]);
    for scenario in &arguments.scenarios {
        cargo.args(["--test", scenario]);
    }
    cargo.args(["--", "--test-threads=1", "--nocapture"]);
    cargo.env(TYPES, names.join(","));
    cargo.env(CLUSTER, &cluster.name);
    cargo.env(XTASK, crate::cargo::xtask()?);
    let has_own_cluster = |name: &String| matches!(scope(name), Scope::OwnCluster);
    if let Some(name) = arguments
        .scenarios
        .iter()
        .find(|name| has_own_cluster(name))
    {
        ensure!(
            arguments.cluster.is_none() && arguments.scenarios.len() == 1,
            "scenario {name} creates and removes its own cluster; run it alone and without --cluster"
        );
    } else {
        up(cluster, Options::default())?;
        install(cluster, &arguments.types)?;
        cargo.envs(cluster.environment());
        cargo.env("BACKLOT_KUBECONFIG", cluster.kubeconfig());
    }
    run_attached(&mut cargo)
}
