//! Edits of a Database's spec: size and settings, version, and backup schedule.

use backlot_api::database::Resources;
use backlot_client::manifests::{self, backup_settings};
use backlot_core::fleet::summary::class_version;
use kube::ResourceExt;
use maud::html;
use serde_json::json;

use super::change::{Change, Context};
use super::dialog::Form;
use super::proposal::Proposal;
use super::spec_fields;
use crate::backend::Purpose;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, FormValues, Section};

pub const EDIT: Change = Change {
    path: "edit",
    label: "Edit",
    purpose: Purpose::Update,
    applies: |_| true,
    form: |context, _| edit_form(context),
    propose: |context, values| {
        let form = edit_form(context)?;
        let mut patch = values.patch(form.fields(), &form.initial)?;
        spec_fields::sync_requests(&mut patch, &context.loaded.database.spec.resources);
        Ok(context.patch(patch))
    },
};

fn edit_form(context: &Context) -> Result<Form, Failure> {
    let manifest = &context.class()?.manifest;
    let mut shown = context.loaded.database.clone();
    let Resources { requests, limits } = &mut shown.spec.resources;
    limits.memory = limits.memory.take().or(requests.memory.take());
    let settings = spec_fields::settings(manifest, shown.spec.config.keys());
    let mut form = Form::new("Size", spec_fields::sizes(manifest));
    form.sections
        .push(Section::new("Engine settings", settings));
    form.initial = FormValues::of(form.fields(), &json!(shown));
    Ok(form)
}

pub const UPGRADE: Change = Change {
    path: "upgrade",
    label: "Upgrade",
    purpose: Purpose::Update,
    applies: |_| true,
    form: |context, _| upgrade_form(context),
    propose: |context, values| {
        let form = upgrade_form(context)?;
        Ok(context.patch(values.patch(form.fields(), &form.initial)?))
    },
};

fn upgrade_form(context: &Context) -> Result<Form, Failure> {
    let (class, database) = (context.class()?, &context.loaded.database);
    let mut fields = vec![spec_fields::version(&class.object)];
    let supports_blue_green = class
        .manifest
        .import
        .iter()
        .any(|import| import.fence_setting.is_some());
    let has_strategies = supports_blue_green && context.may_administer;
    fields.extend(has_strategies.then(|| {
        Field::new(
            "/spec/changes/upgradeStrategy",
            "Strategy",
            FieldKind::Choice(vec!["InPlace".to_owned(), "BlueGreen".to_owned()]),
            "For a new major version. BlueGreen has less downtime, and needs twice the resources",
        )
    }));
    let mut form = Form::new("Target", fields);
    let current = FormValues::of(form.fields(), &json!(database));
    form.initial = current.with("/spec/version", class_version(database));
    form.introduction = class.object.spec.default_version().map(|it| {
        html! { p { "The class recommends version " (it.version) "." } }
    });
    Ok(form)
}

pub const SCHEDULE_BACKUPS: Change = Change {
    path: "schedule-backups",
    label: "Schedule backups",
    purpose: Purpose::Administer,
    applies: |_| true,
    form: schedule_form,
    propose: schedule_backups,
};

fn schedule_form(context: &Context, _: &FormValues) -> Result<Form, Failure> {
    let stores = context.stores()?;
    let support = context.class()?.manifest.backup.as_ref();
    let support =
        support.ok_or_else(|| Failure::bad_request("This engine does not support backups."))?;
    let names = stores.iter().map(ResourceExt::name_any).collect();
    let intervals = FieldKind::Choice(vec!["Daily".to_owned(), "Weekly".to_owned()]);
    let mut fields = vec![
        Field::new(
            "/storeName",
            "Store",
            FieldKind::Choice(names),
            "An administrator defines the stores",
        ),
        Field::new(
            "/schedule",
            "Schedule",
            FieldKind::Text,
            "In cron format. Default: 0 2 * * *",
        ),
        Field::new(
            "/timeZone",
            "Time zone",
            FieldKind::Text,
            "For example Europe/Berlin. Default: UTC",
        ),
        Field::new(
            "/verify",
            "Verification",
            intervals,
            "Restores the latest backup into a temporary database",
        ),
    ];
    if support.spool.is_some() {
        fields.push(Field::new(
            "log-archive",
            "Point-in-time recovery",
            FieldKind::Flag,
            "",
        ));
    }
    let mut form = Form::new("Backups", fields);
    let current = backup_settings(&context.loaded.database);
    let default_store = manifests::backup_store(stores, None)?.map(ResourceExt::name_any);
    let has_log = current.is_none_or(|it| it.policy.log_archive) && support.spool.is_some();
    form.initial = FormValues::of(form.fields(), &json!(current))
        .with("/storeName", default_store.filter(|_| current.is_none()))
        .with("log-archive", has_log.then_some("on"));
    Ok(form)
}

fn schedule_backups(context: &Context, values: &FormValues) -> Result<Proposal, Failure> {
    let form = schedule_form(context, values)?;
    if values.given("/storeName").is_none() {
        let message =
            "Store: select a BackupStore. If there is none, ask an administrator to create one";
        return Err(Failure::bad_request(message));
    }
    // An inherited policy is copied, so that its retention stays in effect.
    let current = backup_settings(&context.loaded.database);
    let mut backup = current.map_or(json!({}), |it| json!(it));
    let shown = FormValues::of(form.fields(), &backup);
    let edits = values.patch(form.fields(), &shown)?;
    for (key, value) in edits.as_object().into_iter().flatten() {
        backup[key] = value.clone();
    }
    let has_log = values.given("log-archive").is_some();
    backup["logArchive"] = json!(has_log);
    let ends_log = !has_log && current.is_some_and(|it| it.policy.log_archive);
    let danger =
        ends_log.then_some("Writes after this change cannot be restored to a point in time.");
    let proposal = context.patch(json!({"spec": {"backup": backup}}));
    Ok(proposal.danger(danger).then_open("/backups"))
}
