//! A write that Kubernetes rejects is reported on the owning object until the cause is removed.

use std::sync::Arc;

use backlot_api::link::LinkGrant;
use backlot_api::{
    BackupStore, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseObject, DatabaseOperation,
    VolumeSnapshot,
};
use backlot_core::link::hub::new_local_link;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_operator::controllers::accounts::AccountController;
use backlot_operator::controllers::backup::{BackupController, StoreController};
use backlot_operator::controllers::class::{ClassController, Inspector};
use backlot_operator::controllers::database_object::ObjectController;
use backlot_operator::controllers::links::LinkController;
use backlot_operator::controllers::operation::OperationController;
use backlot_operator::controllers::routes::RouteController;
use backlot_standard::manifest::Elections;
use backlot_standard::verb::Verb;
use backlot_testkit::fake_agent::FakeImage;
use backlot_testkit::fault::{Fault, When};
use http::Method;
use k8s_openapi::api::core::v1::{Node, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::events::v1::Event;
use kube::runtime::watcher;
use kube::{CustomResourceExt as _, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::world::{MemoryAgents, NAME, NAMESPACE, World, database, fill, from};

const SYSTEM: &str = "backlot-system";
const DATABASE: &str = "namespaces/default/databases/orders";
const ACCOUNT: &str = "namespaces/default/databaseaccounts/it";
const BACKUP: &str = "namespaces/default/databasebackups/it";
/// The API server's message for [`Fault::Forbidden`].
const CAUSE: &str = "the permission was revoked";

/// A test fixture that runs all of the operator's controllers.
struct Fixture {
    world: World,
    backups: BackupController<MemoryAgents>,
    stores: StoreController<MemoryAgents>,
}

impl Fixture {
    fn new() -> Self {
        let mut image = FakeImage::new(Elections::Engine).unwrap();
        let manifest = &mut image.manifest;
        manifest.standard = from(json!("0.11"));
        let grant = json!({"kind": "database", "access": ["Read"], "description": ""});
        manifest.accounts = from(json!({"overlap": "native", "grants": [grant]}));
        let method = json!({"name": "copy", "consistency": "exact"});
        manifest.backup =
            from(json!({"methods": [method], "volumeSnapshots": true, "spool": "/data/spool"}));
        manifest.links =
            from(json!({"mirror": {"mechanism": "log", "port": 4000, "lagUnit": "bytes"}}));
        manifest.objects = from(json!({"topic": {"description": ""}}));
        image.verbs.extend([
            Verb::Account,
            Verb::Backup,
            Verb::Restore,
            Verb::Object,
            Verb::LinkApply,
            Verb::LinkSeed,
            Verb::LinkStatus,
        ]);
        let world = World::of(image);
        world.server.create_namespace(SYSTEM);
        // The only member is replaced only if some node is large enough for its new pod.
        let status = json!({"allocatable": {"cpu": "8", "memory": "64Gi"}});
        (world.server)
            .insert_unchecked::<Node>(json!({"metadata": {"name": "large"}, "status": status}));
        let mut snapshots = VolumeSnapshot::crd();
        snapshots.spec.versions[0].schema = from(
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}),
        );
        world.server.define(&snapshots).unwrap();
        world
            .server
            .create(&database(NAME, json!({"members": 1})))
            .unwrap();
        Self {
            backups: BackupController::new(Arc::clone(&world.operator)),
            stores: StoreController::new(Arc::clone(&world.operator)),
            world,
        }
    }

    fn fill_caches(&self) {
        let (server, caches) = (&self.world.server, &self.world.operator.caches);
        fill(&caches.databases, &server.list(""));
        fill(&caches.accounts, &server.list(""));
        fill(&caches.account_secrets, &[]);
        fill(&caches.backups, &server.list(""));
        fill(&caches.database_objects, &server.list(""));
        fill(&caches.link_grants, &server.list(""));
        fill(&caches.local_links, &server.list(""));
        fill(&caches.namespaces, &server.list(""));
        fill(&caches.operations, &server.list(""));
        fill(&caches.stores, &server.list(""));
        fill(&caches.volume_snapshots, &server.list(""));
        caches.movers.apply_event(SYSTEM, watcher::Event::Init);
        for pod in server.list::<Pod>(SYSTEM) {
            caches
                .movers
                .apply_event(SYSTEM, watcher::Event::InitApply(pod));
        }
        caches.movers.apply_event(SYSTEM, watcher::Event::InitDone);
    }

    async fn run(&self, controller: &impl Controller, namespace: &str, name: &str) {
        self.fill_caches();
        let key = Key {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        drop(Box::pin(controller.reconcile(&key, self.world.epoch)).await);
    }

    async fn steps(&mut self, steps: usize) {
        for _ in 0..steps {
            self.world.step().await;
            let operator = || Arc::clone(&self.world.operator);
            self.run(&RouteController::new(operator()), NAMESPACE, NAME)
                .await;
            self.run(&AccountController(operator()), NAMESPACE, NAME)
                .await;
            self.run(&LinkController(operator()), NAMESPACE, NAME).await;
            self.run(&OperationController::new(operator()), NAMESPACE, "it")
                .await;
            self.run(&ObjectController(operator()), NAMESPACE, "it")
                .await;
            self.run(&self.backups, NAMESPACE, NAME).await;
            self.run(&self.stores, "", "").await;
            let classes = ClassController {
                caches: operator().caches.clone(),
                lost_images: operator().lost_images.subscribe(),
                inspector: Inspector {
                    platform: from(json!({})),
                    client: self.world.connection.client(),
                    namespace: NAMESPACE.to_owned(),
                    agent_image: "registry.example/agent:1".to_owned(),
                },
            };
            self.run(&classes, "", "it").await;
        }
    }

    /// Makes the API server reject all requests that match `request`, such as `POST /pods`.
    fn reject(&self, request: &str) {
        let (method, path) = request.split_once(' ').unwrap();
        let when = When::Matching {
            method: method.parse().ok(),
            path: path.to_owned(),
            times: u64::MAX,
        };
        self.world.connection.inject(when, Fault::Forbidden);
    }

    fn get(&self, owner: &str) -> Value {
        let path = format!("/apis/backlot.dev/v1beta1/{owner}");
        self.world
            .server
            .request(Method::GET, &path, "application/json", &Value::Null)
            .1
    }

    fn has_event(&self, owner: &Value) -> bool {
        self.world
            .server
            .list::<Event>("")
            .iter()
            .map(|it| json!(it))
            .any(|it| {
                it["regarding"]["uid"] == owner["metadata"]["uid"]
                    && it["reason"] == "WriteRejected"
                    && it["note"].to_string().contains(CAUSE)
            })
    }

    async fn check_reported_and_recovered(&mut self, request: &str, owner: &str) {
        self.reject(request);
        self.steps(10).await;
        let object = self.get(owner);
        let context = format!("{request}: {object}");
        let message = condition(&object, "Stalled")["message"].to_string();
        assert!(message.contains(CAUSE), "{context}");
        assert!(
            !context.contains("Status {") && !context.contains("ApiError"),
            "{context}"
        );
        assert_ne!(condition(&object, "Ready")["status"], "True", "{context}");
        assert_eq!(
            object["status"]["observedGeneration"], object["metadata"]["generation"],
            "{context}"
        );
        assert!(self.has_event(&object), "no event for {context}");
        self.steps(2).await;
        assert_eq!(
            self.get(owner),
            object,
            "{request}: the status is written again"
        );

        self.world.connection.heal();
        self.steps(10).await;
        let status = self.get(owner)["status"].take();
        assert!(!status.to_string().contains(CAUSE), "{request}: {status}");
        self.world.assert_ready();
    }
}

fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .find(|it| it["type"] == type_)
        .unwrap_or(&Value::Null)
}

fn create<K: Resource<DynamicType = ()> + Serialize + DeserializeOwned>(
    world: &World,
    namespace: Option<&str>,
    spec: &Value,
) {
    let object = json!({"metadata": {"name": "it", "namespace": namespace}, "spec": spec});
    world.server.create::<K>(&from(object)).unwrap();
}

fn change_memory(world: &World) {
    world.edit(|it| it.spec.resources = from(json!({"limits": {"memory": "3Gi"}})));
}

fn change_service(world: &World) {
    let change = |it: &mut Service| it.spec.as_mut().unwrap().publish_not_ready_addresses = None;
    world
        .server
        .edit(
            NAMESPACE,
            &backlot_core::model::names::members_service(NAME),
            change,
        )
        .unwrap();
}

fn empty_slice(world: &World) {
    let change = |it: &mut EndpointSlice| it.endpoints.clear();
    world.server.edit(NAMESPACE, NAME, change).unwrap();
}

fn add_account(world: &World) {
    let grant = json!({"kind": "database", "name": "shop", "access": "Read"});
    create::<DatabaseAccount>(
        world,
        Some(NAMESPACE),
        &json!({"databaseName": NAME, "grants": [grant]}),
    );
}

fn add_class(world: &World) {
    let version = json!({"version": "1", "image": "registry.example/other:1"});
    create::<DatabaseClass>(world, None, &json!({"versions": [version]}));
}

fn add_object(world: &World) {
    create::<DatabaseObject>(
        world,
        Some(NAMESPACE),
        &json!({"databaseName": NAME, "type": "topic", "deletionPolicy": "Delete"}),
    );
}

fn add_restart(world: &World) {
    create::<DatabaseOperation>(
        world,
        Some(NAMESPACE),
        &json!({"databaseName": NAME, "restart": {}}),
    );
}

fn add_link(world: &World) {
    let peer = json!({"site": "west", "namespace": "shop", "name": NAME});
    let grant = json!({"metadata": {"namespace": NAMESPACE, "name": NAME}, "spec": {"databaseName": NAME, "peer": peer, "receive": true}});
    world.server.create::<LinkGrant>(&from(grant)).unwrap();
    let decision = json!({"epoch": 1, "writer": "Source", "phase": "Proposed", "startTime": "2026-01-01T00:00:00Z"});
    let spec = json!({"linkName": "it", "linkUid": "1", "topology": "Mirror", "side": "Target", "peer": peer, "decision": decision});
    world
        .server
        .create(&new_local_link(NAMESPACE, NAME, from(spec)))
        .unwrap();
}

fn add_store(world: &World) {
    let secret = json!({"metadata": {"name": "it", "namespace": SYSTEM}, "data": {"password": "YWFh".repeat(8)}});
    world.server.create::<Secret>(&from(secret)).unwrap();
    create::<BackupStore>(
        world,
        None,
        &json!({"claimName": "it", "secretRef": {"name": "it"}, "namespaceSelector": {}, "volumeSnapshotClassNames": ["local"]}),
    );
}

fn add_backup(world: &World) {
    add_store(world);
    create::<DatabaseBackup>(
        world,
        Some(NAMESPACE),
        &json!({"databaseName": NAME, "storeName": "it"}),
    );
}

fn add_snapshot(world: &World) {
    add_store(world);
    create::<DatabaseBackup>(
        world,
        Some(NAMESPACE),
        &json!({"databaseName": NAME, "method": "VolumeSnapshot", "volumeSnapshotClassName": "local"}),
    );
}

fn add_schedule(world: &World) {
    add_store(world);
    world.edit(|it| {
        it.spec.backup =
            from(json!({"storeName": "it", "schedule": "0 2 * * *", "logArchive": true}));
    });
}

/// A test case: the API request to reject, the change that triggers that request, and the object
/// that must report the rejection.
type Case = (&'static str, fn(&World), &'static str);

async fn ready_fixture() -> Fixture {
    let mut fixture = Fixture::new();
    // Backups and Operations expire by the real clock.
    let server = &fixture.world.server;
    server.advance(jiff::Timestamp::now().duration_since(server.now()));
    fixture.world.settle().await;
    fixture.world.assert_ready();
    fixture.world.replaces_pods = true;
    fixture
}

async fn check(cases: &[Case]) {
    for (request, change, owner) in cases {
        let mut fixture = ready_fixture().await;
        change(&fixture.world);
        fixture.check_reported_and_recovered(request, owner).await;
    }
}

#[tokio::test(start_paused = true)]
async fn reported_for_a_new_database() {
    for request in [
        "POST /secrets",
        "POST /services",
        "POST /persistentvolumeclaims",
        "PATCH /persistentvolumes/",
        "POST /pods",
        "POST /networkpolicies",
        "POST /endpointslices",
    ] {
        Fixture::new()
            .check_reported_and_recovered(request, DATABASE)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn reported_for_a_running_database() {
    check(&[
        ("DELETE /pods", change_memory, DATABASE),
        ("PATCH /services", change_service, DATABASE),
        ("PATCH /endpointslices", empty_slice, DATABASE),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_relabelled_endpoint_slice_is_reported() {
    let mut fixture = Fixture::new();
    fixture.steps(30).await;
    let relabel = |it: &mut EndpointSlice| {
        let labels = it.metadata.labels.get_or_insert_default();
        labels.insert(backlot_api::labels::MANAGED_BY.into(), "other".into());
    };
    fixture.world.server.edit(NAMESPACE, NAME, relabel).unwrap();
    fixture.steps(4).await;
    let stalled = fixture.world.condition(NAME, "Stalled").2;
    assert!(stalled.contains("EndpointSlice orders exists"), "{stalled}");
}

#[tokio::test(start_paused = true)]
async fn reported_for_accounts() {
    check(&[
        ("PATCH /databaseaccounts/", add_account, ACCOUNT),
        ("PATCH /secrets/orders-cluster", add_account, ACCOUNT),
        ("POST /secrets", add_account, ACCOUNT),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn reported_for_backups() {
    check(&[
        ("POST /backlot-system/pods", add_store, "backupstores/it"),
        ("POST /backlot-system/pods", add_backup, BACKUP),
        ("POST /backlot-system/secrets", add_backup, BACKUP),
        ("POST /volumesnapshots", add_snapshot, BACKUP),
        ("POST /databasebackups", add_schedule, DATABASE),
        ("POST /backlot-system/pods", add_schedule, DATABASE),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn reported_for_other_kinds() {
    check(&[
        ("POST /pods", add_class, "databaseclasses/it"),
        ("POST /secrets", add_class, "databaseclasses/it"),
        (
            "PATCH /databaseobjects/",
            add_object,
            "namespaces/default/databaseobjects/it",
        ),
        (
            "PUT /databases/orders/status",
            add_restart,
            "namespaces/default/databaseoperations/it",
        ),
        (
            "PATCH /secrets",
            add_link,
            "namespaces/default/localdatabaselinks/orders",
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_rejected_status_is_reported_as_an_event() {
    let mut fixture = Fixture::new();
    fixture.reject("PUT /status");
    fixture.steps(2).await;
    assert!(fixture.has_event(&fixture.get(DATABASE)));
}

#[tokio::test(start_paused = true)]
async fn a_rejection_survives_a_restart_and_blocks_neither_routes_nor_backups() {
    let mut fixture = Fixture::new();
    fixture.world.edit(|it| it.spec.members = Some(3));
    fixture.reject("POST /poddisruptionbudgets");
    fixture.steps(20).await;
    empty_slice(&fixture.world);
    add_schedule(&fixture.world);
    fixture.steps(4).await;
    let slice: EndpointSlice = fixture.world.server.get(NAMESPACE, NAME).unwrap();
    assert_eq!(slice.endpoints.len(), 1);
    assert!(
        !fixture
            .world
            .server
            .list::<DatabaseBackup>(NAMESPACE)
            .is_empty()
    );

    fixture.world.restart_operator();
    fixture.reject("POST /poddisruptionbudgets");
    fixture.world.steps(3).await;
    for write in fixture.world.connection.writes() {
        assert_ne!(
            condition(&write.body.unwrap_or_default(), "Ready")["status"],
            "True"
        );
    }
    assert!(
        fixture
            .world
            .condition(NAME, "Stalled")
            .2
            .contains("PodDisruptionBudget")
    );
    fixture.world.connection.heal();
    fixture.world.settle().await;
    fixture.world.assert_ready();
}
