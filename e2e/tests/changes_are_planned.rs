//! The operator executes the plan that `backlot plan` shows, after approval and in the maintenance
//! window. Also runs the CLI commands against a real Database.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::faults::shell;
use backlot_e2e::load::Load;
use backlot_standard::changes::Resource;
use serde_json::{Value, json};

#[test]
fn a_plan_is_shown_approved_and_carried_out_in_its_window() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("plan-{}", profile.class))? else {
            return Ok(());
        };
        let spec = json!({"resources": {"limits": {"memory": profile.memory, "cpu": "600m"}}});
        let mut load = Load::new(&fixture, &profile, &spec)?;
        load.during("commands", |it| commands(it))?;
        load.during("more CPU and memory", |it| resize(it))?;
        load.during("a plan, approved, in its window", |it| plan(it))?;
        plan_of_a_removed_field(&load)?;
        fixture.clean_up()?;
    }
    Ok(())
}

fn commands(load: &Load) -> Result<()> {
    let (name, profile) = (&load.database.name, &load.database.profile);
    for (command, part) in [
        ("status", "% used"),
        ("top", "Mi of "),
        ("events", "joined"),
        ("logs", "[pod/"),
    ] {
        let output = load.order(command, &[])?;
        ensure!(
            output.contains(part),
            "unexpected output of {command}: {output}"
        );
    }
    if let Some([input, part]) = &profile.shell {
        let output = load.backlot("connect", &[name], &format!("{input}\n"))?;
        ensure!(output.contains(part), "unexpected shell output: {output}");
    }
    for task in &profile.capabilities.tasks {
        ensure!(
            load.order("maintain", &[&task.name])?
                .contains("completed on")
        );
    }
    let unknown = load.order("maintain", &["nothing"]);
    ensure!(unknown.is_err_and(|error| error.to_string().contains("unknown task nothing")));
    Ok(())
}

fn resize(load: &Load) -> Result<()> {
    let (database, before) = (&load.database, load.containers()?);
    let takes = |what| database.profile.capabilities.resize.contains(&what);
    let mib = load.memory(if takes(Resource::Memory) { 32 } else { 0 })?;
    database
        .edit(&json!({"resources": {"limits": {"cpu": "700m", "memory": format!("{mib}Mi")}}}))?;
    load.order("wait", &[])?;
    load.has_memory(mib)?;
    for member in database.members()? {
        let quota = shell(
            database,
            &member,
            "cat /sys/fs/cgroup/cpu.max 2>/dev/null || cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us",
        )?;
        ensure!(quota.starts_with("70000"), "{member} has {quota}");
    }
    // Before Kubernetes 1.33, the operator must fall back to replacing the pods.
    let resources = database.kubectl.run(&["get", "--raw=/api/v1"])?;
    let resizes_in_place = takes(Resource::Cpu) && resources.contains("pods/resize");
    ensure!(
        (load.containers()? == before) == resizes_in_place,
        "container restarts do not match `resize` in the manifest"
    );
    Ok(())
}

fn plan(load: &Load) -> Result<()> {
    let (database, before) = (&load.database, load.containers()?);
    let mut object = database.manifest(load.members);
    let invalid = &database.profile.refused;
    object["spec"]["config"] = json!({&invalid.key: invalid.value});
    let refused = load.backlot("apply", &["-f", "-"], &object.to_string());
    ensure!(refused.is_err_and(|error| error.to_string().contains("would be refused")));
    ensure!(
        database.get()?["spec"]["config"].is_null(),
        "the refused spec was applied"
    );

    object["spec"]["config"] = json!({});
    object["spec"]["placement"] = json!({"spread": "Zones"});
    object["spec"]["podMetadata"] = json!({"labels": {"team": "shop"}});
    object["spec"]["changes"] = json!({"approval": "Manual", "maintenanceWindow": {"schedule": "0 0 29 2 *", "duration": "1m"}});
    println!(
        "{}",
        load.backlot("plan", &["-f", "-"], &object.to_string())?
    );
    let plan: Value = serde_json::from_str(&load.backlot(
        "plan",
        &["-f", "-", "-o", "json"],
        &object.to_string(),
    )?)?;
    let held = load.backlot("apply", &["-f", "-", "--wait"], &object.to_string());
    ensure!(held.is_err_and(|error| error.to_string().contains("exit status: 4")));
    let hash = &plan[0]["approval"];
    ensure!(
        database.get()?["status"]["pendingPlan"]["hash"] == *hash,
        "the operator has another plan"
    );
    let approval = json!({"metadata": {"annotations": {"backlot.dev/approved": hash}}});
    database
        .kubectl
        .patch("database", &database.name, &approval)?;
    load.wait_for_reason(&["WaitingForMaintenanceWindow"])?;
    ensure!(load.containers()? == before, "a member did not wait");

    database.edit(&json!({"changes": {"maintenanceWindow": {"schedule": "* * * * *"}}}))?;
    load.order("wait", &[])?;
    let mut pods = load.list("pods")?;
    ensure!(
        pods.iter()
            .all(|pod| pod["metadata"]["labels"]["team"] == "shop")
    );
    pods.sort_by_key(|pod| pod["metadata"]["creationTimestamp"].to_string());
    let done: Vec<_> = pods.iter().map(|pod| &pod["metadata"]["name"]).collect();
    let steps = plan[0]["steps"].as_array().context("no steps")?;
    let planned: Vec<_> = steps.iter().map(|step| &step["member"]).collect();
    ensure!(done == planned, "{done:?} restarted, not {planned:?}");
    Ok(())
}

/// A server-side apply removes the fields that its manager has set before and now omits.
fn plan_of_a_removed_field(load: &Load) -> Result<()> {
    let database = &load.database;
    let manifest = |spec: Value| {
        let metadata = json!({"name": database.name});
        json!({"apiVersion": "backlot.dev/v1beta1", "kind": "Database", "metadata": metadata, "spec": spec}).to_string()
    };
    let mut spec = database.get()?["spec"].take();
    let manager = ["--field-manager", "gitops", "-f", "-"];
    let apply = [
        &["apply", "--server-side", "--force-conflicts"][..],
        &manager,
    ]
    .concat();
    let invalid = &database.profile.refused;
    spec["config"] = json!({&invalid.key: invalid.value});
    database.kubectl.run_with(&apply, &manifest(spec.clone()))?;
    // Kubernetes stores a map that a server-side apply empties as `null`.
    spec["config"] = json!({});
    let client_side = load.backlot("plan", &["-f", "-"], &manifest(spec.clone()));
    ensure!(client_side.is_err_and(|error| error.to_string().contains("--field-manager gitops")));
    load.backlot("plan", &manager, &manifest(spec.clone()))?;
    database.kubectl.run_with(&apply, &manifest(spec))?;
    database.wait_ready(load.members)
}
