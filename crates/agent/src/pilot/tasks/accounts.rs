//! Tells the running engine its accounts: after every start, when they or objects change, and when it begins or ceases to take writes.
//!
//! Invariant: an account that is refused is tried again for ever, and holds up neither others nor settings.

use std::rc::Rc;
use std::time::Duration;

use backlot_member::back_off;
use backlot_standard::accounts::{AccountOutput, AppliedAccounts};
use backlot_standard::request::CallReason;
use backlot_standard::verb::Verb;
use tokio::time::{Instant, timeout_at};

use crate::pilot::Pilot;
use crate::pilot::image::Image;
use crate::pilot::state::{State, fresh};
use crate::pilot::verb::request::Call;
use crate::pilot::verb::secrets;

/// Interval at which unchanged accounts are applied again, to undo changes that were made in the engine.
const RESYNC_INTERVAL: Duration = Duration::from_mins(5);

/// Keeps accounts as the view wants them, as long as the process lives.
pub async fn keep(pilot: Rc<Pilot>) {
    let Some(image) = pilot
        .image
        .as_ref()
        .ok()
        .filter(|it| it.manifest.accounts.is_some())
    else {
        return;
    };
    let (mut changed, mut failures) = (pilot.changed.subscribe(), 0);
    let wanted_now = || wanted(&pilot.state.borrow(), image);
    let mut next_resync = Instant::now() + RESYNC_INTERVAL;
    loop {
        changed.borrow_and_update();
        let is_due = |it: &AppliedAccounts| !is_applied(&pilot.state.borrow(), it);
        let Some(wanted) = wanted_now().filter(is_due) else {
            if timeout_at(next_resync, changed.changed()).await.is_err() {
                if let Some(wanted) = wanted_now().filter(|it| !it.digests.is_empty()) {
                    apply(&pilot, &wanted).await;
                }
                next_resync = Instant::now() + RESYNC_INTERVAL;
            }
            continue;
        };
        if apply(&pilot, &wanted).await {
            failures = 0;
            continue;
        }
        let news = async {
            while wanted_now().as_ref() == Some(&wanted) && changed.changed().await.is_ok() {}
        };
        let _ = tokio::time::timeout(back_off(failures), news).await;
        failures += 1;
    }
}

fn is_applied(state: &State, wanted: &AppliedAccounts) -> bool {
    !state.session.are_accounts_stale && state.session.accounts.as_ref() == Some(wanted)
}

/// What a call is to bring about; `None` when none can be made now.
fn wanted(state: &State, image: &Image) -> Option<AppliedAccounts> {
    if !state.is_running() || state.terminating || state.is_changing_role() {
        return None;
    }
    let accounts = state.view.as_ref()?.view.accounts.iter();
    Some(AppliedAccounts {
        writable: fresh(state.role.as_ref(), &image.manifest)?.writable,
        digests: accounts
            .map(|it| (it.username.clone(), it.digest.clone()))
            .collect(),
        ..AppliedAccounts::default()
    })
}

/// Calls the verb and notes what came of it; answers whether all is as wanted.
async fn apply(pilot: &Pilot, wanted: &AppliedAccounts) -> bool {
    let run = || {
        let state = pilot.state.borrow();
        (
            state.session.starts,
            state.view.as_ref().map(|held| held.view.accounts.clone()),
        )
    };
    let before = run();
    let is_resync = is_applied(&pilot.state.borrow(), wanted);
    pilot.update_session(|session| session.are_accounts_stale = false);
    let mut call = Call::own(Verb::Account, &pilot.session_name(), 1, CallReason::Config);
    call.params
        .insert("writable".to_owned(), wanted.writable.into());
    let generation = pilot
        .state
        .borrow()
        .view
        .as_ref()
        .map(|held| held.view.generation);
    call.params
        .insert("generation".to_owned(), generation.into());
    let outcome = pilot.call(&call).await;
    if outcome.is_cancelled() || run() != before {
        // What it has done, and by which view, is not known.
        pilot.update_session(|session| session.accounts = None);
        return true;
    }
    let told = |why: &str| secrets::told(why, &pilot.settings.paths.secrets());
    let applied = match outcome.output::<AccountOutput>() {
        Ok(output) => {
            pilot.update_session(|session| session.accounts_need_restart = output.restart_required);
            let why = |name: &String| Some((name.clone(), told(output.refused.get(name)?)));
            let refused = wanted.digests.keys().filter_map(why).collect();
            AppliedAccounts {
                refused,
                ..wanted.clone()
            }
        }
        // A busy engine still has the accounts that were applied.
        Err(_) if is_resync => return false,
        Err(error) => AppliedAccounts {
            error: Some(told(&error)),
            ..AppliedAccounts::default()
        },
    };
    let is_done = applied == *wanted;
    pilot.update_session(|session| session.accounts = Some(applied));
    is_done
}
