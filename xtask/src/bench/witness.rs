//! Who takes writes during a fault, by the engines' own word, and whether status says the same.
//!
//! Members are asked from this machine, past Kubernetes and the network: so also one whose node is cut off, and the
//! container of a pod that was deleted by force.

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

/// Between two looks. Each starts a verb in every member, on the cores that those share.
const PAUSE: Duration = Duration::from_millis(400);

/// What was seen during one fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Most leaders that were writable at one moment.
    pub writable: usize,
    /// For how long status named a leader that was not seen writable.
    pub untrue: Duration,
    /// How often a member was asked.
    pub asked: usize,
    /// How often it gave no answer, as an engine that starts, is down, or hangs.
    pub unanswered: usize,
}

/// Watches the members while `work` is done.
///
/// # Errors
/// Those of `work`; and when status or members could not be seen at all, which must not look like "no second leader".
pub fn during<T>(database: &Database, work: impl FnOnce() -> Result<T>) -> Result<(T, Seen)> {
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
        let looks = scope.spawn(|| {
            let (mut seen, mut last) = (Seen::default(), Instant::now());
            while !is_over.load(Ordering::Relaxed) {
                let writable = at_once(containers(uid), |container| {
                    let leads = container.leads();
                    seen.asked += 1;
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
        let seen = looks.join().map_err(|_| anyhow!("a look panicked"));
        (done, seen.map(|seen| (seen, has_ended)))
    });
    let (done, (seen, has_ended)) = (done?, seen?);
    ensure!(named().is_some() && !has_ended, "status was not watched");
    ensure!(seen.writable > 0, "no member was seen writable");
    Ok((done, seen))
}

impl Seen {
    /// One look, which stands for the time that has `passed` since the one before. `named` is empty without a leader.
    fn add(&mut self, writable: &[&str], named: &str, passed: Duration) {
        self.writable = self.writable.max(writable.len());
        if !named.is_empty() && !writable.contains(&named) {
            self.untrue += passed;
        }
    }
}

/// Those of which something holds at one moment. They are asked in turn, and a leader may change between two
/// answers: so all but the last are asked once more.
fn at_once<T>(mut all: Vec<T>, mut holds: impl FnMut(&T) -> bool) -> Vec<T> {
    all.retain(&mut holds);
    let last = all.pop();
    all.retain(holds);
    all.extend(last);
    all
}

/// A member's container, by its first process.
struct Container {
    member: String,
    pid: String,
    environment: Vec<(String, String)>,
}

/// All that run for a database on this machine.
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
    /// Whether its engine says that it leads and takes writes; `None` without an answer within a second. Followers of
    /// some engines take writes, too, and hand them on.
    fn leads(&self) -> Option<bool> {
        let owner = fs::read_to_string(format!("/proc/{}/status", self.pid)).ok()?;
        let id = |of: &str| owner.split(of).nth(1)?.split_whitespace().next();
        let (user, group) = id("\nUid:").zip(id("\nGid:"))?;
        let mut call = Command::new("timeout");
        call.args(["1", "nsenter", "--all", "--target", &self.pid]);
        call.args(["--setuid", user, "--setgid", group]);
        call.args(["/backlot/agent/backlot-agent", "call", "role"]);
        let said = call.envs(self.environment.iter().cloned()).output().ok()?;
        let said: Value = serde_json::from_slice(&said.stdout).ok()?;
        let role = &said["result"]["output"];
        Some(role["writable"].as_bool()? && role["role"] == "leader")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_leader_between_two_answers_is_not_two_leaders() {
        let with = |answers: &[bool]| {
            let mut answers = answers.iter();
            at_once(vec!["a", "b", "c"], |_| *answers.next().unwrap())
        };
        assert_eq!(with(&[true, false, true, false]), ["c"]);
        assert_eq!(with(&[true, false, true, true]), ["a", "c"]);
        assert_eq!(with(&[false, true, false]), ["b"]);
    }

    #[test]
    fn status_is_untrue_while_it_names_a_leader_that_takes_no_writes() {
        let (mut seen, second) = (Seen::default(), Duration::from_secs(1));
        seen.add(&["a"], "a", second);
        seen.add(&[], "a", second);
        seen.add(&["b"], "a", second);
        seen.add(&[], "", second);
        assert_eq!((seen.writable, seen.untrue), (1, 2 * second));
    }
}
