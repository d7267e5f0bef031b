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
use crate::html::fields::{Field, FormValues, Kind, Section};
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

pub(crate) async fn order(
    caller: Caller,
    Path(name): Path<String>,
    Form(values): Form<FormValues>,
) -> Result<Redirect, Failure> {
    if values.get("order") == "rollback" && values.get("confirm") != name {
        let message = format!("Type {name} to confirm the rollback. Nothing was changed.");
        return Err(Failure::bad_request(message));
    }
    let order: RolloutCommand = serde_json::from_value(json!(values.0))?;
    let rollout = get(&caller, &name).await?;
    if let Some(message) = order.validation_error(&rollout) {
        return Err(Failure::bad_request(message));
    }
    let patch = Patch::Merge(order.patch(&rollout));
    api(&caller)
        .patch(&name, &PatchParams::default(), &patch)
        .await?;
    Ok(Redirect::to(&format!("/rollouts/{name}")))
}

pub(crate) async fn form(caller: Caller) -> Page {
    form_with(&caller, None, &FormValues::default())
}

/// Creates a paused rollout, so that the user can review its targets before any Database is
/// updated.
pub(crate) async fn create(caller: Caller, Form(values): Form<FormValues>) -> Response {
    let created = async {
        let mut object = json!({"metadata": {}, "spec": {"paused": true, "selector": {"className": ""}, "change": {}}});
        json_patch::merge(
            &mut object,
            &values.patch(
                fields().iter().flat_map(|it| &it.fields),
                &FormValues::default(),
            )?,
        );
        let new = serde_json::from_value(object)?;
        Ok::<_, Failure>(
            api(&caller)
                .create(&PostParams::default(), &new)
                .await?
                .name_any(),
        )
    };
    match created.await {
        Ok(name) => Redirect::to(&format!("/rollouts/{name}")).into_response(),
        Err(failure) => (
            failure.code,
            form_with(&caller, Some(&failure.message), &values),
        )
            .into_response(),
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
        Kind::Text,
        "",
    );
    html! {
        form.row method="post" {
            @for (order, label, is_applicable) in buttons { @if is_open && is_applicable { button name="order" value=(order) { (label) } } }
        }
        @if is_open {
            details {
                summary { "Skip databases" }
                form.narrow method="post" { (place.show(&FormValues::default())) button name="order" value="skip" { "Skip" } }
            }
        }
        @if !spec.rollback {
            details {
                summary { "Roll back" }
                form.narrow method="post" {
                    p { "Restores the previous values of every updated database that is not skipped. The rollback starts immediately and respects the concurrency limits. It cannot be undone." }
                    (Field::new("confirm", "Name of the rollout, to confirm", Kind::Text, "").show(&FormValues::default()))
                    button.danger name="order" value="rollback" { "Roll back all" }
                }
            }
        }
    }
}

fn form_with(caller: &Caller, problem: Option<&str>, values: &FormValues) -> Page {
    let content = html! {
        (alerts(problem))
        form method="post" {
            @for section in fields() { (section.show(values)) }
            p { "The rollout is created paused, so that you can review the selected databases." }
            button.primary { "Create" }
        }
    };
    caller.page("New rollout", &content)
}

fn fields() -> [Section; 3] {
    use Kind::{Flag, List, Number, Pairs, Text};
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
