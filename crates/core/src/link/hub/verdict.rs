//! Builds the status of a DatabaseLink.

use backlot_api::Reason;
use backlot_api::link::{DatabaseLinkStatus, Lag, LinkRole, Phase, Side, Topology};
use jiff::SignedDuration;

use super::context::{Blocker, Context};
use super::decide::{check_forced_failover, check_reseed};
use crate::database::status::{conditions, verdict};
use crate::fleet::summary::sanitize_line;

/// Time that the sites are given to apply a role change from the hub.
const APPLY_GRACE_PERIOD: SignedDuration = SignedDuration::from_secs(30);
/// Expected upper bound on the duration of a healthy switchover.
const EXPECTED_SWITCHOVER_DURATION: SignedDuration = SignedDuration::from_secs(10);

pub(super) fn status(context: &Context<'_>) -> DatabaseLinkStatus {
    let (ready, risk) = (ready(context), split_brain(context));
    let is_ready = ready.is_ok();
    let (reason, message) = ready.map_or_else(|it| it, |message| (Reason::Replicating, message));
    // Parts of the message come from a site and are untrusted.
    let message = message.replace(char::is_control, " ");
    let (topology, generation) = (context.link.spec.topology, context.link.metadata.generation);
    let (safe, explanation) = match topology {
        Topology::Mirror => (
            Reason::SingleWriter,
            "at most one of the linked Databases accepts writes to the replicated data",
        ),
        Topology::Peer => (
            Reason::MultipleWriters,
            "both linked Databases accept writes in this topology",
        ),
    };
    let risk = match risk {
        Some(message) => verdict("SplitBrainRisk", true, Reason::NotFenced, message),
        None => verdict("SplitBrainRisk", false, safe, explanation),
    };
    let verdicts = vec![verdict("Ready", is_ready, reason, message), risk];
    let conditions = conditions(
        &context.status.conditions,
        verdicts,
        generation,
        context.now,
    );
    let ready = conditions.iter().find(|it| it.type_ == "Ready");
    DatabaseLinkStatus {
        observed_generation: generation,
        summary: ready
            .map(|it| format!("{}: {}", it.reason, it.message))
            .unwrap_or_default(),
        decision: Some(context.decision.clone()),
        confirmation_token: context.confirmation_token(),
        lag: context.lag().map(sanitize_lag),
        writer: match topology {
            Topology::Mirror => format!("{:?}", context.decision.writer),
            Topology::Peer => "Both".to_owned(),
        },
        conditions,
        ..context.status.clone()
    }
}

/// Sanitizes the replication lag that a site reports, so that an invalid value cannot make the API
/// server reject the DatabaseLink's status.
fn sanitize_lag(lag: &Lag) -> Lag {
    let [seconds, amount] =
        [lag.seconds, lag.amount].map(|it| it.filter(|it| i64::try_from(*it).is_ok()));
    Lag {
        seconds,
        amount,
        unit: sanitize_line(&lag.unit),
    }
}

fn with_failover_hint(context: &Context<'_>, (reason, message): Blocker) -> Blocker {
    // A forced failover loses data. Suggest it only if the other side has a problem, and not during
    // the brief delay that follows each decision.
    let is_new = context.now.duration_since(context.decision.start_time.0) < APPLY_GRACE_PERIOD;
    let other = context.link.spec.writer.other();
    let is_healthy =
        context.applied(other).is_ok() || context.reported(other).is_ok_and(|it| it.available);
    let is_stuck =
        [Reason::SiteUnreachable, Reason::HubOutdated].contains(&reason) || !is_new && !is_healthy;
    if !is_stuck || check_forced_failover(context).is_err() {
        return (reason, message);
    }
    let (desired, confirmation) = (
        context.link.spec.at(context.link.spec.writer),
        context.confirmation_yaml(),
    );
    (
        reason,
        format!(
            "{message}. To fail over to {desired} and lose unreplicated writes, set spec.forceFailover: {confirmation}"
        ),
    )
}

/// Fails if a confirmed forced failover or reseed is blocked, or if a site has a newer link
/// configuration than the hub.
fn check_requests(context: &Context<'_>) -> Result<(), Blocker> {
    let spec = &context.link.spec;
    if context.is_confirmed(spec.force_failover.as_ref()) {
        check_forced_failover(context)?;
    }
    if let Some(side) = context.ahead() {
        let message = "the site has a newer link configuration than the hub, so the hub changes nothing \
             until both sites have the same configuration. To stop replication meanwhile, \
             delete a LinkGrant";
        return Err(with_failover_hint(
            context,
            context.blocker(side, Reason::HubOutdated, message),
        ));
    }
    if context.is_confirmed(spec.reseed.as_ref()) {
        check_reseed(context)?;
    }
    Ok(())
}

fn ready(context: &Context<'_>) -> Result<String, Blocker> {
    let (spec, writer, confirmation) = (
        &context.link.spec,
        context.decision.writer,
        context.confirmation_yaml(),
    );
    let (from, to) = (spec.at(writer), spec.at(writer.other()));
    let not_ready = |reason: Reason, message: String| Err((reason, message));
    let or_force = |it| with_failover_hint(context, it);
    let lag = context.lag().cloned().unwrap_or_default();
    let healthy_message = |preposition, conjunction| {
        format!("replicating {preposition} {from} {conjunction} {to}, lag {lag}")
    };
    check_requests(context)?;
    match context.decision.phase {
        Phase::Proposed if spec.writer != writer => not_ready(
            Reason::NotStarted,
            "the writer cannot change before replication has started; revert spec.writer, or \
             recreate the link"
                .to_owned(),
        ),
        Phase::Proposed => context.check_compatible().and(not_ready(
            Reason::NotStarted,
            "both Databases passed validation; replication has not started yet".to_owned(),
        )),
        Phase::Seeding => context.replicating_mirror().and(not_ready(
            Reason::Seeding,
            format!("{to} has finished the initial copy of the data"),
        )),
        Phase::Ended => {
            let unreachable = Side::BOTH.into_iter().find_map(|it| {
                context
                    .local_link(it)
                    .err()
                    .filter(|it| it.0 == Reason::SiteUnreachable)
            });
            not_ready(
                Reason::LinkDeleted,
                format!(
                    "the DatabaseLink is being deleted and is removed once both sites are \
                     notified{}",
                    unreachable
                        .map(|it| format!("; {}", it.1))
                        .unwrap_or_default()
                ),
            )
        }
        Phase::Switching => {
            Side::BOTH
                .into_iter()
                .try_for_each(|it| context.reported(it).map(drop))
                .map_err(or_force)?;
            not_ready(
                Reason::SwitchingOver,
                format!("{from} {}", progress(context)),
            )
        }
        Phase::Forced => {
            context.applied(writer).map_err(or_force)?;
            let other = split_brain(context).unwrap_or_else(|| {
                format!(
                    "{to} is fenced (blocked from accepting writes). Resuming replication erases \
                     its data and replaces it with a new copy. Save its unreplicated data, then \
                     set spec.reseed: {confirmation}"
                )
            });
            not_ready(
                Reason::NeedsReseed,
                format!("{from} accepts writes; {other}"),
            )
        }
        Phase::Mirroring if spec.writer != writer => {
            context.check_switchover().map_err(or_force)?;
            not_ready(
                Reason::SwitchingOver,
                format!("{from} is about to be fenced, which stops client writes"),
            )
        }
        Phase::Mirroring => context
            .replicating_mirror()
            .map_err(or_force)
            .map(|_| healthy_message("from", "to")),
        Phase::Joined => context
            .check_bidirectional()
            .map(|()| healthy_message("between", "and")),
    }
}

/// Describes the progress of switching writes to the other linked Database. If the switchover is
/// slow, adds what it is waiting for.
fn progress(context: &Context<'_>) -> String {
    let writer = context.decision.writer;
    let (step, awaited) = match context.token() {
        Some(_) => (
            "is fenced (rejects client writes), and the remaining data is being replicated",
            writer.other(),
        ),
        None => ("is being fenced to stop client writes", writer),
    };
    match context.applied(awaited) {
        Err((_, message))
            if context.now.duration_since(context.decision.start_time.0)
                > EXPECTED_SWITCHOVER_DURATION =>
        {
            format!("{step}; {message}. To cancel, revert spec.writer")
        }
        _ => step.to_owned(),
    }
}

/// Returns a warning if both linked Databases may be accepting writes although only one should.
fn split_brain(context: &Context<'_>) -> Option<String> {
    let (phase, other) = (context.decision.phase, context.decision.writer.other());
    let writes = |role: Option<LinkRole>| role.is_none_or(LinkRole::accepts_writes);
    let has_left = |side| {
        context
            .reported(side)
            .is_err_and(|it| [Reason::Released, Reason::Replaced].contains(&it.0))
    };
    let was_at_risk = context.status.is("SplitBrainRisk");
    let is_just_forced =
        phase == Phase::Forced && context.status.decision.as_ref() != Some(&context.decision);
    let reported = context
        .awaiting_promotion(other)
        .map_or_else(|| context.reported(other), Ok);
    let is_at_risk = match reported {
        _ if phase == Phase::Proposed || context.link.spec.topology == Topology::Peer => false,
        _ if has_left(other) => true,
        Ok(it) if writes(it.role) && !matches!(phase, Phase::Seeding | Phase::Ended) => true,
        Ok(it) if !writes(it.role) && it.confirmed && it.epoch == Some(context.decision.epoch) => {
            false
        }
        _ => was_at_risk || is_just_forced,
    };
    let (other, has_left) = (
        context.link.spec.at(other),
        Side::BOTH.into_iter().any(has_left),
    );
    is_at_risk.then(|| {
        if has_left || phase == Phase::Ended {
            format!("{other} may accept writes independently: direct all clients to only one of the two Databases")
        } else {
            format!("{other} is not known to be fenced (blocked from accepting writes): do not \
                 let clients connect to it")
        }
    })
}
