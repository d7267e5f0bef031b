//! The CRDs of the Helm chart are generated from the types; this test fails when they are stale.
//! `UPDATE_GENERATED=1 cargo test -p backlot-api --test generated` writes them.

use std::path::Path;

use backlot_api::{Account, Backup, Database, Operation};
use kube::CustomResourceExt;

fn check(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../deploy/chart/crds")
        .join(name);
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        assert!(
            std::fs::write(&path, text).is_ok(),
            "cannot write {}",
            path.display()
        );
    }
    let present = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        present == text,
        "deploy/chart/crds/{name} is stale. Run: UPDATE_GENERATED=1 cargo test -p backlot-api \
         --test generated"
    );
}

#[test]
fn the_charts_crds_are_fresh() {
    for definition in backlot_api::definitions() {
        let file = format!("{}.yaml", definition.spec.names.plural);
        check(&file, &serde_norway::to_string(&definition).unwrap());
    }
}

#[test]
fn whatever_a_tenant_writes_is_bounded() {
    fn check(schema: &serde_json::Value, path: &str) {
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
        Account::crd(),
        Backup::crd(),
        Database::crd(),
        backlot_api::DatabaseObject::crd(),
        Operation::crd(),
        backlot_api::DatabaseQuota::crd(),
        backlot_api::Rollout::crd(),
        backlot_api::link::DatabaseLink::crd(),
        backlot_api::link::LinkGrant::crd(),
        backlot_api::link::LinkHalf::crd(),
    ] {
        let crd = serde_json::to_value(crd).unwrap();
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        check(&schema["properties"]["spec"], "spec");
    }
}
