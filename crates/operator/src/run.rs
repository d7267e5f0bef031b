//! Puts the parts together: caches, queues, controllers, leadership, server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backlot_api::{DatabaseClass, DatabaseImage, labels};
use backlot_core::model::names;
use backlot_core::model::snapshot::OperatorFacts;
use backlot_kubeio::cache::{self, Key};
use backlot_kubeio::controller::{Controller, touch_when_leading, work};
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
use crate::controllers::accounts::Accounts;
use crate::controllers::backup::outcomes::restored;
use crate::controllers::backup::{Protection, Stores};
use crate::controllers::class::{Classes, Inspector};
use crate::controllers::database::reconcile::Databases;
use crate::controllers::database_object::Declared;
use crate::controllers::links::Links;
use crate::controllers::operation::Acts;
use crate::controllers::quota_status::Quotas;
use crate::controllers::routes::Routes;
use crate::runtime::caches::Caches;
use crate::runtime::context::{LostImages, Operator};
use crate::runtime::metrics::Metrics;
use crate::runtime::queues::Queues;
use crate::runtime::server;
use crate::runtime::watch::{touching, watch_kind};
use crate::security::metrics_certificate;
use crate::settings::Settings;

/// Name of the Lease of the operator's replicas.
const LEASE: &str = "backlot-operator";

/// Runs the operator until it is told to stop, against the cluster that it runs in or that the
/// kubeconfig names.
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

/// Runs the operator with `client` until `terminated`.
pub async fn run_with(
    client: Client,
    settings: Settings,
    metrics: Arc<Metrics>,
    terminated: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let client = deadline::with_deadlines(&client);
    let caches = Caches::default();
    let queues = Queues::new(&caches);
    let news = queues.clone();
    let mut operator = Operator::new(
        client.clone(),
        caches.clone(),
        NetworkAgents::new(move |key| news.hear(key)),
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
    let scopes = Arc::new(settings.scopes());
    let observed = server::Observed {
        metrics: Arc::clone(&metrics),
        caches: caches.clone(),
        scopes: Arc::clone(&scopes),
        leadership: Arc::clone(&leadership),
    };
    let listener = server::listen(settings.listen).await?;
    tokio::spawn(async move { axum::serve(listener, server::app(observed)).await });
    keep(&client, &scopes, &caches, &queues);
    keep_backups(&client, &settings, &caches, &queues);
    keep_tls_routes(&client, &settings, &caches, &queues);
    while !caches.are_ready(&scopes) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let candidate = Arc::clone(&leadership);
    tokio::spawn(async move { candidate.run().await });
    start_controllers(&operator, &queues, &leadership, &settings, &metrics);
    start_protection(&operator, &queues, &leadership, &metrics);
    start_quotas(&operator, &queues, &leadership, &metrics);
    tokio::spawn(keep_gauges(operator, leadership.subscribe(), metrics));

    terminated.await;
    tracing::info!("stops; databases go on");
    leadership.release().await;
    Ok(())
}

fn start_controllers(
    operator: &Arc<Operator<NetworkAgents>>,
    queues: &Queues,
    leadership: &Leadership,
    settings: &Settings,
    metrics: &Arc<Metrics>,
) {
    let classes = Classes {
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
    tokio::spawn(look_again(lost, Arc::clone(&queues.classes)));
    let databases = Databases(Arc::clone(operator));
    let routes = Routes::new(Arc::clone(operator));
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
    let acts = Acts::new(Arc::clone(operator));
    start(acts, 4, &queues.operations, leadership, metrics);
    start(
        Accounts(Arc::clone(operator)),
        2,
        &queues.accounts,
        leadership,
        metrics,
    );
    let declared = Declared(Arc::clone(operator));
    start(declared, 2, &queues.declared, leadership, metrics);
    let links = Links(Arc::clone(operator));
    start(links, 4, &queues.links, leadership, metrics);
    let look_at = |queue: &Arc<Queue>, all: fn(&Caches) -> Vec<Key>| {
        let (queue, caches) = (Arc::clone(queue), operator.caches.clone());
        tokio::spawn(touch_when_leading(
            queue,
            leadership.subscribe(),
            move || all(&caches),
        ));
    };
    look_at(&queues.databases, |it| it.databases.keys());
    look_at(&queues.routes, |it| it.databases.keys());
    look_at(&queues.classes, |it| it.classes.keys());
    look_at(&queues.operations, |it| it.operations.keys());
    look_at(&queues.declared, |it| it.declared.keys());
    look_at(&queues.links, |it| {
        [it.link_halves.keys(), it.databases.keys()].concat()
    });
    look_at(&queues.accounts, |it| {
        [it.accounts.keys(), it.databases.keys()].concat()
    });
}

fn start_quotas(
    operator: &Operator<NetworkAgents>,
    queues: &Queues,
    leadership: &Leadership,
    metrics: &Arc<Metrics>,
) {
    let quotas = Quotas {
        client: operator.client.clone(),
        caches: operator.caches.clone(),
    };
    start(quotas, 1, &queues.quotas, leadership, metrics);
    let cache = Arc::clone(&operator.caches.quotas);
    let all = move || cache.keys();
    let queue = Arc::clone(&queues.quotas);
    tokio::spawn(touch_when_leading(queue, leadership.subscribe(), all));
}

fn start_protection(
    operator: &Arc<Operator<NetworkAgents>>,
    queues: &Queues,
    leadership: &Leadership,
    metrics: &Arc<Metrics>,
) {
    // One worker: it counts the backups that a store takes at once, and waits for nobody but the API server.
    start(
        Protection::new(Arc::clone(operator)),
        1,
        &queues.protection,
        leadership,
        metrics,
    );
    start(
        Stores::new(Arc::clone(operator)),
        1,
        &queues.stores,
        leadership,
        metrics,
    );
    let caches = operator.caches.clone();
    let all = move || {
        let movers = caches.movers.keys();
        let moved = movers.iter().filter_map(moved).collect();
        [caches.databases.keys(), caches.backups.keys(), moved].concat()
    };
    let queue = Arc::clone(&queues.protection);
    tokio::spawn(touch_when_leading(queue, leadership.subscribe(), all));
    let queue = Arc::clone(&queues.stores);
    tokio::spawn(touch_when_leading(queue, leadership.subscribe(), || {
        vec![Key::global("")]
    }));
}

/// The Database whose mover a pod is.
fn moved(pod: &Key) -> Option<Key> {
    let (namespace, name) = names::moved(&pod.name)?;
    let (namespace, name) = (namespace.to_owned(), name.to_owned());
    Some(Key { namespace, name })
}

/// Watches routes of Gateways from when there is one: most clusters have no such kind.
fn keep_tls_routes(client: &Client, settings: &Settings, caches: &Caches, queues: &Queues) {
    let (client, scopes, caches) = (client.clone(), settings.scopes(), caches.clone());
    let databases = Arc::clone(&queues.databases);
    tokio::spawn(async move {
        caches.tls_routes_needed.notified().await;
        for scope in scopes {
            let touched = touching(&[&databases]);
            watch_kind(&client, &scope, ours(), &caches.tls_routes, touched);
        }
    });
}

/// Watches what backups need. Databases go on without it, also where its definitions are not installed.
fn keep_backups(client: &Client, settings: &Settings, caches: &Caches, queues: &Queues) {
    for scope in settings.scopes() {
        let touched = touching(&[&queues.protection]);
        watch_kind(client, &scope, Config::default(), &caches.backups, touched);
    }
    let (client_then, scopes, all) = (client.clone(), settings.scopes(), caches.clone());
    let protection = Arc::clone(&queues.protection);
    tokio::spawn(async move {
        all.snapshots_needed.notified().await;
        for scope in scopes {
            let touched = touching(&[&protection]);
            watch_kind(&client_then, &scope, ours(), &all.volume_snapshots, touched);
        }
    });
    // A store or a namespace's labels may give Databases a default.
    let (news, databases) = (queues.clone(), Arc::clone(&caches.databases));
    let offered = move |namespace: Option<&str>| {
        let keys = databases.keys().into_iter();
        let concerned = keys.filter(|key| namespace.is_none_or(|it| it == key.namespace));
        concerned.for_each(|key| news.protection.touch(&key));
        news.stores.touch(&Key::global(""));
    };
    let (all, cache, touch) = (
        Api::all(client.clone()),
        Arc::clone(&caches.stores),
        offered.clone(),
    );
    tokio::spawn(cache::keep(
        all,
        String::new(),
        Config::default(),
        cache,
        move |_| touch(None),
    ));
    let (all, cache) = (Api::all(client.clone()), Arc::clone(&caches.namespaces));
    let touched = move |key: Key| offered(Some(&key.name));
    tokio::spawn(cache::keep(
        all,
        String::new(),
        Config::default(),
        cache,
        touched,
    ));

    let (own, news) = (settings.operator_namespace.clone(), queues.clone());
    let movers = Config::default().labels(&format!("{}={}", labels::NAME, labels::MOVER));
    let touched = move |pod: Key| match moved(&pod) {
        Some(database) => news.protection.touch(&database),
        None => news.stores.touch(&Key::global("")),
    };
    let (pods, cache) = (
        Api::namespaced(client.clone(), &own),
        Arc::clone(&caches.movers),
    );
    tokio::spawn(cache::keep(pods, own, movers, cache, touched));
}

/// Has classes look again at images that databases run and nobody knows any more, as after a restore.
async fn look_again(mut lost: watch::Receiver<LostImages>, classes: Arc<Queue>) {
    while lost.changed().await.is_ok() {
        for (class, _) in lost.borrow().values() {
            classes.touch(&Key::global(class));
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
    let controller = Arc::new(controller);
    for _ in 0..workers {
        let metrics = Arc::clone(metrics);
        tokio::spawn(work(
            Arc::clone(&controller),
            Arc::clone(queue),
            leadership.subscribe(),
            move |outcome| metrics.count(outcome),
        ));
    }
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

/// Has the caches follow the API server for ever; `scopes` are namespaces, or one empty for all.
pub fn keep(client: &Client, scopes: &BTreeSet<String>, caches: &Caches, queues: &Queues) {
    for scope in scopes {
        watch_namespaced(client, scope, caches, queues);
    }
    watch_global(client, caches, queues);
}

/// Only what Backlot has made.
fn ours() -> Config {
    Config::default().labels(&format!(
        "{}={}",
        labels::MANAGED_BY,
        labels::MANAGED_BY_VALUE
    ))
}

/// Watches what lives in namespaces: one of them, or all for an empty `scope`.
fn watch_namespaced(client: &Client, scope: &str, caches: &Caches, queues: &Queues) {
    let ours = ours();
    let all = || touching(&[&queues.databases, &queues.routes]);
    // No route depends on the others.
    let one = || touching(&[&queues.databases]);
    let edited = touching(&[
        &queues.databases,
        &queues.routes,
        &queues.protection,
        &queues.accounts,
    ]);
    watch_kind(client, scope, Config::default(), &caches.databases, edited);
    // A Database that is refused is looked at every few seconds anyway.
    let quotas = touching(&[&queues.quotas]);
    watch_kind(client, scope, Config::default(), &caches.quotas, quotas);
    let (news, operations) = (queues.clone(), Arc::clone(&caches.operations));
    let asked = move |key| match operations.get(&key).and_then(|it| restored(&it)) {
        Some(database) => news.protection.touch(&database),
        None => news.operations.touch(&key),
    };
    watch_kind(client, scope, Config::default(), &caches.operations, asked);
    watch_kind(client, scope, ours.clone(), &caches.pods, all());
    watch_kind(client, scope, ours.clone(), &caches.slices, all());
    watch_kind(client, scope, ours.clone(), &caches.claims, one());
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.accounts,
        touching(&[&queues.accounts]),
    );
    let (queue, all) = (Arc::clone(&queues.accounts), caches.clone());
    let lent = move |to: Key| {
        all.borrowers(&to)
            .iter()
            .for_each(|key| queue.touch_paced(key));
    };
    let declared = touching(&[&queues.declared]);
    watch_kind(client, scope, Config::default(), &caches.declared, declared);
    let labelled = Config::default().labels(labels::ACCOUNT);
    watch_kind(client, scope, labelled, &caches.lent, lent);
    let linked = || touching(&[&queues.links]);
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.link_halves,
        linked(),
    );
    watch_kind(
        client,
        scope,
        Config::default(),
        &caches.link_grants,
        linked(),
    );
    let readers = touching(&[&queues.databases, &queues.accounts, &queues.links]);
    watch_kind(client, scope, ours.clone(), &caches.secrets, readers);
    let doors = touching(&[&queues.databases, &queues.links]);
    watch_kind(client, scope, ours.clone(), &caches.services, doors);
    watch_kind(client, scope, ours.clone(), &caches.budgets, one());
    watch_kind(client, scope, ours, &caches.policies, one());
}

/// Watches volumes, classes and inspected images. A class touches the Databases that name it.
fn watch_global(client: &Client, caches: &Caches, queues: &Queues) {
    let volumes: Api<Item<PersistentVolume>> = Api::all(client.clone());
    let cache = Arc::clone(&caches.volumes);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::keep(volumes, everywhere, config, cache, |_| {}));

    let images: Api<Item<DatabaseImage>> = Api::all(client.clone());
    // One that somebody deleted is made again by the class that names it.
    let (queue, classes) = (Arc::clone(&queues.classes), Arc::clone(&caches.classes));
    let touched = move |_| classes.keys().iter().for_each(|key| queue.touch(key));
    let cache = Arc::clone(&caches.images);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::keep(images, everywhere, config, cache, touched));

    let classes: Api<Item<DatabaseClass>> = Api::all(client.clone());
    let (queues, databases) = (queues.clone(), Arc::clone(&caches.databases));
    let touched = move |key: Key| {
        let databases = databases.all();
        let users = databases.iter().filter(|it| it.spec.class_name == key.name);
        users.for_each(|database| queues.touch(&Key::of(&**database)));
        queues.classes.touch(&key);
    };
    let cache = Arc::clone(&caches.classes);
    let (everywhere, config) = (String::new(), Config::default());
    tokio::spawn(cache::keep(classes, everywhere, config, cache, touched));
}

async fn keep_gauges(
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
