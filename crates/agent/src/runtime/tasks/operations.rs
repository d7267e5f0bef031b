//! Accepts, journals, runs and retries the operations that the operator requests.
//!
//! Invariants: an operation is journaled before it changes anything. A completed operation never
//! runs again. A request is rejected if its operator epoch is stale or it depends on a view that
//! this member has not received.

use std::rc::Rc;
use std::time::Duration;

use backlot_member::lifecycle::Order;
use backlot_member::operation::{self, Calls, Refusal, Verdict};
use backlot_member::progress::Tracker;
use backlot_member::volume::Volume;
use backlot_standard::operation::{
    OperationAction, OperationReport, OperationRequest, OperationState,
};
use backlot_standard::result::{Exit, VerbError, VerbResult};
use backlot_standard::verb::{EngineState, Lane, Verb};

use crate::log;
use crate::runtime::Runtime;
use crate::runtime::disk;
use crate::runtime::marks;
use crate::runtime::state::PendingOrder;
use crate::runtime::tasks::journal::Entry;
use crate::runtime::tasks::requests;
use crate::runtime::verb::directory::Outcome;
use crate::runtime::verb::request::Call;

/// How long an operation waits for the engine to be running or stopped, as its verb requires.
const ENGINE_WAIT: Duration = Duration::from_mins(10);
/// Accepts an operation and returns its current report.
///
/// # Errors
///
/// Fails if the id is invalid, the operator epoch is stale, the required view has not arrived or
/// the container is terminating.
pub async fn accept(
    runtime: &Rc<Runtime>,
    request: OperationRequest,
) -> Result<OperationReport, Refusal> {
    {
        let state = runtime.state.borrow();
        let held = state.view.as_ref().map(|held| held.view.generation);
        operation::check(&request, state.seen_epoch, held)?;
        if state.terminating {
            return Err(Refusal::Terminating);
        }
    }
    let known = runtime.journal.borrow().get(&request.id).cloned();
    let attempts = match known {
        Some(entry) if entry.report.state != OperationState::Failed => return Ok(entry.report),
        Some(entry) => entry.report.attempts,
        None => 0,
    };
    runtime.update(|state| state.seen_epoch = state.seen_epoch.max(request.operator_epoch));
    let mut report = OperationReport {
        id: request.id.clone(),
        state: OperationState::Running,
        attempts,
        exit: None,
        result: VerbResult::default(),
        throughput: None,
    };
    if let Some(outcome) = requests::answer(runtime, &request).await {
        return Ok(synchronous_report(report, outcome));
    }
    if let Some((exit, code, message)) = rejection(runtime, &request) {
        fail(&mut report, exit, code, message);
        return Ok(report);
    }
    if let Some(verb) = synchronous_verb(runtime, request.act) {
        return Ok(answer(runtime, &request, verb, report).await);
    }
    let act = request.act;
    let entry = Entry {
        number: 0,
        request,
        report: report.clone(),
        handle: None,
        tracker: Tracker::default(),
        unknowns: 0,
        boot_id: runtime.hello.boot_id.clone(),
        starts: runtime.state.borrow().engine.starts,
    };
    let id = report.id.clone();
    if let Err(error) = write(runtime, entry).await {
        runtime.journal.borrow_mut().remove(&id);
        fail(
            &mut report,
            Exit::Failed,
            "JournalUnwritable",
            format!("cannot record the operation on the volume: {error}"),
        );
        return Ok(report);
    }
    if matches!(
        act,
        OperationAction::Restart | OperationAction::Verb(Verb::Found)
    ) {
        marks::hold(runtime, false).await;
        // An explicit restart retries settings that the engine has rejected.
        runtime
            .update_last_good(|last_good, _| last_good.clear_failure())
            .await;
    }
    begin(runtime, &id);
    Ok(report)
}

/// Returns the reason why this member cannot run the operation, if any.
fn rejection(
    runtime: &Runtime,
    request: &OperationRequest,
) -> Option<(Exit, &'static str, String)> {
    let image = match &runtime.image {
        Ok(image) => image,
        Err(error) => return Some((Exit::Failed, "ManifestInvalid", error.to_string())),
    };
    match &runtime.state.borrow().volume {
        Volume::Foreign { message } => {
            return Some((Exit::Conflict, "ForeignVolume", message.clone()));
        }
        Volume::Unusable { message } => {
            return Some((Exit::Failed, "VolumeUnusable", message.clone()));
        }
        Volume::None | Volume::Ours { .. } => {}
    }
    match request.act {
        OperationAction::Verb(verb) if verb != Verb::Found && !image.has(verb) => Some((
            Exit::Unsupported,
            "NoSuchVerb",
            format!(
                "the image does not implement the `{}` command, which this operation requires",
                verb.name()
            ),
        )),
        OperationAction::Verb(_) | OperationAction::Restart | OperationAction::Stop => None,
    }
}

/// Returns the operation's verb if it runs immediately, without being recorded in the journal or
/// the status. That applies to read-only verbs, and to the `object` verb, because replaying it
/// could drop a database object.
fn synchronous_verb(runtime: &Runtime, act: OperationAction) -> Option<Verb> {
    let (OperationAction::Verb(verb), Ok(image)) = (act, &runtime.image) else {
        return None;
    };
    (verb == Verb::Object || image.manifest.rule(verb).lane == Lane::Observe).then_some(verb)
}

async fn answer(
    runtime: &Runtime,
    request: &OperationRequest,
    verb: Verb,
    mut report: OperationReport,
) -> OperationReport {
    let needs_running = runtime
        .image
        .as_ref()
        .is_ok_and(|image| image.manifest.rule(verb).engine == EngineState::Running);
    if needs_running && !runtime.state.borrow().is_running() {
        fail(
            &mut report,
            Exit::EngineState,
            "EngineNotRunning",
            "the operation cannot run because the engine is not running".to_owned(),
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
        bootstrapping: false,
    };
    let outcome = runtime.call(&call).await;
    // Reapply accounts: grants are dropped with their object, or may be waiting for it.
    if verb == Verb::Object && call.params.get("act").is_some_and(|it| it != "read") {
        runtime.update_session(|session| session.are_accounts_stale = true);
    }
    synchronous_report(report, outcome)
}

/// Builds the report of a synchronous operation.
fn synchronous_report(report: OperationReport, outcome: Outcome) -> OperationReport {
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

/// Resumes the operations that a previous runtime left running.
pub fn resume(runtime: &Rc<Runtime>) {
    let running: Vec<String> = {
        let journal = runtime.journal.borrow();
        journal
            .entries()
            .into_iter()
            .filter(|entry| entry.is_running())
            .map(|entry| entry.report.id.clone())
            .collect()
    };
    for id in running {
        begin(runtime, &id);
    }
}

fn begin(runtime: &Rc<Runtime>, id: &str) {
    let Some(act) = runtime
        .journal
        .borrow()
        .get(id)
        .map(|entry| entry.request.act)
    else {
        return;
    };
    let manifest = runtime.image.as_ref().ok().map(|image| &image.manifest);
    match Order::of(act, manifest) {
        Some(order) => {
            runtime.update(|state| {
                state.rejected = None;
                state.orders.push_back(PendingOrder {
                    id: id.to_owned(),
                    order,
                    stopped: false,
                });
                state.reset_backoff();
            });
        }
        None => drop(tokio::task::spawn_local(drive(
            runtime.clone(),
            id.to_owned(),
        ))),
    }
}

/// Calls the verb of an operation until it is done or has failed.
async fn drive(runtime: Rc<Runtime>, id: String) {
    loop {
        if !wait_for_engine(&runtime, &id).await {
            amend(&runtime, &id, |report| {
                let message = format!(
                    "the engine did not start within {} s",
                    ENGINE_WAIT.as_secs()
                );
                fail(report, Exit::EngineState, "EngineNotRunning", message);
            })
            .await;
            return;
        }
        let verdict = attempt(&runtime, &id, false).await;
        runtime.poll_now.notify_one();
        match verdict {
            Verdict::Done | Verdict::Failed => return,
            Verdict::Retry(after) => tokio::time::sleep(after).await,
        }
    }
}

/// Waits until the engine is in the state that the verb requires and the container is not
/// terminating. Returns false on timeout.
async fn wait_for_engine(runtime: &Runtime, id: &str) -> bool {
    let act = runtime
        .journal
        .borrow()
        .get(id)
        .map(|entry| entry.request.act);
    let needs_running = match (act, &runtime.image) {
        (Some(OperationAction::Verb(verb)), Ok(image)) => {
            image.manifest.rule(verb).engine == EngineState::Running
        }
        _ => false,
    };
    let mut changed = runtime.changed.subscribe();
    let fits = async {
        loop {
            changed.borrow_and_update();
            let fits = {
                let state = runtime.state.borrow();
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
pub async fn attempt(runtime: &Rc<Runtime>, id: &str, bootstrapping: bool) -> Verdict {
    let Some(mut entry) = runtime.journal.borrow().get(id).cloned() else {
        return Verdict::Failed;
    };
    let OperationAction::Verb(verb) = entry.request.act else {
        return Verdict::Failed;
    };
    entry.report.attempts += 1;
    if let Err(error) = write(runtime, entry.clone()).await {
        let message = format!(
            "the operation was not started because the agent cannot record the attempt on disk: \
             {error}"
        );
        amend(runtime, id, |report| {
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
        bootstrapping,
    };
    let outcome = runtime.call(&call).await;
    let long = runtime
        .image
        .as_ref()
        .is_ok_and(|image| image.manifest.rule(verb).long);
    if outcome.exit == Exit::Unknown {
        entry.unknowns += 1;
    }
    let now = log::unix_seconds();
    if entry.tracker.record(outcome.result.progress.as_ref(), now) {
        entry.unknowns = 0;
    }
    let stalled_seconds = entry.tracker.stalled_seconds(now);
    let calls = Calls {
        attempts: entry.report.attempts,
        unknowns: entry.unknowns,
        is_stalled: long.then_some(stalled_seconds.is_some()),
    };
    let verdict = operation::classify_exit(outcome.exit, outcome.result.retry.as_ref(), calls);
    let Outcome {
        exit,
        result,
        scratch,
    } = outcome;
    drop(scratch);
    entry.handle = result.handle.clone().or(entry.handle);
    // A bootstrap continues after its verb. The lifecycle driver completes the operation.
    entry.report.state = match verdict {
        Verdict::Done if bootstrapping => OperationState::Running,
        Verdict::Done => OperationState::Done,
        Verdict::Retry(_) => OperationState::Running,
        Verdict::Failed => OperationState::Failed,
    };
    entry.report.exit = Some(exit);
    entry.report.result = result;
    entry.report.throughput = entry.tracker.throughput();
    if let (Exit::Pending, Verdict::Failed, Some(seconds)) = (exit, verdict, stalled_seconds) {
        let message = format!(
            "`{}` has made no progress for {} minutes",
            verb.name(),
            seconds / 60
        );
        fail(&mut entry.report, exit, "Stalled", message);
    }
    record_outcome(runtime, entry).await;
    verdict
}

/// Updates the reported state of operation `id` and writes it to the journal on disk.
pub async fn amend(runtime: &Rc<Runtime>, id: &str, change: impl FnOnce(&mut OperationReport)) {
    let Some(mut entry) = runtime.journal.borrow().get(id).cloned() else {
        return;
    };
    change(&mut entry.report);
    record_outcome(runtime, entry).await;
}

/// Writes an operation's outcome to the journal on disk. If the write fails, the outcome is kept in
/// memory.
async fn record_outcome(runtime: &Rc<Runtime>, entry: Entry) {
    let id = entry.report.id.clone();
    if let Err(error) = write(runtime, entry).await {
        let fields: [(&str, &dyn std::fmt::Display); 2] = [("operation", &id), ("error", &error)];
        log::event(
            log::Level::Error,
            "cannot write the operation's result to the journal on disk; it is kept in memory \
             only",
            &fields,
        );
    }
}

async fn write(runtime: &Rc<Runtime>, entry: Entry) -> std::io::Result<()> {
    let _guard = runtime.journal_writes.lock().await;
    let line = runtime
        .journal
        .borrow_mut()
        .put(entry, &runtime.state_directory);
    runtime.update(|_| ());
    disk::run_blocking(move || line.write()).await
}
