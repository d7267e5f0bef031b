//! A `DatabaseObject` is applied once and then checked for drift. It is dropped only if its
//! deletion policy and identity allow that. The first responses of the engine are always lost.

use backlot_api::DatabaseObject;
use backlot_core::database_object::{Facts, Step};
use backlot_core::lifecycle::validate;
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::world::{Shape, World, from, merge};

struct Fixture {
    world: World,
    objects: Vec<DatabaseObject>,
    /// The ID and settings of the engine's only topic.
    topic: Option<(u32, Map<String, Value>)>,
    made: u32,
}

impl Fixture {
    fn new() -> Self {
        let mut image = Shape::Quorum.image();
        let config = json!({"keep": {"type": "duration"}, "size": {"type": "bytes"}});
        image.manifest.objects = from(json!({"topic": {"description": "", "config": config}}));
        let mut world = World::of(image, json!({"members": 3}));
        world.settle();
        Self {
            world,
            objects: vec![],
            topic: None,
            made: 0,
        }
    }

    fn apply(&mut self, name: &str, spec: &Value) -> String {
        let new = json!({"metadata": {"name": name}, "spec": {"databaseName": "orders", "type": "topic", "name": "t"}});
        let old = self
            .objects
            .extract_if(.., |it| it.name_any() == name)
            .next();
        let mut object = old.map_or(new, |it| json!(it));
        merge(&mut object["spec"], spec);
        self.objects.push(from(object));
        self.settle();
        let ready = &self
            .objects
            .last()
            .unwrap()
            .status
            .as_ref()
            .unwrap()
            .conditions[0];
        format!("{}: {}", ready.reason, ready.message)
    }

    fn delete(&mut self, name: &str) {
        let object = self
            .objects
            .iter_mut()
            .find(|it| it.name_any() == name)
            .unwrap();
        object.metadata.deletion_timestamp = Some(self.world.now.into());
        self.settle();
    }

    fn engine(&mut self, params: &Map<String, Value>) -> Value {
        if params["act"] == "apply" || params["act"] == "create" && self.topic.is_none() {
            self.made += 1;
            let (_, values) = self.topic.get_or_insert((self.made, Map::new()));
            for setting in params["config"].as_array().unwrap() {
                let (key, value) = setting.as_str().unwrap().split_once('=').unwrap();
                values.insert(key.to_owned(), json!(value));
            }
        }
        self.topic
            .take_if(|(id, _)| params["act"] == "drop" && params["id"] == json!(id.to_string()));
        self.topic.as_ref().map_or(
            json!({"exists": false}),
            |(id, values)| json!({"exists": true, "id": id.to_string(), "values": values}),
        )
    }

    fn settle(&mut self) {
        let snapshot = self.world.snapshot();
        let desired = validate::routed(&snapshot);
        for round in 0..6 {
            let seen = self.objects.clone();
            let others: Vec<_> = seen.iter().collect();
            for (index, object) in seen.iter().enumerate() {
                let facts = Facts {
                    now: snapshot.now,
                    object,
                    snapshot: Some(&snapshot),
                    desired: desired.as_ref(),
                    others: &others,
                };
                let mut step = facts.step();
                if let Step::Call(question) = &step {
                    let answer = self.engine(&question.request.params);
                    step = facts.handle_response(
                        question,
                        if round < 2 {
                            Err("lost")
                        } else {
                            Ok(Some(answer))
                        },
                    );
                }
                match step {
                    Step::Finalize(all) => self.objects[index].metadata.finalizers = Some(all),
                    Step::UpdateStatus(status) => self.objects[index].status = Some(status),
                    Step::Call(_) | Step::Nothing => {}
                }
            }
            self.objects.retain(|it| {
                it.metadata.deletion_timestamp.is_none() || !it.finalizers().is_empty()
            });
        }
    }
}

#[test]
fn a_setting_that_the_class_denies_never_reaches_the_engine() {
    let mut fixture = Fixture::new();
    fixture.world.deny_settings(&["ke*"]);
    let ready = fixture.apply("a", &json!({"config": {"keep": "1min"}}));
    assert!(ready.contains("spec.settings.deny"), "{ready}");
    assert!(fixture.topic.is_none());
}

#[test]
fn drift_is_reported_and_reverted_only_on_request() {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.apply("a", &json!({"config": {"keep": "1min"}})),
        "Ready: topic t matches the spec"
    );
    fixture.topic.as_mut().unwrap().1["keep"] = json!("-1");
    assert!(
        fixture
            .apply("a", &json!({"deletionPolicy": "Delete"}))
            .starts_with("Drifted: topic t has keep -1, not 60000.")
    );
    assert!(
        fixture
            .apply("a", &json!({"requestId": "1"}))
            .starts_with("Ready")
    );
    fixture.topic = None;
    assert!(
        fixture
            .apply("a", &json!({}))
            .starts_with("Drifted: topic t does not exist")
    );
}

#[test]
fn invalid_spec_is_rejected_before_it_reaches_the_engine() {
    for (spec, words) in [
        (
            json!({"type": "queue"}),
            "spec.type: unknown type `queue`; this image of acme-quorum supports these object types: topic",
        ),
        (
            json!({"name": "__offsets"}),
            "spec.name: `__offsets` must start with",
        ),
        (json!({"name": "a'b"}), "spec.name"),
        (
            json!({"config": {"kep": "1d"}}),
            "spec.config.kep: unknown setting. Did you mean keep?",
        ),
        (
            json!({"config": {"size": "lots"}}),
            "spec.config.size: `lots` is not",
        ),
    ] {
        let mut fixture = Fixture::new();
        let reported = fixture.apply("a", &spec);
        assert!(reported.contains(words) && fixture.made == 0, "{reported}");
    }
}

#[test]
fn drop_requires_delete_policy_matching_identity_and_no_other_declaration() {
    type Case = (&'static str, fn(&mut Fixture), bool);
    let cases: [Case; 6] = [
        ("delete policy", |_| {}, false),
        (
            "policy reverted",
            |it| drop(it.apply("a", &json!({"deletionPolicy": "Retain"}))),
            true,
        ),
        (
            "recreated manually",
            |it| it.topic = Some((99, Map::new())),
            true,
        ),
        (
            "renamed",
            |it| assert!(it.apply("b", &json!({})).contains("a declares the same")),
            true,
        ),
        (
            "restored in place",
            |it| {
                it.objects[0]
                    .status
                    .as_mut()
                    .unwrap()
                    .applied
                    .as_mut()
                    .unwrap()
                    .cluster_uid
                    .push('x');
            },
            true,
        ),
        (
            "Database deleted",
            |it| it.world.database.metadata.deletion_timestamp = Some(it.world.now.into()),
            true,
        ),
    ];
    for (name, before, stays) in cases {
        let mut fixture = Fixture::new();
        fixture.apply("a", &json!({"deletionPolicy": "Delete"}));
        before(&mut fixture);
        fixture.delete("a");
        assert_eq!(fixture.topic.is_some(), stays, "{name}");
        assert!(
            fixture.objects.iter().all(|it| it.name_any() != "a"),
            "{name}"
        );
    }
}

#[test]
fn a_paused_database_keeps_its_objects_as_they_are() {
    let mut fixture = Fixture::new();
    fixture.apply("a", &json!({"deletionPolicy": "Delete"}));
    fixture.world.edit(json!({"paused": true}));
    assert!(
        fixture
            .apply("a", &json!({"config": {"size": 1}}))
            .ends_with("is paused")
    );
    fixture.delete("a");
    assert!(fixture.topic.is_some_and(|it| it.1.is_empty()) && fixture.objects.len() == 1);
}

#[test]
fn existing_object_is_adopted_unchanged() {
    let mut fixture = Fixture::new();
    fixture.topic = Some((7, from(json!({"keep": "-1"}))));
    assert!(
        fixture
            .apply("a", &json!({"config": {"keep": "1s"}}))
            .starts_with("Drifted: topic t has keep -1, not 1000")
    );
    assert!(
        fixture
            .apply("a", &json!({"requestId": "1"}))
            .starts_with("Ready")
    );
}
