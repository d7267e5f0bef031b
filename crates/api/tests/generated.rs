//! The CRDs of the Helm chart are generated from the types; this test fails when they are stale.
//! `UPDATE_GENERATED=1 cargo test -p backlot-api --test generated` writes them.

use std::path::Path;

use backlot_api::Reason;
use backlot_api::{Database, DatabaseAccount, DatabaseBackup, DatabaseOperation};
use backlot_standard::block_reason::BlockReason;
use kube::CustomResourceExt;
use serde_json::{Value, json};
use strum::{EnumMessage, VariantArray};

fn check(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(name);
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        assert!(
            std::fs::write(&path, text).is_ok(),
            "cannot write {}",
            path.display()
        );
    }
    let present = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(present == text, "{name} is stale. Run: make generate");
}

#[test]
fn the_charts_crds_are_fresh() {
    for definition in backlot_api::definitions() {
        let file = format!("deploy/chart/crds/{}.yaml", definition.spec.names.plural);
        check(&file, &serde_norway::to_string(&definition).unwrap());
    }
}

fn type_name(schema: &Value) -> String {
    if let Some(items) = schema.get("items") {
        format!("list of {}", type_name(items))
    } else if let Some(values) = schema.get("additionalProperties") {
        format!("map of {}", type_name(values))
    } else {
        let name = schema["format"].as_str().or(schema["type"].as_str());
        name.unwrap_or("integer or string").to_owned()
    }
}

fn constraints(schema: &Value, is_required: bool) -> String {
    let mut parts = vec![];
    if is_required {
        parts.push("Required.".to_owned());
    }
    if let Some(values) = schema["enum"].as_array() {
        let names: Vec<_> = values.iter().filter_map(Value::as_str).collect();
        parts.push(format!("One of `{}`.", names.join("`, `")));
    }
    for (key, label) in [("minimum", "Minimum"), ("maximum", "Maximum")] {
        let bound = schema[key]
            .as_f64()
            .filter(|it| it.abs() < f64::from(i32::MAX));
        parts.extend(bound.map(|it| format!("{label} {it}.")));
    }
    let default = schema.get("default").filter(|it| !it.is_object());
    parts.extend(default.map(|it| format!("Default `{it}`.")));
    parts.join(" ")
}

/// Returns the table rows of each field of `schema`, by field path. A field's own row is followed
/// by those of its nested fields. Conditions and internal fields are not expanded.
fn rows_by_field(prefix: &str, schema: &Value) -> Vec<(String, Vec<String>)> {
    let mut fields = vec![];
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{prefix}.{name}");
        let description = field["description"].as_str().unwrap_or_default();
        let is_required = schema["required"]
            .as_array()
            .is_some_and(|it| it.contains(&json!(name)));
        let mut rows = vec![format!(
            "| `{path}` | {} | {} | {} |",
            type_name(field),
            description.replace('\n', " ").replace('|', "\\|"),
            constraints(field, is_required)
        )];
        if name != "conditions" && !description.starts_with("Internal") {
            let nested = [
                rows_by_field(&path, field),
                rows_by_field(&format!("{path}[]"), &field["items"]),
                rows_by_field(&format!("{path}.*"), &field["additionalProperties"]),
            ];
            rows.extend(nested.into_iter().flatten().flat_map(|(_, rows)| rows));
        }
        fields.push((path, rows));
    }
    fields
}

/// Appends the section for `spec` or `status`: a table of the simple fields, then a heading and a
/// table for each field that has nested fields.
fn append_section(name: &str, schema: &Value, lines: &mut Vec<String>) {
    const TABLE_HEADER: &str = "\n| Field | Type | Description | Constraints |\n|---|---|---|---|";

    let (simple, objects): (Vec<_>, Vec<_>) = rows_by_field(name, schema)
        .into_iter()
        .partition(|(_, rows)| rows.len() == 1);
    lines.push(format!("\n## {name}"));
    if !simple.is_empty() {
        lines.push(TABLE_HEADER.to_owned());
        lines.extend(simple.into_iter().flat_map(|(_, rows)| rows));
    }
    for (path, rows) in objects {
        lines.push(format!("\n### {path}\n{TABLE_HEADER}"));
        lines.extend(rows);
    }
}

#[test]
fn the_api_reference_is_current() {
    let mut definitions = backlot_api::definitions();
    definitions.sort_by(|a, b| a.spec.names.kind.cmp(&b.spec.names.kind));
    let mut contents = vec![];
    for definition in definitions {
        let kind = &definition.spec.names.kind;
        let schema = json!(definition.spec.versions[0].schema)["openAPIV3Schema"].take();
        let description = schema["description"].as_str().unwrap().replace('\n', " ");
        let file = format!("api/{}.md", kind.to_lowercase());
        contents.push(format!("| [{kind}]({file}) | {description} |"));
        let mut lines = vec![format!(
            "# {kind}\n\n<!-- Generated by `make generate`. -->\n\n{description}\n\n\
             API version: `backlot.dev/v1beta1`. Scope: {}.",
            definition.spec.scope
        )];
        for (name, part) in schema["properties"].as_object().unwrap() {
            append_section(name, part, &mut lines);
        }
        check(
            &format!("docs/reference/{file}"),
            &(lines.join("\n") + "\n"),
        );
    }
    let page = format!(
        "# API reference\n\n<!-- Generated by `make generate`. -->\n\n\
         All kinds have the API version `backlot.dev/v1beta1`. Fields marked as internal can \
         change in any release. For the reasons of conditions, see [Reasons](reasons.md).\n\n\
         | Kind | Description |\n|---|---|\n{}\n",
        contents.join("\n")
    );
    check("docs/reference/api.md", &page);
}

fn reason_table<R: VariantArray + EnumMessage + std::fmt::Display>() -> String {
    let row = |reason: &R| {
        let meaning = reason.get_documentation().unwrap_or_default();
        format!("| `{reason}` | {} |\n", meaning.trim().replace('\n', " "))
    };
    let mut rows: Vec<_> = R::VARIANTS.iter().map(row).collect();
    rows.sort();
    format!("| Reason | Meaning |\n|---|---|\n{}", rows.concat())
}

#[test]
fn the_reference_of_reasons_is_current() {
    let page = format!(
        "# Reasons\n\n<!-- Generated by `make generate`. -->\n\n\
         Automation should match on reasons. Messages can change in any release. \
         For remedies, see [Troubleshooting](../troubleshooting/index.md).\n\n\
         ## Conditions and events\n\n{}\n## Members that do not start\n\n{}",
        reason_table::<Reason>(),
        reason_table::<BlockReason>()
    );
    check("docs/reference/reasons.md", &page);
}

#[test]
fn the_runbook_covers_every_reason() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/troubleshooting");
    let runbook: String = std::fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect();
    let missing: Vec<_> = (Reason::VARIANTS.iter().map(ToString::to_string))
        .chain(BlockReason::VARIANTS.iter().map(ToString::to_string))
        .filter(|reason| !runbook.contains(&format!("`{reason}`")))
        .collect();
    assert!(
        missing.is_empty(),
        "add to docs/troubleshooting/: {missing:?}"
    );
}

#[test]
fn whatever_a_tenant_writes_is_bounded() {
    fn check(schema: &Value, path: &str) {
        let (kind, has) = (&schema["type"], |key: &str| !schema[key].is_null());
        let is_text = kind == "string" || has("x-kubernetes-int-or-string");
        assert!(!is_text || has("maxLength") || has("enum"), "{path}: text");
        assert!(kind != "array" || has("maxItems"), "{path}: items");
        assert!(
            !has("additionalProperties") || has("maxProperties"),
            "{path}: entries"
        );
        let properties = schema["properties"].as_object().into_iter().flatten();
        properties.for_each(|(name, property)| check(property, &format!("{path}.{name}")));
        for part in ["items", "additionalProperties"] {
            if schema[part].is_object() {
                check(&schema[part], &format!("{path}[]"));
            }
        }
    }
    for crd in [
        DatabaseAccount::crd(),
        DatabaseBackup::crd(),
        Database::crd(),
        backlot_api::DatabaseObject::crd(),
        DatabaseOperation::crd(),
        backlot_api::DatabaseQuota::crd(),
        backlot_api::DatabaseRollout::crd(),
        backlot_api::link::DatabaseLink::crd(),
        backlot_api::link::LinkGrant::crd(),
        backlot_api::link::LocalDatabaseLink::crd(),
    ] {
        let crd = serde_json::to_value(crd).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        check(&schema["properties"]["spec"], "spec");
    }
}
