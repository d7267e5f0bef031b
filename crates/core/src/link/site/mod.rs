//! What a site does about a half, with or without the hub: `facts` → `role` → record → `report`.
//!
//! Invariants: a half of an older epoch changes nothing; status tells only of a record that is stored.

mod facts;
mod report;
mod role;

use backlot_api::link::{LinkHalfStatus, Phase};

use super::keys::Keys;
use super::record::{LinkRecord, id_of};
use facts::Refusal;
pub use facts::{End, Facts, Member};

/// The one write that is due.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// This record goes into the cluster's Secret.
    Store(Box<LinkRecord>),
    /// The half gets this status.
    Tell(Box<LinkHalfStatus>),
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
    let is_deleted = half.metadata.deletion_timestamp.is_some();
    let next = match (facts.end, stored.filter(|it| !it.is_over())) {
        (Some(end), _) if is_deleted && holds(facts, end) => {
            Ok(LinkRecord::new(&half.spec, end.next_serial(), None))
        }
        (Some(end), Some(record)) => Ok(role::advance(facts, end, record)),
        _ => begin(facts),
    };
    if let Some(record) = next.as_ref().ok().filter(|it| Some(*it) != stored) {
        return Step::Store(Box::new(record.clone()));
    }
    let is_over = is_deleted || half.spec.decision.phase == Phase::Ended;
    if is_over && !facts.end.is_some_and(|end| holds(facts, end)) {
        return Step::Remove;
    }
    let own = next.and_then(|it| {
        let other = (
            "AlreadyLinked",
            format!(
                "it is part of the link {}, and can have only one",
                it.half.link
            ),
        );
        if is_own(&&it) { Ok(it) } else { Err(other) }
    });
    let status = report::status(facts, own);
    if half.status.as_ref() == Some(&status) {
        Step::Rest
    } else {
        Step::Tell(Box::new(status))
    }
}

/// Whether the cluster is in this half's link: by its record, or by its members where that was lost.
fn holds(facts: &Facts<'_>, end: &End) -> bool {
    let (id, view) = (
        id_of(&facts.half.spec),
        end.record.as_ref().map(|it| &it.view),
    );
    let reports = end.members.iter().filter_map(|it| it.report.as_ref());
    let known = reports
        .map(|it| (it.serial, &it.link))
        .chain(view.map(|it| (it.serial, &it.link)));
    let newest = known.max_by_key(|(serial, _)| *serial);
    newest.is_some_and(|(_, it)| it.id == id && it.role != backlot_api::link::LinkRole::Unlinked)
}

/// The record of a new link.
fn begin(facts: &Facts<'_>) -> Result<LinkRecord, Refusal> {
    let (half, refuse) = (&facts.half.spec, |reason, why: &str| {
        Err((reason, why.to_owned()))
    });
    let record = facts.end.and_then(|it| it.record.as_ref());
    if record.is_some_and(|it| it.half.link_uid == half.link_uid)
        || facts.half.metadata.deletion_timestamp.is_some()
    {
        return refuse(
            "Released",
            "its LinkHalf was deleted, so it has left the link and takes writes. Delete the link",
        );
    }
    facts.check_grant(half)?;
    let Some(end) = facts.end else {
        return refuse("DatabaseNotFound", "no Database of this name runs");
    };
    if half.decision.phase != Phase::Proposed {
        return refuse(
            "Replaced",
            "it is not the Database that was linked, or has lost its Secret. Delete the link and make it anew",
        );
    }
    end.mirror(half)?;
    let reports = || end.members.iter().filter_map(|it| it.report.as_ref());
    if reports().any(|it| !it.link.role.takes_writes()) {
        return refuse(
            "AlreadyLinked",
            "members are still fenced by an earlier link",
        );
    }
    match end.unfit {
        Some(why) => refuse("DatabaseNotReady", why),
        None => Ok(LinkRecord::new(
            half,
            end.next_serial(),
            Some(Keys::new(facts.random)),
        )),
    }
}
