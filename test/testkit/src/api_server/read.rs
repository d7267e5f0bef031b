//! Reads: single objects and lists.
//!
//! Invariant: a read without a `resourceVersion` sees every previously acknowledged write.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use serde_json::{Value, json};

use super::call::Call;
use super::error::ApiError;
use super::selector::Selector;
use super::state::{ApiResult, State};
use super::store::{Key, key};

pub(crate) fn get(state: &mut State, call: &Call, cached: Option<u64>) -> ApiResult {
    if call.subresource == "status" && !call.resource.status {
        return Err(ApiError::no_such_path());
    }
    let key = key(&call.resource, &call.namespace, &call.name);
    let found = match cached.filter(|_| call.query.get("resourceVersion") == "0") {
        Some(revision) => state.store.get_at(&key, revision),
        None => state.store.get(&key),
    };
    let object = found.ok_or_else(|| ApiError::not_found(&call.resource, &call.name))?;
    Ok((StatusCode::OK, format_object(call, &object)))
}

pub(crate) fn list(state: &mut State, call: &Call, cached: Option<u64>) -> ApiResult {
    let selector = Selector::parse(
        &call.resource,
        call.query.get("labelSelector"),
        call.query.get("fieldSelector"),
    )?;
    let (revision, after) = list_position(state, call, cached)?;
    let objects = if revision == state.store.revision() {
        state.store.list(&call.resource, &call.namespace)
    } else {
        state
            .store
            .list_at(&call.resource, &call.namespace, revision)
    };
    let selected: Vec<(Key, Arc<Value>)> = objects
        .into_iter()
        .filter(|(key, object)| {
            after.as_ref().is_none_or(|after| key > after) && selector.matches(object)
        })
        .collect();
    let limit = call
        .query
        .get("limit")
        .parse::<usize>()
        .ok()
        .filter(|limit| *limit > 0)
        .unwrap_or(usize::MAX);
    let mut metadata = json!({ "resourceVersion": revision.to_string() });
    if let (true, Some((last, _))) = (
        selected.len() > limit,
        selected.get(limit.saturating_sub(1)),
    ) {
        metadata["continue"] = json!(encode_continue(revision, last));
        metadata["remainingItemCount"] = json!(selected.len() - limit);
    }
    let items: Vec<Value> = selected
        .iter()
        .take(limit)
        .map(|(_, object)| list_item(call, object))
        .collect();
    let (kind, api_version) = if call.metadata_only {
        (
            "PartialObjectMetadataList".to_owned(),
            "meta.k8s.io/v1".to_owned(),
        )
    } else {
        (
            format!("{}List", call.resource.kind),
            call.resource.api_version(),
        )
    };
    let list =
        json!({"kind": kind, "apiVersion": api_version, "metadata": metadata, "items": items});
    Ok((StatusCode::OK, list))
}

/// The revision to read, and the key after which a paginated list continues.
fn list_position(
    state: &State,
    call: &Call,
    cached: Option<u64>,
) -> Result<(u64, Option<Key>), ApiError> {
    let newest = state.store.revision();
    let token = call.query.get("continue");
    if !token.is_empty() {
        let (revision, after) = decode_continue(token)?;
        if revision < state.store.compacted() {
            return Err(ApiError::expired(
                "The provided continue parameter is too old to display a consistent list result.",
            ));
        }
        return Ok((revision, Some(after)));
    }
    match (
        call.query.get("resourceVersion"),
        call.query.get("resourceVersionMatch"),
    ) {
        ("0", _) => Ok((cached.unwrap_or(newest), None)),
        (exact, "Exact") => {
            let revision = exact
                .parse()
                .map_err(|_| ApiError::bad_request("invalid resourceVersion"))?;
            if revision < state.store.compacted() {
                return Err(ApiError::expired(
                    "The resourceVersion for the provided list is too old.",
                ));
            }
            Ok((revision, None))
        }
        (text, _) => {
            let oldest: u64 = text.parse().unwrap_or_default();
            let behind = cached.filter(|revision| !text.is_empty() && *revision >= oldest);
            Ok((behind.unwrap_or(newest), None))
        }
    }
}

fn encode_continue(revision: u64, last: &Key) -> String {
    URL_SAFE_NO_PAD.encode(json!([revision, last]).to_string())
}

fn decode_continue(token: &str) -> Result<(u64, Key), ApiError> {
    let refused = || ApiError::bad_request("continue key is not valid");
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| refused())?;
    serde_json::from_slice(&bytes).map_err(|_| refused())
}

/// Formats a list item. Items of built-in kinds omit `kind` and `apiVersion`.
fn list_item(call: &Call, object: &Value) -> Value {
    let mut item = format_object(call, object);
    if let (None, false, Some(map)) = (
        &call.resource.custom,
        call.metadata_only,
        item.as_object_mut(),
    ) {
        map.remove("kind");
        map.remove("apiVersion");
    }
    item
}

/// Formats the object in the requested version, or as metadata only if requested.
pub(crate) fn format_object(call: &Call, object: &Value) -> Value {
    if call.metadata_only {
        return json!({
            "kind": "PartialObjectMetadata",
            "apiVersion": "meta.k8s.io/v1",
            "metadata": object["metadata"],
        });
    }
    let mut shaped = object.clone();
    shaped["apiVersion"] = json!(call.resource.api_version());
    shaped
}
