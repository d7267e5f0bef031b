//! Confirms the steps of a rotation (SPEC §5.11).
//!
//! Invariant: a step is confirmed only when this member would come up with it after a crash: it has the step's files, and the view on its volume.

use std::rc::Rc;
use std::time::Duration;

use backlot_member::back_off;
use backlot_standard::layout;
use backlot_standard::request::CallReason;
use backlot_standard::rotation::{self, AppliedRotation, RotationView};
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use crate::pilot::Pilot;
use crate::pilot::state::fresh;
use crate::pilot::verb::request::Call;
use crate::pilot::verb::secrets;

/// How often it looks for the files, which come by the kubelet.
const LOOK: Duration = Duration::from_secs(1);

/// A step, and what must stay as it is for its confirmation to hold.
#[derive(PartialEq)]
struct Due {
    view: RotationView,
    writable: bool,
    starts: u32,
}

/// Does each step that the view names, as long as the process lives.
pub async fn keep(pilot: Rc<Pilot>) {
    let (mut changed, mut done, mut failures) = (pilot.changed.subscribe(), None, 0);
    loop {
        changed.borrow_and_update();
        let is_told = pilot.state.borrow().session.rotation.is_some();
        let Some(step) = due(&pilot).filter(|it| !is_told || done.as_ref() != Some(it)) else {
            let _ = changed.changed().await;
            continue;
        };
        if !has_files(&pilot, &step.view) {
            tokio::time::sleep(LOOK).await;
            continue;
        }
        let error = call(&pilot, &step).await;
        if due(&pilot).as_ref() != Some(&step) {
            continue;
        }
        let (digest, has_failed) = (step.view.digest.clone(), error.is_some());
        pilot.update_session(|it| it.rotation = Some(AppliedRotation { digest, error }));
        if has_failed {
            // It mostly waits for another member.
            tokio::time::sleep(back_off(failures).min(LOOK * 10)).await;
            (done, failures) = (None, failures + 1);
        } else {
            (done, failures) = (Some(step), 0);
        }
    }
}

/// `None` when there is no step, or its verb cannot be called now.
fn due(pilot: &Pilot) -> Option<Due> {
    let state = pilot.state.borrow();
    let view = state.view.as_ref()?.view.rotation.clone()?;
    let can_call = state.is_running() && !state.terminating && !state.is_changing_role();
    let role = fresh(state.role.as_ref(), &pilot.image.as_ref().ok()?.manifest);
    Some(Due {
        writable: view.phase.is_some() && role.filter(|_| can_call)?.writable,
        starts: state.session.starts,
        view,
    })
}

fn has_files(pilot: &Pilot, view: &RotationView) -> bool {
    let folder = pilot.settings.paths.at(layout::CREDENTIALS_DIR);
    let read = |name: &str, version: &str| std::fs::read(folder.join(name).join(version)).ok();
    let own = rotation::digest(&pilot.authorities(), &view.names, read);
    own == view.digest && !pilot.state.borrow().view_unsaved
}

/// Why the engine is not as the step wants it, if it is not.
async fn call(pilot: &Pilot, step: &Due) -> Option<String> {
    let mut call = Call::own(
        Verb::RotateSecret,
        &pilot.session_name(),
        1,
        CallReason::Config,
    );
    call.params.extend([
        ("phase".to_owned(), json!(step.view.phase.as_ref()?)),
        ("names".to_owned(), json!(step.view.names)),
        ("writable".to_owned(), json!(step.writable)),
    ]);
    let error = pilot.call(&call).await.output::<Value>().err()?;
    Some(secrets::told(&error, &pilot.settings.paths.secrets()))
}
