//! `Rollout`: one change over many Databases of many sites, in waves.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Scalar;
use crate::database::Window;
use crate::fleet::Address;

/// Which Databases get what, and how fast.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1alpha1",
    kind = "Rollout",
    plural = "rollouts",
    shortname = "dbrollout",
    status = "RolloutStatus",
    derive = "PartialEq",
    doc = "A version, an image or settings for many Databases, carried out by the hub. kubectl backlot fleet rollout NAME",
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.selector.class"),
    printcolumn(name = "Wave", type_ = "integer", json_path = ".status.wave"),
    printcolumn(name = "Done", type_ = "string", json_path = ".status.progress"),
    printcolumn(name = "Status", type_ = "string", json_path = ".status.summary"),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct RolloutSpec {
    /// The Databases. Those of a site are chosen once, when it first answers. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.selector is immutable; use spec.skip, or create another Rollout"))]
    pub selector: Selector,
    /// What is written into their specs. Immutable.
    #[x_kube(
        validation = Rule::new("self == oldSelf").message("spec.change is immutable; create another Rollout"),
        validation = Rule::new("has(self.version) || has(self.image) || has(self.config) && size(self.config) > 0").message("spec.change: name a version, an image or a setting"),
        validation = Rule::new("!(has(self.version) && has(self.image))").message("spec.change: name a version or an image, not both")
    )]
    pub change: Change,
    /// Who goes first.
    #[serde(default)]
    pub canaries: Canaries,
    /// How many Databases are changed at once.
    #[serde(default)]
    pub max_concurrent: Limits,
    /// How long all that were changed must stay well before the next wave, and after the last.
    #[serde(default = "five_minutes")]
    #[schemars(length(min = 1, max = 32))]
    pub soak: String,
    /// How long one Database may take. Its waits for an approval or its window do not count.
    #[serde(default = "an_hour")]
    #[schemars(length(min = 1, max = 32))]
    pub timeout: String,
    /// When waves may begin; always when absent. Each Database's own window holds, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Window>,
    /// No further spec is edited; Databases go on with what they were given.
    #[serde(default)]
    pub paused: bool,
    /// Databases that were changed get back what they had, without canaries, soak or window. Cannot be unset.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self || !oldSelf").message("spec.rollback cannot be unset; create another Rollout"))]
    pub rollback: bool,
    /// Change this number to retry failed or refused Databases.
    #[serde(default)]
    pub retry: u64,
    /// What is left as it is, and holds nothing up: SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 256),
        inner(length(max = 200), regex(pattern = r"^[-.a-z0-9]+(/[-a-z0-9]+){0,2}$"))
    )]
    pub skip: Vec<String>,
}

/// `spec.soak` where it is absent.
pub const DEFAULT_SOAK: &str = "5m";

fn five_minutes() -> String {
    DEFAULT_SOAK.to_owned()
}

fn an_hour() -> String {
    "1h".to_owned()
}

/// Which Databases; all of it must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Selector {
    /// Their class: versions and settings mean something within one only.
    #[schemars(length(min = 1, max = 63))]
    pub class: String,
    /// Their sites; all when absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 63)))]
    pub sites: Vec<String>,
    /// Their namespaces; all when absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 63)))]
    pub namespaces: Vec<String>,
    /// Labels that they have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::labels")]
    pub match_labels: BTreeMap<String, String>,
    /// They run an engine version before this one, e.g. "4.1.2".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^[0-9]{1,9}(\.[0-9]{1,9})*$"))]
    pub below: Option<String>,
}

/// An edit of specs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// A version of the class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub version: Option<String>,
    /// An image, or its digest `sha256:…`: Databases get the version under which their site's class offers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Settings; others stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
}

/// The Databases that must be done, and stay well, before any other is changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Canaries {
    /// How many.
    #[schemars(range(max = 100))]
    pub count: usize,
    /// Labels that they have; any Database may be one when absent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::labels")]
    pub match_labels: BTreeMap<String, String>,
    /// The others wait until this is set to false.
    pub pause_after: bool,
}

impl Default for Canaries {
    fn default() -> Self {
        Self {
            count: 1,
            match_labels: BTreeMap::new(),
            pause_after: false,
        }
    }
}

/// The most Databases at once; where absent, only `total` holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Limits {
    /// In all: the size of a wave.
    #[schemars(range(min = 1, max = 100))]
    pub total: usize,
    /// Of one site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub per_site: Option<usize>,
    /// With a member in one zone of a site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub per_zone: Option<usize>,
    /// Of one team, that is one namespace in all sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub per_namespace: Option<usize>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            total: 10,
            per_site: None,
            per_zone: None,
            per_namespace: None,
        }
    }
}

/// How far it is. A Database's turn is written here before its spec is edited.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// One line for people.
    pub summary: String,
    /// Done of all that are to be changed, e.g. `12/370`.
    pub progress: String,
    /// Number of the last wave that has begun.
    pub wave: u32,
    /// Since when nothing is at work and all that were changed are well.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soaking_since: Option<Time>,
    /// The `spec.retry` that was acted on.
    pub observed_retry: u64,
    /// Whether `targets` tell of the rollback.
    pub rolling_back: bool,
    /// Sites whose Databases were chosen.
    #[schemars(with = "Vec<String>")]
    pub sites: BTreeSet<String>,
    /// Selected sites that have not been reachable yet, so their Databases are unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending_sites: Vec<String>,
    /// The Databases.
    pub targets: Vec<Target>,
    /// Complete; Halted while it needs a person.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// One Database of a Rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// Where it is.
    #[serde(flatten)]
    pub address: Address,
    /// Its UID: another Database of the same name is left alone.
    pub uid: String,
    /// How far it is.
    pub phase: Phase,
    /// What holds it up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// How often it has fallen ill since it was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relapses: Option<u8>,
    /// Why it is held up or has ended, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The last wave that it missed because its site did not answer a dry run. Others are asked first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_wave: Option<u32>,
    /// Whether it has failed with the edit, and is given another chance: no wave begins before it is done.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retried: bool,
    /// Its wave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<u32>,
    /// Generation of its spec when the edit was planned or refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
    /// Since when it is at work; when it is done, since when it is not well.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The version of the class that it gets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// What it had before its turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Before>,
}

/// What a Database had of that which is changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Before {
    /// The version of its class, if that is changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Those of the settings that it had.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::any_object")]
    pub config: BTreeMap<String, Scalar>,
    /// Whether its backups were in order.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
}

/// How far a Database is; first what a person should look at.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Phase {
    /// It fares worse than before, and the Rollout halts.
    Failed,
    /// Its operator would refuse the edit, or keeps a setting against a rollback.
    Refused,
    /// Its turn has come.
    Updating,
    /// Its turn has not come.
    #[default]
    Pending,
    /// The edit is in force.
    Done,
    /// It needs no edit, or was deleted.
    Unchanged,
}

/// What holds a Database up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Hold {
    /// Its owner, its window, or something else that is not the change's doing.
    Waiting,
    /// Its site does not answer.
    SiteUnreachable,
    /// It is done, and was last seen worse than before.
    Unwell,
}

impl Target {
    /// It is in this phase, held by nothing, and its clock stands.
    pub fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        (self.hold, self.message, self.since) = (None, None, None);
    }

    /// The same for a phase in which it does not go on, and why.
    pub fn end(&mut self, phase: Phase, why: &str) {
        self.enter(phase);
        self.message = Some(why.to_owned());
    }

    /// It stays in its phase, and its clock stands.
    pub fn hold_for(&mut self, hold: Hold, why: &str) {
        self.end(self.phase, why);
        self.hold = Some(hold);
    }
}

impl RolloutSpec {
    /// Whether `skip` names this site or address, or what it lies in.
    pub fn skips(&self, place: &impl ToString) -> bool {
        let place = place.to_string();
        let is_within = |skipped: &String| {
            place
                .strip_prefix(skipped)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.skip.iter().any(is_within)
    }
}

impl RolloutStatus {
    /// Whether the condition of this type is true.
    pub fn is(&self, kind: &str) -> bool {
        self.conditions
            .iter()
            .any(|it| it.type_ == kind && it.status == "True")
    }
}
