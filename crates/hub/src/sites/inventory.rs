//! Which sites there are: the hub's own cluster, labelled Secrets of its namespace, and ClusterProfiles.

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

/// Anybody may guess at the token of a site as often as the network allows.
const SHORTEST_TOKEN: usize = 32;

/// How a site is reached. It holds credentials, and has no `Debug` for that reason.
#[derive(Clone, PartialEq)]
pub(super) enum Way {
    Local,
    Kubeconfig(String),
    /// Its access providers.
    ClusterProfile(serde_json::Value),
    DialIn {
        token: String,
    },
    /// It is shown as away, so that somebody sees why.
    Invalid {
        source: Source,
        why: String,
    },
}

impl Way {
    pub fn source(&self) -> Source {
        match self {
            Self::Local => Source::Local,
            Self::Kubeconfig(_) => Source::Kubeconfig,
            Self::ClusterProfile(_) => Source::ClusterProfile,
            Self::DialIn { .. } => Source::DialIn,
            Self::Invalid { source, .. } => *source,
        }
    }

    fn invalid(&self, why: &str) -> Self {
        Self::Invalid {
            source: self.source(),
            why: why.to_owned(),
        }
    }
}

pub(super) struct Inventory {
    local: Option<String>,
    secrets: Arc<Cache<Secret>>,
    profiles: Option<Arc<Cache<DynamicObject>>>,
    news: Arc<Notify>,
}

impl Inventory {
    pub async fn watch(client: &Client, settings: &Settings) -> Self {
        let news = Arc::default();
        let labelled = Config::default().labels(labels::SITE);
        let secrets = listed(Api::default_namespaced(client.clone()), labelled, &news).await;
        let mut profiles = None;
        if let Some(namespace) = &settings.clusterprofile_namespace {
            let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(
                "multicluster.x-k8s.io",
                "v1alpha1",
                "ClusterProfile",
            ));
            let api = Api::namespaced_with(client.clone(), namespace, &kind);
            profiles = Some(listed(api, Config::default(), &news).await);
        }
        Self {
            local: settings.local_site.clone(),
            secrets,
            profiles,
            news,
        }
    }

    pub async fn changed(&self) {
        self.news.notified().await;
    }

    pub fn sites(&self) -> BTreeMap<String, Way> {
        let local = self.local.clone().map(|name| (name, Way::Local));
        let secrets = self.secrets.all().into_iter().map(|it| of_secret(&it));
        let profiles = self
            .profiles
            .iter()
            .flat_map(|it| it.all())
            .map(|it| of_profile(&it));
        let mut sites = BTreeMap::new();
        // The most trusted source first: who writes ClusterProfiles takes no other site away.
        for (name, mut way) in local.into_iter().chain(secrets).chain(profiles) {
            if sites.contains_key(&name) {
                tracing::warn!(site = name, source = ?way.source(), "a second site of this name is ignored");
                continue;
            }
            if !is_dns_label(&name) {
                way = way.invalid("a site's name has up to 63 of a-z, 0-9 and -");
            }
            sites.insert(name, way);
        }
        sites
    }
}

/// A cache that follows `api`, once its first list has arrived or was refused.
async fn listed<K>(api: Api<Item<K>>, config: Config, news: &Arc<Notify>) -> Arc<Cache<K>>
where
    K: Resource + Clone + PartialEq + DeserializeOwned + Debug + Send + Sync + 'static,
{
    let cache = Cache::new(Rules::whole(Grouping::Own));
    let news = Arc::clone(news);
    tokio::spawn(cache::keep(
        api,
        String::new(),
        config,
        Arc::clone(&cache),
        move |_| news.notify_one(),
    ));
    while cache.first_list("") == FirstList::Awaited {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cache
}

fn of_secret(secret: &Secret) -> (String, Way) {
    let entry =
        |key: &str| Some(String::from_utf8_lossy(&secret.data.as_ref()?.get(key)?.0).into_owned());
    let way = match (
        entry("kubeconfig"),
        entry("token").as_deref().map(str::trim),
    ) {
        (Some(text), None) => Way::Kubeconfig(text),
        (None, Some(token)) if token.len() >= SHORTEST_TOKEN => Way::DialIn {
            token: token.to_owned(),
        },
        (_, token) => Way::Invalid {
            source: if token.is_some() {
                Source::DialIn
            } else {
                Source::Kubeconfig
            },
            why: format!(
                "the Secret {} needs either a kubeconfig, or a token of at least {SHORTEST_TOKEN} characters",
                secret.name_any()
            ),
        },
    };
    let name = secret
        .labels()
        .get(labels::SITE)
        .filter(|it| !it.is_empty());
    (name.cloned().unwrap_or_else(|| secret.name_any()), way)
}

fn of_profile(profile: &DynamicObject) -> (String, Way) {
    let status = &profile.data["status"];
    // The field was renamed within v1alpha1.
    let offers = status
        .get("accessProviders")
        .unwrap_or(&status["credentialProviders"]);
    (profile.name_any(), Way::ClusterProfile(offers.clone()))
}
