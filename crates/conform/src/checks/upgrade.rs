//! Checks a rolling or offline upgrade from another image of the same engine (SPEC.md §5.5).

use anyhow::{Result, bail, ensure};
use backlot_api::database::GroupStatus;
use backlot_api::labels::APPROVED;
use kube::ResourceExt as _;
use serde_json::json;

use super::three;
use crate::claims::Claims;
use crate::kit::{Kit, NAME, PREVIOUS_VERSION};
use crate::machine::PREVIOUS_IMAGE;

/// Returns the reason to skip the upgrade check, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    super::single(claims).or_else(|| {
        let reason = "pass an earlier image with --upgrade-from to test upgrades";
        claims.upgrade_from.is_none().then_some(reason)
    })
}

/// Creates a Database with the previous image and upgrades it, approving every step. The data must
/// survive the upgrade and a restart of all members, and a new member must be able to join.
///
/// # Errors
///
/// Fails if the upgrade is refused, records are lost or a step times out.
pub fn keeps_the_data(kit: &mut Kit) -> Result<()> {
    let members = three(&kit.claims);
    kit.delete()?;
    kit.create_with(&json!({
        "className": NAME, "version": PREVIOUS_VERSION, "members": members, "deletionPolicy": "Delete",
        "changes": {"upgradeWithoutBackup": true},
    }))?;
    kit.wait_ready(members)?;
    kit.write(100)?;

    let version = kit.claims.manifest.version.clone();
    kit.edit(|database| database.spec.version = Some(version.clone()))?;
    kit.wait("the upgrade is complete", kit.timeout, || {
        Ok(advance(kit)?.then_some(()))
    })?;
    kit.wait_ready(members)?;
    let specs = kit.pods().into_iter().filter_map(|pod| pod.spec);
    let mut images = specs.flat_map(|it| it.containers).filter_map(|it| it.image);
    ensure!(
        !images.any(|image| image.starts_with(PREVIOUS_IMAGE)),
        "the status reports a complete upgrade, but a member still runs the previous image"
    );
    kit.write_more()?;

    kit.delete_pods(&kit.members(), None)?;
    kit.wait_ready(members)?;
    let grown = members + 2;
    if grown <= super::max_members(&kit.claims) {
        kit.resize(grown)?;
    }
    kit.write_more()?;
    kit.delete()
}

/// Approves a pending plan, and returns whether the upgrade is complete.
fn advance(kit: &Kit) -> Result<bool> {
    let database = kit.database()?;
    let status = database.status.unwrap_or_default();
    if status.observed_generation != database.metadata.generation {
        return Ok(false);
    }
    ensure!(
        !status.spec_refused,
        "the operator refused the upgrade: {}",
        status.summary.unwrap_or_default()
    );
    let mut conversions = status.groups.iter().filter_map(GroupStatus::conversion);
    if let Some(why) = conversions.find_map(|it| it.failure.as_ref()) {
        bail!("the conversion of the data failed: {why}");
    }
    if let Some(plan) = &status.pending_plan {
        ensure!(
            plan.blockers.is_empty(),
            "blocked: {}",
            plan.blockers.join("; ")
        );
        kit.edit(|database| {
            let annotations = database.annotations_mut();
            annotations.insert(APPROVED.to_owned(), plan.hash.clone());
        })?;
    }
    let mut revisions = status.groups.iter().flat_map(|group| &group.revisions);
    Ok(revisions.all(|it| !it.image.starts_with(PREVIOUS_IMAGE))
        && status.groups.iter().all(|group| group.upgrade.is_none())
        && status.pending_plan.is_none())
}
