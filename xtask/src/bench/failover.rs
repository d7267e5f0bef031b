//! `cargo xtask bench failover`: how long nobody takes writes when a leader is lost, with real engines on
//! the local cluster. An application writes one record after the other, each over a connection of its own,
//! with 20 ms between two tries.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::database::{Database, now_milliseconds};
use backlot_e2e::faults;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::profile::Profile;
use clap::Args;
use serde_json::json;

use super::witness::{self, Seen};
use crate::install::{self, client_image, kubectl, local_cluster};

/// Arguments of `bench failover`.
#[derive(Args, Clone, Debug)]
#[group(id = "failover")]
pub struct Arguments {
    #[command(flatten)]
    install: install::Arguments,
    /// How often each fault is brought about.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Only faults whose name has this in it; may be given more than once.
    #[arg(long = "fault", default_value = "")]
    faults: Vec<String>,
}

const NAMESPACE: &str = "failover";
/// Time in which writes must go on.
const LIMIT: Duration = Duration::from_mins(2);
/// Records that are written between two faults, at least.
const BETWEEN: usize = 20;

/// What one fault cost.
pub struct Round {
    /// Longest time between two confirmed writes.
    pub gap: Duration,
    /// From the fault until the Database is Ready with all members; it is not looked at in the first five seconds.
    until_well: Duration,
    /// Whether another member leads afterwards; else the same one came back in time.
    has_moved: bool,
    seen: Seen,
    /// The last record that was confirmed.
    pub last_record: u32,
}

/// What happens to the leader.
enum Fault {
    /// A command in its container.
    Inside(&'static str),
    /// Its pod is deleted.
    Delete(&'static [&'static str]),
    /// A command of the local cluster about its node, and the one that undoes it.
    Node(&'static str, &'static str),
    /// Its node is drained.
    Drain,
    /// Its volume is full for a while, and its engine starts on it.
    Full,
    /// Its node loses its power while the API server answers nobody.
    Unwatched,
    /// Every member's container has more to compute than the machine can, for a minute. No reason to move the leader.
    Busy,
    /// Somebody wants another leader.
    Switchover,
    /// Every member gets a new pod, one after the other.
    RollingRestart,
}

/// The quotes within keep the script from finding itself.
const STOP_PILOT: &str = "for of in /proc/[0-9]*; do
    case $(tr '\\0' ' ' <$of/cmdline) in *exe' pilot '*) kill -STOP ${of#/proc/} ;; esac
done 2>/dev/null";

const COMPUTE: &str = "for one in 1 2 3 4; do
    timeout 60 sh -c 'while :; do :; done' >/dev/null 2>&1 &
done";

const FAULTS: &[(&str, Fault)] = &[
    ("engine killed", Fault::Inside("kill -KILL $engine")),
    (
        "every process but the first killed",
        Fault::Inside("kill -9 -1"),
    ),
    (
        "agent stopped, but for its keeper",
        Fault::Inside(STOP_PILOT),
    ),
    ("pod deleted", Fault::Delete(&["--wait=false"])),
    (
        "pod deleted by force",
        Fault::Delete(&["--grace-period=0", "--force"]),
    ),
    ("volume full, and engine restarted", Fault::Full),
    ("node drained", Fault::Drain),
    ("node killed", Fault::Node("kill-node", "restore-node")),
    ("node cut off", Fault::Node("partition", "heal")),
    ("node is heard by no other", Fault::Node("mute", "heal")),
    ("node killed, and the API server away", Fault::Unwatched),
    ("node and all others are busy for a minute", Fault::Busy),
    ("place is given to another one", Fault::Switchover),
    (
        "and all other pods are replaced in turn",
        Fault::RollingRestart,
    ),
];

/// Runs on a local cluster, which must be up; it installs the operator first.
pub fn run(arguments: &Arguments) -> Result<()> {
    let cluster = local_cluster(&arguments.install.cluster)?;
    install::install(&cluster, &arguments.install.types)?;
    let kubectl = kubectl(&cluster, NAMESPACE);
    // Records that a failed run has left would stand in for lost ones.
    kubectl.remove_namespace()?;
    kubectl.make_namespace()?;
    println!(
        "| Type | The leader's | Rounds | With another leader | Seconds without writes: least, p50, p99, most \
         | Most writable at once (questions without an answer) | Seconds in which status names a wrong leader: p50, most | Until all is well: p50, most |\n\
         |---|---|---|---|---|---|---|---|"
    );
    for profile in arguments.install.types.profiles()? {
        measure(arguments, &kubectl, &profile)?;
    }
    kubectl.remove_namespace()
}

fn measure(arguments: &Arguments, kubectl: &Kubectl, profile: &Profile) -> Result<()> {
    let database = Database::new(kubectl, &format!("db-{}", profile.class), profile);
    let mut manifest = database.manifest(profile.members);
    // An engine may keep a file of its log for every change of leader, until much has been written.
    manifest["spec"]["storage"]["size"] = json!("2Gi");
    kubectl.apply(&manifest.to_string())?;
    database.wait_ready(profile.members)?;
    if !database.has_failover()? {
        println!("{}: has no leader, or keeps it", profile.class);
        return database.delete();
    }
    let mut next = 1;
    for (name, fault) in FAULTS
        .iter()
        .filter(|(name, _)| arguments.faults.iter().any(|part| name.contains(part)))
    {
        let mut rounds = vec![];
        for _ in 0..arguments.rounds {
            let round = bring_about(&arguments.install.cluster, &database, fault, next)
                .with_context(|| format!("{name}\n{}", database.story()))?;
            next = round.last_record + 1;
            rounds.push(round);
        }
        println!("| {} | {name} | {} |", profile.class, row(&rounds));
        ensure!(
            // Engines that elect by themselves may keep an old leader for a while, whose writes get no majority.
            !database.has_elections()? || rounds.iter().all(|round| round.seen.writable == 1),
            "{name}: two members were writable at once"
        );
    }
    database.verify(1, next - 1)?;
    println!(
        "{}: {} records were confirmed, none is lost",
        profile.class,
        next - 1
    );
    database.delete()
}

/// The cells about the rounds of one fault.
fn row(rounds: &[Round]) -> String {
    let of = |time: fn(&Round) -> Duration, percents: &[usize]| {
        percentiles(rounds.iter().map(time).collect(), percents)
    };
    let writable = rounds.iter().map(|round| round.seen.writable).max();
    let moved = rounds.iter().filter(|round| round.has_moved).count();
    let asked: usize = rounds.iter().map(|round| round.seen.asked).sum();
    let unanswered: usize = rounds.iter().map(|round| round.seen.unanswered).sum();
    let cells = [
        rounds.len().to_string(),
        moved.to_string(),
        of(|round| round.gap, &[0, 50, 99, 100]),
        format!("{} ({unanswered} of {asked})", writable.unwrap_or(0)),
        of(|round| round.seen.untrue, &[50, 100]),
        of(|round| round.until_well, &[50, 100]),
    ];
    cells.join(" | ")
}

/// In seconds, by nearest rank: of fewer than a hundred, p99 is the most.
pub(super) fn percentiles(mut times: Vec<Duration>, percents: &[usize]) -> String {
    times.sort();
    let at = |percent: &usize| (times.len() * percent).div_ceil(100).saturating_sub(1);
    let seconds = |at: usize| format!("{:.1}", times[at].as_secs_f64());
    let all: Vec<_> = percents.iter().map(at).map(seconds).collect();
    all.join(", ")
}

/// Cuts the power of the leader's node on this local cluster while records are written, and starts it again.
pub fn lose_leaders_node(cluster: &str, database: &Database, first: u32) -> Result<Round> {
    let fault = Fault::Node("kill-node", "restore-node");
    bring_about(cluster, database, &fault, first)
}

/// One fault under writes; fails when a confirmed record is lost.
fn bring_about(cluster: &str, database: &Database, fault: &Fault, first: u32) -> Result<Round> {
    let leader = database.leader()?.context("nobody leads")?;
    let node = database.node_of(&leader)?;
    if !database.has_client_away_from(&node) {
        database.start_client_away_from(&client_image()?, &node)?;
    }
    database.start_writing(first)?;
    let written = |more: usize| {
        wait_for("more records", LIMIT, || {
            let written = database.written()?;
            Ok((written.len() >= more).then_some(written))
        })
    };
    written(BETWEEN)?;
    let start = now_milliseconds()?;
    let (until_well, seen) = witness::during(database, || {
        cause(cluster, database, fault, &leader, &node)?;
        // A leader that did not notice yet goes on for a moment.
        sleep(Duration::from_secs(5));
        written(database.written()?.len() + 1)?;
        match fault {
            Fault::Node(_, undo) => of_cluster(cluster, &[undo, &node])?,
            Fault::Unwatched => of_cluster(cluster, &["restore-node", &node])?,
            _ => {}
        }
        database.wait_ready(database.profile.members)?;
        Ok(Duration::from_millis(now_milliseconds()? - start))
    })?;
    // A gap that has not ended would not be counted.
    written(database.written()?.len() + 1)?;
    let written = database.stop_writing()?;
    let pairs = written.windows(2).filter(|pair| pair[1].0 > start);
    let longest = pairs.map(|pair| pair[1].0 - pair[0].0).max().unwrap_or(0);
    let last = written.last().map_or(first, |(_, record)| *record);
    database.verify(first, last)?;
    Ok(Round {
        gap: Duration::from_millis(longest),
        until_well,
        has_moved: database.leader()? != Some(leader),
        seen,
        last_record: last,
    })
}

fn of_cluster(name: &str, command: &[&str]) -> Result<()> {
    let mut call = Command::new(std::env::current_exe()?);
    call.args(["cluster", "--name", name]).args(command);
    let status = call.output()?.status;
    ensure!(status.success(), "cluster {command:?}: {status}");
    Ok(())
}

fn cause(
    cluster: &str,
    database: &Database,
    fault: &Fault,
    leader: &str,
    node: &str,
) -> Result<()> {
    match fault {
        Fault::Inside(script) => faults::restart_by(database, leader, script)?,
        Fault::Drain => faults::drain(&database.kubectl, node)?,
        Fault::Full => {
            let ballast = faults::fill(database, leader)?;
            // Longer than a leader that cannot serve keeps its place.
            sleep(Duration::from_secs(45));
            faults::shell(database, leader, &format!("rm {ballast}"))?;
        }
        Fault::Delete(how) => {
            let delete = [&["delete", "pod", leader], *how].concat();
            database.kubectl.run(&delete)?;
        }
        Fault::Node(command, _) => of_cluster(cluster, &[command, node])?,
        Fault::Unwatched => {
            of_cluster(cluster, &["pause-api"])?;
            let killed = of_cluster(cluster, &["kill-node", node]);
            sleep(Duration::from_secs(15));
            of_cluster(cluster, &["resume-api"])?;
            killed?;
        }
        Fault::Busy => {
            for member in database.members()? {
                faults::shell(database, &member, COMPUTE)?;
            }
            sleep(Duration::from_mins(1));
            let now = database.leader()?;
            ensure!(
                now.as_deref() == Some(leader),
                "{leader} no longer leads, but {now:?}"
            );
        }
        Fault::Switchover => {
            let name = format!("move-{}", now_milliseconds()?);
            database.order(&name, &json!({"switchover": {}}))?;
            database.wait_complete(&name)?;
        }
        Fault::RollingRestart => {
            // Little changes, and it must not become scarce: an engine and its agent that are held back take over late.
            let cpu = format!("{}m", 1000 + now_milliseconds()? % 100);
            database.edit(&json!({"resources": {"cpu": cpu}}))?;
        }
    }
    Ok(())
}
