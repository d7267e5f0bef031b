//! The mover: a short-lived pod between members and a store, so that members hold no credentials of a
//! store and the agent stays small (docs/adr/0018).
//!
//! [`member`] is one side, [`store`] the other. In a store lie a restic [`repository`] for each Database and
//! beside it its [`log`]. [`backup`], [`restore`] and [`archive`] are the work. Invariant: nothing is called
//! stored, and nothing is removed from a member, before it was read back from the store.

pub mod archive;
pub mod backup;
pub mod log;
pub mod member;
pub mod repository;
pub mod restore;
pub mod retention;
pub mod store;

use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_api::job::{Cluster, Outcome, Task};
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde_json::json;

use crate::member::Member;
use crate::store::Store;

/// How often work is begun. An election ends every verb that moves data, and so does a restart.
const TRIES: usize = 3;

/// All that work on one cluster needs.
pub struct Site {
    /// UID of the cluster.
    pub uid: String,
    /// Its members, the best for the work first.
    pub members: Vec<Box<dyn Member>>,
    /// Its place in the store.
    pub store: Store,
    /// Password of what lies there.
    pub password: String,
}

/// What a mover has around it.
pub trait Surroundings: Sync {
    /// The way to a cluster and its backups, with credentials as they are now.
    fn site(&self, cluster: &Cluster) -> Result<Site>;
    /// The time.
    fn now(&self) -> Timestamp;
    /// Lets time pass.
    fn pause(&self, time: Duration);
}

/// Does a task. That of an archiver never ends.
pub fn run(task: &Task, around: &impl Surroundings) -> Outcome {
    let done = match task {
        Task::Backup(cluster, order) => repeat(cluster, around, |site, member| {
            backup::take(site, member, order, || around.now())
        }),
        Task::Restore(cluster, choice) => repeat(cluster, around, |site, member| {
            restore::give(site, member, choice).map(Outcome::Restored)
        }),
        Task::Verify(cluster) => repeat(cluster, around, |_, member| {
            let checked = member.call(Verb::Verify, &json!({}), None);
            checked.map(|_| Outcome::Verified)
        }),
        Task::Archive(clusters) => archive::run(clusters, around),
    };
    done.unwrap_or_else(|error| Outcome::Failed(sentence(&error)))
}

/// Does work with one member after the other until it succeeds; tells of the first failure, which
/// is mostly why the others came.
fn repeat(
    cluster: &Cluster,
    around: &impl Surroundings,
    work: impl Fn(&Site, &dyn Member) -> Result<Outcome>,
) -> Result<Outcome> {
    let site = around.site(cluster)?;
    let mut first = None;
    for member in site.members.iter().cycle().take(TRIES) {
        if first.is_some() {
            around.pause(Duration::from_secs(5));
        }
        match work(&site, &**member) {
            Ok(outcome) => return Ok(outcome),
            Err(error) => {
                tracing::warn!(member = member.name(), error = sentence(&error), "not done");
                first.get_or_insert(error);
            }
        }
    }
    Err(first.context("no member is ready")?)
}

/// An error with its causes in one line, short enough for a condition.
pub fn sentence(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        let cause = cause.split_whitespace().collect::<Vec<_>>().join(" ");
        // Many errors tell their causes themselves.
        if !text.contains(&cause) {
            text += if text.is_empty() { "" } else { ": " };
            text += &cause;
        }
    }
    text.retain(|letter| !letter.is_control());
    text.truncate(text.floor_char_boundary(900));
    text
}
