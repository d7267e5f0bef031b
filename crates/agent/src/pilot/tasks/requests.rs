//! What a person may ask of the members that elect: another leader, or to go on without a majority that is
//! lost for good. The agents do it, not the image.
//!
//! Invariant: nothing is done after the answer, so nobody is surprised by a request of before.

use std::rc::Rc;
use std::time::Duration;

use backlot_election::{Input, MemberId, Order, Voters};
use backlot_standard::operation::{Act, OperationRequest};
use backlot_standard::request::CallReason;
use backlot_standard::result::{Exit, VerbResult};
use backlot_standard::verb::Verb;

use crate::pilot::Pilot;
use crate::pilot::state::State;
use crate::pilot::verb::directory::Outcome;
use crate::pilot::verb::request::Call;

/// Why it is not done.
type Refusal = (Exit, &'static str, String);

/// How long members have to do it: some leases.
const PATIENCE: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(250);

/// Carries the request out; `None`: it is none, or these members do not elect.
pub async fn answer(pilot: &Rc<Pilot>, request: &OperationRequest) -> Option<Outcome> {
    if !matches!(request.act, Act::Verb(Verb::Switchover | Verb::Recover)) {
        return None;
    }
    {
        let mut state = pilot.state.borrow_mut();
        state.own(&pilot.member.id).1?.lease_milliseconds?;
        if std::mem::replace(&mut state.requested, true) {
            let message = "an earlier request is carried out";
            return Some(Outcome::failed(Exit::Busy, "Busy", message));
        }
    }
    let (pilot, request) = (pilot.clone(), request.clone());
    let work = async move {
        let outcome = match request.act {
            Act::Verb(Verb::Switchover) => switch_over(&pilot, request.subject.as_deref()).await,
            _ => recover(&pilot, &request).await,
        };
        pilot.state.borrow_mut().requested = false;
        outcome
    };
    // To its end, also if whoever asked is gone.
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

/// Has this leader hand over to `subject`.
async fn switch_over(pilot: &Rc<Pilot>, subject: Option<&str>) -> Result<(), Refusal> {
    let to = Some(voter(pilot, subject.unwrap_or_default())?);
    if !pilot.state.borrow().leads {
        let message = format!("{} does not lead", pilot.member.id);
        return Err((Exit::Failed, "NotTheLeader", message));
    }
    let has = |verb| pilot.image.as_ref().is_ok_and(|image| image.has(verb));
    if has(Verb::PreStop) && !has(Verb::Demote) {
        // The engine will be stopped, and that takes shorter afterwards. Writes go on meanwhile.
        let call = Call::own(Verb::PreStop, "switchover", 1, CallReason::Restart);
        drop(pilot.call(&call).await);
    }
    let is_done = |state: &State| !state.leads;
    let why = "the next leader must have all data first";
    ask(pilot, Input::Switchover { to }, is_done, why).await
}

/// Has this member count only on those that `params.voters` names.
async fn recover(pilot: &Rc<Pilot>, request: &OperationRequest) -> Result<(), Refusal> {
    if let Some(term) = request
        .params
        .get("forceAfterTerm")
        .and_then(serde_json::Value::as_u64)
    {
        return force_leadership(pilot, term).await;
    }
    let names = request
        .params
        .get("voters")
        .and_then(|names| names.as_array());
    let names = names.into_iter().flatten().filter_map(|name| name.as_str());
    let voters: Result<Voters, Refusal> = names.map(|name| voter(pilot, name)).collect();
    let voters = voters?;
    let wanted = voters.clone();
    let is_done = move |state: &State| {
        let register = state.register.as_ref();
        register.is_some_and(|register| register.voters == wanted)
    };
    let why = "somebody leads, or stands for election";
    ask(pilot, Input::Recover { voters }, is_done, why).await
}

/// Makes this member the only voter, unless a term after `term` has begun already.
async fn force_leadership(pilot: &Pilot, term: u64) -> Result<(), Refusal> {
    let has_newer_term = |state: &State| state.register.as_ref().is_some_and(|it| it.term > term);
    let member = &pilot.member.id;
    if !has_newer_term(&pilot.state.borrow()) {
        if !pilot.state.borrow().is_running() {
            return Err((
                Exit::Failed,
                "NotRunning",
                format!("the engine of {member} is not running"),
            ));
        }
        pilot.update(|state| state.force_after_term = Some(term));
        let _ = tokio::time::timeout(PATIENCE, pilot.until(has_newer_term)).await;
        pilot.update(|state| state.force_after_term = None);
    }
    if pilot.state.borrow().leads {
        return Ok(());
    }
    let message = format!(
        "{member} has not become the leader. If the Database still has none, create a new Operation"
    );
    Err((Exit::Failed, "NotTheLeader", message))
}

fn voter(pilot: &Pilot, name: &str) -> Result<MemberId, Refusal> {
    let state = pilot.state.borrow();
    let mut known = state.electorate(&pilot.member.id).into_iter();
    let found = known.find(|(_, member)| member.id == name);
    found.map(|(id, _)| id).ok_or_else(|| {
        let message = format!("no member {name} is known here");
        (Exit::Invalid, "NoSuchMember", message)
    })
}

async fn ask(
    pilot: &Rc<Pilot>,
    request: Input,
    is_done: impl Fn(&State) -> bool,
    why_not: &str,
) -> Result<(), Refusal> {
    pilot.update(|state| state.request = Some(request.clone()));
    let done = async {
        while tokio::time::timeout(RETRY, pilot.until(&is_done))
            .await
            .is_err()
        {
            // A leader ignores a switchover while a position is unknown, as it is right after any verb.
            if matches!(pilot.state.borrow().election, Some(Order::Lead { .. })) {
                pilot.update(|state| state.request = Some(request.clone()));
            }
        }
    };
    let outcome = tokio::time::timeout(PATIENCE, done).await;
    pilot.update(|state| state.request = None);
    outcome.map_err(|_| (Exit::Failed, "NotNow", why_not.to_owned()))
}
