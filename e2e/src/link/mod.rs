//! Two Databases and their link, set up by the steps of docs/links.md.
//!
//! The hub is never at the source's site, so that the target can be forced while that is cut off.

mod records;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::open_node_ports;
use backlot_standard::link::Family;
use serde::Serialize;
use serde_json::{Value, json};

use crate::database::Database;
use crate::fleet::{HUB, Site};
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;
pub use records::{Writes, shell};

/// Longest wait for one step of a link.
pub const LIMIT: Duration = Duration::from_mins(4);

/// An end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Side {
    /// The one that has the data at first.
    Source,
    /// The one that is empty at first.
    Target,
}

impl Side {
    /// Source and target.
    pub const BOTH: [Self; 2] = [Self::Source, Self::Target];

    /// The other one.
    #[must_use]
    pub fn other(self) -> Self {
        Self::BOTH[1 - self as usize]
    }
}

/// A link under test.
pub struct Link<'a> {
    /// Its name, and that of its Databases and their type.
    pub name: String,
    hub: &'a Site,
    sites: [&'a Site; 2],
    ends: [Database; 2],
    /// Records from 1 to this one were confirmed by the writer of their time.
    last: Cell<u32>,
    /// How many ranges of other numbers were given out.
    ranges: Cell<u32>,
}

impl<'a> Link<'a> {
    /// One between the sites of source and target; nothing is created yet.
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

    /// Makes what is missing of both Databases, their grants and their applications; the source gets records.
    pub fn furnish(&self, client_image: &str) -> Result<()> {
        let profile = &self.ends[0].profile;
        // One machine has no room for two whole clusters of every type.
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

    /// Lets a side send and receive. Names do not resolve between local clusters, so its door has an address.
    pub fn grant(&self, side: Side) -> Result<()> {
        let door =
            json!({"type": "NodePort", "addresses": [open_node_ports(&self.site(side).cluster)?]});
        let spec = json!({"databaseName": self.name, "peer": self.address(side.other()), "send": true, "receive": true, "endpoint": door});
        self.apply(&self.end(side).kubectl, "LinkGrant", &spec)
    }

    /// Creates the link, with these fields beside source and target.
    pub fn create(&self, mut spec: Value) -> Result<()> {
        (spec["source"], spec["target"]) = Side::BOTH.map(|it| self.address(it)).into();
        self.apply(&self.kubectl(), "DatabaseLink", &spec)
    }

    /// Creates it, and waits until records arrive.
    pub fn begin(&self) -> Result<()> {
        let family = self.ends[0].profile.family();
        // Peers need not pass what was written before.
        if family == Some(Family::Peer) {
            self.end(Side::Target).write(1, self.last())?;
        }
        self.create(json!({"topology": family}))?;
        self.flows_from(Side::Source)
    }

    /// Merges into its `spec`.
    pub fn edit(&self, spec: &Value) -> Result<()> {
        self.kubectl()
            .patch("databaselink", &self.name, &json!({"spec": spec}))
    }

    /// Its status; fails while that is of an older spec.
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

    /// Waits for these words in its summary.
    pub fn wait_says(&self, words: &str) -> Result<()> {
        wait_for(words, LIMIT, || {
            let summary = self.status()?["summary"].to_string();
            ensure!(summary.contains(words), summary);
            Ok(Some(()))
        })
    }

    /// Makes a planned switchover, and waits until the link is Ready again.
    pub fn switch_to(&self, side: Side) -> Result<()> {
        self.edit(&json!({"writer": side}))?;
        self.wait_says("Replicating:")
    }

    /// Requests `forceFailover` or `reseed`, with the target as the writer.
    pub fn confirm(&self, field: &str) -> Result<()> {
        self.edit(&json!({"writer": Side::Target, field: self.confirmation()?}))
    }

    /// A valid value of `spec.forceFailover` or `spec.reseed`.
    pub fn confirmation(&self) -> Result<Value> {
        let token = self.status()?["confirmationToken"].take();
        Ok(json!({"confirmationToken": token, "acceptDataLoss": true}))
    }

    /// Deletes the link, and waits until it is gone.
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

    /// Removes it and both Databases, as far as they are there.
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
