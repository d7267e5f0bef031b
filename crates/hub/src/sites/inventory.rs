//! Discovers sites: the hub's own cluster, labeled Secrets in its namespace, and ClusterProfiles.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use backlot_api::fleet::Source;
use backlot_api::labels;
use backlot_core::model::names::is_dns_label;
use backlot_kubeio::cache::{self, Cache, FirstList, Grouping, Rules};
use backlot_kubeio::item::Item;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use crate::settings::Settings;

/// Minimum length of a site's tunnel token. Tokens must be long, because authentication attempts
/// are not rate-limited.
const MIN_TOKEN_LENGTH: usize = 32;

/// How the hub connects to a site (managed Kubernetes cluster). It contains credentials and
/// therefore does not implement `Debug`.
#[derive(Clone, PartialEq)]
pub(super) enum Connection {
    Local,
    Kubeconfig(String),
    /// The access providers of a ClusterProfile.
    ClusterProfile(serde_json::Value),
    DialIn {
        token: String,
    },
    /// A misconfigured site (managed Kubernetes cluster). It is shown as unreachable, so that users
    /// see the error.
    Invalid {
        source: Source,
        message: String,
    },
}

impl Connection {
    pub fn source(&self) -> Source {
        match self {
            Self::Local => Source::Local,
            Self::Kubeconfig(_) => Source::Kubeconfig,
            Self::ClusterProfile(_) => Source::ClusterProfile,
            Self::DialIn { .. } => Source::DialIn,
            Self::Invalid { source, .. } => *source,
        }
    }

    fn invalid(&self, message: &str) -> Self {
        Self::Invalid {
            source: self.source(),
            message: message.to_owned(),
        }
    }
}

pub(super) struct Inventory {
    local: Option<String>,
    secrets: Arc<Cache<Secret>>,
    profiles: Option<Arc<Cache<DynamicObject>>>,
    changes: Arc<Notify>,
}

impl Inventory {
    pub async fn watch(client: &Client, settings: &Settings) -> Self {
        let changes = Arc::default();
        let labelled = Config::default().labels(labels::SITE);
        let secrets =
            synced_cache(Api::default_namespaced(client.clone()), labelled, &changes).await;
        let mut profiles = None;
        if let Some(namespace) = &settings.clusterprofile_namespace {
            let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(
                "multicluster.x-k8s.io",
                "v1alpha1",
                "ClusterProfile",
            ));
            let api = Api::namespaced_with(client.clone(), namespace, &kind);
            profiles = Some(synced_cache(api, Config::default(), &changes).await);
        }
        Self {
            local: settings.local_site.clone(),
            secrets,
            profiles,
            changes,
        }
    }

    pub async fn changed(&self) {
        self.changes.notified().await;
    }

    pub fn sites(&self) -> BTreeMap<String, Connection> {
        let local = self.local.clone().map(|name| (name, Connection::Local));
        let secrets = self
            .secrets
            .all()
            .into_iter()
            .map(|it| site_from_secret(&it));
        let profiles = self
            .profiles
            .iter()
            .flat_map(|it| it.all())
            .map(|it| site_from_profile(&it));
        let mut sites = BTreeMap::new();
        // Add the most trusted sources first, so that a ClusterProfile cannot replace another site.
        for (name, mut connection) in local.into_iter().chain(secrets).chain(profiles) {
            if sites.contains_key(&name) {
                tracing::warn!(
                    site = name,
                    source = ?connection.source(),
                    "ignoring a site (managed Kubernetes cluster) with a duplicate name"
                );
                continue;
            }
            if !is_dns_label(&name) {
                connection = connection.invalid(
                    "a site name must consist of at most 63 characters from a-z, 0-9 and -",
                );
            }
            sites.insert(name, connection);
        }
        sites
    }
}

/// Starts a watch cache for `api`, and waits until the initial list has completed or was refused.
async fn synced_cache<K>(api: Api<Item<K>>, config: Config, changes: &Arc<Notify>) -> Arc<Cache<K>>
where
    K: Resource + Clone + PartialEq + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let cache = Cache::new(Rules::new(Grouping::Own));
    let changes = Arc::clone(changes);
    tokio::spawn(cache::run_watch(
        api,
        String::new(),
        config,
        Arc::clone(&cache),
        move |_| changes.notify_one(),
    ));
    while cache.first_list("") == FirstList::Pending {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cache
}

fn site_from_secret(secret: &Secret) -> (String, Connection) {
    let entry =
        |key: &str| Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(key)?.0).into_owned());
    let connection = match (
        entry("kubeconfig"),
        entry("token").as_deref().map(str::trim),
    ) {
        (Some(text), None) => Connection::Kubeconfig(text),
        (None, Some(token)) if token.len() >= MIN_TOKEN_LENGTH => Connection::DialIn {
            token: token.to_owned(),
        },
        (_, token) => Connection::Invalid {
            source: if token.is_some() {
                Source::DialIn
            } else {
                Source::Kubeconfig
            },
            message: format!(
                "the Secret {} needs either a kubeconfig, or a token of at least {MIN_TOKEN_LENGTH} characters",
                secret.name_any()
            ),
        },
    };
    let name = secret
        .labels()
        .get(labels::SITE)
        .filter(|it| !it.is_empty());
    (
        name.cloned().unwrap_or_else(|| secret.name_any()),
        connection,
    )
}

fn site_from_profile(profile: &DynamicObject) -> (String, Connection) {
    let status = &profile.data["status"];
    // The field was renamed within v1alpha1.
    let offers = status
        .get("accessProviders")
        .unwrap_or(&status["credentialProviders"]);
    (
        profile.name_any(),
        Connection::ClusterProfile(offers.clone()),
    )
}
