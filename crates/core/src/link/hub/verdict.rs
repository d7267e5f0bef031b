//! What a link's status says.

use backlot_api::Reason;
use backlot_api::link::{DatabaseLinkStatus, Family, Flow, Lag, LinkRole, Phase, Side};
use jiff::SignedDuration;

use super::decide::{may_force, may_reseed};
use super::scene::{Obstacle, Scene};
use crate::database::status::{conditions, verdict};
use crate::fleet::summary::line;

/// Time that sites have to take up a decision.
const STEP: SignedDuration = SignedDuration::from_secs(30);
/// Time that a switchover takes when all is well.
const SWITCHOVER: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn status(scene: &Scene<'_>) -> DatabaseLinkStatus {
    let (ready, risk) = (ready(scene), split_brain(scene));
    let is_ready = ready.is_ok();
    let (reason, message) = ready.map_or_else(|it| it, |message| (Reason::Replicating, message));
    // Parts of it are the words of a site.
    let message = message.replace(char::is_control, " ");
    let (family, generation) = (scene.link.spec.topology, scene.link.metadata.generation);
    let (safe, how) = match family {
        Family::Mirror => (
            Reason::SingleWriter,
            "at most one takes writes to the link's data",
        ),
        Family::Stretch | Family::Peer => {
            (Reason::MultipleWriters, "both are meant to take writes")
        }
    };
    let risk = match risk {
        Some(why) => verdict("SplitBrainRisk", true, Reason::NotFenced, why),
        None => verdict("SplitBrainRisk", false, safe, how),
    };
    let verdicts = vec![verdict("Ready", is_ready, reason, message), risk];
    let conditions = conditions(&scene.status.conditions, verdicts, generation, scene.now);
    let ready = conditions.iter().find(|it| it.type_ == "Ready");
    DatabaseLinkStatus {
        observed_generation: generation,
        summary: ready
            .map(|it| format!("{}: {}", it.reason, it.message))
            .unwrap_or_default(),
        decision: Some(scene.decision.clone()),
        confirmation_token: scene.confirmation_token(),
        lag: scene.lag().map(storable),
        writer: match family {
            Family::Mirror => format!("{:?}", scene.decision.writer),
            Family::Stretch | Family::Peer => "Both".to_owned(),
        },
        conditions,
        ..scene.status.clone()
    }
}

/// No number of a site may keep the status, and so a decision, from being written.
fn storable(lag: &Lag) -> Lag {
    let [seconds, amount] =
        [lag.seconds, lag.amount].map(|it| it.filter(|it| i64::try_from(*it).is_ok()));
    Lag {
        seconds,
        amount,
        unit: line(&lag.unit),
    }
}

fn with_way_out(scene: &Scene<'_>, (reason, why): Obstacle) -> Obstacle {
    // Loss is offered only where the other is in trouble, and not for the moments that each step takes.
    let is_new = scene.now.duration_since(scene.decision.start_time.0) < STEP;
    let other = scene.link.spec.writer.other();
    let is_well = scene.applied(other).is_ok() || scene.heard(other).is_ok_and(|it| it.available);
    let is_stuck =
        [Reason::SiteUnreachable, Reason::HubOutdated].contains(&reason) || !is_new && !is_well;
    if !is_stuck || may_force(scene).is_err() {
        return (reason, why);
    }
    let (wanted, confirmation) = (
        scene.link.spec.at(scene.link.spec.writer),
        scene.confirmation_yaml(),
    );
    (
        reason,
        format!(
            "{why}. To let {wanted} write without what it lacks, set spec.forceFailover: {confirmation}"
        ),
    )
}

fn with_release(scene: &Scene<'_>, (reason, why): Obstacle) -> Obstacle {
    let spec = &scene.link.spec;
    let is_left_alone = scene.current(Side::Target).is_ok_and(|it| {
        it.consistent
            && !matches!(
                it.replication_state,
                Some(Flow::Replicating | Flow::CatchingUp)
            )
    });
    if spec.topology != Family::Stretch || reason != Reason::SiteUnreachable || !is_left_alone {
        return (reason, why);
    }
    let how = format!(
        "If it is lost, delete the LocalDatabaseLink {} and confirm the promotion: that Database then goes on alone, for good",
        spec.target
    );
    (reason, format!("{why}. {how}"))
}

/// Why the hub does not act on what a person has ordered.
fn check_orders(scene: &Scene<'_>) -> Result<(), Obstacle> {
    let spec = &scene.link.spec;
    if scene.is_confirmed(spec.force_failover.as_ref()) {
        may_force(scene)?;
    }
    if let Some(side) = scene.ahead() {
        let why = "it knows a later decision than the hub, which waits until both sites say the same; only deleting a LinkGrant stops the data meanwhile";
        return Err(with_way_out(
            scene,
            scene.obstacle(side, Reason::HubOutdated, why),
        ));
    }
    if scene.is_confirmed(spec.reseed.as_ref()) {
        may_reseed(scene)?;
    }
    Ok(())
}

fn ready(scene: &Scene<'_>) -> Result<String, Obstacle> {
    let (spec, writer, confirmation) = (
        &scene.link.spec,
        scene.decision.writer,
        scene.confirmation_yaml(),
    );
    let (from, to) = (spec.at(writer), spec.at(writer.other()));
    let not = |reason: Reason, why: String| Err((reason, why));
    let or_force = |it| with_way_out(scene, it);
    let lag = scene.lag().cloned().unwrap_or_default();
    let well = |way| format!("{from} {way} {to}, lag {lag}");
    check_orders(scene)?;
    match scene.decision.phase {
        Phase::Proposed if spec.writer != writer => not(
            Reason::NotStarted,
            "set spec.writer back, or make the link anew".to_owned(),
        ),
        Phase::Proposed => scene
            .compatible()
            .and(not(Reason::NotStarted, "both are fit".to_owned())),
        Phase::Seeding => scene
            .flowing()
            .and(not(Reason::Seeding, format!("{to} has its copy"))),
        Phase::Ended => {
            let away = Side::BOTH.into_iter().find_map(|it| {
                scene
                    .half(it)
                    .err()
                    .filter(|it| it.0 == Reason::SiteUnreachable)
            });
            not(
                Reason::LinkDeleted,
                format!(
                    "it goes when both sites were told{}",
                    away.map(|it| format!("; {}", it.1)).unwrap_or_default()
                ),
            )
        }
        Phase::Switching => {
            Side::BOTH
                .into_iter()
                .try_for_each(|it| scene.heard(it).map(drop))
                .map_err(or_force)?;
            not(Reason::SwitchingOver, format!("{from} {}", progress(scene)))
        }
        Phase::Forced => {
            scene.applied(writer).map_err(or_force)?;
            let other = split_brain(scene).unwrap_or_else(|| {
                format!(
                    "{to} is fenced. Save what only it has, then set spec.reseed: {confirmation}"
                )
            });
            not(Reason::NeedsReseed, format!("{from} takes writes; {other}"))
        }
        Phase::Mirroring if spec.writer != writer => {
            scene.may_switch().map_err(or_force)?;
            not(Reason::SwitchingOver, format!("{from} is to be fenced"))
        }
        Phase::Mirroring => scene.flowing().map_err(or_force).map(|_| well("to")),
        Phase::Joined => scene
            .exchanging()
            .map_err(|it| with_release(scene, it))
            .map(|()| well("and")),
    }
}

/// How far the writer of a switchover is; and who is waited for, once that takes longer than usual.
fn progress(scene: &Scene<'_>) -> String {
    let writer = scene.decision.writer;
    let (step, awaited) = match scene.token() {
        Some(_) => ("is fenced, and the last data moves", writer.other()),
        None => ("is being fenced", writer),
    };
    match scene.applied(awaited) {
        Err((_, why)) if scene.now.duration_since(scene.decision.start_time.0) > SWITCHOVER => {
            format!("{step}; {why}. To give up, set spec.writer back")
        }
        _ => step.to_owned(),
    }
}

/// Why the other may take writes, too.
fn split_brain(scene: &Scene<'_>) -> Option<String> {
    let (phase, other) = (scene.decision.phase, scene.decision.writer.other());
    let writes = |role: Option<LinkRole>| role.is_none_or(LinkRole::takes_writes);
    let has_left = |side| {
        scene
            .heard(side)
            .is_err_and(|it| [Reason::Released, Reason::Replaced].contains(&it.0))
    };
    let was_at_risk = scene.status.is("SplitBrainRisk");
    let is_just_forced =
        phase == Phase::Forced && scene.status.decision.as_ref() != Some(&scene.decision);
    let is_at_risk = match scene.heard(other) {
        _ if phase == Phase::Proposed || scene.link.spec.topology == Family::Peer => false,
        _ if has_left(other) => true,
        // Guests go on confirming writes that a source which has left never gets.
        heard if scene.link.spec.topology == Family::Stretch => {
            let is_fenced = heard.is_ok_and(|it| !writes(it.role) && it.confirmed);
            let is_silent = Side::BOTH.into_iter().any(|it| scene.heard(it).is_err());
            !is_fenced
                && (phase == Phase::Ended || has_left(Side::Source) || was_at_risk && is_silent)
        }
        Ok(it) if writes(it.role) && !matches!(phase, Phase::Seeding | Phase::Ended) => true,
        Ok(it) if !writes(it.role) && it.confirmed && it.epoch == Some(scene.decision.epoch) => {
            false
        }
        _ => was_at_risk || is_just_forced,
    };
    let (other, has_left) = (
        scene.link.spec.at(other),
        Side::BOTH.into_iter().any(has_left),
    );
    is_at_risk.then(|| {
        if has_left || phase == Phase::Ended {
            format!("{other} may take writes on its own: let clients use only one of the two")
        } else {
            format!("{other} is not known to be fenced: keep clients away from it")
        }
    })
}
