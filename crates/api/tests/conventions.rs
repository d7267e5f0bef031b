//! Every CRD follows the Kubernetes API conventions, and the documented examples match the CRDs.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use backlot_api::database::{Disruption, Warning};
use regex::Regex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Schemas by path, such as `Database.status.groups[].epoch`.
fn schemas() -> BTreeMap<String, Value> {
    fn collect(path: String, schema: &Value, all: &mut BTreeMap<String, Value>) {
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            collect(format!("{path}.{name}"), property, all);
        }
        if let Some(element) = schema.get("items").or(schema.get("additionalProperties")) {
            collect(format!("{path}[]"), element, all);
        }
        all.insert(path, schema.clone());
    }
    let mut all = BTreeMap::new();
    for definition in backlot_api::definitions() {
        let schema = json!(definition.spec.versions[0].schema);
        collect(
            definition.spec.names.kind,
            &schema["openAPIV3Schema"],
            &mut all,
        );
    }
    all
}

#[track_caller]
fn assert_all(is_valid: impl Fn(&str, &Value) -> bool) {
    let mut invalid = schemas();
    invalid.retain(|path, schema| !is_valid(path, schema));
    assert!(invalid.is_empty(), "{:#?}", invalid.keys());
}

#[test]
fn every_property_has_a_description() {
    assert_all(|path, schema| path.ends_with("[]") || schema["description"].is_string());
}

#[test]
fn property_names_are_camel_case() {
    let camel_case = Regex::new(r"^[A-Za-z]+(\.[a-z][A-Za-z0-9]*|\[\])*$").unwrap();
    assert_all(|path, _| camel_case.is_match(path));
}

#[test]
fn enum_values_are_pascal_case() {
    let pascal_case = Regex::new("^[A-Z][A-Za-z0-9]*$").unwrap();
    assert_all(|_, schema| {
        schema["enum"].as_array().is_none_or(|values| {
            let mut names = values.iter().filter_map(Value::as_str);
            !values.iter().all(Value::is_null) && names.all(|it| pascal_case.is_match(it))
        })
    });
}

/// Deserializes a spec, and returns it in normalized form or the error.
fn decode_spec(kind: &str, spec: &Value) -> Result<Value, String> {
    fn decode<K: DeserializeOwned + Serialize>(spec: &Value) -> Result<Value, String> {
        let object = serde_json::from_value::<K>(json!({"metadata": {}, "spec": spec}));
        object.map(|it| json!(it)).map_err(|it| it.to_string())
    }
    match kind {
        "BackupStore" => decode::<backlot_api::BackupStore>(spec),
        "Database" => decode::<backlot_api::Database>(spec),
        "DatabaseAccount" => decode::<backlot_api::DatabaseAccount>(spec),
        "DatabaseBackup" => decode::<backlot_api::DatabaseBackup>(spec),
        "DatabaseClass" => decode::<backlot_api::DatabaseClass>(spec),
        "DatabaseImage" => decode::<backlot_api::DatabaseImage>(spec),
        "DatabaseLink" => decode::<backlot_api::link::DatabaseLink>(spec),
        "DatabaseObject" => decode::<backlot_api::DatabaseObject>(spec),
        "DatabaseOperation" => decode::<backlot_api::DatabaseOperation>(spec),
        "DatabaseQuota" => decode::<backlot_api::DatabaseQuota>(spec),
        "DatabaseRollout" => decode::<backlot_api::DatabaseRollout>(spec),
        "LinkGrant" => decode::<backlot_api::link::LinkGrant>(spec),
        "LocalDatabaseLink" => decode::<backlot_api::link::LocalDatabaseLink>(spec),
        _ => unreachable!("add {kind} here"),
    }
}

#[test]
fn null_in_a_nullable_field_of_a_spec_is_decoded_like_an_absent_field() {
    let schemas = schemas();
    assert_eq!(schemas["Database.spec.config"]["nullable"], true);
    assert_all(|path, schema| {
        let Some((kind, _)) = path.split_once(".spec.") else {
            return true;
        };
        if schema["nullable"] != true {
            return true;
        }
        // Required fields are missing in both specs, but an invalid value is reported first.
        let decode = |has_null: bool| {
            let (mut path, field) = path.rsplit_once('.').unwrap();
            let mut value = has_null.then(|| json!({field: null})).unwrap_or(json!({}));
            while path != format!("{kind}.spec") {
                (path, value) = match path.strip_suffix("[]") {
                    Some(list) if schemas[list]["type"] == "array" => (list, json!([value])),
                    Some(map) => (map, json!({"key": value})),
                    None => {
                        let (parent, field) = path.rsplit_once('.').unwrap();
                        (parent, json!({field: value}))
                    }
                };
            }
            decode_spec(kind, &value)
        };
        decode(true) == decode(false)
    });
}

#[test]
fn immutable_objects_cannot_contain_null() {
    let immutable = [
        "Database.spec.restoreFrom.",
        "DatabaseBackup.spec.",
        "DatabaseLink.spec.source.",
        "DatabaseOperation.spec.restore.",
        "DatabaseOperation.spec.switchover.",
        "DatabaseRollout.spec.change.",
        "DatabaseRollout.spec.selector.",
    ];
    assert_all(|path, schema| {
        schema["nullable"].is_null() || !immutable.iter().any(|it| path.starts_with(it))
    });
}

#[test]
fn enums_are_not_nullable_so_that_kubernetes_prunes_null() {
    assert_all(|_, schema| schema["enum"].is_null() || schema["nullable"].is_null());
}

#[test]
fn integers_are_signed_and_fit_their_type() {
    let fits = |bound: &Value| {
        let range = f64::from(i32::MIN)..=f64::from(i32::MAX);
        bound.as_f64().is_some_and(|it| range.contains(&it))
    };
    assert_all(|_, schema| match schema["format"].as_str() {
        Some("int32") => fits(&schema["minimum"]) && fits(&schema["maximum"]),
        Some("int64") => true,
        _ => schema["type"] != "integer",
    });
    let minimum = &schemas()["Database.status.groups[].epoch"]["minimum"];
    assert_eq!(*minimum, json!(0.0));
}

#[test]
fn an_optional_enum_has_the_description_of_its_field() {
    let of_type = schemars::schema_for!(backlot_standard::manifest::DurabilityLevel).to_value();
    let of_field = &schemas()["Database.spec.durability"];
    assert_ne!(of_field["description"], of_type["description"]);
}

#[test]
fn enums_of_the_standard_are_pascal_case_only_in_resources() {
    let object = |value| json!({"member": "a", "verb": "b", "message": "c", "appliesTo": value});
    let warning: Warning = serde_json::from_value(object("LeaderChange")).unwrap();
    assert_eq!(warning.applies_to, Some(Disruption::LeaderChange));
    assert_eq!(json!(warning), object("LeaderChange"));
    assert_eq!(json!(Disruption::LeaderChange), "leaderChange");
    assert!(serde_json::from_value::<Warning>(object("leaderChange")).is_err());
}

#[test]
fn malformed_durations_and_schedules_fail_at_admission() {
    let schemas = schemas();
    for (path, valid, invalid) in [
        (
            "Database.spec.tls.duration",
            ["90d", "1h30m", "60s"],
            ["banana", "-1h", "10"],
        ),
        (
            "Database.spec.backup.schedule",
            ["0 2 * * SUN", "*/5 1-3,6 L * *", "@daily"],
            ["nonsense", "0 0 2 * * *", "@reboot"],
        ),
    ] {
        let pattern = Regex::new(schemas[path]["pattern"].as_str().unwrap()).unwrap();
        assert_eq!(valid.map(|it| pattern.is_match(it)), [true; 3], "{path}");
        assert_eq!(invalid.map(|it| pattern.is_match(it)), [false; 3], "{path}");
    }
}

/// Extracts the Backlot objects from a YAML file, or from the code blocks of a Markdown file.
fn manifests(text: &str) -> Vec<&str> {
    let separator = Regex::new(r"(?m)^ *(```.*|---|EOF|.*<< ?'?EOF.*)$").unwrap();
    let api_version = Regex::new(r"(?m)^ *apiVersion: backlot\.dev/").unwrap();
    separator
        .split(text)
        .filter(|it| api_version.is_match(it))
        .collect()
}

fn find_unknown(path: &str, value: &Value, schema: &Value, unknown: &mut Vec<String>) {
    if schema["x-kubernetes-preserve-unknown-fields"] == true {
        return;
    }
    if schema["enum"]
        .as_array()
        .is_some_and(|it| !it.contains(value))
    {
        unknown.push(format!("{path}: {value}"));
    }
    for item in value.as_array().into_iter().flatten() {
        find_unknown(&format!("{path}[]"), item, &schema["items"], unknown);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        match schema["properties"]
            .get(name)
            .or(schema.get("additionalProperties"))
        {
            Some(schema) => find_unknown(&path, field, schema, unknown),
            None => unknown.push(path),
        }
    }
}

/// Lists the files in `folder` and its subfolders.
fn files_under(folder: &Path) -> Vec<PathBuf> {
    let mut files = vec![];
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(files_under(&path));
        } else {
            files.push(path);
        }
    }
    files
}

#[test]
fn examples_use_only_known_fields() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let files = ["examples", "docs"]
        .into_iter()
        .flat_map(|folder| files_under(&root.join(folder)))
        // Decision records may show earlier versions of the API.
        .filter(|file| !file.starts_with(root.join("docs/adr")))
        .chain([root.join("README.md")])
        .filter(|file| {
            file.extension()
                .is_some_and(|it| it == "md" || it == "yaml")
        });
    let schemas = schemas();
    let mut unknown = vec![];
    let mut without_example: Vec<_> = schemas.keys().cloned().collect();
    for file in files {
        let name = file.strip_prefix(&root).unwrap().display();
        for manifest in manifests(&fs::read_to_string(&file).unwrap()) {
            let mut object: BTreeMap<String, Value> = serde_norway::from_str(manifest)
                .unwrap_or_else(|error| panic!("{name}: {error}\n{manifest}"));
            assert_eq!(
                object.remove("apiVersion").unwrap(),
                "backlot.dev/v1beta1",
                "{name}"
            );
            object.remove("metadata");
            let kind = object.remove("kind").unwrap();
            let kind = kind.as_str().unwrap();
            assert!(schemas.contains_key(kind), "{name}: unknown kind {kind}");
            find_unknown(
                &format!("{name}: {kind}"),
                &json!(object),
                &schemas[kind],
                &mut unknown,
            );
            if file.starts_with(root.join("examples")) {
                without_example.retain(|it| it != kind);
            }
        }
    }
    without_example.retain(|path| !path.contains('.'));
    without_example.sort();
    assert_eq!(
        without_example,
        ["DatabaseImage", "LocalDatabaseLink"],
        "only kinds that Backlot creates may lack an example"
    );
    assert!(unknown.is_empty(), "{unknown:#?}");
}
