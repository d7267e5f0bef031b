//! A Database recovers from member and node faults without intervention and keeps every
//! acknowledged record. The same test runs for all types.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Fixture, fixture, profiles};
use backlot_e2e::database::{Database, LIMIT, now_milliseconds};
use backlot_e2e::faults::{self, SUSPEND_ENGINE, fill, restart_by, shell};
use backlot_e2e::kubectl::{Kubectl, wait_for};

#[test]
fn members_heal_by_themselves() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("heal-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::create_with_records(&fixture, "db", &profile, 50)?;
        let records = Records {
            database: &database,
            last: Cell::new(50),
        };
        for (what, fault) in FAULTS {
            let start = Instant::now();
            let heal = || {
                fault(&fixture, &database, &records)?;
                database.wait_ready(profile.members)?;
                records.verify()?;
                records.write_more()
            };
            heal().with_context(|| format!("{what}\n{}", database.diagnostics()))?;
            println!(
                "{:<12} {:>6.1} s  to recover after {what}",
                profile.class,
                start.elapsed().as_secs_f64()
            );
        }
        fixture.clean_up()?;
    }
    Ok(())
}

/// The acknowledged records. No record is written twice, because that would hide a lost one.
struct Records<'a> {
    database: &'a Database,
    last: Cell<u32>,
}

impl Records<'_> {
    fn write_more(&self) -> Result<()> {
        let last = self.last.replace(self.last.get() + 10);
        self.database.write(last + 1, last + 10)
    }

    fn verify(&self) -> Result<()> {
        self.database.verify(1, self.last.get())
    }
}

/// Time in which members notice that another one is unreachable.
const FAILURE_DETECTION: Duration = Duration::from_secs(30);

type Fault = fn(&Fixture, &Database, &Records<'_>) -> Result<()>;

const FAULTS: &[(&str, Fault)] = &[
    ("a member's engine hung", hang),
    ("a member's engine was killed", kill),
    ("a member's memory was full", fill_memory),
    ("a member's volume was full", fill_volume),
    ("a member's node was drained", drain),
    ("a member's node was cut off for a minute", cut_off),
    (
        "a member was cut off while all others changed their addresses",
        readdress_during_partition,
    ),
    (
        "a node lost its power while the API server was away",
        lose_node_without_api,
    ),
    // From here on, several members may share a node.
    ("a member's node was lost for good", lose_node),
    ("all nodes lost their power at once", lose_all_power),
    (
        "a member died while the operator was away",
        lose_pod_without_operator,
    ),
];

/// Suspends the engine to simulate unresponsive storage.
fn hang(_: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    restart_by(database, &victim(database)?, SUSPEND_ENGINE)
}

fn kill(_: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    restart_by(database, &victim(database)?, "kill -KILL $engine")
}

/// Exhausts a member's memory until the OOM killer ends the engine or the whole container, and
/// waits for the engine to restart.
fn fill_memory(_: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    // The kernel chooses the largest process, so many small ones take the memory, each until the
    // engine is gone.
    let action = "for one in $engine; do echo 1000 >/proc/$one/oom_score_adj && break; done
        for _ in $(seq 500); do
            kill -0 $one || break
            head -c 3M /dev/zero | tail -c 3M | while kill -0 $one; do sleep 1; done &
            sleep 0.05
        done >/dev/null 2>&1";
    restart_by(database, &victim(database)?, action)
}

/// Fills one member's volume, checks that the other members keep serving, and then frees the space.
fn fill_volume(_: &Fixture, database: &Database, records: &Records<'_>) -> Result<()> {
    let victim = victim(database)?;
    let ballast = fill(database, &victim)?;
    let go_on = || {
        for _ in 0..3 {
            if !database.profile.full_stops_writes {
                records.write_more()?;
            }
            std::thread::sleep(Duration::from_secs(15));
        }
        records.verify()
    };
    let outcome = go_on();
    shell(database, &victim, &format!("rm {ballast}"))?;
    outcome
}

/// Drains the node of the leader, or of the last member if there is no leader. The drain must
/// complete without intervention.
fn drain(fixture: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    faults::drain(&database.kubectl, &node)
}

/// Partitions one member's node from the network, and checks that the other members accept writes.
fn cut_off(fixture: &Fixture, database: &Database, records: &Records<'_>) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    fixture.partition(&node)?;
    let outcome = records.write_more();
    std::thread::sleep(Duration::from_mins(1));
    fixture.heal(&node)?;
    outcome
}

/// Partitions one member's node, and recreates the other members' pods meanwhile. The member then
/// knows only outdated addresses, and the others have not seen it since they started.
fn readdress_during_partition(
    fixture: &Fixture,
    database: &Database,
    _: &Records<'_>,
) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    let address = |pod: &str| {
        let get = ["get", "pod", pod, "-o", "jsonpath={.status.podIP}"];
        database.kubectl.run(&get)
    };
    let mut others = vec![];
    for member in database.members()? {
        if database.node_of(&member)? != node {
            others.push((address(&member)?, member));
        }
    }
    fixture.partition(&node)?;
    let readdress = || {
        std::thread::sleep(FAILURE_DETECTION);
        for (old, member) in &others {
            database.kubectl.run(&["delete", "pod", member])?;
            wait_for("a pod with a new address", LIMIT, || {
                let new = address(member)?;
                Ok((!new.is_empty() && new != *old).then_some(()))
            })?;
        }
        // A member that is still starting would find the isolated one through its normal discovery.
        // Some engines do not become ready until that member returns, so a timeout is not an error.
        let pods: Vec<_> = others.iter().map(|it| format!("pod/{}", it.1)).collect();
        let mut wait = vec!["wait", "--for=condition=Ready", "--timeout=150s"];
        wait.extend(pods.iter().map(String::as_str));
        if let Err(error) = database.kubectl.run(&wait)
            && !format!("{error:#}").contains("timed out waiting for the condition")
        {
            return Err(error);
        }
        std::thread::sleep(FAILURE_DETECTION);
        Ok(())
    };
    let outcome = readdress();
    fixture.heal(&node)?;
    outcome
}

/// Kills a node and deletes its Node object. If other members may lack its data, the operator must
/// report the loss and wait for the node.
fn lose_node(fixture: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    let victim = victim(database)?;
    let node = database.node_of(&victim)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    fixture.kill_node(&node)?;
    let lose = || {
        database.kubectl.run(&["delete", "node", &node])?;
        if database.profile.lost_needs_a_person {
            return wait_for("the reason VolumeLost", LIMIT, || {
                let degraded = database.condition("Degraded")?;
                let loss = degraded.filter(|(_, reason, _)| reason == "VolumeLost");
                Ok(loss.map(drop))
            });
        }
        wait_for("another member in its place", LIMIT, || {
            Ok((!database.members()?.contains(&victim)).then_some(()))
        })?;
        database.wait_ready(database.profile.members)
    };
    let outcome = lose();
    fixture.restore_node(&node)?;
    outcome
}

/// Returns the leader, or the last member if there is no leader.
fn victim(database: &Database) -> Result<String> {
    let last = database.members()?.pop();
    database.leader()?.or(last).context("no members")
}

fn lose_all_power(fixture: &Fixture, database: &Database, _: &Records<'_>) -> Result<()> {
    let names = ["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"];
    let nodes = database.kubectl.run(&names)?;
    ensure!(!nodes.trim().is_empty(), "no nodes");
    for node in nodes.split_whitespace() {
        fixture.kill_node(node)?;
    }
    for node in nodes.split_whitespace() {
        fixture.restore_node(node)?;
    }
    // The status is stale until the operator has also restarted.
    wait_for("answers after the power is back", LIMIT, || {
        database.client(&["verify", "1", "50"]).map(Some)
    })
    .map(drop)
}

/// Deletes a member's pod while the operator is stopped, and checks that writes continue.
fn lose_pod_without_operator(
    _: &Fixture,
    database: &Database,
    records: &Records<'_>,
) -> Result<()> {
    let leader = database.leader()?;
    let victim = victim(database)?;
    let operator = Kubectl::new("backlot-system");
    operator.run(&["scale", "deployment/backlot-operator", "--replicas=0"])?;
    let lose = || {
        wait_for("the operator gone", LIMIT, || {
            let pods = operator.list("pods", "app.kubernetes.io/name=backlot-operator")?;
            Ok(pods.is_empty().then_some(()))
        })?;
        let delete = ["delete", "pod", &victim, "--grace-period=0", "--force"];
        database.kubectl.run(&delete)?;
        records.write_more()
    };
    let outcome = lose();
    operator.run(&["scale", "deployment/backlot-operator", "--replicas=2"])?;
    outcome?;
    if leader.is_none() {
        return Ok(());
    }
    wait_for("another leader on record", LIMIT, || {
        let now = database.leader()?;
        Ok((now.is_some() && now != leader).then_some(()))
    })
}

/// Kills a member's node while the Kubernetes API server is paused, and checks that writes
/// continue.
fn lose_node_without_api(
    fixture: &Fixture,
    database: &Database,
    records: &Records<'_>,
) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&fixture.image("client")?, &node)?;
    database.start_writing(records.last.get() + 1)?;
    let mut end = 0;
    fixture.without_api_server(|| {
        fixture.kill_node(&node)?;
        std::thread::sleep(Duration::from_mins(1));
        end = now_milliseconds()?;
        Ok(())
    })?;
    let written = wait_for("the API server", LIMIT, || {
        database.stop_writing().map(Some)
    });
    fixture.restore_node(&node)?;
    let late = end - 10_000;
    let written = written?;
    if let Some((_, record)) = written.last() {
        records.last.set(*record);
    }
    let went_on = written
        .iter()
        .any(|(time, _)| (late..late + 10_000).contains(time));
    ensure!(
        went_on,
        "no write succeeded while the API server was unavailable"
    );
    Ok(())
}
