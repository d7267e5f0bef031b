//! The cluster's own keys and passwords are replaced, and at no moment is anybody locked out.

use std::collections::BTreeMap;

use backlot_standard::rotation::{Method, digest};
use jiff::SignedDuration;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::world::{Fault, Shape, World};

type Files = BTreeMap<String, ByteString>;

/// A world whose members get the Secret's files when their kubelets please.
struct Scene {
    world: World,
    files: BTreeMap<String, Files>,
    /// Whose kubelet brings nothing.
    late: Option<&'static str>,
}

fn text(files: &Files, key: &str) -> Option<String> {
    Some(String::from_utf8(files.get(key)?.0.clone()).unwrap())
}

impl Scene {
    fn new(method: Method, rotation: &Value) -> Self {
        let mut image = Shape::Quorum.with_doors();
        image.manifest.secrets[0].rotation = Some(method);
        image.manifest.binding.password_secret = Some(image.manifest.secrets[0].name.clone());
        let mut world = World::of(image, json!({"members": 3, "rotation": rotation}));
        world.settle();
        assert!(world.condition("Ready").starts_with("True"));
        Self {
            world,
            files: BTreeMap::new(),
            late: None,
        }
    }

    fn secret(&self) -> Files {
        self.world
            .objects
            .secret
            .as_ref()
            .unwrap()
            .data
            .clone()
            .unwrap()
    }

    fn message(&self) -> String {
        let status = self.world.database.status.clone().unwrap();
        status.rotation.map(|it| it.message).unwrap_or_default()
    }

    /// With an operator that dies after each act, and sees old states.
    fn run(&mut self) {
        for round in 0..90 {
            let members: Vec<_> = self.world.agents.keys().cloned().collect();
            for (index, member) in members.iter().enumerate() {
                let is_due = round % 3 == index % 3 && self.late != Some(member);
                if is_due || !self.files.contains_key(member) {
                    self.files.insert(member.clone(), self.secret());
                }
                self.confirm(member);
            }
            self.nobody_is_locked_out();
            self.world.pass(Fault {
                crash_after: Some(1),
                ..Fault::default()
            });
            self.world.pass(Fault {
                stale: true,
                ..Fault::default()
            });
            self.world.restart_operator();
            self.world.step();
        }
    }

    fn confirm(&mut self, member: &str) {
        let view = self
            .world
            .held_view(member)
            .and_then(|it| it.rotation.clone());
        let files = &self.files[member];
        let read = |name: &str, version: &str| {
            let key = format!("secret.{name}.{version}").replace(".current", "");
            Some(files.get(&key)?.0.clone())
        };
        if let Some(view) =
            view.filter(|it| it.digest == digest(&files["ca.crt"].0, &it.names, read))
        {
            self.world.confirm(member, view.digest);
        }
    }

    fn nobody_is_locked_out(&self) {
        let (secret, name) = (self.secret(), &self.world.image.manifest.secrets[0].name);
        for (member, own) in &self.files {
            if let Some(sealed) = self
                .world
                .held_view(member)
                .and_then(|it| it.sealed.as_ref())
            {
                // A restart may bring either.
                for files in [own, &secret] {
                    let key = &files[&format!("{member}.key")].0;
                    assert!(
                        sealed.open(member, key).is_some(),
                        "{member} cannot open its view"
                    );
                }
            }
        }
        let all = || self.files.values().chain([&secret]);
        for (one, other) in all().flat_map(|one| all().map(move |other| (one, other))) {
            let signer = text(one, "ca.key").unwrap() + "-";
            assert!(
                text(other, "ca.crt").unwrap().contains(&signer),
                "they do not know each other"
            );
            let takes =
                ["", ".next", ".previous"].map(|it| text(other, &format!("secret.{name}{it}")));
            assert!(
                takes.contains(&text(one, &format!("secret.{name}"))),
                "a password is refused"
            );
        }
    }
}

#[test]
fn all_is_replaced_step_by_step_and_the_old_password_ends_with_its_overlap() {
    let mut scene = Scene::new(Method::Overlap, &json!({"requestId": "first"}));
    assert_eq!(scene.message(), "", "what is new is not replaced");
    let (before, password) = (scene.secret(), scene.world.bound("password"));
    scene
        .world
        .edit(json!({"rotation": {"requestId": "leak", "overlap": "1h"}}));
    scene.late = Some("orders-1");
    scene.run();
    assert!(
        scene
            .message()
            .ends_with("step Trust: orders-1 has not confirmed it"),
        "{}",
        scene.message()
    );
    assert!(
        scene
            .world
            .condition("Ready")
            .starts_with("False RotationRequested")
    );
    assert_eq!(scene.secret()["ca.key"], before["ca.key"]);

    scene.late = None;
    scene.run();
    assert!(
        scene.message().contains("the old one works until"),
        "{}",
        scene.message()
    );
    assert!(scene.world.condition("Ready").starts_with("True"));
    assert_ne!(scene.world.bound("password"), password);
    scene.world.now += SignedDuration::from_hours(1);
    scene.run();
    assert!(
        scene.message().starts_with("replaced: the agents' keys, "),
        "{}",
        scene.message()
    );
    let after = scene.secret();
    assert!(
        after.keys().eq(before.keys()),
        "something was left: {:?}",
        after.keys()
    );
    for key in ["ca.crt", "ca.key", "orders-0.key", "orders-2.crt"] {
        assert_ne!(after[key], before[key], "{key}");
    }
    scene.world.edit(json!({"rotation": null}));
    scene.run();
    assert_eq!(scene.secret(), after);

    for (data, ready) in [(before, "False SecretOutdated"), (after, "True")] {
        scene.world.objects.secret.as_mut().unwrap().data = Some(data);
        scene.world.settle();
        assert!(scene.world.condition("Ready").starts_with(ready));
        assert_eq!(scene.world.plan().view.is_some(), ready == "True");
    }
}

#[test]
fn clients_are_cut_off_only_by_who_asks_for_no_overlap() {
    let mut scene = Scene::new(Method::Cutover, &json!({"interval": "30d"}));
    let (before, password) = (scene.secret(), scene.world.bound("password"));
    scene.world.edit(json!({"rotation": {"requestId": "1"}}));
    scene.run();
    assert!(
        scene.message().contains("(only with overlap: 0s)"),
        "{}",
        scene.message()
    );
    assert_eq!(scene.world.bound("password"), password);
    assert_ne!(scene.secret()["ca.key"], before["ca.key"]);
    scene.world.edit(json!({"rotation": {"overlap": "0s"}}));
    scene.world.now += SignedDuration::from_hours(24 * 29);
    scene.run();
    assert_eq!(scene.world.bound("password"), password);
    scene.world.now += SignedDuration::from_hours(24);
    scene.run();
    assert_ne!(scene.world.bound("password"), password);
}

#[test]
fn a_member_that_is_added_amid_it_gets_both_keys() {
    let mut scene = Scene::new(Method::Overlap, &json!({}));
    scene.late = Some("orders-0");
    scene
        .world
        .edit(json!({"rotation": {"requestId": "1", "overlap": "0s"}}));
    scene.run();
    scene.world.edit(json!({"members": 5}));
    scene.world.settle();
    scene.late = None;
    scene.run();
    assert!(
        scene.message().starts_with("replaced"),
        "{}",
        scene.message()
    );
    scene.world.edit(json!({"rotation": {"interval": "1s"}}));
    assert!(scene.world.refusals()[0].contains("spec.rotation.interval"));
}

#[test]
fn ready_never_waits_for_a_schedule_and_no_image_comes_that_could_not_finish() {
    let mut scene = Scene::new(Method::Overlap, &json!({}));
    scene
        .world
        .edit(json!({"rotation": {"requestId": "1", "overlap": "1h"}}));
    scene.run();
    let image = scene.world.image.clone();
    let mut older = Shape::Quorum.with_doors();
    older.pinned += "-older";
    scene.world.publish(older);
    assert!(scene.world.refusals()[0].contains("this image cannot finish"));
    scene.world.publish(image);
    scene
        .world
        .edit(json!({"rotation": {"overlap": "0s", "interval": "1d"}}));
    scene.run();
    assert!(
        scene.message().ends_with("last requestId 1"),
        "{}",
        scene.message()
    );
    scene.world.now += SignedDuration::from_hours(24);
    for _ in 0..5 {
        scene.world.step();
        assert!(scene.world.condition("Ready").starts_with("True"));
    }
    assert!(
        scene
            .world
            .condition("Progressing")
            .starts_with("True Rotating")
    );
}

#[test]
fn no_password_changes_while_an_in_place_restore_is_staged() {
    let mut world = World::of(Shape::Quorum.with_doors(), json!({"members": 3}));
    world.settle();
    let before = world.objects.secret.clone();
    world.database.status.as_mut().unwrap().backup =
        crate::world::from(json!({"stagingDatabase": "restore"}));
    world.edit(json!({"rotation": {"requestId": "1"}}));
    world.settle();
    assert_eq!(world.objects.secret, before);
    world.database.status.as_mut().unwrap().backup = None;
    world.settle();
    assert!(
        world
            .condition("Ready")
            .starts_with("False RotationRequested")
    );
}
