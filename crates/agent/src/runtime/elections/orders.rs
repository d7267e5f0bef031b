//! Moves the engine into the role that the election has ordered.
//!
//! Invariant: a verb called for an earlier order never takes effect after a later order.

use std::mem::discriminant;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::{Acks, Engine, Order};
use backlot_member::election::{Action, Facts, next_action};
use backlot_standard::request::CallReason;
use backlot_standard::result::{DataState, Exit, RoleOutput};
use backlot_standard::verb::{Lane, Verb};
use serde_json::{Value, json};

use crate::log::{self, Level};
use crate::runtime::Runtime;
use crate::runtime::image::Image;
use crate::runtime::role_error::RoleChangeError;
use crate::runtime::state::{DEPOSED, Observed, State, fresh};
use crate::runtime::tasks::polls;
use crate::runtime::verb::directory::{CallError, Outcome};
use crate::runtime::verb::request::Call;

/// Maximum backoff after a failed verb. Kept short because an election is waiting.
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// How long the image's `fence` verb is retried on an unresponsive follower before its engine is
/// stopped.
const FENCE_RETRY_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a running verb on the leader may continue before it is cancelled, if only the required
/// write acknowledgements have changed.
const ACKS_GRACE: Duration = Duration::from_secs(1);

/// Applies the roles that the election assigns to the engine, until the process exits.
pub async fn run(runtime: Rc<Runtime>) {
    let Ok(image) = runtime.image.as_ref().cloned() else {
        return;
    };
    let mut changed = runtime.changed.subscribe();
    let mut failures = 0;
    loop {
        changed.borrow_and_update();
        let order = runtime.state.borrow().election.clone();
        let action = next(&runtime, &image);
        let (Some(order), Action::Call(_) | Action::Stop) = (order, action) else {
            let _ = changed.changed().await;
            continue;
        };
        match execute(&runtime, &image, &order, action).await {
            Ok(()) => failures = 0,
            Err(error) => {
                let message = "cannot change the replication role of the database engine";
                log::event(Level::Warn, message, &[("error", &error)]);
                failures += 1;
                let pause = MAX_BACKOFF.min(Duration::from_millis(50 << failures.min(6)));
                let _ = tokio::time::timeout(pause, runtime.order_changed(Some(&order))).await;
            }
        }
    }
}

fn next(runtime: &Runtime, image: &Image) -> Action {
    let state = runtime.state.borrow();
    let Some(order) = &state.election else {
        return Action::Wait;
    };
    next_action(&Facts {
        order,
        current_order: &state.session.current_order,
        desired_mode: state.desired_mode(),
        current_mode: state.session.current_mode,
        is_done: state.session.is_done,
        alive: is_alive(runtime, &state),
        running: state.is_running(),
        writable: fresh(state.role.as_ref(), &image.manifest).map(|role| role.writable),
        can_demote: image.has(Verb::Demote),
        can_fence: image.has(Verb::Fence),
        needs_copy: state.needs_copy(image),
    })
}

/// Whether the engine is running, or the supervisor has been asked to start it.
fn is_alive(runtime: &Runtime, state: &State) -> bool {
    state.engine.running.is_some() || runtime.supervisor.is_starting()
}

/// Returns the engine's status as input for leader election. `number` is the sequence number of the
/// current role assignment, and `before` is the previous status.
pub fn report(runtime: &Runtime, number: u64, before: &Engine) -> Engine {
    let Ok(image) = &runtime.image else {
        return Engine::default();
    };
    let is_done = next(runtime, image) == Action::Done;
    let state = runtime.state.borrow();
    // The position must include writes made under an earlier acknowledgement rule, so it must have
    // been read after the last role change.
    let is_later =
        |answer: &&Observed<RoleOutput>| state.role_set_at.is_none_or(|set_at| answer.at > set_at);
    let role = fresh(state.role.as_ref().filter(is_later), &image.manifest);
    let position = role.and_then(|role| role.position.as_ref());
    Engine {
        // A completed order can become incomplete: a follower can lose its replication stream.
        order: if is_done {
            number
        } else {
            before.order.min(number - 1)
        },
        running: is_alive(runtime, &state),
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

/// Whether the volume lacks usable data, so that a clone is needed before the engine can start.
fn lacks_data(state: &State, image: &Image) -> bool {
    use DataState::{Fresh, Incomplete, Stale, Unreadable};
    let lacks = match state.data {
        Some(Fresh | Incomplete | Stale) => true,
        // Without the `clone` verb, unreadable data must be replaced manually.
        Some(Unreadable) => image.has(Verb::Clone),
        _ => false,
    };
    lacks && state.engine.running.is_none()
}

/// Performs one step of a role change: calls a verb or stops the engine. Holds the lifecycle lock
/// during the verb, so that the engine cannot restart and invalidate the verb's result.
async fn execute(
    runtime: &Rc<Runtime>,
    image: &Image,
    order: &Order,
    action: Action,
) -> Result<(), RoleChangeError> {
    let Action::Call(verb) = action else {
        shorten_stop(runtime, image, order).await;
        return stop(runtime).await;
    };
    let lane_guard = runtime.lanes.clear(Lane::Lifecycle).await;
    if runtime.state.borrow().election.as_ref() != Some(order) || next(runtime, image) != action {
        return Ok(());
    }
    if !repeats_role(&runtime.state.borrow(), order) {
        runtime.lanes.cancel(Lane::Data);
    }
    let starts = runtime.state.borrow().session.starts;
    let desired_mode = runtime.state.borrow().desired_mode();
    let assigns_role = matches!(verb, Verb::Follow | Verb::Promote | Verb::LinkFollow);
    let (keeps_role, was_done) = {
        let state = runtime.state.borrow();
        let (session, role) = (&state.session, &state.role);
        let keeps_role = discriminant(&session.current_order) == discriminant(order)
            && session.current_mode == desired_mode;
        let takes_writes = role.as_ref().is_none_or(|role| role.value.writable);
        (keeps_role, session.is_done && takes_writes)
    };
    if assigns_role
        && !runtime.store_session(|session| session.begin(order, desired_mode))
        && verb == Verb::Promote
    {
        // A restarted runtime would wrongly assume that the engine is fenced.
        return Err(RoleChangeError::SessionNotSaved);
    }
    // An engine that already leads only needs the new acknowledgement rule.
    let verb = if keeps_role && was_done && verb == Verb::Promote && image.has(Verb::Acks) {
        Verb::Acks
    } else {
        verb
    };
    let outcome = call_with_retries(runtime, image, order, verb).await;
    runtime.update(|state| {
        state.role_set_at = Some(Instant::now());
        if !keeps_role {
            // The cached output of `role` is stale.
            state.role = None;
        }
    });
    if outcome.exit != Exit::Done {
        if let (Exit::Unsafe, Order::Follow { term, .. }) = (outcome.exit, order) {
            // Any earlier clone is insufficient.
            runtime.record_clone_term(None).await;
            runtime.update_session(|session| session.too_far_behind = Some(*term));
        }
        if !assigns_role {
            // Stop an engine that does not give up its role. Stopping needs the lifecycle lane.
            drop(lane_guard);
            stop(runtime).await?;
        }
        return Err(RoleChangeError::Verb {
            verb,
            error: outcome.error(),
        });
    }
    if runtime.state.borrow().session.starts == starts {
        runtime.update_session(|session| session.finish(verb));
    }
    // Refresh the role now: elections need the position, and clients need the new leader.
    let answered = refresh_role(runtime, starts, &outcome).await;
    if verb == Verb::Demote {
        // The engine's health as leader does not show that it can serve reads now.
        runtime.poll_now.notify_one();
    }
    answered.map_err(RoleChangeError::Poll)
}

/// Whether the role assignment `order` keeps the engine's current leader, term and data, so that a
/// running backup need not be cancelled.
fn repeats_role(state: &State, order: &Order) -> bool {
    let is_same = match (order, &state.session.current_order) {
        (Order::Lead { term, .. }, Order::Lead { term: current, .. }) => term == current,
        (Order::Follow { rebuild: false, .. }, current) => order == current,
        _ => false,
    };
    is_same && state.session.current_mode == state.desired_mode()
}

/// Updates the engine's observed role from the output of the verb that changed the role. Falls back
/// to calling the `role` verb (SPEC §5.4).
async fn refresh_role(runtime: &Runtime, starts: u32, outcome: &Outcome) -> Result<(), CallError> {
    let Ok(role) = outcome.output::<RoleOutput>() else {
        return polls::poll_role(runtime, starts).await;
    };
    runtime.update(|state| {
        if state.engine.running.is_some_and(|it| it.starts == starts) {
            state.role = Observed::now(role);
        }
    });
    Ok(())
}

/// Calls the verb, retrying `fence` if a follower is only slow. Restarting the engine on a busy
/// machine would delay the election even more.
async fn call_with_retries(
    runtime: &Rc<Runtime>,
    image: &Image,
    order: &Order,
    verb: Verb,
) -> Outcome {
    let may_write = matches!(
        runtime.state.borrow().session.current_order,
        Order::Lead { .. }
    );
    let end = Instant::now() + FENCE_RETRY_TIMEOUT;
    let mut outcome = call_for_order(runtime, image, order, verb).await;
    while Instant::now() < end {
        let holds = runtime.state.borrow().election.as_ref() == Some(order);
        if verb != Verb::Fence || may_write || !holds || outcome.exit != Exit::Unknown {
            break;
        }
        outcome = call_for_order(runtime, image, order, verb).await;
    }
    outcome
}

/// Calls the verb that gives the engine its elected role. Before a promotion, configures which
/// followers must acknowledge writes.
async fn call_for_order(
    runtime: &Rc<Runtime>,
    image: &Image,
    order: &Order,
    verb: Verb,
) -> Outcome {
    let params = match order {
        Order::Lead { term, acks } => {
            let from = names(runtime, acks);
            let rule = json!({ "epoch": term, "needed": acks.needed, "from": from });
            if verb == Verb::Acks {
                rule
            } else {
                if verb == Verb::Promote && image.has(Verb::Acks) {
                    let outcome = call_until_superseded(runtime, order, Verb::Acks, &rule).await;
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
    call_until_superseded(runtime, order, verb, &params).await
}

fn names(runtime: &Runtime, acks: &Acks) -> Vec<String> {
    let state = runtime.state.borrow();
    let known = state.electorate(&runtime.member.id).into_iter();
    known
        .filter(|(id, _)| acks.from.contains(id))
        .map(|(_, member)| member.id.clone())
        .collect()
}

/// Calls a verb, and cancels it if leader election assigns the engine a different role in the
/// meantime.
async fn call_until_superseded(
    runtime: &Runtime,
    order: &Order,
    verb: Verb,
    params: &Value,
) -> Outcome {
    let mut call = Call::own(verb, &runtime.session_name(), 1, CallReason::Restart);
    call.params = params.as_object().cloned().unwrap_or_default();
    let called = runtime.call(&call);
    tokio::pin!(called);
    tokio::select! {
        outcome = &mut called => outcome,
        () = superseded(runtime, order) => {
            runtime.lanes.cancel(Lane::Election);
            called.await
        }
    }
}

/// Waits until leader election assigns the engine a role other than `order`. Adds a grace period if
/// only the required write acknowledgements have changed.
async fn superseded(runtime: &Runtime, order: &Order) {
    runtime.order_changed(Some(order)).await;
    let term = |order: &Order| match order {
        Order::Lead { term, .. } => Some(*term),
        _ => None,
    };
    let still_leads = || {
        let now = runtime.state.borrow().election.clone();
        now.filter(|now| term(now).is_some() && term(now) == term(order))
    };
    let deposed = async {
        while let Some(now) = still_leads() {
            runtime.order_changed(Some(&now)).await;
        }
    };
    let _ = tokio::time::timeout(ACKS_GRACE, deposed).await;
}

/// Calls the image's `pre-stop` verb early during a planned link switchover, while the leader still
/// accepts writes. This shortens the engine stop that follows.
async fn shorten_stop(runtime: &Runtime, image: &Image, order: &Order) {
    let is_planned = runtime
        .state
        .borrow()
        .link_view()
        .is_some_and(|it| it.link.serves && !it.link.role.accepts_writes());
    if is_planned && matches!(order, Order::Lead { .. }) && image.has(Verb::PreStop) {
        let call = Call::own(Verb::PreStop, "link", 1, CallReason::Restart);
        tokio::select! {
            _ = runtime.call(&call) => {}
            () = runtime.order_changed(Some(order)) => {}
        }
    }
}

/// Stops the engine to end its current role. The agent restarts it immediately, with writes and
/// replication disabled.
async fn stop(runtime: &Runtime) -> Result<(), RoleChangeError> {
    let mut changed = runtime.changed.subscribe();
    // A requested start cannot be cancelled, so wait for its result.
    while runtime.supervisor.is_starting() {
        changed.changed().await?;
    }
    let starts = runtime.state.borrow().engine.starts;
    runtime.update(|state| state.engine.restart_reason = state.engine.running.map(|_| DEPOSED));
    while {
        let engine = &runtime.state.borrow().engine;
        engine.running.is_some() && engine.starts == starts
    } {
        changed.changed().await?;
    }
    Ok(())
}
