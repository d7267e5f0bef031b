//! Measures a live import under load, against the engine's own dump and restore into an equal
//! Database.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::Fixture;
use backlot_e2e::import::ImportMode;
use backlot_e2e::import::{Source, has_baseline, import, wait_for_members};
use backlot_e2e::pooling::{Pooled, has_pooler};
use clap::Args;

use crate::install::{self, kubectl, local_cluster};

/// Arguments of `bench migrate`.
#[derive(Args, Clone, Debug)]
#[group(id = "migrate")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// Size of the source, in MiB. Requires ten times as much disk space.
    #[arg(long, default_value_t = 2048)]
    mebibytes: u32,
    /// Skip the switchovers behind a pooler, and the import in which the leader is killed in each phase.
    #[arg(long)]
    timing_only: bool,
}

/// Installs the operator on a running local cluster, then runs the import benchmark.
///
/// # Errors
///
/// Fails if a step fails or the imported data differs from the source's.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    // The command-line client uses the caller's kubeconfig.
    ensure!(
        std::env::var_os("KUBECONFIG").is_some_and(|it| it == cluster.kubeconfig()),
        "first run: eval \"$(cargo xtask cluster env --name {})\"",
        cluster.name
    );
    crate::cargo::build_command_line()?;
    install::install(&cluster, &arguments.install.types)?;
    let fixture = Fixture {
        kubectl: kubectl(&cluster, "migrate"),
        cluster: cluster.name,
    };
    for profile in arguments
        .install
        .types
        .profiles()?
        .into_iter()
        .filter(has_baseline)
    {
        fixture.clean_up()?;
        fixture.kubectl.make_namespace()?;
        let source = Source::start(&fixture, &profile, arguments.mebibytes)?;
        println!(
            "{}, {} MiB, {} members",
            profile.class, arguments.mebibytes, profile.members
        );
        measure(&source, profile.members)?;
        if has_pooler(&profile) && !arguments.timing_only {
            let pooled = Pooled::create(&fixture, &profile, "pooled", &serde_json::json!({}))?;
            pooled.switch_over_repeatedly()?;
            pooled.0.delete()?;
        }
        if !arguments.timing_only {
            source.run("start")?;
            let target = source.create_target("killed", profile.members, Some(ImportMode::Live))?;
            source
                .import_with_kills(&target)
                .with_context(|| target.diagnostics())?;
            source.verify(&target)?;
            println!("the data is equal after a kill in each phase");
        }
    }
    fixture.clean_up()
}

fn seconds(work: impl FnOnce() -> Result<String>) -> Result<f64> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed().as_secs_f64())
}

fn measure(source: &Source, members: u32) -> Result<()> {
    source.run("start")?;
    let plain = source.create_target("plain", members, None)?;
    plain.wait_ready(members)?;
    let baseline = seconds(|| source.run_at(&plain, "dump-and-restore"))?;
    plain.delete()?;
    println!("| Step | Seconds |\n|---|---|\n| Dump and restore | {baseline:.1} |");

    let target = source.create_target("imported", members, Some(ImportMode::Live))?;
    wait_for_members(&target)?;
    import(&target, "check")?;
    let copy = seconds(|| import(&target, "start"))?;
    println!("| Initial copy | {copy:.1} ({:.2}×) |", copy / baseline);
    let comparison = seconds(|| import(&target, "cutover"))?;
    println!("| Comparison under writes | {comparison:.1} |");
    let gap = source.switch_to(&target)?.as_secs_f64();
    println!("| Write gap | {gap:.1} |");
    source.verify(&target)?;
    target.delete()
}
