//! The test environment: the real operator code with an in-memory API server, Kubernetes
//! controllers and members.
//!
//! The simulation is deterministic. Each step fills the caches, reconciles every Database (a pass),
//! advances the cluster and its members, checks the invariants, and advances the clock.

mod agents;
pub mod invariants;
mod listing;
mod summary;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backlot_api::database_class::InspectedVersion;
use backlot_api::{Database, DatabaseClass, DatabaseImage, DatabaseImageSpec};
use backlot_core::class;
use backlot_core::model::snapshot::OperatorFacts;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller as _;
use backlot_operator::Queues;
use backlot_operator::controllers::backup::BackupController;
use backlot_operator::controllers::database::reconcile::reconcile;
use backlot_operator::controllers::routes;
use backlot_operator::runtime::caches::Caches;
use backlot_operator::runtime::context::Operator;
use backlot_standard::manifest::Elections;
use backlot_testkit::api_server::{ApiServer, Connection};
use backlot_testkit::fake_agent::{FakeImage, FakeMembers};
use backlot_testkit::simulated::Cluster;
use jiff::SignedDuration;
use kube::runtime::watcher::Event;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use agents::MemoryAgents;
pub use listing::{Listing, fill};

/// Namespace of the tests' Databases.
pub const NAMESPACE: &str = "default";
/// Name of the tests' Database.
pub const NAME: &str = "orders";
/// Time between two steps. Exceeds the maximum backoff for failed operations.
const STEP: Duration = Duration::from_secs(100);
/// Number of consecutive steps without a change after which the simulation counts as stable. Tests
/// with stale caches wait longer, because a rejected write can delay the next change.
const QUIET_STEPS: usize = 2;
const QUIET_STEPS_BEHIND: usize = 5;
/// Maximum number of steps that the simulation may take to become stable.
const MAX_STEPS: usize = 120;

/// Deserializes a JSON value into `K`.
pub fn from<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

/// A Database of the fake type; `spec` is merged over `{"className": "fake"}`.
pub fn database(name: &str, spec: Value) -> Database {
    let mut body = json!({"className": "fake"});
    let Value::Object(spec) = spec else {
        panic!("a spec is an object")
    };
    body.as_object_mut().unwrap().extend(spec);
    from(json!({
        "apiVersion": "backlot.dev/v1beta1",
        "kind": "Database",
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": body,
    }))
}

/// An operator process and its simulated environment.
pub struct World {
    pub server: ApiServer,
    pub cluster: Cluster<FakeMembers>,
    pub members: FakeMembers,
    pub connection: Connection,
    pub operator: Arc<Operator<MemoryAgents>>,
    pub agents: MemoryAgents,
    pub epoch: u64,
    /// Whether the operator's caches lag one simulation step behind the API server.
    pub has_stale_caches: bool,
    /// Whether the operator fills its caches through its own watches. Otherwise the test fills
    /// them.
    is_watching: bool,
    /// Maximum number of joined members that may be down at the same time.
    pub max_down: usize,
    /// Whether the test expects a rolling update, which lets the operator delete the pods of
    /// current members.
    pub replaces_pods: bool,
    /// If set, the backup and restore controller runs too, and starts its pods in this namespace.
    pub mover_namespace: Option<&'static str>,
    /// Number of operator crashes.
    pub crashes: u32,
    /// Errors from the last pass, by Database.
    pub errors: Vec<(Key, String)>,
    /// The latest listing and its revision. `seen` is the listing from the previous pass.
    newest: (u64, Arc<Listing>),
    seen: Arc<Listing>,
    known: BTreeSet<Key>,
}

fn operator(connection: &Connection, agents: &MemoryAgents) -> Operator<MemoryAgents> {
    Operator::new(
        connection.client(),
        Caches::default(),
        agents.clone(),
        OperatorFacts {
            epoch: 0,
            namespace: "backlot-system".to_owned(),
            agent_image: "registry.example/agent:1".to_owned(),
            cluster_domain: "cluster.local".to_owned(),
            exposure: from(
                json!({"domain": "db.example", "types": ["PodAddress"], "annotationPrefix": "dns/"}),
            ),
            platform: from(json!({"allow": {"metadataKeys": ["example.com/*"]}})),
            ..OperatorFacts::default()
        },
    )
}

impl World {
    /// Creates a simulation with an already inspected DatabaseClass `fake` and no Database.
    pub fn new(elections: Elections) -> Self {
        Self::of(FakeImage::new(elections).unwrap())
    }

    /// Like [`Self::new`], with a custom image.
    pub fn of(image: FakeImage) -> Self {
        let server = ApiServer::new();
        for definition in backlot_api::definitions() {
            server.define(&definition).unwrap();
        }
        create_class(&server, &image);
        let members = FakeMembers::new(image);
        let cluster = Cluster::new(&server, members.clone()).unwrap();
        let connection = server.connect();
        let agents = MemoryAgents::new(&members);
        let operator = Arc::new(operator(&connection, &agents));
        let seen = Arc::new(Listing::of(&server));
        Self {
            newest: (server.revision(), Arc::clone(&seen)),
            seen,
            known: BTreeSet::new(),
            server,
            cluster,
            members,
            connection,
            operator,
            agents,
            epoch: 1,
            has_stale_caches: false,
            is_watching: false,
            max_down: 1,
            replaces_pods: false,
            mover_namespace: None,
            crashes: 0,
            errors: vec![],
        }
    }

    /// Creates a simulation with a Ready Database to which a client has written `before=1`.
    pub async fn with_database(elections: Elections, spec: Value) -> Self {
        let mut world = Self::new(elections);
        world.server.create(&database(NAME, spec)).unwrap();
        world.settle().await;
        world.assert_ready();
        world
            .members
            .write(&world.cluster_uid(), "before", "1")
            .unwrap();
        world
    }

    /// Fetches the Database under test.
    pub fn database(&self) -> Database {
        self.server.get(NAMESPACE, NAME).unwrap()
    }

    /// Identity of the Database's cluster.
    pub fn cluster_uid(&self) -> String {
        self.database().status.unwrap().cluster_uid.unwrap()
    }

    /// Applies `change` to the Database under test, as a user's edit would.
    pub fn edit(&self, change: impl FnOnce(&mut Database)) {
        self.server.edit(NAMESPACE, NAME, change).unwrap().unwrap();
    }

    /// The Database's condition: `(status, reason, message)`.
    pub fn condition(&self, name: &str, kind: &str) -> (String, String, String) {
        let database: Database = self.server.get(NAMESPACE, name).unwrap();
        let conditions = database
            .status
            .map(|status| status.conditions)
            .unwrap_or_default();
        let found = conditions
            .into_iter()
            .find(|condition| condition.type_ == kind);
        found
            .map(|found| (found.status, found.reason, found.message))
            .unwrap_or_default()
    }

    /// Fails unless the Database is ready.
    pub fn assert_ready(&self) {
        let ready = self.condition(NAME, "Ready");
        assert_eq!(
            ready.0, "True",
            "{ready:?}; errors of the last pass: {:?}",
            self.errors
        );
    }

    /// Replaces the operator with a new process that has no in-memory state and the next leader
    /// election epoch.
    pub fn restart_operator(&mut self) {
        drop(self.new_operator());
    }

    /// Like [`Self::restart_operator`], but returns the previous operator, which remains usable.
    pub fn new_operator(&mut self) -> Arc<Operator<MemoryAgents>> {
        self.epoch += 1;
        self.connection = self.server.connect();
        self.agents = MemoryAgents::new(&self.members);
        let next = Arc::new(operator(&self.connection, &self.agents));
        let former = std::mem::replace(&mut self.operator, next);
        if self.is_watching {
            self.watch();
        }
        former
    }

    /// Makes the operator fill its caches through its own watches instead of having the test fill
    /// them.
    pub fn watch(&mut self) {
        self.is_watching = true;
        let (caches, everywhere) = (&self.operator.caches, [String::new()].into());
        let client = self.server.client();
        backlot_operator::start_watches(&client, &everywhere, caches, &Queues::new(caches));
    }

    fn listing(&mut self) -> Arc<Listing> {
        if self.newest.0 != self.server.revision() {
            self.newest = (self.server.revision(), Arc::new(Listing::of(&self.server)));
        }
        Arc::clone(&self.newest.1)
    }

    /// Reconciles each Database once, and restarts the operator if it crashes.
    pub async fn pass(&mut self) {
        let before = self.listing();
        let seen = if self.has_stale_caches {
            Arc::clone(&self.seen)
        } else {
            Arc::clone(&before)
        };
        self.seen = Arc::clone(&before);
        if self.is_watching {
            // The paused clock advances only when all tasks are idle, so this drains the watches.
            tokio::time::sleep(Duration::from_millis(1)).await;
            assert!(
                self.operator.caches.are_ready(&[String::new()].into()),
                "a list is unreadable"
            );
        } else {
            seen.fill(&self.operator.caches);
        }
        self.known.extend(self.operator.caches.databases.keys());
        let recorded = self.connection.recorded().len();
        self.errors.clear();
        let mut has_crashed = false;
        for key in self.known.clone() {
            let work = async {
                let outcome = reconcile(&self.operator, &key, self.epoch)
                    .await
                    .map_err(|error| error.to_string());
                let routed = routes::reconcile(&self.operator, &key, false)
                    .await
                    .map_err(|error| error.to_string());
                outcome
                    .map(drop)
                    .and(routed.map(drop))
                    .and(self.reconcile_backups(&key).await)
            };
            let outcome = tokio::select! {
                biased;
                outcome = Box::pin(work) => Some(outcome),
                () = self.connection.crash() => None,
                () = self.agents.crash() => None,
            };
            match outcome {
                Some(Ok(())) => {}
                Some(Err(error)) => self.errors.push((key, error)),
                None => has_crashed = true,
            }
            if has_crashed {
                break;
            }
        }
        let mut writes = self.connection.recorded().split_off(recorded);
        if self.replaces_pods {
            writes.retain(|it| it.method != http::Method::DELETE || !it.path.contains("/pods/"));
        }
        invariants::check_writes(&before, &self.listing(), &writes, &self.members);
        if has_crashed {
            self.crashes += 1;
            self.restart_operator();
        }
    }

    async fn reconcile_backups(&self, key: &Key) -> Result<(), String> {
        let (Some(namespace), caches) = (self.mover_namespace, &self.operator.caches) else {
            return Ok(());
        };
        fill(&caches.backups, &self.server.list(""));
        fill(&caches.namespaces, &self.server.list(""));
        fill(&caches.operations, &self.server.list(""));
        fill(&caches.stores, &self.server.list(""));
        caches.movers.apply_event(namespace, Event::Init);
        caches.movers.apply_event(namespace, Event::InitDone);
        let controller = BackupController::new(Arc::clone(&self.operator));
        let outcome = Box::pin(controller.reconcile(key, self.epoch)).await;
        outcome.map(drop).map_err(|error| error.to_string())
    }

    /// Runs one step. Returns whether anything changed.
    pub async fn step(&mut self) -> bool {
        let (revision, deeds) = (self.server.revision(), self.members.actions().len());
        Box::pin(self.pass()).await;
        let moved = self.cluster.step().unwrap();
        invariants::check_members(&self.listing(), &self.members, self.max_down);
        self.server.advance(SignedDuration::try_from(STEP).unwrap());
        tokio::time::advance(STEP).await;
        moved || self.server.revision() != revision || self.members.actions().len() != deeds
    }

    /// Runs `steps` simulation steps.
    pub async fn steps(&mut self, steps: usize) {
        for _ in 0..steps {
            self.step().await;
        }
    }

    /// Runs steps until nothing changes. Returns the number of steps.
    pub async fn settle(&mut self) -> usize {
        let mut quiet = 0;
        for step in 0..MAX_STEPS {
            // A failed pass is retried.
            quiet = if self.step().await || !self.errors.is_empty() {
                0
            } else {
                quiet + 1
            };
            if quiet
                == if self.has_stale_caches {
                    QUIET_STEPS_BEHIND
                } else {
                    QUIET_STEPS
                }
            {
                return step + 1 - quiet;
            }
        }
        panic!(
            "not settled after {MAX_STEPS} steps: {:?} {:?}",
            self.errors,
            self.condition(NAME, "Ready")
        );
    }
}

/// Creates the DatabaseClass for the fake image in the state that a successful inspection leaves.
fn create_class(server: &ApiServer, image: &FakeImage) {
    let verbs = image.verbs.iter().map(|verb| verb.name().to_owned());
    let pinned = format!("registry.example/fake@sha256:{}", "0".repeat(64));
    let name = class::image_name(&image.manifest.engine, &image.manifest.version, &pinned);
    let spec = DatabaseImageSpec {
        image: pinned,
        image_pull_secrets: vec![],
        manifest: image.manifest.clone().into(),
        verbs: verbs.collect(),
    };
    server.create(&DatabaseImage::new(&name, spec)).unwrap();
    let reference = "registry.example/fake:1";
    let class: DatabaseClass = from(json!({
        "apiVersion": "backlot.dev/v1beta1",
        "kind": "DatabaseClass",
        "metadata": {"name": "fake"},
        "spec": {"versions": [{"version": "1", "image": reference}]},
    }));
    server.create(&class).unwrap();
    server
        .edit_status::<DatabaseClass>("", "fake", |class| {
            let status = class.status.get_or_insert_default();
            status.versions = vec![InspectedVersion {
                required_standard: None,
                version: "1".to_owned(),
                image: reference.to_owned(),
                pinned_image: Some(format!("registry.example/fake@sha256:{}", "0".repeat(64))),
                engine: Some(image.manifest.engine.clone()),
                engine_version: Some(image.manifest.version.clone()),
                error: None,
            }];
        })
        .unwrap()
        .unwrap();
}
