//! What the parts of the hub share.

use kube::Client;

use crate::metrics::Metrics;
use crate::view::View;

/// What the parts of the hub share.
pub struct Hub {
    /// Its own cluster, with its own account; the default namespace is its own.
    pub client: Client,
    /// What it knows of sites.
    pub view: View,
    pub(crate) metrics: Metrics,
}

impl Hub {
    /// One that knows no site yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            view: View::default(),
            metrics: Metrics::default(),
        }
    }
}
