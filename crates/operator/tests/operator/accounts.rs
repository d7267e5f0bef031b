//! Injects a fault at each write in the lifecycle of a DatabaseAccount. Bindings must always
//! contain a password that was sent to the engine, and no unused password may be generated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backlot_api::{DatabaseAccount, labels};
use backlot_core::records::ledger::Ledger;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller as _;
use backlot_operator::controllers::accounts::AccountController;
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use backlot_testkit::fake_agent::FakeImage;
use backlot_testkit::fault::{Fault, When};
use backlot_testkit::sweep::sample;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use serde_json::{Value, json};

use crate::world::{NAME, NAMESPACE, World, database, from};

struct Fixture {
    world: World,
    /// Every password that the operator has recorded for the account during the test.
    generated: BTreeSet<String>,
    /// Number of writes by the account controller so far. `fault` selects the write that fails.
    writes: u64,
    fault: (u64, Fault),
}

impl Fixture {
    async fn new(fault: (u64, Fault)) -> Self {
        let mut image = FakeImage::new(Elections::Engine).unwrap();
        image.manifest.standard = from(json!("0.6"));
        let grant = json!({"kind": "database", "access": ["Read"], "description": ""});
        image.manifest.accounts = from(json!({"overlap": "native", "grants": [grant]}));
        image.verbs.insert(Verb::Account);
        let mut world = World::of(image);
        world
            .server
            .create(&database(NAME, json!({"members": 1})))
            .unwrap();
        world.settle().await;
        world.watch();
        world.restart_operator();
        let shop: Namespace = from(json!({"metadata": {"name": "shop"}}));
        world.server.create(&shop).unwrap();
        let labels = json!({(labels::ACCOUNT): "web", (labels::ACCOUNT_NAMESPACE): NAMESPACE});
        let copy: Secret = from(
            json!({"metadata": {"name": "web-account", "namespace": "shop", "labels": labels}}),
        );
        world.server.create(&copy).unwrap();
        let grant = json!({"kind": "database", "name": "shop", "access": "Read"});
        let spec = json!({"databaseName": NAME, "grants": [grant], "bindingNamespaces": ["shop"], "rotation": {"overlap": "1h"}});
        let account: DatabaseAccount =
            from(json!({"metadata": {"name": "web", "namespace": NAMESPACE}, "spec": spec}));
        world.server.create(&account).unwrap();
        Self {
            world,
            generated: BTreeSet::new(),
            writes: 0,
            fault,
        }
    }

    fn bound(&self, namespace: &str) -> Option<String> {
        let secret: Secret = self.world.server.get(namespace, "web-account")?;
        String::from_utf8(secret.data?.remove("password")?.0).ok()
    }

    fn ledger(&self) -> Value {
        let secret = self.world.server.get(NAMESPACE, "orders-cluster");
        json!(Ledger::of(secret.as_ref()))
    }

    fn is_ready_with(&self, fragment: &str) -> bool {
        let account = self.world.server.get::<DatabaseAccount>(NAMESPACE, "web");
        let conditions = account
            .and_then(|it| it.status)
            .unwrap_or_default()
            .conditions;
        conditions
            .iter()
            .any(|it| it.type_ == "Ready" && it.status == "True" && it.message.contains(fragment))
    }

    async fn step(&mut self) {
        self.world.step().await;
        let (world, (at, fault)) = (&self.world, self.fault);
        let before = world.connection.writes().len() as u64;
        if at > self.writes {
            world
                .connection
                .inject(When::Write(before + at - self.writes), fault);
        }
        let key = Key {
            namespace: NAMESPACE.to_owned(),
            name: NAME.to_owned(),
        };
        tokio::time::sleep(Duration::from_millis(1)).await;
        let controller = AccountController(Arc::clone(&world.operator));
        let outcome = controller.reconcile(&key, world.epoch).await;
        self.writes += world.connection.writes().len() as u64 - before;
        world.connection.heal();
        if outcome.is_err() && fault == Fault::CrashAfter {
            self.world.restart_operator();
        }
    }

    async fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        for _ in 0..20 {
            self.step().await;
            let entry = &self.ledger()["web"];
            let passwords = |keys: &[&str]| -> Vec<String> {
                keys.iter()
                    .filter_map(|it| Some(entry[it]["value"].as_str()?.to_owned()))
                    .collect()
            };
            let accepted = passwords(&["current", "previous"]);
            for bound in [NAMESPACE, "shop"].iter().filter_map(|it| self.bound(it)) {
                assert!(
                    entry.is_null() || accepted.contains(&bound),
                    "{:?}",
                    self.fault
                );
            }
            self.generated.extend(passwords(&["current", "next"]));
            if is_done(self) {
                return;
            }
        }
        let account = self.world.server.get::<DatabaseAccount>(NAMESPACE, "web");
        panic!("{:?}: {account:?} {:?}", self.fault, self.world.errors);
    }

    /// Creates, rotates and deletes the account. Returns the number of writes.
    async fn run(mut self) -> u64 {
        self.until(|it| it.is_ready_with("can connect")).await;
        let first = self.bound("shop").unwrap();
        let rotate = |it: &mut DatabaseAccount| it.spec.rotation.request_id = Some("1".to_owned());
        self.world
            .server
            .edit(NAMESPACE, "web", rotate)
            .unwrap()
            .unwrap();
        self.until(|it| it.is_ready_with("has a new password"))
            .await;
        assert_ne!(self.bound("shop"), Some(first));
        assert_eq!(self.bound("shop"), self.bound(NAMESPACE));
        self.world
            .server
            .delete::<DatabaseAccount>(NAMESPACE, "web", None)
            .unwrap();
        self.until(|it| {
            it.world
                .server
                .get::<DatabaseAccount>(NAMESPACE, "web")
                .is_none()
        })
        .await;
        assert_eq!(self.ledger(), json!({}), "{:?}", self.fault);
        assert_eq!(self.generated.len(), 2, "{:?}", self.fault);
        self.writes
    }
}

#[tokio::test(start_paused = true)]
async fn an_account_lifecycle_survives_a_fault_at_any_write() {
    let writes = Fixture::new((0, Fault::Conflict)).await.run().await;
    assert!(writes > 10, "{writes}");
    for write in sample(1..=writes) {
        for fault in [Fault::CrashAfter, Fault::Conflict] {
            Fixture::new((write, fault)).await.run().await;
        }
    }
}
