//! The kinds of the aggregated API, and their serialization as objects or tables.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_core::fleet::columns;
use futures::stream;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use jiff::Timestamp;
use kube::{CustomResourceExt, ResourceExt as _};
use serde_json::{Value, json};

use super::selection::{Field, Options, Selectable};
use crate::view::{Store, View};

pub(super) trait Served: Selectable + CustomResourceExt {
    /// Column headers, excluding the name column.
    const COLUMNS: &[&str];

    fn cells(&self, now: Timestamp) -> Vec<String>;
    fn store(view: &View) -> &Store<Self>;
}

impl Selectable for FleetDatabase {
    const FIELDS: &[Field<Self>] = &[
        ("spec.site", |it| it.spec.site.clone()),
        ("spec.databaseName", |it| it.spec.database_name.clone()),
        ("spec.className", |it| it.spec.class_name.clone()),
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
    /// The table format that kubectl prints. Each row includes the object's metadata, or the whole
    /// object for `--sort-by`.
    Table {
        has_objects: bool,
    },
}

impl Format {
    pub fn of(headers: &HeaderMap, options: &Options) -> Self {
        let accepted = headers.get(ACCEPT).and_then(|it| it.to_str().ok());
        if accepted.is_some_and(|it| it.contains("as=Table")) {
            Self::Table {
                has_objects: options.include_object.as_deref() == Some("Object"),
            }
        } else {
            Self::Objects
        }
    }

    pub fn one<K: Served>(self, object: &K) -> Value {
        if self == Self::Objects {
            return json!(object);
        }
        let (mut table, rows) = self.envelope::<K>(&object.resource_version().unwrap_or_default());
        table[rows] = json!([self.item(object)]);
        table
    }

    /// Returns a streaming response that lists `all`. Each item is serialized only when the client
    /// reads it, which limits memory use.
    pub fn list<K: Served>(self, revision: u64, all: Vec<Arc<K>>) -> Response {
        let (envelope, items) = self.envelope::<K>(&revision.to_string());
        let mut open = envelope.to_string();
        open.pop();
        let head = format!("{open},\"{items}\":[");
        let items = all.into_iter().enumerate().map(move |(index, it)| {
            format!("{}{}", if index == 0 { "" } else { "," }, self.item(&*it))
        });
        let parts = [head].into_iter().chain(items).chain(["]}".to_owned()]);
        let body = Body::from_stream(stream::iter(parts.map(Ok::<_, Infallible>)));
        ([(CONTENT_TYPE, "application/json")], body).into_response()
    }

    /// Returns an empty list or table response, and the name of the JSON field that must hold its
    /// items.
    fn envelope<K: Served>(self, revision: &str) -> (Value, &'static str) {
        let metadata = json!({"resourceVersion": revision});
        if self == Self::Objects {
            let kind = format!("{}List", K::kind(&()));
            return (
                json!({"apiVersion": K::api_version(&()), "kind": kind, "metadata": metadata}),
                "items",
            );
        }
        let column = |name: &str, format: &str| json!({"name": name, "type": "string", "format": format, "description": "", "priority": 0});
        let mut columns = vec![column("Name", "name")];
        columns.extend(K::COLUMNS.iter().map(|it| column(it, "")));
        (
            json!({"apiVersion": "meta.k8s.io/v1", "kind": "Table", "metadata": metadata, "columnDefinitions": columns}),
            "rows",
        )
    }

    fn item<K: Served>(self, it: &K) -> Value {
        let object = match self {
            Self::Objects => return json!(it),
            Self::Table { has_objects: true } => json!(it),
            Self::Table { has_objects: false } => {
                json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": it.meta()})
            }
        };
        let cells = [vec![it.name_any()], it.cells(Timestamp::now())].concat();
        json!({"cells": cells, "object": object})
    }
}
