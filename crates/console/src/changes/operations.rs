//! One-time actions on a Database: backup, restart, switchover and their cancellation.

use backlot_api::database::{Disruption, GroupStatus};
use backlot_client::manifests::backup_settings;
use backlot_core::lifecycle::preview::can_elect_another;
use backlot_standard::manifest::Elections;
use kube::ResourceExt as _;
use maud::html;
use serde_json::json;

use super::change::{Change, Context, is_running, no_form};
use super::dialog::Form;
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, FormValues};
use crate::loaded_database::LoadedDatabase;

const OPERATION: &str = "DatabaseOperation";
const ACCEPT_DATA_LOSS: &str = "accept-data-loss";

pub const BACK_UP: Change = Change {
    path: "back-up",
    label: "Back up",
    purpose: Purpose::Update,
    applies: |it| is_running(it) && backup_settings(&it.database).is_some(),
    form: no_form,
    propose: |context, values| {
        let store = backup_settings(&context.loaded.database).map_or("", |it| &it.store_name);
        let effect =
            format!("Takes a backup now, into the store {store}. The database keeps serving.");
        let proposal = context.request("DatabaseBackup", "backup", values, json!({}));
        Ok(proposal.effect(effect).then_open("/backups"))
    },
};

pub const RESTART: Change = Change {
    path: "restart",
    label: "Restart",
    purpose: Purpose::Update,
    applies: is_running,
    form: |context, _| Ok(with_risks(context, Form::new("Restart", vec![]))),
    propose: |context, values| {
        let danger = accepted_risk(context, values);
        let spec = json!({"restart": {"acceptDataLoss": accept_data_loss(values)}});
        let status = &context.loaded.status;
        let effect = match (&context.loaded.member_names()[..], &status.leader) {
            ([only], _) => {
                format!("Restarts {only}, the only member. The database is unavailable meanwhile.")
            }
            (all, Some(leader)) if !has_successor(&context.loaded) => format!(
                "Restarts {} one at a time. Writes stop while {leader} restarts, because no other \
                 member can be elected.",
                all.join(", ")
            ),
            (all, Some(leader)) => format!(
                "Restarts {} one at a time. Writes pause when {leader} gives up its leadership.",
                all.join(", ")
            ),
            (all, None) => format!("Restarts {} one at a time.", all.join(", ")),
        };
        let risks = risks(&context.loaded, Disruption::Restart);
        let mut proposal = context
            .request(OPERATION, "restart", values, spec)
            .effect(effect);
        proposal.effects.extend(risks.iter().cloned());
        Ok(proposal.danger(danger.or(risks.into_iter().next())))
    },
};

pub const SWITCH_OVER: Change = Change {
    path: "switch-over",
    label: "Switch over",
    purpose: Purpose::Update,
    applies: |it| is_running(it) && !followers(it).is_empty(),
    form: |context, _| {
        check_leader_can_change(context)?;
        let (followers, hint) = (
            followers(&context.loaded),
            "Default: the most up-to-date follower",
        );
        let field = Field::new("to", "New leader", FieldKind::Choice(followers), hint);
        Ok(with_risks(context, Form::new("Switchover", vec![field])))
    },
    propose: |context, values| Ok(switch_over(context, values)),
};

fn leader_group(loaded: &LoadedDatabase) -> Option<&GroupStatus> {
    let leader = loaded.status.leader.as_ref()?;
    let mut groups = loaded.status.groups.iter();
    groups.find(|group| group.members.iter().any(|it| it.name == *leader))
}

fn has_successor(loaded: &LoadedDatabase) -> bool {
    leader_group(loaded).is_some_and(|it| can_elect_another(it, it.members.len()))
}

fn followers(loaded: &LoadedDatabase) -> Vec<String> {
    let members = leader_group(loaded).into_iter().flat_map(|it| &it.members);
    let names = members.map(|it| it.name.clone());
    names
        .filter(|it| Some(it) != loaded.status.leader.as_ref())
        .collect()
}

fn check_leader_can_change(context: &Context) -> Result<(), Failure> {
    let loaded = &context.loaded;
    let has_elections = leader_group(loaded).is_some_and(|it| it.lease_milliseconds.is_some());
    if !has_elections && context.class()?.manifest.elections != Elections::Engine {
        return Err(Failure::bad_request(
            "This database was created without leader elections, so its leader cannot be changed.",
        ));
    }
    if has_elections && !has_successor(loaded) {
        return Err(Failure::bad_request(
            "With two members, the follower does not vote and cannot become the leader. Scale to \
             three members first.",
        ));
    }
    Ok(())
}

fn switch_over(context: &Context, values: &FormValues) -> Proposal {
    let loaded = &context.loaded;
    let (to, danger) = (values.given("to"), accepted_risk(context, values));
    let effect = format!(
        "Moves the leadership from {} to {}. Writes pause until the new leader is ready, and clients reconnect.",
        loaded.status.leader.as_deref().unwrap_or_default(),
        to.as_deref().unwrap_or("the most up-to-date follower")
    );
    let spec = json!({"switchover": {"to": to, "acceptDataLoss": accept_data_loss(values)}});
    context
        .request(OPERATION, "switchover", values, spec)
        .effect(effect)
        .danger(danger)
}

/// Returns what the members report as the consequences of a disruption.
fn risks(loaded: &LoadedDatabase, disruption: Disruption) -> Vec<String> {
    let all = loaded.status.warnings.iter();
    let matching = all.filter(|it| it.applies_to == Some(disruption));
    matching
        .map(|it| format!("{}: {}", it.member, it.message))
        .collect()
}

/// Adds the option to accept data loss, if a leader change would lose data.
fn with_risks(context: &Context, mut form: Form) -> Form {
    let risks = risks(&context.loaded, Disruption::LeaderChange);
    if !risks.is_empty() {
        form.introduction = Some(html! {
            p.alert { "A leader change would lose data, so the operation waits unless you accept that. " (risks.join(" ")) }
        });
        let field = Field::new(
            ACCEPT_DATA_LOSS,
            "Accept the data loss",
            FieldKind::Flag,
            "",
        );
        form.sections[0]
            .fields
            .extend(context.may_administer.then_some(field));
    }
    form
}

/// Returns the value of an operation's `acceptDataLoss`, which is omitted unless the user set it.
fn accept_data_loss(values: &FormValues) -> Option<bool> {
    values.given(ACCEPT_DATA_LOSS).map(|_| true)
}

fn accepted_risk(context: &Context, values: &FormValues) -> Option<String> {
    values.given(ACCEPT_DATA_LOSS)?;
    let risks = risks(&context.loaded, Disruption::LeaderChange).join(" ");
    Some(format!(
        "Data that the engine has not replicated is lost. {risks}"
    ))
}

pub const CANCEL: Change = Change {
    path: "cancel",
    label: "Cancel operation",
    purpose: Purpose::Administer,
    applies: |_| true,
    form: |_, values| {
        let initial = FormValues::default().with("operation", values.given("operation"));
        Ok(Form {
            initial,
            ..Form::default()
        })
    },
    propose: |context, values| {
        let name = values.get("operation");
        let mut all = context.operations()?.iter();
        let current = all.find(|it| it.name_any() == name && !it.is_over());
        let current = current.ok_or_else(|| {
            Failure::bad_request(format!("The operation {name} has already ended."))
        })?;
        let write = Write::Patch {
            current: json!(current),
            patch: json!({"spec": {"cancel": true}}),
        };
        let effect =
            format!("Cancels {name}. A running step finishes, and completed steps are not undone.");
        Ok(context.propose(write).effect(effect))
    },
};
