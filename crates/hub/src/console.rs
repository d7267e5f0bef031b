//! The hub as a backend of the console.
//!
//! Invariant: requests to sites use the hub's credentials, and are sent only after `access` has
//! authorized the user. The hub never reads credentials or destroys data for a user (ADR 81).

use std::sync::Arc;

use async_trait::async_trait;
use backlot_api::fleet::{Address, FleetDatabase, FleetUsage};
use backlot_console::Failure;
use backlot_console::backend::{Backend, Inventory, Purpose, Scope, User};
use backlot_kubeio::cache::Key;
use http::StatusCode;
use jiff::Timestamp;
use kube::Client;

use crate::access::Access;
use crate::context::Hub;
use crate::view::Entry as _;

impl Backend for Hub {
    fn is_hub(&self) -> bool {
        true
    }

    fn scope(self: Arc<Self>, user: &User) -> Result<Box<dyn Scope>, Failure> {
        let access = Access::new(&self, user.info.clone())?;
        Ok(Box::new(UserScope { hub: self, access }))
    }

    fn operator_down_since(&self, site: &str) -> Option<Timestamp> {
        self.view.operator_down_since(site)
    }
}

struct UserScope {
    hub: Arc<Hub>,
    access: Access,
}

#[async_trait]
impl Scope for UserScope {
    async fn inventory(&self) -> Result<Inventory, Failure> {
        let (view, access) = (&self.hub.view, &self.access);
        let databases = access.listable(view.databases.all()).await?;
        // Usage is persistent, so it reveals which namespaces have Databases at a site that has not
        // connected since the hub started.
        let mut usages = view.usages.all();
        usages.retain(|it| !view.is_connected(it.site()));
        let namespaces = databases
            .iter()
            .map(|it| it.namespace_or_empty())
            .chain(usages.iter().map(|it| it.namespace_or_empty()))
            .chain([""])
            .collect();
        Ok(Inventory {
            warnings: access.warnings(view, &namespaces).await?,
            sites: access.visible(view.sites.all()).await?,
            databases,
        })
    }

    async fn client(&self, purpose: Purpose, at: &Address) -> Result<Client, Failure> {
        let verb = match purpose {
            Purpose::View => "get",
            Purpose::Create => "create",
            Purpose::Update | Purpose::Logs => "update",
            Purpose::Administer => {
                let message = "The hub cannot read credentials, manage accounts or destroy data at \
                               a site. Run `kubectl backlot ui` against that site's cluster.";
                return Err(Failure::new(StatusCode::FORBIDDEN, message));
            }
        };
        self.access.require(verb, at).await?;
        Ok(self.hub.view.client(&at.site)?)
    }

    async fn last_known(&self, at: &Address) -> Result<Option<Arc<FleetDatabase>>, Failure> {
        self.access.require("get", at).await?;
        Ok(self.hub.view.databases.get(&Key {
            namespace: at.namespace.clone(),
            name: format!("{}.{}", at.name, at.site),
        }))
    }

    async fn usages(&self) -> Result<Vec<Arc<FleetUsage>>, Failure> {
        Ok(self.access.listable(self.hub.view.usages.all()).await?)
    }
}
