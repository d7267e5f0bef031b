//! What a step of a DatabaseRollout may use: the fleet as it is known, and the spec, parsed.

use std::collections::BTreeMap;
use std::sync::Arc;

use backlot_api::Reason;
use backlot_api::fleet::{Address, FleetDatabase, Health};
use backlot_api::rollout::{Before, DatabaseRolloutSpec, DatabaseRolloutStatus, Phase, Target};
use backlot_api::{DatabaseRollout, labels};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use kube::core::{Selector, SelectorExt as _};

use super::edit::{Edit, Values};
use crate::fleet::query::Filter;
use crate::model::reason::{Activity, stuck};
use crate::model::{calendar, gates};

/// What the hub knows at one moment.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    /// That moment.
    pub now: Timestamp,
    /// Every site, and since when it is connected if it is.
    pub sites: BTreeMap<String, Option<Timestamp>>,
    /// Their Databases.
    pub databases: BTreeMap<Address, Arc<FleetDatabase>>,
    /// What an earlier round of this step has asked for.
    pub dry_runs: BTreeMap<Address, DryRun>,
}

/// What a site says of an edit that is not made.
#[derive(Clone, Debug, PartialEq)]
pub enum DryRun {
    /// It would be accepted.
    Accepted {
        /// Generation of the spec that was read.
        generation: i64,
        /// What that has.
        before: Before,
        /// The version of the class that the change comes to at this site.
        version: Option<String>,
    },
    /// It would not, and why.
    Refused(String),
    /// Why the site did not say.
    Unanswered(String),
}

impl Fleet {
    pub(super) fn is_connected(&self, site: &str) -> bool {
        self.sites.get(site).is_some_and(Option::is_some)
    }
}

pub(super) struct Scene<'a> {
    rollout: &'a DatabaseRollout,
    pub spec: &'a DatabaseRolloutSpec,
    pub fleet: &'a Fleet,
    pub soak: SignedDuration,
    pub timeout: SignedDuration,
    /// When the window opens, while it is closed.
    pub closed_until: Option<Timestamp>,
}

impl<'a> Scene<'a> {
    pub fn new(rollout: &'a DatabaseRollout, fleet: &'a Fleet) -> Result<Self, Activity> {
        let spec = &rollout.spec;
        let refused = |field: &'static str| {
            move |why| stuck(Reason::InvalidRollout, format!("spec.{field}{why}"))
        };
        let soak = calendar::duration(&spec.soak, "0s", "30d").map_err(refused("soak: "))?;
        let timeout =
            calendar::duration(&spec.timeout, "10s", "30d").map_err(refused("timeout: "))?;
        let opens = spec
            .maintenance_window
            .as_ref()
            .map(|it| gates::opens(it, fleet.now));
        let opens = opens.transpose().map_err(refused(""))?;
        Ok(Self {
            rollout,
            spec,
            fleet,
            soak: if spec.rollback {
                SignedDuration::ZERO
            } else {
                soak
            },
            timeout,
            closed_until: opens.filter(|opens| *opens > fleet.now && !spec.rollback),
        })
    }

    /// Whether a target is looked after.
    pub fn counts(&self, target: &Target) -> bool {
        !self.spec.skips(&target.address)
    }

    /// Targets in this phase that are not skipped.
    pub fn in_phase<'s>(
        &'s self,
        status: &'s DatabaseRolloutStatus,
        phase: Phase,
    ) -> impl Iterator<Item = &'s Target> {
        status
            .targets
            .iter()
            .filter(move |it| it.phase == phase && self.counts(it))
    }

    /// A target's Database, as it was known last.
    pub fn database(&self, target: &Target) -> Option<&'a FleetDatabase> {
        let found = self.fleet.databases.get(&target.address)?;
        (found.metadata.uid.as_ref() == Some(&target.uid)).then_some(&**found)
    }

    /// Whether its spec has what it is to get.
    pub fn has_goal(&self, target: &Target) -> bool {
        self.database(target)
            .is_some_and(|it| Values::goal(self.spec, target).are_in(it))
    }

    /// Whether `spec.selector.versionBelow` holds, or the version is not known yet.
    pub fn may_be_below(&self, database: &FleetDatabase) -> bool {
        let below = self
            .spec
            .selector
            .version_below
            .as_ref()
            .and_then(|it| it.parse().ok());
        below.is_none_or(|it| Filter::Below(it).matches(database, self.fleet.now))
    }

    /// A DatabaseRollout that is restored without its status must not try its change on the next canary.
    pub fn was_harmed_earlier(&self, database: &FleetDatabase) -> bool {
        let editor = database
            .annotations()
            .get(labels::ROLLOUT)
            .and_then(|it| it.split(',').next());
        editor == self.rollout.metadata.name.as_deref()
            && [Health::Unavailable, Health::Degraded].contains(&database.state().health)
    }

    /// Sites whose Databases are still to be chosen.
    pub fn awaited_sites(&self, status: &DatabaseRolloutStatus) -> Vec<String> {
        let mut sites = self.spec.selector.sites.clone();
        if sites.is_empty() {
            sites.extend(self.fleet.sites.keys().cloned());
        }
        sites
            .retain(|it| !self.spec.rollback && !status.sites.contains(it) && !self.spec.skips(it));
        sites
    }

    /// What tells on a Database that the edit of this wave was written, whatever became of it.
    pub fn mark(&self, target: &Target) -> String {
        let wave = target.wave.unwrap_or(0);
        let generation = target.generation.unwrap_or(0) + 1;
        format!(
            "{}, wave {wave}, generation {generation}",
            self.rollout.name_any()
        )
    }

    /// The edit of a target whose turn has come, while its spec is still the one for which that was planned.
    pub fn edit(&self, target: &Target) -> Option<Edit> {
        let database = self.database(target)?;
        let values = Values::goal(self.spec, target);
        let is_due = target.hold.is_none()
            && database.metadata.generation == target.generation
            && !values.are_in(database);
        is_due.then(|| Edit {
            target: target.clone(),
            mark: self.mark(target),
            values,
        })
    }
}

/// Whether the Database matches the selector. An invalid selector matches nothing.
pub(super) fn has_labels(database: &FleetDatabase, selector: &LabelSelector) -> bool {
    Selector::try_from(selector.clone()).is_ok_and(|it| it.matches(database.labels()))
}
