//! Reports the usage of a namespace in the status of each of its quotas.
//!
//! Invariant: enforcement never reads this status, and an unchanged status is not written.

use std::time::Duration;

use backlot_api::DatabaseQuota;
use backlot_api::database_quota::{DatabaseQuotaStatus, Footprint, QuotaUsage};
use backlot_core::model::quantity::format_bytes;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes;
use kube::Client;

use crate::runtime::caches::Caches;

/// Delay before the next attempt while the Databases of the namespace have not been listed.
const CACHE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval at which a quota's usage is recomputed from the caches. Polling is needed because
/// changes to Databases do not trigger this controller.
const RESYNC_INTERVAL: Duration = Duration::from_secs(10);

/// The controller that writes the status of a DatabaseQuota.
pub struct QuotaController {
    /// Client for status updates.
    pub client: Client,
    /// Source of the quotas and Databases.
    pub caches: Caches,
}

impl QuotaController {
    fn usage(&self, namespace: &str) -> QuotaUsage {
        let databases = self.caches.databases.in_namespace(namespace);
        let total: Footprint = databases
            .iter()
            .filter_map(|database| database.status.as_ref()?.footprint)
            .sum();
        QuotaUsage {
            members: total.members,
            memory: format_bytes(total.memory_bytes),
            storage: format_bytes(total.storage_bytes),
        }
    }
}

impl Controller for QuotaController {
    const NAME: &'static str = "quota";
    const LEADER_ONLY: bool = true;
    type Error = Box<kube::Error>;

    async fn reconcile(&self, key: &Key, _epoch: u64) -> Result<Option<Duration>, Self::Error> {
        let Some(quota) = self.caches.quotas.get(key) else {
            return Ok(None);
        };
        if !self.caches.has_synced(&key.namespace) {
            return Ok(Some(CACHE_RETRY_DELAY));
        }
        let status = Some(DatabaseQuotaStatus {
            observed_generation: quota.metadata.generation,
            used: Some(self.usage(&key.namespace)),
        });
        if status != quota.status {
            let mut updated = DatabaseQuota::clone(&quota);
            updated.status = status;
            // Not recorded in the cache, so that the watch wakes the Databases that wait for quota.
            writes::replace_status(&self.client, &updated).await?;
        }
        Ok(Some(RESYNC_INTERVAL))
    }
}
