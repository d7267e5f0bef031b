//! Adding a DatabaseAccount.

use backlot_client::manifests;
use backlot_standard::accounts::Accounts;
use maud::html;
use serde_json::json;

use super::change::{Change, Context};
use super::dialog::Form;
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::{Choice, Field, FieldKind, FormValues, Section};

pub const ADD: Change = Change {
    path: "add-account",
    label: "Add account",
    purpose: Purpose::Administer,
    applies: |_| true,
    form,
    propose,
};

fn support(context: &Context) -> Result<&Accounts, Failure> {
    let accounts = context.class()?.manifest.accounts.as_ref();
    accounts.ok_or_else(|| Failure::bad_request("This engine does not support accounts."))
}

/// Returns every combination of access level and kind of object. Its value is `ACCESS KIND`.
fn grants(accounts: &Accounts) -> Vec<Choice> {
    let all = accounts.grants.iter();
    let all = all.flat_map(|it| it.access.iter().map(move |access| (it, access)));
    let choices = all.map(|(it, access)| {
        let grant = format!("{access:?} {}", it.kind);
        Choice::new(&grant, &grant, &it.description)
    });
    choices.collect()
}

fn form(context: &Context, _: &FormValues) -> Result<Form, Failure> {
    let grants = grants(support(context)?);
    let initial = FormValues::default().with("grant", grants.first().map(|it| &it.value));
    let identity = vec![
        Field::new(
            "name",
            "Name",
            FieldKind::Text,
            "In the username, hyphens become underscores",
        ),
        Field::new(
            "object",
            "Object",
            FieldKind::Text,
            "The name or pattern to which the access applies",
        ),
    ];
    let access = vec![Field::new(
        "grant",
        "Access",
        FieldKind::Options(grants),
        "",
    )];
    Ok(Form {
        introduction: Some(
            html! { p { "An account gets its own Secret, and its password can be rotated without downtime." } },
        ),
        sections: vec![
            Section::new("Account", identity),
            Section::new("Access", access),
        ],
        initial: initial.with(
            "object",
            context.class()?.manifest.binding.database.as_ref(),
        ),
    })
}

fn propose(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let (at, support) = (&context.loaded.at, support(context)?);
    let [name, object, grant] = ["name", "object", "grant"].map(|it| values.get(it));
    if name.is_empty() || object.is_empty() {
        return Err(Failure::bad_request("Enter a name and an object."));
    }
    if support.reserved.contains(&name.replace(['-', '.'], "_")) {
        return Err(Failure::bad_request(format!(
            "Name: {name} is reserved. Choose another name"
        )));
    }
    let (access, kind) = grant.split_once(' ').unwrap_or_default();
    let spec = json!({"databaseName": at.name, "grants": [{"kind": kind, "name": object, "access": access}]});
    let account = manifests::object("DatabaseAccount", &at.namespace, name, spec);
    let effect = format!(
        "Creates a user with {access} access to the {kind} {object}. Its credentials are written \
         to the Secret {name}-account."
    );
    Ok(context
        .propose(Write::Create(account))
        .effect(effect)
        .then_open("/connect"))
}
