//! The DatabaseRollout pages. All requests go to the hub cluster with the user's token.

use std::cmp::Reverse;

use axum::Form;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::DatabaseRollout;
use backlot_api::rollout::{Canaries, DEFAULT_SOAK, Limits, Phase};
use backlot_core::fleet::columns::{self, age};
use backlot_core::fleet::rollout::{RolloutCommand, is_finished};
use backlot_core::model::names::is_dns_label;
use jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use maud::{Markup, html};
use serde_json::json;

use crate::caller::Caller;
use crate::failure::Failure;
use crate::html::fields::{Field, FieldKind, Fingerprint, FormValues, Section, apply_button};
use crate::html::layout::{Page, alerts, code, live, named_table};

pub(crate) async fn list(caller: Caller) -> Result<Page, Failure> {
    let mut all = api(&caller).list(&ListParams::default()).await?.items;
    all.sort_by_key(|it| Reverse(it.creation_timestamp()));
    let rows = all.into_iter().map(|it| {
        let name = it.name_any();
        let change = change(&it);
        let age = age(it.creation_timestamp().as_ref(), Timestamp::now());
        let status = it.status.unwrap_or_default();
        (
            html! { a href={ "/rollouts/" (name) } { (name) } },
            [change, status.progress, age, status.summary],
        )
    });
    let content = html! {
        p { a.button href="/new-rollout" { "New rollout" } }
        (named_table("Newest first", "Rollout", &["Change", "Done", "Age", "Status"], rows))
    };
    Ok(caller.page("Rollouts", &live(10, &content)))
}

pub(crate) async fn show(caller: Caller, Path(name): Path<String>) -> Result<Page, Failure> {
    let rollout = get(&caller, &name).await?;
    let rows = columns::targets(&rollout)
        .into_iter()
        .map(|(it, row)| (caller.link(&it.address), row));
    let content = html! {
        p { (change(&rollout)) }
        @match &rollout.status {
            None => p role="status" { "The hub has not processed this rollout yet." },
            Some(it) => p.alert[it.is("Halted")] role="status" { strong { (it.progress) " done. " } (it.summary) },
        }
        (controls(&rollout))
        (named_table("Databases", "Database", &columns::TARGET, rows))
        details { summary { "YAML" } (code("YAML", &manifest(&rollout))) }
    };
    Ok(caller.page(&format!("Rollout {name}"), &live(3, &content)))
}

fn manifest(rollout: &DatabaseRollout) -> String {
    let bare = DatabaseRollout::new(&rollout.name_any(), rollout.spec.clone());
    serde_norway::to_string(&bare).unwrap_or_default()
}

/// Shows the plan of a command such as Resume, or applies it.
pub(crate) async fn command(
    caller: Caller,
    Path(name): Path<String>,
    Form(mut values): Form<FormValues>,
) -> Result<Response, Failure> {
    let (apply, typed_name) = (values.0.remove("apply"), values.0.remove("confirm"));
    let reviewed = values.0.remove(Fingerprint::FIELD);
    let command: RolloutCommand = serde_json::from_value(json!(values.0))?;
    let rollout = get(&caller, &name).await?;
    if let Some(message) = command.validation_error(&rollout) {
        return Err(Failure::bad_request(message));
    }
    let name_to_type = (command == RolloutCommand::Rollback).then_some(&*name);
    let mut patch = command.patch(&rollout);
    // A rollout is corrected by creating another one under the same name.
    patch["metadata"]["uid"] = json!(rollout.uid());
    let fingerprint = Fingerprint::of(&format!("{:?} {}", rollout.uid(), manifest(&rollout)));
    if apply.is_none() {
        let values = values.with(Fingerprint::FIELD, Some(fingerprint.0));
        let mut expected = json!(rollout);
        json_patch::merge(&mut expected, &patch);
        let expected = serde_json::from_value(expected)?;
        let plan = plan(&effect(&command), &expected, &values, name_to_type);
        let content = html! { p { a href={ "/rollouts/" (name) } { "Back" } } (plan) };
        return Ok(caller
            .page(&format!("Rollout {name}"), &content)
            .into_response());
    }
    fingerprint.check(reviewed.as_deref())?;
    if name_to_type.is_some_and(|it| typed_name.as_deref().map(str::trim) != Some(it)) {
        let message = format!("Type {name} to confirm the rollback. Nothing was changed.");
        return Err(Failure::bad_request(message));
    }
    api(&caller)
        .patch(&name, &PatchParams::default(), &Patch::Merge(patch))
        .await?;
    Ok(Redirect::to(&format!("/rollouts/{name}")).into_response())
}

fn effect(command: &RolloutCommand) -> String {
    match command {
        RolloutCommand::Pause => "No further database is updated. Updates in progress finish.",
        RolloutCommand::Resume => "The rollout continues with the next databases.",
        RolloutCommand::Promote => "The rollout continues after its canaries.",
        RolloutCommand::Retry => "The databases that failed or were refused are updated again.",
        RolloutCommand::Rollback => {
            "Restores the previous values of every updated database that is not skipped. The \
             rollback starts immediately and respects the concurrency limits. It cannot be undone."
        }
        RolloutCommand::Skip { place } => return format!("The rollout skips {place}."),
    }
    .to_owned()
}

/// Renders the form that submits `values` again, to apply them.
fn plan(
    effect: &str,
    expected: &DatabaseRollout,
    values: &FormValues,
    name_to_type: Option<&str>,
) -> Markup {
    html! {
        form.plan method="post" aria-label="Plan" {
            h2 { "Plan" }
            p.alert[name_to_type.is_some()] { (effect) }
            details { summary { "YAML for GitOps" } (code("YAML", &manifest(expected))) }
            (values.hidden())
            (apply_button(name_to_type, values))
        }
    }
}

pub(crate) async fn form(caller: Caller) -> Page {
    form_with(&caller, &html! {}, &FormValues::default())
}

/// Shows the plan of a new rollout, or creates it.
pub(crate) async fn create(caller: Caller, Form(mut values): Form<FormValues>) -> Response {
    let dry_run = values.0.remove("apply").is_none();
    let created = async {
        let mut object = json!({"metadata": {}, "spec": {"paused": true, "selector": {"className": ""}, "change": {}}});
        let sections = fields();
        let all = sections.iter().flat_map(|it| &it.fields);
        json_patch::merge(&mut object, &values.patch(all, &FormValues::default())?);
        let options = PostParams {
            dry_run,
            field_manager: None,
        };
        let new = serde_json::from_value(object)?;
        Ok::<_, Failure>(api(&caller).create(&options, &new).await?)
    };
    match created.await {
        Ok(rollout) if dry_run => {
            let effect = "The rollout is created paused, so that you can review the selected \
                          databases before any is updated.";
            form_with(&caller, &plan(effect, &rollout, &values, None), &values).into_response()
        }
        Ok(rollout) => Redirect::to(&format!("/rollouts/{}", rollout.name_any())).into_response(),
        Err(Failure { code, message }) => {
            (code, form_with(&caller, &alerts([message]), &values)).into_response()
        }
    }
}

fn api(caller: &Caller) -> Api<DatabaseRollout> {
    Api::all(caller.user.client.clone())
}

async fn get(caller: &Caller, name: &str) -> Result<DatabaseRollout, Failure> {
    if !name.split('.').all(is_dns_label) {
        return Err(Failure::bad_request(format!(
            "`{name}` is not a valid DatabaseRollout name"
        )));
    }
    Ok(api(caller).get(name).await?)
}

fn change(rollout: &DatabaseRollout) -> String {
    let change = &rollout.spec.change;
    let version = change.version.iter().map(|it| format!("version {it}"));
    let image = change.image.iter().map(|it| format!("image {it}"));
    let all: Vec<_> = version
        .chain(image)
        .chain(
            change
                .config
                .iter()
                .map(|(key, value)| format!("{key}={value}")),
        )
        .collect();
    format!("{}: {}", rollout.spec.selector.class_name, all.join(", "))
}

fn controls(rollout: &DatabaseRollout) -> Markup {
    let spec = &rollout.spec;
    let is_open = !is_finished(rollout);
    let mut targets = rollout.status.iter().flat_map(|it| &it.targets);
    let buttons = [
        ("pause", "Pause", !spec.paused),
        ("resume", "Resume", spec.paused),
        (
            "promote",
            "Promote",
            !spec.paused && spec.canaries.pause_after,
        ),
        (
            "retry",
            "Retry",
            targets.any(|it| [Phase::Failed, Phase::Refused].contains(&it.phase)),
        ),
    ];
    let place = Field::new(
        "place",
        "Databases to skip (site, site/namespace or site/namespace/name)",
        FieldKind::Text,
        "",
    );
    html! {
        form.row method="post" {
            @for (order, label, is_applicable) in buttons { @if is_open && is_applicable { button name="order" value=(order) { (label) } } }
            @if !spec.rollback { button name="order" value="rollback" { "Roll back" } }
        }
        @if is_open {
            details {
                summary { "Skip databases" }
                form.narrow method="post" { (place.show(&FormValues::default())) button name="order" value="skip" { "Skip" } }
            }
        }
    }
}

fn form_with(caller: &Caller, above: &Markup, values: &FormValues) -> Page {
    let content = html! {
        (above)
        form method="post" {
            @for section in fields() { (section.show(values)) }
            p { button.primary { "Show plan" } }
        }
    };
    caller.page("New rollout", &content)
}

fn fields() -> [Section; 3] {
    use FieldKind::{Flag, List, Number, Pairs, Text};
    let (field, list, pairs) = (
        Field::new,
        "Comma-separated list of names. Default: all",
        "One key=value pair per line",
    );
    let default_hint = |value: &dyn std::fmt::Display| format!("Default: {value}");
    let change_fields = vec![
        field("/metadata/name", "Name", Text, "Name of the rollout"),
        field(
            "/spec/change/version",
            "Version",
            Text,
            "An engine version that the DatabaseClass offers",
        ),
        field(
            "/spec/change/image",
            "Image",
            Text,
            "Container image to roll out, as an alternative to an engine version",
        ),
        field("/spec/change/config", "Settings", Pairs, pairs),
    ];
    let selector_fields = vec![
        field("/spec/selector/className", "Class", Text, "Required"),
        field("/spec/selector/sites", "Sites", List, list),
        field("/spec/selector/namespaces", "Namespaces", List, list),
        field("/spec/selector/versionBelow", "Version below", Text, ""),
        field(
            "/spec/selector/labelSelector/matchLabels",
            "Labels",
            Pairs,
            pairs,
        ),
    ];
    let wave_fields = vec![
        field(
            "/spec/canaries/count",
            "Canaries",
            Number,
            &default_hint(&Canaries::default().count),
        ),
        field("/spec/soak", "Soak", Text, &default_hint(&DEFAULT_SOAK)),
        field(
            "/spec/maxConcurrent/total",
            "Max concurrent",
            Number,
            &default_hint(&Limits::default().total),
        ),
        field(
            "/spec/maxConcurrent/perSite",
            "Max concurrent per site",
            Number,
            "",
        ),
        field(
            "/spec/maxConcurrent/perZone",
            "Max concurrent per zone",
            Number,
            "",
        ),
        field(
            "/spec/maxConcurrent/perNamespace",
            "Max concurrent per namespace",
            Number,
            "",
        ),
        field(
            "/spec/canaries/pauseAfter",
            "Pause after canaries",
            Flag,
            "",
        ),
    ];
    [
        Section::new("Change", change_fields),
        Section::new("Databases", selector_fields),
        Section::new("Waves", wave_fields),
    ]
}
