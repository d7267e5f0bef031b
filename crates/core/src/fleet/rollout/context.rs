//! The inputs of a rollout step: the last known state of the fleet and the parsed spec.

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
use crate::fleet::summary::sanitize_line;
use crate::model::reason::{Activity, stuck};
use crate::model::{calendar, gates};

/// The CRD limits a setting to 1,024 characters, each of up to four bytes.
const MAX_VALUE_BYTES: usize = 4096;

/// The sites (Kubernetes clusters) and their Databases, as known to the hub at one point in time.
#[derive(Clone, Debug, Default)]
pub struct Fleet {
    /// Time at which the sites and Databases were observed.
    pub now: Timestamp,
    /// All sites, each with the time since which it has been connected, or `None` if unreachable.
    pub sites: BTreeMap<String, Option<Timestamp>>,
    /// The Databases of all sites.
    pub databases: BTreeMap<Address, Arc<FleetDatabase>>,
    /// Results of the dry-run updates that were requested earlier in this reconcile, by Database.
    pub dry_runs: BTreeMap<Address, DryRun>,
}

/// The result of a dry run of an update at a site.
#[derive(Clone, Debug, PartialEq)]
pub enum DryRun {
    /// The Database's site would accept the spec update.
    Accepted {
        /// The Database's `metadata.generation` at the time of the dry run.
        generation: i64,
        /// Current values of the fields that the rollout changes.
        before: Before,
        /// The DatabaseClass version that provides the rollout's requested version or image at the
        /// Database's site.
        version: Option<String>,
    },
    /// The Database's site would refuse the spec update with this message.
    Refused(String),
    /// The dry run produced no result because of this error.
    Unanswered(String),
}

impl DryRun {
    /// Limits the size of the result. A site controls its content, and the hub keeps it in memory
    /// and in the rollout's status.
    #[must_use]
    pub fn bounded(self) -> Self {
        match &self {
            Self::Refused(message) => Self::Refused(sanitize_line(message)),
            Self::Unanswered(message) => Self::Unanswered(sanitize_line(message)),
            Self::Accepted {
                before, version, ..
            } => {
                let versions = version.iter().chain(&before.version).cloned();
                let settings = before.config.values().map(ToString::to_string);
                if versions
                    .chain(settings)
                    .any(|it| it.len() > MAX_VALUE_BYTES)
                {
                    return Self::Refused(format!(
                        "a current value is longer than {MAX_VALUE_BYTES} bytes and cannot be \
                         saved for a rollback. Edit this Database directly"
                    ));
                }
                self
            }
        }
    }
}

impl Fleet {
    pub(super) fn is_connected(&self, site: &str) -> bool {
        self.sites.get(site).is_some_and(Option::is_some)
    }
}

pub(super) struct Context<'a> {
    rollout: &'a DatabaseRollout,
    pub spec: &'a DatabaseRolloutSpec,
    pub fleet: &'a Fleet,
    pub soak: SignedDuration,
    pub timeout: SignedDuration,
    /// Start of the next maintenance window, if the rollout must wait for it.
    pub closed_until: Option<Timestamp>,
}

impl<'a> Context<'a> {
    /// Parses the rollout's spec.
    ///
    /// # Errors
    ///
    /// Returns `InvalidRollout` if the soak time, timeout or maintenance window is invalid.
    pub fn new(rollout: &'a DatabaseRollout, fleet: &'a Fleet) -> Result<Self, Activity> {
        let spec = &rollout.spec;
        let refused = |field: &'static str| {
            move |error| stuck(Reason::InvalidRollout, format!("spec.{field}{error}"))
        };
        let soak = calendar::duration(&spec.soak, "0s", "30d").map_err(refused("soak: "))?;
        let timeout =
            calendar::duration(&spec.timeout, "10s", "30d").map_err(refused("timeout: "))?;
        let opens = spec
            .maintenance_window
            .as_ref()
            .map(|it| gates::window_start(it, fleet.now));
        let opens = opens
            .transpose()
            .map_err(|error| stuck(Reason::InvalidRollout, format!("spec.{error}")))?;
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

    /// Whether the Database `target` takes part in the rollout, that is, `spec.skip` does not
    /// exclude it.
    pub fn includes(&self, target: &Target) -> bool {
        !self.spec.skips(&target.address)
    }

    /// Returns the rollout's Databases that are in the given phase and are not skipped.
    pub fn in_phase<'s>(
        &'s self,
        status: &'s DatabaseRolloutStatus,
        phase: Phase,
    ) -> impl Iterator<Item = &'s Target> {
        status
            .targets
            .iter()
            .filter(move |it| it.phase == phase && self.includes(it))
    }

    /// Returns the last known state of the target's Database, unless it was deleted or recreated.
    pub fn database(&self, target: &Target) -> Option<&'a FleetDatabase> {
        let found = self.fleet.databases.get(&target.address)?;
        (found.metadata.uid.as_ref() == Some(&target.uid)).then_some(&**found)
    }

    /// Whether the spec of the Database `target` already has the version and settings that the
    /// rollout should set.
    pub fn has_desired_values(&self, target: &Target) -> bool {
        self.database(target)
            .is_some_and(|it| Values::desired(self.spec, target).are_in(it))
    }

    /// Whether the Database's version is lower than `spec.selector.versionBelow`, or is not known
    /// yet.
    pub fn may_be_below(&self, database: &FleetDatabase) -> bool {
        let below = self
            .spec
            .selector
            .version_below
            .as_ref()
            .and_then(|it| it.parse().ok());
        below.is_none_or(|it| Filter::Below(it).matches(database, self.fleet.now))
    }

    /// Whether the Database is unhealthy and was last updated by a rollout with this rollout's
    /// name. This keeps a DatabaseRollout that lost its status from breaking a second Database.
    pub fn was_broken_by_earlier_rollout(&self, database: &FleetDatabase) -> bool {
        let editor = database
            .annotations()
            .get(labels::ROLLOUT)
            .and_then(|it| it.split(',').next());
        editor == self.rollout.metadata.name.as_deref()
            && [Health::Unavailable, Health::Degraded].contains(&database.state().health)
    }

    /// Returns the sites whose Databases have not been selected yet for the rollout.
    pub fn pending_sites(&self, status: &DatabaseRolloutStatus) -> Vec<String> {
        let mut sites = self.spec.selector.sites.clone();
        if sites.is_empty() {
            sites.extend(self.fleet.sites.keys().cloned());
        }
        sites
            .retain(|it| !self.spec.rollback && !status.sites.contains(it) && !self.spec.skips(it));
        sites
    }

    /// Returns the annotation value that marks a Database as updated by this rollout and wave. The
    /// annotation remains even if the update is reverted.
    pub fn annotation(&self, target: &Target) -> String {
        let wave = target.wave.unwrap_or(0);
        let generation = target.generation.unwrap_or(0) + 1;
        format!(
            "{}, wave {wave}, generation {generation}",
            self.rollout.name_any()
        )
    }

    /// Returns the spec update to send for one Database of the rollout. `None` if the update is on
    /// hold or already applied, or if the spec has changed since the update was planned.
    pub fn edit(&self, target: &Target) -> Option<Edit> {
        let database = self.database(target)?;
        let values = Values::desired(self.spec, target);
        let is_due = target.hold.is_none()
            && database.metadata.generation == target.generation
            && !values.are_in(database);
        is_due.then(|| Edit {
            target: target.clone(),
            annotation: self.annotation(target),
            values,
        })
    }
}

/// Whether the Database matches the selector. An invalid selector matches nothing.
pub(super) fn has_labels(database: &FleetDatabase, selector: &LabelSelector) -> bool {
    Selector::try_from(selector.clone()).is_ok_and(|it| it.matches(database.labels()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_cannot_choose_the_size_of_a_dry_run() {
        let accepted = |version: &str, setting: &str| DryRun::Accepted {
            generation: 1,
            before: Before {
                config: [("a".to_owned(), setting.into())].into(),
                ..Before::default()
            },
            version: Some(version.to_owned()),
        };
        assert_eq!(accepted("1", "b").bounded(), accepted("1", "b"));
        let huge = "x".repeat(100_000);
        for result in [
            accepted(&huge, "b"),
            accepted("1", &huge),
            DryRun::Refused(huge.clone()),
            DryRun::Unanswered(huge.clone()),
        ] {
            assert!(format!("{:?}", result.bounded()).len() < 400);
        }
    }
}
