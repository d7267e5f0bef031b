//! What a DatabaseRollout writes into a spec, on its way there and back.

use std::collections::BTreeMap;

use backlot_api::fleet::FleetDatabase;
use backlot_api::rollout::{Before, DatabaseRolloutSpec, Target};
use backlot_api::{Database, DatabaseClass, Scalar, labels};
use serde_json::{Value, json};

use crate::fleet::summary::{brief, class_version};

/// Fields of a spec.
#[derive(Clone, Debug, PartialEq)]
pub struct Values {
    /// `spec.version`; it stays when absent.
    version: Option<String>,
    /// Entries of `spec.config`; those without a value are removed.
    config: BTreeMap<String, Option<Scalar>>,
}

impl Values {
    /// What a target is to have.
    pub fn goal(spec: &DatabaseRolloutSpec, target: &Target) -> Self {
        match target.before.as_ref().filter(|_| spec.rollback) {
            Some(before) => Self::of(spec, before),
            None => Self::changed(spec, target),
        }
    }

    /// What the change gives it.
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

    /// Whether they say the same; `200` is `"200"`.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.version == other.version && self.briefly().eq(other.briefly())
    }

    pub(super) fn are_in(&self, database: &FleetDatabase) -> bool {
        let spec = &database.spec;
        (self.version.is_none() || self.version == spec.class_version)
            && self
                .briefly()
                .all(|(key, value)| spec.config.get(key) == value.as_ref())
    }

    /// What a Database has in their place.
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

    /// Why they would not reach all members of a Database.
    pub fn overridden_in(&self, database: &Database) -> Option<String> {
        database.spec.components.iter().find_map(|component| {
            let name = &component.name;
            let key = component
                .config
                .keys()
                .find(|key| self.config.contains_key(*key))?;
            Some(format!(
                "spec.components[{name}].config.{key} overrides the setting"
            ))
        })
    }

    /// As a merge patch (RFC 7386) of a Database.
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

    fn briefly(&self) -> impl Iterator<Item = (&String, Option<String>)> {
        self.config
            .iter()
            .map(|(key, value)| (key, value.as_ref().map(brief)))
    }
}

/// An edit that is due.
#[derive(Clone, Debug, PartialEq)]
pub struct Edit {
    /// Whose.
    pub target: Target,
    pub(super) mark: String,
    pub(super) values: Values,
}

impl Edit {
    /// The merge patch that holds for this state of the Database only; `None` if its spec is not the one that was planned for.
    pub fn patch(&self, database: &Database) -> Option<Value> {
        let metadata = &database.metadata;
        let mut patch = self.values.patch();
        patch["metadata"] = json!({"resourceVersion": metadata.resource_version, "annotations": {labels::ROLLOUT: self.mark}});
        let is_planned = metadata.uid.as_ref() == Some(&self.target.uid)
            && metadata.generation == self.target.generation;
        is_planned.then_some(patch)
    }
}

/// The version under which a class offers an image, which is named as in its spec or by its digest.
pub fn version_with(class: &DatabaseClass, image: &str) -> Option<String> {
    let has_digest = |pinned: &str| pinned.rsplit('@').next() == image.rsplit('@').next();
    let mut offered = class.status.as_ref()?.versions.iter();
    let found =
        offered.rfind(|it| it.image == image || it.pinned_image.as_deref().is_some_and(has_digest));
    Some(found?.version.clone())
}

/// Where a spec has other values than the change gave it, those are what a rollback leaves it with.
pub fn keep_what_others_set(spec: &DatabaseRolloutSpec, target: &mut Target, present: &Before) {
    let changed = Values::changed(spec, target);
    let Some(before) = target.before.as_mut().filter(|_| spec.rollback) else {
        return;
    };

    if present.version != changed.version {
        before.version.clone_from(&present.version);
    }
    for (key, ours) in changed.briefly() {
        match present.config.get(key) {
            Some(value) if Some(brief(value)) == ours => {}
            Some(value) => drop(before.config.insert(key.clone(), value.clone())),
            None => drop(before.config.remove(key)),
        }
    }
}
