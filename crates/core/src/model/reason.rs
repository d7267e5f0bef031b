//! Reasons and messages that explain the state of a resource. Conditions, events and metric labels
//! share the same reasons. A message names the object, the problem and the next step.

use backlot_api::Reason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Work in progress, or a problem that blocks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Whether the activity is progressing, blocked or paused.
    pub kind: ActivityKind,
    /// Stable CamelCase reason.
    pub reason: Reason,
    /// Human-readable state, cause and next step.
    pub message: String,
}

/// Whether an [`Activity`] is progressing, blocked or paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivityKind {
    /// Progresses without intervention.
    Working,
    /// Blocked, and may require manual intervention.
    Stuck,
    /// Intentionally paused. This does not indicate a problem with the database.
    Paused,
}

/// A validation failure. A refused spec does not affect running members, and reverting the field
/// clears the refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Stable CamelCase reason for conditions, events and metric labels.
    pub reason: Reason,
    /// Names the field, its value, the problem and the next step.
    pub message: String,
}

/// Creates a status entry (`Activity`) for work that progresses without intervention.
pub fn working(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Working, reason, message)
}

/// Returns the progress message of a new Database, shown until its first member can bootstrap the
/// cluster.
pub(crate) fn creating() -> Activity {
    working(Reason::Creating, "creating keys, volumes and members")
}

/// Creates a status entry for a problem that blocks progress and may require manual intervention.
pub fn stuck(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Stuck, reason, message)
}

pub(crate) fn paused(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Paused, reason, message)
}

/// Formats a count with a singular or plural phrase: `1 member waits`, `2 members wait`.
pub(crate) fn counted(number: usize, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}

fn activity(kind: ActivityKind, reason: Reason, message: impl Into<String>) -> Activity {
    Activity {
        kind,
        reason,
        message: message.into(),
    }
}

pub(crate) fn refuse(reason: Reason, message: impl Into<String>) -> Refusal {
    Refusal {
        reason,
        message: message.into(),
    }
}

/// Whether the reported work or problem means that the accepted spec is not applied yet. The
/// Database is then not ready, even if all members are healthy.
pub(crate) fn is_unapplied(activity: &Activity) -> bool {
    let reasons = [
        Reason::BindingTooLarge,
        Reason::CertificateRequested,
        Reason::DurabilityPending,
        Reason::MoveRefused,
        Reason::NameConflict,
        Reason::RotationRequested,
        Reason::SecretMissing,
        Reason::SecretOutdated,
        Reason::SecretUnreadable,
        Reason::SettingsNotApplied,
        Reason::TlsChanging,
        Reason::UnreplicatedData,
        Reason::UpdateRefused,
        Reason::UpdateStopped,
        Reason::ViewRefused,
        Reason::VolumeResizeFailed,
        Reason::VotesMissing,
    ];
    reasons.contains(&activity.reason)
}

/// `Degraded` reasons that, if they persist, mean that a spec change requires manual intervention.
pub const NEEDS_INTERVENTION: [Reason; 9] = [
    Reason::MoveRefused,
    Reason::SettingsNotApplied,
    Reason::UnreplicatedData,
    Reason::UpdateRefused,
    Reason::UpdateStopped,
    Reason::UpgradeBlocked,
    Reason::UpgradeRolledBack,
    Reason::UpgradeStepFailed,
    Reason::VolumeResizeFailed,
];

/// Length in bytes at which condition messages are truncated for readability. The API server's
/// limit is 32 KiB.
const MAX_MESSAGE_BYTES: usize = 1024;

pub(crate) fn truncate(message: &str) -> String {
    // Messages appear in table columns, so they must be a single line.
    let mut message = message.replace(['\n', '\r'], " ");
    if message.len() > MAX_MESSAGE_BYTES {
        let end = (0..=MAX_MESSAGE_BYTES)
            .rev()
            .find(|end| message.is_char_boundary(*end))
            .unwrap_or(0);
        message.truncate(end);
        message.push('…');
    }
    message
}

/// Builds the condition list for a resource whose controller computes only the `Ready` condition.
pub(crate) fn ready(
    outcome: Result<String, Refusal>,
    before: &[Condition],
    observed_generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let (status, reason, message) = match outcome {
        Ok(message) => ("True", Reason::Ready, message),
        Err(refusal) => ("False", refusal.reason, refusal.message),
    };
    let same = before
        .iter()
        .find(|it| it.type_ == "Ready" && it.status == status);
    let ready = Condition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message: truncate(&message),
        observed_generation,
        last_transition_time: same.map_or(Time(now), |it| it.last_transition_time.clone()),
    };
    crate::model::conditions::carry_over([ready], before)
}
