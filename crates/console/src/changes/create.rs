//! Creating a Database: its place and engine, and then its size, backups and optional import.

use std::collections::BTreeSet;

use axum::extract::{Path, Query};
use axum::response::Response;
use backlot_api::database_class::Preset;
use backlot_api::fleet::Address;
use backlot_api::{BackupStore, Shared};
use backlot_client::class::{self, Class};
use backlot_client::manifests;
use http::Method;
use kube::ResourceExt;
use maud::{Markup, html};
use serde_json::json;

use super::dialog::{Dialog, Form, refuse_adoption};
use super::proposal::{Proposal, Write};
use super::spec_fields;
use crate::backend::Purpose;
use crate::caller::Caller;
use crate::cluster;
use crate::failure::Failure;
use crate::html::fields::{Choice, Field, FieldKind, FormValues, Section};
use crate::html::layout::{Page, alerts, path};

/// The value of the field `store` that schedules no backups. It is not a valid name of a store.
const NO_STORE: &str = "-";

/// Asks for the place and name of a new Database, and then lists the classes of that cluster.
pub(crate) async fn choose(
    caller: Caller,
    Query(values): Query<FormValues>,
) -> Result<Page, Failure> {
    let inventory = caller.scope.inventory().await?;
    let places: Vec<_> = inventory.databases.iter().map(|it| it.address()).collect();
    let namespaces: BTreeSet<_> = places.iter().map(|it| it.namespace.clone()).collect();
    let mut sites: BTreeSet<_> = inventory.sites.iter().map(|it| it.name_any()).collect();
    sites.extend(places.into_iter().map(|it| it.site));
    let suggested = |all: BTreeSet<String>| FieldKind::Suggested(all.into_iter().collect());
    let site = if caller.is_hub() {
        values.get("site")
    } else {
        cluster::SITE
    };
    let at = Address {
        site: site.to_owned(),
        namespace: values.get("namespace").to_owned(),
        name: values.get("name").to_owned(),
    };
    let content = html! {
        form.row {
            @if caller.is_hub() { (Field::new("site", "Site", suggested(sites), "").show(&values)) }
            (Field::new("namespace", "Namespace", suggested(namespaces), "").show(&values))
            (Field::new("name", "Name", FieldKind::Text, "").show(&values))
            button.primary { "Choose an engine" }
        }
        @if !values.0.is_empty() { (engines(&caller, &at).await.unwrap_or_else(|it| alerts([it.message]))) }
    };
    Ok(caller.page("New database", &content))
}

async fn engines(caller: &Caller, at: &Address) -> Result<Markup, Failure> {
    let all = class::list(&caller.client(Purpose::Create, at).await?).await?;
    Ok(html! {
        h2 { "Engines" }
        @if all.is_empty() { p { "There are no DatabaseClasses. Ask an administrator to add one." } }
        .options {
            @for class in all {
                @let (name, status) = (class.name_any(), class.status.unwrap_or_default());
                .card {
                    a href={ (path(at)) "/create?class=" (name) } { (name) }
                    small { "Versions: " (status.versions_summary.as_deref().unwrap_or("none yet")) }
                    @if let Some(tier) = status.tier { small { "Tier: " (format!("{tier:?}")) } }
                }
            }
        }
    })
}

/// Shows, previews or applies the creation of a Database of the class in the value `class`.
pub(crate) async fn handle(
    caller: Caller,
    method: Method,
    Path(at): Path<Address>,
    axum::Form(values): axum::Form<FormValues>,
) -> Result<Response, Failure> {
    let client = caller.client(Purpose::Create, &at).await?;
    if caller.is_hub() {
        refuse_adoption(&client, &at.namespace, &at.name).await?;
    }
    let creation = Creation {
        class: Class::read(&client, values.get("class"), None).await?,
        stores: class::backup_stores(&client, &at.namespace).await?,
        may_import: caller.client(Purpose::Administer, &at).await.is_ok(),
        at,
    };
    let dialog = Dialog {
        caller: &caller,
        client: &client,
        at: &creation.at,
        title: format!("Create {}", caller.name_of(&creation.at)),
        revision: String::new(),
        form: creation.form()?,
    };
    Ok(Box::pin(dialog.respond(&method, values, &|it| creation.propose(it))).await)
}

struct Creation {
    at: Address,
    class: Class,
    stores: Vec<Shared<BackupStore>>,
    may_import: bool,
}

impl Creation {
    fn form(&self) -> Result<Form, Failure> {
        let Class { object, manifest } = &self.class;
        let mut custom = spec_fields::sizes(manifest);
        custom.push(spec_fields::version(object));
        let mut sections = if object.spec.presets.is_empty() {
            vec![Section::new("Size", custom), self.backups()]
        } else {
            let presets =
                FieldKind::Options(object.spec.presets.iter().map(preset_choice).collect());
            let size = Section::new("Size", vec![Field::new("preset", "Size", presets, "")]);
            vec![
                size,
                self.backups(),
                Section::advanced("Custom size and version", custom),
            ]
        };
        sections.push(Section::advanced(
            "Engine settings",
            spec_fields::settings(manifest, [].iter()),
        ));
        if self.may_import && manifest.import.is_some() {
            sections.push(Section::advanced(
                "Import an existing database",
                import_fields(),
            ));
        }
        let store =
            manifests::backup_store(&self.stores, None)?.filter(|_| manifest.backup.is_some());
        let initial = FormValues::default()
            .with("class", Some(object.name_any()))
            .with("preset", object.spec.presets.first().map(|it| &it.name))
            .with(
                "store",
                Some(store.map_or(NO_STORE.to_owned(), ResourceExt::name_any)),
            );
        let introduction = Some(html! { p { "Engine: " (object.name_any()) } });
        Ok(Form {
            introduction,
            sections,
            initial,
        })
    }

    fn backups(&self) -> Section {
        let stores = self
            .stores
            .iter()
            .filter(|_| self.class.manifest.backup.is_some());
        let choices = stores.clone().map(|it| {
            let policy = it.spec.default_policy.as_ref();
            let schedule = policy.map_or("Daily".to_owned(), |it| {
                format!("On the schedule {}", it.schedule)
            });
            Choice::new(
                &it.name_any(),
                &format!("Back up to {}", it.name_any()),
                &schedule,
            )
        });
        let mut choices: Vec<_> = choices.collect();
        // A default policy applies to every Database that has no policy of its own.
        if stores.clone().all(|it| it.spec.default_policy.is_none()) {
            let why = if choices.is_empty() {
                "No BackupStore is available to this namespace and engine"
            } else {
                "For disposable data"
            };
            choices.push(Choice::new(NO_STORE, "No backups", why));
        }
        Section::new(
            "Backups",
            vec![Field::new(
                "store",
                "Backups",
                FieldKind::Options(choices),
                "",
            )],
        )
    }

    fn propose(&self, values: &FormValues) -> Result<Proposal, Failure> {
        let preset = manifests::preset(&self.class.object, values.given("preset").as_deref())?;
        let store = match values.given("store").as_deref() {
            Some(NO_STORE) => None,
            name => manifests::backup_store(&self.stores, name)?,
        };
        let mut patch = values.patch(self.form()?.fields(), &FormValues::default())?;
        if let Some(preset) = preset {
            spec_fields::sync_requests(&mut patch, &preset.resources);
        }
        let mut object =
            json!({"spec": manifests::new_spec(&self.class, preset, store, &self.stores)});
        json_patch::merge(&mut object, &patch);
        let mut effects = vec![store.map_or("No backups are scheduled.".to_owned(), |it| {
            format!(
                "Backups go to the store {}. The first starts when the database is ready.",
                it.name_any()
            )
        })];
        if let Some(import) = object.pointer_mut("/spec/importFrom") {
            import["preflightOnly"] = json!(true);
            effects.push(
                "The source is only checked. You then start the import on the database's page."
                    .to_owned(),
            );
        }
        let Address {
            namespace, name, ..
        } = &self.at;
        let manifest = manifests::object("Database", namespace, name, object["spec"].take());
        Ok(Proposal {
            effects,
            ..Proposal::new(Write::Create(manifest), path(&self.at))
        })
    }
}

fn preset_choice(preset: &Preset) -> Choice {
    let (requests, limits) = (&preset.resources.requests, &preset.resources.limits);
    let parts = [
        preset.members.map(|it| {
            if it == 1 {
                "1 member".to_owned()
            } else {
                format!("{it} members")
            }
        }),
        limits
            .cpu
            .as_ref()
            .or(requests.cpu.as_ref())
            .map(|it| format!("{it} CPU")),
        limits
            .memory
            .as_ref()
            .or(requests.memory.as_ref())
            .map(|it| format!("{it} memory")),
        preset
            .storage_size
            .as_ref()
            .map(|it| format!("{it} storage")),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    let description = preset.description.as_deref().unwrap_or_default();
    Choice::new(
        &preset.name,
        &preset.name,
        &format!("{}. {description}", parts.join(", ")),
    )
}

fn import_fields() -> Vec<Field> {
    let secret = "A Secret in this namespace with the label backlot.dev/readable=true and the keys \
                  host, port, username, password and database";
    let database = "Instead of a Secret: a Database of the same engine in this namespace";
    vec![
        Field::new(
            "/spec/importFrom/secretName",
            "Secret of the source",
            FieldKind::Text,
            secret,
        ),
        Field::new(
            "/spec/importFrom/databaseName",
            "Source Database",
            FieldKind::Text,
            database,
        ),
    ]
}
