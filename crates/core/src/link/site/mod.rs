//! The operator's logic for replication links, which also works while the hub is unreachable.
//! `facts` collects the inputs, `role` updates the stored link state (using `mirror` or `peer`),
//! and `report` builds the status.
//!
//! Invariants: a LocalDatabaseLink with an older epoch has no effect. The status only describes a
//! record that has been stored.

mod facts;
mod mirror;
mod peer;
mod promotion;
mod report;
mod role;

use backlot_api::Reason;
use backlot_api::link::{LocalDatabaseLinkStatus, Phase};

use crate::records::link_record::{Keys, LinkRecord};
use facts::Refusal;
pub use facts::{Facts, LinkedDatabase, Member, select_grant};

/// The next Kubernetes API write for a LocalDatabaseLink.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Stores the given link state in the cluster Secret.
    StoreRecord(Box<LinkRecord>),
    /// Updates the status of the LocalDatabaseLink.
    UpdateStatus(Box<LocalDatabaseLinkStatus>),
    /// Removes the LocalDatabaseLink, which no longer has any effect.
    Remove,
    /// The LocalDatabaseLink needs no Kubernetes API write.
    Idle,
}

/// Plans the next write for a LocalDatabaseLink.
pub fn step(facts: &Facts<'_>) -> Step {
    let local_link = facts.local_link;
    let stored = facts.end.and_then(|it| it.record.as_ref());
    let is_own = |it: &&LinkRecord| it.spec.link_uid == local_link.spec.link_uid;
    let live = stored.filter(|it| !it.has_ended());
    let deleted = local_link.metadata.deletion_timestamp.as_ref();
    let deleted = deleted.filter(|_| !promotion::blocks_deletion(facts));
    let next = match (facts.end, live, deleted) {
        (Some(end), _, Some(at)) if live.is_none_or(|it| is_own(&it)) => {
            Ok(role::release(facts, end, at.0))
        }
        (Some(end), Some(record), _) => Ok(role::advance(facts, end, record)),
        (Some(end), ..) if end.is_record_unreadable => {
            let message = "the replication link's state in the cluster Secret cannot be read; see the \
                 Database's status for the next step";
            return status_step(facts, Err((Reason::SecretUnreadable, message.to_owned())));
        }
        _ => new_record(facts),
    };
    if let Some(record) = next.as_ref().ok().filter(|it| Some(*it) != stored) {
        return Step::StoreRecord(Box::new(record.clone()));
    }
    // Keep the LocalDatabaseLink while members are fenced, because users need it for a promotion.
    let is_obsolete = local_link.spec.decision.phase == Phase::Ended
        && (live.is_some() || !facts.end.is_some_and(LinkedDatabase::is_held));
    if (deleted.is_some() || is_obsolete) && !live.is_some_and(|it| is_own(&it)) {
        return Step::Remove;
    }
    let own = next.and_then(|it| {
        let other = (
            Reason::AlreadyLinked,
            format!(
                "the Database already belongs to DatabaseLink {}, and can have only one link. \
                 Delete the new DatabaseLink {}",
                it.spec.link_name, local_link.spec.link_name
            ),
        );
        if is_own(&&it) { Ok(it) } else { Err(other) }
    });
    status_step(facts, own)
}

fn status_step(facts: &Facts<'_>, own: Result<LinkRecord, Refusal>) -> Step {
    let status = report::status(facts, own);
    if facts.local_link.status.as_ref() == Some(&status) {
        Step::Idle
    } else {
        Step::UpdateStatus(Box::new(status))
    }
}

/// Validates a new link and builds its initial state for the cluster Secret.
fn new_record(facts: &Facts<'_>) -> Result<LinkRecord, Refusal> {
    let (spec, refuse) = (&facts.local_link.spec, |reason, message: &str| {
        Err((reason, message.to_owned()))
    });
    let record = facts.end.and_then(|it| it.record.as_ref());
    if record.is_some_and(|it| it.spec.link_uid == spec.link_uid) {
        return refuse(
            Reason::Released,
            "the LocalDatabaseLink was deleted, so the Database has left the link and accepts \
             writes. Delete the DatabaseLink",
        );
    }
    facts.check_grant(spec)?;
    let Some(end) = facts.end else {
        return refuse(
            Reason::DatabaseNotFound,
            "no running Database has the same name as this LocalDatabaseLink",
        );
    };
    if spec.decision.phase != Phase::Proposed {
        return refuse(
            Reason::Replaced,
            "this is not the Database that was linked for replication, or its Secret was lost. \
             Use a forced failover or a promotion to enable writes on the Database that has the \
             data, then create a new link from that Database",
        );
    }
    end.supported_mechanism(spec)?;
    if end.is_held() {
        return refuse(
            Reason::AlreadyLinked,
            "cannot set up this link: members still have their replication role from an earlier \
             link. To make the Database independent and writable, delete this LocalDatabaseLink \
             and run the confirmation command that its status then shows",
        );
    }
    match end.not_ready_reason {
        Some(message) => refuse(Reason::DatabaseNotReady, message),
        None => Ok(LinkRecord::new(
            spec,
            end.serial(facts.now),
            Some(Keys::new(facts.random)),
        )),
    }
}
