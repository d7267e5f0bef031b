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

use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::FormValues;
use crate::html::layout::path;
use crate::subject::Subject;
use change::{Change, Context};
use dialog::Dialog;

const ALL: [&Change; 17] = [
    &accounts::ADD,
    &edit::EDIT,
    &edit::SCHEDULE_BACKUPS,
    &edit::UPGRADE,
    &import::CUTOVER,
    &import::START,
    &lifecycle::APPROVE,
    &lifecycle::DELETE,
    &lifecycle::START,
    &lifecycle::STOP,
    &operations::BACK_UP,
    &operations::CANCEL,
    &operations::RESTART,
    &operations::SWITCH_OVER,
    &restore::CLONE,
    &restore::IN_PLACE,
    &restore::TO_NEW_DATABASE,
];

/// The changes that every page of a Database offers.
pub(crate) const TOOLBAR: [&str; 9] = [
    "edit",
    "back-up",
    "clone",
    "switch-over",
    "restart",
    "upgrade",
    "stop",
    "start",
    "delete",
];

fn find(path: &str) -> Option<&'static Change> {
    ALL.into_iter().find(|it| it.path == path)
}

/// Renders links to those of the changes `paths` that apply to the Database and are open to the
/// user.
pub(crate) async fn buttons(caller: &Caller, subject: &Subject, paths: &[&str]) -> Markup {
    let mut offered = vec![];
    for name in paths {
        if let Some(change) = find(name)
            && (change.applies)(subject)
            && caller.client(change.purpose, &subject.at).await.is_ok()
        {
            offered.push(change);
        }
    }
    html! {
        p.actions { @for it in offered { a.button href={ (path(&subject.at)) "/" (it.path) } { (it.label) } } }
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
    let subject = Subject::load(&caller, change.purpose, at).await?;
    let title = format!("{}: {}", change.label, caller.name_of(&subject.at));
    if !(change.applies)(&subject) {
        let message = format!("{title} is not possible in the current state of the database.");
        return Err(Failure::new(StatusCode::CONFLICT, message));
    }
    let context = Box::pin(Context::load(subject)).await;
    let dialog = Dialog {
        caller: &caller,
        client: &context.subject.client,
        at: &context.subject.at,
        title,
        revision: context.revision(),
        form: (change.form)(&context, &values)?,
    };
    let propose = |values: &FormValues| (change.propose)(&context, values);
    Ok(Box::pin(dialog.respond(&method, values, &propose)).await)
}
