//! `DatabaseRollout`: one change applied to many Databases across sites, in waves.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use kube::{CustomResource, KubeSchema};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::Scalar;
use crate::database::MaintenanceWindow;
use crate::fleet::Address;

/// The Databases to update, the change and the pace of the rollout.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "backlot.dev",
    version = "v1beta1",
    kind = "DatabaseRollout",
    plural = "databaserollouts",
    shortname = "dbrollout",
    status = "DatabaseRolloutStatus",
    derive = "PartialEq",
    doc = "Applies a version, an image or settings to many Databases in waves. Create it in the \
           hub cluster and follow it with kubectl backlot fleet rollout NAME.",
    selectable = ".spec.selector.className",
    printcolumn(
        name = "Class",
        type_ = "string",
        json_path = ".spec.selector.className"
    ),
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
pub struct DatabaseRolloutSpec {
    /// Selects the Databases to update. It is evaluated once per site, when the site is first
    /// reachable. Immutable.
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.selector is immutable; use spec.skip, or create another DatabaseRollout"))]
    pub selector: Selector,
    /// The change to apply to each Database's spec. Immutable.
    #[x_kube(
        validation = Rule::new("self == oldSelf").message("spec.change is immutable; create another DatabaseRollout"),
        validation = Rule::new("has(self.version) || has(self.image) || has(self.config) && size(self.config) > 0").message("spec.change must set version, image or config"),
        validation = Rule::new("!(has(self.version) && has(self.image))").message("spec.change.version and spec.change.image are mutually exclusive")
    )]
    pub change: Change,
    /// The Databases to update first. Defaults to one canary.
    #[serde(default)]
    pub canaries: Canaries,
    /// Limits on the number of Databases that are updated concurrently.
    #[serde(default)]
    pub max_concurrent: Limits,
    /// How long all updated Databases must stay healthy after each wave, including the last. From
    /// 0s to 30d. Defaults to 5m.
    #[serde(default = "default_soak")]
    #[schemars(schema_with = "crate::schema::duration")]
    pub soak: String,
    /// How long the update of one Database may take before the rollout halts. Time spent waiting
    /// for an approval or a maintenance window is excluded. From 10s to 30d. Defaults to 1h.
    #[serde(default = "default_timeout")]
    #[schemars(schema_with = "crate::schema::duration")]
    pub timeout: String,
    /// Restricts when waves may start. By default they start at any time. Each Database's own
    /// maintenance window also applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance_window: Option<MaintenanceWindow>,
    /// Stops further changes to Database specs. Updates that have already started continue.
    /// Defaults to false.
    #[serde(default)]
    pub paused: bool,
    /// Restores the previous values of the updated Databases, ignoring `canaries`, `soak` and
    /// `maintenanceWindow`. Cannot be unset.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self || !oldSelf").message("spec.rollback cannot be unset; create another DatabaseRollout"))]
    pub rollback: bool,
    /// Set this to a new value to retry the Databases in the Failed or Refused phase. Removing it
    /// has no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub retry_request_id: Option<String>,
    /// Databases to exclude, as SITE, SITE/NAMESPACE or SITE/NAMESPACE/NAME. They are not changed
    /// further and do not block the rollout.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 256),
        inner(length(max = 200), regex(pattern = r"^[-.a-z0-9]+(/[-a-z0-9]+){0,2}$"))
    )]
    pub skip: Vec<String>,
}

/// Default value of `spec.soak`, the time for which updated Databases must stay healthy before a
/// rollout continues.
pub const DEFAULT_SOAK: &str = "5m";

fn default_soak() -> String {
    DEFAULT_SOAK.to_owned()
}

fn default_timeout() -> String {
    "1h".to_owned()
}

/// Whether a label selector has no requirements.
pub fn selects_everything(selector: &LabelSelector) -> bool {
    selector.match_labels.iter().all(BTreeMap::is_empty)
        && selector.match_expressions.iter().all(Vec::is_empty)
}

/// A label selector with size limits, which bound the cost of the CEL rules.
fn label_selector_schema(generator: &mut SchemaGenerator) -> Schema {
    let mut labels = crate::schema::labels(generator).to_value();
    labels["description"] = "Labels that a Database must have.".into();
    let requirement = json_schema!({
        "type": "object",
        "required": ["key", "operator"],
        "properties": {
            "key": {"description": "Label key.", "type": "string", "minLength": 1, "maxLength": 317},
            "operator": {
                "description": "Relationship of the label to the values.",
                "type": "string",
                "enum": ["In", "NotIn", "Exists", "DoesNotExist"]
            },
            "values": {
                "description": "Label values. Required for In and NotIn, and empty otherwise.",
                "type": "array",
                "maxItems": 64,
                "items": {"type": "string", "maxLength": 63}
            }
        },
        "x-kubernetes-validations": [{
            "rule": "(self.operator in ['In', 'NotIn']) == (has(self.values) && size(self.values) > 0)",
            "message": "values must be set for In and NotIn, and empty for Exists and DoesNotExist"
        }]
    });
    json_schema!({
        "type": "object",
        "x-kubernetes-map-type": "atomic",
        "properties": {
            "matchLabels": labels,
            "matchExpressions": {
                "description": "Label requirements, all of which a Database must meet.",
                "type": "array",
                "maxItems": 16,
                "items": requirement
            }
        }
    })
}

/// Selects Databases. A Database must match every field that is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Selector {
    /// Name of the DatabaseClass. Required, because versions and settings are specific to a class.
    #[schemars(length(min = 1, max = 63))]
    pub class_name: String,
    /// Sites to include. Defaults to all sites.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 63)))]
    pub sites: Vec<String>,
    /// Namespaces to include. Defaults to all namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 63)))]
    pub namespaces: Vec<String>,
    /// Selects Databases by label. Defaults to all Databases.
    #[serde(default, skip_serializing_if = "selects_everything")]
    #[schemars(schema_with = "label_selector_schema")]
    pub label_selector: LabelSelector,
    /// Selects only Databases whose engine version is lower than this one, for example "4.1.2".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^[0-9]{1,9}(\.[0-9]{1,9})*$"))]
    pub version_below: Option<String>,
}

/// A change to the spec of a Database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// A version offered by the DatabaseClass. Mutually exclusive with `image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub version: Option<String>,
    /// An image reference or a `sha256:` digest. Each Database is set to the version under which
    /// its site's DatabaseClass offers this image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Settings to merge into `spec.config`. Other settings are unchanged.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::settings")]
    pub config: BTreeMap<String, Scalar>,
}

/// Databases that must be updated and stay healthy before any others are changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Canaries {
    /// Number of canaries. Defaults to 1.
    #[schemars(range(max = 100))]
    pub count: usize,
    /// Restricts the canaries to Databases with matching labels. By default any selected Database
    /// can be a canary.
    #[serde(default, skip_serializing_if = "selects_everything")]
    #[serde(deserialize_with = "crate::schema::null_as_default")]
    #[schemars(schema_with = "label_selector_schema")]
    pub label_selector: LabelSelector,
    /// Pauses the rollout after the canaries until this is set to false. Defaults to false.
    pub pause_after: bool,
}

impl Default for Canaries {
    fn default() -> Self {
        Self {
            count: 1,
            label_selector: LabelSelector::default(),
            pause_after: false,
        }
    }
}

/// Concurrency limits. Optional limits apply only when set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Limits {
    /// Maximum number of concurrent updates, and therefore the size of a wave. Defaults to 10.
    #[schemars(range(min = 1, max = 100))]
    pub total: usize,
    /// Maximum number of concurrent updates per site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub per_site: Option<usize>,
    /// Maximum number of concurrently updated Databases with a member in the same zone of a site.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub per_zone: Option<usize>,
    /// Maximum number of concurrent updates per namespace name, counted across all sites.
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

/// Progress of the rollout. The hub records each update here before it changes the Database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DatabaseRolloutStatus {
    /// Generation of the spec that this status describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Human-readable, one-line summary.
    pub summary: String,
    /// Number of updated Databases out of those that need the change, for example `12/370`.
    pub progress: String,
    /// Number of the most recently started wave (batch of updates).
    pub wave: u32,
    /// Time since which no update has been running and all updated Databases have been healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub soak_start_time: Option<Time>,
    /// The last `spec.retryRequestId` that was processed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_retry_request_id: Option<String>,
    /// Whether `targets` describes the progress of a rollback.
    pub rolling_back: bool,
    /// Sites whose matching Databases have already been added to the rollout.
    #[schemars(with = "Vec<String>")]
    pub sites: BTreeSet<String>,
    /// Selected sites that have not been reachable yet, so their Databases are unknown.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending_sites: Vec<String>,
    /// Progress of each selected Database.
    pub targets: Vec<Target>,
    /// `Complete` is true when the rollout has finished. `Halted` is true while it needs manual
    /// intervention.
    #[schemars(schema_with = "crate::schema::conditions")]
    pub conditions: Vec<Condition>,
}

/// Progress of one Database in a rollout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Target {
    /// Site, namespace and name of the Database.
    #[serde(flatten)]
    pub address: Address,
    /// UID of the Database. A different Database with the same name is not updated.
    pub uid: String,
    /// Phase of the update.
    pub phase: Phase,
    /// Why the update is blocked, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// Number of times that the Database became unhealthy after its update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy_count: Option<u8>,
    /// Human-readable explanation of `phase` or `hold`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The last wave (batch of updates) that the Database missed because its site did not respond
    /// to a dry run. Other Databases are tried first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missed_wave: Option<u32>,
    /// Whether the rollout is retrying this Database, which failed after the change was applied. No
    /// further Databases are updated until the retry finishes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retried: bool,
    /// The wave (batch of updates) that includes the Database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wave: Option<u32>,
    /// Generation of the Database when the change was planned or rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<i64>,
    /// In the Updating phase, the time from which the timeout is measured. In the Done phase, the
    /// time at which the Database became unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_transition_time: Option<Time>,
    /// The DatabaseClass version to which the Database is updated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// State before the update, used for rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Before>,
}

/// State of a Database before its update.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Before {
    /// Previous DatabaseClass version, if the rollout changes the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Previous values of the changed settings. Settings that were unset are omitted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "crate::schema::any_object")]
    pub config: BTreeMap<String, Scalar>,
    /// Whether the Database's backups were healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected: bool,
}

/// Phase of one Database's update, ordered by decreasing need for attention.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Phase {
    /// The update timed out, was reverted or left the Database unhealthy. The rollout halts.
    Failed,
    /// The site's operator would reject the change, or cannot roll back a setting.
    Refused,
    /// The update is in progress.
    Updating,
    /// The update has not started.
    #[default]
    Pending,
    /// The change is in effect.
    Done,
    /// The Database needs no change, was deleted, or is a temporary copy.
    Unchanged,
}

/// Why the update of a Database is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Hold {
    /// The Database is waiting for an approval, its maintenance window or something else unrelated
    /// to the change.
    Waiting,
    /// The hub cannot reach the Kubernetes cluster (site) in which the Database runs.
    SiteUnreachable,
    /// The Database was updated and is less healthy than before.
    Unhealthy,
}

impl Target {
    /// Sets the phase of this Database's update, and clears `hold`, `message` and
    /// `last_transition_time`.
    pub fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        (self.hold, self.message, self.last_transition_time) = (None, None, None);
    }

    /// Sets the phase like [`enter`](Self::enter), and adds a message that explains why the
    /// Database's update stopped.
    pub fn end(&mut self, phase: Phase, why: &str) {
        self.enter(phase);
        self.message = Some(why.to_owned());
    }

    /// Records why this Database's update is blocked and clears `last_transition_time`, without
    /// changing the phase.
    pub fn hold_for(&mut self, hold: Hold, why: &str) {
        self.end(self.phase, why);
        self.hold = Some(hold);
    }
}

impl DatabaseRolloutSpec {
    /// Whether `spec.skip` excludes the given site or Database from the rollout.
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

impl DatabaseRolloutStatus {
    /// Whether the condition of the given type is true.
    pub fn is(&self, kind: &str) -> bool {
        self.conditions
            .iter()
            .any(|it| it.type_ == kind && it.status == "True")
    }
}
