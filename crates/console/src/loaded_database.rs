//! One Database with the objects that its pages and changes need.

use std::cmp::Reverse;
use std::fmt::Debug;

use backlot_api::fleet::{Address, FleetDatabase};
use backlot_api::{Database, DatabaseBackup, DatabaseOperation, DatabaseStatus};
use backlot_client::members::{self, Inspections, Query};
use backlot_core::fleet::summary;
use backlot_kubeio::item::Item;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use crate::backend::Purpose;
use crate::caller::Caller;
use crate::failure::Failure;

/// A Database, as just read from its cluster.
pub struct LoadedDatabase {
    pub at: Address,
    pub client: Client,
    pub database: Box<Database>,
    /// The Database's status, or an empty one.
    pub status: Box<DatabaseStatus>,
    /// The Database's health, which is unknown while the operator is down.
    pub summary: Box<FleetDatabase>,
}

impl LoadedDatabase {
    pub async fn load(caller: &Caller, purpose: Purpose, at: Address) -> Result<Self, Failure> {
        let client = caller.client(purpose, &at).await?;
        let api = Api::<Database>::namespaced(client.clone(), &at.namespace);
        let database = Box::new(api.get(&at.name).await?);
        let mut summary = summary::of(&at.site, &database);
        if let Some(since) = caller.console.backend.operator_down_since(&at.site) {
            summary = summary::mark_operator_down(&summary, since);
        }
        Ok(Self {
            status: Box::new(database.status.clone().unwrap_or_default()),
            summary: Box::new(summary),
            at,
            client,
            database,
        })
    }

    /// Lists the objects of a kind that refer to the Database, newest first.
    pub async fn list<K>(&self, database_name: fn(&K) -> &String) -> Result<Vec<K>, Failure>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + DeserializeOwned,
    {
        let api = Api::<Item<K>>::namespaced(self.client.clone(), &self.at.namespace);
        let own = ListParams::default().fields(&format!("spec.databaseName={}", self.at.name));
        let all = match api.list(&own).await {
            // Kubernetes 1.30 has no field selectors for custom resources by default (KEP-4358).
            Err(kube::Error::Api(status)) if status.code == 400 => {
                api.list(&ListParams::default()).await?
            }
            listed => listed?,
        };
        let mut own: Vec<_> = all.into_iter().filter_map(|it| it.0.ok()).collect();
        own.retain(|it| *database_name(it) == self.at.name);
        own.sort_by_key(|it| Reverse(it.creation_timestamp()));
        Ok(own)
    }

    pub async fn backups(&self) -> Result<Vec<DatabaseBackup>, Failure> {
        self.list(|it: &DatabaseBackup| &it.spec.database_name)
            .await
    }

    pub async fn operations(&self) -> Result<Vec<DatabaseOperation>, Failure> {
        self.list(|it: &DatabaseOperation| &it.spec.database_name)
            .await
    }

    /// Lists the member pods, and queries their agents if the user may.
    pub async fn inspect(
        &self,
        caller: &Caller,
        query: Query,
    ) -> Result<(Vec<Pod>, Inspections), Failure> {
        let pods = members::list_pods(&self.client, &self.database).await?;
        let inspections = match caller.client(Purpose::Administer, &self.at).await {
            Ok(client) => caller.inspect(&client, &pods, query).await?,
            Err(_) => Inspections::new(),
        };
        Ok((pods, inspections))
    }

    /// Returns the names of all members.
    pub fn member_names(&self) -> Vec<String> {
        let members = self.status.groups.iter().flat_map(|it| &it.members);
        members.map(|it| it.name.clone()).collect()
    }
}
