//! What a change waits for by `spec.changes`: an approval, a backup, the maintenance window.

use std::fmt::Write as _;

use backlot_api::Reason;
use backlot_api::database::{ChangePolicy, MaintenanceWindow, PendingPlan};
use backlot_api::labels;
use jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::model::calendar;
use crate::model::reason::{Activity, Refusal, paused, refuse};
use crate::model::snapshot::{Snapshot, annotation};

/// The name of a plan that consists of this.
pub(crate) fn hash(content: &Value) -> String {
    let digest = Sha256::digest(content.to_string());
    digest.iter().take(6).fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Why a plan that needs an approval is not carried out yet.
pub(crate) fn why_held(
    snapshot: &Snapshot,
    policy: &ChangePolicy,
    plan: &PendingPlan,
) -> Option<Activity> {
    let database = &snapshot.database;
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let (hash, what) = (&plan.hash, plan.changes.join(", "));
    if annotation(database, labels::APPROVED) != Some(hash) {
        let point = plan.point_of_no_return.iter();
        let point: String = point
            .flat_map(|it| [" Point of no return: ", it, "."])
            .collect();
        let message = format!(
            "kubectl backlot approve {name} {hash} -n {namespace} lets this begin: {what}.{point}"
        );
        return Some(paused(Reason::WaitingForApproval, message));
    }
    plan.point_of_no_return
        .as_ref()
        .and_then(|_| lacks_backup(snapshot, policy, &what))
}

/// Why `what` must not pass its point of no return now.
pub(crate) fn lacks_backup(
    snapshot: &Snapshot,
    policy: &ChangePolicy,
    what: &str,
) -> Option<Activity> {
    let (database, age) = (&snapshot.database, policy.backup_max_age.as_ref()?);
    let (name, namespace) = (
        database.name_any(),
        database.namespace().unwrap_or_default(),
    );
    let last = database
        .status
        .as_ref()
        .and_then(|it| it.backup.as_ref()?.last_backup_time.as_ref());
    let is_fresh = last
        .zip(duration(age).ok())
        .is_some_and(|(last, age)| snapshot.now.duration_since(last.0) <= age);
    let message = format!(
        "{what} waits for a backup not older than {age}: kubectl backlot backup {name} -n {namespace}"
    );
    (!is_fresh).then(|| paused(Reason::WaitingForBackup, message))
}

/// When the window opens next; `None` while it is open.
pub(crate) fn closed_until(policy: &ChangePolicy, now: Timestamp) -> Option<Timestamp> {
    // One that cannot be read was never accepted.
    opens(policy.maintenance_window.as_ref()?, now)
        .ok()
        .filter(|opens| *opens > now)
}

/// The begin of the present window, or else of the next.
pub(crate) fn opens(window: &MaintenanceWindow, now: Timestamp) -> Result<Timestamp, String> {
    let long =
        duration(&window.duration).map_err(|why| format!("maintenanceWindow.duration: {why}"))?;
    let schedule = &window.schedule;
    calendar::next(schedule, window.time_zone.as_deref(), now - long).map_err(|why| {
        format!("maintenanceWindow.schedule: `{schedule}`: {why}. For example, Sundays at 02:00 is \"0 2 * * SUN\"")
    })
}

fn duration(text: &str) -> Result<SignedDuration, String> {
    calendar::duration(text, "1m", "366d")
}

/// What is wrong with a policy.
pub(crate) fn check(policy: &ChangePolicy, now: Timestamp) -> Vec<Refusal> {
    let window = policy
        .maintenance_window
        .as_ref()
        .and_then(|it| opens(it, now).err());
    let age = policy
        .backup_max_age
        .as_ref()
        .and_then(|it| duration(it).err());
    let all = window
        .into_iter()
        .chain(age.map(|why| format!("backupMaxAge: {why}")));
    all.map(|why| refuse(Reason::InvalidChangePolicy, format!("spec.changes.{why}")))
        .collect()
}
