//! `cargo xtask qualify`: runs the jobs that have no current passing result, and records each
//! result.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use backlot_e2e::profile::checkout;
use clap::Args;
use jiff::{SignedDuration, Timestamp, tz::TimeZone};

use super::catalog::{self, Job};
use super::matrix;
use super::record::{self, Entry, Outcome};
use super::runner::{self, Limits, Worker};

/// Arguments of `qualify`.
#[derive(Args, Clone, Debug)]
pub struct Arguments {
    /// Select jobs by parts of their names, such as ENGINE, `conformance` or `e2e/ENGINE`. Default:
    /// all.
    filters: Vec<String>,
    /// Run nothing. List the jobs that are stale, failed, flaky or not run.
    #[arg(long)]
    status: bool,
    /// Stop after this time, such as 90m or 2h. The next run continues with the remaining jobs.
    #[arg(long, value_parser = duration)]
    budget: Option<Duration>,
    /// Fail a job that takes longer than this.
    #[arg(long, value_parser = duration, default_value = "2h")]
    timeout: Duration,
    /// Number of jobs that run at the same time. Each needs about one core.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    workers: u16,
    /// Number of times that a failed job is repeated. A pass on retry is recorded as flaky.
    #[arg(long, default_value_t = 1)]
    retries: u8,
    /// Also run the jobs whose result is current.
    #[arg(long)]
    force: bool,
}

fn duration(text: &str) -> Result<Duration> {
    Ok(text.parse::<SignedDuration>()?.try_into()?)
}

/// Runs the selected jobs. Fails unless each of them has a current passing result afterwards.
pub fn run(arguments: &Arguments) -> Result<()> {
    let jobs = select(catalog::all()?, &arguments.filters)?;
    if !arguments.status {
        run_pending(&jobs, arguments).and(matrix::write())?;
    }
    print_status(&jobs)
}

/// The jobs that match a filter, in the order of the filters.
fn select(all: Vec<Job>, filters: &[String]) -> Result<Vec<Job>> {
    for filter in filters {
        ensure!(
            all.iter().any(|job| job.matches(filter)),
            "no job matches {filter:?}; docs/types.md and `cargo xtask qualify --status` list the jobs"
        );
    }
    let position = |job: &Job| filters.iter().position(|filter| job.matches(filter));
    let mut jobs = all;
    jobs.retain(|job| filters.is_empty() || position(job).is_some());
    jobs.sort_by_key(position);
    Ok(jobs)
}

fn is_qualified(entry: Option<&Entry>, inputs: &str) -> bool {
    entry.is_some_and(|entry| entry.inputs == inputs && entry.outcome != Outcome::Failed)
}

fn run_pending(jobs: &[Job], arguments: &Arguments) -> Result<()> {
    let limits = Limits {
        workers: arguments.workers,
        timeout: arguments.timeout,
        deadline: arguments.budget.map(|budget| Instant::now() + budget),
    };
    // A compile error must not be recorded as a failure of every job.
    crate::cargo::build_tests()?;
    let record = record::read(&checkout())?;
    runner::for_each(jobs, limits, |worker, job| {
        let entry = record.get(&job.name);
        if !arguments.force && is_qualified(entry, &job.hash()?) {
            return Ok(());
        }
        let passed = entry.filter(|entry| entry.outcome != Outcome::Failed);
        let expected = Duration::from_secs(passed.map_or(0, |entry| entry.seconds));
        if limits
            .deadline
            .is_some_and(|end| Instant::now() + expected > end)
        {
            println!("{} does not fit into the remaining budget", job.name);
            return Ok(());
        }
        run_and_record(worker, job, arguments.retries)
    })
}

fn run_and_record(worker: &Worker, job: &Job, retries: u8) -> Result<()> {
    for _ in 0..=retries {
        let inputs = job.hash()?;
        let Some(attempt) = worker.run(job)? else {
            break;
        };
        if job.hash()? != inputs {
            println!(
                "{} is not recorded: its inputs changed while it ran",
                job.name
            );
            break;
        }
        let entry = Entry {
            job: job.name.clone(),
            outcome: if attempt.passed {
                Outcome::Passed
            } else {
                Outcome::Failed
            },
            inputs,
            date: Timestamp::now().to_zoned(TimeZone::UTC).date(),
            seconds: attempt.seconds,
        };
        record::add(&checkout(), entry)?;
        if attempt.passed {
            break;
        }
    }
    Ok(())
}

fn print_status(jobs: &[Job]) -> Result<()> {
    let record = record::read(&checkout())?;
    let mut pending = 0;
    for job in jobs {
        let (entry, inputs) = (record.get(&job.name), job.hash()?);
        pending += usize::from(!is_qualified(entry, &inputs));
        match entry {
            None => println!("not run  {}", job.name),
            Some(entry) if entry.inputs != inputs => {
                println!(
                    "stale    {} ({} on {})",
                    job.name, entry.outcome, entry.date
                );
            }
            Some(entry) if entry.outcome == Outcome::Passed => {}
            Some(entry) => println!("{:<8} {}", entry.outcome, job.name),
        }
    }
    let total = jobs.len();
    ensure!(
        pending == 0,
        "{pending} of {total} jobs are stale, failed or not run; `make qualify` runs them"
    );
    println!("all {total} jobs have a current passing result");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pass_with_the_current_inputs_qualifies() {
        let entry = |outcome| Entry {
            job: String::new(),
            outcome,
            inputs: "a".to_owned(),
            date: jiff::civil::Date::ZERO,
            seconds: 0,
        };
        assert!(is_qualified(Some(&entry(Outcome::Passed)), "a"));
        assert!(is_qualified(Some(&entry(Outcome::Flaky)), "a"));
        assert!(!is_qualified(Some(&entry(Outcome::Passed)), "b"));
        assert!(!is_qualified(Some(&entry(Outcome::Failed)), "a"));
        assert!(!is_qualified(None, "a"));
    }

    #[test]
    fn a_misspelled_filter_is_an_error_and_not_an_empty_success() {
        let jobs = || {
            ["a/x", "b/x", "c/y"]
                .map(|name| Job::new(name, "", &[]))
                .to_vec()
        };
        let selected = select(jobs(), &["y".to_owned(), "a".to_owned()]).unwrap();
        assert!(selected.iter().map(|job| &job.name).eq(["c/y", "a/x"]));
        assert!(select(jobs(), &["a".to_owned(), "z".to_owned()]).is_err());
    }
}
