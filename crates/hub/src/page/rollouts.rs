//! The pages of DatabaseRollouts. All goes to the hub's cluster with the person's own token.

use std::cmp::Reverse;

use axum::Form;
use axum::extract::Path;
use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::DatabaseRollout;
use backlot_api::rollout::{Canaries, DEFAULT_SOAK, Limits, Phase};
use backlot_core::fleet::columns::{self, age};
use backlot_core::fleet::rollout::{Order, is_over};
use backlot_core::model::names::is_dns_label;
use jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use maud::{Markup, html};
use serde_json::json;

use super::fields::{Field, FormValues, Kind, fieldset};
use super::layout::{Page, alerts, link, named_table};
use super::session::Person;
use crate::failure::Failure;

pub(super) async fn list(person: Person) -> Result<Page, Failure> {
    let mut all = api(&person).list(&ListParams::default()).await?.items;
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
    Ok(person.page("Rollouts", &content))
}

pub(super) async fn show(person: Person, Path(name): Path<String>) -> Result<Page, Failure> {
    let rollout = get(&person, &name).await?;
    let rows = columns::targets(&rollout)
        .into_iter()
        .map(|(it, row)| (link(&it.address), row));
    let content = html! {
        p { (change(&rollout)) }
        @match &rollout.status {
            None => p role="status" { "The hub has not looked at it yet." },
            Some(it) => p.alert[it.is("Halted")] role="status" { strong { (it.progress) " done. " } (it.summary) },
        }
        (orders(&rollout))
        (named_table("Databases", "Database", &columns::TARGET, rows))
    };
    Ok(person.page(&format!("Rollout {name}"), &content))
}

pub(super) async fn order(
    person: Person,
    Path(name): Path<String>,
    Form(order): Form<Order>,
) -> Result<Redirect, Failure> {
    let rollout = get(&person, &name).await?;
    if let Some(why) = order.objection(&rollout) {
        return Err(Failure::bad_request(why));
    }
    let patch = Patch::Merge(order.patch(&rollout));
    api(&person)
        .patch(&name, &PatchParams::default(), &patch)
        .await?;
    Ok(Redirect::to(&format!("/rollouts/{name}")))
}

pub(super) async fn form(person: Person) -> Page {
    form_with(&person, None, &FormValues::default())
}

/// It is made paused, so that the person sees whom it has chosen before anything is edited.
pub(super) async fn create(person: Person, Form(typed): Form<FormValues>) -> Response {
    let made = async {
        let mut object = json!({"metadata": {}, "spec": {"paused": true, "selector": {"className": ""}, "change": {}}});
        json_patch::merge(
            &mut object,
            &typed.patch(
                fields().iter().flat_map(|(_, it)| it),
                &FormValues::default(),
            )?,
        );
        let new = serde_json::from_value(object)
            .map_err(|error| Failure::bad_request(error.to_string()))?;
        Ok::<_, Failure>(
            api(&person)
                .create(&PostParams::default(), &new)
                .await?
                .name_any(),
        )
    };
    match made.await {
        Ok(name) => Redirect::to(&format!("/rollouts/{name}")).into_response(),
        Err(failure) => (
            failure.code,
            form_with(&person, Some(&failure.message), &typed),
        )
            .into_response(),
    }
}

fn api(person: &Person) -> Api<DatabaseRollout> {
    Api::all(person.client.clone())
}

async fn get(person: &Person, name: &str) -> Result<DatabaseRollout, Failure> {
    if !name.split('.').all(is_dns_label) {
        return Err(Failure::bad_request(format!(
            "`{name}` is no name of a DatabaseRollout"
        )));
    }
    Ok(api(person).get(name).await?)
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

fn orders(rollout: &DatabaseRollout) -> Markup {
    let spec = &rollout.spec;
    let is_open = !is_over(rollout);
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
        "Site, site/namespace or site/namespace/name",
        Kind::Text,
        "",
    );
    html! {
        form.row method="post" {
            a.button href={ "/rollouts/" (rollout.name_any()) } { "Refresh" }
            @for (order, label, fits) in buttons { @if is_open && fits { button name="order" value=(order) { (label) } } }
        }
        @if is_open {
            details {
                summary { "Skip something" }
                form.narrow method="post" { (place.show(&FormValues::default())) button name="order" value="skip" { "Skip" } }
            }
        }
        @if !spec.rollback {
            details {
                summary { "Roll back" }
                form method="post" {
                    p { "Every database that was changed and is not skipped gets back what it had, at once and within the limits. This DatabaseRollout cannot go forward again." }
                    button name="order" value="rollback" { "Roll all back" }
                }
            }
        }
    }
}

fn form_with(person: &Person, problem: Option<&str>, typed: &FormValues) -> Page {
    let content = html! {
        (alerts(problem))
        form method="post" {
            @for (legend, fields) in fields() { (fieldset(legend, &fields, typed)) }
            p { "It begins paused, and shows which databases it has chosen." }
            button.primary { "Create" }
        }
    };
    person.page("New rollout", &content)
}

fn fields() -> [(&'static str, Vec<Field>); 3] {
    use Kind::{Flag, List, Number, Pairs, Text};
    let (field, list, pairs) = (
        Field::new,
        "With commas; all when empty",
        "Lines of key=value",
    );
    let usual = |value: &dyn std::fmt::Display| format!("{value} when empty");
    let what = vec![
        field("/metadata/name", "Name", Text, "Of the rollout"),
        field("/spec/change/version", "Version", Text, "Of the class"),
        field("/spec/change/image", "Image", Text, "In place of a version"),
        field("/spec/change/config", "Settings", Pairs, pairs),
    ];
    let whom = vec![
        field("/spec/selector/className", "Class", Text, "Needed"),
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
    let pace = vec![
        field(
            "/spec/canaries/count",
            "Canaries",
            Number,
            &usual(&Canaries::default().count),
        ),
        field("/spec/soak", "Soak", Text, &usual(&DEFAULT_SOAK)),
        field(
            "/spec/maxConcurrent/total",
            "At once",
            Number,
            &usual(&Limits::default().total),
        ),
        field("/spec/maxConcurrent/perSite", "Per site", Number, ""),
        field("/spec/maxConcurrent/perZone", "Per zone", Number, ""),
        field(
            "/spec/maxConcurrent/perNamespace",
            "Per namespace",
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
    [("Change", what), ("Databases", whom), ("Waves", pace)]
}
