//! The lifecycle at work: gathers the facts, asks [`backlot_member::lifecycle::decide`], takes the step,
//! again and again.
//!
//! Invariant: it is the only task that starts or stops the engine.

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_member::leadership::awaits_promotion;
use backlot_member::lifecycle::{Facts, Order, Step, decide};
use backlot_member::operation::Verdict;
use backlot_member::volume::Volume;
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::Founding;
use backlot_standard::operation::{OperationReport, OperationState};
use backlot_standard::result::{DataState, Exit, VerbError};
use backlot_standard::status::Blocked;
use backlot_standard::verb::{EngineState, Verb};

use crate::log::{self, Level};
use crate::pilot::identity;
use crate::pilot::marks::{self, FOUNDED, STARTED};
use crate::pilot::state::State;
use crate::pilot::tasks::operations;
use crate::pilot::{Pilot, disk};
use crate::protocol::ToKeeper;
use crate::volume_lock::{self, LockError};

/// How often an unusable volume is looked at.
const VOLUME: Duration = Duration::from_secs(5);
/// How long a leader whose engine has ended may take to tell the others.
const RESIGN: Duration = Duration::from_secs(1);

/// Drives the engine's life until the process ends.
pub async fn run(pilot: Rc<Pilot>) {
    let mut changed = pilot.changed.subscribe();
    loop {
        changed.borrow_and_update();
        let step = next_step(&pilot);
        let wait = take(&pilot, step).await;
        let news = changed.changed();
        match wait {
            Wait::No => {}
            Wait::For(time) => drop(tokio::time::timeout(time, news).await),
            Wait::News => drop(news.await),
        }
    }
}

/// Others need not wait for the lease of a leader that says so.
async fn resigned(pilot: &Pilot) {
    let mut changed = pilot.changed.subscribe();
    while pilot.state.borrow().leads && changed.changed().await.is_ok() {}
    while Rc::strong_count(&pilot.unsent) > 1 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

enum Wait {
    No,
    For(Duration),
    News,
}

fn next_step(pilot: &Pilot) -> Step {
    let state = pilot.state.borrow();
    let (member, group) = state.own(&pilot.member.id);
    let image = pilot.image.as_ref();
    let has = |verb| image.is_ok_and(|image| image.has(verb));
    let facts = Facts {
        terminating: state.terminating,
        manifest_error: image.err().map(String::as_str),
        view: state.view.as_ref().map(|held| held.view.generation),
        member,
        group,
        volume: &state.volume,
        alive: state.engine.running.is_some(),
        up: state.session.up,
        post_started: state.session.post_started,
        rejected: state.rejected.as_deref(),
        unwell: state.engine.unwell,
        order: state.orders.front().map(|order| order.order),
        order_stopped: state
            .orders
            .front()
            .is_some_and(|order| order.stopped || started_since(pilot, &state, &order.id)),
        held: state.held,
        pause: state.pause(),
        data: state.data,
        can_clone: has(Verb::Clone),
        needs_copy: image.is_ok_and(|image| state.needs_copy(image)),
        needs_seed: pilot.due_seed().is_some()
            && image
                .is_ok_and(|it| it.manifest.rule(Verb::LinkSeed).engine == EngineState::Stopped),
        awaits_seeds: state.seed().is_some_and(|it| it.member.is_none()),
        found_needs: image
            .ok()
            .filter(|image| image.has(Verb::Found))
            .map(|image| image.manifest.rule(Verb::Found).engine),
        found_done: state.history.founded,
        awaits_promotion: image.is_ok_and(|image| {
            let writable = state.role.as_ref().is_some_and(|role| role.value.writable);
            awaits_promotion(image.manifest.elections, group, &pilot.member.id, writable)
        }),
        founds_together: image
            .is_ok_and(|image| image.manifest.membership.founding == Founding::Together),
    };
    decide(&facts)
}

/// Whether the engine was started since the order came, seen by an earlier pilot.
fn started_since(pilot: &Pilot, state: &State, id: &str) -> bool {
    let journal = pilot.journal.borrow();
    journal.get(id).is_some_and(|entry| {
        entry.boot_id != pilot.hello.boot_id || entry.starts < state.engine.starts
    })
}

async fn take(pilot: &Rc<Pilot>, step: Step) -> Wait {
    if works_on_volume(&step) && !pilot.state.borrow().stalled_volumes.is_empty() {
        return Wait::News;
    }
    if works_on_volume(&step) && is_volume_in_use(pilot).await {
        return Wait::For(VOLUME);
    }
    match (step, &pilot.image) {
        (Step::Rest(blocked), _) => {
            show(pilot, blocked);
            return look_at_volume(pilot);
        }
        (Step::Pause(time), _) => return Wait::For(time),
        (Step::Stop(why), image) => pilot.stop(image.as_ref().ok(), why).await,
        (Step::Exit, _) => {
            log::event(
                Level::Info,
                "the engine is stopped, ending the container",
                &[],
            );
            let _ = tokio::time::timeout(RESIGN, resigned(pilot)).await;
            crate::pilot::spool::wait_until_drained(pilot).await;
            pilot.keeper.send(ToKeeper::Exit);
            // The drain changed the state, so waiting for a change would repeat this step.
            return std::future::pending().await;
        }
        (Step::Finish, _) => finish_order(pilot).await,
        (Step::Refuse(blocked), _) => refuse_order(pilot, blocked).await,
        (_, Err(_)) => return Wait::News,
        (Step::Prepare, Ok(image)) => pilot.prepare(image).await,
        (Step::Clone, Ok(image)) => pilot.clone_data(image).await,
        (Step::Seed, Ok(_)) => pilot.seed_stopped().await,
        (Step::Start { founding }, Ok(image)) => pilot.start(image, founding).await,
        (Step::PostStart, Ok(image)) => pilot.post_start(image).await,
        (Step::Found, Ok(_)) => run_order(pilot, Verb::Found).await,
        (Step::RunStopped(verb), Ok(_)) => run_order(pilot, verb).await,
    }
    Wait::No
}

/// A volume that could not be used may become usable; everything read from it is then read anew by
/// another pilot.
fn look_at_volume(pilot: &Pilot) -> Wait {
    let unusable = matches!(pilot.state.borrow().volume, Volume::Unusable { .. });
    if !unusable || pilot.state.borrow().engine.running.is_some() {
        return Wait::News;
    }
    if !matches!(
        identity::claim(&pilot.state_directory, pilot.is_volume, &pilot.member),
        Volume::Unusable { .. }
    ) {
        start_anew("the volume can be used now, starting anew");
    }
    Wait::For(VOLUME)
}

/// Whether the step begins something on the volume that a running engine does not hold.
fn works_on_volume(step: &Step) -> bool {
    match step {
        Step::Prepare
        | Step::Clone
        | Step::Seed
        | Step::Start { .. }
        | Step::Found
        | Step::RunStopped(_) => true,
        Step::Rest(_)
        | Step::Pause(_)
        | Step::Stop(_)
        | Step::PostStart
        | Step::Finish
        | Step::Refuse(_)
        | Step::Exit => false,
    }
}

/// Whether another container holds the volume's lock. Who then works on the volume takes the lock
/// itself; this look is there to wait with a reason, and to wait without calling anything.
async fn is_volume_in_use(pilot: &Rc<Pilot>) -> bool {
    let Some(path) = pilot.lock() else {
        return false;
    };
    if pilot.state.borrow().engine.running.is_some() {
        return false;
    }
    let look = move || Ok(volume_lock::take(&path).map(drop));
    let in_use = match disk::apart(look).await {
        Ok(Err(error @ LockError::InUse)) => {
            let blocked = Blocked {
                reason: BlockReason::VolumeInUse.to_string(),
                message: error.to_string(),
            };
            show(pilot, Some(blocked));
            true
        }
        Ok(Ok(()) | Err(LockError::File { .. })) | Err(_) => false,
    };
    let was_in_use = std::mem::replace(&mut pilot.state.borrow_mut().volume_in_use, in_use);
    if was_in_use && !in_use {
        start_anew("the other container has left the volume, starting anew");
    }
    in_use
}

/// Ends this pilot; the next one reads everything from the volume again.
pub fn start_anew(why: &str) {
    log::event(Level::Info, why, &[]);
    std::process::exit(0);
}

/// Shows why nothing happens. A verb that fails while the engine runs is shown by those who call
/// it.
fn show(pilot: &Pilot, blocked: Option<Blocked>) {
    let changed = {
        let state = pilot.state.borrow();
        state.engine.running.is_none() && !state.held && state.blocked != blocked
    };
    if changed {
        if let Some(blocked) = &blocked {
            log::event(
                Level::Info,
                "waiting",
                &[("reason", &blocked.reason), ("message", &blocked.message)],
            );
        }
        pilot.update(|state| state.blocked = blocked);
    }
}

fn front(pilot: &Pilot) -> Option<(String, Order)> {
    pilot
        .state
        .borrow()
        .orders
        .front()
        .map(|order| (order.id.clone(), order.order))
}

async fn finish_order(pilot: &Rc<Pilot>) {
    let Some((id, order)) = front(pilot) else {
        return;
    };
    match order {
        Order::Stop => marks::hold(pilot, true).await,
        Order::Found | Order::Restart | Order::Stopped(_) => {}
    }
    operations::amend(pilot, &id, |report: &mut OperationReport| {
        report.state = OperationState::Done;
        report.exit = Some(Exit::Done);
        report.result.changed |= matches!(order, Order::Restart | Order::Stop);
    })
    .await;
    pilot.update(|state| drop(state.orders.pop_front()));
    pilot.poll_now.notify_one();
}

async fn refuse_order(pilot: &Rc<Pilot>, blocked: Blocked) {
    let Some((id, _)) = front(pilot) else { return };
    operations::amend(pilot, &id, |report: &mut OperationReport| {
        report.state = OperationState::Failed;
        report.exit = Some(Exit::Conflict);
        report.result.error = Some(VerbError {
            code: blocked.reason.clone(),
            message: blocked.message.clone(),
        });
    })
    .await;
    pilot.update(|state| drop(state.orders.pop_front()));
}

/// Runs the verb of the order once.
async fn run_order(pilot: &Rc<Pilot>, verb: Verb) {
    let Some((id, order)) = front(pilot) else {
        return;
    };
    pilot.update(|state| state.engine.preparing = state.engine.running.is_none());
    let verdict = operations::attempt(pilot, &id, order == Order::Found).await;
    pilot.update(|state| state.engine.preparing = false);
    match verdict {
        Verdict::Done if order == Order::Found => {
            pilot.mark(STARTED).await;
            pilot.mark(FOUNDED).await;
            pilot.update(|state| {
                state.data = Some(DataState::Existing);
                state.reported_data = state.data;
                state.try_at_once();
            });
            // The order goes on until the engine is up: its report says "running" until `Finish`.
        }
        Verdict::Again(after) => {
            pilot.update(|state| state.pause_until = Some(Instant::now() + after));
        }
        Verdict::Done | Verdict::Failed => pilot.update(|state| {
            state.orders.pop_front();
            state.data = None;
            state.try_at_once();
        }),
    }
    if verb == Verb::Found {
        pilot.poll_now.notify_one();
    }
}
