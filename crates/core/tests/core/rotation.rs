//! Rotation of the cluster's internal keys and passwords, without locking out members or clients.

use std::collections::BTreeMap;

use backlot_api::database::{RotationPhase, RotationStatus};
use backlot_standard::rotation::{Method, digest};
use jiff::SignedDuration;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::world::{Fault, Shape, World};

type Files = BTreeMap<String, ByteString>;

/// A simulation in which kubelets deliver Secret updates to members at different times.
struct Fixture {
    world: World,
    files: BTreeMap<String, Files>,
    /// The member whose kubelet delivers no Secret updates.
    late: Option<&'static str>,
}

fn text(files: &Files, key: &str) -> Option<String> {
    Some(String::from_utf8(files.get(key)?.0.clone()).unwrap())
}

impl Fixture {
    fn new(method: Method, rotation: &Value) -> Self {
        let mut image = Shape::Quorum.with_tls_and_accounts();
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

    fn status(&self) -> RotationStatus {
        let status = self.world.database.status.clone();
        status.unwrap().rotation.unwrap()
    }

    fn message(&self) -> String {
        let status = self.world.database.status.clone().unwrap();
        status.rotation.map(|it| it.message).unwrap_or_default()
    }

    /// Runs an operator that crashes after each action and also reconciles stale snapshots.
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
            self.assert_no_lockout();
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

    fn assert_no_lockout(&self) {
        let (secret, name) = (self.secret(), &self.world.image.manifest.secrets[0].name);
        for (member, own) in &self.files {
            if let Some(sealed) = self
                .world
                .held_view(member)
                .and_then(|it| it.sealed.as_ref())
            {
                // After a restart, the member may have either version of the files.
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
                "agents do not trust each other's CA"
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
fn rotation_proceeds_in_steps_and_the_old_password_expires_after_the_overlap() {
    let mut fixture = Fixture::new(Method::Overlap, &json!({"requestId": "first"}));
    assert_eq!(fixture.message(), "", "new credentials are not rotated");
    let (before, password) = (fixture.secret(), fixture.world.bound("password"));
    fixture
        .world
        .edit(json!({"rotation": {"requestId": "leak", "overlap": "1h"}}));
    fixture.late = Some("orders-1");
    fixture.run();
    assert!(
        fixture
            .message()
            .ends_with("(step Trust): orders-1 has not confirmed the new credentials"),
        "{}",
        fixture.message()
    );
    assert!(
        fixture
            .world
            .condition("Ready")
            .starts_with("False RotationRequested")
    );
    assert_eq!(fixture.status().phase, RotationPhase::Keys);
    assert_eq!(fixture.secret()["ca.key"], before["ca.key"]);

    fixture.late = None;
    fixture.run();
    assert!(
        fixture.message().contains("the old one works until"),
        "{}",
        fixture.message()
    );
    assert_eq!(fixture.status().phase, RotationPhase::Overlap);
    assert!(fixture.world.condition("Ready").starts_with("True"));
    assert_ne!(fixture.world.bound("password"), password);
    fixture.world.now += SignedDuration::from_hours(1);
    fixture.run();
    assert_eq!(fixture.status().phase, RotationPhase::Complete);
    assert!(
        fixture
            .message()
            .starts_with("credentials replaced: the agents' keys, "),
        "{}",
        fixture.message()
    );
    let after = fixture.secret();
    assert!(
        after.keys().eq(before.keys()),
        "something was left: {:?}",
        after.keys()
    );
    for key in ["ca.crt", "ca.key", "orders-0.key", "orders-2.crt"] {
        assert_ne!(after[key], before[key], "{key}");
    }
    fixture.world.edit(json!({"rotation": null}));
    fixture.run();
    assert_eq!(fixture.secret(), after);

    for (data, ready) in [(before, "False SecretOutdated"), (after, "True")] {
        fixture.world.objects.secret.as_mut().unwrap().data = Some(data);
        fixture.world.settle();
        assert!(fixture.world.condition("Ready").starts_with(ready));
        assert_eq!(fixture.world.plan().view.is_some(), ready == "True");
    }
}

#[test]
fn cutover_rotation_requires_zero_overlap() {
    let mut fixture = Fixture::new(Method::Cutover, &json!({"interval": "30d"}));
    let (before, password) = (fixture.secret(), fixture.world.bound("password"));
    fixture.world.edit(json!({"rotation": {"requestId": "1"}}));
    fixture.run();
    assert!(
        fixture
            .message()
            .contains("(can be rotated only with spec.rotation.overlap: 0s)"),
        "{}",
        fixture.message()
    );
    assert_eq!(fixture.world.bound("password"), password);
    assert_ne!(fixture.secret()["ca.key"], before["ca.key"]);
    fixture.world.edit(json!({"rotation": {"overlap": "0s"}}));
    fixture.world.now += SignedDuration::from_hours(24 * 29);
    fixture.run();
    assert_eq!(fixture.world.bound("password"), password);
    fixture.world.now += SignedDuration::from_hours(24);
    fixture.run();
    assert_ne!(fixture.world.bound("password"), password);
}

#[test]
fn member_added_during_rotation_gets_both_keys() {
    let mut fixture = Fixture::new(Method::Overlap, &json!({}));
    fixture.late = Some("orders-0");
    fixture
        .world
        .edit(json!({"rotation": {"requestId": "1", "overlap": "0s"}}));
    fixture.run();
    fixture.world.edit(json!({"members": 5}));
    fixture.world.settle();
    fixture.late = None;
    fixture.run();
    assert!(
        fixture.message().starts_with("credentials replaced"),
        "{}",
        fixture.message()
    );
    fixture.world.edit(json!({"rotation": {"interval": "1s"}}));
    assert!(fixture.world.refusals()[0].contains("spec.rotation.interval"));
}

#[test]
fn scheduled_rotation_stays_ready_and_images_that_cannot_finish_it_are_rejected() {
    let mut fixture = Fixture::new(Method::Overlap, &json!({}));
    fixture
        .world
        .edit(json!({"rotation": {"requestId": "1", "overlap": "1h"}}));
    fixture.run();
    let image = fixture.world.image.clone();
    let mut older = Shape::Quorum.with_tls_and_accounts();
    older.pinned += "-older";
    fixture.world.publish(older);
    assert!(fixture.world.refusals()[0].contains("the new image cannot finish"));
    fixture.world.publish(image);
    fixture
        .world
        .edit(json!({"rotation": {"overlap": "0s", "interval": "1d"}}));
    fixture.run();
    assert!(
        fixture.message().ends_with("last requestId 1"),
        "{}",
        fixture.message()
    );
    fixture.world.now += SignedDuration::from_hours(24);
    for _ in 0..5 {
        fixture.world.step();
        assert!(fixture.world.condition("Ready").starts_with("True"));
    }
    assert!(
        fixture
            .world
            .condition("Progressing")
            .starts_with("True Rotating")
    );
}

#[test]
fn no_password_changes_while_an_in_place_restore_is_staged() {
    let mut world = World::of(Shape::Quorum.with_tls_and_accounts(), json!({"members": 3}));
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
