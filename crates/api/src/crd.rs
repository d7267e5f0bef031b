//! Adjusts derived resource definitions to the Kubernetes API conventions.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use kube::CustomResourceExt;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// Returns the definition of `K` with signed integer formats and unwrapped field descriptions.
pub fn definition<K: CustomResourceExt + JsonSchema>() -> CustomResourceDefinition {
    // kube's `OptionalEnum` transform overwrites the description of a field with that of its type.
    // The untransformed schema still has the description of the field.
    let settings = SchemaSettings::default().with(|it| it.inline_subschemas = true);
    let original = settings.into_generator().into_root_schema_for::<K>();
    let mut definition = K::crd();
    let versions = definition.spec.versions.iter_mut();
    for root in versions.filter_map(|it| it.schema.as_mut()?.open_api_v3_schema.as_mut()) {
        normalize(root, original.as_value());
    }
    definition
}

fn normalize(schema: &mut JSONSchemaProps, original: &Value) {
    let description = original["description"].as_str();
    schema.description = description
        .or(schema.description.as_deref())
        .map(join_lines);
    if schema.type_.as_deref() == Some("integer") {
        normalize_integer(schema);
    }
    // An `Option<T>` can be represented as `anyOf: [T, null]`.
    let original = original.pointer("/anyOf/0").unwrap_or(original);
    for (name, property) in schema.properties.iter_mut().flatten() {
        normalize(property, &original["properties"][name]);
    }
    if let Some(JSONSchemaPropsOrArray::Schema(items)) = &mut schema.items {
        normalize(items, &original["items"]);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(values)) = &mut schema.additional_properties {
        normalize(values, &original["additionalProperties"]);
    }
}

/// Limits an integer to values that fit its Rust type. A single object that cannot be deserialized
/// would fail every list request. `schemars` already bounds types below 32 bits and sets the
/// minimum of unsigned types. The API server rejects integers that exceed `int64`.
fn normalize_integer(schema: &mut JSONSchemaProps) {
    if matches!(
        schema.format.as_deref(),
        Some("int" | "uint" | "int64" | "uint64")
    ) {
        schema.format = Some("int64".to_owned());
    } else {
        schema.format = Some("int32".to_owned());
        schema.minimum.get_or_insert(f64::from(i32::MIN));
        schema.maximum.get_or_insert(f64::from(i32::MAX));
    }
}

/// Joins wrapped lines, preserving paragraphs and list items.
fn join_lines(text: &str) -> String {
    let join = |paragraph: &str| {
        let mut joined = String::new();
        for line in paragraph.lines().map(str::trim) {
            if !joined.is_empty() {
                joined.push(if line.starts_with("- ") { '\n' } else { ' ' });
            }
            joined.push_str(line);
        }
        joined
    };
    text.split("\n\n")
        .map(join)
        .collect::<Vec<_>>()
        .join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_lines_preserves_paragraphs_and_lists() {
        assert_eq!(join_lines("a\nb\n\n- c\n  d\n- e"), "a b\n\n- c d\n- e");
    }
}
