//! Probes which engines are writable during a fault, and compares that with the Database status.
//!
//! Probes enter the containers from the host and bypass Kubernetes and the network. They therefore
//! also reach partitioned nodes and force-deleted pods.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_e2e::database::Database;
use serde_json::Value;

/// Interval between probes. Each probe runs a verb in every member and competes with them for CPU.
const PAUSE: Duration = Duration::from_millis(400);

/// The results of probing which members are writable leaders during one fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    /// Maximum number of simultaneously writable leaders.
    pub writable: usize,
    /// Total time during which the Database's status named a leader that probes did not find
    /// writable.
    pub stale_status: Duration,
    /// Number of probes.
    pub probes: usize,
    /// Number of probes without a response, for example from a starting, stopped or hung engine.
    pub unanswered: usize,
}

/// Probes the members while `work` runs.
///
/// # Errors
///
/// Fails if `work` fails, or the status or members could not be observed. Missing observations must
/// not count as the absence of a second leader.
pub fn during<T>(
    database: &Database,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, Observations)> {
    let uid = database.get()?["status"]["clusterUid"].take();
    let uid = uid.as_str().context("status has no clusterUid")?;
    let (name, leader) = (&database.name, "jsonpath={.status.leader}{'\\n'}");
    let watch = ["get", "database", name, "--watch", "-o", leader];
    let mut watch = database.kubectl.command(&watch);
    watch.arg("--request-timeout=0").stdout(Stdio::piped());
    let mut watch = watch.spawn()?;
    let lines = BufReader::new(watch.stdout.take().context("no output")?).lines();
    let (named, is_over) = (Mutex::new(None), AtomicBool::new(false));
    let named = || named.lock().unwrap_or_else(PoisonError::into_inner);
    let (done, seen) = scope(|scope| {
        scope.spawn(|| {
            for line in lines.map_while(Result::ok) {
                *named() = Some(line);
            }
        });
        let sampler = scope.spawn(|| {
            let (mut seen, mut last) = (Observations::default(), Instant::now());
            while !is_over.load(Ordering::Relaxed) {
                let writable = simultaneous_matches(containers(uid), |container| {
                    let leads = container.leads();
                    seen.probes += 1;
                    seen.unanswered += usize::from(leads.is_none());
                    leads == Some(true)
                });
                let members: Vec<_> = writable.iter().map(|one| &*one.member).collect();
                let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
                seen.add(&members, named().as_deref().unwrap_or_default(), passed);
                sleep(PAUSE);
            }
            seen
        });
        let done = work();
        is_over.store(true, Ordering::Relaxed);
        let has_ended = watch.try_wait().is_ok_and(|status| status.is_some());
        drop((watch.kill(), watch.wait()));
        let seen = sampler
            .join()
            .map_err(|_| anyhow!("the probe thread panicked"));
        (done, seen.map(|seen| (seen, has_ended)))
    });
    let (done, (seen, has_ended)) = (done?, seen?);
    ensure!(named().is_some() && !has_ended, "status was not watched");
    ensure!(seen.writable > 0, "no member was seen writable");
    Ok((done, seen))
}

impl Observations {
    /// Adds a sample that covers the duration `passed`. `named` is the leader in the status, or
    /// empty.
    fn add(&mut self, writable: &[&str], named: &str, passed: Duration) {
        self.writable = self.writable.max(writable.len());
        if !named.is_empty() && !writable.contains(&named) {
            self.stale_status += passed;
        }
    }
}

/// Returns the items that satisfy `holds` simultaneously. Probes are sequential and the leader may
/// change between them, so all matches but the last are probed again.
fn simultaneous_matches<T>(mut all: Vec<T>, mut holds: impl FnMut(&T) -> bool) -> Vec<T> {
    all.retain(&mut holds);
    let last = all.pop();
    all.retain(holds);
    all.extend(last);
    all
}

/// A member's running container, identified by the host PID of its init process.
struct Container {
    member: String,
    pid: String,
    environment: Vec<(String, String)>,
}

/// Finds the running containers of a database on this host.
fn containers(uid: &str) -> Vec<Container> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = processes.filter_map(|process| {
        let status = fs::read_to_string(process.path().join("status")).ok()?;
        let mut lines = status.lines();
        lines.find(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))?;
        let environment = fs::read_to_string(process.path().join("environ")).ok()?;
        let pairs = environment.split('\0').filter_map(|it| it.split_once('='));
        let of = |name| Some(pairs.clone().find(|pair| pair.0 == name)?.1);
        (of("BACKLOT_CLUSTER_UID")? == uid).then_some(Container {
            member: of("HOSTNAME")?.to_owned(),
            pid: process.file_name().into_string().ok()?,
            environment: pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect(),
        })
    });
    found.collect()
}

impl Container {
    /// Returns whether the engine is a writable leader, or `None` without a response within one
    /// second. The role matters because some followers accept and forward writes.
    fn leads(&self) -> Option<bool> {
        let owner = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let id = |of: &str| owner.split(of).nth(1)?.split_whitespace().next();
        let (user, group) = id("\nUid:").zip(id("\nGid:"))?;
        let mut call = Command::new("timeout");
        call.args(["1", "nsenter", "--all", "--target", &self.pid]);
        call.args(["--setuid", user, "--setgid", group]);
        call.args(["/backlot/agent/backlot-agent", "call", "role"]);
        let output = call.envs(self.environment.iter().cloned()).output().ok()?;
        let output: Value = serde_json::from_slice(&output.stdout).ok()?;
        let role = &output["result"]["output"];
        Some(role["writable"].as_bool()? && role["role"] == "leader")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_change_between_probes_counts_as_one_leader() {
        let with = |answers: &[bool]| {
            let mut answers = answers.iter();
            simultaneous_matches(vec!["a", "b", "c"], |_| *answers.next().unwrap())
        };
        assert_eq!(with(&[true, false, true, false]), ["c"]);
        assert_eq!(with(&[true, false, true, true]), ["a", "c"]);
        assert_eq!(with(&[false, true, false]), ["b"]);
    }

    #[test]
    fn status_is_stale_while_its_leader_is_not_writable() {
        let (mut seen, second) = (Observations::default(), Duration::from_secs(1));
        seen.add(&["a"], "a", second);
        seen.add(&[], "a", second);
        seen.add(&["b"], "a", second);
        seen.add(&[], "", second);
        assert_eq!((seen.writable, seen.stale_status), (1, 2 * second));
    }
}
