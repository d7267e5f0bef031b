//! Nobody is called: whatever happens to members and their nodes, the database is whole again by itself,
//! with every record that was confirmed. No type has a special case.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{Scene, profiles, scene};
use backlot_e2e::database::{Database, LIMIT, now_milliseconds};
use backlot_e2e::faults::{self, fill, restart_by, shell};
use backlot_e2e::kubectl::{Kubectl, wait_for};

#[test]
fn members_heal_by_themselves() -> Result<()> {
    for profile in profiles()? {
        let Some(scene) = scene(&format!("heal-{}", profile.class))? else {
            return Ok(());
        };
        let database = Database::in_use(&scene, "db", &profile, 50)?;
        let records = Records {
            database: &database,
            last: Cell::new(50),
        };
        for (what, misfortune) in MISFORTUNES {
            let start = Instant::now();
            let heal = || {
                misfortune(&scene, &database, &records)?;
                database.wait_ready(profile.members)?;
                records.verify()?;
                records.write_more()
            };
            heal().with_context(|| format!("{what}\n{}", database.story()))?;
            println!(
                "{:<12} {:>6.1} s  until all was well after {what}",
                profile.class,
                start.elapsed().as_secs_f64()
            );
        }
        scene.clean_up()?;
    }
    Ok(())
}

/// What was confirmed. No record is written twice: that would bring back one that was lost.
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

type Misfortune = fn(&Scene, &Database, &Records<'_>) -> Result<()>;

const MISFORTUNES: &[(&str, Misfortune)] = &[
    ("a member's engine hung", hang),
    ("a member's engine was killed", kill),
    ("a member's memory was full", fill_memory),
    ("a member's volume was full", fill_volume),
    ("a member's node was drained", drain),
    ("a member's node was cut off for a minute", cut_off),
    (
        "a node lost its power while the API server was away",
        lose_node_without_api,
    ),
    // From here on several members may lie on one node.
    ("a member's node was lost for good", lose_node),
    ("all nodes lost their power at once", lose_all_power),
    (
        "a member died while the operator was away",
        lose_pod_without_operator,
    ),
];

/// The engine and all its processes stop, as they do when storage does not answer.
fn hang(_: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    restart_by(database, &victim(database)?, "kill -STOP $engine")
}

fn kill(_: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    restart_by(database, &victim(database)?, "kill -KILL $engine")
}

/// The kernel kills the engine, or the whole container.
fn fill_memory(_: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    // The kernel chooses the largest process, so many small ones take the memory, each until the engine is gone.
    let act = "for one in $engine; do echo 1000 >/proc/$one/oom_score_adj && break; done
        for _ in $(seq 500); do
            kill -0 $one || break
            head -c 3M /dev/zero | tail -c 3M | while kill -0 $one; do sleep 1; done &
            sleep 0.05
        done >/dev/null 2>&1";
    restart_by(database, &victim(database)?, act)
}

/// Others go on, and the full one comes back when it has room.
fn fill_volume(_: &Scene, database: &Database, records: &Records<'_>) -> Result<()> {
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

/// A drain ends by itself, also that of the leader's node.
fn drain(scene: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&scene.image("client")?, &node)?;
    faults::drain(&database.kubectl, &node)
}

/// The others take writes meanwhile.
fn cut_off(scene: &Scene, database: &Database, records: &Records<'_>) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&scene.image("client")?, &node)?;
    scene.partition(&node)?;
    let outcome = records.write_more();
    std::thread::sleep(Duration::from_mins(1));
    scene.heal(&node)?;
    outcome
}

/// The machine burns down with its disk, and its Node object is deleted. Where others may lack what the member
/// had, that is said, and nothing is done until the node is back.
fn lose_node(scene: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    let victim = victim(database)?;
    let node = database.node_of(&victim)?;
    database.start_client_away_from(&scene.image("client")?, &node)?;
    scene.kill_node(&node)?;
    let lose = || {
        database.kubectl.run(&["delete", "node", &node])?;
        if database.profile.lost_needs_a_person {
            return wait_for("the loss to be said", LIMIT, || {
                let degraded = database.condition("Degraded")?;
                let said = degraded.filter(|(_, reason, _)| reason == "VolumeLost");
                Ok(said.map(drop))
            });
        }
        wait_for("another member in its place", LIMIT, || {
            Ok((!database.members()?.contains(&victim)).then_some(()))
        })?;
        database.wait_ready(database.profile.members)
    };
    let outcome = lose();
    scene.restore_node(&node)?;
    outcome
}

/// The leader, or the last member where none leads.
fn victim(database: &Database) -> Result<String> {
    let last = database.members()?.pop();
    database.leader()?.or(last).context("no members")
}

fn lose_all_power(scene: &Scene, database: &Database, _: &Records<'_>) -> Result<()> {
    let names = ["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"];
    let nodes = database.kubectl.run(&names)?;
    ensure!(!nodes.trim().is_empty(), "no nodes");
    for node in nodes.split_whitespace() {
        scene.kill_node(node)?;
    }
    for node in nodes.split_whitespace() {
        scene.restore_node(node)?;
    }
    // Until the operator is back, too, status is that of before.
    wait_for("answers after the power is back", LIMIT, || {
        database.client(&["verify", "1", "50"]).map(Some)
    })
    .map(drop)
}

/// Writes go on before the operator is back: applications find a new leader among the members.
fn lose_pod_without_operator(_: &Scene, database: &Database, records: &Records<'_>) -> Result<()> {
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

/// Writes go on although nobody can ask Kubernetes for anything.
fn lose_node_without_api(scene: &Scene, database: &Database, records: &Records<'_>) -> Result<()> {
    let node = database.node_of(&victim(database)?)?;
    database.start_client_away_from(&scene.image("client")?, &node)?;
    database.start_writing(records.last.get() + 1)?;
    let mut end = 0;
    scene.without_api_server(|| {
        scene.kill_node(&node)?;
        std::thread::sleep(Duration::from_mins(1));
        end = now_milliseconds()?;
        Ok(())
    })?;
    let written = wait_for("the API server", LIMIT, || {
        database.stop_writing().map(Some)
    });
    scene.restore_node(&node)?;
    let late = end - 10_000;
    let written = written?;
    if let Some((_, record)) = written.last() {
        records.last.set(*record);
    }
    let went_on = written
        .iter()
        .any(|(time, _)| (late..late + 10_000).contains(time));
    ensure!(went_on, "nobody took writes while the API server was away");
    Ok(())
}
