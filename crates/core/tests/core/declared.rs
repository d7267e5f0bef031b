//! Declared objects are applied once, compared afterwards, and dropped only with consent and proof. Every first answer is lost.

use backlot_api::DatabaseObject;
use backlot_core::database_object::{Facts, Step};
use backlot_core::lifecycle::validate;
use kube::ResourceExt as _;
use serde_json::{Map, Value, json};

use crate::world::{Shape, World, from, merge};

struct Scene {
    world: World,
    objects: Vec<DatabaseObject>,
    /// The engine's one topic: its id and its settings.
    topic: Option<(u32, Map<String, Value>)>,
    made: u32,
}

impl Scene {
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
        let wanted = validate::routed(&snapshot);
        for round in 0..6 {
            let seen = self.objects.clone();
            let others: Vec<_> = seen.iter().collect();
            for (index, object) in seen.iter().enumerate() {
                let facts = Facts {
                    now: snapshot.now,
                    object,
                    snapshot: Some(&snapshot),
                    wanted: wanted.as_ref(),
                    others: &others,
                };
                let mut step = facts.step();
                if let Step::Ask(question) = &step {
                    let answer = self.engine(&question.request.params);
                    step = facts.answered(
                        question,
                        if round < 2 {
                            Err("lost".into())
                        } else {
                            Ok(Some(answer))
                        },
                    );
                }
                match step {
                    Step::Finalize(all) => self.objects[index].metadata.finalizers = Some(all),
                    Step::Tell(status) => self.objects[index].status = Some(status),
                    Step::Ask(_) | Step::Nothing => {}
                }
            }
            self.objects.retain(|it| {
                it.metadata.deletion_timestamp.is_none() || !it.finalizers().is_empty()
            });
        }
    }
}

#[test]
fn what_is_changed_by_hand_is_shown_and_set_back_only_when_a_person_says_so() {
    let mut scene = Scene::new();
    assert_eq!(
        scene.apply("a", &json!({"config": {"keep": "1min"}})),
        "Ready: topic t is as declared"
    );
    scene.topic.as_mut().unwrap().1["keep"] = json!("-1");
    assert!(
        scene
            .apply("a", &json!({"deletionPolicy": "Delete"}))
            .starts_with("Drifted: topic t has keep -1, not 60000.")
    );
    assert!(
        scene
            .apply("a", &json!({"requestId": "1"}))
            .starts_with("Ready")
    );
    scene.topic = None;
    assert!(
        scene
            .apply("a", &json!({}))
            .starts_with("Drifted: topic t is not there")
    );
}

#[test]
fn a_bad_spec_is_refused_by_its_field_before_the_engine_hears_of_it() {
    for (spec, words) in [
        (
            json!({"type": "queue"}),
            "spec.type: there is no `queue`; this image of acme-quorum has topic",
        ),
        (
            json!({"name": "__offsets"}),
            "spec.name: `__offsets` may have",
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
        let mut scene = Scene::new();
        let said = scene.apply("a", &spec);
        assert!(said.contains(words) && scene.made == 0, "{said}");
    }
}

#[test]
fn it_is_dropped_only_with_consent_if_it_is_the_same_and_nobody_else_declares_it() {
    type Case = (&'static str, fn(&mut Scene), bool);
    let cases: [Case; 6] = [
        ("consent", |_| {}, false),
        (
            "consent taken back",
            |it| drop(it.apply("a", &json!({"deletionPolicy": "Retain"}))),
            true,
        ),
        (
            "made anew by hand",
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
            "the Database goes",
            |it| it.world.database.metadata.deletion_timestamp = Some(it.world.now.into()),
            true,
        ),
    ];
    for (name, before, stays) in cases {
        let mut scene = Scene::new();
        scene.apply("a", &json!({"deletionPolicy": "Delete"}));
        before(&mut scene);
        scene.delete("a");
        assert_eq!(scene.topic.is_some(), stays, "{name}");
        assert!(
            scene.objects.iter().all(|it| it.name_any() != "a"),
            "{name}"
        );
    }
}

#[test]
fn a_paused_database_keeps_its_objects_as_they_are() {
    let mut scene = Scene::new();
    scene.apply("a", &json!({"deletionPolicy": "Delete"}));
    scene.world.edit(json!({"paused": true}));
    assert!(
        scene
            .apply("a", &json!({"config": {"size": 1}}))
            .ends_with("is paused")
    );
    scene.delete("a");
    assert!(scene.topic.is_some_and(|it| it.1.is_empty()) && scene.objects.len() == 1);
}

#[test]
fn one_that_is_there_is_taken_over_as_it_is() {
    let mut scene = Scene::new();
    scene.topic = Some((7, from(json!({"keep": "-1"}))));
    assert!(
        scene
            .apply("a", &json!({"config": {"keep": "1s"}}))
            .starts_with("Drifted: topic t has keep -1, not 1000")
    );
    assert!(
        scene
            .apply("a", &json!({"requestId": "1"}))
            .starts_with("Ready")
    );
}
