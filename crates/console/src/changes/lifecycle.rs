//! Approving a pending plan, and stopping, starting and deleting a Database.

use backlot_api::database::DeletionPolicy;
use backlot_api::labels;
use http::StatusCode;
use serde_json::json;

use super::change::{Change, Context, is_running, no_form};
use super::dialog::Form;
use super::proposal::{Proposal, Write};
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::FormValues;

pub const APPROVE: Change = Change {
    path: "approve",
    label: "Review and approve",
    purpose: Purpose::Update,
    applies: |it| it.status.pending_plan.is_some(),
    form: |context, _| {
        let hash = context
            .loaded
            .status
            .pending_plan
            .as_ref()
            .map(|it| &it.hash);
        let initial = FormValues::default().with("hash", hash);
        Ok(Form {
            initial,
            ..Form::default()
        })
    },
    propose: approve,
};

fn approve(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let pending = context.loaded.status.pending_plan.as_ref();
    let plan = pending
        .filter(|it| it.hash == values.get("hash"))
        .ok_or_else(|| {
            let message =
                "The plan has changed since you opened it. Go back, and review the new plan.";
            Failure::new(StatusCode::CONFLICT, message)
        })?;
    let irreversible = plan.point_of_no_return.as_ref();
    let irreversible =
        irreversible.map(|it| format!("This change cannot be undone. Point of no return: {it}."));
    let danger = irreversible.or((!plan.warnings.is_empty()).then(|| plan.warnings.join(" ")));
    let patch = json!({"metadata": {"annotations": {labels::APPROVED: plan.hash}}});
    let effect = format!("Approves: {}.", plan.changes.join(", "));
    Ok(context.patch(patch).effect(effect).danger(danger))
}

pub const STOP: Change = Change {
    path: "stop",
    label: "Stop",
    purpose: Purpose::Administer,
    applies: |it| is_running(it) && !it.database.spec.paused,
    form: no_form,
    propose: |context, _| {
        let danger = "Applications cannot use the database until it is started again.";
        Ok(set_stopped(context, true).danger(Some(danger)))
    },
};

pub const START: Change = Change {
    path: "start",
    label: "Start",
    purpose: Purpose::Administer,
    applies: |it| it.database.spec.stopped && !it.database.spec.paused,
    form: no_form,
    propose: |context, _| Ok(set_stopped(context, false)),
};

fn set_stopped(context: &Context, stopped: bool) -> Proposal {
    Proposal {
        needs_valid_spec: false,
        ..context.patch(json!({"spec": {"stopped": stopped.then_some(true)}}))
    }
}

pub const DELETE: Change = Change {
    path: "delete",
    label: "Delete",
    purpose: Purpose::Administer,
    applies: |it| it.database.metadata.deletion_timestamp.is_none(),
    form: no_form,
    propose: |context, _| {
        let database = &context.loaded.database;
        let danger = if database.spec.deletion_policy == DeletionPolicy::Delete {
            "The data is permanently lost: with deletionPolicy: Delete, the volumes and \
             credentials are deleted with the database."
        } else {
            "Applications lose access to the database. Its volumes and credentials are retained, \
             and a new Database with the same name and class adopts them."
        };
        let proposal = Proposal::new(Write::Delete(json!(database)), "/databases".to_owned());
        let effect = "Backups that are in a BackupStore are kept.";
        Ok(proposal.effect(effect).danger(Some(danger)))
    },
};
