//! The rules in the resource definition, as the API server evaluates them.

#![expect(clippy::unwrap_used, reason = "a test fails by it")]

use backlot_api::{Database, Operation};
use kube::CustomResourceExt;
use kube_cel::{ValidationErrors, Validator};
use serde::Serialize;
use serde_json::{Value, json};

fn schema<T: CustomResourceExt>() -> Value {
    json!(T::crd())["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take()
}

fn validate_cel<T: CustomResourceExt + Serialize>(object: &T) -> Result<(), ValidationErrors> {
    Validator::new().validate(&schema::<T>(), &json!(object), None)
}

fn validate_cel_update<T: CustomResourceExt + Serialize>(
    new: &T,
    old: &T,
) -> Result<(), ValidationErrors> {
    Validator::new().validate(&schema::<T>(), &json!(new), Some(&json!(old)))
}

fn database(name: &str, spec: Value) -> Database {
    let mut database = Database::new(name, serde_json::from_value(spec).unwrap());
    database.metadata.namespace = Some("default".to_owned());
    database
}

#[test]
fn a_name_that_no_service_can_have_is_refused() {
    let refused = [
        ("1db", "a letter first"),
        ("shop.orders", "a letter first"),
        ("pg-ro", "the endings -ro"),
        ("pg-members", "the endings -ro"),
        (
            "a-name-that-is-much-too-long-for-a-db",
            "at most 32 characters",
        ),
    ];
    for (name, says) in refused {
        let errors = validate_cel(&database(name, json!({"class": "acme"}))).unwrap_err();
        assert!(errors.to_string().contains(says), "{name}: {errors}");
    }
    for name in ["orders", "pg-15", "ro"] {
        validate_cel(&database(name, json!({"class": "acme"}))).unwrap();
    }
}

#[test]
fn what_volumes_were_made_with_stays() {
    let class = |class: &str| json!({"class": class});
    let storage = |storage: Value| json!({"class": "acme", "storage": storage});
    let pod = json!({"accessMode": "ReadWriteOncePod"});
    let refused = [
        (class("acme"), class("other"), "spec.class is immutable"),
        (
            class("acme"),
            json!({"class": "acme", "placement": {"zoneLabel": "rack"}}),
            "spec.placement.zoneLabel is immutable",
        ),
        (
            class("acme"),
            storage(pod.clone()),
            "spec.storage.accessMode is immutable",
        ),
    ];
    for (before, after, says) in refused {
        let (before, after) = (database("orders", before), database("orders", after));
        let errors = validate_cel_update(&after, &before).unwrap_err();
        assert!(errors.to_string().contains(says), "{errors}");
    }
    let larger = json!({"accessMode": "ReadWriteOncePod", "size": "2Gi"});
    let (before, after) = (storage(pod), storage(larger));
    validate_cel_update(&database("orders", after), &database("orders", before)).unwrap();
}

#[test]
fn an_operation_is_one_act_and_stays_what_it_is() {
    let operation = |act: Value| {
        let mut spec = json!({"database": "orders"});
        let act = act.as_object().unwrap().clone();
        spec.as_object_mut().unwrap().extend(act);
        Operation::new("act", serde_json::from_value(spec).unwrap())
    };
    let (moves, recovers) = (
        json!({"switchover": {}}),
        json!({"recoverQuorum": {"acceptDataLoss": true}}),
    );
    let both = json!({"switchover": {}, "recoverQuorum": {"acceptDataLoss": true}});
    let unwilling = json!({"recoverQuorum": {"acceptDataLoss": false}});
    for (act, says) in [
        (json!({}), "name one act"),
        (both, "name one act"),
        (unwilling, "acceptDataLoss must be true"),
        (
            json!({"recoverQuorum": {"acceptDataLoss": true, "member": "orders-1"}}),
            "set member, clusterUid and epoch together",
        ),
    ] {
        let errors = validate_cel(&operation(act)).unwrap_err();
        assert!(errors.to_string().contains(says), "{errors}");
    }
    let (moves, recovers) = (operation(moves), operation(recovers));
    validate_cel(&moves).unwrap();
    validate_cel(&recovers).unwrap();
    let errors = validate_cel_update(&recovers, &moves).unwrap_err();
    assert!(errors.to_string().contains("immutable"), "{errors}");
}
