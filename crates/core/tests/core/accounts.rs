//! Accounts come, get new passwords, and go. The operator dies after every write, and a binding's password works at every moment.

use std::cell::Cell;

use backlot_api::{DatabaseAccount, Shared};
use backlot_core::accounts::{self, Facts};
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::Write;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{Shape, World, from, merge};

struct Scene {
    world: World,
    accounts: Vec<Shared<DatabaseAccount>>,
    bindings: Vec<Secret>,
    lent: Vec<Value>,
    passwords: Cell<u32>,
    /// Whether writes of bindings fail.
    is_frozen: bool,
}

impl Scene {
    fn new() -> Self {
        let mut world = World::of(Shape::Quorum.with_doors(), json!({"members": 3}));
        world.settle();
        Self {
            world,
            accounts: vec![],
            bindings: vec![],
            lent: vec![],
            is_frozen: false,
            passwords: Cell::new(0),
        }
    }

    fn apply(&mut self, name: &str, spec: &Value) {
        let grants = json!([{"kind": "database", "name": "shop", "access": "Own"}]);
        let new = json!({"metadata": {"name": name, "uid": name, "namespace": "data"}, "spec": {"databaseName": "orders", "grants": grants}});
        let mut object = self
            .accounts
            .iter()
            .find(|it| it.name_any() == name)
            .map_or(new, |it| json!(it));
        merge(&mut object["spec"], spec);
        self.put(from(object));
        self.settle();
    }

    fn put(&mut self, account: DatabaseAccount) {
        self.accounts
            .retain(|it| it.name_any() != account.name_any());
        if account.metadata.deletion_timestamp.is_none() || !account.finalizers().is_empty() {
            self.accounts.push(account.into());
        }
    }

    fn delete(&mut self, name: &str) {
        let account = self
            .accounts
            .iter_mut()
            .find(|it| it.name_any() == name)
            .unwrap();
        account.metadata.deletion_timestamp = Some(self.world.now.into());
        self.bindings.retain(|it| !it.name_any().starts_with(name));
        self.settle();
    }

    /// Does the first thing that is to be done; answers whether there was any.
    fn act(&mut self) -> bool {
        let snapshot = self.world.snapshot();
        let veiled = self.bindings.iter().cloned().map(|mut it| {
            accounts::veil(&mut it);
            it.into()
        });
        let lent = self.lent.iter().map(|it| {
            let mut secret = from(it.clone());
            accounts::slim_lent(&mut secret);
            secret.into()
        });
        let step = accounts::step(&Facts {
            now: self.world.now,
            snapshot: Some(&snapshot),
            wanted: validate::routed(&snapshot).as_ref(),
            accounts: &self.accounts,
            secrets: &veiled.collect::<Vec<_>>(),
            lent: &lent.collect::<Vec<_>>(),
            password: &|| {
                format!(
                    "password-{}",
                    self.passwords.replace(self.passwords.get() + 1)
                )
            },
        });
        if let Some(copy) = step.copies.first() {
            let is_it =
                |it: &&mut Value| it["metadata"]["namespace"] == copy.body["metadata"]["namespace"];
            merge(self.lent.iter_mut().find(is_it).unwrap(), &copy.body);
            return true;
        }
        match (
            step.writes
                .iter()
                .find(|it| !self.is_frozen || matches!(it, Write::Patch { .. })),
            step.finalizers.iter().chain(&step.statuses).next(),
        ) {
            (Some(Write::Create(object) | Write::Apply(object)), _) => {
                let mut body = json!({});
                merge(&mut body, &object.body);
                self.bindings.retain(|it| it.name_any() != object.name);
                self.bindings.push(from(body));
            }
            (Some(write), _) => self.world.write(&snapshot.database, write),
            (None, Some(account)) => self.put(account.clone()),
            (None, None) => return false,
        }
        true
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            self.act();
            self.world.step();
            for binding in &self.bindings {
                assert!(
                    self.works(&login(binding)),
                    "{:?} is refused",
                    login(binding)
                );
            }
        }
        assert!(!self.act(), "something is written at rest");
    }

    fn login(&self, account: &str) -> (String, String) {
        login(
            self.bindings
                .iter()
                .find(|it| it.name_any() == format!("{account}-account"))
                .unwrap(),
        )
    }

    /// On every member that is heard of.
    fn works(&self, (user, password): &(String, String)) -> bool {
        let (name, slot) = user.rsplit_once('_').unwrap();
        let mut heard = self
            .world
            .names()
            .into_iter()
            .filter(|it| !self.world.silent.contains_key(it));
        heard.all(|member| {
            let files = self.world.unsealed(&member).unwrap();
            files
                .get(&format!("account.{name}"))
                .and_then(|it| it.get(slot))
                == Some(password)
        })
    }

    fn ready(&self, name: &str) -> String {
        let account = self
            .accounts
            .iter()
            .find(|it| it.name_any() == name)
            .unwrap();
        let ready = &account.status.as_ref().unwrap().conditions[0];
        format!("{} {}: {}", ready.status, ready.reason, ready.message)
    }
}

fn login(binding: &Secret) -> (String, String) {
    let text =
        |key: &str| String::from_utf8(binding.data.as_ref().unwrap()[key].0.clone()).unwrap();
    assert_eq!(text("database"), "shop");
    (text("username"), text("password"))
}

#[test]
fn the_old_password_holds_for_the_overlap_and_there_are_never_three() {
    let mut scene = Scene::new();
    scene.apply("web-shop", &json!({}));
    assert_eq!(scene.ready("web-shop"), "True Ready: web_shop can connect");
    let first = scene.login("web-shop");
    scene.apply("web-shop", &json!({"rotation": {"requestId": "1"}}));
    let second = scene.login("web-shop");
    assert!(first.0 != second.0 && first.1 != second.1 && scene.works(&first));
    scene.apply("web-shop", &json!({"rotation": {"requestId": "2"}}));
    assert!(scene.ready("web-shop").starts_with("False RotationPending") && scene.works(&first));
    scene.world.now += SignedDuration::from_hours(24);
    scene.settle();
    assert!(!scene.works(&first) && scene.works(&second) && scene.login("web-shop") != second);
    assert!(scene.ready("web-shop").starts_with("True"));
}

#[test]
fn a_schedule_rotates_also_while_a_follower_is_away() {
    let mut scene = Scene::new();
    scene.apply("shop", &json!({"rotation": {"interval": "30d"}}));
    let first = scene.login("shop");
    let leader = scene.world.database.status.clone().unwrap().leader.unwrap();
    let follower = scene
        .world
        .names()
        .into_iter()
        .find(|it| *it != leader)
        .unwrap();
    scene.world.silent.insert(follower, 100);
    scene.world.now += SignedDuration::from_hours(24 * 30);
    scene.settle();
    assert_ne!(scene.login("shop"), first);
}

#[test]
fn nothing_is_bound_that_the_engine_was_not_told() {
    let mut scene = Scene::new();
    scene.world.edit(json!({"paused": true}));
    scene.apply("shop", &json!({}));
    assert!(scene.ready("shop").ends_with("the Database is paused") && scene.bindings.is_empty());
}

#[test]
fn a_bad_account_is_refused_by_its_field_and_harms_neither_others_nor_itself() {
    let mut scene = Scene::new();
    scene.apply("shop", &json!({}));
    let grant =
        |kind, name, access| json!({"grants": [{"kind": kind, "name": name, "access": access}]});
    for (name, spec, words) in [
        (
            "app",
            json!({}),
            "spec.username: `app` is reserved by this database type",
        ),
        (
            "shop-a",
            json!({}),
            "spec.username: `shop_a` ends in _a or _b",
        ),
        (
            "thief",
            json!({"username": "shop"}),
            "DatabaseAccount shop has `shop`",
        ),
        (
            "evil",
            json!({"username": "x; drop"}),
            "spec.username: `x; drop` must be a lowercase letter",
        ),
        (
            "shop",
            grant("topic", "t", "Read"),
            "spec.grants[0].kind: `topic` is not supported; use database",
        ),
        (
            "shop",
            grant("database", "t", "Write"),
            "spec.grants[0].access",
        ),
        (
            "shop",
            grant("database", "a'b", "Read"),
            "spec.grants[0].name",
        ),
    ] {
        scene.apply(name, &spec);
        assert!(scene.ready(name).contains(words), "{}", scene.ready(name));
        assert_eq!(scene.bindings.len(), 1);
    }
    scene.delete("thief");
    assert!(scene.works(&scene.login("shop")) && scene.accounts.len() == 4);
}

#[test]
fn a_user_is_dropped_only_for_a_deletion_and_locked_in_any_case() {
    let mut scene = Scene::new();
    for name in ["plain", "owner", "lost"] {
        scene.apply(name, &json!({}));
    }
    let logins = ["plain", "owner", "lost"].map(|it| scene.login(it));
    scene.delete("plain");
    scene.delete("owner");
    assert!(
        scene.ready("owner").starts_with("False DropRefused")
            && scene.ready("owner").ends_with("it owns a table")
    );
    scene.accounts.retain(|it| it.name_any() != "lost");
    scene.bindings.clear();
    scene.settle();
    assert!(logins.iter().all(|it| !scene.works(it)));
    let told = scene.world.plan().view.unwrap().accounts;
    assert_eq!(
        told.iter()
            .map(|it| (&*it.username, it.drop))
            .collect::<Vec<_>>(),
        [("owner", true)]
    );
    // The Database's own deletion does not wait for it.
    scene.world.database.metadata.deletion_timestamp = Some(scene.world.now.into());
    assert!(scene.act() && scene.accounts.is_empty());
}

#[test]
fn the_overlap_begins_when_the_binding_has_the_new_password() {
    let mut scene = Scene::new();
    scene.apply("shop", &json!({}));
    let first = scene.login("shop");
    scene.is_frozen = true;
    scene.apply("shop", &json!({"rotation": {"requestId": "1"}}));
    scene.world.now += SignedDuration::from_hours(48);
    scene.settle();
    assert!(scene.ready("shop").starts_with("False BindingPending"));
    scene.is_frozen = false;
    scene.settle();
    assert!(scene.works(&first) && scene.login("shop") != first);
}

fn password(label: &str, value: &str) -> Vec<Value> {
    let metadata =
        json!({"name": "mine", "namespace": "data", "labels": {"backlot.dev/account": label}});
    vec![json!({"metadata": metadata, "data": {"password": k8s_openapi::ByteString(value.into())}})]
}

#[test]
fn a_password_by_hand_is_taken_only_from_a_secret_that_is_lent_and_overlaps_like_any() {
    let mut scene = Scene::new();
    let (first, second) = ("first-of-sixteen-letters", "second.of_sixteen_letters");
    for (label, value, words) in [
        (
            "other",
            first,
            "there is no Secret mine with the label backlot.dev/account=shop",
        ),
        ("shop", "short", "16 to 128"),
        ("shop", "sixteen letters'; drop", "16 to 128"),
        ("shop", &"x".repeat(200), "16 to 128"),
    ] {
        scene.lent = password(label, value);
        scene.apply("shop", &json!({"passwordSecretRef": {"name": "mine"}}));
        assert!(
            scene.ready("shop").contains(words),
            "{}",
            scene.ready("shop")
        );
        assert!(scene.world.plan().view.unwrap().accounts.is_empty());
    }
    scene.lent = password("shop", &format!("{first}\n"));
    scene.settle();
    let old = scene.login("shop");
    assert_eq!(old.1, first);
    scene.lent = password("shop", second);
    scene.settle();
    assert!(scene.login("shop").1 == second && scene.works(&old));
    // Without the Secret the password stays, and the overlap ends all the same.
    scene.lent.clear();
    scene.world.now += SignedDuration::from_hours(24);
    scene.settle();
    assert!(scene.ready("shop").starts_with("False InvalidPassword"));
    assert!(scene.login("shop").1 == second && !scene.works(&old));
    scene.apply("shop", &json!({"rotation": {"interval": "30d"}}));
    assert!(scene.ready("shop").contains("it takes only overlap"));
}

#[test]
fn a_binding_goes_to_another_namespace_only_by_the_word_of_both() {
    let mut scene = Scene::new();
    let asks = |namespace, home| {
        let labels = json!({"backlot.dev/account": "shop", "backlot.dev/account-namespace": home});
        json!({"metadata": {"name": "shop-account", "namespace": namespace, "labels": labels}})
    };
    scene.lent = vec![
        asks("web", "data"),
        asks("thief", "data"),
        asks("victim", "elsewhere"),
    ];
    scene.apply("shop", &json!({"bindingNamespaces": ["victim", "web"]}));
    assert!(
        scene
            .ready("shop")
            .contains("namespace victim has not asked for it")
    );
    let first = scene.login("shop");
    scene.apply(
        "shop",
        &json!({"rotation": {"requestId": "1", "overlap": "0s"}}),
    );
    assert!(
        !scene.works(&first),
        "one that has not asked holds up an overlap"
    );
    assert_eq!(login(&from(scene.lent[0].clone())), scene.login("shop"));
    assert!(scene.lent[1..].iter().all(|it| it["data"].is_null()));
    scene.apply("shop", &json!({"bindingNamespaces": ["web"]}));
    assert!(scene.ready("shop").starts_with("True"));
}

#[test]
fn no_account_is_ready_while_the_ledger_cannot_be_read() {
    let mut scene = Scene::new();
    scene.apply("shop", &json!({}));
    let data = scene
        .world
        .objects
        .secret
        .as_mut()
        .unwrap()
        .data
        .as_mut()
        .unwrap();
    data.get_mut("secret.accounts.json").unwrap().0.pop();
    assert!(scene.act() && !scene.act());
    assert!(scene.ready("shop").starts_with("False SecretUnreadable"));
}

#[test]
fn the_password_is_read_from_the_referenced_key() {
    let mut scene = Scene::new();
    scene.lent = password("shop", "value-of-the-default-key");
    let reference = json!({"name": "mine", "key": "custom"});
    scene.apply("shop", &json!({"passwordSecretRef": reference}));
    assert!(scene.ready("shop").contains("key custom of Secret mine"));

    let value = "value-of-the-custom-key";
    scene.lent[0]["data"]["custom"] = json!(k8s_openapi::ByteString(value.into()));
    scene.settle();
    assert_eq!(scene.login("shop").1, value);
}
