//! The interface between the console and the source of its data: one cluster, or a hub.

use std::sync::Arc;

use async_trait::async_trait;
use backlot_api::fleet::{Address, FleetDatabase, FleetSite, FleetUsage};
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::UserInfo;
use kube::Client;

use crate::failure::Failure;

/// An authenticated user.
#[derive(Clone)]
pub struct User {
    /// The identity that the API server reported.
    pub info: UserInfo,
    /// A client with the user's credentials, for the cluster that authenticated the user.
    pub client: Client,
}

impl User {
    /// Returns the Kubernetes user name.
    pub fn name(&self) -> &str {
        self.info.username.as_deref().unwrap_or_default()
    }
}

/// Returns the name under which the requests, sessions and memory of `user` are counted. All service
/// accounts of a namespace share one, because a tenant can create any number of them.
pub(crate) fn tenant(user: &str) -> &str {
    match user.rsplit_once(':') {
        Some((namespace, _)) if user.starts_with("system:serviceaccount:") => namespace,
        _ => user,
    }
}

/// A source of Databases.
pub trait Backend: Send + Sync {
    /// Whether Databases are in several Kubernetes clusters (sites). Such a backend also has
    /// rollouts, links and usage records.
    fn is_hub(&self) -> bool;

    /// Returns what `user` can access during one request.
    ///
    /// # Errors
    ///
    /// Fails if the user has too many open requests.
    fn scope(self: Arc<Self>, user: &User) -> Result<Box<dyn Scope>, Failure>;

    /// Returns the time since which the operator of `site` has been down, if it is.
    fn operator_down_since(&self, site: &str) -> Option<Timestamp>;
}

/// What one user can access. Every method fails if an authorization check cannot be completed.
#[async_trait]
pub trait Scope: Send + Sync {
    /// Returns the Databases and sites that the user may list.
    async fn inventory(&self) -> Result<Inventory, Failure>;

    /// Returns a client for the cluster of the Database at `at`, to be used only for `purpose`.
    /// Fails with 403 if the user may not do that, and with 503 if the site is unreachable. The
    /// cluster can still deny the client's requests.
    async fn client(&self, purpose: Purpose, at: &Address) -> Result<Client, Failure>;

    /// Returns the last known state of a Database at an unreachable site, if the user may see it.
    async fn last_known(&self, _at: &Address) -> Result<Option<Arc<FleetDatabase>>, Failure> {
        Ok(None)
    }

    /// Returns the usage records that the user may list.
    async fn usages(&self) -> Result<Vec<Arc<FleetUsage>>, Failure> {
        Ok(vec![])
    }
}

/// The Databases and sites that a user may list.
#[derive(Default)]
pub struct Inventory {
    /// Summaries of the Databases.
    pub databases: Vec<Arc<FleetDatabase>>,
    /// The sites of a hub.
    pub sites: Vec<Arc<FleetSite>>,
    /// Reasons why `databases` may be incomplete or outdated.
    pub warnings: Vec<String>,
}

/// What the console is going to do with a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Read a Database and the objects that describe it.
    View,
    /// Read the logs of members, which can contain application data.
    Logs,
    /// Create a Database.
    Create,
    /// Edit, back up or restart a Database.
    Update,
    /// Read credentials, query agents, manage accounts, or replace or delete data.
    Administer,
}
