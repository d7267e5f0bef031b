//! What a running engine is told when the view changes: its leader (`elections: agent`), its
//! settings, durability and TLS.
//!
//! Invariant: level-triggered; what was told is compared with what the view says, and told again
//! until it succeeds.

use std::rc::Rc;

use backlot_member::back_off;
use backlot_member::config::{self, Values};
use backlot_member::last_good::LastGood;
use backlot_member::leadership::{Act, Facts, Leader, decide};
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::{DurabilityLevel, Elections};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Exit, ReconfigureOutput};
use backlot_standard::status::Blocked;
use backlot_standard::tls::AppliedTls;
use backlot_standard::verb::Verb;

use crate::log::{self, Level};
use crate::pilot::Pilot;
use crate::pilot::image::Image;
use crate::pilot::state::{fresh, verb_failed};
use crate::pilot::verb::request::Call;

/// Stands among the keys that wait for a restart when the durability does: no `reconfigure`.
const DURABILITY: &str = "durability";

/// Tells the engine who leads.
pub async fn lead(pilot: Rc<Pilot>) {
    let Ok(image) = pilot.image.clone() else {
        return;
    };
    if image.manifest.elections != Elections::Agent {
        return;
    }
    let mut changed = pilot.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let (act, leader) = next_act(&pilot, &image);
        if act == Act::Nothing {
            let _ = changed.changed().await;
            continue;
        }
        match carry_out(&pilot, act, leader).await {
            Ok(()) => {
                if std::mem::take(&mut failures) > 0 {
                    pilot.update(|state| state.blocked = None);
                }
            }
            Err(error) => {
                log::event(
                    Level::Warn,
                    "the engine did not take its role",
                    &[("error", &error)],
                );
                let blocked = Blocked {
                    reason: BlockReason::VerbFailed.to_string(),
                    message: error,
                };
                pilot.update(|state| state.blocked = Some(blocked));
                failures += 1;
                tokio::time::sleep(back_off(failures - 1)).await;
            }
        }
    }
}

fn next_act(pilot: &Pilot, image: &Image) -> (Act, String) {
    let state = pilot.state.borrow();
    let (Some(_), Some(group)) = state.own(&pilot.member.id) else {
        return (Act::Nothing, String::new());
    };
    if group.lease_milliseconds.is_some() {
        return (Act::Nothing, String::new());
    }
    let founding = !group.founded && group.founder.as_ref() == Some(&pilot.member.id);
    let view = state.view.as_ref().map(|held| &held.view);
    let leader = view.and_then(|view| Leader::of(view, &pilot.member.id));
    let key = leader.as_ref().map(Leader::key).unwrap_or_default();
    let facts = Facts {
        member: &pilot.member.id,
        leader,
        founded: group.founded || (founding && (state.history.founded || !image.has(Verb::Found))),
        running: state.is_running() && !state.terminating,
        role: fresh(state.role.as_ref(), &image.manifest),
        promoted: state.session.promoted,
        followed: state.session.followed.as_deref(),
        can_follow: image.has(Verb::Follow),
        can_demote: image.has(Verb::Demote),
    };
    (decide(&facts), key)
}

async fn carry_out(pilot: &Rc<Pilot>, act: Act, leader: String) -> Result<(), String> {
    let verb = match act {
        Act::Nothing => return Ok(()),
        Act::RestartFenced => {
            pilot.update(|state| {
                state.engine.unwell = Some("it takes writes while another member leads");
            });
            return wait_for_stop(pilot).await;
        }
        Act::Promote => Verb::Promote,
        Act::Follow => Verb::Follow,
        Act::Demote => Verb::Demote,
    };
    let epoch = {
        let state = pilot.state.borrow();
        state.own(&pilot.member.id).1.map_or(0, |group| group.epoch)
    };
    let mut call = Call::own(
        verb,
        &format!("{epoch}-{}", pilot.session_name()),
        1,
        CallReason::Restart,
    );
    call.founding = pilot.state.borrow().session.founding;
    let starts = pilot.state.borrow().session.starts;
    if act == Act::Promote {
        // Before the call: also a promotion whose outcome is unknown must be undone when another
        // leads.
        pilot.update_session(|session| session.promoted = true);
    }
    let outcome = pilot.call(&call).await;
    // What `role` said before is no longer true; the next poll tells.
    pilot.update(|state| state.role = None);
    if outcome.exit != Exit::Done {
        return Err(format!("{}: {}", verb.name(), outcome.message()));
    }
    if pilot.state.borrow().session.starts == starts {
        match act {
            Act::Follow => pilot.update_session(|session| session.followed = Some(leader)),
            Act::Demote => pilot.update_session(|session| session.promoted = false),
            Act::Nothing | Act::RestartFenced | Act::Promote => {}
        }
    }
    pilot.poll_now.notify_one();
    Ok(())
}

async fn wait_for_stop(pilot: &Pilot) -> Result<(), String> {
    let mut changed = pilot.changed.subscribe();
    while pilot.state.borrow().engine.unwell.is_some() {
        changed.changed().await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Tells the engine its settings and its group's members.
pub async fn configure(pilot: Rc<Pilot>) {
    let Ok(image) = pilot.image.clone() else {
        return;
    };
    let mut changed = pilot.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let Some(change) = next_change(&pilot, &image) else {
            let _ = changed.changed().await;
            continue;
        };
        match apply(&pilot, &image, &change).await {
            Ok(()) => failures = 0,
            Err(error) => {
                pilot.update(|state| state.config_error = Some(error));
                failures += 1;
                // A corrected view is worth a try at once.
                let _ =
                    tokio::time::timeout(back_off(failures - 1), newer_view(&pilot, change.view))
                        .await;
            }
        }
    }
}

struct Change {
    /// Generation of the view held.
    view: u64,
    /// Generation of the view that the settings are of.
    generation: u64,
    wanted: Values,
    durability: Option<DurabilityLevel>,
    members: String,
    raised_memory: u64,
    tls: Option<AppliedTls>,
    call: bool,
}

/// What the running engine does not know yet.
fn next_change(pilot: &Pilot, image: &Image) -> Option<Change> {
    let state = pilot.state.borrow();
    // Nobody takes writes until a new leader's engine has its role: that comes first.
    if !state.is_running() || state.terminating || state.is_changing_role() {
        return None;
    }
    let held = state.view.as_ref()?;
    state.own(&pilot.member.id).0?;
    let (wanted, generation) = state.settings(&pilot.member.id, &image.manifest);
    let members = config::members_key(&held.view);
    let durability = held.view.durability;
    let listeners = &state.session.listeners;
    let tls = listeners.tls(&held.view, &image.manifest, log::unix_seconds());
    let news = members != state.session.members
        || tls != state.session.tls
        || durability != state.session.durability
        || state.session.reconfiguring
        || state.raised_memory > state.session.raised_memory
        || !config::untold(&state.session.told, &wanted, &image.manifest.config).is_empty();
    let call = news && image.has(Verb::Reconfigure);
    let settled = generation == state.session.applied_generation && !call;
    (!settled).then_some(Change {
        view: held.view.generation,
        generation,
        wanted,
        durability,
        members,
        raised_memory: state.raised_memory,
        tls,
        call,
    })
}

async fn apply(pilot: &Rc<Pilot>, image: &Image, change: &Change) -> Result<(), String> {
    let starts = pilot.state.borrow().session.starts;
    let mut waiting = None;
    if change.call {
        // One that fails may have taken effect: who reverts the settings must be heard, too.
        pilot.update_session(|session| session.reconfiguring = true);
        let purpose = format!("{}-{}", change.view, pilot.session_name());
        let outcome = pilot
            .call(&Call::own(
                Verb::Reconfigure,
                &purpose,
                1,
                CallReason::Config,
            ))
            .await;
        if outcome.is_cancelled() {
            return Ok(()); // It is called again.
        }
        let output: ReconfigureOutput = outcome
            .output()
            .map_err(|error| verb_failed(Verb::Reconfigure, &error).message)?;
        let wanted = change.tls.as_ref().and_then(|it| it.certificate.as_ref());
        if wanted.is_some() && wanted != output.certificate.as_ref() {
            if pilot
                .state
                .borrow()
                .view
                .as_ref()
                .is_some_and(|it| it.view.generation != change.view)
            {
                return Ok(()); // It was given a newer one, and is called again.
            }
            return Err("its port does not serve the certificate that it was given".to_owned());
        }
        waiting = Some(output.pending_restart);
    }
    if pilot.state.borrow().session.starts != starts {
        return Ok(());
    }
    pilot.update_session(|session| {
        let settled = config::settle(
            &session.applied,
            &change.wanted,
            &image.manifest.config,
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
        session.told.clone_from(&change.wanted);
        session.members.clone_from(&change.members);
    });
    pilot.update(|state| state.config_error = None);
    let applied = pilot.state.borrow().session.applied.clone();
    let note = |last_good: &mut LastGood, wanted: &Values| {
        last_good.note_live(&applied, change.generation, wanted);
    };
    pilot.note_settings(note).await;
    Ok(())
}

async fn newer_view(pilot: &Pilot, generation: u64) {
    let mut changed = pilot.changed.subscribe();
    while pilot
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
