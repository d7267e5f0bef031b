//! Brings the engine to where the election's order wants it.
//!
//! Invariant: a verb that was asked for under an earlier order never takes effect after a later one.

use std::mem::discriminant;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::{Acks, Engine, Order};
use backlot_member::election::{Act, Facts, next_act};
use backlot_standard::request::CallReason;
use backlot_standard::result::{DataState, Exit, RoleOutput};
use backlot_standard::verb::{Lane, Verb};
use serde_json::{Value, json};

use crate::log::{self, Level};
use crate::pilot::Pilot;
use crate::pilot::image::Image;
use crate::pilot::state::{Answer, DEPOSED, State, fresh};
use crate::pilot::tasks::polls;
use crate::pilot::verb::directory::Outcome;
use crate::pilot::verb::request::Call;

/// Longest pause after a verb that failed; an election waits for it.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a follower's engine is told again that it gets no more data, before it is stopped for not answering.
const PATIENCE_WITH_FOLLOWERS: Duration = Duration::from_secs(4);
/// How long a leader's engine may go on taking up who confirms writes, when that has changed again.
const TO_CONFIRM: Duration = Duration::from_secs(1);

/// Carries out orders until the process ends.
pub async fn obey(pilot: Rc<Pilot>) {
    let Ok(image) = pilot.image.clone() else {
        return;
    };
    let mut changed = pilot.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let order = pilot.state.borrow().election.clone();
        let act = next(&pilot, &image);
        let (Some(order), Act::Call(_) | Act::Stop) = (order, act) else {
            let _ = changed.changed().await;
            continue;
        };
        match carry_out(&pilot, &image, &order, act).await {
            Ok(()) => failures = 0,
            Err(error) => {
                let message = "the engine did not take its role";
                log::event(Level::Warn, message, &[("error", &error)]);
                failures += 1;
                let pause = PAUSE.min(Duration::from_millis(50 << failures.min(6)));
                let _ = tokio::time::timeout(pause, pilot.another_order(Some(&order))).await;
            }
        }
    }
}

fn next(pilot: &Pilot, image: &Image) -> Act {
    let state = pilot.state.borrow();
    let Some(order) = &state.election else {
        return Act::Wait;
    };
    next_act(&Facts {
        order,
        under: &state.session.under,
        lead: state.lead(),
        led: state.session.lead,
        is_done: state.session.is_done,
        alive: is_alive(pilot, &state),
        running: state.is_running(),
        writable: fresh(state.role.as_ref(), &image.manifest).map(|role| role.writable),
        can_demote: image.has(Verb::Demote),
        can_fence: image.has(Verb::Fence),
        needs_copy: state.needs_copy(image),
    })
}

/// Also while it is asked for: nobody can call that back.
fn is_alive(pilot: &Pilot, state: &State) -> bool {
    state.engine.running.is_some() || pilot.keeper.is_starting()
}

/// What the election must know of the engine; `number` is that of the present order, `before` what it was
/// told last.
pub fn report(pilot: &Pilot, number: u64, before: &Engine) -> Engine {
    let Ok(image) = &pilot.image else {
        return Engine::default();
    };
    let is_done = next(pilot, image) == Act::Done;
    let state = pilot.state.borrow();
    // Also what a leader wrote under an earlier rule counts, so that its position must be a later one.
    let is_later = |answer: &&Answer<RoleOutput>| state.told_at.is_none_or(|told| answer.at > told);
    let role = fresh(state.role.as_ref().filter(is_later), &image.manifest);
    let position = role.and_then(|role| role.position.as_ref());
    Engine {
        // What was done may be undone: a follower can lose its leader's stream.
        order: if is_done {
            number
        } else {
            before.order.min(number - 1)
        },
        running: is_alive(pilot, &state),
        offset: position
            .filter(|_| state.is_running())
            .map(|position| position.offset),
        too_far_behind: (state.session.too_far_behind).or_else(|| {
            state
                .register
                .as_ref()
                .filter(|_| lacks_data(&state, image))
                .map(|it| it.term)
        }),
        copied_in: state.copied_in,
        unfit: state
            .reported_health(&image.manifest)
            .is_some_and(|health| !health.ready),
    }
}

/// Whether the volume holds nothing that an engine can be started with, and a copy must come first.
fn lacks_data(state: &State, image: &Image) -> bool {
    use DataState::{Fresh, Incomplete, Stale, Unreadable};
    let lacks = match state.data {
        Some(Fresh | Incomplete | Stale) => true,
        // Without the verb nothing replaces it: a person does.
        Some(Unreadable) => image.has(Verb::Clone),
        _ => false,
    };
    lacks && state.engine.running.is_none()
}

/// Holds the lifecycle lane during a verb. That prevents an engine restart, so what the verb has read stays valid.
async fn carry_out(
    pilot: &Rc<Pilot>,
    image: &Image,
    order: &Order,
    act: Act,
) -> Result<(), String> {
    let Act::Call(verb) = act else {
        shorten_stop(pilot, image, order).await;
        return stop(pilot).await;
    };
    let quiet = pilot.lanes.clear(Lane::Lifecycle).await;
    if pilot.state.borrow().election.as_ref() != Some(order) || next(pilot, image) != act {
        return Ok(());
    }
    let (starts, lead) = (
        pilot.state.borrow().session.starts,
        pilot.state.borrow().lead(),
    );
    let gives = matches!(verb, Verb::Follow | Verb::Promote | Verb::LinkFollow);
    let (keeps_role, was_done) = {
        let state = pilot.state.borrow();
        let (session, role) = (&state.session, &state.role);
        let keeps_role =
            discriminant(&session.under) == discriminant(order) && session.lead == lead;
        let takes_writes = role.as_ref().is_none_or(|role| role.value.writable);
        (keeps_role, session.is_done && takes_writes)
    };
    if gives && !pilot.store_session(|session| session.begin(order, lead)) && verb == Verb::Promote
    {
        // Another pilot would take it for fenced.
        return Err("that it may take writes cannot be remembered".to_owned());
    }
    // Who leads already only learns who confirms writes.
    let verb = if keeps_role && was_done && verb == Verb::Promote && image.has(Verb::Acks) {
        Verb::Acks
    } else {
        verb
    };
    let outcome = tell_until_it_answers(pilot, image, order, verb).await;
    pilot.update(|state| {
        state.told_at = Some(Instant::now());
        if !keeps_role {
            // What `role` said before is no longer true.
            state.role = None;
        }
    });
    if outcome.exit != Exit::Done {
        if let (Exit::Unsafe, Order::Follow { term, .. }) = (outcome.exit, order) {
            // Whatever was copied before is not enough.
            pilot.note_copy(None).await;
            pilot.update_session(|session| session.too_far_behind = Some(*term));
        }
        if !gives {
            // An election does not wait for an engine that does not let go; its stop needs the lane.
            drop(quiet);
            stop(pilot).await?;
        }
        return Err(format!("{}: {}", verb.name(), outcome.message()));
    }
    if pilot.state.borrow().session.starts == starts {
        pilot.update_session(|session| session.finish(verb));
    }
    // Elections wait for the position, and clients for the news that there is a leader.
    let answered = refresh_role(pilot, starts, &outcome).await;
    if verb == Verb::Demote {
        // Its health as the leader does not show that it can serve readers now.
        pilot.poll_now.notify_one();
    }
    answered
}

/// Takes the role from the output of the verb that changed it, or else calls `role` (SPEC §5.4).
async fn refresh_role(pilot: &Pilot, starts: u32, outcome: &Outcome) -> Result<(), String> {
    let Ok(role) = outcome.output::<RoleOutput>() else {
        return polls::ask_role(pilot, starts).await;
    };
    pilot.update(|state| {
        if state.engine.running.is_some_and(|it| it.starts == starts) {
            state.role = Answer::now(role);
        }
    });
    Ok(())
}

/// Calls the verb, and again if a follower's engine is only slow to leave its leader: a busy machine must not cost it its
/// engine, for which others would wait even longer.
async fn tell_until_it_answers(
    pilot: &Rc<Pilot>,
    image: &Image,
    order: &Order,
    verb: Verb,
) -> Outcome {
    let may_write = matches!(pilot.state.borrow().session.under, Order::Lead { .. });
    let end = Instant::now() + PATIENCE_WITH_FOLLOWERS;
    let mut outcome = tell(pilot, image, order, verb).await;
    while Instant::now() < end {
        let holds = pilot.state.borrow().election.as_ref() == Some(order);
        if verb != Verb::Fence || may_write || !holds || outcome.exit != Exit::Unknown {
            break;
        }
        outcome = tell(pilot, image, order, verb).await;
    }
    outcome
}

/// Calls the verb that brings about the order; who confirms writes is settled before the first write.
async fn tell(pilot: &Rc<Pilot>, image: &Image, order: &Order, verb: Verb) -> Outcome {
    let params = match order {
        Order::Lead { term, acks } => {
            let from = names(pilot, acks);
            let rule = json!({ "epoch": term, "needed": acks.needed, "from": from });
            if verb == Verb::Acks {
                rule
            } else {
                if verb == Verb::Promote && image.has(Verb::Acks) {
                    let outcome = call_under(pilot, order, Verb::Acks, &rule).await;
                    if outcome.exit != Exit::Done {
                        return outcome;
                    }
                }
                json!({ "epoch": term })
            }
        }
        Order::Follow { rebuild, .. } if verb == Verb::Follow => json!({ "mayDiscard": rebuild }),
        _ => json!({}),
    };
    call_under(pilot, order, verb, &params).await
}

fn names(pilot: &Pilot, acks: &Acks) -> Vec<String> {
    let state = pilot.state.borrow();
    let known = state.electorate(&pilot.member.id).into_iter();
    known
        .filter(|(id, _)| acks.from.contains(id))
        .map(|(_, member)| member.id.clone())
        .collect()
}

/// Calls a verb, and ends it when another order comes; soon if only who confirms writes is to be another.
async fn call_under(pilot: &Pilot, order: &Order, verb: Verb, params: &Value) -> Outcome {
    let mut call = Call::own(verb, &pilot.session_name(), 1, CallReason::Restart);
    call.params = params.as_object().cloned().unwrap_or_default();
    let called = pilot.call(&call);
    tokio::pin!(called);
    tokio::select! {
        outcome = &mut called => outcome,
        () = overtaken(pilot, order) => {
            pilot.lanes.cancel(Lane::Election);
            called.await
        }
    }
}

/// Resolves when the order no longer holds; a little later if only who confirms writes is to be another.
async fn overtaken(pilot: &Pilot, order: &Order) {
    pilot.another_order(Some(order)).await;
    let term = |order: &Order| match order {
        Order::Lead { term, .. } => Some(*term),
        _ => None,
    };
    let still_leads = || {
        let now = pilot.state.borrow().election.clone();
        now.filter(|now| term(now).is_some() && term(now) == term(order))
    };
    let deposed = async {
        while let Some(now) = still_leads() {
            pilot.another_order(Some(&now)).await;
        }
    };
    let _ = tokio::time::timeout(TO_CONFIRM, deposed).await;
}

/// A leader that only a planned switchover of its link stops takes writes until then.
async fn shorten_stop(pilot: &Pilot, image: &Image, order: &Order) {
    let is_planned = pilot
        .state
        .borrow()
        .link_view()
        .is_some_and(|it| it.link.serves && !it.link.role.takes_writes());
    if is_planned && matches!(order, Order::Lead { .. }) && image.has(Verb::PreStop) {
        let call = Call::own(Verb::PreStop, "link", 1, CallReason::Restart);
        tokio::select! {
            _ = pilot.call(&call) => {}
            () = pilot.another_order(Some(order)) => {}
        }
    }
}

/// Stops the engine, which is started again at once, and fenced.
async fn stop(pilot: &Pilot) -> Result<(), String> {
    let mut changed = pilot.changed.subscribe();
    // Nobody can call back an engine that was asked for.
    while pilot.keeper.is_starting() {
        changed.changed().await.map_err(|error| error.to_string())?;
    }
    let starts = pilot.state.borrow().engine.starts;
    pilot.update(|state| state.engine.unwell = state.engine.running.map(|_| DEPOSED));
    while {
        let engine = &pilot.state.borrow().engine;
        engine.running.is_some() && engine.starts == starts
    } {
        changed.changed().await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
