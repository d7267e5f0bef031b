//! The mover: a short-lived pod between members and a store, so that members hold no credentials of a
//! store and the agent stays small (docs/adr/0018).
//!
//! [`member`] is one side, [`store`] the other. In a store lie a restic [`repository`] for each Database and
//! beside it its [`log`]. [`backup`], [`mod@restore`] and [`archive`] are the work. Invariant: nothing is called
//! stored, and nothing is removed from a member, before it was read back from the store.

pub mod archive;
pub mod audit;
pub mod backup;
pub mod list;
pub mod log;
pub mod member;
pub mod repository;
pub mod restore;
pub mod retention;
pub mod search;
pub mod store;

mod continuity;
mod drafting;
mod expiry;
mod fork;
mod set;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use backlot_api::job::{Choice, Cluster, Order, Outcome};
use backlot_standard::backup::Scope;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use jiff::Timestamp;
use serde_json::json;

use crate::member::{Member, NotDone};
use crate::repository::{Depth, Repository};
use crate::search::{NotArchivedYet, Refused};
use crate::store::Store;

/// How often work is begun. An election ends every verb that moves data, and so does a restart.
const TRIES: usize = 3;
/// Seconds after a write within which a working archiver has stored it.
const ARCHIVE_DELAY: i64 = 180;

/// All that work on one cluster needs.
pub struct Site {
    /// UID of the cluster.
    pub uid: String,
    /// Its members, the best for the work first.
    pub members: Vec<Arc<dyn Member>>,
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

/// Takes a backup from the first member that gives one, or a set from all that do.
pub fn back_up(cluster: &Cluster, order: &Order, around: &impl Surroundings) -> Outcome {
    let givers = set::Givers::default();
    repeat(cluster, around, |site, member| {
        let draft = |repository: &Repository| match order.method.scope {
            Scope::Cluster => backup::stream(repository, member, order),
            Scope::Member => givers.draft(repository, &site.members, order),
        };
        backup::take(site, order, draft, || around.now())
    })
}

/// Gives a backup to a new cluster.
pub fn restore(cluster: &Cluster, choice: &Choice, around: &impl Surroundings) -> Outcome {
    // Damage is rare, so only a retry downloads the data an extra time to locate it.
    let depth = Cell::new(Depth::Presence);
    repeat(cluster, around, |site, member| {
        let depth = depth.replace(Depth::Content);
        let found = find_when_archived(site, choice, depth, around);
        let is_final = |error: &anyhow::Error| {
            let exit = error.downcast_ref().map(|it: &NotDone| it.0.exit);
            matches!(
                exit,
                Some(Exit::Invalid | Exit::Unsupported | Exit::Unsafe | Exit::Conflict)
            ) || depth == Depth::Content && error.is::<Refused>()
        };
        match found.and_then(|found| restore::give(site, &**member, choice, found)) {
            Err(error) if is_final(&error) => Ok(Outcome::Refused(sentence(&error))),
            restored => restored.map(Outcome::Restored),
        }
    })
}

/// Waits for the archiver if the requested time is very recent.
fn find_when_archived(
    site: &Site,
    choice: &Choice,
    depth: Depth,
    around: &impl Surroundings,
) -> Result<restore::Found> {
    let is_recent = |it: &NotArchivedYet| {
        (around.now().as_second() - it.time.as_second()).abs() < ARCHIVE_DELAY
    };
    loop {
        match restore::find(site, choice, depth) {
            Err(error) if error.downcast_ref().is_some_and(is_recent) => {
                around.pause(Duration::from_secs(15));
            }
            found => return found,
        }
    }
}

/// Has a member check its data.
pub fn verify(cluster: &Cluster, is_masked: bool, around: &impl Surroundings) -> Outcome {
    let is_damage = |error: &anyhow::Error| {
        let said = error.downcast_ref();
        said.is_some_and(|it: &NotDone| it.0.exit == Exit::Failed)
    };
    repeat(cluster, around, |_, member| {
        match member.call(Verb::Verify, &json!({"masked": is_masked}), None) {
            Err(error) if is_damage(&error) => Ok(Outcome::Damaged(sentence(&error))),
            checked => checked.map(|_| Outcome::Verified),
        }
    })
}

/// Does work with one member after the other until it succeeds; tells of the first failure, which
/// is mostly why the others came.
fn repeat(
    cluster: &Cluster,
    around: &impl Surroundings,
    work: impl Fn(&Site, &Arc<dyn Member>) -> Result<Outcome>,
) -> Outcome {
    let site = match around.site(cluster) {
        Ok(site) => site,
        Err(error) => return Outcome::Failed(sentence(&error)),
    };
    let mut first = None;
    for member in site.members.iter().cycle().take(TRIES) {
        if first.is_some() {
            around.pause(Duration::from_secs(5));
        }
        match work(&site, member) {
            Ok(outcome) => return outcome,
            Err(error) => {
                tracing::warn!(member = member.name(), error = sentence(&error), "not done");
                first.get_or_insert(error);
            }
        }
    }
    Outcome::Failed(
        first
            .as_ref()
            .map_or("no member is ready".to_owned(), sentence),
    )
}

/// An error with its causes in one line, short enough for a condition.
pub fn sentence(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        // A store's answer may repeat credentials, and many people read conditions.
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

#[cfg(test)]
mod tests {
    #[test]
    fn of_a_stores_answer_only_the_code_is_told() {
        let body = "<?xml version=\"1.0\"?><Error><Code>InvalidAccessKeyId</Code><AWSAccessKeyId>secret</AWSAccessKeyId></Error>";
        let error = anyhow::anyhow!("403: {body}").context("not written");
        assert_eq!(
            super::sentence(&error),
            "not written: 403: InvalidAccessKeyId"
        );
    }
}
