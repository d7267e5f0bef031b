//! The hub's in-memory cache (view) of all managed Kubernetes clusters (sites) and their Databases.
//!
//! Invariant: a Database is removed from the view only when its site reports the deletion or the
//! site is removed from the fleet. An unreachable site keeps its entries.

mod store;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use backlot_api::fleet::{
    FleetDatabase, FleetSite, FleetSiteSpec, FleetSiteStatus, FleetUsage, OperatorState, Source,
};
use backlot_core::fleet::rollout::Fleet;
use backlot_core::fleet::summary;
use backlot_kubeio::cache::Key;
use http::StatusCode;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Client, ResourceExt as _};

pub(crate) use store::Change;
pub use store::{Entry, Store};

use crate::failure::Failure;

/// The last known state of all managed Kubernetes clusters and their Databases.
#[derive(Default)]
pub struct View {
    /// The Kubernetes clusters that the hub manages.
    pub sites: Store<FleetSite>,
    /// The Databases of all sites (managed Kubernetes clusters).
    pub databases: Store<FleetDatabase>,
    /// Reserved resources by site, namespace and month.
    pub usages: Store<FleetUsage>,
    /// Clients of the connected sites (managed Kubernetes clusters). The lock is held while a site
    /// connects or disconnects, so that [`Self::fleet`] observes the change atomically.
    clients: Mutex<BTreeMap<String, Client>>,
    /// The sites whose operator is down, each with the time since which it has been.
    operators_down: Mutex<BTreeMap<String, Timestamp>>,
}

impl View {
    /// Returns a snapshot of the sites (managed Kubernetes clusters) and their Databases. A site
    /// whose operator is down counts as unreachable, because it can neither apply nor report changes.
    pub(crate) fn fleet(&self) -> Fleet {
        let _guard = self.clients();
        let connected_since = |site: &FleetSite| {
            Some(
                site.status
                    .as_ref()
                    .filter(|it| it.connected && it.operator != OperatorState::Down)?
                    .last_transition_time
                    .as_ref()?
                    .0,
            )
        };
        Fleet {
            now: now(),
            sites: self
                .sites
                .all()
                .iter()
                .map(|it| (it.name_any(), connected_since(it)))
                .collect(),
            databases: self
                .databases
                .all()
                .into_iter()
                .map(|it| (it.address(), it))
                .collect(),
            dry_runs: BTreeMap::new(),
        }
    }

    /// Returns a client for the site's API server, or 503 if the site (managed Kubernetes cluster)
    /// is not connected.
    pub(crate) fn client(&self, site: &str) -> Result<Client, Failure> {
        let not_connected = || {
            Failure::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("site {site} is not connected"),
            )
        };
        self.clients().get(site).cloned().ok_or_else(not_connected)
    }

    pub(crate) fn is_connected(&self, site: &str) -> bool {
        self.clients().contains_key(site)
    }

    pub(crate) async fn all_connected(&self) {
        while let (revision, sites) = self.sites.list()
            && sites.iter().any(|it| !self.is_connected(it.site()))
        {
            self.sites.after(revision).await;
        }
    }

    /// Adds a site (managed Kubernetes cluster) to the fleet. A site that is already known keeps
    /// its status.
    pub(crate) fn add_site(&self, name: &str, source: Source) {
        let mut site = FleetSite::new(name, FleetSiteSpec { source });
        let known = self
            .sites
            .get(&Key::global(name))
            .and_then(|it| it.status.clone());
        site.status = Some(known.unwrap_or(FleetSiteStatus {
            last_transition_time: Some(Time(now())),
            message: Some("the hub has not connected to this Kubernetes cluster yet".to_owned()),
            ..FleetSiteStatus::default()
        }));
        self.sites.put(site);
    }

    pub(crate) fn remove_site(&self, site: &str) {
        let mut clients = self.clients();
        clients.remove(site);
        self.operators_down().remove(site);
        self.sites.remove(Key::global(site));
        self.databases.replace(site, []);
    }

    /// Marks a site (managed Kubernetes cluster) as connected and replaces its Databases with the
    /// given complete list.
    pub(crate) fn connect(&self, site: &str, client: Client, databases: Vec<FleetDatabase>) {
        let mut clients = self.clients();
        let count = databases.len();
        self.databases.replace(
            site,
            databases.into_iter().map(|it| self.with_update_time(it)),
        );
        let was_disconnected = clients.insert(site.to_owned(), client).is_none();
        self.edit_site(site, |it| {
            (it.connected, it.databases, it.message) = (true, Some(count), None);
            it.last_transition_time = was_disconnected
                .then(|| Time(now()))
                .or(it.last_transition_time.take());
        });
    }

    /// Marks a site (managed Kubernetes cluster) and its Databases as unreachable.
    pub(crate) fn disconnect(&self, site: &str, message: &str) {
        let mut clients = self.clients();
        let now = now();
        let was_connected = clients.remove(site).is_some();
        for database in self
            .databases
            .of_site(site)
            .iter()
            .filter(|_| was_connected)
        {
            self.databases
                .put(self.with_update_time(summary::mark_unreachable(database, now)));
        }
        self.edit_site(site, |it| {
            (it.connected, it.message) = (false, Some(summary::sanitize_line(message)));
            it.operator = OperatorState::Unknown;
            it.last_transition_time = was_connected
                .then_some(Time(now))
                .or(it.last_transition_time.take());
        });
    }

    /// Records the state of a site's operator. `down_since` is set if it is down.
    pub(crate) fn set_operator(
        &self,
        site: &str,
        state: OperatorState,
        down_since: Option<Timestamp>,
    ) {
        let was_down = match down_since {
            Some(since) => self.operators_down().insert(site.to_owned(), since),
            None => self.operators_down().remove(site),
        };
        self.edit_site(site, |it| {
            it.operator = state;
            // A rollout's soak time must not include the time in which nothing was reported.
            if it.connected && was_down.is_some() != down_since.is_some() {
                it.last_transition_time = Some(Time(now()));
            }
        });
    }

    pub(crate) fn operator_down_since(&self, site: &str) -> Option<Timestamp> {
        self.operators_down().get(site).copied()
    }

    fn operators_down(&self) -> MutexGuard<'_, BTreeMap<String, Timestamp>> {
        self.operators_down
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn put_database(&self, database: FleetDatabase) {
        self.databases.put(self.with_update_time(database));
    }

    pub(crate) fn edit_site(&self, site: &str, edit: impl FnOnce(&mut FleetSiteStatus)) {
        if let Some(mut site) = self.sites.get(&Key::global(site)).as_deref().cloned() {
            edit(site.status.get_or_insert_default());
            self.sites.put(site);
        }
    }

    /// Sets `last_update_time` to the time at which the entry's status last changed.
    fn with_update_time(&self, mut database: FleetDatabase) -> FleetDatabase {
        let known = self.databases.get(&Key::of(&database));
        let status = database.status.get_or_insert_default();
        status.last_update_time = known
            .as_ref()
            .and_then(|it| it.state().last_update_time.clone());
        if known.is_none_or(|it| it.state() != status) {
            status.last_update_time = Some(Time(now()));
        }
        database
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<String, Client>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the current time in whole seconds, so that it survives a round trip through Kubernetes.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default()
}

impl Entry for FleetSite {
    fn site(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }
}

impl Entry for FleetDatabase {
    fn site(&self) -> &str {
        &self.spec.site
    }
}

impl Entry for FleetUsage {
    fn site(&self) -> &str {
        &self.spec.site
    }
}
