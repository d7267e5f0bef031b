//! Every write that the console makes to a Database or on its behalf.
//!
//! A change supplies a form and turns its values into a `Proposal`. `dialog` leads every change
//! through the same steps: form, plan with YAML, confirmation, write.

pub mod create;

mod accounts;
mod change;
mod dialog;
mod edit;
mod import;
mod lifecycle;
mod operations;
mod proposal;
mod restore;
mod spec_fields;

use axum::Form;
use axum::extract::Path;
use axum::response::Response;
use backlot_api::fleet::Address;
use http::{Method, StatusCode};
use maud::{Markup, html};

use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::path;
use crate::loaded_database::LoadedDatabase;
use change::{Change, Context};
use dialog::Dialog;

/// The changes that every page of a Database offers.
pub(crate) const TOOLBAR: &[&Change] = &[
    &edit::EDIT,
    &operations::BACK_UP,
    &restore::CLONE,
    &operations::SWITCH_OVER,
    &operations::RESTART,
    &edit::UPGRADE,
    &lifecycle::STOP,
    &lifecycle::START,
    &lifecycle::DELETE,
];
pub(crate) const FOR_ACCOUNTS: &[&Change] = &[&accounts::ADD];
pub(crate) const FOR_BACKUPS: &[&Change] = &[
    &restore::TO_NEW_DATABASE,
    &restore::IN_PLACE,
    &edit::SCHEDULE_BACKUPS,
];
pub(crate) const FOR_IMPORTS: &[&Change] = &[&import::START, &import::CUTOVER];
pub(crate) const FOR_PENDING_PLANS: &[&Change] = &[&lifecycle::APPROVE];

fn find(path: &str) -> Option<&'static Change> {
    // The table of operations links to `CANCEL` in each row.
    let groups = [
        TOOLBAR,
        FOR_ACCOUNTS,
        FOR_BACKUPS,
        FOR_IMPORTS,
        FOR_PENDING_PLANS,
        &[&operations::CANCEL],
    ];
    groups.concat().into_iter().find(|it| it.path == path)
}

/// Renders links to those `changes` that apply to the Database and are open to the user.
pub(crate) async fn buttons(
    caller: &Caller,
    loaded: &LoadedDatabase,
    changes: &[&Change],
) -> Markup {
    let mut offered = vec![];
    for change in changes {
        if (change.applies)(loaded) && caller.client(change.purpose, &loaded.at).await.is_ok() {
            offered.push(change);
        }
    }
    html! {
        p.actions { @for it in offered { a.button href={ (path(&loaded.at)) "/" (it.path) } { (it.label) } } }
    }
}

/// Shows, previews or applies a change to an existing Database.
pub(crate) async fn handle(
    caller: Caller,
    method: Method,
    Path((site, namespace, name, change)): Path<(String, String, String, String)>,
    Form(values): Form<FormValues>,
) -> Result<Response, Failure> {
    let change = find(&change).ok_or_else(Failure::not_found)?;
    let at = Address {
        site,
        namespace,
        name,
    };
    // A clone needs the permission to create, which does not include reading its source.
    caller.client(Purpose::View, &at).await?;
    let loaded = LoadedDatabase::load(&caller, change.purpose, at).await?;
    caller.reserve_for_change(&loaded.database)?;
    let title = format!("{}: {}", change.label, caller.name_of(&loaded.at));
    if !(change.applies)(&loaded) {
        let message = format!(
            "The action \"{}\" is not available in the current state of the database.",
            change.label
        );
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    let context = Box::pin(Context::load(&caller, loaded)).await;
    let dialog = Dialog {
        caller: &caller,
        client: &context.loaded.client,
        at: &context.loaded.at,
        title,
        revision: context.revision(),
        form: (change.form)(&context, &values)?,
    };
    let propose = |values: &FormValues| (change.propose)(&context, values);
    Ok(Box::pin(dialog.respond(&method, values, &propose)).await)
}
