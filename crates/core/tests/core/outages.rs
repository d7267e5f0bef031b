//! A Database that accepts no writes is degraded, even if no single member is unhealthy.

use backlot_api::Reason;
use backlot_api::database::{Change, ChangeKind};
use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::lifecycle::validate::Refusal;
use backlot_core::model::snapshot::Snapshot;
use jiff::SignedDuration;
use serde_json::json;

use crate::conditions::{SHAPES, condition_text, reconciled, report};
use crate::world::{Shape, World};

fn assert_degraded_after_grace(snapshot: &mut Snapshot) {
    let available = condition_text(snapshot, "Available");
    let outage = available.strip_prefix("False ").unwrap();
    let at_first = condition_text(snapshot, "Degraded");
    snapshot.database.status = Some(reconciled(snapshot));
    snapshot.now += SignedDuration::from_secs(10);
    assert_eq!(
        condition_text(snapshot, "Degraded"),
        format!("True {outage}")
    );
    assert_eq!(at_first, format!("False {outage}"));
}

#[test]
fn ready_members_that_accept_no_writes_are_degraded() {
    for shape in SHAPES {
        let mut snapshot = World::ready(shape, json!({"members": 3})).snapshot();
        for member in ["orders-0", "orders-1", "orders-2"] {
            report(&mut snapshot, member)
                .role
                .as_mut()
                .unwrap()
                .writable = false;
        }
        assert_degraded_after_grace(&mut snapshot);
    }
}

#[test]
fn a_planned_restart_does_not_hide_an_outage() {
    let mut snapshot = World::ready(Shape::Elected, json!({"members": 1})).snapshot();
    let group = &mut snapshot.database.status.as_mut().unwrap().groups[0];
    group
        .changes
        .push(Change::new(ChangeKind::Restart, "orders-0"));
    let member = report(&mut snapshot, "orders-0");
    (member.health, member.role) = (None, None);
    assert_degraded_after_grace(&mut snapshot);
}

#[test]
fn an_image_inspection_does_not_hide_an_outage() {
    let mut snapshot = World::ready(Shape::Elected, json!({"members": 1})).snapshot();
    report(&mut snapshot, "orders-0").health = None;
    let mut validation = validate::validate(&snapshot);
    validation.refusals.push(Refusal {
        reason: Reason::ImageNotInspected,
        message: String::new(),
    });
    let plan = reconcile::plan(&snapshot, &validation);
    let conditions = status::status(&snapshot, &validation, &plan).conditions;
    let degraded = conditions.iter().find(|it| it.type_ == "Degraded").unwrap();
    assert_eq!(
        (&*degraded.status, &*degraded.reason),
        ("True", "MembersNotReady")
    );
}
