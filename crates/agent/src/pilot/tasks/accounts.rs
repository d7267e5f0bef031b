//! Tells the running engine its accounts: after every start, when they or objects change, and when it begins or ceases to take writes.
//!
//! Invariant: an account that is refused is tried again for ever, and holds up neither others nor settings.

use std::rc::Rc;

use backlot_member::back_off;
use backlot_standard::accounts::{AccountOutput, AppliedAccounts};
use backlot_standard::request::Reason;
use backlot_standard::verb::Verb;

use crate::pilot::Pilot;
use crate::pilot::image::Image;
use crate::pilot::state::{State, fresh};
use crate::pilot::verb::request::Call;
use crate::pilot::verb::secrets;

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
    loop {
        changed.borrow_and_update();
        let is_due = |it: &AppliedAccounts| {
            let session = &pilot.state.borrow().session;
            session.are_accounts_stale || session.accounts.as_ref() != Some(it)
        };
        let Some(wanted) = wanted_now().filter(is_due) else {
            let _ = changed.changed().await;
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
    pilot.update_session(|session| session.are_accounts_stale = false);
    let mut call = Call::own(Verb::Account, &pilot.session_name(), 1, Reason::Config);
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
        Err(error) => AppliedAccounts {
            error: Some(told(&error)),
            ..AppliedAccounts::default()
        },
    };
    let is_done = applied == *wanted;
    pilot.update_session(|session| session.accounts = Some(applied));
    is_done
}
