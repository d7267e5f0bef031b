//! Checks the rotation of the secrets that the image's manifest declares (SPEC §5.11).

use anyhow::Result;
use backlot_api::database::RotationPhase::{self, Complete, Overlap, Passwords};
use backlot_standard::refusal::Refusal;
use backlot_standard::rotation::Method;

use super::member::REFUSAL_TIMEOUT;
use super::{no_workload, single, three};
use crate::claims::Claims;
use crate::kit::Kit;

/// Returns the reason to skip the rotation check, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    let mut secrets = claims.manifest.secrets.iter();
    let has_none = secrets.all(|it| it.rotation.is_none());
    no_workload(claims)
        .or_else(|| single(claims))
        .or(has_none.then_some(
            "the image's manifest declares no secret that can be rotated (`secrets[].rotation`)",
        ))
}

/// Rotates all secrets while a member is killed. Replication must continue, also after a full
/// restart, and the old password must expire at the end of the rotation.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn rotate(kit: &mut Kit) -> Result<()> {
    let (members, manifest) = (three(&kit.claims), kit.claims.manifest.clone());
    let mut secrets = manifest.secrets.iter();
    let bound = secrets.find(|it| Some(&it.name) == manifest.binding.password_secret.as_ref());
    let (method, old) = (bound.and_then(|it| it.rotation), kit.password()?);
    let before = kit.secret_values().into_iter();
    kit.passwords.extend(before.map(|it| it.1));
    let overlaps = method == Some(Method::Overlap);
    let overlap = |kit: &Kit, time: &str| {
        kit.edit(|it| {
            it.spec.rotation.request_id = Some("kit".to_owned());
            it.spec.rotation.overlap = Some(time.to_owned());
        })
    };
    let log_in = |kit: &Kit| {
        let hosts = kit.hosts(&kit.bound_members());
        kit.workload("verify", 1, &hosts, &old, REFUSAL_TIMEOUT)
    };
    overlap(kit, if overlaps { "1h" } else { "0s" })?;
    wait_for_phase(kit, &[Passwords, Overlap, Complete])?;
    kit.kill(&kit.last()?)?;
    if overlaps {
        wait_for_phase(kit, &[Overlap])?;
        kit.wait_ready(members)?;
        kit.write_more()?;
        log_in(kit).map_err(|it| {
            it.context(
                "the old password was rejected during the rotation, while both passwords must be \
             valid",
            )
        })?;
        overlap(kit, "0s")?;
    }
    wait_for_phase(kit, &[Complete])?;
    kit.wait_ready(members)?;
    if method.is_some() {
        kit.expect_refusal(
            Refusal::Authentication,
            "a login with the old password after the rotation",
            log_in(kit),
        )?;
    }
    kit.write_more()?;
    let pods = kit.pods();
    kit.delete_pods(&kit.members(), None)?;
    kit.wait("all pods are replaced", kit.timeout, || {
        let is_new = |uid: &Option<String>| pods.iter().all(|it| it.metadata.uid != *uid);
        let now = kit.pods();
        let are_new = now.len() == pods.len() && now.iter().all(|it| is_new(&it.metadata.uid));
        Ok(are_new.then_some(()))
    })?;
    kit.wait_ready(members)?;
    kit.write_more()
}

fn wait_for_phase(kit: &Kit, phases: &[RotationPhase]) -> Result<()> {
    let expectation = format!("status.rotation.phase is one of {phases:?}");
    kit.wait(&expectation, kit.timeout, || {
        let status = kit.database()?.status.and_then(|it| it.rotation);
        Ok(status.filter(|it| phases.contains(&it.phase)).map(drop))
    })
}
