//! Generated wrong specs and edits. None may affect another Database, or leave its own Database
//! stuck after it has been reverted.
//!
//! The values come from the CRD's schema, so a new field is covered at once. Only those that the
//! schema admits are counted.

use backlot_api::{Database, labels};
use backlot_core::model::quantity::bytes;
use backlot_standard::manifest::Elections;
use backlot_testkit::fuzz::{Case, seeds};
use http::Method;
use kube::ResourceExt as _;
use regex::Regex;
use serde_json::{Value, json};

use crate::world::{NAME, NAMESPACE, World, database};

/// The Database that gets the wrong specs. [`NAME`] is its healthy neighbor.
const VICTIM: &str = "cart";
const CASES_PER_SEED: usize = 20;
/// Fields that are not edited. CEL rules make the first five immutable, but the in-memory API server
/// does not evaluate CEL. The simulated agents never confirm a `rotation`.
const CREATE_ONLY: [&str; 6] = [
    "className",
    "restoreFrom",
    "importFrom",
    "accessMode",
    "zoneLabel",
    "rotation",
];
const MAX_STEPS: usize = 60;

#[tokio::test(start_paused = true)]
async fn wrong_specs_harm_no_other_database_and_can_be_reverted() {
    let definition = json!(backlot_api::definition::<Database>());
    let schema =
        &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    let (mut count, mut refused) = (0, 0);
    for seed in seeds(5, 1000) {
        let mut case = Case::new(seed);
        let words = [
            NAME,
            "orders-cluster",
            "orders-binding",
            "orders-0",
            "default/orders",
            "fake",
            "data",
            "greeting",
            "maxClients",
            "example.com/a",
            labels::CLUSTER_UID,
        ];
        case.words = words.map(str::to_owned).into();
        let elections = *case.one_of(&[Elections::Engine, Elections::Agent, Elections::None]);
        let mut world = World::with_database(elections, json!({"members": 1})).await;
        (world.replaces_pods, world.max_down) = (true, usize::MAX);
        let mut valid = database(VICTIM, json!({"members": 3}));
        world.server.create(&valid).unwrap();
        recover(&mut world).await;
        let uid = victim(&world).status.unwrap().cluster_uid.unwrap();
        world.members.write(&uid, "before", "1").unwrap();
        let neighbor = fingerprint(&world);
        for number in 0..CASES_PER_SEED {
            // A new process also starts with an empty request log, which keeps the steps fast.
            world.restart_operator();
            let is_refused = if case.number(0..5) == 0 {
                wrong_creation(&mut world, &mut case, schema, &format!("new-{number}")).await
            } else {
                wrong_edit(&mut world, &mut case, schema, &mut valid).await
            };
            (count, refused) = (count + 1, refused + u32::from(is_refused));
            assert_eq!(fingerprint(&world), neighbor, "the neighbor has changed");
        }
        for member in world.members.joined(&uid) {
            assert_eq!(
                world.members.read(NAMESPACE, &member)["before"],
                "1",
                "{member}"
            );
        }
    }
    println!("{count} specs, of which the operator refused {refused}");
}

fn victim(world: &World) -> Database {
    world.server.get(NAMESPACE, VICTIM).unwrap()
}

/// Returns the versions of the neighbor and of all its objects.
fn fingerprint(world: &World) -> Value {
    let selector = format!("labelSelector={}%3D{NAME}", labels::DATABASE);
    let versions = ["pods", "secrets", "services", "persistentvolumeclaims"].map(|kind| {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/{kind}?{selector}");
        let (_, list) = world
            .server
            .request(Method::GET, &path, "application/json", &Value::Null);
        let items = list["items"].as_array().unwrap().iter();
        items
            .map(|it| it["metadata"]["resourceVersion"].clone())
            .collect::<Value>()
    });
    json!([world.database().resource_version(), versions])
}

/// Makes a wrong edit, lets the operator work on it for a while, and reverts it. Returns whether
/// the operator refused it. Updates `valid` if the edit expanded volumes that cannot shrink.
async fn wrong_edit(
    world: &mut World,
    case: &mut Case,
    schema: &Value,
    valid: &mut Database,
) -> bool {
    let path = format!("/apis/backlot.dev/v1beta1/namespaces/{NAMESPACE}/databases/{VICTIM}");
    let generation = victim(world).metadata.generation;
    while victim(world).metadata.generation == generation {
        let wrong = json!({"spec": generate(case, schema, &CREATE_ONLY)});
        let (code, _) =
            world
                .server
                .request(Method::PATCH, &path, "application/merge-patch+json", &wrong);
        case.log.extend(
            code.is_success()
                .then(|| format!("edit {:.400}", wrong.to_string())),
        );
    }
    world.steps(*case.one_of(&[1, 1, 2, 6])).await;
    let is_refused = victim(world).is_spec_refused();
    let edited = victim(world).spec;
    set_spec(world, valid);
    world.step().await;
    let (_, _, message) = world.condition(VICTIM, "Ready");
    if let Some((blocker, size)) = message.split_once(". Set the size back to ") {
        assert!(blocker.contains("without leader elections"), "{message}");
        let of_components = edited.components.iter().map(|it| &it.storage.size);
        let mut requested = of_components.chain([&edited.storage.size]).flatten();
        let size = size.into();
        assert!(requested.any(|it| bytes(it) == bytes(&size)), "{message}");
        valid.spec.storage.size = Some(size);
        set_spec(world, valid);
    }
    recover(world).await;
    is_refused
}

fn set_spec(world: &World, from: &Database) {
    let edit = |it: &mut Database| it.spec = from.spec.clone();
    world.server.edit(NAMESPACE, VICTIM, edit).unwrap();
}

/// Creates a Database with a wrong spec, and deletes it. Returns whether the operator refused it.
async fn wrong_creation(world: &mut World, case: &mut Case, schema: &Value, name: &str) -> bool {
    let path = format!("/apis/backlot.dev/v1beta1/namespaces/{NAMESPACE}/databases");
    let get = |world: &World| world.server.get::<Database>(NAMESPACE, name);
    let mut is_admitted = false;
    while !is_admitted {
        let mut object = json!(database(
            name,
            json!({"members": 1, "deletionPolicy": "Delete"})
        ));
        let wrong = json!({"spec": generate(case, schema, &[])});
        json_patch::merge(&mut object, &wrong);
        let (code, _) = world
            .server
            .request(Method::POST, &path, "application/json", &object);
        is_admitted = code.is_success();
        case.log
            .extend(is_admitted.then(|| format!("create {:.400}", wrong.to_string())));
    }
    assert!(
        get(world).is_some(),
        "the schema admits a spec that cannot be decoded"
    );
    world.steps(*case.one_of(&[1, 2, 4])).await;
    let is_refused = get(world).unwrap().is_spec_refused();
    world
        .server
        .edit(NAMESPACE, name, |it: &mut Database| it.spec.paused = false)
        .unwrap();
    world
        .server
        .delete::<Database>(NAMESPACE, name, None)
        .unwrap();
    for _ in 0..MAX_STEPS {
        world.step().await;
        if get(world).is_none() {
            return is_refused;
        }
    }
    panic!(
        "the deletion is stuck: {:?}",
        world.condition(name, "Ready")
    );
}

/// Runs until the victim is ready and settled. Approves a plan that the revert needs, for example
/// to shrink volumes that the wrong edit expanded.
async fn recover(world: &mut World) {
    for _ in 0..MAX_STEPS {
        world.step().await;
        if let Some(plan) = victim(world).status.and_then(|it| it.pending_plan) {
            let approve = |it: &mut Database| {
                it.annotations_mut()
                    .insert(labels::APPROVED.to_owned(), plan.hash);
            };
            world.server.edit(NAMESPACE, VICTIM, approve).unwrap();
        } else if world.errors.is_empty()
            && world.condition(VICTIM, "Ready").0 == "True"
            && world.condition(VICTIM, "Progressing").1 == "Settled"
        {
            return;
        }
    }
    let conditions = ["Ready", "Progressing", "Degraded"].map(|it| world.condition(VICTIM, it));
    panic!("the Database is stuck: {conditions:#?} {:?}", world.errors);
}

/// Returns a value of the schema's type with one optional field, and all required ones.
fn generate(case: &mut Case, schema: &Value, excluded: &[&str]) -> Value {
    if let Some(allowed) = schema["enum"].as_array() {
        return case.one_of(allowed).clone();
    }
    if let Some(properties) = schema["properties"].as_object() {
        let keys: Vec<_> = properties
            .keys()
            .map(String::as_str)
            .filter(|it| !excluded.contains(it))
            .collect();
        let required = schema["required"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str);
        // The class is kept, unless it is the chosen field.
        let mut chosen: Vec<_> = required.filter(|it| *it != "className").collect();
        chosen.extend((0..case.number(1..3)).map(|_| *case.one_of(&keys)));
        return chosen
            .into_iter()
            .map(|key| (key, generate(case, &properties[key], excluded)))
            .collect();
    }
    match schema["type"].as_str() {
        Some("object") => {
            json!({case.text(): generate(case, &schema["additionalProperties"], excluded)})
        }
        Some("array") => (0..case.number(1..3))
            .map(|_| generate(case, &schema["items"], excluded))
            .collect(),
        Some("boolean") => json!(case.number(0..4) > 0),
        Some("integer") if schema["format"] == "int32" => {
            json!(case.integer().min(i32::MAX as u64))
        }
        Some("integer" | "number") => json!(case.integer().min(i64::MAX as u64)),
        None if case.number(0..3) == 0 => json!(case.integer()),
        _ => json!(text(case, schema)),
    }
}

/// Returns a text with the schema's format and pattern, which the in-memory API server ignores.
fn text(case: &mut Case, schema: &Value) -> Option<String> {
    if schema["format"] == "date-time" {
        let times = [
            "0001-01-01T00:00:00Z",
            "1970-01-01T00:00:00+23:59",
            "2026-01-01T00:00:00.999999999Z",
            "9999-12-30T00:00:00Z",
        ];
        return Some((*case.one_of(&times)).to_owned());
    }
    let pattern = schema["pattern"].as_str().map(|it| Regex::new(it).unwrap());
    (0..200)
        .map(|_| case.text())
        .find(|text| pattern.iter().all(|it| it.is_match(text)))
}
