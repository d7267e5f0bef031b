//! The state machine of a replication link.
//!
//! ```text
//! Proposed ─► Seeding ─► Mirroring ◄─► Switching        any ─deleted─► Ended
//!                ▲          │  │          │
//!                ├─reseed───┘  └──force───┤
//!                └─reseed──── Forced ◄────┘
//! ```
//!
//! The diagram shows the Mirror topology. A Peer link moves from `Proposed` to `Joined`.

use backlot_api::Reason;
use backlot_api::link::{Decision, LinkRole, Phase, Side, Topology};
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::context::{Blocker, Context};

/// Amount by which a forced failover raises the link's configuration version (epoch). The failover
/// may reach only one site. The large increment lets it override versions that a hub later sends to
/// the other site after losing its state.
const FORCED_EPOCH_INCREMENT: u64 = 10;
/// How long a user's data loss confirmation stays valid while the requested forced failover or
/// reseed is blocked.
const TOKEN_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);

/// Advances the link's state machine. Once the link has started, records the identities of both
/// Databases so that neither can be substituted.
pub(super) fn decide(context: &mut Context<'_>) {
    expire_pending_token(context);
    advance(context);
    if !matches!(context.decision.phase, Phase::Proposed | Phase::Ended)
        && context.status.identities.is_empty()
    {
        let identity = |side| context.reported(side).ok()?.identity.clone();
        let both: Option<Vec<_>> = Side::BOTH.into_iter().map(identity).collect();
        context.status.identities = both.unwrap_or_default();
    }
}

/// Expires the confirmation token of a forced failover or reseed that stays blocked. A confirmation
/// refers to the data at the time it was given, so it must not take effect later, when a site
/// returns or the spec changes.
fn expire_pending_token(context: &mut Context<'_>) {
    let spec = &context.link.spec;
    let has_confirmation = context.is_confirmed(spec.force_failover.as_ref())
        || context.is_confirmed(spec.reseed.as_ref());
    let since = context
        .status
        .confirmation_pending_time
        .take()
        .unwrap_or(Time(context.now));
    if has_confirmation && context.now.duration_since(since.0) > TOKEN_TIMEOUT {
        context.status.expired_token_count += 1;
    } else if has_confirmation {
        context.status.confirmation_pending_time = Some(since);
    }
}

fn advance(context: &mut Context<'_>) {
    let (spec, Decision { writer, phase, .. }) = (&context.link.spec, context.decision.clone());
    let sent = Side::BOTH.map(|it| context.local_link(it).ok().map(|it| &it.spec));
    let epochs = sent.iter().flatten().map(|it| it.decision.epoch);
    let newest = epochs.fold(context.decision.epoch, u64::max);
    if context.is_confirmed(spec.force_failover.as_ref()) && check_forced_failover(context).is_ok()
    {
        context.decision.epoch = newest.saturating_add(FORCED_EPOCH_INCREMENT - 1);
        return transition(context, spec.writer, Phase::Forced);
    }
    let (is_mirror, is_deleted) = (
        spec.topology == Topology::Mirror,
        context.link.metadata.deletion_timestamp.is_some(),
    );
    // The writer of a Peer link never changes, so the link can end regardless of the decisions that
    // the sites hold.
    if !is_mirror && is_deleted && (phase != Phase::Ended || context.ahead().is_some()) {
        context.decision.epoch = newest;
        return transition(context, writer, Phase::Ended);
    }
    if let Some(side) = context.ahead() {
        // `Joined` is the only decision that the hub can have lost here. The other site checks
        // independently whether it may join.
        if let Some(it) = sent[side.index()].filter(|it| {
            !is_mirror
                && phase == Phase::Proposed
                && (it.decision.phase, it.decision.writer) == (Phase::Joined, writer)
        }) {
            context.decision = it.decision.clone();
        }
        // Adopt a decision only if both sites hold it. Otherwise one site could cause the other
        // site's data to be replaced.
        if let [Some(source), Some(target)] = sent
            && source.decision == target.decision
        {
            context.decision = source.decision.clone();
            // The spec is as outdated as the status was, so it must not trigger a switchover.
            context.status.abandoned_generation = context.link.metadata.generation;
        }
        return;
    }
    let is_desired_writer = spec.writer == writer;
    match phase {
        Phase::Ended => {}
        _ if is_deleted => transition(context, writer, Phase::Ended),
        Phase::Proposed if is_desired_writer && context.check_compatible().is_ok() => {
            transition(
                context,
                writer,
                if is_mirror {
                    Phase::Seeding
                } else {
                    Phase::Joined
                },
            );
        }
        Phase::Switching => finish_switchover(context),
        _ if context.is_confirmed(spec.reseed.as_ref()) && check_reseed(context).is_ok() => {
            transition(context, writer, Phase::Seeding);
        }
        Phase::Seeding if context.replicating_mirror().is_ok() => {
            transition(context, writer, Phase::Mirroring);
        }
        Phase::Mirroring if !is_desired_writer && context.check_switchover().is_ok() => {
            transition(context, writer, Phase::Switching);
        }
        Phase::Proposed | Phase::Seeding | Phase::Mirroring | Phase::Forced | Phase::Joined => {}
    }
}

fn transition(context: &mut Context<'_>, writer: Side, phase: Phase) {
    context.status.confirmation_pending_time = None;
    let epoch = context.decision.epoch.saturating_add(1);
    context.decision = Decision {
        epoch,
        writer,
        phase,
        start_time: Time(context.now),
    };
}

/// Completes a planned change of the writable Database once the mirror has all data, or abandons
/// the change if it was reverted or timed out.
fn finish_switchover(context: &mut Context<'_>) {
    let (spec, writer) = (&context.link.spec, context.decision.writer);
    let reached = context
        .current(writer.other())
        .ok()
        .and_then(|it| it.reached.as_ref());
    let timeout = SignedDuration::from_secs(spec.switchover_timeout_seconds.into());
    let has_timed_out = context.now.duration_since(context.decision.start_time.0) > timeout;
    if spec.writer != writer && reached.is_some() && reached == context.token() {
        transition(context, writer.other(), Phase::Mirroring);
    } else if (spec.writer == writer || has_timed_out && !context.may_be_released(writer.other()))
        && context.local_link(writer).is_ok()
    {
        context.status.abandoned_generation = context.link.metadata.generation;
        transition(context, writer, Phase::Mirroring);
    }
}

/// Checks that a forced failover to `spec.writer` is both possible and necessary.
pub(super) fn check_forced_failover(context: &Context<'_>) -> Result<(), Blocker> {
    let (side, decision) = (context.link.spec.writer, &context.decision);
    let refuse = |message| Err(context.blocker(side, Reason::ForceRefused, message));
    let sent = &context.local_link(side)?.spec.decision;
    let status = context.reported(side)?;
    let newest = if sent.epoch >= decision.epoch {
        sent
    } else {
        decision
    };
    // A status from an earlier epoch may describe data that is being replaced.
    let is_seeded = (status.epoch, status.role) == (Some(newest.epoch), Some(LinkRole::Mirror));
    let is_consistent = status.consistent && (is_seeded || newest.phase != Phase::Seeding);
    match newest.phase {
        _ if context.link.spec.topology != Topology::Mirror => {
            refuse("the Database already accepts writes, so no forced failover is needed")
        }
        _ if newest.writer != side && !status.reversible => {
            refuse("the LinkGrant must allow send and receive for a forced failover")
        }
        Phase::Ended => refuse(
            "the link is deleted; to make the Database writable, delete its \
                 LocalDatabaseLink and confirm the promotion",
        ),
        _ if newest.writer != side && !is_consistent => {
            refuse("the Database has no complete copy of the data yet")
        }
        _ if decision.writer == side && sent.writer == side && context.ahead().is_none() => refuse(
            "the Database is already the writer. To force a failover, also set spec.writer to the \
             Database that should take over",
        ),
        _ => Ok(()),
    }
}

/// Checks that the mirror's data may be replaced, which requires the writer's data to be available.
pub(super) fn check_reseed(context: &Context<'_>) -> Result<(), Blocker> {
    let writer = context.decision.writer;
    if context.link.spec.writer != writer
        || matches!(context.decision.phase, Phase::Proposed | Phase::Joined)
    {
        return Err(context.blocker(
            writer.other(),
            Reason::ReseedRefused,
            "only a mirror can be reseeded (have its data replaced with a new copy), and only \
             after replication has started. Check the link's status, and that spec.writer names \
             the Database that currently accepts writes",
        ));
    }
    context.applied(writer)?;
    if context.current(writer.other())?.confirmed {
        return Ok(());
    }
    Err(context.blocker(
        writer.other(),
        Reason::MembersNotReady,
        "a reseed (replacing the mirror's data with a new copy) requires all members to be \
         reachable",
    ))
}
