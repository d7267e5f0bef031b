//! A Database must reach the same final state if the operator crashes after any write or agent
//! call, or if any request fails.

use backlot_api::database::DeletionPolicy;
use backlot_api::{BackupStore, Database, DatabaseImage, DatabaseOperation};
use backlot_standard::manifest::Elections;
use backlot_testkit::fault::{Fault, When};
use backlot_testkit::sweep::sample;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::world::{NAME, NAMESPACE, World, database, from};

/// A change to test under injected faults.
struct Scenario {
    elections: Elections,
    /// The initial Database spec, or `None` if the action creates the Database.
    start: Option<Value>,
    /// Additional setup, run once the initial Database is ready.
    before: Option<fn(&mut World)>,
    action: fn(&mut World),
    /// Restores the initial state, if that is faster than building a new world.
    undo: Option<fn(&mut World)>,
    /// Assertions on the final state.
    end: fn(&World),
}

fn delete_database(world: &mut World) {
    world
        .server
        .delete::<Database>(NAMESPACE, NAME, None)
        .unwrap();
}

fn assert_ready_with(world: &World, members: usize) {
    world.assert_ready();
    assert_eq!(world.members.joined(&world.cluster_uid()).len(), members);
}

fn assert_data_intact(world: &World, members: usize) {
    assert_ready_with(world, members);
    for pod in world.server.list::<Pod>(NAMESPACE) {
        let name = pod.name_any();
        assert_eq!(
            world
                .members
                .read(NAMESPACE, &name)
                .get("before")
                .map(String::as_str),
            Some("1"),
            "{name}"
        );
    }
}

impl Scenario {
    async fn world(&self) -> World {
        let mut world = match &self.start {
            Some(spec) => World::with_database(self.elections, spec.clone()).await,
            None => World::new(self.elections),
        };
        if let Some(before) = self.before {
            before(&mut world);
            world.settle().await;
        }
        world.restart_operator();
        world
    }

    /// Runs the action with the fault that `fail` injects. Returns the number of operator crashes
    /// and the final state.
    async fn run(&self, world: &mut World, fail: impl FnOnce(&mut World)) -> (u32, Vec<String>) {
        (self.action)(world);
        fail(world);
        let crashes = world.crashes;
        world.settle().await;
        (self.end)(world);
        (world.crashes - crashes, world.summary())
    }

    /// Returns a world in the initial state, by undoing the action or by building a new one.
    async fn reset(&self, mut world: World) -> World {
        let Some(undo) = self.undo else {
            return self.world().await;
        };
        undo(&mut world);
        world.has_stale_caches = false;
        world.settle().await;
        world.restart_operator();
        world
    }

    /// Runs the scenario without faults, then once per fault, and compares the final states.
    async fn assert_survives_faults(&self) {
        let mut world = self.world().await;
        let (connection, agents) = (world.connection.clone(), world.agents.clone());
        let (_, expected) = self.run(&mut world, |_| {}).await;
        let (requests, writes) = (
            connection.recorded().len() as u64,
            connection.writes().len() as u64,
        );
        let calls = agents.calls();
        println!("{requests} requests, {writes} of them writes; {calls} calls of agents");
        assert!(writes > 0);
        let (mut tried, mut reached) = (0, 0);
        for write in sample(1..=writes) {
            println!("crash after write {write} of {writes}");
            world = self.reset(world).await;
            let crash = |world: &mut World| {
                world
                    .connection
                    .inject(When::Write(write), Fault::StopAfter);
            };
            let (crashes, end) = self.run(&mut world, crash).await;
            assert_eq!(end, expected);
            tried += 1;
            reached += u64::from(crashes);
        }
        // A repeated run can need one write less if it repeats an event.
        assert!(reached + 2 > tried, "{reached} crashes at {tried} writes");
        // Adjacent requests are similar, so test every third call and request, cycling through the
        // faults.
        for call in sample((1..=calls).step_by(3)) {
            println!("crash after call {call} of {calls}");
            world = self.reset(world).await;
            assert_eq!(
                self.run(&mut world, |world| world.agents.crash_after(call))
                    .await
                    .1,
                expected
            );
        }
        for (request, fault) in sample((1..=requests).step_by(3).zip(FAULTS.iter().cycle())) {
            println!("{fault:?} at request {request} of {requests}");
            world = self.reset(world).await;
            let fail = |world: &mut World| world.connection.inject(When::Request(request), *fault);
            assert_eq!(self.run(&mut world, fail).await.1, expected);
        }
        println!("caches that are behind");
        world = self.reset(world).await;
        assert_eq!(
            self.run(&mut world, |world| world.has_stale_caches = true)
                .await
                .1,
            expected
        );
    }
}

/// Request failures that do not crash the operator.
const FAULTS: [Fault; 4] = [
    Fault::LoseReply,
    Fault::Conflict,
    Fault::InternalError,
    Fault::TooManyRequests,
];

#[tokio::test(start_paused = true)]
async fn create() {
    let create = Scenario {
        elections: Elections::Engine,
        start: None,
        before: None,
        action: |world| {
            drop(
                world
                    .server
                    .create(&database(NAME, json!({"members": 3})))
                    .unwrap(),
            );
        },
        undo: None,
        end: |world| assert_ready_with(world, 3),
    };
    create.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn create_where_agents_elect() {
    let create = Scenario {
        elections: Elections::Agent,
        start: None,
        before: None,
        action: |world| {
            drop(
                world
                    .server
                    .create(&database(
                        NAME,
                        json!({"members": 2, "deletionPolicy": "Delete"}),
                    ))
                    .unwrap(),
            );
        },
        undo: None,
        end: |world| assert_ready_with(world, 2),
    };
    create.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn grow() {
    let grow = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 1, "deletionPolicy": "Delete"})),
        before: None,
        action: |world| world.edit(|database| database.spec.members = Some(3)),
        undo: None,
        end: |world| assert_data_intact(world, 3),
    };
    grow.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn shrink_and_keep_the_volumes() {
    let shrink = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 2})),
        before: None,
        action: |world| world.edit(|database| database.spec.members = Some(1)),
        undo: None,
        end: |world| assert_data_intact(world, 1),
    };
    shrink.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn shrink_and_delete_the_volumes() {
    let shrink = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3, "deletionPolicy": "Delete"})),
        before: None,
        action: |world| world.edit(|database| database.spec.members = Some(1)),
        undo: Some(|world| world.edit(|database| database.spec.members = Some(3))),
        end: |world| assert_data_intact(world, 1),
    };
    shrink.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn reconfigure_live() {
    let reconfigure = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3})),
        before: None,
        action: |world| {
            world.edit(|database| {
                drop(
                    database
                        .spec
                        .config
                        .insert("greeting".into(), from(json!("hi"))),
                );
            });
        },
        undo: Some(|world| world.edit(|database| database.spec.config.clear())),
        end: |world| {
            assert_data_intact(world, 3);
            assert_eq!(
                world.members.count("", "reconfigure") % 3,
                0,
                "each member once"
            );
            assert_eq!(world.members.count("", "restart"), 0);
        },
    };
    reconfigure.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn reconfigure_with_restarts() {
    let reconfigure = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3})),
        before: None,
        action: |world| {
            world.edit(|database| {
                drop(
                    database
                        .spec
                        .config
                        .insert("cacheSize".into(), from(json!("2Mi"))),
                );
            });
        },
        undo: Some(|world| world.edit(|database| database.spec.config.clear())),
        end: |world| {
            assert_data_intact(world, 3);
            assert_eq!(
                world.members.count("", "restart") % 3,
                0,
                "each member once"
            );
        },
    };
    reconfigure.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn pod_lost() {
    let lost = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3})),
        before: None,
        action: |world| {
            world
                .server
                .delete::<Pod>(NAMESPACE, "orders-1", Some(0))
                .unwrap();
        },
        undo: Some(|_| {}),
        end: |world| assert_data_intact(world, 3),
    };
    lost.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn delete_with_the_volumes() {
    let delete = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3, "deletionPolicy": "Delete"})),
        before: None,
        action: delete_database,
        undo: None,
        end: |world| assert_eq!(world.summary(), ["volumes {}"]),
    };
    delete.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn delete_and_keep_the_volumes() {
    let delete = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3, "deletionPolicy": "Delete"})),
        before: None,
        // The deletion policy changes immediately before the deletion.
        action: |world| {
            world.edit(|database| database.spec.deletion_policy = DeletionPolicy::Retain);
            delete_database(world);
        },
        undo: None,
        end: |world| {
            assert!(world.server.get::<Database>(NAMESPACE, NAME).is_none());
            assert_eq!(
                world.server.list::<PersistentVolumeClaim>(NAMESPACE).len(),
                3
            );
            assert!(
                world
                    .summary()
                    .contains(&r#"volumes {"Retain Bound": 3}"#.to_owned()),
                "{:?}",
                world.summary()
            );
            assert!(
                world
                    .server
                    .get::<Secret>(NAMESPACE, "orders-cluster")
                    .is_some()
            );
        },
    };
    delete.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn adopt_retained_volumes() {
    let adopt = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 3})),
        before: Some(delete_database),
        action: |world| {
            // All members come back at the same time.
            world.max_down = 3;
            world
                .server
                .create(&database(NAME, json!({"members": 3})))
                .unwrap();
        },
        undo: Some(delete_database),
        end: |world| {
            assert_data_intact(world, 3);
            assert_eq!(
                world.members.count("", "found"),
                1,
                "bootstrapped exactly once"
            );
        },
    };
    adopt.assert_survives_faults().await;
}

#[tokio::test(start_paused = true)]
async fn restore_in_place() {
    let restore = Scenario {
        elections: Elections::Agent,
        start: Some(json!({"members": 2, "deletionPolicy": "Delete"})),
        before: Some(|world| {
            let image = world.server.list::<DatabaseImage>("")[0].name_any();
            let methods = json!({"methods": [{"name": "all", "consistency": "exact"}]});
            let add_backups = |it: &mut DatabaseImage| it.spec.manifest.backup = from(methods);
            world.server.edit("", &image, add_backups).unwrap().unwrap();
        }),
        action: |world| {
            (world.mover_namespace, world.max_down) = (Some("backlot-system"), 2);
            // The Operation's timeouts are measured against the real clock.
            world
                .server
                .advance(jiff::Timestamp::now().duration_since(world.server.now()));
            let store = from(
                json!({"claimName": "vault", "secretRef": {"name": "vault"}, "namespaceSelector": {}}),
            );
            world
                .server
                .create(&BackupStore::new("vault", store))
                .unwrap();
            let restore = json!({"clusterUid": world.cluster_uid(), "from": {"storeName": "vault", "databaseName": NAME}});
            let operation = json!({"metadata": {"name": "back", "namespace": NAMESPACE}, "spec": {"databaseName": NAME, "restore": restore}});
            world
                .server
                .create(&from::<DatabaseOperation>(operation))
                .unwrap();
        },
        undo: None,
        end: |world| {
            let operation: DatabaseOperation = world.server.get(NAMESPACE, "back").unwrap();
            let complete = &operation.status.unwrap().conditions[0];
            assert_eq!(complete.status, "True", "{complete:?}");
            assert_ready_with(world, 2);
            let uid = world.cluster_uid();
            let secret = |name: &str| {
                world
                    .server
                    .get::<Secret>(NAMESPACE, &format!("{NAME}-{name}"))
                    .unwrap()
            };
            let (old, new) = (secret(&format!("before-{uid}")), secret("cluster"));
            let entry = |secret: &Secret, key: &str| secret.data.as_ref().unwrap()[key].clone();
            assert_eq!(entry(&old, "secret.admin"), entry(&new, "secret.admin"));
            assert_ne!(entry(&old, "ca.key"), entry(&new, "ca.key"));
            assert!(
                old.annotations()["backlot.dev/bootstrapped"].contains("\"bootstrapped\":true")
            );
            let claims = world.server.list::<PersistentVolumeClaim>(NAMESPACE);
            let is_new = claims
                .iter()
                .map(|it| it.labels()["backlot.dev/cluster-uid"] == uid);
            assert_eq!(is_new.collect::<Vec<_>>(), [false, false, true, true]);
            assert_eq!(world.server.list::<Database>(NAMESPACE).len(), 1);
        },
    };
    restore.assert_survives_faults().await;

    let mut world = restore.world().await;
    restore.run(&mut world, |_| {}).await;
    world.watch();
    world.settle().await;
    world
        .server
        .delete::<Secret>(NAMESPACE, "orders-cluster", None)
        .unwrap();
    world.settle().await;
    (restore.end)(&world);

    // An interrupted switch has left a copy of the Secret, and the Secret has changed since.
    let mut world = restore.world().await;
    (restore.action)(&mut world);
    let mut staging = None;
    for _ in 0..20 {
        world.step().await;
        let mut databases = world.server.list::<Database>(NAMESPACE).into_iter();
        staging = databases.find(|it| it.name_any() != NAME);
        if staging.is_some() {
            break;
        }
    }
    let staging = staging.expect("the restore creates a staging Database");
    let mut copy: Secret = world.server.get(NAMESPACE, "orders-cluster").unwrap();
    copy.metadata = from(json!({
        "name": format!("{NAME}-before-{}", staging.uid().unwrap()),
        "namespace": NAMESPACE,
        "labels": copy.labels(),
        "annotations": copy.annotations(),
    }));
    copy.data.as_mut().unwrap().remove("secret.admin").unwrap();
    world.server.create(&copy).unwrap();
    world.settle().await;
    (restore.end)(&world);
}

#[tokio::test(start_paused = true)]
async fn enable_and_disable_external_access() {
    fn open(world: &mut World) {
        world.edit(|it| it.spec.exposure = from(json!({"type": "PodAddress", "perMember": true})));
    }
    fn close(world: &mut World) {
        world.edit(|it| it.spec.exposure = None);
    }
    fn named<const NAMES: usize>(world: &World) {
        assert_ready_with(world, 1);
        let services = world.server.list::<Service>(NAMESPACE);
        assert_eq!(
            services
                .iter()
                .filter(|it| it.annotations().contains_key("dns/target"))
                .count(),
            NAMES
        );
    }
    let opening = Scenario {
        elections: Elections::Engine,
        start: Some(json!({"members": 1, "tls": {"mode": "Disabled"}})),
        before: None,
        action: open,
        undo: Some(close),
        end: named::<2>,
    };
    opening.assert_survives_faults().await;
    let closing = Scenario {
        before: Some(open),
        action: close,
        undo: Some(open),
        end: named::<0>,
        ..opening
    };
    closing.assert_survives_faults().await;
}
