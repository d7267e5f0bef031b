//! Starts the operator's components: caches, queues, controllers, leader election and HTTP server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backlot_api::{DatabaseClass, DatabaseImage, labels};
use backlot_core::model::names;
use backlot_core::model::snapshot::OperatorFacts;
use backlot_core::model::sources::Source;
use backlot_kubeio::cache::{self, Key};
use backlot_kubeio::controller::{self, Controller, enqueue_all_when_elected};
use backlot_kubeio::deadline;
use backlot_kubeio::item::Item;
use backlot_kubeio::leadership::Leadership;
use backlot_kubeio::queue::Queue;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Client;
use kube::api::Api;
use kube::client::ClientBuilder;
use kube::runtime::watcher::Config;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use crate::agent_client::agents::NetworkAgents;
use crate::controllers::accounts::AccountController;
use crate::controllers::backup::outcomes::restored;
use crate::controllers::backup::{BackupController, StoreController};
use crate::controllers::class::{ClassController, Inspector};
use crate::controllers::database::reconcile::{DatabaseController, waits_for_quota};
use crate::controllers::database_object::ObjectController;
use crate::controllers::links::LinkController;
use crate::controllers::namespace_deletion::{self, NamespaceDeletionController};
use crate::controllers::operation::OperationController;
use crate::controllers::quota_status::QuotaController;
use crate::controllers::routes::RouteController;
use crate::runtime::caches::Caches;
use crate::runtime::context::{LostImages, Operator};
use crate::runtime::metrics::Metrics;
use crate::runtime::queues::Queues;
use crate::runtime::server;
use crate::runtime::watch::{enqueue_into, watch_kind};
use crate::security::metrics_certificate;
use crate::settings::Settings;

/// Name of the Lease for leader election among the operator's replicas.
const LEASE: &str = "backlot-operator";

/// Runs the operator until SIGTERM, using the kubeconfig or the in-cluster configuration.
///
/// # Errors
///
/// Fails if the Kubernetes client or the signal handler cannot be set up, or if [`run_with`] fails.
pub async fn run(settings: Settings) -> anyhow::Result<()> {
    let metrics = Arc::new(Metrics::default());
    let counted = Arc::clone(&metrics);
    let count =
        tower::util::MapRequestLayer::new(move |request: http::Request<kube::client::Body>| {
            counted.count_request(&request);
            request
        });
    let client = ClientBuilder::try_from(kube::Config::infer().await?)?
        .with_layer(&count)
        .build();
    let mut terminate = signal(SignalKind::terminate())?;
    run_with(client, settings, metrics, async move {
        terminate.recv().await;
    })
    .await
}

/// Runs the operator with `client` until `terminated` completes.
///
/// # Errors
///
/// Fails at startup if the monitoring Secret cannot be read or created, the leader election key
/// cannot be generated, or the listen address cannot be bound.
pub async fn run_with(
    client: Client,
    settings: Settings,
    metrics: Arc<Metrics>,
    terminated: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let client = deadline::with_deadlines(&client);
    let caches = Caches::default();
    let queues = Queues::new(&caches);
    let work_queues = queues.clone();
    let mut operator = Operator::new(
        client.clone(),
        caches.clone(),
        NetworkAgents::new(move |key| work_queues.enqueue_for_member_report(key)),
        OperatorFacts {
            epoch: 0,
            namespace: settings.operator_namespace.clone(),
            agent_image: settings.agent_image.clone(),
            cluster_domain: settings.cluster_domain.clone(),
            control_plane: settings.control_plane,
            exposure: settings.exposure.clone(),
            platform: settings.platform.clone().into(),
            monitor: metrics_certificate::fingerprint(&client, &settings).await?,
        },
    );
    operator.replace_after = Duration::from_secs(settings.replace_after.into());
    let operator = Arc::new(operator);
    let leadership = Arc::new(Leadership::new(
        Api::namespaced(client.clone(), &settings.operator_namespace),
        LEASE,
        &settings.pod_name,
        server_address(&settings),
        operator.seen_epoch.clone(),
    )?);
    let scopes = settings.scopes();
    let is_ready = Arc::new(AtomicBool::new(false));
    let observed = server::ServerState {
        metrics: Arc::clone(&metrics),
        caches: caches.clone(),
        queues: queues.clone(),
        is_ready: Arc::clone(&is_ready),
        leadership: Arc::clone(&leadership),
    };
    let listener = server::listen(settings.listen).await?;
    tokio::spawn(async move { axum::serve(listener, server::app(observed)).await });
    start_watches(&client, &scopes, &caches, &queues);
    watch_backups(&client, &settings, &caches, &queues);
    watch_movers(&operator, &settings, &queues);
    watch_tls_routes(&client, &settings, &caches, &queues);
    while !caches.are_ready(&scopes) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let candidate = Arc::clone(&leadership);
    tokio::spawn(async move { candidate.run().await });
    start_controllers(&operator, &queues, &leadership, &settings, &metrics);
    start_backup_controllers(&operator, &queues, &leadership, &metrics);
    start_quotas(&operator, &queues, &leadership, &metrics);
    start_namespace_deletion(&operator, &queues, &leadership, scopes, &metrics);
    tokio::spawn(become_ready(Arc::clone(&operator), is_ready));
    tokio::spawn(update_gauges(operator, leadership.subscribe(), metrics));

    terminated.await;
    tracing::info!("the operator is shutting down; databases keep running");
    leadership.release().await;
    Ok(())
}

/// Reports readiness once all members have had their turn to be connected. A rolling update then
/// always leaves a replica that can route clients after a failover.
async fn become_ready(operator: Arc<Operator<NetworkAgents>>, is_ready: Arc<AtomicBool>) {
    loop {
        // The controllers request the first connections in this time.
        tokio::time::sleep(Duration::from_millis(250)).await;
        if !operator.agents.has_waiting_members() {
            return is_ready.store(true, Ordering::Relaxed);
        }
    }
}

fn start_controllers(
    operator: &Arc<Operator<NetworkAgents>>,
    queues: &Queues,
    leadership: &Leadership,
    settings: &Settings,
    metrics: &Arc<Metrics>,
) {
    let classes = ClassController {
        caches: operator.caches.clone(),
        inspector: Inspector {
            platform: settings.platform.clone(),
            client: operator.client.clone(),
            namespace: settings.operator_namespace.clone(),
            agent_image: settings.agent_image.clone(),
        },
        lost_images: operator.lost_images.subscribe(),
    };
    let lost = operator.lost_images.subscribe();
    tokio::spawn(reinspect_lost_images(lost, Arc::clone(&queues.classes)));
    let databases = DatabaseController(Arc::clone(operator));
    let routes = RouteController::new(Arc::clone(operator));
    start(
        databases,
        settings.workers,
        &queues.databases,
        leadership,
        metrics,
    );
    start(
        routes,
        settings.workers,
        &queues.routes,
        leadership,
        metrics,
    );
    start(classes, 1, &queues.classes, leadership, metrics);
    let operations = OperationController::new(Arc::clone(operator));
    start(operations, 4, &queues.operations, leadership, metrics);
    start(
        AccountController(Arc::clone(operator)),
        2,
        &queues.accounts,
        leadership,
        metrics,
    );
    let database_objects = ObjectController(Arc::clone(operator));
    start(
        database_objects,
        2,
        &queues.database_objects,
        leadership,
        metrics,
    );
    let links = LinkController(Arc::clone(operator));
    start(links, 4, &queues.links, leadership, metrics);
    let enqueue_on_election = |queue: &Arc<Queue>, all: fn(&Caches) -> Vec<Key>| {
        let (queue, caches) = (Arc::clone(queue), operator.caches.clone());
        tokio::spawn(enqueue_all_when_elected(
            queue,
            leadership.subscribe(),
            move || all(&caches),
        ));
    };
    enqueue_on_election(&queues.databases, |it| it.databases.keys());
    enqueue_on_election(&queues.routes, |it| it.databases.keys());
    enqueue_on_election(&queues.classes, |it| it.classes.keys());
    enqueue_on_election(&queues.operations, |it| it.operations.keys());
    enqueue_on_election(&queues.database_objects, |it| it.database_objects.keys());
    enqueue_on_election(&queues.links, |it| {
        [it.local_links.keys(), it.databases.keys()].concat()
    });
    enqueue_on_election(&queues.accounts, |it| {
        [it.accounts.keys(), it.databases.keys()].concat()
    });
}

fn start_quotas(
    operator: &Operator<NetworkAgents>,
    queues: &Queues,
    leadership: &Leadership,
    metrics: &Arc<Metrics>,
) {
    let quotas = QuotaController {
        client: operator.client.clone(),
        caches: operator.caches.clone(),
    };
    start(quotas, 1, &queues.quotas, leadership, metrics);
    let cache = Arc::clone(&operator.caches.quotas);
    let all = move || cache.keys();
    let queue = Arc::clone(&queues.quotas);
    tokio::spawn(enqueue_all_when_elected(queue, leadership.subscribe(), all));
}

fn start_namespace_deletion(
    operator: &Operator<NetworkAgents>,
    queues: &Queues,
    leadership: &Leadership,
    scopes: BTreeSet<String>,
    metrics: &Arc<Metrics>,
) {
    let controller = NamespaceDeletionController {
        client: operator.client.clone(),
        namespaces: Arc::clone(&operator.caches.namespaces),
    };
    start(controller, 1, &queues.namespaces, leadership, metrics);
    let all = move || namespace_deletion::keys(&scopes);
    let queue = Arc::clone(&queues.namespaces);
    tokio::spawn(enqueue_all_when_elected(queue, leadership.subscribe(), all));
}

fn start_backup_controllers(
    operator: &Arc<Operator<NetworkAgents>>,
    queues: &Queues,
    leadership: &Leadership,
    metrics: &Arc<Metrics>,
) {
    // A single worker keeps the count of concurrent backups per store accurate. It waits only for
    // the API server.
    start(
        BackupController::new(Arc::clone(operator)),
        1,
        &queues.backups,
        leadership,
        metrics,
    );
    start(
        StoreController::new(Arc::clone(operator)),
        1,
        &queues.stores,
        leadership,
        metrics,
    );
    let caches = operator.caches.clone();
    let all = move || {
        let movers = caches.movers.keys();
        let with_movers = movers.iter().filter_map(mover_database).collect();
        [caches.databases.keys(), caches.backups.keys(), with_movers].concat()
    };
    let queue = Arc::clone(&queues.backups);
    tokio::spawn(enqueue_all_when_elected(queue, leadership.subscribe(), all));
    let queue = Arc::clone(&queues.stores);
    tokio::spawn(enqueue_all_when_elected(
        queue,
        leadership.subscribe(),
        || vec![Key::global("")],
    ));
}

/// The Database that a backup or restore pod (a mover) works for.
fn mover_database(pod: &Key) -> Option<Key> {
    let (namespace, name) = names::parse_mover(&pod.name)?;
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    Some(Key { namespace, name })
}

/// Starts watching `TLSRoute` objects on first use, because most clusters do not have that CRD.
fn watch_tls_routes(client: &Client, settings: &Settings, caches: &Caches, queues: &Queues) {
    let (client, scopes, caches) = (client.clone(), settings.scopes(), caches.clone());
    let databases = Arc::clone(&queues.databases);
    tokio::spawn(async move {
        caches.tls_routes_needed.notified().await;
        for scope in scopes {
            let on_change = enqueue_into(&[&databases]);
            watch_kind(&client, &scope, managed(), &caches.tls_routes, on_change);
        }
    });
}

/// Watches the resources for backups. Databases are reconciled even if these CRDs are not
/// installed.
fn watch_backups(client: &Client, settings: &Settings, caches: &Caches, queues: &Queues) {
    for scope in settings.scopes() {
        let on_change = enqueue_into(&[&queues.backups]);
        watch_kind(
            client,
            &scope,
            Config::default(),
            &caches.backups,
            on_change,
        );
    }
    let (snapshot_client, scopes, all) = (client.clone(), settings.scopes(), caches.clone());
    let backups = Arc::clone(&queues.backups);
    tokio::spawn(async move {
        all.snapshots_needed.notified().await;
        for scope in scopes {
            let on_change = enqueue_into(&[&backups]);
            watch_kind(
                &snapshot_client,
                &scope,
                managed(),
                &all.volume_snapshots,
                on_change,
            );
        }
    });
    // A change to a store or to a namespace's labels can change a Database's default store.
    let (work_queues, databases) = (queues.clone(), Arc::clone(&caches.databases));
    let offered = move |namespace: Option<&str>| {
        for database in namespace.map_or_else(|| databases.all(), |it| databases.in_namespace(it)) {
            work_queues.backups.enqueue(&Key::of(&*database));
        }
        work_queues.stores.enqueue(&Key::global(""));
    };
    let (all, cache, touch) = (
        Api::all(client.clone()),
        Arc::clone(&caches.stores),
        offered.clone(),
    );
    tokio::spawn(cache::run_watch(
        all,
        String::new(),
        Config::default(),
        cache,
        move |_| touch(None),
    ));
    let (all, cache) = (Api::all(client.clone()), Arc::clone(&caches.namespaces));
    let on_change = move |key: Key| offered(Some(&key.name));
    tokio::spawn(cache::run_watch(
        all,
        String::new(),
        Config::default(),
        cache,
        on_change,
    ));
}

/// Watches the backup, restore, archiver and probe pods in the operator's namespace.
fn watch_movers(operator: &Arc<Operator<NetworkAgents>>, settings: &Settings, queues: &Queues) {
    let (shared, queues) = (Arc::clone(operator), queues.clone());
    let on_change = move |pod: Key| match mover_database(&pod) {
        Some(database) => {
            queues.backups.enqueue(&database);
            for waiting in shared.backup_waitlist.candidates() {
                queues.backups.enqueue(&waiting);
            }
        }
        None => queues.stores.enqueue(&Key::global("")),
    };
    let movers = Config::default().labels(&format!("{}={}", labels::NAME, labels::MOVER));
    let (own, cache) = (&settings.operator_namespace, &operator.caches.movers);
    watch_kind(&operator.client, own, movers, cache, on_change);
}

/// Enqueues the classes of images that are in use but have no DatabaseImage, for example after the
/// Kubernetes objects were restored.
async fn reinspect_lost_images(mut lost: watch::Receiver<LostImages>, classes: Arc<Queue>) {
    while lost.changed().await.is_ok() {
        for (class, _) in lost.borrow().values() {
            classes.enqueue(&Key::global(class));
        }
    }
}

fn start<C: Controller>(
    controller: C,
    workers: usize,
    queue: &Arc<Queue>,
    leadership: &Leadership,
    metrics: &Arc<Metrics>,
) {
    let metrics = Arc::clone(metrics);
    tokio::spawn(controller::run(
        controller,
        workers,
        Arc::clone(queue),
        leadership.subscribe(),
        move |outcome| metrics.count(outcome),
    ));
}

fn server_address(settings: &Settings) -> String {
    let port = settings.listen.port();
    let ip = &settings.pod_ip;
    if ip.contains(':') {
        format!("[{ip}]:{port}")
    } else {
        format!("{ip}:{port}")
    }
}

/// Spawns the watches that keep `caches` up to date. `scopes` contains namespace names, or one
/// empty string for all namespaces.
pub fn start_watches(client: &Client, scopes: &BTreeSet<String>, caches: &Caches, queues: &Queues) {
    for scope in scopes {
        watch_namespaced(client, scope, caches, queues);
        watch_sources(client, scope, caches, queues);
    }
    watch_global(client, caches, queues);
}

/// Selects the objects that Backlot manages.
fn managed() -> Config {
    Config::default().labels(&format!(
        "{}={}",
        labels::MANAGED_BY,
        labels::MANAGED_BY_VALUE
    ))
}

/// Watches the namespaced resources in `scope`, or in all namespaces if it is empty.
fn watch_namespaced(client: &Client, scope: &str, caches: &Caches, queues: &Queues) {
    let managed = managed();
    let all = || enqueue_into(&[&queues.databases, &queues.routes]);
    // For kinds that do not affect routes.
    let databases_only = || enqueue_into(&[&queues.databases]);
    let edited = enqueue_into(&[
        &queues.databases,
        &queues.routes,
        &queues.backups,
        &queues.accounts,
    ]);
    watch_kind(client, scope, Config::default(), &caches.databases, edited);
    watch_quotas(client, scope, caches, queues);
    watch_foreign_slices(client, scope, caches, queues);
    let (work_queues, operations) = (queues.clone(), Arc::clone(&caches.operations));
    let on_operation = move |key| match operations.get(&key).and_then(|it| restored(&it)) {
        Some(database) => work_queues.backups.enqueue(&database),
        None => work_queues.operations.enqueue(&key),
    };
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.operations,
        on_operation,
    );
    watch_kind(client, scope, managed.clone(), &caches.pods, all());
    watch_kind(client, scope, managed.clone(), &caches.slices, all());
    watch_kind(
        client,
        scope,
        managed.clone(),
        &caches.claims,
        databases_only(),
    );
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.accounts,
        enqueue_into(&[&queues.accounts]),
    );
    let (queue, all) = (Arc::clone(&queues.accounts), caches.clone());
    let lent = move |to: Key| {
        all.databases_of_accounts(&to)
            .iter()
            .for_each(|key| queue.enqueue_rate_limited(key));
    };
    let database_objects = enqueue_into(&[&queues.database_objects]);
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.database_objects,
        database_objects,
    );
    let labelled = Config::default().labels(labels::ACCOUNT);
    watch_kind(client, scope, labelled, &caches.account_secrets, lent);
    let linked = || enqueue_into(&[&queues.links]);
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.local_links,
        linked(),
    );
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.link_grants,
        linked(),
    );
    let readers = enqueue_into(&[&queues.databases, &queues.accounts, &queues.links]);
    watch_kind(client, scope, managed.clone(), &caches.secrets, readers);
    let on_service = enqueue_into(&[
        &queues.databases,
        &queues.routes,
        &queues.accounts,
        &queues.links,
    ]);
    watch_kind(client, scope, managed.clone(), &caches.services, on_service);
    watch_kind(
        client,
        scope,
        managed.clone(),
        &caches.budgets,
        databases_only(),
    );
    watch_kind(client, scope, managed, &caches.policies, databases_only());
}

/// Watches the quotas, whose status changes with the usage of their namespace.
fn watch_quotas(client: &Client, scope: &str, caches: &Caches, queues: &Queues) {
    let (queues, databases) = (queues.clone(), Arc::clone(&caches.databases));
    let on_change = move |quota: Key| {
        queues.quotas.enqueue(&quota);
        for database in databases.in_namespace(&quota.namespace) {
            if waits_for_quota(&database) {
                queues.databases.enqueue_rate_limited(&Key::of(&*database));
            }
        }
    };
    watch_kind(client, scope, Config::default(), &caches.quotas, on_change);
}

/// Watches the EndpointSlices that could take a share of a Database's traffic. Few exist, because
/// the selector excludes those of Services with a pod selector.
fn watch_foreign_slices(client: &Client, scope: &str, caches: &Caches, queues: &Queues) {
    let selector = format!(
        "{},{}!={},{}!={}",
        labels::SERVICE_NAME,
        labels::MANAGED_BY,
        labels::MANAGED_BY_VALUE,
        labels::SLICE_MANAGED_BY,
        labels::KUBERNETES_SLICE_CONTROLLER
    );
    let (queue, databases) = (Arc::clone(&queues.databases), Arc::clone(&caches.databases));
    // The name of each Service of a Database starts with the Database's name.
    let on_change = move |service: Key| {
        for database in databases.in_namespace(&service.namespace) {
            let key = Key::of(&*database);
            if service.name.starts_with(&key.name) {
                queue.enqueue_rate_limited(&key);
            }
        }
    };
    let config = Config::default().labels(&selector);
    watch_kind(client, scope, config, &caches.foreign_slices, on_change);
}

/// Watches the users' ConfigMaps and Secrets that Databases may read.
fn watch_sources(client: &Client, scope: &str, caches: &Caches, queues: &Queues) {
    let readable = || Config::default().labels(&format!("{}=true", labels::READABLE));
    let enqueue_readers = |kind: fn(String) -> Source| {
        let (queue, caches) = (Arc::clone(&queues.databases), caches.clone());
        move |key: Key| {
            for reader in caches.readers_of(&key.namespace, &kind(key.name)) {
                queue.enqueue_rate_limited(&reader);
            }
        }
    };
    let (maps, secrets) = (&caches.readable_config_maps, &caches.readable_secrets);
    let on_change = enqueue_readers(Source::ConfigMap);
    watch_kind(client, scope, readable(), maps, on_change);
    let on_change = enqueue_readers(Source::Secret);
    watch_kind(client, scope, readable(), secrets, on_change);
}

/// Watches volumes, classes and inspected images. A class change enqueues the Databases that use
/// it.
fn watch_global(client: &Client, caches: &Caches, queues: &Queues) {
    let volumes: Api<Item<PersistentVolume>> = Api::all(client.clone());
    let cache = Arc::clone(&caches.volumes);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::run_watch(volumes, everywhere, config, cache, |_| {}));

    let images: Api<Item<DatabaseImage>> = Api::all(client.clone());
    // The class controller recreates a deleted DatabaseImage.
    let (queue, classes) = (Arc::clone(&queues.classes), Arc::clone(&caches.classes));
    let on_change = move |_| classes.keys().iter().for_each(|key| queue.enqueue(key));
    let cache = Arc::clone(&caches.images);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::run_watch(
        images, everywhere, config, cache, on_change,
    ));

    let classes: Api<Item<DatabaseClass>> = Api::all(client.clone());
    let (queues, databases) = (queues.clone(), Arc::clone(&caches.databases));
    let on_change = move |key: Key| {
        let databases = databases.all();
        let users = databases.iter().filter(|it| it.spec.class_name == key.name);
        users.for_each(|database| queues.touch(&Key::of(&**database)));
        queues.classes.enqueue(&key);
    };
    let cache = Arc::clone(&caches.classes);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::run_watch(
        classes, everywhere, config, cache, on_change,
    ));
}

async fn update_gauges(
    operator: Arc<Operator<NetworkAgents>>,
    epoch: watch::Receiver<Option<u64>>,
    metrics: Arc<Metrics>,
) {
    loop {
        let number = epoch.borrow().unwrap_or(0);
        metrics.epoch.set(i64::try_from(number).unwrap_or(i64::MAX));
        let watched = operator.agents.watched();
        metrics
            .members_watched
            .set(i64::try_from(watched).unwrap_or(i64::MAX));
        tokio::time::sleep(Duration::from_secs(5)).await;
    }
}
