//! Serves the cached state of all managed clusters and their Databases as a Kubernetes aggregated
//! API with get, list and watch.
//!
//! Invariant: only the API server can connect (see `certificates`). It has already authorized the
//! verb, resource and namespace, and it identifies the user in request headers. This module
//! authorizes access to the site.

mod discovery;
mod kinds;
mod selection;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::{AppendHeaders, IntoResponse as _, Response};
use axum::routing::get;
use axum::{Json, Router};
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage};
use backlot_kubeio::cache::Key;
use http::header::WARNING;
use http::{HeaderMap, HeaderValue, StatusCode};
use k8s_openapi::api::authentication::v1::UserInfo;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use crate::access::Access;
use crate::context::Hub;
use crate::failure::Failure;
use kinds::{Format, Served};
use selection::{Options, Selection};

/// Builds the router of the aggregated API.
pub fn app(hub: &Arc<Hub>) -> Router {
    let read_only = async || {
        Failure::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "the hub's fleet API is read-only: edit the Database in its own Kubernetes \
             cluster, or create a DatabaseRollout",
        )
    };
    discovery::routes()
        .merge(routes::<FleetDatabase>())
        .merge(routes::<FleetSite>())
        .merge(routes::<FleetUsage>())
        .method_not_allowed_fallback(read_only)
        .fallback(async || {
            Failure::new(
                StatusCode::NOT_FOUND,
                "the server could not find the requested resource",
            )
        })
        .with_state(Arc::clone(hub))
}

fn routes<K: Served>() -> Router<Arc<Hub>> {
    let mut path = K::url_path(&(), None);
    let mut routes = Router::new().route(&path, get(list::<K>));
    if K::crd().spec.scope == "Namespaced" {
        path = K::url_path(&(), Some("{namespace}"));
        routes = routes.route(&path, get(list::<K>));
    }
    routes.route(&format!("{path}/{{name}}"), get(get_object::<K>))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectPath {
    namespace: String,
    name: String,
}

async fn get_object<K: Served>(
    State(hub): State<Arc<Hub>>,
    Path(ObjectPath { namespace, name }): Path<ObjectPath>,
    Query(options): Query<Options>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let access = caller(&hub, &headers)?;
    let site = name.rsplit('.').next().unwrap_or_default();
    if !access.can_see(site, &namespace).await? {
        let message = format!(
            "user {} is not allowed to get fleetsites/{site} in the namespace {namespace}",
            access.name()
        );
        return Err(Failure::new(StatusCode::FORBIDDEN, message));
    }
    let Some(found) = K::store(&hub.view).get(&Key {
        namespace,
        name: name.clone(),
    }) else {
        if hub.view.sites.get(&Key::global(site)).is_some() && !hub.view.is_connected(site) {
            // The object may exist at the unreachable site, so 404 would be wrong.
            return Err(Failure::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("site {site} is unreachable"),
            ));
        }
        return Err(Failure::new(
            StatusCode::NOT_FOUND,
            format!("{} \"{name}\" not found", K::plural(&())),
        ));
    };
    Ok(Json(Format::of(&headers, &options).one(&*found)).into_response())
}

async fn list<K: Served>(
    State(hub): State<Arc<Hub>>,
    Path(ObjectPath { namespace, .. }): Path<ObjectPath>,
    Query(options): Query<Options>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let access = caller(&hub, &headers)?;
    let format = Format::of(&headers, &options);
    let selection = Selection::<K>::parse(&namespace, &options)?;
    if options.is_watch() {
        return watch::Watch {
            hub,
            access,
            selection,
            format,
        }
        .start(&options)
        .await;
    }
    let (revision, all) = K::store(&hub.view).list();
    let is_exact = options.resource_version_match.as_deref() == Some("Exact");
    if is_exact && options.revision()? != Some(revision) {
        return Err(watch::expired());
    }
    let all = access.visible(selection.filter_entries(all)).await?;
    let namespaces = all
        .iter()
        .map(|it| it.namespace_or_empty())
        .chain([&*namespace])
        .collect();
    let warnings = access.warnings(&hub.view, &namespaces).await?.into_iter();
    // kubectl prints `Warning` headers (RFC 7234, section 5.5).
    let warnings = AppendHeaders(warnings.map(|it| (WARNING, format!("299 - \"{it}\""))));
    Ok((warnings, format.list(revision, all)).into_response())
}

/// Identifies the user from the headers that the aggregation layer sets.
fn caller(hub: &Arc<Hub>, headers: &HeaderMap) -> Result<Access, Failure> {
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let name = headers.get("x-remote-user").ok_or_else(|| {
        Failure::new(
            StatusCode::UNAUTHORIZED,
            "the X-Remote-User header is missing",
        )
    })?;
    let mut extra = BTreeMap::<String, Vec<_>>::new();
    for (header, value) in headers {
        if let Some(key) = header.as_str().strip_prefix("x-remote-extra-") {
            extra
                .entry(percent_decode_str(key).decode_utf8_lossy().into())
                .or_default()
                .push(text(value));
        }
    }
    let groups = headers.get_all("x-remote-group").iter().map(text).collect();
    // Ignore the UID header. An API server that does not set it forwards the client's value.
    let user = UserInfo {
        username: Some(text(name)),
        groups: Some(groups),
        extra: Some(extra),
        uid: None,
    };
    Access::new(hub, user)
}
