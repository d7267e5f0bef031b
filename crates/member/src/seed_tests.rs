//! Lifecycle tests for seeding a member from the peer of a link.

use super::*;

#[test]
fn a_seed_replaces_only_own_data_and_only_of_a_stopped_engine() {
    let joined = case(MemberState::Joined, Some("m-0"), true);
    let with = |change: fn(&mut Facts<'_>)| {
        let mut facts = facts(&joined);
        facts.needs_seed = true;
        change(&mut facts);
        facts
    };
    let foreign = Volume::Foreign {
        message: String::new(),
    };
    let on_foreign = Facts {
        volume: &foreign,
        ..with(|_| {})
    };
    check(&[
        ("running", with(|it| it.alive = true), "stop"),
        ("stopped", with(|_| {}), "seed"),
        (
            "with data",
            with(|it| it.data = Some(DataState::Existing)),
            "seed",
        ),
        ("held", with(|it| it.held = true), "rest"),
        (
            "after a failure",
            with(|it| it.pause = Some(Duration::from_secs(1))),
            "pause",
        ),
        ("foreign volume", on_foreign, "blocked ForeignVolume"),
    ]);
}
