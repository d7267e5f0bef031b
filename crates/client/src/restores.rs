//! Observes restores in place.

use backlot_api::Database;
use backlot_api::progress::Progress;
use backlot_core::records::staging;
use kube::{Api, Client, ResourceExt as _};

/// Returns the progress of a restore into `target`. The data is loaded into a staging Database,
/// which reports it. `None` if there is no such restore, or its progress cannot be read.
pub async fn in_place_progress(client: &Client, target: &Database) -> Option<Progress> {
    let [name, _] = staging::names(target);
    let api = Api::<Database>::namespaced(client.clone(), &target.namespace()?);
    api.get(&name).await.ok()?.status?.backup?.restore_progress
}
