//! Pages that create and edit a Database. The form is generated from the image manifest, and the
//! plan is shown before the write.
//!
//! Invariants: a change that the plan refuses is never written. An edit applies only to the spec
//! generation that the form displayed.

use axum::Form;
use axum::extract::{Path, Query};
use axum::response::{IntoResponse as _, Redirect, Response};
use backlot_api::database::Resources;
use backlot_api::fleet::Address;
use backlot_api::{Database, DatabaseClass, DatabaseImage, Shared, labels};
use backlot_core::class::image_name_of;
use backlot_core::fleet::summary::class_version;
use backlot_core::model::names::is_dns_label;
use backlot_core::model::quantity::format_bytes;
use backlot_preview::{Inspections, Report, STEP, plan};
use backlot_standard::config::{Apply, Setting, SettingType};
use backlot_standard::manifest::Manifest;
use http::StatusCode;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::database::FIELD_MANAGER;
use super::fields::{Field, FormValues, Kind, fieldset, plain};
use super::layout::{Page, alerts, named_table, path, table};
use super::session::Caller;
use crate::failure::Failure;

const MEMORY_LIMIT: &str = "/spec/resources/limits/memory";

/// Asks for the site, namespace and name of a new Database, then lists the classes of that site.
pub(super) async fn choose(caller: Caller, Query(values): Query<FormValues>) -> Page {
    let fields = [
        ("site", "Site"),
        ("namespace", "Namespace"),
        ("name", "Name"),
    ];
    let [site, namespace, name] = fields.map(|(name, _)| values.get(name).to_owned());
    let mut offer = html! {};
    if !values.0.is_empty() {
        offer = classes(
            &caller,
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
            @for (name, label) in fields { (Field::new(name, label, Kind::Text, "").show(&values)) }
            button.primary { "Show classes" }
        }
        (offer)
    };
    caller.page("New database", &content)
}

async fn classes(caller: &Caller, at: &Address) -> Result<Markup, Failure> {
    let all = Api::<DatabaseClass>::all(caller.authorized_client("create", at).await?)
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

/// Shows the edit form, or the creation form if the query contains `new=CLASS`.
pub(super) async fn open(
    caller: Caller,
    Path(at): Path<Address>,
    Query(query): Query<FormValues>,
) -> Result<Page, Failure> {
    let editor = Editor::load(caller, at, query.given("new")).await?;
    Ok(editor.page(&html! {}, &editor.initial_values()))
}

/// Shows a preview of the submitted changes, or writes the Database if the form contains `apply`.
pub(super) async fn submit(
    caller: Caller,
    Path(at): Path<Address>,
    Query(query): Query<FormValues>,
    Form(mut values): Form<FormValues>,
) -> Result<Response, Failure> {
    let editor = Editor::load(caller, at, query.given("new")).await?;
    if values.get("spec") != editor.spec_id() {
        let message = "This Database was modified after you opened the form, so your changes were not applied. The form now shows the current values.";
        return Ok((
            StatusCode::CONFLICT,
            editor.page(&alerts([message]), &editor.initial_values()),
        )
            .into_response());
    }
    let applies = values.0.remove("apply").is_some();
    let outcome = async {
        let report = plan(
            &editor.client,
            editor.write(&values, Write::DryRun).await?,
            vec![],
            Inspections::new(),
        )
        .await?;
        if !report.refused.is_empty() {
            return Ok((
                StatusCode::UNPROCESSABLE_ENTITY,
                editor.page(&alerts(&report.refused), &values),
            )
                .into_response());
        }
        if !applies {
            return Ok(editor
                .page(&show_plan(&report, &values), &values)
                .into_response());
        }
        editor.write(&values, Write::Persist).await?;
        tracing::info!(user = editor.caller.access.name(), database = %editor.at, "applied");
        Ok(Redirect::to(&path(&editor.at)).into_response())
    };
    let show_error =
        |it: Failure| (it.code, editor.page(&alerts([it.message]), &values)).into_response();
    Ok(Box::pin(outcome).await.unwrap_or_else(show_error))
}

enum Write {
    DryRun,
    Persist,
}

struct Editor {
    caller: Caller,
    at: Address,
    client: Client,
    class: String,
    /// The existing Database, or `None` when creating one.
    existing: Option<Box<Database>>,
    sizes: Vec<Field>,
    settings: Vec<Field>,
}

impl Editor {
    async fn load(
        caller: Caller,
        at: Address,
        new_of_class: Option<String>,
    ) -> Result<Self, Failure> {
        let client = caller
            .authorized_client(
                if new_of_class.is_some() {
                    "create"
                } else {
                    "update"
                },
                &at,
            )
            .await?;
        let (class_name, existing) = if let Some(class) = new_of_class {
            (class, None)
        } else {
            let existing = Api::<Database>::namespaced(client.clone(), &at.namespace)
                .get(&at.name)
                .await?;
            (existing.spec.class_name.clone(), Some(Box::new(existing)))
        };
        let (class, manifest) =
            class_with_manifest(&client, &class_name, existing.as_deref()).await?;
        let undeclared = existing.iter().flat_map(|it| it.spec.config.keys());
        let undeclared = undeclared.filter(|key| !manifest.config.contains_key(*key));
        let hint = "Passed to the engine as written. May require a restart.";
        let settings = (manifest.config.iter().map(|(key, it)| setting(key, it)))
            .chain(undeclared.map(|key| setting_field(key, Kind::Text, hint)))
            .collect();
        Ok(Self {
            caller,
            at,
            client,
            class: class_name,
            existing,
            sizes: sizes(&class, &manifest),
            settings,
        })
    }

    /// Returns the Database's UID and generation, to detect changes made after the form was
    /// displayed.
    fn spec_id(&self) -> String {
        let id = |it: &Database| {
            format!(
                "{}/{}",
                it.uid().unwrap_or_default(),
                it.metadata.generation.unwrap_or_default()
            )
        };
        self.existing.as_deref().map(id).unwrap_or_default()
    }

    fn initial_values(&self) -> FormValues {
        let mut existing = self.existing.clone();
        if let Some(database) = &mut existing {
            let Resources { requests, limits } = &mut database.spec.resources;
            limits.memory = limits.memory.take().or(requests.memory.take());
        }
        FormValues::of(self.sizes.iter().chain(&self.settings), &json!(existing))
    }

    async fn write(&self, values: &FormValues, options: Write) -> Result<Database, Failure> {
        let dry_run = matches!(options, Write::DryRun);
        let api = Api::<Database>::namespaced(self.client.clone(), &self.at.namespace);
        let mut object = values.patch(
            self.sizes.iter().chain(&self.settings),
            &self.initial_values(),
        )?;
        object["metadata"] = json!({"name": self.at.name, "annotations": {labels::EDITED_BY: self.caller.access.name()}});
        if let Some(existing) = &self.existing {
            sync_memory_request(&mut object, &existing.spec.resources);
            object["metadata"]["resourceVersion"] = json!(existing.resource_version());
            let options = PatchParams {
                dry_run,
                ..PatchParams::apply(FIELD_MANAGER)
            };
            return Ok(api
                .patch(&self.at.name, &options, &Patch::Merge(object))
                .await?);
        }
        object["spec"]["className"] = json!(self.class);
        let new = serde_json::from_value(object)
            .map_err(|error| Failure::bad_request(error.to_string()))?;
        Ok(api
            .create(
                &PostParams {
                    dry_run,
                    field_manager: Some(FIELD_MANAGER.to_owned()),
                },
                &new,
            )
            .await?)
    }

    fn page(&self, above: &Markup, values: &FormValues) -> Page {
        let content = html! {
            (above)
            form method="post" {
                input type="hidden" name="spec" value=(self.spec_id());
                (fieldset("Size", &self.sizes, values))
                (fieldset(&format!("Settings of {}", self.class), &self.settings, values))
                button.primary { "Show plan" }
            }
        };
        let verb = if self.existing.is_some() {
            "Edit"
        } else {
            "Create"
        };
        self.caller.page(&format!("{verb} {}", self.at), &content)
    }
}

/// Reads the class, and the manifest of the Database's version or else of the default version.
async fn class_with_manifest(
    client: &Client,
    name: &str,
    existing: Option<&Database>,
) -> Result<(DatabaseClass, Shared<Manifest>), Failure> {
    if !name.split('.').all(is_dns_label) {
        return Err(Failure::bad_request(format!(
            "`{name}` is not a valid class name"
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
    let own = existing.and_then(class_version).and_then(image_of);
    let image = own.or_else(|| image_of(&class.spec.default_version()?.version));
    let image = image.ok_or_else(|| {
        Failure::bad_request(format!(
            "the class {name} has no usable image. Check the status of the DatabaseClass"
        ))
    })?;
    let manifest = Api::<DatabaseImage>::all(client.clone())
        .get(&image)
        .await?
        .spec
        .manifest;
    Ok((class, manifest))
}

/// Moves or copies an edited memory limit in `patch` to the memory request, if the Database has a
/// request. The limit is kept only if the Database already has one.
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

fn show_plan(report: &Report, values: &FormValues) -> Markup {
    let steps = report.steps();
    html! {
        form.plan method="post" aria-label="Plan" {
            p { strong { (report.headline()) } }
            @if !steps.is_empty() { (table("Steps", STEP, steps)) }
            @for it in report.remarks() { p { (it) } }
            (values.hidden())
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
    let members = main.map(|it| format!("Default: {}", it.members.default));
    let memory = main.map(|it| {
        format!(
            "Memory limit per member; at least {}",
            format_bytes(it.minimum_memory_bytes)
        )
    });
    vec![
        Field::new(
            "/spec/version",
            "Version",
            Kind::Choice(versions),
            "Default: the running version, or the default of the DatabaseClass",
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
            "CPU limit per member, e.g. 500m",
        ),
        Field::new(
            "/spec/storage/size",
            "Storage",
            Kind::Quantity,
            "Size of each volume, e.g. 20Gi",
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
        Apply::Live => "Applied without a restart.",
        Apply::Restart => "Requires a restart.",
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
    setting_field(key, kind, &hint)
}

fn setting_field(key: &str, kind: Kind, hint: &str) -> Field {
    let pointer = format!("/spec/config/{}", key.replace('~', "~0").replace('/', "~1"));
    Field::new(&pointer, key, kind, hint)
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
