//! The sites: `inventory` says which there are, `credentials` or a [`tunnel`] give a client for one, and `follow` keeps its
//! Databases in the view.
//!
//! Invariant: each site has a task of its own, which waits for no other, and is begun anew when the site's entry changes.

mod credentials;
mod follow;
mod inventory;
pub mod tunnel;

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
use inventory::{Inventory, Way};
use tunnel::Tunnels;

/// A connection that has lasted so long is made anew once before its site counts as away: credentials expire, and load
/// balancers close connections.
const STEADY: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

struct Sites {
    hub: Arc<Hub>,
    settings: Settings,
    tunnels: Arc<Tunnels>,
}

type Tasks = BTreeMap<String, (Way, JoinHandle<()>)>;

/// Engages every site from now on. Returns once it is known which there are, with the server at which they dial in.
pub async fn start(hub: &Arc<Hub>, settings: Settings) -> Router {
    let inventory = Inventory::watch(&hub.client, &settings).await;
    let sites = Arc::new(Sites {
        hub: Arc::clone(hub),
        settings,
        tunnels: Arc::default(),
    });
    let app = tunnel::app(Arc::clone(&sites.tunnels));
    let mut tasks = Tasks::new();
    sites.adjust(&mut tasks, inventory.sites()).await;
    tokio::spawn(async move {
        loop {
            inventory.changed().await;
            sites.adjust(&mut tasks, inventory.sites()).await;
        }
    });
    app
}

impl Sites {
    async fn adjust(self: &Arc<Self>, tasks: &mut Tasks, wanted: BTreeMap<String, Way>) {
        let outdated: Vec<_> = tasks
            .extract_if(.., |site, (way, _)| wanted.get(site) != Some(way))
            .collect();
        for (site, (_, task)) in outdated {
            task.abort();
            // It must not write to the view after this.
            let _ = task.await;
            self.tunnels.forget(&site);
            if !wanted.contains_key(&site) {
                tracing::info!(site, "removed");
                self.hub.view.remove_site(&site);
            }
        }
        for (site, way) in wanted {
            tasks.entry(site.clone()).or_insert_with(|| {
                self.hub.view.add_site(&site, way.source());
                (
                    way.clone(),
                    tokio::spawn(Arc::clone(self).keep_connected(site, way)),
                )
            });
        }
    }

    async fn keep_connected(self: Arc<Self>, site: String, way: Way) {
        let mut pause = Duration::ZERO;
        loop {
            let mut listed = None;
            let Err(error) = Box::pin(self.connect_once(&site, &way, &mut listed)).await;
            if listed.is_some_and(|at| at.elapsed() >= STEADY) {
                pause = Duration::ZERO;
                continue;
            }
            let why = error
                .downcast::<kube::Error>()
                .map_or_else(|other| describe(&*other), |it| Failure::from(it).message);
            tracing::warn!(site, why = backlot_core::fleet::summary::line(&why), "away");
            self.hub.view.disconnect(&site, &why);
            // One that dials in must find the hub waiting.
            let longest = if matches!(way, Way::DialIn { .. }) {
                Duration::from_secs(1)
            } else {
                LONGEST_PAUSE
            };
            pause = (pause * 2 + Duration::from_secs(1)).min(longest);
            sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
        }
    }

    /// One connection, to its end; `listed` is when the site had listed its Databases.
    async fn connect_once(
        &self,
        site: &str,
        way: &Way,
        listed: &mut Option<Instant>,
    ) -> Result<Infallible> {
        let (client, lifetime) = match way {
            Way::Local => (self.hub.client.clone(), Duration::MAX),
            Way::DialIn { token } => (self.tunnels.accept(site, token).await?, Duration::MAX),
            Way::Kubeconfig(text) => credentials::from_kubeconfig(text, &self.settings).await?,
            Way::ClusterProfile(offers) => {
                credentials::from_profile(offers, &self.settings).await?
            }
            Way::Invalid { why, .. } => bail!("{why}"),
        };
        let followed = timeout(lifetime, follow::follow(&self.hub, site, client, listed)).await;
        followed
            .ok()
            .context("the plugin's credentials expire too soon")?
    }
}
