//! The state machine of a link.
//!
//! ```text
//! Proposed ─► Seeding ─► Mirroring ◄─► Switching        any ─deleted─► Ended
//!                ▲          │  │          │
//!                ├─reseed───┘  └──force───┤
//!                └─reseed──── Forced ◄────┘
//! ```
//!
//! That is a mirror's. The other families go from `Proposed` to `Joined`, and each site does the rest.

use backlot_api::Reason;
use backlot_api::link::{Decision, Family, LinkRole, Phase, Side};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::scene::{Obstacle, Scene};

/// Epochs that a forced decision skips. One site alone may know of it, and it must outrank what a hub that has forgotten it
/// decides with the other.
const FORCED_LEAP: u64 = 10;
/// How long a confirmation token stays valid while its request cannot be carried out.
const TOKEN_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

/// Makes the next decision, if one is due, and pins who it is about.
pub(super) fn decide(scene: &mut Scene<'_>) {
    expire_pending_token(scene);
    advance(scene);
    if !matches!(scene.decision.phase, Phase::Proposed | Phase::Ended)
        && scene.status.identities.is_empty()
    {
        let identity = |side| scene.heard(side).ok()?.identity.clone();
        let both: Option<Vec<_>> = Side::BOTH.into_iter().map(identity).collect();
        scene.status.identities = both.unwrap_or_default();
    }
}

/// A confirmation is about the data as it was then. It must not lie in wait for a site that comes back, or for the next edit.
fn expire_pending_token(scene: &mut Scene<'_>) {
    let spec = &scene.link.spec;
    let is_given = scene.is_confirmed(spec.force_failover.as_ref())
        || scene.is_confirmed(spec.reseed.as_ref());
    let since = scene
        .status
        .confirmation_pending_time
        .take()
        .unwrap_or(Time(scene.now));
    if is_given && scene.now.duration_since(since.0) > TOKEN_TIMEOUT {
        scene.status.expired_token_count += 1;
    } else if is_given {
        scene.status.confirmation_pending_time = Some(since);
    }
}

fn advance(scene: &mut Scene<'_>) {
    let (spec, Decision { writer, phase, .. }) = (&scene.link.spec, scene.decision.clone());
    let told = Side::BOTH.map(|it| scene.half(it).ok().map(|it| &it.spec));
    let epochs = told.iter().flatten().map(|it| it.decision.epoch);
    let newest = epochs.fold(scene.decision.epoch, u64::max);
    if scene.is_confirmed(spec.force_failover.as_ref()) && may_force(scene).is_ok() {
        scene.decision.epoch = newest.saturating_add(FORCED_LEAP - 1);
        return go(scene, spec.writer, Phase::Forced);
    }
    let (is_mirror, is_deleted) = (
        spec.topology == Family::Mirror,
        scene.link.metadata.deletion_timestamp.is_some(),
    );
    // Where the writer never changes, nothing that a site knows can speak against the end.
    if !is_mirror && is_deleted && (phase != Phase::Ended || scene.ahead().is_some()) {
        scene.decision.epoch = newest;
        return go(scene, writer, Phase::Ended);
    }
    if let Some(side) = scene.ahead() {
        // There is only this one decision to have forgotten, and the other site looks for itself whether it may follow.
        if let Some(it) = told[side.index()].filter(|it| {
            !is_mirror
                && phase == Phase::Proposed
                && (it.decision.phase, it.decision.writer) == (Phase::Joined, writer)
        }) {
            scene.decision = it.decision.clone();
        }
        // One site's word is not enough: by it that site could have the other's data replaced.
        if let [Some(source), Some(target)] = told
            && source.decision == target.decision
        {
            scene.decision = source.decision.clone();
            // The spec is as old as the status was.
            scene.status.abandoned_generation = scene.link.metadata.generation;
        }
        return;
    }
    let is_wanted = spec.writer == writer;
    match phase {
        Phase::Ended => {}
        _ if is_deleted => go(scene, writer, Phase::Ended),
        Phase::Proposed if is_wanted && scene.compatible().is_ok() => {
            go(
                scene,
                writer,
                if is_mirror {
                    Phase::Seeding
                } else {
                    Phase::Joined
                },
            );
        }
        Phase::Switching => conclude(scene),
        _ if scene.is_confirmed(spec.reseed.as_ref()) && may_reseed(scene).is_ok() => {
            go(scene, writer, Phase::Seeding);
        }
        Phase::Seeding if scene.flowing().is_ok() => go(scene, writer, Phase::Mirroring),
        Phase::Mirroring if !is_wanted && scene.may_switch().is_ok() => {
            go(scene, writer, Phase::Switching);
        }
        Phase::Proposed | Phase::Seeding | Phase::Mirroring | Phase::Forced | Phase::Joined => {}
    }
}

fn go(scene: &mut Scene<'_>, writer: Side, phase: Phase) {
    scene.status.confirmation_pending_time = None;
    let epoch = scene.decision.epoch.saturating_add(1);
    scene.decision = Decision {
        epoch,
        writer,
        phase,
        start_time: Time(scene.now),
    };
}

/// Ends a switchover one way or the other.
fn conclude(scene: &mut Scene<'_>) {
    let (spec, writer) = (&scene.link.spec, scene.decision.writer);
    let reached = scene
        .current(writer.other())
        .ok()
        .and_then(|it| it.reached.as_ref());
    let timeout = SignedDuration::from_secs(spec.switchover_timeout_seconds.into());
    let is_late = scene.now.duration_since(scene.decision.start_time.0) > timeout;
    if spec.writer != writer && reached.is_some() && reached == scene.token() {
        go(scene, writer.other(), Phase::Mirroring);
    } else if (spec.writer == writer || is_late && !scene.may_be_released(writer.other()))
        && scene.half(writer).is_ok()
    {
        scene.status.abandoned_generation = scene.link.metadata.generation;
        go(scene, writer, Phase::Mirroring);
    }
}

/// Whether `spec.writer` can be made to take writes without the other's help, and needs that.
pub(super) fn may_force(scene: &Scene<'_>) -> Result<(), Obstacle> {
    let (side, decision) = (scene.link.spec.writer, &scene.decision);
    let refuse = |why| Err(scene.obstacle(side, Reason::ForceRefused, why));
    let told = &scene.half(side)?.spec.decision;
    let status = scene.heard(side)?;
    let newest = if told.epoch >= decision.epoch {
        told
    } else {
        decision
    };
    // An earlier word may be about data that is being replaced.
    let is_seeded = (status.epoch, status.role) == (Some(newest.epoch), Some(LinkRole::Mirror));
    let is_whole = status.consistent && (is_seeded || newest.phase != Phase::Seeding);
    match newest.phase {
        _ if scene.link.spec.topology != Family::Mirror => refuse("it takes writes already"),
        _ if newest.writer != side && !status.reversible => {
            refuse("its LinkGrant needs send and receive")
        }
        Phase::Ended => {
            refuse("the link is deleted; delete its LocalDatabaseLink and confirm the promotion")
        }
        _ if newest.writer != side && !is_whole => refuse("it has no whole copy yet"),
        _ if decision.writer == side && told.writer == side && scene.ahead().is_none() => {
            refuse("it is the writer already. Set spec.writer, too")
        }
        _ => Ok(()),
    }
}

/// Whether the other's data may be replaced: only while the writer's is there to be copied.
pub(super) fn may_reseed(scene: &Scene<'_>) -> Result<(), Obstacle> {
    let writer = scene.decision.writer;
    if scene.link.spec.writer != writer
        || matches!(scene.decision.phase, Phase::Proposed | Phase::Joined)
    {
        return Err(scene.obstacle(
            writer.other(),
            Reason::ReseedRefused,
            "it is no mirror, or spec.writer names it",
        ));
    }
    scene.applied(writer)?;
    if scene.current(writer.other())?.confirmed {
        return Ok(());
    }
    Err(scene.obstacle(
        writer.other(),
        Reason::MembersNotReady,
        "a reseed needs every member",
    ))
}
