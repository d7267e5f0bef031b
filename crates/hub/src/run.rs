//! Starts the hub's controllers and servers. Each type of client has its own port.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use backlot_kubeio::deadline::with_deadlines;
use kube::Config;
use kube::config::AuthInfo;
use tokio::net::TcpListener;

use crate::context::Hub;
use crate::settings::Settings;
use crate::{api, certificates, https, links, meters, page, rollouts, sites};

const API_PORT: u16 = 6443;
const DIAL_IN_PORT: u16 = 7443;
const PAGE_PORT: u16 = 8443;
const METRICS_PORT: u16 = 8080;
/// How long the hub waits for its sites (managed Kubernetes clusters) at startup, so that watchers
/// do not see Databases disappear and reappear.
const INITIAL_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the hub in the cluster and namespace of `config`. Returns only on failure.
///
/// # Errors
///
/// Fails if `config` is invalid, the certificates cannot be loaded, or a port cannot be bound.
pub async fn run(mut config: Config, settings: Settings) -> anyhow::Result<()> {
    let hub = Arc::new(Hub::new(with_deadlines(&config.clone().try_into()?)));
    let tls = certificates::load_and_refresh(hub.client.clone()).await?;
    let dial_in = sites::start(&hub, settings.clone()).await;
    tokio::spawn(https::serve(
        listen(DIAL_IN_PORT).await?,
        tls.public.clone(),
        dial_in,
    ));
    let _ = tokio::time::timeout(INITIAL_SYNC_TIMEOUT, hub.view.all_connected()).await;

    tokio::spawn(meters::run(Arc::clone(&hub)));
    let rollouts = rollouts::start(&hub);
    let links = links::start(&hub);
    tokio::spawn(https::serve(
        listen(API_PORT).await?,
        tls.front_proxy,
        api::app(&hub),
    ));
    if settings.page {
        config.auth_info = AuthInfo::default();
        let page = page::app(&hub, with_deadlines(&config.try_into()?));
        tokio::spawn(https::serve(listen(PAGE_PORT).await?, tls.public, page));
    }
    let metrics =
        move || std::future::ready(hub.metrics.text(&hub.view, &rollouts.all(), &links.all()));
    let plain = Router::new()
        .route("/healthz", get("ok"))
        .route("/metrics", get(metrics));
    tracing::info!("hub started");
    Ok(axum::serve(listen(METRICS_PORT).await?, plain).await?)
}

async fn listen(port: u16) -> std::io::Result<TcpListener> {
    let addresses: [SocketAddr; 2] = [
        (Ipv6Addr::UNSPECIFIED, port).into(),
        (Ipv4Addr::UNSPECIFIED, port).into(),
    ];
    TcpListener::bind(&addresses[..]).await
}
