//! Lifecycle operations and faults, shared by the soak and the failover benchmark.
//!
//! Each runs while a writer is active, and removes its fault before it returns.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::application::wait_for_write;
use backlot_e2e::cluster::{Fixture, xtask};
use backlot_e2e::database::{Database, condition, now_milliseconds};
use backlot_e2e::faults;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::profile::Profile;
use serde_json::{Value, json};

/// A database, and the member that a disruption is aimed at.
pub struct Target<'a> {
    /// The cluster.
    pub fixture: &'a Fixture,
    /// The database. Its client pod is not on `node`.
    pub database: &'a Database,
    /// Name of the member to disrupt.
    pub member: String,
    /// Text that the status must contain if the operator is expected to refuse a scale-in. `None`
    /// if a scale-in must succeed.
    pub scale_in_refusal: Option<&'a str>,
    node: String,
}

/// One operation or fault.
#[derive(Clone, Copy)]
pub struct Disruption {
    /// Name of the disruption on the command line.
    pub name: &'static str,
    /// Whether the disruption applies to a database type.
    pub applies: fn(&Profile) -> bool,
    /// Runs the operation or injects the fault.
    pub run: fn(&Target<'_>) -> Result<()>,
}

const fn always(name: &'static str, run: fn(&Target<'_>) -> Result<()>) -> Disruption {
    Disruption {
        name,
        applies: |_| true,
        run,
    }
}

impl Disruption {
    const fn only_if(self, applies: fn(&Profile) -> bool) -> Self {
        Self { applies, ..self }
    }
}

/// A shell script that suspends the agent's runtime process. The quotes in the pattern keep the
/// script from matching itself.
const STOP_RUNTIME: &str = "for of in /proc/[0-9]*; do
    case $(tr '\\0' ' ' <$of/cmdline) in *exe' runtime '*) kill -STOP ${of#/proc/} ;; esac
done 2>/dev/null";
const SPIN_FOR_A_MINUTE: &str = "for one in 1 2 3 4; do
    timeout 60 sh -c 'while :; do :; done' >/dev/null 2>&1 &
done";
const KILL_ENGINE: &str = "kill -KILL $engine";

/// The node of the member loses power.
pub const NODE_LOSS: Disruption =
    always("node-loss", |it| it.node_fault("kill-node", "restore-node"));

/// Disruptions that can change the leader.
pub const FAILOVERS: &[Disruption] = &[
    always("engine-kill", |it| it.signal(KILL_ENGINE)),
    always("engine-hang", |it| it.signal(faults::SUSPEND_ENGINE)),
    always("container-kill", |it| it.signal("kill -9 -1")),
    always("agent-hang", |it| it.signal(STOP_RUNTIME)).only_if(Profile::agents_elect),
    always("pod-delete", |it| it.delete_pod(&["--wait=false"])),
    always("pod-force-delete", |it| {
        it.delete_pod(&["--grace-period=0", "--force"])
    }),
    always("volume-full", fill_volume),
    always("volume-freeze", |it| {
        faults::with_frozen_volume(it.database, &it.member, || it.outlast())
    }),
    always("node-drain", |it| {
        faults::drain(&it.database.kubectl, &it.node)
    }),
    NODE_LOSS,
    always("node-partition", |it| it.node_fault("partition", "heal")),
    always("node-one-way-partition", |it| it.node_fault("mute", "heal")),
    always("node-loss-without-api", lose_node_without_api),
    // Some workloads deliberately have data that the engine does not replicate.
    always("switchover", |it| {
        it.operate(&json!({"switchover": {"acceptDataLoss": true}}))
    })
    .only_if(Profile::agents_elect),
    always("rolling-restart", |it| {
        it.operate(&json!({"restart": {"acceptDataLoss": true}}))
    }),
];

/// Every member's container is short of CPU for a minute. The leader must not change.
pub const BUSY: Disruption = always("busy", |it| {
    for member in it.database.members()? {
        faults::shell(it.database, &member, SPIN_FOR_A_MINUTE)?;
    }
    sleep(Duration::from_mins(1));
    let leader = it.database.leader()?;
    ensure!(
        leader.as_ref() == Some(&it.member),
        "the leader changed to {leader:?}"
    );
    Ok(())
});

/// Disruptions and lifecycle operations that are not in [`FAILOVERS`].
pub const OTHERS: &[Disruption] = &[
    always("all-engines-kill", kill_all_engines),
    always("follower-kill", |it| {
        faults::restart_by(it.database, &it.other_member()?, KILL_ENGINE)
    }),
    always("volume-loss", lose_volume).only_if(|it| !it.lost_needs_a_person),
    always("stop-start", stop_and_start),
    always("scale-out", |it| {
        it.scale_and_return(it.database.profile.members + 2)
    }),
    always("scale-in", scale_in),
    always("rebuild", |it| {
        it.operate(&json!({"rebuild": {"member": it.member}}))
    }),
    always("memory-resize", |it| {
        it.add_mebibytes("/resources/limits/memory")
    }),
    always("volume-resize", |it| it.add_mebibytes("/storage/size")),
    always("volume-move", |it| {
        it.database
            .edit(&json!({"storage": {"storageClassName": "network"}}))
    }),
    always("upgrade", |it| it.database.edit(&json!({"version": "new"}))),
    always("reconfigure", reconfigure).only_if(|it| it.restart.is_some()),
    always("credential-rotation", rotate_credentials),
];

impl<'a> Target<'a> {
    /// Selects the leader as the member to disrupt, or the first member if there is no leader.
    /// Moves the client pod off that member's node.
    ///
    /// # Errors
    ///
    /// Fails if the Database cannot be read or does not reach the expected state.
    pub fn leader(
        fixture: &'a Fixture,
        database: &'a Database,
        client_image: &str,
    ) -> Result<Self> {
        let first = database.members()?.into_iter().next();
        let member = database
            .leader()?
            .or(first)
            .context("the database has no members")?;
        let node = database.node_of(&member)?;
        if !database.has_client_away_from(&node) {
            database.start_client_away_from(client_image, &node)?;
        }
        Ok(Self {
            fixture,
            database,
            member,
            scale_in_refusal: None,
            node,
        })
    }

    /// Creates a DatabaseOperation and waits for it to complete.
    ///
    /// # Errors
    ///
    /// Fails if the Database cannot be read or does not reach the expected state.
    pub fn operate(&self, action: &Value) -> Result<()> {
        let name = format!("operation-{}", now_milliseconds()?);
        self.database.order(&name, action)?;
        self.database
            .kubectl
            .wait_complete("databaseoperation", &name, RECOVERY_TIMEOUT)
    }

    fn other_member(&self) -> Result<String> {
        let mut members = self.database.members()?.into_iter();
        members
            .find(|it| *it != self.member)
            .context("the database has one member")
    }

    fn signal(&self, script: &str) -> Result<()> {
        faults::restart_by(self.database, &self.member, script)
    }

    fn delete_pod(&self, options: &[&str]) -> Result<()> {
        let command = [&["delete", "pod", &self.member], options].concat();
        self.database.kubectl.run(&command).map(drop)
    }

    /// Waits until a new write is acknowledged while the injected fault is still active.
    fn outlast(&self) -> Result<()> {
        // A leader that has not noticed the fault keeps acknowledging for a moment.
        sleep(Duration::from_secs(5));
        wait_for_write(self.database)
    }

    fn node_fault(&self, inject: &str, undo: &str) -> Result<()> {
        let run = |command| {
            xtask(&[
                "cluster",
                "--name",
                &self.fixture.cluster,
                command,
                &self.node,
            ])
        };
        run(inject)?;
        let outcome = self.outlast();
        run(undo).and(outcome)
    }

    fn scale_and_return(&self, members: u32) -> Result<()> {
        for members in [members, self.database.profile.members] {
            self.database.edit(&json!({"members": members}))?;
            wait_until_settled(self.database)?;
            self.database.refresh_binding()?;
            wait_for_write(self.database)?;
        }
        Ok(())
    }

    fn add_mebibytes(&self, pointer: &str) -> Result<()> {
        let object = self.database.get()?;
        let size = object["spec"].pointer(pointer);
        let size = size.and_then(|it| it.as_str()?.strip_suffix("Mi"));
        let size: u32 = size
            .with_context(|| format!("/spec{pointer} is not in Mi"))?
            .parse()?;
        let value = json!(format!("{}Mi", size + 64));
        let keys = pointer.trim_start_matches('/').rsplit('/');
        self.database
            .edit(&keys.fold(value, |inner, key| json!({key: inner})))
    }
}

/// Time in which a database must recover, or finish an operation.
pub const RECOVERY_TIMEOUT: Duration = Duration::from_mins(6);

/// Waits until every member is ready and no change is pending. A workload may leave it Degraded.
///
/// # Errors
///
/// Fails if the Database cannot be read or does not reach the expected state.
pub fn wait_until_settled(database: &Database) -> Result<()> {
    watch(database, |object| {
        let (status, members) = (&object["status"], &object["spec"]["members"]);
        let is_true = |kind: &str| {
            let mut conditions = status["conditions"].as_array().into_iter().flatten();
            conditions.any(|it| it["type"] == kind && it["status"] == "True")
        };
        let is_settled = status["observedGeneration"] == object["metadata"]["generation"]
            && status["readyMembers"] == *members
            && status["desiredMembers"] == *members
            && is_true("Ready")
            && !is_true("Reconciling")
            && !is_true("Stalled");
        ensure!(is_settled, "not settled: {}", status["summary"]);
        Ok(())
    })
}

/// Waits until a condition has the expected status.
///
/// # Errors
///
/// Fails if the Database cannot be read or does not reach the expected state.
pub fn wait_for_condition(database: &Database, kind: &str, expected: &str) -> Result<()> {
    watch(database, |object| {
        let found = condition(object, kind);
        ensure!(
            found.as_ref().is_some_and(|it| it.0 == expected),
            "{kind} is {found:?}"
        );
        Ok(())
    })
}

fn watch(database: &Database, check: impl Fn(&Value) -> Result<()>) -> Result<()> {
    let object = format!("database/{}", database.name);
    database
        .kubectl
        .watch_until(&object, RECOVERY_TIMEOUT, check)
}

fn scale_in(target: &Target<'_>) -> Result<()> {
    let (database, profile) = (target.database, &target.database.profile);
    let Some(refusal) = target.scale_in_refusal else {
        return target.scale_and_return(profile.shrunk);
    };
    database.edit(&json!({"members": profile.shrunk}))?;
    watch(database, |object| {
        let summary = object["status"]["summary"].to_string();
        ensure!(summary.contains(refusal), "not refused: {summary}");
        Ok(())
    })?;
    wait_for_write(database)?;
    database.edit(&json!({"members": profile.members}))
}

fn fill_volume(target: &Target<'_>) -> Result<()> {
    let ballast = faults::fill(target.database, &target.member)?;
    let outcome = if target.database.profile.full_stops_writes {
        sleep(Duration::from_secs(15));
        Ok(())
    } else {
        target.outlast()
    };
    let remove = || faults::shell(target.database, &target.member, &format!("rm -f {ballast}"));
    wait_for("space freed", RECOVERY_TIMEOUT, || remove().map(Some)).and(outcome)
}

fn lose_node_without_api(target: &Target<'_>) -> Result<()> {
    let outcome = target.fixture.without_api_server(|| {
        target.fixture.kill_node(&target.node)?;
        sleep(Duration::from_secs(15));
        Ok(())
    });
    let outcome = outcome.and_then(|()| wait_for_write(target.database));
    target.fixture.restore_node(&target.node).and(outcome)
}

fn kill_all_engines(target: &Target<'_>) -> Result<()> {
    let kill = |member: &String| faults::restart_by(target.database, member, KILL_ENGINE);
    crate::parallel::map(&target.database.members()?, kill).map(drop)
}

fn lose_volume(target: &Target<'_>) -> Result<()> {
    target.database.lose_volume(&target.member)?;
    target.outlast()
}

fn stop_and_start(target: &Target<'_>) -> Result<()> {
    let database = target.database;
    database.edit(&json!({"stopped": true}))?;
    let members = format!("backlot.dev/database={}", database.name);
    wait_for("every pod deleted", RECOVERY_TIMEOUT, || {
        Ok(database
            .kubectl
            .list("pods", &members)?
            .is_empty()
            .then_some(()))
    })?;
    database.edit(&json!({"stopped": null}))
}

fn reconfigure(target: &Target<'_>) -> Result<()> {
    let (key, value) = target
        .database
        .profile
        .restart
        .as_ref()
        .context("no setting needs a restart")?;
    target.database.edit(&json!({"config": {key: value}}))
}

fn rotate_credentials(target: &Target<'_>) -> Result<()> {
    let database = target.database;
    let request = now_milliseconds()?.to_string();
    database.edit(&json!({"rotation": {"requestId": request, "overlap": "1h"}}))?;
    wait_for("new credentials", RECOVERY_TIMEOUT, || {
        let status = &database.get()?["status"]["rotation"];
        ensure!(
            matches!(status["phase"].as_str(), Some("Overlap" | "Complete")),
            "{status}"
        );
        Ok(Some(()))
    })?;
    database.refresh_binding()
}
