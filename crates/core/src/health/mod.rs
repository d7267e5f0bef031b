//! The status that GitOps tools read: `observedGeneration`, `Reconciling` and `Stalled`, and the
//! conditions that record rejected writes (ADR 32).
//!
//! Invariant: [`update`] runs before every status write and is idempotent. Code that computes the
//! other conditions must carry over the ones that this module manages.

mod kinds;

use backlot_api::Reason;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::model::conditions::is_derived;
pub use crate::model::conditions::{
    Conditions, RECONCILING, STALLED, WRITE_REJECTED, is_managed, is_rejection,
};
use crate::model::reason::truncate;

/// The controller that made a Kubernetes API write. Each controller reports rejected writes in its
/// own condition, so it cannot clear another controller's error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The main controller of the object's kind.
    Main,
    /// The controller of a Database's EndpointSlices.
    Routes,
    /// The controller of a Database's scheduled backups, verification and restore.
    Backups,
    /// The controller of log archivers.
    Archive,
    /// The controller of a Database's replication link.
    Link,
}

impl Source {
    /// Type of the condition that records a rejected Kubernetes API write of this controller.
    pub fn condition_type(self) -> &'static str {
        match self {
            Self::Main => WRITE_REJECTED,
            Self::Routes => "RouteWriteRejected",
            Self::Backups => "BackupWriteRejected",
            Self::Archive => "ArchiveWriteRejected",
            Self::Link => "LinkWriteRejected",
        }
    }
}

/// The health of an object, with the condition that explains it.
#[derive(Clone, Copy, Debug)]
pub enum Health<'a> {
    /// The object's spec is fully applied.
    Current,
    /// The object's spec is still being applied, and no manual intervention is needed.
    Reconciling(&'a Condition),
    /// The object has failed, or needs an intervention.
    Stalled(&'a Condition),
}

/// Rules that derive the health of a custom resource from its conditions.
pub trait HealthRules: Conditions {
    /// Type of the condition that reports success.
    const PRIMARY: &'static str = "Ready";

    /// Returns the object's health, ignoring any writes that the Kubernetes API rejected.
    fn health<'a>(&'a self, primary: &'a Condition, now: Timestamp) -> Health<'a>;

    /// Whether the object has finished permanently, so that its status stays valid if the spec
    /// changes later.
    fn is_finished(&self) -> bool {
        false
    }

    /// Sets `status.summary`, if the kind has one.
    fn set_summary(&mut self, _summary: String) {}
}

/// Derives `Reconciling`, `Stalled` and `observedGeneration` from the rest of the status.
pub fn update<K: HealthRules>(object: &mut K, now: Timestamp) {
    if object.conditions().is_empty() {
        return;
    }
    let mut rejections = object.conditions().iter().filter(|it| is_rejection(it));
    let rejection = rejections.next().cloned();
    if let Some(rejection) = rejection.as_ref().filter(|_| K::PRIMARY == "Ready") {
        withdraw_ready(object, rejection);
    }
    let primary = object.find_condition(K::PRIMARY);
    let health = rejection.as_ref().map(Health::Stalled);
    let health = health.or_else(|| Some(object.health(primary?, now)));
    let derived = match health {
        None | Some(Health::Current) => None,
        Some(Health::Reconciling(cause)) => Some((RECONCILING, cause)),
        Some(Health::Stalled(cause)) => Some((STALLED, cause)),
    };
    let derived = derived.map(|(type_, cause)| Condition {
        type_: type_.to_owned(),
        status: "True".to_owned(),
        last_transition_time: true_since(object, type_, now),
        ..cause.clone()
    });
    let generation = if object.is_finished() {
        object.meta().generation
    } else {
        // Only the main controller evaluates the spec.
        let evaluated = primary
            .into_iter()
            .chain(object.find_condition(WRITE_REJECTED));
        evaluated.filter_map(|it| it.observed_generation).max()
    };
    let (conditions, observed_generation) = object.status_fields();
    *observed_generation = generation.or(Some(-1));
    conditions.retain(|it| !is_derived(it));
    conditions.extend(derived);
    // The primary condition stays first.
    conditions.sort_by_key(is_managed);
}

/// Sets `Ready=False` because the Kubernetes API rejected a write, unless `Ready` already reports
/// another problem.
fn withdraw_ready<K: HealthRules>(object: &mut K, rejection: &Condition) {
    let ready = object.find_condition("Ready");
    if ready.is_some_and(|it| it.status != "True" && it.reason != Reason::NotFullyApplied) {
        return;
    }
    let not_ready = Condition {
        type_: "Ready".to_owned(),
        status: "False".to_owned(),
        reason: Reason::NotFullyApplied.to_string(),
        observed_generation: ready.unwrap_or(rejection).observed_generation,
        ..rejection.clone()
    };
    object.set_summary(format!("{WRITE_REJECTED}: {}", rejection.message));
    set_condition(object, not_ready);
}

/// Sets or clears the condition that reports a rejected Kubernetes API write of the controller
/// `source`. Returns the object if its status changes.
pub fn with_rejection<K: HealthRules>(
    object: &K,
    source: Source,
    rejection: Option<&str>,
    now: Timestamp,
) -> Option<K> {
    let type_ = source.condition_type();
    let is_unchanged = rejection.is_none() && object.find_condition(type_).is_none();
    // Nothing else writes the status of a finished object, so its health is refreshed here.
    if is_unchanged && source != Source::Main {
        return None;
    }
    let mut revised = object.clone();
    if let Some(message) = rejection {
        let condition = Condition {
            type_: type_.to_owned(),
            status: "True".to_owned(),
            reason: Reason::WriteRejected.to_string(),
            message: truncate(message),
            observed_generation: object.meta().generation,
            last_transition_time: true_since(object, type_, now),
        };
        set_condition(&mut revised, condition);
    } else if !is_unchanged {
        revised.status_fields().0.retain(|it| it.type_ != type_);
    }
    update(&mut revised, now);
    (revised != *object).then_some(revised)
}

fn true_since(object: &impl Conditions, type_: &str, now: Timestamp) -> Time {
    let existing = object.true_condition(type_);
    existing.map_or(Time(now), |it| it.last_transition_time.clone())
}

fn set_condition(object: &mut impl Conditions, condition: Condition) {
    let (conditions, _) = object.status_fields();
    match conditions.iter_mut().find(|it| it.type_ == condition.type_) {
        Some(existing) => *existing = condition,
        None => conditions.push(condition),
    }
}
