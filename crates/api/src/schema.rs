//! Field schemas that `schemars` cannot derive in the form that Kubernetes requires.

use k8s_openapi::api::core::v1::Toleration;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, JSON, JSONSchemaProps, JSONSchemaPropsOrArray, JSONSchemaPropsOrBool,
};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer};
use serde_json::json;

/// Schema for a quantity: a number or a string such as `500m`, `2Gi`.
pub fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "maxLength": 64,
        "anyOf": [{"type": "integer"}, {"type": "string"}],
        "pattern": r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$"
    })
}

/// Schema for engine settings with string or integer values. Booleans and decimals must be quoted,
/// because YAML would turn `on` into `true` and `1.10` into `1.1`. The size limits prevent a single
/// object from exhausting the memory of the operator.
pub fn settings(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 128,
        "additionalProperties": {"x-kubernetes-int-or-string": true, "maxLength": 1024},
        "x-kubernetes-validations": [{
            "rule": "self.all(key, key.size() <= 200)",
            "message": "setting names must have at most 200 characters"
        }]
    })
}

/// Schema for annotations. Their size is limited because the Database's status stores a copy for
/// every pod revision.
pub fn annotations(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 16,
        "additionalProperties": {"type": "string", "maxLength": 1024}
    })
}

/// Schema for labels, with the Kubernetes length limit on values.
pub fn labels(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": {"type": "string", "maxLength": 63}
    })
}

/// Schema for tolerations, with the Kubernetes length limits of taints.
pub fn tolerations(generator: &mut SchemaGenerator) -> Schema {
    let mut item = generator.subschema_for::<Toleration>().to_value();
    for (text, longest) in [("key", 317), ("value", 63), ("operator", 6), ("effect", 16)] {
        item["properties"][text]["maxLength"] = json!(longest);
    }
    json_schema!({"type": "array", "maxItems": 32, "items": item})
}

/// Schema for a duration such as `90s`, `1h30m` or `30d`. The operator checks the range.
///
/// An `Option` field also needs `#[serde(default)]`, or the schema marks it as required.
pub fn duration(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "string",
        "minLength": 2,
        "maxLength": 32,
        "pattern": "^([0-9]+w)?([0-9]+d)?([0-9]+h)?([0-9]+m)?([0-9]+s)?$"
    })
}

/// Schema for a cron schedule with five fields, or a macro such as `@daily`. The operator checks
/// the ranges.
///
/// An `Option` field also needs `#[serde(default)]`, or the schema marks it as required.
pub fn cron(_: &mut SchemaGenerator) -> Schema {
    let macros = "@(yearly|annually|monthly|weekly|daily|midnight|hourly)";
    let fields = "[0-9*,/-]+ +[0-9*,/-]+( +[0-9A-Za-z*?,/#+-]+){3}";
    let pattern = format!("^({macros}|{fields})$");
    json_schema!({"type": "string", "maxLength": 128, "pattern": pattern})
}

/// Schema for an arbitrary object, which is validated only when it is deserialized.
pub fn any_object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Schema for conditions, merged by type when several field managers write them.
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

/// Schema for an RFC 3339 timestamp.
pub fn moment(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "string", "format": "date-time", "maxLength": 40, "nullable": true})
}

/// Schema for names of engine objects, or name prefixes followed by `*`.
pub fn patterns(_: &mut SchemaGenerator) -> Schema {
    let item = json!({"type": "string", "maxLength": 249, "pattern": "^[a-zA-Z0-9._-]+[*]?$"});
    json_schema!({"type": "array", "maxItems": 32, "items": item})
}

/// Makes Kubernetes treat `null` in an optional enum field as unset. Helm templates produce it for
/// empty values. Kubernetes keeps `null` in a `nullable` field, and then rejects it as a value that
/// the enum lacks. Server-side apply rejects `null` in an enum field with any schema.
pub fn prune_null_enums(definition: &mut CustomResourceDefinition) {
    for root in roots(definition) {
        visit(root, &|schema| {
            if schema.enum_.is_some() {
                schema.nullable = None;
            }
        });
    }
}

/// Makes Kubernetes treat `null` as unset inside a field that a rule compares with `oldSelf`. In
/// CEL, an object with a `null` property does not equal itself, so the rule would reject every later
/// write, including those of the status and of finalizers.
pub fn prune_nulls_in_immutable_fields(definition: &mut CustomResourceDefinition) {
    for root in roots(definition) {
        visit(root, &|schema| {
            let rules = schema.x_kubernetes_validations.clone().unwrap_or_default();
            let comparisons = rules
                .iter()
                .flat_map(|it| it.rule.split("== oldSelf").skip(1));
            for rest in comparisons {
                let path = rest.split([' ', ')']).next().unwrap_or_default();
                let mut names = path.split('.').skip(1);
                let compared = names.try_fold(&mut *schema, |parent, name| {
                    parent.properties.as_mut()?.get_mut(name)
                });
                for field in compared.into_iter().flat_map(children) {
                    visit(field, &|it| it.nullable = None);
                }
            }
        });
    }
}

/// Lets a server-side apply empty an optional object or keyed list of a spec, as in `config: {}`.
/// Kubernetes turns the emptied field into `null`, and would then reject it
/// (kubernetes/kubernetes#135841). Each such field must be an `Option` or use [`null_as_default`].
pub fn allow_emptied_fields(definition: &mut CustomResourceDefinition) {
    for spec in roots(definition).filter_map(|root| root.properties.as_mut()?.get_mut("spec")) {
        visit(spec, &|schema| {
            for (name, field) in schema.properties.iter_mut().flatten() {
                let is_required = schema.required.iter().flatten().any(|it| it == name);
                let is_merged = field.type_.as_deref() == Some("object")
                    || matches!(field.x_kubernetes_list_type.as_deref(), Some("map" | "set"));
                // Kubernetes replaces `null` with the default, unless the field is nullable.
                if is_merged && !is_required && field.default.is_none() {
                    field.nullable = Some(true);
                }
            }
        });
    }
}

/// Deserializes `null` like an absent field. See [`allow_emptied_fields`].
///
/// # Errors
/// Fails if the value is neither `null` nor a valid `T`.
pub fn null_as_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Defaults `status.observedGeneration` to -1. kstatus reports an object without it as healthy.
pub fn default_observed_generation(definition: &mut CustomResourceDefinition) {
    let statuses = roots(definition).filter_map(|root| {
        let status = root.properties.as_mut()?.get_mut("status")?;
        // A status without conditions is informational, so GitOps tools must not wait for it.
        let has_conditions = status.properties.as_ref()?.contains_key("conditions");
        has_conditions.then_some(status)
    });
    for status in statuses {
        status.default = Some(JSON(json!({"observedGeneration": -1})));
        let fields = status.properties.as_mut();
        if let Some(field) = fields.and_then(|it| it.get_mut("observedGeneration")) {
            field.default = Some(JSON(json!(-1)));
        }
    }
}

/// Returns the schema of each version.
fn roots(definition: &mut CustomResourceDefinition) -> impl Iterator<Item = &mut JSONSchemaProps> {
    let versions = definition.spec.versions.iter_mut();
    versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut())
}

/// Returns the schemas of an object's properties, a list's items or a map's values.
fn children(schema: &mut JSONSchemaProps) -> Vec<&mut JSONSchemaProps> {
    let properties = schema.properties.iter_mut().flatten();
    let mut all: Vec<_> = properties.map(|(_, property)| property).collect();
    if let Some(JSONSchemaPropsOrArray::Schema(item)) = &mut schema.items {
        all.push(item);
    }
    if let Some(JSONSchemaPropsOrBool::Schema(value)) = &mut schema.additional_properties {
        all.push(value);
    }
    all
}

/// Applies `edit` to `schema` and to every schema inside it.
fn visit(schema: &mut JSONSchemaProps, edit: &impl Fn(&mut JSONSchemaProps)) {
    edit(schema);
    for child in children(schema) {
        visit(child, edit);
    }
}
