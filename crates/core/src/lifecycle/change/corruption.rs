//! Requests the rebuild of a member whose data is corrupt. `moving` carries it out and keeps the
//! old claims.
//!
//! Invariant: the request exists only while the member itself reports unreadable data and all other
//! members are healthy and hold a full copy.

use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord};
use backlot_standard::request::MemberState;
use backlot_standard::result::DataState;
use backlot_standard::verb::Verb;
use jiff::SignedDuration;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::planning::cluster::{Group, stays};

/// Delay before a member with corrupt data is rebuilt. It gives the other members time to report
/// whether the same fault has affected them.
const DELAY: SignedDuration = SignedDuration::from_secs(30);

/// Requests a rebuild of a member with corrupt data, and cancels an automatic rebuild request that
/// is no longer needed.
pub(super) fn order_rebuilds(group: &Group<'_>, next: &mut GroupStatus) {
    for member in group.record.members.iter().filter(|it| stays(it)) {
        let order = group.change(ChangeKind::Rebuild, &member.name);
        match (order, needs_rebuild(group, member)) {
            (None, true) => next.changes.push(Change {
                start_time: Some(Time(group.snapshot.now)),
                ..Change::new(ChangeKind::Rebuild, &member.name)
            }),
            (Some(order), false) if is_automatic(order) => next.changes.retain(|it| it != order),
            _ => {}
        }
    }
}

/// Whether `order` is an automatic request to rebuild a corrupt member whose [`DELAY`] has not
/// elapsed yet.
pub(super) fn is_delayed(group: &Group<'_>, order: &Change) -> bool {
    let is_recent = |since: &Time| group.snapshot.now.duration_since(since.0) < DELAY;
    is_automatic(order) && order.start_time.as_ref().is_some_and(is_recent)
}

fn is_automatic(order: &Change) -> bool {
    order.operation.is_none()
}

fn needs_rebuild(group: &Group<'_>, member: &MemberRecord) -> bool {
    let name = &member.name;
    let data = group.status(name).and_then(|status| status.data);
    if member.state != MemberState::Joined
        || data != Some(DataState::Unreadable)
        || group.is_running(name)
    {
        return false;
    }
    let image = group.image(name);
    let agent_replaces_data = group.record.lease_milliseconds.is_some() && image.has(Verb::Clone);
    let may_hold_only_copy = image.has(Verb::Rebalance) || group.is_leader(name);
    // During an update, the new image may be at fault and not the data.
    let image_of = |member| group.revision_of(member).map(|it| &it.image);
    let mut others = group.record.members.iter().filter(|it| it.name != *name);
    !agent_replaces_data
        && !may_hold_only_copy
        && others.clone().any(|it| it.state == MemberState::Joined)
        && others.all(|it| group.is_healthy(&it.name) && image_of(it) == image_of(member))
}
