//! Reads the installation's pod defaults, for the pods that the CLI creates itself.

use anyhow::{Context as _, Result};
use backlot_core::model::platform::Platform;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client};

/// Name of the ConfigMap with the installation's pod defaults. The Helm chart lets every
/// authenticated user read it.
const CONFIG_MAP: &str = "backlot-platform";

/// Reads the settings of the installation in `namespace`. Warns and returns no defaults if the
/// ConfigMap is missing or access is denied.
///
/// # Errors
///
/// Fails if the ConfigMap is invalid or the request fails for another reason.
pub async fn read(client: &Client, namespace: &str) -> Result<Platform> {
    let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let data = match api.get(CONFIG_MAP).await {
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => {
            eprintln!(
                "warning: cannot read ConfigMap {namespace}/{CONFIG_MAP}, so no pod defaults are applied. \
                 Check --operator-namespace"
            );
            return Ok(Platform::default());
        }
        result => result?.data.unwrap_or_default(),
    };
    serde_json::from_str(data.get("platform.json").map_or("", String::as_str)).with_context(|| {
        format!("ConfigMap {namespace}/{CONFIG_MAP} is invalid. Restore it with helm upgrade")
    })
}
