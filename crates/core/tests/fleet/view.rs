//! Tests of fleet entries, filters and usage meters.

use backlot_api::database_quota::Footprint;
use backlot_api::fleet::Health;
use backlot_core::fleet::query::Filter;
use backlot_core::fleet::summary;
use backlot_core::fleet::usage::{Meter, last_month};
use jiff::Timestamp;
use serde_json::json;

use crate::world::{conditions, database, merge};

fn day(date: &str) -> Timestamp {
    format!("{date}T00:00:00Z").parse().unwrap()
}

#[test]
fn ready_requires_the_current_spec_to_be_applied() {
    for (patch, health) in [
        (json!({}), Health::Ready),
        (json!({"metadata": {"generation": 2}}), Health::Unknown),
        (json!({"status": null}), Health::Unknown),
        (
            json!({"metadata": {"generation": 2, "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
            Health::Progressing,
        ),
        (json!({"spec": {"paused": true}}), Health::Paused),
        (
            json!({"status": {"pendingPlan": {"hash": "", "changes": []}}}),
            Health::Waiting,
        ),
        (json!({"status": {"specRefused": true}}), Health::Refused),
        (
            conditions(&["Ready", "Available", "Progressing"]),
            Health::Progressing,
        ),
        (
            conditions(&["Ready", "Available", "Degraded"]),
            Health::Degraded,
        ),
        (conditions(&["Degraded"]), Health::Unavailable),
    ] {
        let mut database = database(0);
        merge(&mut database, &patch);
        assert_eq!(
            summary::of("east", &database).state().health,
            health,
            "{patch}"
        );
    }
    let away = summary::mark_unreachable(&summary::of("east", &database(0)), Timestamp::UNIX_EPOCH);
    assert_eq!(away.condition("Ready").unwrap().status, "Unknown");
}

#[test]
fn entry_is_bounded_and_sanitized_and_cannot_spoof_its_site() {
    let (mut database, long) = (database(0), "\u{1b}[2Jä".repeat(10_000));
    merge(
        &mut database,
        &json!({"metadata": {"labels": {"backlot.dev/site": "west"}, "annotations": {"a": long}},
        "spec": {"config": {"motd": long}}, "status": {"summary": long, "version": long}}),
    );
    let text = json!(summary::of("east", &database)).to_string();
    assert!(
        text.len() < 2000 && !text.contains("\\u001b") && !text.contains("west"),
        "{text}"
    );
}

#[test]
fn versions_compare_numerically_and_verifications_expire() {
    let mut database = database(0);
    merge(
        &mut database,
        &json!({"status": {"backup": {"lastVerificationTime": day("2026-01-01")}}}),
    );
    let holds = |filter: Filter, date| filter.matches(&summary::of("east", &database), day(date));
    let is_below = |version: &str| holds(Filter::Below(version.parse().unwrap()), "2026-01-01");
    assert_eq!(
        ["1.10", "1.9.1", "1.9.0", "1"].map(is_below),
        [true, true, false, false]
    );
    assert_eq!(
        ["2026-01-08", "2026-01-10"].map(|it| holds(Filter::Unverified, it)),
        [false, true]
    );
}

#[test]
fn usage_is_split_by_month_and_retained_for_a_year() {
    let size = |members| Footprint {
        members,
        memory_bytes: members << 29,
        storage_bytes: members << 32,
    };
    let mut meter = Meter::default();
    meter.set(size(1), day("2026-11-30"));
    let stored = meter.clone();
    meter.set(size(1), day("2026-12-02"));
    assert_eq!(
        meter, stored,
        "an unchanged footprint must not change the meter"
    );
    meter.set(size(3), day("2026-12-31"));
    meter.set(size(0), day("2027-01-02"));
    let hours = |it: f64| json!({"memberHours": it, "memoryGibHours": it / 2.0, "storageGibHours": it * 4.0});
    assert_eq!(
        json!(meter.read(day("2027-12-01"))),
        json!({"2026-11": hours(24.0), "2026-12": hours(792.0), "2027-01": hours(72.0)})
    );
    assert!(meter.is_blank(day("2028-04-01")));
    assert_eq!(
        ["2027-01-01", "2027-03-31"].map(|it| last_month(day(it))),
        ["2026-12", "2027-02"]
    );
}
