//! What a site does about a half, with or without the hub: `facts` → `role` (`mirror` or `joint`) → record → `report`.
//!
//! Invariants: a half of an older epoch changes nothing; status tells only of a record that is stored.

mod facts;
mod joint;
mod mirror;
mod promotion;
mod report;
mod role;

use backlot_api::Reason;
use backlot_api::link::{LocalDatabaseLinkStatus, Phase};

use crate::records::link_record::{Keys, LinkRecord};
use facts::Refusal;
pub use facts::{End, Facts, Member, select_grant};

/// The one write that is due.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// This record goes into the cluster's Secret.
    Store(Box<LinkRecord>),
    /// The half gets this status.
    Tell(Box<LocalDatabaseLinkStatus>),
    /// The half holds nothing any more, and goes.
    Remove,
    /// None.
    Rest,
}

/// Decides what is to be written next.
pub fn step(facts: &Facts<'_>) -> Step {
    let half = facts.half;
    let stored = facts.end.and_then(|it| it.record.as_ref());
    let is_own = |it: &&LinkRecord| it.half.link_uid == half.spec.link_uid;
    let live = stored.filter(|it| !it.is_over());
    let deleted = half.metadata.deletion_timestamp.as_ref();
    let deleted = deleted.filter(|_| !promotion::blocks_deletion(facts));
    let next = match (facts.end, live, deleted) {
        (Some(end), _, Some(at)) if live.is_none_or(|it| is_own(&it)) => {
            Ok(role::release(facts, end, at.0))
        }
        (Some(end), Some(record), _) => Ok(role::advance(facts, end, record)),
        (Some(end), ..) if end.is_record_unreadable => {
            let why = "its Secret's record of the link cannot be read; the Database's status says what to do";
            return tell(facts, Err((Reason::SecretUnreadable, why.to_owned())));
        }
        _ => begin(facts),
    };
    let next = next.map(|mut it| {
        it.guest_of = it.guest_of.or_else(|| stored?.guest_of.clone());
        it.view.link.guest_of.clone_from(&it.guest_of);
        it
    });
    if let Some(record) = next.as_ref().ok().filter(|it| Some(*it) != stored) {
        return Step::Store(Box::new(record.clone()));
    }
    // People need a half to release members that are fenced.
    let is_spent = half.spec.decision.phase == Phase::Ended
        && (live.is_some() || !facts.end.is_some_and(End::is_held));
    if (deleted.is_some() || is_spent) && !live.is_some_and(|it| is_own(&it)) {
        return Step::Remove;
    }
    let own = next.and_then(|it| {
        let other = (
            Reason::AlreadyLinked,
            format!(
                "it is part of the link {}, and can have only one",
                it.half.link_name
            ),
        );
        if is_own(&&it) { Ok(it) } else { Err(other) }
    });
    tell(facts, own)
}

fn tell(facts: &Facts<'_>, own: Result<LinkRecord, Refusal>) -> Step {
    let status = report::status(facts, own);
    if facts.half.status.as_ref() == Some(&status) {
        Step::Rest
    } else {
        Step::Tell(Box::new(status))
    }
}

/// The record of a new link.
fn begin(facts: &Facts<'_>) -> Result<LinkRecord, Refusal> {
    let (half, refuse) = (&facts.half.spec, |reason, why: &str| {
        Err((reason, why.to_owned()))
    });
    let record = facts.end.and_then(|it| it.record.as_ref());
    if record.is_some_and(|it| it.half.link_uid == half.link_uid) {
        return refuse(
            Reason::Released,
            "its LocalDatabaseLink was deleted, so it has left the link and takes writes. Delete the link",
        );
    }
    facts.check_grant(half)?;
    let Some(end) = facts.end else {
        return refuse(Reason::DatabaseNotFound, "no Database of this name runs");
    };
    if half.decision.phase != Phase::Proposed {
        return refuse(
            Reason::Replaced,
            "it is not the Database that was linked, or has lost its Secret. Force a failover to or promote the one with the data, then link anew from that",
        );
    }
    end.offer(half)?;
    if end.is_held() {
        return refuse(
            Reason::AlreadyLinked,
            "members are still held by an earlier link. To release them, delete this LocalDatabaseLink and confirm the promotion",
        );
    }
    match end.unfit {
        Some(why) => refuse(Reason::DatabaseNotReady, why),
        None => Ok(LinkRecord::new(
            half,
            end.serial(facts.now),
            Some(Keys::new(facts.random)),
        )),
    }
}
