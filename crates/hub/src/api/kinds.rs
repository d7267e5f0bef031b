//! What differs between the kinds of the view, and the two forms in which they are sent.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_core::fleet::columns;
use http::HeaderMap;
use jiff::Timestamp;
use kube::api::{ListMeta, ObjectList, TypeMeta};
use kube::{CustomResourceExt, ResourceExt as _};
use serde_json::{Value, json};

use super::selection::{Field, Options, Selectable};
use crate::view::{Store, View};

pub(super) trait Served: Selectable + CustomResourceExt {
    /// Heads of the columns after the name.
    const COLUMNS: &[&str];

    fn cells(&self, now: Timestamp) -> Vec<String>;
    fn store(view: &View) -> &Store<Self>;
}

impl Selectable for FleetDatabase {
    const FIELDS: &[Field<Self>] = &[
        ("spec.site", |it| it.spec.site.clone()),
        ("spec.database", |it| it.spec.database.clone()),
        ("spec.class", |it| it.spec.class.clone()),
        ("status.health", |it| it.state().health.to_string()),
    ];
}

impl Served for FleetDatabase {
    const COLUMNS: &[&str] = &columns::DATABASE;

    fn cells(&self, now: Timestamp) -> Vec<String> {
        columns::database(self, now).into()
    }

    fn store(view: &View) -> &Store<Self> {
        &view.databases
    }
}

impl Selectable for FleetSite {
    const FIELDS: &[Field<Self>] = &[];
}

impl Served for FleetSite {
    const COLUMNS: &[&str] = &columns::SITE;

    fn cells(&self, now: Timestamp) -> Vec<String> {
        columns::site(self, now).into()
    }

    fn store(view: &View) -> &Store<Self> {
        &view.sites
    }
}

impl Selectable for FleetUsage {
    const FIELDS: &[Field<Self>] = &[
        ("spec.site", |it| it.spec.site.clone()),
        ("spec.month", |it| it.spec.month.clone()),
    ];
}

impl Served for FleetUsage {
    const COLUMNS: &[&str] = &columns::USAGE;

    fn cells(&self, _: Timestamp) -> Vec<String> {
        columns::usage(self).into()
    }

    fn store(view: &View) -> &Store<Self> {
        &view.usages
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    Objects,
    /// Rows come with their metadata, or for `--sort-by` with the whole object.
    Table {
        has_objects: bool,
    },
}

impl Format {
    pub fn of(headers: &HeaderMap, options: &Options) -> Self {
        let accepted = headers
            .get(http::header::ACCEPT)
            .and_then(|it| it.to_str().ok());
        if accepted.is_some_and(|it| it.contains("as=Table")) {
            Self::Table {
                has_objects: options.include_object.as_deref() == Some("Object"),
            }
        } else {
            Self::Objects
        }
    }

    pub fn one<K: Served>(self, object: &K) -> Value {
        match self {
            Self::Objects => json!(object),
            Self::Table { has_objects } => table(
                &object.resource_version().unwrap_or_default(),
                &[object],
                has_objects,
            ),
        }
    }

    pub fn list<K: Served>(self, revision: u64, all: &[Arc<K>]) -> Response {
        let (revision, items) = (revision.to_string(), all.iter().map(|it| &**it).collect());
        match self {
            Self::Objects => {
                let types = TypeMeta {
                    api_version: K::api_version(&()).into(),
                    kind: format!("{}List", K::kind(&())),
                };
                let metadata = ListMeta {
                    resource_version: Some(revision),
                    ..ListMeta::default()
                };
                Json(ObjectList {
                    types,
                    metadata,
                    items,
                })
                .into_response()
            }
            Self::Table { has_objects } => {
                Json(table(&revision, &items, has_objects)).into_response()
            }
        }
    }
}

fn table<K: Served>(revision: &str, all: &[&K], has_objects: bool) -> Value {
    let now = Timestamp::now();
    let column = |name: &str, format: &str| json!({"name": name, "type": "string", "format": format, "description": "", "priority": 0});
    let columns: Vec<_> = [column("Name", "name")]
        .into_iter()
        .chain(K::COLUMNS.iter().map(|it| column(it, "")))
        .collect();
    let row = |it: &&K| {
        let object = if has_objects {
            json!(it)
        } else {
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": it.meta()})
        };
        let cells = [vec![it.name_any()], it.cells(now)].concat();
        json!({"cells": cells, "object": object})
    };
    let mut table = json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "metadata": {"resourceVersion": revision}, "columnDefinitions": columns});
    table["rows"] = all.iter().map(row).collect();
    table
}
