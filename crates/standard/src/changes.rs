//! Manifest declarations for upgrades, in-place resizing and maintenance tasks (SPEC.md §5.5).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The supported upgrades from other release lines to this image (SPEC.md §5.5). Patch
/// upgrades need no declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Upgrade {
    /// The supported upgrade paths.
    pub ranges: Vec<UpgradeRange>,
    /// The order in which components are upgraded. Unlisted components follow in manifest order.
    pub order: Vec<String>,
    /// Changes that are blocked until the upgrade has finished.
    pub forbids: Vec<Forbidden>,
}

/// An upgrade path from one release line to the manifest's version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRange {
    /// The source release line: a version without its last number, such as `"4.0"` for 4.0.2.
    pub from: String,
    /// How the data gets the new version's format.
    #[serde(default)]
    pub strategy: Strategy,
    /// The point after which the upgrade cannot be rolled back.
    pub point_of_no_return: PointOfNoReturn,
    /// Explains the irreversible step to the user who approves the upgrade.
    #[serde(default)]
    pub why: String,
}

/// How an upgrade changes the format of the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Strategy {
    /// Members of both versions work together.
    #[default]
    Rolling,
    /// The image runs the old version until `upgrade-data` converts the stopped leader's data.
    Offline,
}

/// The result of checking whether the data can be converted: the output of `upgrade-plan`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct UpgradePlanOutput {
    /// What prevents the conversion, each with its remedy.
    pub blockers: Vec<String>,
    /// What the conversion changes or omits.
    pub warnings: Vec<String>,
    /// Estimated time for which the database accepts no writes.
    pub downtime_seconds: u32,
}

/// The point in an upgrade after which the older version can no longer use the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PointOfNoReturn {
    /// Members can be rolled back at any time, even after the upgrade.
    None,
    /// The upgrade becomes irreversible when any member's engine has come up with the new version.
    FirstMember,
    /// The upgrade becomes irreversible when every member's engine has come up with the new
    /// version.
    LastMember,
    /// The upgrade becomes irreversible when the verb `upgrade-step` is called, after all members
    /// run the new version.
    UpgradeStep,
}

/// A kind of change that is blocked during an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Forbidden {
    /// Adding, removing or moving members.
    Membership,
}

/// A resource that can be increased without restarting the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Resource {
    /// CPU can be increased without a restart. The configuration from the `render` verb must not
    /// depend on the CPU limit.
    Cpu,
    /// Memory can be increased without a restart. The `reconfigure` verb must then apply every
    /// setting that is derived from the memory limit.
    Memory,
}

/// A maintenance task that users can request. The verb `maintain` runs it (SPEC.md §5.5).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// Name of the task, passed to the verb as `params.task`.
    pub name: String,
    /// A one-line description of the task and its cost.
    pub description: String,
    /// The members on which the task runs.
    #[serde(default)]
    pub runs_on: TaskPlace,
}

/// The members on which a maintenance task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TaskPlace {
    /// The task runs on each member that serves applications, one at a time and on the leader last.
    #[default]
    Every,
    /// The task runs on the leader, or on any member if there is no leader.
    Leader,
}

/// Returns the release line of `version`, which omits the patch number. A version without a numeric
/// patch part is returned unchanged.
pub fn release_line(version: &str) -> &str {
    let parts = version.rsplit_once('.');
    let patched = parts.filter(|(_, patch)| patch.parse::<u64>().is_ok());
    patched.map_or(version, |(line, _)| line)
}

/// Parses `version` into numbers for ordering. Returns `None` if any part is not numeric.
pub fn version_numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}

impl Upgrade {
    /// Returns the upgrade path from the release line of `version`, if the image declares one.
    pub fn from(&self, version: &str) -> Option<&UpgradeRange> {
        self.ranges
            .iter()
            .find(|range| range.from == release_line(version))
    }

    pub(crate) fn is_absent(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_number_is_a_patch_level() {
        for (version, expected) in [
            ("15.18", "15"),
            ("4.1.1", "4.1"),
            ("15", "15"),
            ("1.2-rc", "1.2-rc"),
        ] {
            assert_eq!(release_line(version), expected);
        }
        assert!(version_numbers("3.9.6") < version_numbers("3.10.0"));
        assert_eq!(version_numbers("1.2-rc"), None);
    }
}
