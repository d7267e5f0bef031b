//! What the parts of the hub share.

use kube::Client;
use tokio::sync::Semaphore;

use crate::metrics::Metrics;
use crate::seats::Seats;
use crate::view::View;

/// What the parts of the hub share.
pub struct Hub {
    /// Its own cluster, with its own account; the default namespace is its own.
    pub client: Client,
    /// What it knows of sites.
    pub view: View,
    pub(crate) metrics: Metrics,
    pub(crate) seats: Seats,
    /// Bounds the questions about rights that the API server gets at once.
    pub(crate) reviews: Semaphore,
}

impl Hub {
    /// One that knows no site yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            view: View::default(),
            metrics: Metrics::default(),
            seats: Seats::default(),
            reviews: Semaphore::new(32),
        }
    }
}
