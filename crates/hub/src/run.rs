//! Starts the hub or a standalone console. Each type of client has its own port.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Result, bail};
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use backlot_console::cluster::Cluster;
use backlot_console::memory::MemoryBudget;
use backlot_console::{Authenticator, Backend, Console, Prometheus};
use backlot_kubeio::deadline::with_deadlines;
use backlot_kubeio::leadership::{Leadership, SeenEpoch};
use http::StatusCode;
use kube::config::AuthInfo;
use kube::{Api, Client, Config};
use tokio::net::TcpListener;

use crate::context::Hub;
use crate::settings::{ConsoleSettings, PrometheusSettings, Settings};
use crate::{api, certificates, https, links, meters, rollouts, sites, standby};

const API_PORT: u16 = 6443;
const DIAL_IN_PORT: u16 = 7443;
const CONSOLE_PORT: u16 = 8443;
const METRICS_PORT: u16 = 8080;
const LEASE: &str = "backlot-hub";
/// How long the hub waits for its sites (managed Kubernetes clusters) at startup, so that watchers
/// do not see Databases disappear and reappear.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of this replica that its plain HTTP port reports.
struct Replica {
    leadership: Leadership,
    /// Whether this replica has served or forwarded. It stays ready during a takeover, because
    /// waiting connections are served afterwards.
    is_ready: AtomicBool,
    /// Renders the metrics, once this replica leads.
    metrics: OnceLock<Box<dyn Fn() -> String + Send + Sync>>,
}

/// Runs a replica of the hub in the cluster and namespace of `config` until `shutdown` completes.
///
/// # Errors
///
/// Fails if `config` is invalid, the certificates cannot be loaded, a port cannot be bound, or this
/// replica loses its leadership. The process must then exit, which stops the controllers.
pub async fn run(
    config: Config,
    settings: Settings,
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let client = with_deadlines(&config.clone().try_into()?);
    let leases = Api::default_namespaced(client.clone());
    let host = settings.pod_ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
    let address = SocketAddr::new(host, METRICS_PORT).to_string();
    let replica = Arc::new(Replica {
        leadership: Leadership::new(
            leases,
            LEASE,
            &settings.pod_name,
            address,
            SeenEpoch::default(),
        )?,
        is_ready: AtomicBool::new(false),
        metrics: OnceLock::new(),
    });
    let plain = axum::serve(listen(METRICS_PORT).await?, probes(Arc::clone(&replica)));
    let outcome = tokio::select! {
        () = replica.leadership.run() => Ok(()),
        served = plain => Ok(served?),
        failed = Box::pin(stand_by_then_lead(&replica, client, config, settings)) => failed,
        () = shutdown => Ok(()),
    };
    replica.leadership.release().await;
    outcome
}

async fn stand_by_then_lead(
    replica: &Replica,
    client: Client,
    config: Config,
    settings: Settings,
) -> Result<()> {
    let api_listener = listen(API_PORT).await?;
    let dial_in_listener = listen(DIAL_IN_PORT).await?;
    let console_listener = listen(CONSOLE_PORT).await?;
    let (mut epoch, leader) = (
        replica.leadership.subscribe(),
        replica.leadership.other_leader(),
    );
    let become_ready = async {
        drop(leader.clone().wait_for(Option::is_some).await);
        replica.is_ready.store(true, Ordering::Relaxed);
    };
    let forwarding = futures::future::join4(
        standby::forward(&api_listener, API_PORT, leader.clone()),
        standby::forward(&dial_in_listener, DIAL_IN_PORT, leader.clone()),
        standby::forward(&console_listener, CONSOLE_PORT, leader.clone()),
        become_ready,
    );
    tokio::select! {
        elected = epoch.wait_for(Option::is_some) => drop(elected?),
        _ = forwarding => {}
    }

    let hub = Arc::new(Hub::new(client));
    let tls = certificates::load_and_refresh(hub.client.clone()).await?;
    let dial_in = sites::start(&hub, settings.clone()).await;
    tokio::spawn(https::serve(dial_in_listener, tls.public.clone(), dial_in));
    let _ = tokio::time::timeout(INITIAL_SYNC_TIMEOUT, hub.view.all_connected()).await;

    tokio::spawn(meters::run(Arc::clone(&hub)));
    let (rollouts, links) = (rollouts::start(&hub), links::start(&hub));
    tokio::spawn(https::serve(api_listener, tls.front_proxy, api::app(&hub)));
    if settings.console {
        let console = console(
            hub.clone(),
            Arc::clone(&hub.memory),
            config,
            settings.prometheus,
        )?;
        tokio::spawn(https::serve(console_listener, tls.public, console));
    }
    let metrics = move || hub.metrics.text(&hub.view, &rollouts.all(), &links.all());
    replica.metrics.get_or_init(|| Box::new(metrics));
    replica.is_ready.store(true, Ordering::Relaxed);
    tracing::info!("hub started");
    epoch.wait_for(Option::is_none).await?;
    bail!("this replica is no longer the leader, and restarts as a standby")
}

fn probes(replica: Arc<Replica>) -> Router {
    type Shared = State<Arc<Replica>>;
    let ready = async |replica: Shared| {
        let is_ready = replica.is_ready.load(Ordering::Relaxed);
        is_ready
            .then_some("ok")
            .ok_or(StatusCode::SERVICE_UNAVAILABLE)
    };
    let prove = async |replica: Shared, Path(challenge): Path<String>| {
        replica
            .leadership
            .prove(&challenge)
            .ok_or(StatusCode::SERVICE_UNAVAILABLE)
    };
    let metrics = async |replica: Shared| replica.metrics.get().map(|it| it()).unwrap_or_default();
    Router::new()
        .route("/healthz", get("ok"))
        .route("/readyz", get(ready))
        .route("/leader/{challenge}", get(prove))
        .route("/metrics", get(metrics))
        .with_state(replica)
}

/// Serves the console for the cluster of `config`, without a hub. Returns only on failure.
///
/// # Errors
///
/// Fails if `config` is invalid, the certificate cannot be loaded, or a port cannot be bound.
pub async fn run_console(config: Config, settings: ConsoleSettings) -> Result<()> {
    let client = with_deadlines(&config.clone().try_into()?);
    let tls = certificates::for_console(settings.tls_directory, &config.default_namespace)?;
    let backend = Cluster::start(
        client,
        settings.namespaces,
        config.default_namespace.clone(),
    );
    let console = console(backend, Arc::default(), config, settings.prometheus)?;
    tokio::spawn(https::serve(listen(CONSOLE_PORT).await?, tls, console));
    let plain = Router::new().route("/healthz", get("ok"));
    Ok(axum::serve(listen(METRICS_PORT).await?, plain).await?)
}

fn console(
    backend: Arc<dyn Backend>,
    memory: Arc<MemoryBudget>,
    mut config: Config,
    prometheus: PrometheusSettings,
) -> Result<Router> {
    config.auth_info = AuthInfo::default();
    let PrometheusSettings {
        prometheus_url,
        prometheus_site_label,
    } = prometheus;
    let prometheus = prometheus_url.map(|url| Prometheus::at_url(url, prometheus_site_label));
    Ok(backlot_console::app(Console {
        backend,
        authenticator: Authenticator::tokens(sites::limits::for_requests(config.try_into()?)),
        prometheus: prometheus.transpose()?,
        memory,
    }))
}

async fn listen(port: u16) -> std::io::Result<TcpListener> {
    let addresses: [SocketAddr; 2] = [
        (Ipv6Addr::UNSPECIFIED, port).into(),
        (Ipv4Addr::UNSPECIFIED, port).into(),
    ];
    TcpListener::bind(&addresses[..]).await
}
