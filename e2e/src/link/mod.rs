//! Two Databases and their DatabaseLink, set up as described in docs/concepts/cross-cluster-replication.md.
//!
//! The hub never runs at the source site, so that a failover can be forced while the source is
//! unreachable.

mod records;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::open_node_ports;
use backlot_standard::link::Topology;
use serde::Serialize;
use serde_json::{Value, json};

use crate::database::Database;
use crate::fleet::{HUB, Site};
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;
pub use records::{Writes, shell};

/// Timeout for one step of a link.
pub const LIMIT: Duration = Duration::from_mins(4);

/// One of the two Databases of a replication link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Side {
    /// The side that initially has the data.
    Source,
    /// The side that is initially empty.
    Target,
}

impl Side {
    /// Source and target.
    pub const BOTH: [Self; 2] = [Self::Source, Self::Target];

    /// Returns the opposite side.
    #[must_use]
    pub fn other(self) -> Self {
        Self::BOTH[1 - self as usize]
    }
}

/// A link under test.
pub struct Link<'a> {
    /// Name of the link, of both Databases and of their type.
    pub name: String,
    hub: &'a Site,
    sites: [&'a Site; 2],
    ends: [Database; 2],
    /// Number of the last acknowledged test record. All earlier records were acknowledged too.
    last: Cell<u32>,
    /// Number of record ranges that [`Self::unused`] has allocated.
    ranges: Cell<u32>,
}

impl<'a> Link<'a> {
    /// Returns a handle for a link between `sites` (source, target) without creating any object.
    pub fn new(hub: &'a Site, sites: [&'a Site; 2], profile: &Profile) -> Self {
        let name = profile.class.clone();
        let ends =
            sites.map(|it| Database::new(&it.kubectl(&format!("linked-{name}")), &name, profile));
        Self {
            name,
            hub,
            sites,
            ends,
            last: Cell::new(0),
            ranges: Cell::new(0),
        }
    }

    /// The site of a side.
    pub fn site(&self, side: Side) -> &'a Site {
        self.sites[side as usize]
    }

    /// The site of the hub.
    pub fn hub(&self) -> &'a Site {
        self.hub
    }

    /// The Database of a side.
    pub fn end(&self, side: Side) -> &Database {
        &self.ends[side as usize]
    }

    /// kubectl at the hub.
    pub fn kubectl(&self) -> Kubectl {
        self.hub.kubectl(HUB)
    }

    /// Ensures that both Databases, their grants and their clients exist, and writes records to the
    /// source.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn set_up(&self, client_image: &str) -> Result<()> {
        let profile = &self.ends[0].profile;
        // For some types, two full-size databases do not fit on one machine.
        let members = if profile.is_quick() && profile.worker().is_none() {
            profile.members
        } else {
            profile.shrunk
        };
        let mut object = self.ends[0].manifest(members);
        object["spec"]["deletionPolicy"] = json!("Delete");
        // An engine may keep a file of its log for every switchover.
        object["spec"]["storage"]["size"] = json!("2Gi");
        if let Some(worker) = profile.worker() {
            object["spec"]["components"] = json!([{"name": worker, "members": 1}]);
        }
        for side in Side::BOTH {
            self.end(side).kubectl.make_namespace()?;
            self.end(side).kubectl.apply(&object.to_string())?;
            self.grant(side)?;
        }
        for end in &self.ends {
            end.wait_ready(members + u32::from(profile.worker().is_some()))?;
            end.start_client(client_image)?;
        }
        self.write(Side::Source)
    }

    /// Allows a side to send and receive. The endpoint has an IP address, because DNS names do not
    /// resolve between local clusters.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn grant(&self, side: Side) -> Result<()> {
        let endpoint =
            json!({"type": "NodePort", "addresses": [open_node_ports(&self.site(side).cluster)?]});
        let spec = json!({"databaseName": self.name, "peer": self.address(side.other()), "send": true, "receive": true, "endpoint": endpoint});
        self.apply(&self.end(side).kubectl, "LinkGrant", &spec)
    }

    /// Creates the DatabaseLink from `spec`, with `source` and `target` filled in.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn create(&self, mut spec: Value) -> Result<()> {
        (spec["source"], spec["target"]) = Side::BOTH.map(|it| self.address(it)).into();
        self.apply(&self.kubectl(), "DatabaseLink", &spec)
    }

    /// Creates the DatabaseLink and waits until records are replicated.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn begin(&self) -> Result<()> {
        let family = self.ends[0].profile.family();
        // Peers are not required to replicate data that predates the link.
        if family == Some(Topology::Peer) {
            self.end(Side::Target).write(1, self.last())?;
        }
        self.create(json!({"topology": family}))?;
        self.wait_for_replication(Side::Source)
    }

    /// Applies a merge patch to the link's `spec`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn edit(&self, spec: &Value) -> Result<()> {
        self.kubectl()
            .patch("databaselink", &self.name, &json!({"spec": spec}))
    }

    /// Returns the link's status.
    ///
    /// # Errors
    ///
    /// Fails if the link cannot be read or its status refers to an older generation.
    pub fn status(&self) -> Result<Value> {
        let mut link = self
            .kubectl()
            .get("databaselink", &self.name)?
            .context("no link")?;
        ensure!(
            link["status"]["observedGeneration"] == link["metadata"]["generation"],
            "the hub has not seen the spec"
        );
        Ok(link["status"].take())
    }

    /// Waits until `status.summary` contains `words`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn wait_for_message(&self, words: &str) -> Result<()> {
        wait_for(words, LIMIT, || {
            let summary = self.status()?["summary"].to_string();
            ensure!(summary.contains(words), summary);
            Ok(Some(()))
        })
    }

    /// Makes a planned switchover, and waits until the link is Ready again.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn switch_to(&self, side: Side) -> Result<()> {
        self.edit(&json!({"writer": side}))?;
        self.wait_for_message("Replicating:")
    }

    /// Makes the target Database the writer, and confirms data loss in the spec field `field`
    /// (`forceFailover` or `reseed`).
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn confirm(&self, field: &str) -> Result<()> {
        self.edit(&json!({"writer": Side::Target, field: self.confirmation()?}))
    }

    /// A valid value of `spec.forceFailover` or `spec.reseed`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn confirmation(&self) -> Result<Value> {
        let token = self.status()?["confirmationToken"].take();
        Ok(json!({"confirmationToken": token, "acceptDataLoss": true}))
    }

    /// Deletes the link, and waits until it is gone.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn delete(&self) -> Result<()> {
        self.kubectl()
            .run(&[
                "delete",
                "databaselink",
                &self.name,
                "--ignore-not-found",
                "--timeout=3m",
            ])
            .map(drop)
    }

    /// Deletes the link and both Databases, if they exist.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the expected state is not reached in time.
    pub fn remove(&self) -> Result<()> {
        self.delete()?;
        self.ends
            .iter()
            .try_for_each(|it| it.kubectl.remove_namespace())
    }

    fn address(&self, side: Side) -> Value {
        json!({"site": self.site(side).name, "namespace": self.end(side).kubectl.namespace, "name": self.name})
    }

    fn apply(&self, kubectl: &Kubectl, kind: &str, spec: &Value) -> Result<()> {
        let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": kind, "metadata": {"name": self.name}, "spec": spec});
        kubectl.apply(&object.to_string()).map(drop)
    }
}
