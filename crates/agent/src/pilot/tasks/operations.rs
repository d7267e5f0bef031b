//! Operations of the operator: accepted once, journaled, run in their lane, called again as their
//! answers ask.
//!
//! Invariants: an id is journaled before anything is changed for it; an operation that is done is
//! never run again; an old operator, or one that decided on a view newer than ours, is refused.

use std::rc::Rc;
use std::time::Duration;

use backlot_member::lifecycle::Order;
use backlot_member::operation::{self, Calls, Refusal, Verdict};
use backlot_member::volume::Volume;
use backlot_standard::operation::{Act, OperationReport, OperationRequest, OperationState};
use backlot_standard::result::{Exit, VerbError, VerbResult};
use backlot_standard::verb::{EngineState, Lane, Verb};

use crate::log;
use crate::pilot::Pilot;
use crate::pilot::disk;
use crate::pilot::marks;
use crate::pilot::state::PendingOrder;
use crate::pilot::tasks::journal::Entry;
use crate::pilot::tasks::requests;
use crate::pilot::verb::directory::Outcome;
use crate::pilot::verb::request::Call;

/// How long an operation waits for the engine state that its verb needs.
const ENGINE_WAIT: Duration = Duration::from_mins(10);
/// Takes an operation; its report tells where it is.
pub async fn accept(
    pilot: &Rc<Pilot>,
    request: OperationRequest,
) -> Result<OperationReport, Refusal> {
    {
        let state = pilot.state.borrow();
        let held = state.view.as_ref().map(|held| held.view.generation);
        operation::check(&request, state.seen_epoch, held)?;
        if state.terminating {
            return Err(Refusal::Leaving);
        }
    }
    let known = pilot.journal.borrow().get(&request.id).cloned();
    let attempts = match known {
        Some(entry) if entry.report.state != OperationState::Failed => return Ok(entry.report),
        Some(entry) => entry.report.attempts,
        None => 0,
    };
    pilot.update(|state| state.seen_epoch = state.seen_epoch.max(request.operator_epoch));
    let mut report = OperationReport {
        id: request.id.clone(),
        state: OperationState::Running,
        attempts,
        exit: None,
        result: VerbResult::default(),
    };
    if let Some(outcome) = requests::answer(pilot, &request).await {
        return Ok(answered(report, outcome));
    }
    if let Some((exit, code, message)) = impossible(pilot, &request) {
        fail(&mut report, exit, code, message);
        return Ok(report);
    }
    if let Some(verb) = at_once(pilot, request.act) {
        return Ok(answer(pilot, &request, verb, report).await);
    }
    let act = request.act;
    let entry = Entry {
        number: 0,
        request,
        report: report.clone(),
        handle: None,
        since: log::unix_seconds(),
        unknowns: 0,
        boot_id: pilot.hello.boot_id.clone(),
        starts: pilot.state.borrow().engine.starts,
    };
    let id = report.id.clone();
    if let Err(error) = write(pilot, entry).await {
        pilot.journal.borrow_mut().remove(&id);
        fail(
            &mut report,
            Exit::Failed,
            "JournalUnwritable",
            format!("the operation cannot be journaled: {error}"),
        );
        return Ok(report);
    }
    if matches!(act, Act::Restart | Act::Verb(Verb::Found)) {
        marks::hold(pilot, false).await;
        // Who asks for a restart wants refused settings to be tried again.
        pilot
            .note_settings(|last_good, _| last_good.forgive())
            .await;
    }
    begin(pilot, &id);
    Ok(report)
}

/// Why the operation cannot be done here at all.
fn impossible(pilot: &Pilot, request: &OperationRequest) -> Option<(Exit, &'static str, String)> {
    let image = match &pilot.image {
        Ok(image) => image,
        Err(error) => return Some((Exit::Failed, "ManifestInvalid", error.clone())),
    };
    match &pilot.state.borrow().volume {
        Volume::Foreign { message } => {
            return Some((Exit::Conflict, "ForeignVolume", message.clone()));
        }
        Volume::Unusable { message } => {
            return Some((Exit::Failed, "VolumeUnusable", message.clone()));
        }
        Volume::None | Volume::Ours { .. } => {}
    }
    match request.act {
        Act::Verb(verb) if verb != Verb::Found && !image.has(verb) => Some((
            Exit::Unsupported,
            "NoSuchVerb",
            format!("the image has no verb {}", verb.name()),
        )),
        Act::Verb(_) | Act::Restart | Act::Stop => None,
    }
}

/// The verb of an act that is asked for its answer now, so nothing of it is journaled or told to others: one that only reads,
/// or is about an object, which must never be dropped by a request of long ago.
fn at_once(pilot: &Pilot, act: Act) -> Option<Verb> {
    let (Act::Verb(verb), Ok(image)) = (act, &pilot.image) else {
        return None;
    };
    (verb == Verb::Object || image.manifest.rule(verb).lane == Lane::Observe).then_some(verb)
}

async fn answer(
    pilot: &Pilot,
    request: &OperationRequest,
    verb: Verb,
    mut report: OperationReport,
) -> OperationReport {
    let needs_running = pilot
        .image
        .as_ref()
        .is_ok_and(|image| image.manifest.rule(verb).engine == EngineState::Running);
    if needs_running && !pilot.state.borrow().is_running() {
        fail(
            &mut report,
            Exit::EngineState,
            "EngineNotRunning",
            "the engine does not run now".to_owned(),
        );
        return report;
    }
    let call = Call {
        verb,
        operation_id: request.id.clone(),
        attempt: 1,
        reason: request.reason,
        subject: request.subject.clone(),
        via: request.via.clone(),
        params: request.params.clone(),
        founding: false,
    };
    let outcome = pilot.call(&call).await;
    // Grants go with their object, and may wait for it.
    if verb == Verb::Object && call.params.get("act").is_some_and(|it| it != "read") {
        pilot.update_session(|session| session.are_accounts_stale = true);
    }
    answered(report, outcome)
}

/// The report of what was done at once.
fn answered(report: OperationReport, outcome: Outcome) -> OperationReport {
    let state = if outcome.exit == Exit::Done {
        OperationState::Done
    } else {
        OperationState::Failed
    };
    OperationReport {
        state,
        attempts: 1,
        exit: Some(outcome.exit),
        result: outcome.result,
        ..report
    }
}

fn fail(report: &mut OperationReport, exit: Exit, code: &str, message: String) {
    report.state = OperationState::Failed;
    report.exit = Some(exit);
    report.result.error = Some(VerbError {
        code: code.to_owned(),
        message,
    });
}

/// Goes on with the operations that an earlier pilot left.
pub fn resume(pilot: &Rc<Pilot>) {
    let running: Vec<String> = {
        let journal = pilot.journal.borrow();
        journal
            .entries()
            .into_iter()
            .filter(|entry| entry.is_running())
            .map(|entry| entry.report.id.clone())
            .collect()
    };
    for id in running {
        begin(pilot, &id);
    }
}

fn begin(pilot: &Rc<Pilot>, id: &str) {
    let Some(act) = pilot
        .journal
        .borrow()
        .get(id)
        .map(|entry| entry.request.act)
    else {
        return;
    };
    let manifest = pilot.image.as_ref().ok().map(|image| &image.manifest);
    match Order::of(act, manifest) {
        Some(order) => {
            pilot.update(|state| {
                state.rejected = None;
                state.orders.push_back(PendingOrder {
                    id: id.to_owned(),
                    order,
                    stopped: false,
                });
                state.try_at_once();
            });
        }
        None => drop(tokio::task::spawn_local(drive(
            pilot.clone(),
            id.to_owned(),
        ))),
    }
}

/// Calls the verb of an operation until it is done or has failed.
async fn drive(pilot: Rc<Pilot>, id: String) {
    loop {
        if !engine_fits(&pilot, &id).await {
            amend(&pilot, &id, |report| {
                let message = format!("the engine did not run within {} s", ENGINE_WAIT.as_secs());
                fail(report, Exit::EngineState, "EngineNotRunning", message);
            })
            .await;
            return;
        }
        let verdict = attempt(&pilot, &id, false).await;
        pilot.poll_now.notify_one();
        match verdict {
            Verdict::Done | Verdict::Failed => return,
            Verdict::Again(after) => tokio::time::sleep(after).await,
        }
    }
}

/// Waits until the engine is as the verb needs it, and until this pilot may begin something.
async fn engine_fits(pilot: &Pilot, id: &str) -> bool {
    let act = pilot
        .journal
        .borrow()
        .get(id)
        .map(|entry| entry.request.act);
    let needs_running = match (act, &pilot.image) {
        (Some(Act::Verb(verb)), Ok(image)) => {
            image.manifest.rule(verb).engine == EngineState::Running
        }
        _ => false,
    };
    let mut changed = pilot.changed.subscribe();
    let fits = async {
        loop {
            changed.borrow_and_update();
            let fits = {
                let state = pilot.state.borrow();
                !state.terminating && (!needs_running || state.is_running())
            };
            if fits || changed.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::time::timeout(ENGINE_WAIT, fits).await.is_ok()
}

/// Calls the verb of an operation once, and journals before and after.
pub async fn attempt(pilot: &Rc<Pilot>, id: &str, founding: bool) -> Verdict {
    let Some(mut entry) = pilot.journal.borrow().get(id).cloned() else {
        return Verdict::Failed;
    };
    let Act::Verb(verb) = entry.request.act else {
        return Verdict::Failed;
    };
    entry.report.attempts += 1;
    if let Err(error) = write(pilot, entry.clone()).await {
        let message = format!("the attempt cannot be journaled, so it was not begun: {error}");
        amend(pilot, id, |report| {
            fail(report, Exit::Failed, "JournalUnwritable", message);
        })
        .await;
        return Verdict::Failed;
    }
    let mut params = entry.request.params.clone();
    if let Some(handle) = &entry.handle {
        params.insert("handle".to_owned(), handle.as_str().into());
    }
    let call = Call {
        verb,
        operation_id: entry.report.id.clone(),
        attempt: entry.report.attempts,
        reason: entry.request.reason,
        subject: entry.request.subject.clone(),
        via: entry.request.via.clone(),
        params,
        founding,
    };
    let outcome = pilot.call(&call).await;
    let long = pilot
        .image
        .as_ref()
        .is_ok_and(|image| image.manifest.rule(verb).long);
    if outcome.exit == Exit::Unknown {
        entry.unknowns += 1;
    }
    let calls = Calls {
        attempts: entry.report.attempts,
        unknowns: entry.unknowns,
        long: long.then(|| log::unix_seconds() - entry.since),
    };
    let verdict = operation::judge(outcome.exit, outcome.result.retry.as_ref(), calls);
    let Outcome {
        exit,
        result,
        scratch,
    } = outcome;
    drop(scratch);
    entry.handle = result.handle.clone().or(entry.handle);
    // A founding goes on after its verb; who drives it ends the operation.
    entry.report.state = match verdict {
        Verdict::Done if founding => OperationState::Running,
        Verdict::Done => OperationState::Done,
        Verdict::Again(_) => OperationState::Running,
        Verdict::Failed => OperationState::Failed,
    };
    entry.report.exit = Some(exit);
    entry.report.result = result;
    keep(pilot, entry).await;
    verdict
}

/// Changes a report and journals it.
pub async fn amend(pilot: &Rc<Pilot>, id: &str, change: impl FnOnce(&mut OperationReport)) {
    let Some(mut entry) = pilot.journal.borrow().get(id).cloned() else {
        return;
    };
    change(&mut entry.report);
    keep(pilot, entry).await;
}

/// Journals an outcome. When the disk does not take it, it is at least kept in memory.
async fn keep(pilot: &Rc<Pilot>, entry: Entry) {
    let id = entry.report.id.clone();
    if let Err(error) = write(pilot, entry).await {
        let fields: [(&str, &dyn std::fmt::Display); 2] = [("operation", &id), ("error", &error)];
        log::event(
            log::Level::Error,
            "the outcome cannot be journaled, it is kept in memory only",
            &fields,
        );
    }
}

async fn write(pilot: &Rc<Pilot>, entry: Entry) -> std::io::Result<()> {
    let _one = pilot.journal_writes.lock().await;
    let line = pilot
        .journal
        .borrow_mut()
        .put(entry, &pilot.state_directory);
    pilot.update(|_| ());
    disk::apart(move || line.write()).await
}
