//! What a manifest says about changes of a cluster that runs: other versions, more CPU and memory, and maintenance
//! (SPEC §5.5).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// From which other release lines members take up this image, one at a time. Patch levels need no declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Upgrade {
    /// The ways here.
    pub ranges: Vec<UpgradeRange>,
    /// Components in the order in which they go; others follow in the manifest's order.
    pub order: Vec<String>,
    /// What must not happen until the upgrade has ended.
    pub forbids: Vec<Forbidden>,
}

/// The way from one release line to the manifest's version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeRange {
    /// The line, a version without its last number: `"4.0"` for 4.0.2.
    pub from: String,
    /// From when members cannot go back.
    pub point_of_no_return: PointOfNoReturn,
    /// What happens there, for the person who approves it.
    #[serde(default)]
    pub why: String,
}

/// The moment of an upgrade from which the older version cannot have the data again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum PointOfNoReturn {
    /// There is none: members can go back, also after the upgrade.
    None,
    /// When the engine of any member has been up with the new version.
    FirstMember,
    /// When those of all members have.
    LastMember,
    /// When the verb `upgrade-step` is called, after all members run the new version.
    UpgradeStep,
}

/// What an upgrade does not go together with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Forbidden {
    /// Members that are added, removed or moved.
    Membership,
}

/// What a running engine takes more of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Resource {
    /// Cores: nothing that `render` makes depends on them.
    Cpu,
    /// Memory: `reconfigure` does all that `render` would do with it.
    Memory,
}

/// Work that people may order, which the verb `maintain` does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// Its name, `params.task` of the verb.
    pub name: String,
    /// What it does and what that costs, in a line.
    pub description: String,
    /// Where it runs.
    #[serde(default)]
    pub runs_on: TaskPlace,
}

/// Where a task runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TaskPlace {
    /// On each member of the binding's component in turn, the leader last.
    #[default]
    Every,
    /// On the leader; on any member where there is none.
    Leader,
}

/// The release line of a version: all but its last number. A single number is a line of its own.
pub fn line(version: &str) -> &str {
    let parts = version.rsplit_once('.');
    let patched = parts.filter(|(_, patch)| patch.parse::<u64>().is_ok());
    patched.map_or(version, |(line, _)| line)
}

/// The numbers of a version, by which versions are ordered; `None` when it has other parts.
pub fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}

impl Upgrade {
    /// The way here from a version of another line.
    pub fn from(&self, version: &str) -> Option<&UpgradeRange> {
        self.ranges.iter().find(|range| range.from == line(version))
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
        for (version, of) in [
            ("15.18", "15"),
            ("4.1.1", "4.1"),
            ("15", "15"),
            ("1.2-rc", "1.2-rc"),
        ] {
            assert_eq!(line(version), of);
        }
        assert!(numbers("3.9.6") < numbers("3.10.0"));
        assert_eq!(numbers("1.2-rc"), None);
    }
}
