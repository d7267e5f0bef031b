//! Tells the running engine its link, and asks how that is.
//!
//! Invariant: an answer is reported only for the very link, run of the engine and leadership that it was asked under.

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_member::back_off;
use backlot_standard::link::{Family, Flow, Link, LinkOutput, LinkRole};
use backlot_standard::request::CallReason;
use backlot_standard::result::Exit;
use backlot_standard::verb::{EngineState, Verb};

use crate::pilot::Pilot;
use crate::pilot::image::Image;
use crate::pilot::state::{LinkAnswer, LinkQuestion};
use crate::pilot::verb::directory::Outcome;
use crate::pilot::verb::request::Call;
use crate::pilot::verb::secrets;

/// First pause between calls while somebody waits for another answer. It grows with the wait.
const EAGER: Duration = Duration::from_millis(100);

/// Goes on as long as the process lives.
pub async fn keep(pilot: Rc<Pilot>) {
    let Some(image) = pilot
        .image
        .as_ref()
        .ok()
        .filter(|it| it.has(Verb::LinkApply))
    else {
        return;
    };
    let mut applied = None;
    loop {
        pilot.until(|state| state.link_question().is_some()).await;
        let Some(question) = pilot.state.borrow().link_question() else {
            continue;
        };
        // A verb ends with its call.
        tokio::select! {
            () = tend(&pilot, image, &question, &mut applied) => {}
            () = pilot.until(|state| state.link_question().as_ref() != Some(&question)) => {}
        }
        pilot.update(|state| state.link.answer = None);
    }
}

async fn tend(
    pilot: &Pilot,
    image: &Image,
    question: &LinkQuestion,
    applied: &mut Option<LinkQuestion>,
) {
    let (link, began) = (&question.link, Instant::now());
    let settled = Duration::from_secs(image.manifest.poll.seconds.into());
    let soon = || (began.elapsed() / 10).max(EAGER).min(settled);
    let wanted = LinkQuestion {
        link: Link {
            token: None,
            ..link.clone()
        },
        ..question.clone()
    };
    while applied.as_ref() != Some(&wanted) {
        *applied = None;
        let outcome = call(pilot, Verb::LinkApply, question).await;
        if outcome.exit == Exit::Done {
            *applied = Some(wanted.clone());
            pilot.poll_now.notify_one();
        } else {
            // An election has come between, which is nobody's fault.
            if !outcome.is_cancelled() {
                note(pilot, question, false, Err(outcome.message()));
            }
            tokio::time::sleep(soon()).await;
        }
    }
    let mut failures = 0;
    while image.manifest.rule(Verb::LinkSeed).engine != EngineState::Stopped
        && pilot.due_seed().is_some()
    {
        if let Err(why) = pilot.seed().await {
            note(pilot, question, true, Err(why));
            tokio::time::sleep(back_off(failures)).await;
            failures += 1;
        }
    }
    if link.role == LinkRole::Unlinked {
        note(pilot, question, true, Ok(LinkOutput::default()));
        return std::future::pending().await;
    }
    loop {
        let output = call(pilot, Verb::LinkStatus, question)
            .await
            .output::<LinkOutput>();
        let is_well = output
            .as_ref()
            .is_ok_and(|it| it.flow.is_none_or(|it| it == Flow::Replicating));
        note(pilot, question, true, output);
        let usual = if is_well {
            settled
        } else {
            (soon() * 5).min(settled)
        };
        tokio::time::sleep(if link.is_awaited() { soon() } else { usual }).await;
    }
}

async fn call(pilot: &Pilot, verb: Verb, question: &LinkQuestion) -> Outcome {
    let reason = if verb == Verb::LinkStatus {
        CallReason::Poll
    } else {
        CallReason::Config
    };
    let mut call = Call::own(verb, &pilot.session_name(), 1, reason);
    call.params
        .insert("leads".to_owned(), question.leads.into());
    pilot.call(&call).await
}

fn note(pilot: &Pilot, question: &LinkQuestion, applied: bool, output: Result<LinkOutput, String>) {
    let mut output = output.unwrap_or_else(|why| LinkOutput {
        message: Some(why),
        // There each member may have a share of its own, for which no other answers.
        flow: (question.link.family != Family::Mirror).then_some(Flow::Stalled),
        ..LinkOutput::default()
    });
    output.message = output
        .message
        .filter(|it| !it.is_empty())
        .map(|it| secrets::told(&it, &pilot.settings.paths.secrets()));
    output
        .token
        .take_if(|it| !backlot_standard::link::is_token(it));
    pilot.update(|state| {
        state.link.answer = Some(LinkAnswer {
            question: question.clone(),
            applied,
            output,
        });
    });
}
