//! API discovery, and OpenAPI documents for `kubectl explain`. Both are generated from the types.

use axum::routing::get;
use axum::{Json, Router};
use backlot_api::fleet::{FleetDatabase, FleetSite, FleetUsage, GROUP};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinitionSpec as Definition;
use kube::Resource as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

pub(super) fn routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let kinds = [
        backlot_api::definition::<FleetDatabase>(),
        backlot_api::definition::<FleetSite>(),
        backlot_api::definition::<FleetUsage>(),
    ]
    .map(|it| it.spec);
    let group_version = FleetSite::api_version(&());
    let version = json!({"groupVersion": group_version, "version": FleetSite::version(&())});
    let group = json!({"apiVersion": "v1", "kind": "APIGroup", "name": GROUP, "versions": [version], "preferredVersion": version});
    let resources = json!({"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": group_version, "resources": kinds.each_ref().map(resource)});
    let open_api = open_api(&kinds);
    let open_api_path = format!("/openapi/v3/apis/{group_version}");
    let link = format!(
        "{open_api_path}?hash={:X}",
        Sha256::digest(open_api.to_string())
    );
    let documents = [
        (
            "/apis".to_owned(),
            json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": [group]}),
        ),
        (format!("/apis/{GROUP}"), group),
        (format!("/apis/{group_version}"), resources),
        // Serve an empty document, because the API server keeps retrying if there is none.
        (
            "/openapi/v2".to_owned(),
            json!({"swagger": "2.0", "info": open_api["info"], "paths": {}}),
        ),
        (
            "/openapi/v3".to_owned(),
            json!({"paths": {format!("apis/{group_version}"): {"serverRelativeURL": link}}}),
        ),
        (open_api_path, open_api),
    ];
    documents
        .into_iter()
        .fold(Router::new(), |all, (path, document)| {
            all.route(&path, get(Json(document)))
        })
}

fn resource(kind: &Definition) -> Value {
    let names = &kind.names;
    json!({"name": names.plural, "singularName": names.singular, "shortNames": names.short_names, "kind": names.kind,
        "namespaced": kind.scope == "Namespaced", "verbs": ["get", "list", "watch"]})
}

fn open_api(kinds: &[Definition]) -> Value {
    let version = FleetSite::version(&());
    let mut all = json!({"openapi": "3.0.0", "info": {"title": GROUP, "version": version}});
    for Definition {
        names, versions, ..
    } in kinds
    {
        let kind = json!({"group": GROUP, "version": version, "kind": names.kind});
        let name = format!("dev.backlot.fleet.{version}.{}", names.kind);
        let mut schema = json!(versions[0].schema)["openAPIV3Schema"].take();
        schema["x-kubernetes-group-version-kind"] = json!([kind]);
        for (field, kind) in [
            ("apiVersion", "string"),
            ("kind", "string"),
            ("metadata", "object"),
        ] {
            schema["properties"][field] = json!({"type": kind});
        }
        let list = json!({"type": "object", "properties": {"items": {"type": "array", "items": {"$ref": format!("#/components/schemas/{name}")}}}});
        all["paths"][format!("/apis/{GROUP}/{version}/{}", names.plural)]["get"] = json!({
            "x-kubernetes-action": "list",
            "x-kubernetes-group-version-kind": kind,
            "responses": {"200": {"description": "OK", "content": {"application/json": {"schema": list}}}},
        });
        all["components"]["schemas"][name] = schema;
    }
    all
}
