//! Account creation, password rotation and deletion. The operator restarts after every write, and
//! the password in a binding must always work.

use std::cell::Cell;

use backlot_api::{DatabaseAccount, Shared};
use backlot_core::accounts::{self, Facts};
use backlot_core::lifecycle::validate;
use backlot_core::planning::plan::Write;
use backlot_standard::binding::SecretFormat;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{Shape, World, from, merge};

struct Fixture {
    world: World,
    accounts: Vec<Shared<DatabaseAccount>>,
    bindings: Vec<Secret>,
    lent: Vec<Value>,
    passwords: Cell<u32>,
    /// Whether the test blocks writes to the accounts' connection (binding) Secrets.
    is_frozen: bool,
}

impl Fixture {
    fn new() -> Self {
        let mut world = World::of(Shape::Quorum.with_tls_and_accounts(), json!({"members": 3}));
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

    /// Applies the first pending write. Returns whether there was one.
    fn apply_next_write(&mut self) -> bool {
        let snapshot = self.world.snapshot();
        let redacted = self.bindings.iter().cloned().map(|mut it| {
            accounts::hash_secret_values(&mut it);
            it.into()
        });
        let lent = self.lent.iter().map(|it| {
            let mut secret = from(it.clone());
            accounts::trim_referenced_secret(&mut secret);
            secret.into()
        });
        let step = accounts::step(&Facts {
            now: self.world.now,
            snapshot: Some(&snapshot),
            desired: validate::routed(&snapshot).as_ref(),
            accounts: &self.accounts,
            secrets: &redacted.collect::<Vec<_>>(),
            referenced_secrets: &lent.collect::<Vec<_>>(),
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
            self.apply_next_write();
            self.world.step();
            for binding in &self.bindings {
                assert!(
                    self.works(&login(binding)),
                    "{:?} is refused",
                    login(binding)
                );
            }
        }
        assert!(
            !self.apply_next_write(),
            "unexpected write in the steady state"
        );
    }

    fn login(&self, account: &str) -> (String, String) {
        login(
            self.bindings
                .iter()
                .find(|it| it.name_any() == format!("{account}-account"))
                .unwrap(),
        )
    }

    /// Whether every reachable member accepts this username and password.
    fn works(&self, (user, password): &(String, String)) -> bool {
        let (name, slot) = user.rsplit_once('_').unwrap();
        let mut reachable = self
            .world
            .names()
            .into_iter()
            .filter(|it| !self.world.unresponsive.contains_key(it));
        reachable.all(|member| {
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
fn old_password_is_valid_during_the_overlap_and_at_most_two_are_valid() {
    let mut fixture = Fixture::new();
    fixture.apply("web-shop", &json!({}));
    assert_eq!(
        fixture.ready("web-shop"),
        "True Ready: user web_shop can connect to the database"
    );
    let first = fixture.login("web-shop");
    fixture.apply("web-shop", &json!({"rotation": {"requestId": "1"}}));
    let second = fixture.login("web-shop");
    assert!(first.0 != second.0 && first.1 != second.1 && fixture.works(&first));
    fixture.apply("web-shop", &json!({"rotation": {"requestId": "2"}}));
    assert!(
        fixture
            .ready("web-shop")
            .starts_with("False RotationPending")
            && fixture.works(&first)
    );
    fixture.world.now += SignedDuration::from_hours(24);
    fixture.settle();
    assert!(
        !fixture.works(&first) && fixture.works(&second) && fixture.login("web-shop") != second
    );
    assert!(fixture.ready("web-shop").starts_with("True"));
}

#[test]
fn scheduled_rotation_proceeds_while_a_follower_is_unreachable() {
    let mut fixture = Fixture::new();
    fixture.apply("shop", &json!({"rotation": {"interval": "30d"}}));
    let first = fixture.login("shop");
    let leader = fixture
        .world
        .database
        .status
        .clone()
        .unwrap()
        .leader
        .unwrap();
    let follower = fixture
        .world
        .names()
        .into_iter()
        .find(|it| *it != leader)
        .unwrap();
    fixture.world.unresponsive.insert(follower, 100);
    fixture.world.now += SignedDuration::from_hours(24 * 30);
    fixture.settle();
    assert_ne!(fixture.login("shop"), first);
}

#[test]
fn no_binding_is_created_before_the_engine_has_the_account() {
    let mut fixture = Fixture::new();
    fixture.world.edit(json!({"paused": true}));
    fixture.apply("shop", &json!({}));
    assert!(
        fixture.ready("shop").ends_with("the Database is paused") && fixture.bindings.is_empty()
    );
}

#[test]
fn invalid_account_is_rejected_by_field_without_affecting_existing_logins() {
    let mut fixture = Fixture::new();
    fixture.apply("shop", &json!({}));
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
            "DatabaseAccount shop already uses `shop`",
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
        fixture.apply(name, &spec);
        assert!(
            fixture.ready(name).contains(words),
            "{}",
            fixture.ready(name)
        );
        assert_eq!(fixture.bindings.len(), 1);
    }
    fixture.delete("thief");
    assert!(fixture.works(&fixture.login("shop")) && fixture.accounts.len() == 4);
}

#[test]
fn user_is_always_locked_but_dropped_only_on_deletion() {
    let mut fixture = Fixture::new();
    for name in ["plain", "owner", "lost"] {
        fixture.apply(name, &json!({}));
    }
    let logins = ["plain", "owner", "lost"].map(|it| fixture.login(it));
    fixture.delete("plain");
    fixture.delete("owner");
    assert!(
        fixture.ready("owner").starts_with("False DropRefused")
            && fixture.ready("owner").ends_with("it owns a table")
    );
    fixture.accounts.retain(|it| it.name_any() != "lost");
    fixture.bindings.clear();
    fixture.settle();
    assert!(logins.iter().all(|it| !fixture.works(it)));
    let actual = fixture.world.plan().view.unwrap().accounts;
    assert_eq!(
        actual
            .iter()
            .map(|it| (&*it.username, it.drop))
            .collect::<Vec<_>>(),
        [("owner", true)]
    );
    // A refused drop does not block the deletion of the Database.
    fixture.world.database.metadata.deletion_timestamp = Some(fixture.world.now.into());
    assert!(fixture.apply_next_write() && fixture.accounts.is_empty());
}

#[test]
fn the_overlap_begins_when_the_binding_has_the_new_password() {
    let mut fixture = Fixture::new();
    fixture.apply("shop", &json!({}));
    let first = fixture.login("shop");
    fixture.is_frozen = true;
    fixture.apply("shop", &json!({"rotation": {"requestId": "1"}}));
    fixture.world.now += SignedDuration::from_hours(48);
    fixture.settle();
    assert!(fixture.ready("shop").starts_with("False BindingPending"));
    fixture.is_frozen = false;
    fixture.settle();
    assert!(fixture.works(&first) && fixture.login("shop") != first);
}

fn password(label: &str, value: &str) -> Vec<Value> {
    let metadata =
        json!({"name": "mine", "namespace": "data", "labels": {"backlot.dev/account": label}});
    vec![json!({"metadata": metadata, "data": {"password": k8s_openapi::ByteString(value.into())}})]
}

#[test]
fn custom_password_requires_a_labeled_secret_and_rotates_with_overlap() {
    let mut fixture = Fixture::new();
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
        fixture.lent = password(label, value);
        fixture.apply("shop", &json!({"passwordSecretRef": {"name": "mine"}}));
        assert!(
            fixture.ready("shop").contains(words),
            "{}",
            fixture.ready("shop")
        );
        assert!(fixture.world.plan().view.unwrap().accounts.is_empty());
    }
    fixture.lent = password("shop", &format!("{first}\n"));
    fixture.settle();
    let old = fixture.login("shop");
    assert_eq!(old.1, first);
    fixture.lent = password("shop", second);
    fixture.settle();
    assert!(fixture.login("shop").1 == second && fixture.works(&old));
    // If the Secret is deleted, the password is kept and the overlap still ends.
    fixture.lent.clear();
    fixture.world.now += SignedDuration::from_hours(24);
    fixture.settle();
    assert!(fixture.ready("shop").starts_with("False InvalidPassword"));
    assert!(fixture.login("shop").1 == second && !fixture.works(&old));
    fixture.apply("shop", &json!({"rotation": {"interval": "30d"}}));
    assert!(fixture.ready("shop").contains("only overlap can be set"));
}

#[test]
fn custom_password_must_be_a_uuid_if_the_bindings_password_is_one() {
    let mut image = Shape::Quorum.with_tls_and_accounts();
    image.manifest.secrets[0].generate.format = SecretFormat::Uuid;
    image.manifest.binding.password_secret = Some(image.manifest.secrets[0].name.clone());
    let mut fixture = Fixture::new();
    fixture.world = World::of(image, json!({"members": 3}));
    fixture.world.settle();
    fixture.lent = password("shop", "first-of-sixteen-letters");
    fixture.apply("shop", &json!({"passwordSecretRef": {"name": "mine"}}));
    assert!(fixture.ready("shop").contains("must be a UUID"));
    let token = "3f2b8c1e-7a4d-4e9b-9c55-0d6f1a2b3c4d";
    fixture.lent = password("shop", token);
    fixture.settle();
    assert_eq!(fixture.login("shop").1, token);
}

#[test]
fn binding_is_copied_to_another_namespace_only_if_both_sides_opt_in() {
    let mut fixture = Fixture::new();
    let asks = |namespace, home| {
        let labels = json!({"backlot.dev/account": "shop", "backlot.dev/account-namespace": home});
        json!({"metadata": {"name": "shop-account", "namespace": namespace, "labels": labels}})
    };
    fixture.lent = vec![
        asks("web", "data"),
        asks("thief", "data"),
        asks("victim", "elsewhere"),
    ];
    fixture.apply("shop", &json!({"bindingNamespaces": ["victim", "web"]}));
    assert!(
        fixture
            .ready("shop")
            .contains("namespace victim has not requested a copy")
    );
    let first = fixture.login("shop");
    fixture.apply(
        "shop",
        &json!({"rotation": {"requestId": "1", "overlap": "0s"}}),
    );
    assert!(
        !fixture.works(&first),
        "a namespace that did not opt in must not extend the overlap"
    );
    assert_eq!(login(&from(fixture.lent[0].clone())), fixture.login("shop"));
    assert!(fixture.lent[1..].iter().all(|it| it["data"].is_null()));
    fixture.apply("shop", &json!({"bindingNamespaces": ["web"]}));
    assert!(fixture.ready("shop").starts_with("True"));
}

#[test]
fn no_account_is_ready_while_the_ledger_cannot_be_read() {
    let mut fixture = Fixture::new();
    fixture.apply("shop", &json!({}));
    let data = fixture
        .world
        .objects
        .secret
        .as_mut()
        .unwrap()
        .data
        .as_mut()
        .unwrap();
    data.get_mut("secret.accounts.json").unwrap().0.pop();
    assert!(fixture.apply_next_write() && !fixture.apply_next_write());
    assert!(fixture.ready("shop").starts_with("False SecretUnreadable"));
}

#[test]
fn the_password_is_read_from_the_referenced_key() {
    let mut fixture = Fixture::new();
    fixture.lent = password("shop", "value-of-the-default-key");
    let reference = json!({"name": "mine", "key": "custom"});
    fixture.apply("shop", &json!({"passwordSecretRef": reference}));
    assert!(fixture.ready("shop").contains("key custom of Secret mine"));

    let value = "value-of-the-custom-key";
    fixture.lent[0]["data"]["custom"] = json!(k8s_openapi::ByteString(value.into()));
    fixture.settle();
    assert_eq!(fixture.login("shop").1, value);
}

#[test]
fn only_a_lasting_failure_to_reapply_accounts_ends_readiness() {
    let mut fixture = Fixture::new();
    fixture.apply("shop", &json!({}));
    let login = fixture.login("shop");
    for (is_persistent, expected) in [(false, "True"), (true, "False AccountPending")] {
        for agent in fixture.world.agents.values_mut() {
            let accounts = agent.config.accounts.as_mut().unwrap();
            accounts.digests.clear();
            accounts.error = Some("too many connections".into());
            accounts.is_error_persistent = is_persistent;
        }
        while fixture.apply_next_write() {}
        let ready = fixture.ready("shop");
        assert!(ready.starts_with(expected), "{ready}");
        assert_eq!(ready.ends_with("too many connections"), is_persistent);
        assert_eq!(fixture.login("shop"), login);
    }
    fixture.settle();
    assert!(fixture.ready("shop").starts_with("True"));
}
