//! Applies accounts to the running engine: after every start, when accounts or objects change, and
//! when the engine becomes writable or read-only.
//!
//! Invariant: a rejected account is retried indefinitely and blocks neither other accounts nor
//! settings.

use std::rc::Rc;

use backlot_member::back_off;
use backlot_standard::accounts::{AccountOutput, AppliedAccounts};
use backlot_standard::request::CallReason;
use backlot_standard::verb::Verb;
use tokio::time::{Instant, timeout_at};

use crate::runtime::Runtime;
use crate::runtime::image::Image;
use crate::runtime::state::{State, fresh};
use crate::runtime::verb::request::Call;
use crate::runtime::verb::secrets;

/// Reconciles the engine's accounts with the operator's configuration until the process exits.
pub async fn run(runtime: Rc<Runtime>) {
    let Some(image) = runtime
        .image
        .as_ref()
        .ok()
        .filter(|it| it.manifest.accounts.is_some())
    else {
        return;
    };
    let (mut changed, mut failures) = (runtime.changed.subscribe(), 0);
    let desired_now = || desired(&runtime.state.borrow(), image);
    let resync_interval = runtime.settings.account_resync_interval;
    let mut next_resync = Instant::now() + resync_interval;
    let mut failing_since = None;
    loop {
        changed.borrow_and_update();
        let is_due = |it: &AppliedAccounts| !is_applied(&runtime.state.borrow(), it);
        let Some(desired) = desired_now().filter(is_due) else {
            if timeout_at(next_resync, changed.changed()).await.is_err() {
                if let Some(desired) = desired_now().filter(|it| !it.digests.is_empty()) {
                    apply(&runtime, &desired, &mut failing_since).await;
                }
                next_resync = Instant::now() + resync_interval;
            }
            continue;
        };
        if apply(&runtime, &desired, &mut failing_since).await {
            failures = 0;
            continue;
        }
        let next_change = async {
            while desired_now().as_ref() == Some(&desired) && changed.changed().await.is_ok() {}
        };
        let _ = tokio::time::timeout(back_off(failures), next_change).await;
        failures += 1;
    }
}

fn is_applied(state: &State, desired: &AppliedAccounts) -> bool {
    !state.session.are_accounts_stale && state.session.accounts.as_ref() == Some(desired)
}

/// Returns the desired accounts, or `None` if the `account` verb cannot be called now.
fn desired(state: &State, image: &Image) -> Option<AppliedAccounts> {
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

/// Calls `account` and records the result. Returns false if the caller should back off.
/// `failing_since` tracks the time of the first in a series of failed calls.
async fn apply(
    runtime: &Runtime,
    desired: &AppliedAccounts,
    failing_since: &mut Option<Instant>,
) -> bool {
    let snapshot = || {
        let state = runtime.state.borrow();
        (
            state.session.starts,
            state.view.as_ref().map(|held| held.view.accounts.clone()),
        )
    };
    let before = snapshot();
    runtime.update_session(|session| session.are_accounts_stale = false);
    let mut call = Call::own(
        Verb::Account,
        &runtime.session_name(),
        1,
        CallReason::Config,
    );
    call.params
        .insert("writable".to_owned(), desired.writable.into());
    let generation = runtime
        .state
        .borrow()
        .view
        .as_ref()
        .map(|held| held.view.generation);
    call.params
        .insert("generation".to_owned(), generation.into());
    let outcome = runtime.call(&call).await;
    if outcome.is_cancelled() || snapshot() != before {
        // The effect of the call is unknown, as is the view that it used.
        runtime.update_session(|session| session.accounts = None);
        return true;
    }
    let sanitize = |why: &str| secrets::sanitize(why, &runtime.settings.paths.secrets());
    let applied = match outcome.output::<AccountOutput>() {
        Ok(output) => {
            *failing_since = None;
            runtime
                .update_session(|session| session.accounts_need_restart = output.restart_required);
            let why = |name: &String| Some((name.clone(), sanitize(output.refused.get(name)?)));
            let refused = desired.digests.keys().filter_map(why).collect();
            AppliedAccounts {
                refused,
                ..desired.clone()
            }
        }
        Err(error) => AppliedAccounts {
            writable: desired.writable,
            error: Some(sanitize(&error.to_string())),
            is_error_persistent: failing_since.get_or_insert_with(Instant::now).elapsed()
                >= runtime.settings.account_resync_interval,
            ..AppliedAccounts::default()
        },
    };
    let is_done = applied == *desired;
    runtime.update_session(|session| session.accounts = Some(applied));
    is_done
}
