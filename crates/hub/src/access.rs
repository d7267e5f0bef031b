//! Authorization. The hub delegates every decision to its cluster with a `SubjectAccessReview`.
//!
//! A user needs two permissions, either in the namespace or cluster-wide. The first is the verb on
//! the resource, such as `list fleetdatabases`. The second is `get` (or `update`, for writes) on
//! the site's `fleetsites` object.
//!
//! Invariant: a failed review is an error. It is never treated as a denial, which would silently
//! shorten a list.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backlot_api::fleet::{Address, GROUP};
use backlot_console::limiter::RequestPermit;
use backlot_core::fleet::columns;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::StatusCode;
use k8s_openapi::api::authentication::v1::UserInfo;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::Api;
use kube::api::PostParams;
use tokio::time::Instant;

use crate::context::Hub;
use crate::failure::Failure;
use crate::view::{Entry, View};

/// How long the result of a `SubjectAccessReview` is cached, and therefore how long a watch
/// outlives a revoked permission.
const CACHE_TTL: Duration = Duration::from_secs(10);
const MAX_CONCURRENT_REVIEWS: usize = 8;

/// A user's permissions for the duration of one request.
pub(crate) struct Access {
    hub: Arc<Hub>,
    _permit: RequestPermit,
    user: UserInfo,
    results: Mutex<HashMap<Permission, (bool, Instant)>>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Permission {
    verb: &'static str,
    resource: String,
    name: String,
    /// The namespace to check the permission in. Empty for all namespaces.
    namespace: String,
}

impl Permission {
    fn site(verb: &'static str, site: &str, namespace: &str) -> Self {
        Self {
            verb,
            resource: "fleetsites".to_owned(),
            name: site.to_owned(),
            namespace: namespace.to_owned(),
        }
    }
}

impl Access {
    /// Creates the authorization context for one request by `user`.
    ///
    /// # Errors
    ///
    /// Returns 429 if too many requests are open.
    pub fn new(hub: &Arc<Hub>, user: UserInfo) -> Result<Self, Failure> {
        Ok(Self {
            _permit: hub
                .limiter
                .take(user.username.as_deref().unwrap_or_default())?,
            hub: Arc::clone(hub),
            user,
            results: Mutex::default(),
        })
    }

    pub fn name(&self) -> &str {
        self.user.username.as_deref().unwrap_or_default()
    }

    /// Whether the user may see objects in `namespace` of the managed Kubernetes cluster `site`.
    ///
    /// # Errors
    ///
    /// Fails if an access review fails.
    pub async fn can_see(&self, site: &str, namespace: &str) -> Result<bool, Failure> {
        self.allows(Permission::site("get", site, namespace)).await
    }

    /// Filters `all` to the objects that the user may see, based on each object's Kubernetes
    /// cluster (site) and namespace.
    ///
    /// # Errors
    ///
    /// Fails if an access review fails.
    pub async fn visible<K: Entry>(&self, all: Vec<Arc<K>>) -> Result<Vec<Arc<K>>, Failure> {
        self.retain_allowed(all, |it| {
            Permission::site("get", it.site(), it.namespace_or_empty())
        })
        .await
    }

    /// Like [`Self::visible`], but also requires the `list` permission. The API server checks that
    /// permission itself for aggregated API requests.
    ///
    /// # Errors
    ///
    /// Fails if an access review fails.
    pub async fn listable<K: Entry>(&self, all: Vec<Arc<K>>) -> Result<Vec<Arc<K>>, Failure> {
        let list = |it: &K| Permission {
            verb: "list",
            resource: K::plural(&()).into(),
            name: String::new(),
            namespace: it.namespace_or_empty().to_owned(),
        };
        self.visible(self.retain_allowed(all, list).await?).await
    }

    /// Returns warnings for the unreachable sites (managed Kubernetes clusters) that the user may
    /// see in any of `namespaces`.
    ///
    /// # Errors
    ///
    /// Fails if an access review fails.
    pub async fn warnings(
        &self,
        view: &View,
        namespaces: &BTreeSet<&str>,
    ) -> Result<Vec<String>, Failure> {
        let mut warnings = vec![];
        for site in view.sites.all() {
            let Some(warning) = columns::warning(&site) else {
                continue;
            };
            for namespace in namespaces {
                if self.can_see(site.site(), namespace).await? {
                    warnings.push(warning);
                    break;
                }
            }
        }
        Ok(warnings)
    }

    /// Checks that the user may `get`, `create` or `update` a Database.
    ///
    /// # Errors
    ///
    /// Returns 403 if a permission is missing, or the error of a failed access review.
    pub async fn require(&self, verb: &'static str, at: &Address) -> Result<(), Failure> {
        let Address {
            site,
            namespace,
            name,
        } = at;
        let name = if verb == "create" {
            String::new()
        } else {
            format!("{name}.{site}")
        };
        let site_verb = if verb == "get" { "get" } else { "update" };
        let permission = Permission {
            verb,
            resource: "fleetdatabases".to_owned(),
            name,
            namespace: namespace.clone(),
        };
        if self.allows(permission).await?
            && self
                .allows(Permission::site(site_verb, site, namespace))
                .await?
        {
            return Ok(());
        }
        let user = self.name();
        let message = format!(
            "{user} needs permission to {verb} fleetdatabases and to {site_verb} fleetsites/{site} in the namespace {namespace}"
        );
        Err(Failure::new(StatusCode::FORBIDDEN, message))
    }

    async fn retain_allowed<K>(
        &self,
        mut all: Vec<Arc<K>>,
        permission: impl Fn(&K) -> Permission,
    ) -> Result<Vec<Arc<K>>, Failure> {
        let distinct: std::collections::HashSet<_> = all.iter().map(|it| permission(it)).collect();
        // Cache the cluster-wide results first. Otherwise each concurrent check below would request
        // them again.
        for it in &distinct {
            self.check(Permission {
                namespace: String::new(),
                ..it.clone()
            })
            .await?;
        }
        let results = stream::iter(distinct).map(|it| async move {
            self.allows(it.clone())
                .await
                .map(|is_allowed| (it, is_allowed))
        });
        let results: HashMap<_, _> = results
            .buffer_unordered(MAX_CONCURRENT_REVIEWS)
            .try_collect()
            .await?;
        all.retain(|it| results[&permission(it)]);
        Ok(all)
    }

    /// Checks the permission cluster-wide first, which avoids one review per namespace.
    async fn allows(&self, permission: Permission) -> Result<bool, Failure> {
        Ok(self
            .check(Permission {
                namespace: String::new(),
                ..permission.clone()
            })
            .await?
            || self.check(permission).await?)
    }

    async fn check(&self, permission: Permission) -> Result<bool, Failure> {
        let results = || self.results.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = results().get(&permission).copied();
        if let Some((is_allowed, _)) = cached.filter(|(_, at)| at.elapsed() < CACHE_TTL) {
            return Ok(is_allowed);
        }
        let Permission {
            verb,
            resource,
            name,
            namespace,
        } = permission.clone();
        let UserInfo {
            extra,
            groups,
            uid,
            username,
        } = self.user.clone();
        let attributes = ResourceAttributes {
            group: Some(GROUP.to_owned()),
            verb: Some(verb.to_owned()),
            resource: Some(resource),
            name: Some(name),
            namespace: Some(namespace),
            ..ResourceAttributes::default()
        };
        let spec = SubjectAccessReviewSpec {
            extra,
            groups,
            uid,
            user: username,
            resource_attributes: Some(attributes),
            non_resource_attributes: None,
        };
        let review = SubjectAccessReview {
            spec,
            ..SubjectAccessReview::default()
        };
        let _review_permit = self.hub.reviews.acquire().await;
        let review = Api::all(self.hub.client.clone())
            .create(&PostParams::default(), &review)
            .await?;
        let is_allowed = review.status.is_some_and(|it| it.allowed);
        results().insert(permission, (is_allowed, Instant::now()));
        Ok(is_allowed)
    }
}
