//! Upgrades between two real engine versions under write load, and rolls back before the image's
//! point of no return.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::LIMIT;
use backlot_e2e::kubectl::wait_for;
use backlot_e2e::load::Load;
use backlot_standard::changes::PointOfNoReturn;
use serde_json::json;

#[test]
fn upgrade_can_be_rolled_back_until_its_point_of_no_return() -> Result<()> {
    for profile in profiles()? {
        let Some([old, new]) = &profile.upgrade else {
            println!("{}: skipped, it has one version", profile.class);
            continue;
        };
        let Some(fixture) = fixture("versions")? else {
            return Ok(());
        };
        let class = fixture.class_with_two_versions(&profile)?;
        let mut load = Load::new(
            &fixture,
            &profile,
            &json!({"className": class, "version": "old"}),
        )?;
        let behind = load
            .database
            .condition("UpToDate")?
            .context("no UpToDate")?;
        ensure!(
            behind.1 == "Deprecated" && behind.2.contains("kubectl patch"),
            "{behind:?}"
        );
        let point = profile
            .capabilities
            .upgrade
            .from(&format!("{old}.0"))
            .map(|range| range.point_of_no_return);
        let [old, new] = &[
            engine_version(&load, &class, "old", old)?,
            engine_version(&load, &class, "new", new)?,
        ];
        ensure!(old != new, "both versions of the class are {old}");
        if point != Some(PointOfNoReturn::FirstMember) {
            load.during("upgrade started and rolled back", |it| {
                roll_back(it, point, [old, new])
            })?;
        }
        load.during(&format!("{old} → {new}"), |load| {
            load.database.edit(&json!({"version": "new"}))?;
            let approvals = load.approve_all()?;
            let is_final = point.is_some_and(|it| it != PointOfNoReturn::None);
            ensure!(approvals == usize::from(is_final), "{approvals} approvals");
            runs(load, new)?;
            load.database.wait_true("UpToDate").map(drop)
        })?;
        load.database.edit(&json!({"version": "old"}))?;
        if point == Some(PointOfNoReturn::None) {
            load.during("downgrade after the upgrade", |load| {
                load.order("wait", &[]).and_then(|_| runs(load, old))
            })?;
        } else {
            ensure!(
                load.order("wait", &[])
                    .is_err_and(|error| error.to_string().contains("Refused"))
            );
            runs(&load, new)?;
        }
        fixture.clean_up()?;
    }
    Ok(())
}

/// Returns the full engine version of the class's version `name`, which must start with `prefix`.
fn engine_version(load: &Load, class: &str, name: &str, prefix: &str) -> Result<String> {
    let version = wait_for(&format!("the inspection of version {name}"), LIMIT, || {
        let class = load
            .database
            .kubectl
            .get("databaseclass", class)?
            .unwrap_or_default();
        let mut versions = class["status"]["versions"].as_array().into_iter().flatten();
        let found = versions.find(|it| it["version"] == name);
        Ok(found
            .and_then(|it| it["engineVersion"].as_str())
            .map(str::to_owned))
    })?;
    ensure!(version.starts_with(prefix), "{name} is version {version}");
    Ok(version)
}

/// Returns the engine version of each ready member.
fn versions(load: &Load) -> Result<Vec<String>> {
    let pods = load.list("pods")?;
    let ready = pods
        .iter()
        .filter(|pod| pod["status"]["containerStatuses"][0]["ready"] == true);
    let versions =
        ready.filter_map(|pod| pod["metadata"]["labels"]["app.kubernetes.io/version"].as_str());
    Ok(versions.map(str::to_owned).collect())
}

fn runs(load: &Load, version: &str) -> Result<()> {
    wait_for(&format!("all on {version}"), LIMIT, || {
        Ok((versions(load)? == vec![version; load.members as usize]).then_some(()))
    })
}

fn roll_back(load: &Load, point: Option<PointOfNoReturn>, [old, new]: [&String; 2]) -> Result<()> {
    let database = &load.database;
    database.edit(&json!({"version": "new"}))?;
    if point == Some(PointOfNoReturn::LastMember) {
        load.wait_for_reason(&["WaitingForApproval"])?;
        let hash = database.get()?["status"]["pendingPlan"]["hash"].take();
        load.approve_without_waiting(hash.as_str().context("no plan is pending")?)?;
    }
    if point == Some(PointOfNoReturn::UpgradeStep) {
        load.wait_for_reason(&["WaitingForApproval"])?;
        runs(load, new)?;
    } else {
        wait_for("a member on the new version", LIMIT, || {
            Ok(versions(load)?.contains(new).then_some(()))
        })?;
    }
    database.edit(&json!({"version": "old"}))?;
    load.order("wait", &[])?;
    runs(load, old)
}
