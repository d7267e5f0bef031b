//! Connections to sites (managed Kubernetes clusters). `inventory` discovers the sites,
//! `credentials` or a [`tunnel`] provides a client for each, and `follow` synchronizes its
//! Databases into the hub's cache.
//!
//! Invariant: each site has an independent task, which is restarted when the site's configuration
//! changes.

mod credentials;
mod follow;
mod inventory;
pub(crate) mod limits;
pub mod tunnel;

use backlot_client::operator::Liveness;
use backlot_kubeio::errors::describe;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use axum::Router;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::context::Hub;
use crate::failure::Failure;
use crate::settings::Settings;
use inventory::{Connection, Inventory};
use tunnel::Tunnels;

/// A connection that lasted this long is retried once before the site (managed Kubernetes cluster)
/// is marked unreachable, because credentials expire and load balancers close connections.
const STABLE_CONNECTION_AGE: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// How long a site stays disconnected after it has sent too much.
const FLOODING_PAUSE: Duration = Duration::from_mins(1);

struct Sites {
    hub: Arc<Hub>,
    settings: Settings,
    tunnels: Arc<Tunnels>,
}

type Tasks = BTreeMap<String, (Connection, JoinHandle<()>)>;

/// Starts connecting to all sites (managed Kubernetes clusters). Waits for the initial site
/// discovery, and returns the router that accepts tunnels from sites.
pub async fn start(hub: &Arc<Hub>, settings: Settings) -> Router {
    let inventory = Inventory::watch(&hub.client, &settings).await;
    let sites = Arc::new(Sites {
        hub: Arc::clone(hub),
        settings,
        tunnels: Arc::default(),
    });
    let app = tunnel::app(Arc::clone(&sites.tunnels));
    let mut tasks = Tasks::new();
    sites.sync_tasks(&mut tasks, inventory.sites()).await;
    tokio::spawn(async move {
        loop {
            inventory.changed().await;
            sites.sync_tasks(&mut tasks, inventory.sites()).await;
        }
    });
    app
}

impl Sites {
    async fn sync_tasks(
        self: &Arc<Self>,
        tasks: &mut Tasks,
        desired: BTreeMap<String, Connection>,
    ) {
        let outdated: Vec<_> = tasks
            .extract_if(.., |site, (connection, _)| {
                desired.get(site) != Some(connection)
            })
            .collect();
        for (site, (_, task)) in outdated {
            task.abort();
            // Wait for the task to stop, so that it cannot update the view afterwards.
            let _ = task.await;
            self.tunnels.forget(&site);
            if !desired.contains_key(&site) {
                tracing::info!(site, "removed");
                self.hub.view.remove_site(&site);
            }
        }
        for (site, connection) in desired {
            tasks.entry(site.clone()).or_insert_with(|| {
                self.hub.view.add_site(&site, connection.source());
                (
                    connection.clone(),
                    tokio::spawn(Arc::clone(self).keep_connected(site, connection)),
                )
            });
        }
    }

    async fn keep_connected(self: Arc<Self>, site: String, connection: Connection) {
        let mut backoff = Duration::ZERO;
        // It outlasts connections, because an uninstalled operator leaves no trace at the site.
        let mut operator = Liveness::default();
        loop {
            let mut listed_at = None;
            let connected = self.connect_once(&site, &connection, &mut operator, &mut listed_at);
            let Err(error) = Box::pin(connected).await;
            let is_flooding = error.is::<limits::Flooding>();
            if !is_flooding && listed_at.is_some_and(|at| at.elapsed() >= STABLE_CONNECTION_AGE) {
                backoff = Duration::ZERO;
                continue;
            }
            let message = error
                .downcast::<kube::Error>()
                .map_or_else(|other| describe(&*other), |it| Failure::from(it).message);
            tracing::warn!(
                site,
                error = backlot_core::fleet::summary::sanitize_line(&message),
                "site is unreachable"
            );
            self.hub.view.disconnect(&site, &message);
            if is_flooding {
                sleep(FLOODING_PAUSE).await;
            }
            // Retry quickly, because a site can open a tunnel only while the hub is waiting for
            // one.
            let max_backoff = if matches!(connection, Connection::DialIn { .. }) {
                Duration::from_secs(1)
            } else {
                MAX_BACKOFF
            };
            backoff = (backoff * 2 + Duration::from_secs(1)).min(max_backoff);
            sleep(backoff.mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }

    /// Connects to a managed Kubernetes cluster and watches its Databases until the connection
    /// fails. Sets `listed_at` when the initial list of Databases completes.
    async fn connect_once(
        &self,
        site: &str,
        connection: &Connection,
        operator: &mut Liveness,
        listed_at: &mut Option<Instant>,
    ) -> Result<Infallible> {
        let (client, lifetime) = match connection {
            Connection::Local => (self.hub.client.clone(), Duration::MAX),
            Connection::DialIn { token } => {
                (self.tunnels.accept(site, token).await?, Duration::MAX)
            }
            Connection::Kubeconfig(text) => {
                credentials::from_kubeconfig(text, &self.settings).await?
            }
            Connection::ClusterProfile(offers) => {
                credentials::from_profile(offers, &self.settings).await?
            }
            Connection::Invalid { message, .. } => bail!("{message}"),
        };
        let namespaces = &self.settings.operator_namespaces;
        let following = follow::follow(&self.hub, site, client, namespaces, operator, listed_at);
        let followed = timeout(lifetime, following).await;
        followed.ok().context(
            "the credentials from the site's credential plugin expire too soon; \
                configure the plugin to issue longer-lived credentials",
        )?
    }
}
