//! Schemas that `schemars` cannot derive the way Kubernetes wants them.

use backlot_standard::manifest::DurabilityLevel;
use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON,
};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

/// A quantity: a number or a string such as `500m`, `2Gi`.
pub fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "maxLength": 64,
        "anyOf": [{"type": "integer"}, {"type": "string"}],
        "pattern": r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$"
    })
}

/// Settings: values are text or whole numbers. The bounds keep one object from filling the memory of
/// an operator that looks after everybody's; images have fewer than 40 settings with names of at most
/// 53 characters.
pub fn settings(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 64,
        "additionalProperties": {"x-kubernetes-int-or-string": true, "maxLength": 1024},
        "x-kubernetes-validations": [{
            "rule": "self.all(key, key.size() <= 64)",
            "message": "names of settings have at most 64 characters"
        }]
    })
}

/// Annotations; they are kept with every revision.
pub fn annotations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {"type": "string", "maxLength": 1024}
    })
}

/// Labels, as long as Kubernetes lets them be.
pub fn labels(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": {"type": "string", "maxLength": 63}
    })
}

/// Tolerations, with taints as long as Kubernetes lets them be.
pub fn tolerations(generator: &mut SchemaGenerator) -> Schema {
    let mut item = generator.subschema_for::<Toleration>().to_value();
    for (text, longest) in [("key", 317), ("value", 63), ("operator", 6), ("effect", 16)] {
        item["properties"][text]["maxLength"] = json!(longest);
    }
    json_schema!({"type": "array", "maxItems": 32, "items": item})
}

/// A level of durability. The type's own description would hide that of the field.
pub fn durability(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "nullable": true,
        "enum": [DurabilityLevel::Quorum, DurabilityLevel::Async]
    })
}

/// Any object; its content is checked by the standard's own types.
pub fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Conditions, merged by type when several field managers write them.
pub fn conditions(generator: &mut SchemaGenerator) -> Schema {
    let item =
        generator.subschema_for::<k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition>();
    json_schema!({
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": item
    })
}

/// A moment as in RFC 3339.
pub fn moment(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "format": "date-time", "maxLength": 40, "nullable": true})
}

/// Names within an engine, or their beginnings with `*`: engines grant rights no finer.
pub fn patterns(_: &mut SchemaGenerator) -> Schema {
    let item = json!({"type": "string", "maxLength": 249, "pattern": "^[a-zA-Z0-9._-]+[*]?$"});
    json_schema!({"type": "array", "maxItems": 32, "items": item})
}

/// Defaults `status.observedGeneration` to -1. kstatus reports an object without it as healthy.
pub fn default_observed_generation(definition: &mut CustomResourceDefinition) {
    let statuses = definition.spec.versions.iter_mut().filter_map(|version| {
        let root = version.schema.as_mut()?.open_api_v3_schema.as_mut()?;
        root.properties.as_mut()?.get_mut("status")
    });
    for status in statuses {
        status.default = Some(JSON(json!({"observedGeneration": -1})));
        let fields = status.properties.as_mut();
        if let Some(field) = fields.and_then(|it| it.get_mut("observedGeneration")) {
            field.default = Some(JSON(json!(-1)));
        }
    }
}
