//! Records when the pods and Databases of one namespace change state.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use backlot_api::Database;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, ResourceExt as _};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::control_plane::ControlPlane;
use crate::log_progress;

/// The states of pods and Databases that the watches have reported so far.
#[derive(Default)]
pub struct Seen {
    pods: HashMap<String, Milestones>,
    databases: HashMap<String, Conditions>,
    /// Numbers of pods and Databases that have been ready.
    ready_pods: usize,
    ready_databases: usize,
    /// Number of times that a Database changed from Ready to not Ready.
    pub falls: usize,
}

#[derive(Clone, Copy)]
struct Milestones {
    exists: Instant,
    ready: Option<Instant>,
}

#[derive(Default)]
struct Conditions {
    first_ready: Option<Instant>,
    is_ready: bool,
    judged: i64,
    settled: i64,
}

impl Seen {
    /// Returns whether the operator has observed this generation of a Database.
    pub fn judged(&self, name: &str, generation: i64) -> bool {
        self.databases
            .get(name)
            .is_some_and(|seen| seen.judged >= generation)
    }

    /// Returns whether this generation of a Database is Ready and fully applied.
    pub fn settled(&self, name: &str, generation: i64) -> bool {
        self.databases
            .get(name)
            .is_some_and(|seen| seen.settled >= generation)
    }

    fn see_pod(&mut self, pod: &Pod) {
        let now = Instant::now();
        let new = Milestones {
            exists: now,
            ready: None,
        };
        let seen = self.pods.entry(pod.name_any()).or_insert(new);
        let conditions = pod.status.iter().flat_map(|status| &status.conditions);
        let mut conditions = conditions.flatten();
        if conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True") {
            self.ready_pods += usize::from(seen.ready.is_none());
            seen.ready.get_or_insert(now);
        }
    }

    fn see_database(&mut self, database: &Database) {
        let Some(status) = &database.status else {
            return;
        };
        let seen = self.databases.entry(database.name_any()).or_default();
        let is = |kind: &str, value: &str| {
            let mut conditions = status.conditions.iter();
            conditions.any(|condition| condition.type_ == kind && condition.status == value)
        };
        let is_ready = is("Ready", "True");
        self.falls += usize::from(seen.is_ready && !is_ready);
        seen.is_ready = is_ready;
        seen.judged = status.observed_generation.unwrap_or(0);
        if is_ready {
            self.ready_databases += usize::from(seen.first_ready.is_none());
            seen.first_ready.get_or_insert_with(Instant::now);
            if is("Progressing", "False") {
                seen.settled = seen.judged;
            }
        }
    }
}

/// Seconds from the start until the first and the last object reached a state.
#[derive(Debug, Serialize)]
pub struct Span {
    /// Seconds until the first object.
    pub first: f64,
    /// Seconds until the last object.
    pub last: f64,
}

impl Span {
    /// Returns the time from `start` to the earliest and the latest of `moments`.
    fn of(moments: impl Iterator<Item = Instant>, start: Instant) -> Self {
        let seconds = moments.map(|moment| (moment - start).as_secs_f64());
        let seconds: Vec<f64> = seconds.collect();
        Self {
            first: seconds.iter().copied().fold(f64::INFINITY, f64::min),
            last: seconds.iter().copied().fold(0.0, f64::max),
        }
    }
}

/// Time until the pods existed and until they were ready.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PodTimes {
    exist: Span,
    ready: Span,
}

/// Watches one namespace.
pub struct Observer(watch::Receiver<Seen>);

impl Observer {
    /// Starts the watches.
    pub fn new(plane: &ControlPlane, namespace: &str) -> Self {
        let seen = Arc::new(watch::Sender::<Seen>::default());
        let receiver = seen.subscribe();
        let pods = Api::<Pod>::namespaced(plane.client.clone(), namespace);
        let databases = Api::<Database>::namespaced(plane.client.clone(), namespace);
        tokio::spawn(follow(pods, Arc::clone(&seen), Seen::see_pod));
        tokio::spawn(follow(databases, seen, Seen::see_database));
        Self(receiver)
    }

    /// Waits until `find` returns a value for the observed pods and Databases. `what` names the
    /// condition in the timeout error.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub async fn wait<T>(
        &self,
        what: &str,
        time_limit: Duration,
        mut find: impl FnMut(&Seen) -> Option<T>,
    ) -> Result<T> {
        let (mut receiver, mut found) = (self.0.clone(), None);
        let is_found = |seen: &Seen| {
            found = find(seen);
            found.is_some()
        };
        // A timeout leaves `found` empty, which is handled below.
        let _ = timeout(time_limit, receiver.wait_for(is_found))
            .await
            .map(drop);
        found.ok_or_else(|| {
            let seen = self.0.borrow();
            let pods = seen.pods.values().filter(|seen| seen.ready.is_some());
            let databases = seen.databases.values().filter(|seen| seen.is_ready);
            anyhow!(
                "waited {} s for {what}: {} pods and {} Databases are Ready",
                time_limit.as_secs(),
                pods.count(),
                databases.count()
            )
        })
    }

    /// Waits until `count` pods are ready, and returns how long their creation and startup took.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub async fn pods(
        &self,
        start: Instant,
        count: usize,
        time_limit: Duration,
    ) -> Result<PodTimes> {
        let find = |seen: &Seen| {
            (seen.ready_pods >= count).then_some(())?;
            let ready = seen.pods.values().filter_map(|pod| pod.ready);
            Some(PodTimes {
                ready: Span::of(ready, start),
                exist: Span::of(seen.pods.values().map(|pod| pod.exists), start),
            })
        };
        self.wait("all pods", time_limit, find).await
    }

    /// Waits until `count` Databases have been Ready.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub async fn databases(
        &self,
        start: Instant,
        count: usize,
        time_limit: Duration,
    ) -> Result<Span> {
        let find = |seen: &Seen| {
            (seen.ready_databases >= count).then_some(())?;
            let ready = seen.databases.values().filter_map(|seen| seen.first_ready);
            Some(Span::of(ready, start))
        };
        self.wait("all Databases", time_limit, find).await
    }

    /// Returns the number of times that a Database changed from Ready to not Ready.
    pub fn falls(&self) -> usize {
        self.0.borrow().falls
    }
}

async fn follow<K>(api: Api<K>, seen: Arc<watch::Sender<Seen>>, see: fn(&mut Seen, &K))
where
    K: kube::Resource<DynamicType = ()> + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
    K: Send + 'static,
{
    let events = watcher(api, watcher::Config::default()).default_backoff();
    let mut events = std::pin::pin!(events.applied_objects());
    while let Some(object) = events.next().await {
        match object {
            Ok(object) => seen.send_modify(|seen| see(seen, &object)),
            Err(error) => log_progress(&format!("watching: {error}")),
        }
    }
}
