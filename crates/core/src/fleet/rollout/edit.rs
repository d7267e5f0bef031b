//! The changes that a DatabaseRollout makes to a Database spec during an update or a rollback.

use std::collections::BTreeMap;

use backlot_api::fleet::FleetDatabase;
use backlot_api::rollout::{Before, DatabaseRolloutSpec, Target};
use backlot_api::{Database, DatabaseClass, Scalar, labels};
use serde_json::{Value, json};

use crate::fleet::summary::{abbreviate, class_version};

/// Values of the Database spec fields that a rollout changes.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// `spec.version`. `None` leaves the version unchanged.
    version: Option<String>,
    /// Entries of `spec.config`. `None` removes the entry.
    config: BTreeMap<String, Option<Scalar>>,
}

impl Values {
    /// Returns the version and settings that the rollout should set on a Database. In a rollback,
    /// these are the Database's previous values.
    pub fn desired(spec: &DatabaseRolloutSpec, target: &Target) -> Self {
        match target.before.as_ref().filter(|_| spec.rollback) {
            Some(before) => Self::of(spec, before),
            None => Self::changed(spec, target),
        }
    }

    /// Returns the version and settings that the rollout's `spec.change` sets on one Database.
    pub(super) fn changed(spec: &DatabaseRolloutSpec, target: &Target) -> Self {
        let config = spec.change.config.iter();
        Self {
            version: target.version.clone(),
            config: config
                .map(|(key, value)| (key.clone(), Some(value.clone())))
                .collect(),
        }
    }

    pub(super) fn of(spec: &DatabaseRolloutSpec, before: &Before) -> Self {
        let keys = spec.change.config.keys();
        Self {
            version: before.version.clone(),
            config: keys
                .map(|key| (key.clone(), before.config.get(key).cloned()))
                .collect(),
        }
    }

    /// Whether both sets of version and settings are equal when compared as strings, so that `200`
    /// equals `"200"`.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.version == other.version && self.abbreviated_config().eq(other.abbreviated_config())
    }

    pub(super) fn are_in(&self, database: &FleetDatabase) -> bool {
        let spec = &database.spec;
        (self.version.is_none() || self.version == spec.class_version)
            && self
                .abbreviated_config()
                .all(|(key, value)| spec.config.get(key) == value.as_ref())
    }

    /// Returns the Database's current values of the spec fields that the rollout changes.
    pub fn current_in(&self, database: &Database) -> Before {
        let mut config = database.spec.config.clone();
        config.retain(|key, _| self.config.contains_key(key));
        let mut conditions = database.status.iter().flat_map(|it| &it.conditions);
        Before {
            version: self
                .version
                .as_ref()
                .and(class_version(database))
                .map(str::to_owned),
            config,
            protected: conditions.any(|it| it.type_ == "Protected" && it.status == "True"),
        }
    }

    /// Returns a message if a component overrides one of the settings, in which case the change
    /// would not reach all members.
    pub fn overridden_in(&self, database: &Database) -> Option<String> {
        database.spec.components.iter().find_map(|component| {
            let name = &component.name;
            let key = component
                .config
                .keys()
                .find(|key| self.config.contains_key(*key))?;
            Some(format!(
                "spec.components[{name}].config.{key} overrides the setting that the rollout changes"
            ))
        })
    }

    /// Returns the values as a merge patch (RFC 7386) for a Database.
    pub fn patch(&self) -> Value {
        let mut patch = json!({"spec": {}});
        if let Some(version) = &self.version {
            patch["spec"]["version"] = json!(version);
        }
        if !self.config.is_empty() {
            patch["spec"]["config"] = json!(self.config);
        }
        patch
    }

    fn abbreviated_config(&self) -> impl Iterator<Item = (&String, Option<String>)> {
        self.config
            .iter()
            .map(|(key, value)| (key, value.as_ref().map(abbreviate)))
    }
}

/// A pending update of one Database's spec.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit {
    /// The Database to update.
    pub target: Target,
    pub(super) annotation: String,
    pub(super) values: Values,
}

impl Edit {
    /// Returns a merge patch that is conditional on the Database's resource version. Returns `None`
    /// if the UID or generation differs from the one for which the update was planned.
    pub fn patch(&self, database: &Database) -> Option<Value> {
        let metadata = &database.metadata;
        let mut patch = self.values.patch();
        patch["metadata"] = json!({"resourceVersion": metadata.resource_version, "annotations": {labels::ROLLOUT: self.annotation}});
        let is_planned = metadata.uid.as_ref() == Some(&self.target.uid)
            && metadata.generation == self.target.generation;
        is_planned.then_some(patch)
    }
}

/// Returns the class version that provides `image`. The image is matched by its reference in the
/// class spec or by its digest.
pub fn version_with(class: &DatabaseClass, image: &str) -> Option<String> {
    let has_digest = |pinned: &str| pinned.rsplit('@').next() == image.rsplit('@').next();
    let mut offered = class.status.as_ref()?.versions.iter();
    let found =
        offered.rfind(|it| it.image == image || it.pinned_image.as_deref().is_some_and(has_digest));
    Some(found?.version.clone())
}

/// In a rollback, copies values that were changed outside the rollout to `target.before`, so that
/// the rollback preserves them.
pub fn preserve_external_changes(
    spec: &DatabaseRolloutSpec,
    target: &mut Target,
    current: &Before,
) {
    let changed = Values::changed(spec, target);
    let Some(before) = target.before.as_mut().filter(|_| spec.rollback) else {
        return;
    };

    if current.version != changed.version {
        before.version.clone_from(&current.version);
    }
    for (key, rolled_out) in changed.abbreviated_config() {
        match current.config.get(key) {
            Some(value) if Some(abbreviate(value)) == rolled_out => {}
            Some(value) => drop(before.config.insert(key.clone(), value.clone())),
            None => drop(before.config.remove(key)),
        }
    }
}
