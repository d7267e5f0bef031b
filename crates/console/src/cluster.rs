//! The backend for a single Kubernetes cluster.
//!
//! Lists come from a watch, filtered by what each user may list. All other requests are sent with
//! the user's own credentials, so RBAC, admission policies and the audit log apply to the user.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use backlot_api::fleet::{Address, FleetDatabase, OperatorState};
use backlot_client::operator::Liveness;
use backlot_client::undecoded::{PAGE_SIZE, Undecoded};
use backlot_core::fleet::summary;
use backlot_kubeio::cache::Key;
use backlot_kubeio::deadline::WATCH_SECONDS;
use backlot_kubeio::errors::describe;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use k8s_openapi::api::authorization::v1::SelfSubjectAccessReview;
use kube::api::PostParams;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Client};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::backend::{Backend, Inventory, Purpose, Scope, User};
use crate::failure::Failure;
use crate::limiter::{RequestLimiter, RequestPermit};

/// The site name in the URLs of a single cluster.
pub(crate) const SITE: &str = "local";
const OPERATOR_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long a request waits for the first list of Databases.
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a user's permission to list a namespace is cached.
const REVIEW_TTL: Duration = Duration::from_secs(30);
const MAX_CONCURRENT_REVIEWS: usize = 8;
/// Bounds the memory that one user can occupy. A browser opens up to six connections.
const MAX_REQUESTS_PER_USER: usize = 8;

/// The Databases of one Kubernetes cluster.
pub struct Cluster {
    state: watch::Sender<State>,
    limiter: RequestLimiter,
    /// The results of access reviews, by the user's identity as JSON and by namespace.
    reviews: Mutex<HashMap<(String, String), (bool, Instant)>>,
}

#[derive(Default)]
struct State {
    /// One entry for each watched namespace. An empty name stands for all namespaces.
    lists: BTreeMap<String, List>,
    /// The error of the last check of the operator, which also detects a silent watch failure.
    heartbeat_error: Option<String>,
    operator_down_since: Option<Timestamp>,
    /// The namespace in which no operator has been found, if the search has completed.
    operator_missing_in: Option<String>,
}

/// The state of one watch.
#[derive(Default)]
struct List {
    /// `None` until the first list has completed.
    databases: Option<BTreeMap<Key, Arc<FleetDatabase>>>,
    error: Option<String>,
}

impl Cluster {
    /// Starts watching the operator in `operator_namespace`, and the Databases of `namespaces`, or
    /// of all namespaces if it is empty.
    pub fn start(
        client: Client,
        mut namespaces: Vec<String>,
        operator_namespace: String,
    ) -> Arc<Self> {
        if namespaces.is_empty() {
            namespaces.push(String::new());
        }
        let lists = namespaces
            .iter()
            .map(|it| (it.clone(), List::default()))
            .collect();
        let cluster = Arc::new(Self {
            state: watch::Sender::new(State {
                lists,
                ..State::default()
            }),
            limiter: RequestLimiter::new(MAX_REQUESTS_PER_USER),
            reviews: Mutex::default(),
        });
        for namespace in namespaces {
            tokio::spawn(Arc::clone(&cluster).watch_databases(client.clone(), namespace));
        }
        tokio::spawn(Arc::clone(&cluster).watch_operator(client, operator_namespace));
        cluster
    }

    fn edit_list(&self, namespace: &str, edit: impl FnOnce(&mut List)) {
        self.state
            .send_modify(|it| edit(it.lists.entry(namespace.to_owned()).or_default()));
    }

    async fn watch_databases(self: Arc<Self>, client: Client, namespace: String) {
        let api: Api<Undecoded> = match &*namespace {
            "" => Api::all(client),
            name => Api::namespaced(client, name),
        };
        let config = Config::default()
            .timeout(WATCH_SECONDS)
            .page_size(PAGE_SIZE);
        loop {
            // An idle watch does not report that it has recovered, so list again after an error.
            let mut events = watcher(api.clone(), config.clone()).boxed();
            let mut listed = BTreeMap::new();
            while let Some(event) = events.next().await {
                match event {
                    Ok(event) => self.edit_list(&namespace, |it| it.apply(event, &mut listed)),
                    Err(error) => {
                        self.edit_list(&namespace, |it| it.error = Some(describe(&error)));
                        break;
                    }
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn watch_operator(self: Arc<Self>, client: Client, namespace: String) {
        let (mut liveness, namespaces) = (Liveness::default(), [namespace]);
        loop {
            let result = liveness.check(&client, &namespaces).await;
            self.state.send_modify(|it| {
                let is_missing = result.is_ok() && liveness.state() == OperatorState::Unknown;
                it.operator_missing_in = is_missing.then(|| namespaces[0].clone());
                it.heartbeat_error = result.err().map(|error| describe(&error));
                it.operator_down_since = liveness.down_since();
            });
            sleep(OPERATOR_CHECK_INTERVAL).await;
        }
    }

    fn reviews(&self) -> MutexGuard<'_, HashMap<(String, String), (bool, Instant)>> {
        self.reviews.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl List {
    fn apply(&mut self, event: Event<Undecoded>, listed: &mut BTreeMap<Key, Arc<FleetDatabase>>) {
        let entry = |item: &Undecoded| Arc::new(item.summary(SITE));
        match event {
            Event::Init => listed.clear(),
            Event::InitApply(item) => drop(listed.insert(Key::of(&item), entry(&item))),
            Event::InitDone => {
                (self.databases, self.error) = (Some(std::mem::take(listed)), None);
            }
            Event::Apply(item) => {
                let all = self.databases.get_or_insert_default();
                all.insert(Key::of(&item), entry(&item));
            }
            Event::Delete(item) => {
                self.databases
                    .get_or_insert_default()
                    .remove(&Key::of(&item));
            }
        }
    }
}

impl State {
    fn warnings(&self) -> Vec<String> {
        let error = self.lists.values().find_map(|it| it.error.as_ref());
        let is_loading = self.lists.values().any(|it| it.databases.is_none());
        let outdated = match error.or(self.heartbeat_error.as_ref()) {
            Some(error) => Some(format!("This list may be outdated or incomplete: {error}")),
            None => is_loading.then(|| "The list of databases is still loading.".to_owned()),
        };
        let operator = self.operator_down_since.map(|_| {
            "The operator is down. Databases are not repaired or backed up, and their status is \
             outdated."
                .to_owned()
        });
        let missing = self.operator_missing_in.as_ref().map(|namespace| {
            format!(
                "No operator was found in the namespace {namespace}, so the status of the \
                 databases may be outdated. If it runs elsewhere, set --operator-namespace."
            )
        });
        [outdated, operator, missing]
            .into_iter()
            .flatten()
            .collect()
    }
}

impl Backend for Cluster {
    fn is_hub(&self) -> bool {
        false
    }

    fn scope(self: Arc<Self>, user: &User) -> Result<Box<dyn Scope>, Failure> {
        Ok(Box::new(UserScope {
            _permit: self.limiter.take(user.name())?,
            cluster: self,
            user: user.clone(),
        }))
    }

    fn operator_down_since(&self, _site: &str) -> Option<Timestamp> {
        self.state.borrow().operator_down_since
    }
}

struct UserScope {
    _permit: RequestPermit,
    cluster: Arc<Cluster>,
    user: User,
}

impl UserScope {
    /// Whether the user may list the Databases of `namespace`, or of all namespaces if it is empty.
    async fn may_list(&self, namespace: &str) -> Result<bool, Failure> {
        let key = (json!(self.user.info).to_string(), namespace.to_owned());
        if let Some((is_allowed, _)) = self.cluster.reviews().get(&key) {
            return Ok(*is_allowed);
        }
        let attributes = json!({
            "group": backlot_api::GROUP, "resource": "databases", "verb": "list", "namespace": namespace,
        });
        let review = json!({"metadata": {}, "spec": {"resourceAttributes": attributes}});
        let review: SelfSubjectAccessReview = serde_json::from_value(review)?;
        let api = Api::all(self.user.client.clone());
        let review = api.create(&PostParams::default(), &review).await?;
        let is_allowed = review.status.is_some_and(|it| it.allowed);
        self.cluster
            .reviews()
            .insert(key, (is_allowed, Instant::now()));
        Ok(is_allowed)
    }

    async fn retain_listable(&self, all: &mut Vec<Arc<FleetDatabase>>) -> Result<(), Failure> {
        self.cluster
            .reviews()
            .retain(|_, (_, at)| at.elapsed() < REVIEW_TTL);
        if self.may_list("").await? {
            return Ok(());
        }
        let namespaces: BTreeSet<_> = all.iter().map(|it| it.address().namespace).collect();
        let reviews = stream::iter(namespaces).map(|namespace| async move {
            let is_allowed = self.may_list(&namespace).await;
            is_allowed.map(|it| (namespace, it))
        });
        let allowed: BTreeMap<_, _> = reviews
            .buffer_unordered(MAX_CONCURRENT_REVIEWS)
            .try_collect()
            .await?;
        all.retain(|it| allowed[&it.address().namespace]);
        Ok(())
    }
}

#[async_trait]
impl Scope for UserScope {
    async fn inventory(&self) -> Result<Inventory, Failure> {
        let mut updates = self.cluster.state.subscribe();
        let loaded = updates.wait_for(|state| {
            state
                .lists
                .values()
                .all(|it| it.databases.is_some() || it.error.is_some())
        });
        drop(timeout(SYNC_TIMEOUT, loaded).await);
        let mut inventory = Inventory::default();
        {
            let state = self.cluster.state.borrow();
            let lists = state.lists.values().filter_map(|it| it.databases.as_ref());
            let all = lists.flat_map(BTreeMap::values);
            inventory.databases = match state.operator_down_since {
                Some(since) => all
                    .map(|it| summary::mark_operator_down(it, since).into())
                    .collect(),
                None => all.cloned().collect(),
            };
            inventory.warnings = state.warnings();
        }
        self.retain_listable(&mut inventory.databases).await?;
        Ok(inventory)
    }

    async fn client(&self, _: Purpose, at: &Address) -> Result<Client, Failure> {
        if at.site != SITE {
            return Err(Failure::not_found());
        }
        Ok(self.user.client.clone())
    }
}
