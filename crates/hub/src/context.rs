//! Shared state of the hub.

use std::sync::Arc;

use backlot_console::limiter::RequestLimiter;
use backlot_console::memory::MemoryBudget;
use kube::Client;
use tokio::sync::Semaphore;

use crate::metrics::Metrics;
use crate::view::View;

/// Includes the watches of kubectl and other clients of the fleet API.
const MAX_REQUESTS_PER_USER: usize = 32;

/// State shared by the hub's servers and controllers.
pub struct Hub {
    /// Client for the hub cluster. It uses the hub's service account and namespace.
    pub client: Client,
    /// The last known state of all sites (managed Kubernetes clusters).
    pub view: View,
    pub(crate) metrics: Metrics,
    pub(crate) limiter: RequestLimiter,
    /// Limits the number of concurrent access reviews.
    pub(crate) reviews: Semaphore,
    /// The memory for the console's requests and for the dry runs of rollouts.
    pub(crate) memory: Arc<MemoryBudget>,
}

impl Hub {
    /// Creates a hub that has no sites or Databases yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            view: View::default(),
            metrics: Metrics::default(),
            limiter: RequestLimiter::new(MAX_REQUESTS_PER_USER),
            reviews: Semaphore::new(32),
            memory: Arc::default(),
        }
    }
}
