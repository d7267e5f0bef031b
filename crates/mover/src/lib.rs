//! The mover transfers backups and logs between database members and a backup store. It runs in its
//! own pod, so that members hold no store credentials and the agent stays small (ADR 18).
//!
//! # The path of one backup
//!
//! 1. The operator finds that a backup is due and starts a mover pod with a job.
//!    `crates/core/src/backup/mod.rs` describes these steps.
//! 2. `main.rs` reads the job and calls [`back_up`], which tries the members in order of
//!    preference.
//! 3. [`member`] calls the `backup` verb through the member's agent and receives a data stream. For
//!    a backup set, several members provide files (see [`set`]).
//! 4. [`repository`] deduplicates and encrypts the data into the Database's restic repository.
//!    [`store`] writes the objects to S3, GCS, Azure or a volume.
//! 5. [`Repository::commit`] reads the data back, and only then writes the restic snapshot that
//!    makes it a backup.
//! 6. [`backup`] deletes the backups and log segments that [`retention`] no longer covers.
//! 7. `main.rs` writes the [`Outcome`] to the pod's termination message for the operator.
//!
//! # Other tasks
//!
//! - [`archive`] copies log segments into the [`log`] next to the repository, for point-in-time
//!   recovery. [`audit`] checks that the backups and the log are still restorable.
//! - [`search`] selects a backup, and [`mod@restore`] sends it to a new cluster.
//! - [`list`] lists the backups in a store, and [`monitor`] watches a store for failures and losses.
//!
//! Invariant: data is reported as stored, or deleted from a member, only after it was read back
//! from the store.
//!
//! # Example
//!
//! ```
//! use backlot_mover::store::Store;
//!
//! let runtime = tokio::runtime::Runtime::new()?;
//! let directory = tempfile::tempdir()?;
//! let store = Store::directory(runtime.handle(), directory.path())?.below("shop/orders");
//! store.write("greeting", vec!["hello".into()])?;
//! assert_eq!(store.size("greeting")?, Some(5));
//! # Ok::<(), anyhow::Error>(())
//! ```

pub mod archive;
pub mod audit;
pub mod backup;
pub mod list;
pub mod log;
pub mod member;
pub mod monitor;
pub mod repository;
pub mod restore;
pub mod retention;
pub mod search;
pub mod set;
pub mod store;

mod continuity;
mod drafting;
mod expiry;
mod fork;
mod lease;
mod progress;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use backlot_api::job::{BackupRequest, Choice, Cluster, Outcome};
use backlot_standard::backup::Scope;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde_json::json;

use crate::member::{Member, VerbFailed};
use crate::progress::Meter;
use crate::repository::{Depth, Repository};
use crate::search::{NotArchivedYet, Refused};
use crate::store::Store;

/// Maximum number of attempts per task, such as a backup. Retries are needed because an election or
/// an engine restart aborts data transfers.
const MAX_ATTEMPTS: usize = 3;
/// Maximum time, in seconds, that a healthy log archiver needs to archive a write.
const ARCHIVE_DELAY: i64 = 180;

/// The clients that a backup or restore job uses to reach one database's members and its backup
/// store.
pub struct ClusterAccess {
    /// UID of the cluster.
    pub uid: String,
    /// The members, in order of preference for the task.
    pub members: Vec<Arc<dyn Member>>,
    /// The Database's prefix in the store.
    pub store: Store,
    /// Password of the repository and the archived log.
    pub password: String,
}

/// The mover's access to clusters, stores and the clock. Tests provide a fake.
pub trait Surroundings: Sync {
    /// Creates the clients for a cluster and its backups, with the current credentials.
    ///
    /// # Errors
    /// Fails if the cluster's keys or the store's credentials are missing or invalid.
    fn connect(&self, cluster: &Cluster) -> Result<ClusterAccess>;
    /// Returns the current time.
    fn now(&self) -> Timestamp;
    /// Sleeps for the given duration.
    fn pause(&self, time: Duration);
    /// Returns the time between two progress reports of a backup or restore.
    fn report_interval(&self) -> Duration {
        progress::REPORT_INTERVAL
    }
}

/// Takes a backup, retrying on failure. The data comes from a single member (`Scope::Cluster`) or
/// from all available members (`Scope::Files`).
pub fn back_up(
    cluster: &Cluster,
    request: &BackupRequest,
    environment: &impl Surroundings,
) -> Outcome {
    let sets = set::Uploader::default();
    retry_on_members(cluster, environment, |access, member| {
        let meter = Meter::start(&access.members, None);
        let upload = |repository: &Repository| {
            let uploaded = match request.method.scope {
                Scope::Cluster => backup::stream(repository, member, request),
                Scope::Files => sets.upload(access, repository, request, &meter),
            };
            uploaded.inspect(|_| meter.mark_complete())
        };
        let take = || backup::take(access, request, upload, || environment.now());
        meter.report_during(&**member, environment, take)
    })
}

/// Restores a backup into a new cluster.
pub fn restore(cluster: &Cluster, choice: &Choice, environment: &impl Surroundings) -> Outcome {
    // Damage is rare, so only a retry downloads the data an extra time to locate it.
    let depth = Cell::new(Depth::Presence);
    retry_on_members(cluster, environment, |access, member| {
        let depth = depth.replace(Depth::Content);
        let found = find_when_archived(access, choice, depth, environment);
        let is_final = |error: &anyhow::Error| {
            let exit = error.downcast_ref().map(|it: &VerbFailed| it.0.exit);
            matches!(
                exit,
                Some(Exit::Invalid | Exit::Unsupported | Exit::Unsafe | Exit::Conflict)
            ) || depth == Depth::Content && error.is::<Refused>()
        };
        let send = |found| restore::send_backup(access, &**member, choice, found, environment);
        match found.and_then(send) {
            Err(error) if is_final(&error) => Ok(Outcome::Refused(format_error(&error))),
            restored => restored.map(Outcome::Restored),
        }
    })
}

/// Finds the backup and log to restore. Waits for the archiver if the requested time is very
/// recent.
fn find_when_archived(
    access: &ClusterAccess,
    choice: &Choice,
    depth: Depth,
    environment: &impl Surroundings,
) -> Result<restore::Found> {
    let is_recent = |it: &NotArchivedYet| {
        (environment.now().as_second() - it.time.as_second()).abs() < ARCHIVE_DELAY
    };
    loop {
        match restore::find(access, choice, depth) {
            Err(error) if error.downcast_ref().is_some_and(is_recent) => {
                environment.pause(Duration::from_secs(15));
            }
            found => return found,
        }
    }
}

/// Runs the `verify` verb on a member to check its data.
pub fn verify(cluster: &Cluster, is_masked: bool, environment: &impl Surroundings) -> Outcome {
    let is_damage = |error: &anyhow::Error| {
        let failure = error.downcast_ref();
        failure.is_some_and(|it: &VerbFailed| it.0.exit == Exit::Failed)
    };
    retry_on_members(cluster, environment, |_, member| {
        match member.call(Verb::Verify, &json!({"masked": is_masked}), None) {
            Err(error) if is_damage(&error) => Ok(Outcome::Damaged(format_error(&error))),
            checked => checked.map(|_| Outcome::Verified),
        }
    })
}

/// Tries `work` on the members in turn, up to [`MAX_ATTEMPTS`] times. Reports the first error,
/// which is usually the cause of the later ones.
fn retry_on_members(
    cluster: &Cluster,
    environment: &impl Surroundings,
    work: impl Fn(&ClusterAccess, &Arc<dyn Member>) -> Result<Outcome>,
) -> Outcome {
    let access = match environment.connect(cluster) {
        Ok(access) => access,
        Err(error) => return Outcome::Failed(format_error(&error)),
    };
    let mut first_error = None;
    let mut members = access.members.clone();
    if members.len() > MAX_ATTEMPTS {
        // Keep the last member, because the leader can still work if every follower declines.
        members.drain(MAX_ATTEMPTS - 1..members.len() - 1);
    }
    for member in members.iter().cycle().take(MAX_ATTEMPTS) {
        if first_error.is_some() {
            environment.pause(Duration::from_secs(5));
        }
        match work(&access, member) {
            Ok(outcome) => return outcome,
            Err(error) => {
                tracing::warn!(
                    member = member.name(),
                    error = format_error(&error),
                    "the backup or restore attempt failed on this member"
                );
                first_error.get_or_insert(error);
            }
        }
    }
    Outcome::Failed(first_error.as_ref().map_or(
        "no member is ready for the backup or restore job".to_owned(),
        format_error,
    ))
}

/// Formats an error and its causes as one line of at most 900 bytes, for use in a condition.
pub fn format_error(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        // A store's error body may echo credentials, and conditions are widely readable.
        let cause = match cause.split_once("<Error") {
            Some((before, body)) => {
                let code = body
                    .split_once("<Code>")
                    .and_then(|it| it.1.split_once('<'));
                let before = before.split("<?xml").next().unwrap_or_default();
                format!("{before}{}", code.unwrap_or_default().0)
            }
            None => cause,
        };
        let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
        // Many errors already include their cause in their message.
        if !text.contains(&cause) {
            text += if text.is_empty() { "" } else { ": " };
            text += &cause;
        }
    }
    text.retain(|character| !character.is_control());
    text.truncate(text.floor_char_boundary(900));
    text
}

#[cfg(test)]
mod tests {
    #[test]
    fn store_error_body_is_reduced_to_its_code() {
        let body = "<?xml version=\"1.0\"?><Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>secret</AWSAccessKeyId></Error>";
        let error = anyhow::anyhow!("403: {body}").context("not written");
        assert_eq!(
            super::format_error(&error),
            "not written: 403: InvalidAccessKeyId"
        );
    }
}
