//! Kind-specific behavior: types, defaults, validation, immutability and deletion.
//!
//! Invariant: each rule reproduces a real API server. Controller behavior belongs in
//! [`crate::simulated`].

mod defaults;
mod field_error;
mod immutable;
mod names;
mod quantity;
mod rules;
mod structural;
mod typed;

use serde_json::{Map, Value, json};

use super::error::{ApiError, Cause};
use super::resource::ResourceType;
use super::state::State;

pub(crate) use quantity::parse as parse_quantity;

/// Normalizes an object to its type and sets its defaults.
pub(crate) fn prepare(resource: &ResourceType, object: &mut Value) -> Result<(), ApiError> {
    if let Some(metadata) = object["metadata"].as_object_mut() {
        let is_empty = |value: &Value| {
            value.as_object().is_some_and(Map::is_empty) || *value == json!([]) || value.is_null()
        };
        metadata.retain(|_, value| !is_empty(value));
    }
    if let Some(custom) = &resource.custom {
        structural::prune_and_default(&custom.openapi, object);
        return Ok(());
    }
    typed::normalise(resource, object)?;
    defaults::fill(&resource.kind, object);
    Ok(())
}

/// Adds the fields that admission sets on a new object. No manager owns these fields.
pub(crate) fn admit_new(state: &mut State, resource: &ResourceType, object: &mut Value) {
    if resource.custom.is_none() {
        defaults::fill_new(state, &resource.kind, object);
    }
}

/// Restores server-allocated fields that the client omitted.
pub(crate) fn keep_allocated(resource: &ResourceType, old: &Value, object: &mut Value) {
    if resource.custom.is_none() {
        immutable::keep_allocated(&resource.kind, old, object);
    }
}

/// Checks that an applied configuration uses only the fields and types of its kind.
pub(crate) fn check_applied(
    resource: &ResourceType,
    config: &Value,
) -> Result<(), field_error::FieldError> {
    match &resource.custom {
        Some(custom) => structural::check_fields(&custom.openapi, config),
        None => typed::check_fields(resource, config),
    }
}

/// Validates an object independently of its previous version.
pub(crate) fn validate(resource: &ResourceType, object: &Value) -> Vec<Cause> {
    let mut causes = names::check(resource, object);
    if let Some(custom) = &resource.custom {
        causes.extend(structural::validate(&custom.openapi, object));
        return causes;
    }
    if let Some(refused) = rules::allocation(&resource.kind, object) {
        return vec![refused];
    }
    causes.extend(rules::check(&resource.kind, object));
    causes
}

/// Returns an error for each immutable field that the update changes.
pub(crate) fn validate_update(
    resource: &ResourceType,
    subresource: &str,
    old: &Value,
    new: &Value,
) -> Vec<Cause> {
    if resource.custom.is_some() || !subresource.is_empty() {
        return vec![];
    }
    immutable::check(&resource.kind, old, new)
}

/// The deletion grace period of the object, in seconds.
pub(crate) fn grace_seconds(
    resource: &ResourceType,
    object: &Value,
    requested: Option<i64>,
) -> i64 {
    let finished = matches!(
        object["status"]["phase"].as_str(),
        Some("Succeeded" | "Failed")
    );
    let scheduled = object["spec"]["nodeName"]
        .as_str()
        .is_some_and(|node| !node.is_empty());
    if resource.kind != "Pod" || resource.custom.is_some() || finished || !scheduled {
        return 0;
    }
    requested
        .unwrap_or_else(|| {
            object["spec"]["terminationGracePeriodSeconds"]
                .as_i64()
                .unwrap_or(30)
        })
        .max(0)
}

/// Whether something other than `metadata.finalizers` blocks the removal of the object.
pub(crate) fn held_without_finalizers(resource: &ResourceType, object: &Value) -> bool {
    resource.kind == "Namespace"
        && object["spec"]["finalizers"]
            .as_array()
            .is_some_and(|finalizers| !finalizers.is_empty())
}

/// Applies the kind-specific changes that accompany the deletion timestamp.
pub(crate) fn marked_for_deletion(resource: &ResourceType, object: &mut Value) {
    if resource.kind == "Namespace" {
        object["status"]["phase"] = json!("Terminating");
    }
}

/// Applies the kind-specific side effects of storing `object`.
pub(crate) fn stored(state: &mut State, resource: &ResourceType, object: &Value) {
    if resource.kind == "CustomResourceDefinition" {
        state.definition_changed(object, false);
    }
}

/// Applies the kind-specific side effects of removing `object`.
pub(crate) fn removed(state: &mut State, resource: &ResourceType, object: &Value) {
    if resource.kind == "CustomResourceDefinition" {
        state.definition_changed(object, true);
    }
}
