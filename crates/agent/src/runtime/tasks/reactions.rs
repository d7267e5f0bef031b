//! Applies cluster view changes to the running engine: leader (`elections: agent`), settings,
//! durability and TLS. The cluster view is the configuration that the operator sends to agents.
//!
//! Invariant: these tasks are level-triggered. They compare the applied state with the view and
//! retry until both match.

use std::rc::Rc;

use backlot_member::back_off;
use backlot_member::config::{self, Values};
use backlot_member::last_good::LastGood;
use backlot_member::leadership::{Action, Facts, Leader, decide};
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::{DurabilityLevel, Elections};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Exit, ReconfigureOutput};
use backlot_standard::status::Blocked;
use backlot_standard::tls::AppliedTls;
use backlot_standard::verb::Verb;

use crate::log::{self, Level};
use crate::runtime::Runtime;
use crate::runtime::image::Image;
use crate::runtime::role_error::RoleChangeError;
use crate::runtime::state::fresh;
use crate::runtime::verb::directory::CallError;
use crate::runtime::verb::request::Call;

/// The name under which a durability change is listed as needing a restart, if the image cannot
/// reconfigure a running engine.
const DURABILITY: &str = "durability";

/// Makes the engine a leader or a follower, according to the leader that the operator appoints.
pub async fn lead(runtime: Rc<Runtime>) {
    let Ok(image) = runtime.image.as_ref().cloned() else {
        return;
    };
    if image.manifest.elections != Elections::Agent {
        return;
    }
    let mut changed = runtime.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let (action, leader) = next_action(&runtime, &image);
        if action == Action::Nothing {
            let _ = changed.changed().await;
            continue;
        }
        match execute(&runtime, action, leader).await {
            Ok(()) => {
                if std::mem::take(&mut failures) > 0 {
                    runtime.update(|state| state.blocked = None);
                }
            }
            Err(error) => {
                log::event(
                    Level::Warn,
                    "cannot change the replication role of the database engine",
                    &[("error", &error)],
                );
                let blocked = Blocked {
                    reason: BlockReason::VerbFailed.to_string(),
                    message: error.to_string(),
                };
                runtime.update(|state| state.blocked = Some(blocked));
                failures += 1;
                tokio::time::sleep(back_off(failures - 1)).await;
            }
        }
    }
}

fn next_action(runtime: &Runtime, image: &Image) -> (Action, String) {
    let state = runtime.state.borrow();
    let (Some(_), Some(group)) = state.own(&runtime.member.id) else {
        return (Action::Nothing, String::new());
    };
    if group.lease_milliseconds.is_some() {
        return (Action::Nothing, String::new());
    }
    let bootstrapping =
        !group.founded && group.bootstrap_member.as_ref() == Some(&runtime.member.id);
    let view = state.view.as_ref().map(|held| &held.view);
    let leader = view.and_then(|view| Leader::of(view, &runtime.member.id));
    let key = leader.as_ref().map(Leader::key).unwrap_or_default();
    let facts = Facts {
        member: &runtime.member.id,
        leader,
        bootstrapped: group.founded
            || (bootstrapping && (state.history.founded || !image.has(Verb::Found))),
        running: state.is_running() && !state.terminating,
        role: fresh(state.role.as_ref(), &image.manifest),
        promoted: state.session.promoted,
        followed: state.session.followed.as_deref(),
        can_follow: image.has(Verb::Follow),
        can_demote: image.has(Verb::Demote),
    };
    (decide(&facts), key)
}

async fn execute(
    runtime: &Rc<Runtime>,
    action: Action,
    leader: String,
) -> Result<(), RoleChangeError> {
    let verb = match action {
        Action::Nothing => return Ok(()),
        Action::RestartFenced => {
            runtime.update(|state| {
                state.engine.restart_reason =
                    Some("the engine accepts writes although this member is not the leader");
            });
            return wait_for_stop(runtime).await;
        }
        Action::Promote => Verb::Promote,
        Action::Follow => Verb::Follow,
        Action::Demote => Verb::Demote,
    };
    let epoch = {
        let state = runtime.state.borrow();
        state
            .own(&runtime.member.id)
            .1
            .map_or(0, |group| group.epoch)
    };
    let mut call = Call::own(
        verb,
        &format!("{epoch}-{}", runtime.session_name()),
        1,
        CallReason::Restart,
    );
    call.bootstrapping = runtime.state.borrow().session.bootstrapping;
    let starts = runtime.state.borrow().session.starts;
    if action == Action::Promote {
        // Record this first: even a promotion with unknown outcome must be undone if another member
        // becomes the leader.
        runtime.update_session(|session| session.promoted = true);
    }
    let outcome = runtime.call(&call).await;
    // The cached output of `role` is stale until the next poll.
    runtime.update(|state| state.role = None);
    if outcome.exit != Exit::Done {
        return Err(RoleChangeError::Verb {
            verb,
            error: outcome.error(),
        });
    }
    if runtime.state.borrow().session.starts == starts {
        match action {
            Action::Follow => runtime.update_session(|session| session.followed = Some(leader)),
            Action::Demote => runtime.update_session(|session| session.promoted = false),
            Action::Nothing | Action::RestartFenced | Action::Promote => {}
        }
    }
    runtime.poll_now.notify_one();
    Ok(())
}

async fn wait_for_stop(runtime: &Runtime) -> Result<(), RoleChangeError> {
    let mut changed = runtime.changed.subscribe();
    while runtime.state.borrow().engine.restart_reason.is_some() {
        changed.changed().await?;
    }
    Ok(())
}

/// Applies settings and group membership to the engine.
pub async fn configure(runtime: Rc<Runtime>) {
    let Ok(image) = runtime.image.as_ref().cloned() else {
        return;
    };
    let mut changed = runtime.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let Some(change) = next_change(&runtime, &image) else {
            let _ = changed.changed().await;
            continue;
        };
        match apply(&runtime, &image, &change).await {
            Ok(()) => failures = 0,
            Err(error) => {
                runtime.update(|state| state.config_error = Some(error.to_string()));
                failures += 1;
                // Retry immediately when a newer view arrives.
                let _ =
                    tokio::time::timeout(back_off(failures - 1), newer_view(&runtime, change.view))
                        .await;
            }
        }
    }
}

/// Why a configuration change was not applied.
#[derive(Debug, thiserror::Error)]
enum ReconfigureError {
    #[error("the image's reconfigure command failed: {0}")]
    Call(CallError),
    #[error(
        "the engine does not serve the configured certificate after reloading its TLS configuration"
    )]
    WrongCertificate,
}

struct Change {
    /// Generation of the operator's current configuration.
    view: u64,
    /// Generation of the operator's configuration from which the settings come.
    generation: u64,
    desired: Values,
    durability: Option<DurabilityLevel>,
    members: String,
    raised_memory: u64,
    tls: Option<AppliedTls>,
    call: bool,
}

/// The configuration change that has yet to be applied to the running engine, if any.
fn next_change(runtime: &Runtime, image: &Image) -> Option<Change> {
    let state = runtime.state.borrow();
    // Role changes have priority, because writes are unavailable until the new leader is promoted.
    if !state.is_running() || state.terminating || state.is_changing_role() {
        return None;
    }
    let held = state.view.as_ref()?;
    state.own(&runtime.member.id).0?;
    let (desired, generation) = state.settings(&runtime.member.id, &image.manifest);
    let members = config::members_key(&held.view);
    let durability = held.view.durability;
    let listeners = &state.session.listeners;
    let tls = listeners.tls(&held.view, &image.manifest, log::unix_seconds());
    let has_changed = members != state.session.members
        || tls != state.session.tls
        || durability != state.session.durability
        || state.session.reconfiguring
        || state.raised_memory > state.session.raised_memory
        || !config::unsent_live_keys(
            &state.session.sent_settings,
            &desired,
            image.manifest.schema(),
        )
        .is_empty();
    let call = has_changed && image.has(Verb::Reconfigure);
    let settled = generation == state.session.applied_generation && !call;
    (!settled).then_some(Change {
        view: held.view.generation,
        generation,
        desired,
        durability,
        members,
        raised_memory: state.raised_memory,
        tls,
        call,
    })
}

async fn apply(
    runtime: &Rc<Runtime>,
    image: &Image,
    change: &Change,
) -> Result<(), ReconfigureError> {
    let starts = runtime.state.borrow().session.starts;
    let mut waiting = None;
    if change.call {
        // A failed call may have taken effect, so reverting the settings must trigger a call too.
        runtime.update_session(|session| session.reconfiguring = true);
        let purpose = format!("{}-{}", change.view, runtime.session_name());
        let outcome = runtime
            .call(&Call::own(
                Verb::Reconfigure,
                &purpose,
                1,
                CallReason::Config,
            ))
            .await;
        if outcome.is_cancelled() {
            return Ok(()); // The caller retries.
        }
        let output: ReconfigureOutput = outcome.output().map_err(ReconfigureError::Call)?;
        let desired = change.tls.as_ref().and_then(|it| it.certificate.as_ref());
        if desired.is_some() && desired != output.certificate.as_ref() {
            if runtime
                .state
                .borrow()
                .view
                .as_ref()
                .is_some_and(|it| it.view.generation != change.view)
            {
                return Ok(()); // The view changed during the call, so the caller retries.
            }
            return Err(ReconfigureError::WrongCertificate);
        }
        waiting = Some(output.pending_restart);
    }
    if runtime.state.borrow().session.starts != starts {
        return Ok(());
    }
    runtime.update_session(|session| {
        let settled = config::applied_and_pending(
            &session.applied,
            &change.desired,
            image.manifest.schema(),
            waiting.as_deref(),
        );
        (session.applied, session.pending_restart) = settled;
        if change.call {
            session.durability = change.durability;
            session.raised_memory = change.raised_memory;
            session.tls.clone_from(&change.tls);
        } else if session.durability != change.durability {
            session.pending_restart.push(DURABILITY.to_owned());
        }
        session.reconfiguring = false;
        session.applied_generation = change.generation;
        session.sent_settings.clone_from(&change.desired);
        session.members.clone_from(&change.members);
    });
    runtime.update(|state| state.config_error = None);
    let applied = runtime.state.borrow().session.applied.clone();
    let note = |last_good: &mut LastGood, desired: &Values| {
        last_good.record_live_change(&applied, change.generation, desired);
    };
    runtime.update_last_good(note).await;
    Ok(())
}

async fn newer_view(runtime: &Runtime, generation: u64) {
    let mut changed = runtime.changed.subscribe();
    while runtime
        .state
        .borrow()
        .view
        .as_ref()
        .is_none_or(|held| held.view.generation <= generation)
    {
        if changed.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
