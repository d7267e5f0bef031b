//! Making and editing a Database: a form from its image's manifest, then the plan, then the write.
//!
//! Invariant: nothing is written that the plan refuses, and no edit to another spec than the one which the form showed.

use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::database::Resources;
use backlot_api::fleet::Address;
use backlot_api::{Database, DatabaseClass, DatabaseImage, Shared, labels};
use backlot_core::class::image_name_of;
use backlot_core::fleet::summary::class_version;
use backlot_core::model::names::is_dns_label;
use backlot_core::model::quantity::show_bytes;
use backlot_preview::{Inspections, Report, STEP, plan};
use backlot_standard::config::{Apply, Setting, SettingType};
use backlot_standard::manifest::Manifest;
use http::StatusCode;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::database::WRITER;
use super::fields::{Field, FormValues, Kind, fieldset, plain};
use super::layout::{Page, alerts, named_table, path, table};
use super::session::Person;
use crate::failure::Failure;

const MEMORY_LIMIT: &str = "/spec/resources/limits/memory";

/// Asks where a new Database is to be, then offers that site's classes.
pub(super) async fn choose(person: Person, Query(typed): Query<FormValues>) -> Page {
    let fields = [
        ("site", "Site"),
        ("namespace", "Namespace"),
        ("name", "Name"),
    ];
    let [site, namespace, name] = fields.map(|(name, _)| typed.get(name).to_owned());
    let mut offer = html! {};
    if !typed.0.is_empty() {
        offer = classes(
            &person,
            &Address {
                site,
                namespace,
                name,
            },
        )
        .await
        .unwrap_or_else(|it| alerts([it.message]));
    }
    let content = html! {
        form.row {
            @for (name, label) in fields { (Field::new(name, label, Kind::Text, "").show(&typed)) }
            button.primary { "Show classes" }
        }
        (offer)
    };
    person.page("New database", &content)
}

async fn classes(person: &Person, at: &Address) -> Result<Markup, Failure> {
    let all = Api::<DatabaseClass>::all(person.authorized_client("create", at).await?)
        .list(&ListParams::default())
        .await?;
    let rows = all.into_iter().map(|class| {
        let name = class.name_any();
        let status = class.status.unwrap_or_default();
        let link = html! { a href={ (path(at)) "/edit?new=" (name) } { (name) } };
        (
            link,
            [status.engine, status.versions_summary].map(Option::unwrap_or_default),
        )
    });
    Ok(named_table(
        "Choose a class",
        "Class",
        &["Engine", "Versions"],
        rows,
    ))
}

/// The form; with `?new=CLASS` that for a new Database.
pub(super) async fn open(
    person: Person,
    Path(at): Path<Address>,
    Query(query): Query<FormValues>,
) -> Result<Page, Failure> {
    let editor = Editor::load(person, at, query.given("new")).await?;
    Ok(editor.page(&html! {}, &editor.shown()))
}

/// The plan for what was typed; with `apply`, the write.
pub(super) async fn submit(
    person: Person,
    Path(at): Path<Address>,
    Query(query): Query<FormValues>,
    Form(mut typed): Form<FormValues>,
) -> Result<Response, Failure> {
    let editor = Editor::load(person, at, query.given("new")).await?;
    if typed.get("spec") != editor.spec_id() {
        let why = "Somebody has edited this Database meanwhile, so nothing was changed. The form shows it as it is now.";
        return Ok((
            StatusCode::CONFLICT,
            editor.page(&alerts([why]), &editor.shown()),
        )
            .into_response());
    }
    let applies = typed.0.remove("apply").is_some();
    let outcome = async {
        let report = plan(
            &editor.client,
            editor.write(&typed, Write::DryRun).await?,
            vec![],
            Inspections::new(),
        )
        .await?;
        if !report.refused.is_empty() {
            return Ok((
                StatusCode::UNPROCESSABLE_ENTITY,
                editor.page(&alerts(&report.refused), &typed),
            )
                .into_response());
        }
        if !applies {
            return Ok(editor
                .page(&show_plan(&report, &typed), &typed)
                .into_response());
        }
        editor.write(&typed, Write::ForReal).await?;
        tracing::info!(user = editor.person.access.name(), database = %editor.at, "applied");
        Ok(Redirect::to(&path(&editor.at)).into_response())
    };
    let again = |it: Failure| (it.code, editor.page(&alerts([it.message]), &typed)).into_response();
    Ok(Box::pin(outcome).await.unwrap_or_else(again))
}

enum Write {
    DryRun,
    ForReal,
}

struct Editor {
    person: Person,
    at: Address,
    client: Client,
    class: String,
    /// Absent for a new one.
    present: Option<Box<Database>>,
    sizes: Vec<Field>,
    settings: Vec<Field>,
}

impl Editor {
    async fn load(
        person: Person,
        at: Address,
        new_of_class: Option<String>,
    ) -> Result<Self, Failure> {
        let client = person
            .authorized_client(
                if new_of_class.is_some() {
                    "create"
                } else {
                    "update"
                },
                &at,
            )
            .await?;
        let (class_name, present) = if let Some(class) = new_of_class {
            (class, None)
        } else {
            let present = Api::<Database>::namespaced(client.clone(), &at.namespace)
                .get(&at.name)
                .await?;
            (present.spec.class_name.clone(), Some(Box::new(present)))
        };
        let (class, manifest) =
            class_with_manifest(&client, &class_name, present.as_deref()).await?;
        let settings = manifest
            .config
            .iter()
            .map(|(key, it)| setting(key, it))
            .collect();
        Ok(Self {
            person,
            at,
            client,
            class: class_name,
            present,
            sizes: sizes(&class, &manifest),
            settings,
        })
    }

    /// Tells one spec from another.
    fn spec_id(&self) -> String {
        let id = |it: &Database| {
            format!(
                "{}/{}",
                it.uid().unwrap_or_default(),
                it.metadata.generation.unwrap_or_default()
            )
        };
        self.present.as_deref().map(id).unwrap_or_default()
    }

    fn shown(&self) -> FormValues {
        let mut present = self.present.clone();
        if let Some(database) = &mut present {
            let Resources { requests, limits } = &mut database.spec.resources;
            limits.memory = limits.memory.take().or(requests.memory.take());
        }
        FormValues::of(self.sizes.iter().chain(&self.settings), &json!(present))
    }

    async fn write(&self, typed: &FormValues, how: Write) -> Result<Database, Failure> {
        let dry_run = matches!(how, Write::DryRun);
        let api = Api::<Database>::namespaced(self.client.clone(), &self.at.namespace);
        let mut object = typed.patch(self.sizes.iter().chain(&self.settings), &self.shown())?;
        object["metadata"] = json!({"name": self.at.name, "annotations": {labels::EDITED_BY: self.person.access.name()}});
        if let Some(present) = &self.present {
            sync_memory_request(&mut object, &present.spec.resources);
            object["metadata"]["resourceVersion"] = json!(present.resource_version());
            let how = PatchParams {
                dry_run,
                ..PatchParams::apply(WRITER)
            };
            return Ok(api
                .patch(&self.at.name, &how, &Patch::Merge(object))
                .await?);
        }
        object["spec"]["className"] = json!(self.class);
        let new = serde_json::from_value(object)
            .map_err(|error| Failure::bad_request(error.to_string()))?;
        Ok(api
            .create(
                &PostParams {
                    dry_run,
                    field_manager: Some(WRITER.to_owned()),
                },
                &new,
            )
            .await?)
    }

    fn page(&self, above: &Markup, typed: &FormValues) -> Page {
        let content = html! {
            (above)
            form method="post" {
                input type="hidden" name="spec" value=(self.spec_id());
                (fieldset("Size", &self.sizes, typed))
                (fieldset(&format!("Settings of {}", self.class), &self.settings, typed))
                button.primary { "Show plan" }
            }
        };
        let verb = if self.present.is_some() {
            "Edit"
        } else {
            "Create"
        };
        self.person.page(&format!("{verb} {}", self.at), &content)
    }
}

/// The manifest is that of the version which a Database has, or of the default.
async fn class_with_manifest(
    client: &Client,
    name: &str,
    present: Option<&Database>,
) -> Result<(DatabaseClass, Shared<Manifest>), Failure> {
    if !name.split('.').all(is_dns_label) {
        return Err(Failure::bad_request(format!(
            "`{name}` is no name of a class"
        )));
    }
    let class = Api::<DatabaseClass>::all(client.clone()).get(name).await?;
    let image_of = |version: &str| {
        image_name_of(
            class
                .status
                .as_ref()?
                .versions
                .iter()
                .find(|it| it.version == version)?,
        )
    };
    let own = present.and_then(class_version).and_then(image_of);
    let image = own.or_else(|| image_of(&class.spec.default_version()?.version));
    let image = image
        .ok_or_else(|| Failure::bad_request(format!("the class {name} has no usable image")))?;
    let manifest = Api::<DatabaseImage>::all(client.clone())
        .get(&image)
        .await?
        .spec
        .manifest;
    Ok((class, manifest))
}

/// Applies an edit of the form's memory field to the memory fields that the Database already sets.
fn sync_memory_request(patch: &mut Value, current: &Resources) {
    if current.requests.memory.is_some()
        && let Some(limit) = patch.pointer_mut(MEMORY_LIMIT)
    {
        let memory = if current.limits.memory.is_some() {
            limit.clone()
        } else {
            limit.take()
        };
        patch["spec"]["resources"]["requests"]["memory"] = memory;
    }
}

fn show_plan(report: &Report, typed: &FormValues) -> Markup {
    let steps = report.steps();
    html! {
        form.plan method="post" aria-label="Plan" {
            p { strong { (report.headline()) } }
            @if !steps.is_empty() { (table("Steps", STEP, steps)) }
            @for it in report.remarks() { p { (it) } }
            (typed.hidden())
            button.primary name="apply" value="yes" { "Apply this plan" }
        }
    }
}

fn sizes(class: &DatabaseClass, manifest: &Manifest) -> Vec<Field> {
    let versions = class
        .spec
        .versions
        .iter()
        .map(|it| it.version.clone())
        .collect();
    let main = manifest
        .components
        .iter()
        .find(|it| it.name == manifest.bound_component());
    let members = main.map(|it| format!("{} when empty", it.members.default));
    let memory = main.map(|it| {
        format!(
            "Of each member; at least {}",
            show_bytes(it.minimum_memory_bytes)
        )
    });
    vec![
        Field::new(
            "/spec/version",
            "Version",
            Kind::Choice(versions),
            "Without one: what it runs, or the class's default",
        ),
        Field::new(
            "/spec/members",
            "Members",
            Kind::Number,
            &members.unwrap_or_default(),
        ),
        Field::new(
            MEMORY_LIMIT,
            "Memory",
            Kind::Quantity,
            &memory.unwrap_or_default(),
        ),
        Field::new(
            "/spec/resources/limits/cpu",
            "CPU",
            Kind::Quantity,
            "Of each member, e.g. 500m",
        ),
        Field::new(
            "/spec/storage/size",
            "Storage",
            Kind::Quantity,
            "Of each volume, e.g. 20Gi",
        ),
    ]
}

fn setting(key: &str, setting: &Setting) -> Field {
    let kind = match setting.kind {
        SettingType::Boolean => Kind::Choice(vec!["true".to_owned(), "false".to_owned()]),
        _ if setting.allowed.is_empty() => Kind::Text,
        _ => Kind::Choice(setting.allowed.clone()),
    };
    let applied = match setting.apply {
        Apply::Live => "Changed without a restart.",
        Apply::Restart => "Members restart for it.",
        Apply::Immutable => "Cannot be changed later.",
    };
    let default = setting
        .default
        .as_ref()
        .map(|it| format!(" Default: {}.", plain(it)))
        .unwrap_or_default();
    let hint = format!(
        "{}.{default} {applied}",
        setting.description.trim_end_matches('.')
    );
    Field::new(
        &format!("/spec/config/{}", key.replace('~', "~0").replace('/', "~1")),
        key,
        kind,
        &hint,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_memory_edit_updates_the_fields_that_are_set() {
        let old = json!({"memory": "1Gi"});
        for (current, expected) in [
            (json!({}), [None, Some("2Gi")]),
            (json!({"requests": old}), [Some("2Gi"), None]),
            (json!({"requests": old, "limits": old}), [Some("2Gi"); 2]),
        ] {
            let mut patch = json!({"spec": {"resources": {"limits": {"memory": "2Gi"}}}});
            sync_memory_request(&mut patch, &serde_json::from_value(current).unwrap());
            let resources = &patch["spec"]["resources"];
            let memory = ["requests", "limits"].map(|key| resources[key]["memory"].as_str());
            assert_eq!(memory, expected);
        }
    }
}
