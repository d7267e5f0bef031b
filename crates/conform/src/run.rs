//! Runs the conformance kit: inspects the image, starts the simulated cluster, runs the checks and
//! cleans up.
//!
//! Invariant: containers, networks and temporary directories are removed however the run ends,
//! including Ctrl-C, unless `--keep` is set.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use backlot_standard::log_event::LogEvent;
use backlot_testkit::api_server::ApiServer;

use crate::checks::{self, ALL, Check, InspectedImage};
use crate::claims::Claims;
use crate::directories::Directories;
use crate::engine::Engine;
use crate::interruption::is_interrupted;
use crate::kit::Kit;
use crate::logs::parse_warning;
use crate::machine::Machine;
use crate::report::{self, Outcome, Results, Verdict, line, print_line};
use crate::stage::Stage;
use crate::world::World;
use crate::{pair, processes};

/// Options for a conformance run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Reference of the container image under test.
    pub image: String,
    /// The container engine. Defaults to the first one that works.
    pub engine: Option<PathBuf>,
    /// The agent's static binary.
    pub agent: PathBuf,
    /// Highest level to test.
    pub level: u8,
    /// Names of the checks to run, or of levels, as `L5`; all when empty.
    pub only: Vec<String>,
    /// Members per linked Database, clamped to the range that the type allows.
    pub link_members: u32,
    /// An engine-specific test program. See `checks/extra.rs`.
    pub extra: Option<PathBuf>,
    /// An earlier image of the same engine, from which level 4 upgrades.
    pub upgrade_from: Option<String>,
    /// Whether to keep containers and directories after the conformance run.
    pub keep: bool,
    /// Folder for results and logs.
    pub results: PathBuf,
    /// Timeout for each wait within a check.
    pub timeout: Duration,
}

/// Runs the conformance checks. Failed checks are reported in the results, not as errors.
///
/// # Errors
///
/// Fails if the options are invalid, the image or container engine is unavailable, the test
/// environment cannot start, or the results cannot be written.
pub fn run(options: &Options) -> Result<Results> {
    let unknown = options
        .only
        .iter()
        .find(|name| !ALL.iter().any(|check| check.matches_name(name)));
    if let Some(unknown) = unknown {
        bail!(
            "--only {unknown}: unknown check. Available checks: {}",
            names().collect::<Vec<_>>().join(", ")
        );
    }
    if !options.agent.is_file() {
        bail!(
            "cannot find the agent binary at {}: pass the path of a statically linked backlot-agent with --agent",
            options.agent.display()
        );
    }
    if let Some(extra) = options.extra.as_ref().filter(|extra| !extra.is_file()) {
        bail!("--extra {}: there is no such program", extra.display());
    }
    let started = Instant::now();
    let engine = Engine::find(options.engine.as_deref())?;
    report::check_folder(&options.results)?;
    print_line(&format!(
        "testing image {} with {}",
        options.image,
        engine.name()
    ));
    let image = InspectedImage::of(&engine, &options.image)?;
    let mut results = Results {
        standard: backlot_standard::STANDARD.to_owned(),
        kit: env!("CARGO_PKG_VERSION").to_owned(),
        image: options.image.clone(),
        image_id: image.id.clone(),
        engine: String::new(),
        version: String::new(),
        tested_with: image.tested_with(),
        at: jiff::Timestamp::now()
            .strftime("%Y-%m-%dT%H:%M:%SZ")
            .to_string(),
        seconds: 0.0,
        memory_bytes: None,
        only: options.only.clone(),
        outcomes: vec![],
    };
    if let Some(mut claims) = run_static_checks(&image, options, &mut results)
        && options.level >= 1
    {
        claims.extra.clone_from(&options.extra);
        claims.upgrade_from.clone_from(&options.upgrade_from);
        run_live_checks(&engine, options, claims, &mut results)?;
    }
    results.seconds = started.elapsed().as_secs_f64();
    results.write(&options.results)?;
    Ok(results)
}

/// Names of the checks that need a running engine.
pub fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|check| check.name)
}

fn report_outcome(results: &mut Results, outcome: Outcome) {
    print_line(&line(&outcome));
    results.outcomes.push(outcome);
}

fn record_result(
    results: &mut Results,
    level: u8,
    check: &str,
    started: Instant,
    outcome: Result<()>,
) -> bool {
    let has_passed = outcome.is_ok();
    let verdict = if has_passed {
        Verdict::Passed
    } else if is_interrupted() {
        Verdict::NotTested
    } else {
        Verdict::Failed
    };
    let reason = outcome
        .err()
        .map(|error| format!("{error:#}"))
        .unwrap_or_default();
    let seconds = started.elapsed().as_secs_f64();
    report_outcome(
        results,
        Outcome {
            level,
            check: check.to_owned(),
            verdict,
            seconds,
            reason,
        },
    );
    has_passed
}

/// Runs the checks that need no running engine (conformance level 0). Returns the features that the
/// image declares, if the image is runnable.
fn run_static_checks(
    image: &InspectedImage,
    options: &Options,
    results: &mut Results,
) -> Option<Claims> {
    let started = Instant::now();
    let claims = match image.claims() {
        Ok(claims) => claims,
        Err(error) => {
            record_result(
                results,
                0,
                "manifest-keeps-the-standard",
                started,
                Err(error),
            );
            return None;
        }
    };
    results.engine.clone_from(&claims.manifest.engine);
    results.version.clone_from(&claims.manifest.version);
    let all: [(&str, Result<()>); 6] = [
        ("manifest-keeps-the-standard", Ok(())),
        ("image-is-for-this-machine", image.architecture()),
        ("labels-say-what-the-manifest-says", image.labels(&claims)),
        ("user-is-not-root", image.user()),
        ("verbs-are-there", image.verbs(&claims)),
        (
            "nothing-of-the-callers-inside",
            image.no_reserved_paths(&claims),
        ),
    ];
    let mut is_usable = true;
    for (check, outcome) in all {
        let has_passed = record_result(results, 0, check, started, outcome);
        is_usable &=
            has_passed || !matches!(check, "image-is-for-this-machine" | "verbs-are-there");
    }
    if !is_usable && options.level > 0 {
        print_line("  skipping conformance levels above 0, because the image cannot be run");
    }
    is_usable.then_some(claims)
}

/// Removes a conformance run's containers, network and directories when dropped.
struct CleanUp<'a> {
    engine: &'a Engine,
    run: String,
    directories: Directories,
}

impl CleanUp<'_> {
    fn clean(&self) -> Result<()> {
        self.engine.remove_all(&self.run)?;
        [&self.directories.memory, &self.directories.disk]
            .into_iter()
            .filter(|folder| folder.exists())
            .try_for_each(|folder| {
                std::fs::remove_dir_all(folder)
                    .with_context(|| format!("cannot remove {}", folder.display()))
            })
    }
}

impl Drop for CleanUp<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.clean() {
            eprintln!("cleanup of run {} is incomplete: {error:#}", self.run);
        }
    }
}

/// Runs the checks that need a running database (conformance levels 1 and above).
fn run_live_checks(
    engine: &Engine,
    options: &Options,
    claims: Claims,
    results: &mut Results,
) -> Result<()> {
    let run = format!("conform-{:06x}", rand::random::<u32>() & 0x00ff_ffff);
    let directories = Directories::of(&run, &options.results);
    if options.keep {
        print_line(&format!(
            "  keeping the containers and network of run {run}, and the directories {} and {}",
            directories.memory.display(),
            directories.disk.display()
        ));
        return run_in_cluster(engine, options, claims, results, &run, &directories);
    }
    let _clean_up = CleanUp {
        engine,
        run: run.clone(),
        directories: directories.clone(),
    };
    run_in_cluster(engine, options, claims, results, &run, &directories)
}

fn run_in_cluster(
    engine: &Engine,
    options: &Options,
    claims: Claims,
    results: &mut Results,
    run: &str,
    directories: &Directories,
) -> Result<()> {
    // Randomize UIDs, because the cluster UID separates this run's processes from a concurrent
    // run's.
    let server = ApiServer::in_world(rand::random());
    let mut machine = Machine::new(
        engine.clone(),
        run,
        &options.image,
        &options.agent,
        directories,
        &server,
    )?;
    machine.previous_image.clone_from(&options.upgrade_from);
    let world = World::start(server, machine, &options.results.join("operator.log"))?;
    let mut kit = Kit::new(
        engine.clone(),
        world,
        claims,
        &options.image,
        run,
        options.timeout,
    );
    kit.link_members = (options.link_members).clamp(
        checks::min_members(&kit.claims),
        checks::max_members(&kit.claims),
    );
    let started = Instant::now();
    if record_result(
        results,
        0,
        "operator-accepts-the-image",
        started,
        kit.create_class(),
    ) {
        for check in ALL.iter().filter(|check| check.level <= options.level) {
            if options.only.is_empty() || options.only.iter().any(|name| check.matches_name(name)) {
                run_check(&mut kit, check, results);
            }
        }
    }
    kit.world.machine(|machine| machine.save_logs());
    Arc::get_mut(&mut kit.world)
        .context("cannot stop the simulated Kubernetes cluster: a check is still using it")?
        .stop();
    Ok(())
}

fn run_check(kit: &mut Kit, check: &Check, results: &mut Results) {
    let started = Instant::now();
    let outcome = |verdict, reason: String| Outcome {
        level: check.level,
        check: check.name.to_owned(),
        verdict,
        seconds: started.elapsed().as_secs_f64(),
        reason,
    };
    if let Some(reason) = (check.not_claimed)(&kit.claims) {
        return report_outcome(results, outcome(Verdict::NotClaimed, reason.to_owned()));
    }
    // Record the check as untested. If it were omitted, its level could still be awarded.
    if is_interrupted() {
        let reason = "check not run: the test run was interrupted".to_owned();
        return report_outcome(results, outcome(Verdict::NotTested, reason));
    }
    if let Some(stage) = kit.broken_stage.filter(|stage| *stage <= check.stage) {
        let reason = format!("check not run: {} failed to start", stage.describe());
        return report_outcome(results, outcome(Verdict::NotTested, reason));
    }
    let is_new = !kit.has_database();
    if let Err(error) = set_up(kit, check.stage) {
        // If setup fails with a new Database, later attempts would only time out again.
        kit.broken_stage = kit.broken_stage.or(is_new.then_some(check.stage));
        clear(kit);
        return report_outcome(
            results,
            outcome(Verdict::NotTested, format!("test setup failed: {error:#}")),
        );
    }
    let started = Instant::now();
    record_result(
        results,
        check.level,
        check.name,
        started,
        (check.run)(kit).and_then(|()| check_verb_results(kit, check.level)),
    );
    // Skip link stages: the figure should describe a single, unlinked Database.
    if check.stage < Stage::Unlinked {
        record_memory_usage(kit, results);
    }
    // What a failed check left behind must not fail the next one.
    if results
        .outcomes
        .last()
        .is_some_and(|last| last.verdict == Verdict::Failed)
    {
        clear(kit);
    }
}

/// Checks the agent logs for verb results that violate the standard (SPEC §7.2).
fn check_verb_results(kit: &Kit, level: u8) -> Result<()> {
    for member in pair::NAMES
        .map(|it| kit.for_database(it).members())
        .concat()
    {
        let log = kit.log(&member)?;
        if let Some(warning) = log
            .lines()
            .filter(|line| line.contains("GarbageResult"))
            .find_map(parse_warning)
        {
            bail!("{member} logged: {warning}");
        }
        // Above level 1 the kit kills the agent's calls, so a verb may exit with any code.
        if level == 1
            && let Some(warning) = log
                .lines()
                .filter(|line| line.contains(&LogEvent::UndefinedExitCode.pattern()))
                .find_map(parse_warning)
        {
            bail!(
                "{member} logged: {warning} (the image standard does not define this exit code; see SPEC.md section 7.1)"
            );
        }
    }
    Ok(())
}

/// Removes the Databases, so that the next check begins with new ones.
fn clear(kit: &Kit) {
    kit.release();
    kit.world.cluster().faults.scheduling = false;
    drop(pair::clear(kit));
}

fn set_up(kit: &mut Kit, stage: Stage) -> Result<()> {
    let members = match stage {
        Stage::One => checks::min_members(&kit.claims),
        Stage::Three => checks::three(&kit.claims),
        Stage::Unlinked | Stage::Linked => {
            return pair::with(kit, |it| it.set_up(stage == Stage::Linked));
        }
    };
    let present = u32::try_from(kit.members().len())?;
    if kit.has_database() && present != members {
        kit.delete()?;
    }
    if !kit.has_database() {
        kit.create(members)?;
        kit.wait_ready(members)?;
        if kit.claims.has_workload {
            kit.write(100)?;
        }
        return Ok(());
    }
    kit.wait_ready(members)
}

/// Updates the peak combined memory usage of the members.
fn record_memory_usage(kit: &Kit, results: &mut Results) {
    let used = kit
        .members()
        .iter()
        .filter_map(|member| kit.first_process(member).ok())
        .map(processes::memory)
        .sum::<u64>();
    results.memory_bytes = results
        .memory_bytes
        .max(Some(used))
        .filter(|used| *used > 0);
}
