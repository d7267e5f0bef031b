//! An edit takes effect in every member's pod, cgroup and file system without data loss. An
//! unworkable edit takes down at most one member, and an edit that Kubernetes rejects takes down
//! none. Reverting the edit recovers the Database.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

/// Minimum file system size, in KiB, that proves an expansion from 512Mi to 768Mi. It allows for
/// file system overhead.
const LEAST_KIB: u64 = 600 << 10;

#[test]
fn memory_and_storage_reach_every_member_and_a_wrong_size_harms_one() -> Result<()> {
    let Some(fixture) = fixture("edits")? else {
        return Ok(());
    };
    for profile in profiles()? {
        let database = Database::create_with_records(
            &fixture,
            &format!("db-{}", profile.class),
            &profile,
            20,
        )?;
        let mib = profile.memory_mib()? + 64;
        database.edit(&json!({
            "resources": {"limits": {"memory": format!("{mib}Mi")}},
            "storage": {"size": "768Mi"},
        }))?;
        database.wait_ready(profile.members)?;
        for member in database.members()? {
            check_applied(&database, &member, mib)
                .with_context(|| format!("{member} of {}", profile.class))?;
        }
        database.verify(1, 20)?;
        impossible_edits(&database, mib).with_context(|| profile.class.clone())?;
        not_allowed(&database, mib).with_context(|| profile.class.clone())?;
        database.verify(1, 20)?;
        database.delete()?;
    }
    fixture.clean_up()
}

/// Checks the memory limit and the size of the first volume from inside the container.
fn check_applied(database: &Database, member: &str, mib: u64) -> Result<()> {
    let script = "cat /sys/fs/cgroup/memory.max 2>/dev/null \
                || cat /sys/fs/cgroup/memory/memory.limit_in_bytes; \
                df -k | sort -k2 -n | grep -F \"$(dirname \"$(ls -d /*/.backlot /*/*/.backlot \
                /*/*/*/.backlot 2>/dev/null | head -n 1)\")\" | awk '{print $2}' | head -n 1";
    let inside = ["exec", member, "-c", "engine", "--", "sh", "-c", script];
    let seen = database.kubectl.run(&inside)?;
    let numbers: Vec<u64> = seen
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
        .collect();
    let [limit, size] = numbers[..] else {
        anyhow::bail!("limit and size are not readable: {seen}")
    };
    ensure!(limit == mib << 20, "memory: {limit} bytes, not {mib}Mi");
    ensure!(size >= LEAST_KIB, "volume: {size} KiB");
    Ok(())
}

/// Checks that an edit that no pod could be scheduled with, such as too much memory or an unknown
/// scheduler, is reported and deletes no pod.
fn impossible_edits(database: &Database, mib: u64) -> Result<()> {
    let before = pods(database)?;
    let original = json!({"resources": {"limits": {"memory": format!("{mib}Mi")}}, "placement": {"schedulerName": null}});
    for (edit, expected) in [
        (
            json!({"resources": {"limits": {"memory": "900Gi"}}}),
            "too little memory",
        ),
        (
            json!({"placement": {"schedulerName": "typo"}}),
            "scheduled by typo",
        ),
    ] {
        database.edit(&edit)?;
        wait_for(expected, Duration::from_mins(3), || {
            let degraded = database.condition("Degraded")?;
            Ok(degraded.filter(|(_, reason, message)| {
                reason == "UpdateRefused" && message.contains(expected)
            }))
        })?;
        database.edit(&original)?;
        database.wait_ready(database.profile.members)?;
    }
    database.edit(&json!({"placement": {"nodeSelector": {"pool": "missing"}}}))?;
    database.wait_true("Stalled")?;
    database.edit(&json!({"placement": {"nodeSelector": null}}))?;
    database.wait_ready(database.profile.members)?;
    ensure!(pods(database)? == before, "a member was taken down");
    unschedulable(database)
}

/// Checks that a rolling update stops at the first member whose new pod is unexpectedly
/// unschedulable, and that reverting the edit recovers that member.
fn unschedulable(database: &Database) -> Result<()> {
    let limits = json!({
        "apiVersion": "v1",
        "kind": "LimitRange",
        "metadata": {"name": "huge"},
        "spec": {"limits": [{"type": "Container", "defaultRequest": {"ephemeral-storage": "900Ti"}}]},
    });
    database.kubectl.apply(&limits.to_string())?;
    database
        .edit(&json!({"placement": {"tolerations": [{"key": "pool", "operator": "Exists"}]}}))?;
    wait_for(
        "the member that waits is named",
        Duration::from_mins(3),
        || {
            let degraded = database.condition("Degraded")?;
            let is_reported = |(status, reason, _): &(String, String, String)| {
                status == "True" && ["PodNotStarting", "UpdateStopped"].contains(&reason.as_str())
            };
            Ok(degraded.filter(is_reported).map(|_| ()))
        },
    )?;
    let selector = format!("backlot.dev/database={}", database.name);
    let pods = database.kubectl.list("pods", &selector)?;
    let waiting = pods
        .iter()
        .filter(|pod| pod["status"]["phase"] == "Pending")
        .count();
    ensure!(waiting == 1, "{waiting} members wait for a node");
    database.wait_true("Stalled")?;
    database.kubectl.run(&["delete", "limitrange", "huge"])?;
    database.edit(&json!({"placement": {"tolerations": null}}))?;
    database.wait_ready(database.profile.members)
}

/// Exceeds the namespace's `LimitRange`. The update must be refused before any pod is deleted.
fn not_allowed(database: &Database, mib: u64) -> Result<()> {
    let most = format!("{}Mi", mib + 32);
    let limits = json!({
        "apiVersion": "v1",
        "kind": "LimitRange",
        "metadata": {"name": "most"},
        "spec": {"limits": [{"type": "Container", "max": {"memory": most}}]},
    });
    database.kubectl.apply(&limits.to_string())?;
    let before = pods(database)?;
    database.edit(&json!({"resources": {"limits": {"memory": format!("{}Mi", mib + 64)}}}))?;
    let minutes = Duration::from_mins(3);
    wait_for("the refusal in the status", minutes, || {
        let degraded = database.condition("Degraded")?;
        let refusal = degraded.filter(|(_, reason, _)| reason == "UpdateRefused");
        Ok(refusal.filter(|(_, _, message)| message.contains(&most)))
    })?;
    ensure!(pods(database)? == before, "a member was taken down");
    database.edit(&json!({"resources": {"limits": {"memory": format!("{mib}Mi")}}}))?;
    database.wait_ready(database.profile.members)?;
    ensure!(pods(database)? == before, "a member was taken down");
    database
        .kubectl
        .run(&["delete", "limitrange", "most"])
        .map(drop)
}

/// UIDs of the members' pods.
fn pods(database: &Database) -> Result<Vec<String>> {
    let selector = format!("backlot.dev/database={}", database.name);
    let pods = database.kubectl.list("pods", &selector)?;
    let uids = pods.iter().map(|pod| pod["metadata"]["uid"].to_string());
    Ok(uids.collect())
}
