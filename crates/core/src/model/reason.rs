//! Why something is as it is. The same reason is the condition's reason, the event's reason and the
//! metric's label; the message says what, why, and what to do.

use backlot_api::Reason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Something that is going on or stands in the way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activity {
    /// Whether it is work or an obstacle.
    pub kind: ActivityKind,
    /// CamelCase, stable.
    pub reason: Reason,
    /// What, why, what next.
    pub message: String,
}

/// Work, obstacle or rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivityKind {
    /// Goes on by itself.
    Working,
    /// Waits for something that may need a person.
    Stuck,
    /// Nothing is done, on purpose; the database is fine as it is.
    Paused,
}

/// Why a spec is refused. Nothing that runs is touched while there is one; reverting the field
/// recovers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// CamelCase, stable: condition reason, event reason and metric label.
    pub reason: Reason,
    /// Field, value, why, and what to do.
    pub message: String,
}

/// Work that goes on by itself.
pub fn working(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Working, reason, message)
}

/// What a new Database is at until its first member can found it.
pub(crate) fn creating() -> Activity {
    working(Reason::Creating, "keys, volumes and members are made")
}

/// An obstacle that may need a person.
pub fn stuck(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Stuck, reason, message)
}

pub(crate) fn paused(reason: Reason, message: impl Into<String>) -> Activity {
    activity(ActivityKind::Paused, reason, message)
}

/// A number with its noun, and what goes with it: `1 member waits`, `2 members wait`.
pub(crate) fn counted(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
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

/// Whether something keeps an accepted spec from being in force: then the Database is not ready,
/// however well its members are.
pub(crate) fn is_unapplied(activity: &Activity) -> bool {
    let reasons = [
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
        Reason::UpdateRefused,
        Reason::UpdateStopped,
        Reason::ViewRefused,
        Reason::VolumeResizeFailed,
        Reason::VotesMissing,
    ];
    reasons.contains(&activity.reason)
}

/// Reasons of `Degraded` with which an edit does not go on by itself, once they have stood for a while.
pub const NEEDS_A_PERSON: [Reason; 6] = [
    Reason::MoveRefused,
    Reason::SettingsNotApplied,
    Reason::UpdateRefused,
    Reason::UpdateStopped,
    Reason::UpgradeStepFailed,
    Reason::VolumeResizeFailed,
];

/// Longest message of a condition that is kept; the API server refuses more than 32 KiB, people
/// read less.
const LONGEST_MESSAGE: usize = 1024;

pub(crate) fn truncate(message: &str) -> String {
    // People see it in a column.
    let mut message = message.replace(['\n', '\r'], " ");
    if message.len() > LONGEST_MESSAGE {
        let end = (0..=LONGEST_MESSAGE)
            .rev()
            .find(|end| message.is_char_boundary(*end))
            .unwrap_or(0);
        message.truncate(end);
        message.push('…');
    }
    message
}

/// The conditions of a resource that computes only `Ready`.
pub(crate) fn ready(
    outcome: Result<String, Refusal>,
    before: &[Condition],
    observed_generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let (status, reason, message) = match outcome {
        Ok(message) => ("True", Reason::Ready, message),
        Err(why) => ("False", why.reason, why.message),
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
