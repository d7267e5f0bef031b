//! `cargo xtask test`: unit tests, lints and a short selection of jobs with real engines.
//!
//! Unlike the qualification, it skips nothing, retries nothing and records nothing.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use backlot_e2e::profile::{Profile, checkout};

use super::catalog::{self, Job};
use super::check;
use super::runner::{self, Limits};

/// The deliberately broken images with which this suite tests the conformance kit. `cargo xtask
/// qualify` tests all broken images.
const BROKEN_IMAGES: &str = "manifest-keeps-the-standard starts-fenced crash-loses-nothing \
                             no-secret-is-seen skips-a-record";

const LIMITS: Limits = Limits {
    workers: 2,
    timeout: Duration::from_mins(20),
    deadline: None,
};

/// Runs everything that continuous integration requires, and prints the duration of each stage.
///
/// # Errors
///
/// Fails if any stage fails.
pub fn run() -> Result<()> {
    timed("compile", crate::cargo::build_tests)?;
    timed("unit tests", || check::unit(&["--profile=ci".to_owned()]))?;
    timed("doc tests", || {
        backlot_dev_cluster::process::run_attached(
            crate::cargo::cargo().args(["test", "--doc", "--locked", "--quiet"]),
        )
    })?;
    // Jobs mostly wait for pods, so the lints get the idle processor time.
    let mut lint = crate::cargo::command("nice");
    lint.arg("-n19").arg(crate::cargo::xtask()?).arg("lint");
    let mut lint = lint.spawn()?;
    let outcome = timed("real engines", || run_jobs(&jobs()?));
    ensure!(
        lint.wait()?.success(),
        "a lint failed; `make lint` shows it"
    );
    outcome
}

fn timed(stage: &str, run: impl FnOnce() -> Result<()>) -> Result<()> {
    let started = Instant::now();
    run()?;
    println!("{stage}: passed in {} s", started.elapsed().as_secs());
    Ok(())
}

/// The jobs that the engines list in `images/ENGINE/test/quick`, and a test of the conformance kit.
fn jobs() -> Result<Vec<Job>> {
    let (all, mut jobs) = (catalog::all()?, vec![]);
    for profile in Profile::all()?.iter().filter(|it| it.is_quick()) {
        let file = format!("images/{}/test/quick", profile.class);
        for name in fs::read_to_string(checkout().join(&file))?.split_whitespace() {
            let name = format!("{name}/{}", profile.class);
            let job = all.iter().find(|job| job.name == name);
            ensure!(job.is_some(), "{file}: there is no job {name}");
            jobs.extend(job.cloned());
        }
    }
    let command = format!(r#""$XTASK" image conform-selftest {BROKEN_IMAGES}"#);
    jobs.push(Job::new("kit/some-broken-images", command, &[]));
    Ok(jobs)
}

fn run_jobs(jobs: &[Job]) -> Result<()> {
    let passed = AtomicUsize::new(0);
    runner::for_each(jobs, LIMITS, |worker, job| {
        if let Some(attempt) = worker.run(job)? {
            if !attempt.passed {
                // The log files of a CI run are often not kept.
                eprintln!("{}", String::from_utf8_lossy(&fs::read(attempt.log)?));
            }
            ensure!(attempt.passed, "{} failed", job.name);
            passed.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    })?;
    ensure!(passed.into_inner() == jobs.len(), "the run was interrupted");
    Ok(())
}
