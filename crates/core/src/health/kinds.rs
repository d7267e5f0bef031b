//! Rules that derive the health reported to GitOps tools from the conditions of each custom
//! resource kind.
//!
//! A missing dependency is not a failure, because GitOps tools apply objects in no fixed order.

use backlot_api::Reason;
use backlot_api::database::ChangeKind;
use backlot_api::link::{DatabaseLink, LocalDatabaseLink};
use backlot_api::reason::has_reason;
use backlot_api::{
    BackupStore, Database, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseObject,
    DatabaseOperation, DatabaseRollout,
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::{Conditions, Health, HealthRules};
use crate::fleet::rollout;
use crate::model::reason::NEEDS_INTERVENTION;
use crate::records::origin;

/// How long a Database must be blocked before it gets the `Stalled` condition. The delay exists
/// because the cause may be transient.
const STALL_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// Reasons of the `Degraded` condition that mark a Database as stalled, in addition to
/// [`NEEDS_INTERVENTION`].
const BLOCKING: [Reason; 9] = [
    Reason::BindingTooLarge,
    Reason::CertificateNotIssued,
    Reason::ForeignEndpoints,
    Reason::ImportBlocked,
    Reason::ImportCancelled,
    Reason::NameConflict,
    Reason::SecretMissing,
    Reason::SecretOutdated,
    Reason::SecretUnreadable,
];
/// Reasons of `Restored` and `Verified` for a failed restore.
const RESTORE_FAILURES: [Reason; 5] = [
    Reason::RestoreNotGranted,
    Reason::MaskFailed,
    Reason::RestoreFailed,
    Reason::RestoreRefused,
    Reason::VerificationFailed,
];
/// Reasons for which a DatabaseLink or LocalDatabaseLink needs an intervention.
const LINK_FAILURES: [Reason; 14] = [
    Reason::AlreadyLinked,
    Reason::Diverged,
    Reason::InvalidEndpoint,
    Reason::ForceRefused,
    Reason::Incompatible,
    Reason::NeedsReseed,
    Reason::NotEmpty,
    Reason::PromotionRequired,
    Reason::Released,
    Reason::Replaced,
    Reason::ReseedRefused,
    Reason::SecretUnreadable,
    Reason::SwitchoverAbandoned,
    Reason::Unsupported,
];

/// Derives an object's health from its primary condition. `failures` lists the reasons that require
/// manual intervention.
fn by_reason<'a>(primary: &'a Condition, failures: &[Reason]) -> Health<'a> {
    if primary.status == "True" {
        Health::Current
    } else if has_reason(primary, failures) {
        Health::Stalled(primary)
    } else {
        Health::Reconciling(primary)
    }
}

/// Derives the health of a resource that reports success in the `primary` condition and failure in
/// a separate condition.
fn unless_failed<'a>(primary: &'a Condition, failure: Option<&'a Condition>) -> Health<'a> {
    failure.map_or_else(|| by_reason(primary, &[]), Health::Stalled)
}

impl HealthRules for Database {
    fn health<'a>(&'a self, ready: &'a Condition, now: Timestamp) -> Health<'a> {
        if self.is_spec_refused() && ready.reason != Reason::ClassNotFound {
            return Health::Stalled(ready);
        }
        let degraded = self.true_condition("Degraded");
        let mut groups = self.status.iter().flat_map(|it| &it.groups);
        let mut changes = groups.clone().flat_map(|group| &group.changes);
        let is_updating = changes.any(|it| {
            matches!(
                it.kind,
                ChangeKind::Update | ChangeKind::Move | ChangeKind::Rebuild
            )
        });
        let blocked = degraded.filter(|it| {
            let reason = Reason::of(it);
            let stops_update = is_updating && reason == Reason::PodNotStarting;
            (stops_update || NEEDS_INTERVENTION.contains(&reason) || BLOCKING.contains(&reason))
                && now.duration_since(it.last_transition_time.0) >= STALL_DELAY
        });
        let failed_restore = origin::restored_condition(self)
            .filter(|it| ready.status != "True" && has_reason(it, &RESTORE_FAILURES));
        if let Some(cause) = blocked.or(failed_restore) {
            return Health::Stalled(cause);
        }
        if ready.reason == Reason::Stopped {
            return Health::Current;
        }
        if ready.status != "True" {
            return Health::Reconciling(ready);
        }
        // Ready is also true between the members of a rolling change, and while one is blocked.
        let is_unfinished = groups.any(|group| {
            !group.changes.is_empty()
                || group.members.iter().any(|it| it.revision != group.revision)
        });
        self.find_condition("Progressing")
            .filter(|it| it.status == "True" || is_unfinished || self.spec.paused)
            .or(degraded.filter(|it| it.reason == Reason::WriteFailed))
            .or(self
                .find_condition("Protected")
                .filter(|it| it.status != "True"))
            .map_or(Health::Current, Health::Reconciling)
    }

    fn set_summary(&mut self, summary: String) {
        self.status.get_or_insert_default().summary = Some(summary);
    }
}

impl HealthRules for DatabaseAccount {
    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        by_reason(
            primary,
            &[
                Reason::InvalidAccount,
                Reason::DropRefused,
                Reason::RejectedByEngine,
                Reason::Unsupported,
                Reason::InvalidPassword,
                Reason::SecretUnreadable,
            ],
        )
    }
}

impl HealthRules for DatabaseBackup {
    const PRIMARY: &'static str = "Complete";

    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        let verified = self.find_condition("Verified");
        let damaged = verified.filter(|it| has_reason(it, &RESTORE_FAILURES));
        unless_failed(primary, self.true_condition("Failed").or(damaged))
    }
}

impl HealthRules for BackupStore {
    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        by_reason(primary, &[Reason::StoreFailed])
    }
}

impl HealthRules for DatabaseClass {
    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        by_reason(primary, &[Reason::ImageRefused, Reason::NoVersions])
    }
}

impl HealthRules for DatabaseLink {
    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        match self.true_condition("SplitBrainRisk") {
            Some(risk) => Health::Stalled(risk),
            None => by_reason(primary, &LINK_FAILURES),
        }
    }

    fn set_summary(&mut self, summary: String) {
        self.status.get_or_insert_default().summary = summary;
    }
}

impl HealthRules for DatabaseObject {
    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        by_reason(
            primary,
            &[
                Reason::Drifted,
                Reason::DropRefused,
                Reason::RejectedByEngine,
                Reason::InvalidObject,
            ],
        )
    }
}

impl HealthRules for LocalDatabaseLink {
    const PRIMARY: &'static str = "Applied";

    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        by_reason(primary, &LINK_FAILURES)
    }
}

impl HealthRules for DatabaseOperation {
    const PRIMARY: &'static str = "Complete";

    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        unless_failed(primary, self.true_condition("Failed"))
    }

    fn is_finished(&self) -> bool {
        self.is_over()
    }
}

impl HealthRules for DatabaseRollout {
    const PRIMARY: &'static str = "Complete";

    fn health<'a>(&'a self, primary: &'a Condition, _: Timestamp) -> Health<'a> {
        unless_failed(primary, self.true_condition("Halted"))
    }

    fn is_finished(&self) -> bool {
        rollout::is_finished(self)
    }
}
