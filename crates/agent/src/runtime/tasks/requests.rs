//! Manual switchover and quorum recovery in groups with agent elections. The agents implement both,
//! not the image.
//!
//! Invariant: a request is withdrawn before its response is sent, so it cannot take effect later.

use std::rc::Rc;
use std::time::Duration;

use backlot_election::{Input, MemberId, Order, Voters};
use backlot_standard::operation::{OperationAction, OperationRequest};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Exit, VerbResult};
use backlot_standard::verb::Verb;

use crate::runtime::Runtime;
use crate::runtime::state::State;
use crate::runtime::verb::directory::Outcome;
use crate::runtime::verb::request::Call;

/// Exit, error code and message of a failed request.
type Refusal = (Exit, &'static str, String);

/// Timeout for a switchover or quorum recovery request. It covers several periods of the leader
/// lease.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(250);

/// Handles a switchover or recovery. Returns `None` for other actions, or without agent elections.
pub async fn answer(runtime: &Rc<Runtime>, request: &OperationRequest) -> Option<Outcome> {
    if !matches!(
        request.act,
        OperationAction::Verb(Verb::Switchover | Verb::Recover)
    ) {
        return None;
    }
    {
        let mut state = runtime.state.borrow_mut();
        state.own(&runtime.member.id).1?.lease_milliseconds?;
        if std::mem::replace(&mut state.requested, true) {
            let message = "an earlier switchover or quorum recovery request is still in progress";
            return Some(Outcome::failed(Exit::Busy, "Busy", message));
        }
    }
    let (runtime, request) = (runtime.clone(), request.clone());
    let work = async move {
        let outcome = match request.act {
            OperationAction::Verb(Verb::Switchover) => {
                switch_over(&runtime, request.subject.as_deref()).await
            }
            _ => recover(&runtime, &request).await,
        };
        runtime.state.borrow_mut().requested = false;
        outcome
    };
    // A separate task runs to completion even if the client disconnects.
    let outcome = tokio::task::spawn_local(work).await;
    let outcome = outcome.unwrap_or_else(|error| Err((Exit::Unknown, "Ended", error.to_string())));
    Some(match outcome {
        Ok(()) => Outcome {
            exit: Exit::Done,
            result: VerbResult::default(),
            scratch: None,
        },
        Err((exit, code, message)) => Outcome::failed(exit, code, message),
    })
}

/// Transfers leadership from this member to `subject`.
async fn switch_over(runtime: &Rc<Runtime>, subject: Option<&str>) -> Result<(), Refusal> {
    let to = Some(voter(runtime, subject.unwrap_or_default())?);
    if !runtime.state.borrow().leads {
        let message = format!(
            "cannot switch over: member {} is not the leader",
            runtime.member.id
        );
        return Err((Exit::Failed, "NotTheLeader", message));
    }
    let has = |verb| runtime.image.as_ref().is_ok_and(|image| image.has(verb));
    if has(Verb::PreStop) && !has(Verb::Demote) {
        // `pre-stop` shortens the coming shutdown. The engine still accepts writes meanwhile.
        let call = Call::own(Verb::PreStop, "switchover", 1, CallReason::Restart);
        drop(runtime.call(&call).await);
    }
    let is_done = |state: &State| !state.leads;
    let why = "the switchover is waiting for the next leader to replicate all data";
    submit(runtime, Input::Switchover { to }, is_done, why).await
}

/// Reduces the voters to the members listed in `params.voters`.
async fn recover(runtime: &Rc<Runtime>, request: &OperationRequest) -> Result<(), Refusal> {
    if let Some(term) = request
        .params
        .get("forceAfterTerm")
        .and_then(serde_json::Value::as_u64)
    {
        return force_leadership(runtime, term).await;
    }
    let names = request
        .params
        .get("voters")
        .and_then(|names| names.as_array());
    let names = names.into_iter().flatten().filter_map(|name| name.as_str());
    let voters: Result<Voters, Refusal> = names.map(|name| voter(runtime, name)).collect();
    let voters = voters?;
    let desired = voters.clone();
    let is_done = move |state: &State| {
        let register = state.register.as_ref();
        register.is_some_and(|register| register.voters == desired)
    };
    let why = "cannot recover the quorum: the database has a leader or is electing one";
    submit(runtime, Input::Recover { voters }, is_done, why).await
}

/// Makes this member the leader and only voter without an election, unless an election term later
/// than `term` has already begun.
async fn force_leadership(runtime: &Runtime, term: u64) -> Result<(), Refusal> {
    let has_newer_term = |state: &State| state.register.as_ref().is_some_and(|it| it.term > term);
    let member = &runtime.member.id;
    if !has_newer_term(&runtime.state.borrow()) {
        if !runtime.state.borrow().is_running() {
            return Err((
                Exit::Failed,
                "NotRunning",
                format!("cannot recover the quorum: the engine of member {member} is not running"),
            ));
        }
        runtime.update(|state| state.force_after_term = Some(term));
        let _ = tokio::time::timeout(TIMEOUT, runtime.until(has_newer_term)).await;
        runtime.update(|state| state.force_after_term = None);
    }
    if runtime.state.borrow().leads {
        return Ok(());
    }
    let message = format!(
        "cannot recover the quorum: member {member} has not become the leader. If the Database still has no leader, create a new \
         DatabaseOperation"
    );
    Err((Exit::Failed, "NotTheLeader", message))
}

fn voter(runtime: &Runtime, name: &str) -> Result<MemberId, Refusal> {
    let state = runtime.state.borrow();
    let mut known = state.electorate(&runtime.member.id).into_iter();
    let found = known.find(|(_, member)| member.id == name);
    found.map(|(id, _)| id).ok_or_else(|| {
        let message = format!("member {name} is not listed in this agent's configuration");
        (Exit::Invalid, "NoSuchMember", message)
    })
}

async fn submit(
    runtime: &Rc<Runtime>,
    request: Input,
    is_done: impl Fn(&State) -> bool,
    timeout_message: &str,
) -> Result<(), Refusal> {
    runtime.update(|state| state.request = Some(request.clone()));
    let done = async {
        while tokio::time::timeout(RETRY, runtime.until(&is_done))
            .await
            .is_err()
        {
            // A leader ignores a switchover while a position is unknown, as it is right after any
            // verb.
            if matches!(runtime.state.borrow().election, Some(Order::Lead { .. })) {
                runtime.update(|state| state.request = Some(request.clone()));
            }
        }
    };
    let outcome = tokio::time::timeout(TIMEOUT, done).await;
    runtime.update(|state| state.request = None);
    outcome.map_err(|_| (Exit::Failed, "NotNow", timeout_message.to_owned()))
}
