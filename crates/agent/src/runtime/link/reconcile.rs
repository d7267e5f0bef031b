//! Applies the replication link configuration to the running engine and polls the link's status.
//!
//! Invariant: a result is reported only for the link, engine run and leadership under which it was
//! requested.

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_member::back_off;
use backlot_standard::link::{Link, LinkOutput, LinkRole, ReplicationState, Topology};
use backlot_standard::request::CallReason;
use backlot_standard::result::Exit;
use backlot_standard::verb::{EngineState, Verb};

use crate::runtime::Runtime;
use crate::runtime::image::Image;
use crate::runtime::link::seed::SeedError;
use crate::runtime::state::{LinkInputs, LinkResult};
use crate::runtime::verb::directory::{CallError, Outcome};
use crate::runtime::verb::request::Call;
use crate::runtime::verb::secrets;

/// Initial interval for polling the replication link's status while a change is expected. The
/// interval grows with the elapsed time.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Why configuring a replication link, copying its initial data or reading its status failed.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error(transparent)]
    Call(CallError),
    #[error(transparent)]
    Seed(SeedError),
}

/// Keeps the engine's replication link to another database configured, and polls its status, until
/// the process exits.
pub async fn run(runtime: Rc<Runtime>) {
    let Some(image) = runtime
        .image
        .as_ref()
        .ok()
        .filter(|it| it.has(Verb::LinkApply))
    else {
        return;
    };
    let mut applied = None;
    loop {
        runtime.until(|state| state.link_inputs().is_some()).await;
        let Some(inputs) = runtime.state.borrow().link_inputs() else {
            continue;
        };
        // Dropping the future cancels any running verb.
        tokio::select! {
            () = reconcile(&runtime, image, &inputs, &mut applied) => {}
            () = runtime.until(|state| state.link_inputs().as_ref() != Some(&inputs)) => {}
        }
        runtime.update(|state| state.link.answer = None);
    }
}

async fn reconcile(
    runtime: &Runtime,
    image: &Image,
    inputs: &LinkInputs,
    applied: &mut Option<LinkInputs>,
) {
    let (link, began) = (&inputs.link, Instant::now());
    let settled = Duration::from_secs(image.manifest.poll.seconds.into());
    let soon = || (began.elapsed() / 10).max(MIN_INTERVAL).min(settled);
    let desired = LinkInputs {
        link: Link {
            token: None,
            ..link.clone()
        },
        ..inputs.clone()
    };
    while applied.as_ref() != Some(&desired) {
        *applied = None;
        let outcome = call(runtime, Verb::LinkApply, inputs).await;
        if outcome.exit == Exit::Done {
            *applied = Some(desired.clone());
            runtime.poll_now.notify_one();
        } else {
            // Cancellation by an election is not an error.
            if !outcome.is_cancelled() {
                record_result(
                    runtime,
                    inputs,
                    false,
                    Err(LinkError::Call(outcome.error())),
                );
            }
            tokio::time::sleep(soon()).await;
        }
    }
    let mut failures = 0;
    while image.manifest.rule(Verb::LinkSeed).engine != EngineState::Stopped
        && runtime.pending_seed().is_some()
    {
        if let Err(why) = runtime.seed().await {
            record_result(runtime, inputs, true, Err(LinkError::Seed(why)));
            tokio::time::sleep(back_off(failures)).await;
            failures += 1;
        }
    }
    if link.role == LinkRole::Unlinked {
        record_result(runtime, inputs, true, Ok(LinkOutput::default()));
        return std::future::pending().await;
    }
    loop {
        let output = call(runtime, Verb::LinkStatus, inputs)
            .await
            .output::<LinkOutput>();
        let is_healthy = output
            .as_ref()
            .is_ok_and(|it| it.flow.is_none_or(|it| it == ReplicationState::Replicating));
        record_result(runtime, inputs, true, output.map_err(LinkError::Call));
        let usual = if is_healthy {
            settled
        } else {
            (soon() * 5).min(settled)
        };
        tokio::time::sleep(if link.is_switchover_pending() {
            soon()
        } else {
            usual
        })
        .await;
    }
}

async fn call(runtime: &Runtime, verb: Verb, inputs: &LinkInputs) -> Outcome {
    let reason = if verb == Verb::LinkStatus {
        CallReason::Poll
    } else {
        CallReason::Config
    };
    let mut call = Call::own(verb, &runtime.session_name(), 1, reason);
    call.params.insert("leads".to_owned(), inputs.leads.into());
    runtime.call(&call).await
}

fn record_result(
    runtime: &Runtime,
    inputs: &LinkInputs,
    applied: bool,
    output: Result<LinkOutput, LinkError>,
) {
    let mut output = output.unwrap_or_else(|why| LinkOutput {
        message: Some(why.to_string()),
        // Except in a mirror, each member may replicate a share that no other member reports on.
        flow: (inputs.link.family != Topology::Mirror).then_some(ReplicationState::Stalled),
        ..LinkOutput::default()
    });
    output.message = output
        .message
        .filter(|it| !it.is_empty())
        .map(|it| secrets::sanitize(&it, &runtime.settings.paths.secrets()));
    output
        .token
        .take_if(|it| !backlot_standard::link::is_token(it));
    runtime.update(|state| {
        state.link.answer = Some(LinkResult {
            inputs: inputs.clone(),
            applied,
            output,
        });
    });
}
