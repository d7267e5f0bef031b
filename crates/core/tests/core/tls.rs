//! Enabling, disabling and renewing TLS. `world::security` asserts the invariants.

use backlot_core::model::sources::{CERTIFICATE_KEYS, Source, Sources};
use backlot_core::records::keyring::Keyring;
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::world::{Shape, World};

fn ready(tls: &Value) -> World {
    let mut world = World::of(
        Shape::Quorum.with_tls_and_accounts(),
        json!({"members": 3, "tls": tls}),
    );
    world.settle();
    assert!(
        world.condition("Ready").starts_with("True"),
        "{}",
        world.condition("Ready")
    );
    world
}

fn keyring(world: &World) -> Keyring {
    Keyring::of(world.objects.secret.as_deref()).unwrap()
}

#[test]
fn new_database_requires_tls_and_its_binding_has_the_ca() {
    let world = ready(&json!({}));
    assert!(world.condition("Encrypted").starts_with("True"));
    assert_eq!(world.bound("ca.crt"), Some(keyring(&world).roots()));
    assert!(world.bound("uri").unwrap().starts_with("acmes://"));
    assert!(!world.bound("ca.crt").unwrap().contains("peer"));
    let view = serde_json::to_string(&world.plan().view).unwrap();
    assert!(
        !view.contains("key;")
            && world.unsealed("orders-0").unwrap()["tls"]["server.pem"].contains("key;")
    );
}

#[test]
fn newer_image_does_not_enable_tls_on_an_existing_database() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    assert!(
        world
            .condition("Encrypted")
            .starts_with("False Unsupported")
    );
    world.edit(json!({"tls": {"mode": "Required"}}));
    assert!(world.refusals()[0].contains("does not support TLS"));
    world.edit(json!({"tls": null}));
    world.publish(Shape::Quorum.with_tls_and_accounts());
    world.settle();
    assert!(
        world
            .condition("Encrypted")
            .starts_with("False TlsDisabled")
    );
    assert_eq!(world.bound("ca.crt"), None);
    // Removing the field must not lock out clients either.
    world.edit(json!({"tls": {"mode": "Optional"}}));
    world.settle();
    world.edit(json!({"tls": null}));
    world.settle();
    assert!(
        world
            .condition("Encrypted")
            .starts_with("False TlsOptional")
    );
}

#[test]
fn mode_changes_keep_invariants_despite_partitions_reverts_and_crashes() {
    let modes = ["Disabled", "Optional", "Required"];
    for (from, to) in modes
        .iter()
        .flat_map(|a| modes.map(|b| (*a, b)))
        .filter(|(a, b)| a != b)
    {
        let ready = ready(&json!({"mode": from}));
        for (steps, last) in [(0, to), (1, from), (2, to), (3, from)] {
            let mut world = ready.clone();
            world.edit(json!({"tls": {"mode": to}}));
            (0..steps).for_each(|_| drop(world.step()));
            world.unresponsive.insert("orders-1".into(), 8);
            (0..3).for_each(|_| drop(world.step()));
            world.edit(json!({"tls": {"mode": last}}));
            world.settle_with_crashes(1 + steps % 2);
            assert!(
                world.condition("Encrypted").contains(&format!("Tls{last}")),
                "{from} {to} {steps}"
            );
            assert_eq!(world.bound("verify").is_some(), last != "Disabled");
        }
    }
}

#[test]
fn mode_change_is_pending_until_every_member_confirms() {
    let mut world = ready(&json!({"mode": "Optional"}));
    world.unresponsive.insert("orders-1".into(), 50);
    world.edit(json!({"tls": {"mode": "Required"}}));
    world.settle_with_obstacles();
    assert!(
        world
            .condition("Encrypted")
            .starts_with("False TlsChanging")
    );
    assert!(
        world
            .condition("Progressing")
            .contains("orders-1 has not confirmed")
    );
}

#[test]
fn certificate_is_renewed_at_two_thirds_of_its_lifetime_despite_an_unreachable_member() {
    let mut world = ready(&json!({}));
    let first = keyring(&world);
    let due = world.plan().due.unwrap();
    assert_eq!(
        due.duration_since(first.issued.since),
        SignedDuration::from_hours(60 * 24)
    );
    world.now = due;
    world.unresponsive.insert("orders-1".into(), 50);
    world.settle_with_obstacles();
    let second = keyring(&world);
    assert!(second.server != first.server && second.authority == first.authority);
    let actual = world
        .database
        .status
        .clone()
        .unwrap()
        .tls
        .unwrap()
        .not_after
        .unwrap();
    assert_eq!(actual.0, second.not_after());
}

#[test]
fn new_ca_signs_only_after_the_overlap_and_once_all_members_trust_it() {
    let mut world = ready(&json!({}));
    let old = keyring(&world).roots();
    world.edit(json!({"tls": {"rotation": {"requestId": "leak", "overlap": "1h"}}}));
    world.settle();
    assert_eq!(keyring(&world).authority.root.certificate, old);
    assert_eq!(world.bound("ca.crt").unwrap().matches("root").count(), 2);
    world.now += SignedDuration::from_hours(1);
    world.unresponsive.insert("orders-1".into(), 25);
    world.settle_with_obstacles();
    assert_eq!(keyring(&world).authority.root.certificate, old);
    world.settle_with_crashes(1);
    let new = keyring(&world);
    assert!(!new.roots().contains(&old) && new.next.is_none());
    world.edit(json!({"tls": null}));
    world.settle();
    assert_eq!(keyring(&world), new);
}

#[test]
fn invalid_durations_are_rejected_by_field() {
    let mut world = ready(&json!({}));
    world.edit(json!({"tls": {"duration": "10s"}}));
    assert!(
        world.refusals()[0].contains("spec.tls.duration: `10s` is not a duration from 1m to 825d")
    );
    world.edit(json!({"tls": {"duration": null, "rotation": {"interval": "1h"}}}));
    assert!(
        world.refusals()[0]
            .contains("spec.tls.rotation.interval: must be longer than rotation.overlap")
    );
}

#[test]
fn adoption_preserves_the_tls_mode() {
    for mode in ["Optional", "Disabled"] {
        let mut world = ready(&json!({}));
        world.edit(json!({"tls": {"mode": mode}}));
        world.settle();
        world.recreate(json!({"members": 3}));
        world.settle();
        assert!(
            world
                .condition("Encrypted")
                .starts_with(&format!("False Tls{mode}"))
        );
    }
}

#[test]
fn first_image_with_tls_can_be_reverted_until_all_members_run_it() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.publish(Shape::Quorum.with_tls_and_accounts());
    world.edit(json!({"tls": {"mode": "Required"}}));
    (0..4).for_each(|_| drop(world.step()));
    let mut forward = world.clone();
    forward.settle();
    assert!(forward.condition("Encrypted").starts_with("True"));
    world.publish(Shape::Quorum.image());
    world.edit(json!({"tls": null}));
    world.settle();
    assert!(world.refusals().is_empty() && world.condition("Ready").starts_with("True"));
}

#[test]
fn expiry_while_paused_is_reported_and_unreadable_keys_are_not_replaced() {
    let mut world = ready(&json!({}));
    world.edit(json!({"paused": true}));
    world.now += SignedDuration::from_hours(24 * 90);
    world.settle();
    assert!(
        world
            .condition("Encrypted")
            .starts_with("False CertificateExpired")
    );
    world.edit(json!({"paused": false}));
    world.settle();
    assert!(world.condition("Encrypted").starts_with("True"));
    let entries = world
        .objects
        .secret
        .as_mut()
        .unwrap()
        .data
        .as_mut()
        .unwrap();
    entries.get_mut(Keyring::ENTRY).unwrap().0.pop();
    let plan = world.settle();
    assert!(
        plan.view.is_none()
            && world
                .condition("Ready")
                .starts_with("False SecretUnreadable")
    );
}

#[test]
fn overlap_begins_when_all_members_have_the_new_ca() {
    let mut world = ready(&json!({}));
    let old = keyring(&world).authority;
    world.edit(json!({"tls": {"rotation": {"requestId": "1", "overlap": "1h"}}}));
    world.until("it is announced", |it| keyring(it).next.is_some());
    world.now += SignedDuration::from_hours(2);
    world.settle();
    assert_eq!(keyring(&world).authority, old);
}

/// Advances the clock to the next scheduled action and reconciles, with simulated operator crashes,
/// until nothing changes.
fn next(world: &mut World) {
    world.now = world.plan().due.unwrap();
    world.settle_with_crashes(1);
}

#[test]
fn issuer_sets_the_expiry_and_its_next_ca_is_trusted_before_it_signs() {
    let mut world = ready(&json!({"issuerRef": {"name": "house"}}));
    let first = keyring(&world);
    assert!(world.bound("ca.crt").unwrap().starts_with("Issuer house"));
    let due = world.plan().due.unwrap();
    assert_eq!(due.duration_since(first.issued.since).as_hours(), 20 * 24);
    for _ in 0..21 {
        next(&mut world);
        assert!(keyring(&world).not_after() > world.now);
    }
    let last = keyring(&world);
    assert!(last.authority.root != first.authority.root && last.previous.is_none());
}

#[test]
fn issuer_change_trusts_both_cas_and_a_broken_issuer_changes_nothing() {
    let mut world = ready(&json!({}));
    let own = keyring(&world);
    world.edit(json!({"tls": {"issuerRef": {"name": "broken"}}}));
    (0..10).for_each(|_| drop(world.step()));
    assert!(
        world
            .condition("Progressing")
            .contains("certificate from Issuer broken")
    );
    assert_eq!(keyring(&world), own);
    for issuer in [
        json!({"name": "house"}),
        json!({"name": "other"}),
        Value::Null,
    ] {
        let before = keyring(&world).server;
        world.edit(json!({"tls": {"issuerRef": issuer}}));
        world.settle_with_crashes(1);
        assert_eq!(keyring(&world).server, before);
        next(&mut world);
        let ring = keyring(&world);
        assert_eq!(json!(ring.authority.issuer)["name"], issuer["name"]);
        assert_eq!(world.bound("ca.crt"), Some(ring.authority.root.certificate));
    }
}

#[test]
fn rotation_with_an_issuer_replaces_member_keys_but_not_the_client_ca() {
    let mut world = ready(&json!({"issuerRef": {"name": "house"}}));
    let (before, bound) = (keyring(&world), world.bound("ca.crt"));
    world.now += SignedDuration::from_secs(1);
    world.edit(json!({"tls": {"rotation": {"requestId": "1", "overlap": "0s"}}}));
    world.settle();
    let after = keyring(&world);
    assert!(after.server != before.server && after.authority.peer != before.authority.peer);
    assert_eq!((world.bound("ca.crt"), after.previous), (bound, None));
}

#[test]
fn failing_issuer_is_reported_and_does_not_block_renewal() {
    for first in [Value::Null, json!({"name": "house"})] {
        let mut world = ready(&json!({"issuerRef": first}));
        let before = keyring(&world);
        world.now = world.plan().due.unwrap();
        world.edit(json!({"tls": {"issuerRef": {"name": "broken"}}}));
        for _ in 0..6 {
            world.now += SignedDuration::from_secs(50);
            world.step();
        }
        assert_ne!(keyring(&world).server, before.server);
        assert!(
            world
                .condition("Ready")
                .starts_with("False CertificateRequested")
        );
    }
}

#[test]
fn image_that_needs_a_dedicated_ca_rejects_an_issuer() {
    let mut image = Shape::Quorum.with_tls_and_accounts();
    image.manifest.tls.as_mut().unwrap().shared_authority = false;
    let world = World::of(image, json!({"tls": {"issuerRef": {"name": "house"}}}));
    assert!(world.refusals()[0].contains("is safe only with a dedicated CA"));
}

fn set_certificate_secret(world: &mut World, content: Option<&str>) {
    let secret = content.map(|content| {
        let entries = CERTIFICATE_KEYS.map(|key| (key.to_owned(), content.to_owned()));
        (Source::Secret("own".to_owned()), entries.into())
    });
    world.objects.sources = Some(Sources(secret.into_iter().collect()));
}

#[test]
fn certificate_secret_is_read_again_when_it_changes_and_may_be_deleted() {
    let mut world = ready(&json!({"secretRef": {"name": "own"}}));
    assert!(world.bound("ca.crt").unwrap().starts_with("Secret own"));
    let first = keyring(&world).issued;
    set_certificate_secret(&mut world, Some("renewed"));
    world.settle();
    let renewed = keyring(&world);
    assert_ne!(renewed.issued.secret_digest, first.secret_digest);

    set_certificate_secret(&mut world, None);
    world.settle();
    assert!(world.refusals()[0].contains("there is no Secret own with the label"));
    assert_eq!(keyring(&world), renewed);
    assert!(world.condition("Available").starts_with("True"));
}

#[test]
fn certificate_secret_needs_a_confirmation_if_the_image_trusts_the_whole_ca() {
    for is_dedicated in [false, true] {
        let mut image = Shape::Quorum.with_tls_and_accounts();
        image.manifest.tls.as_mut().unwrap().shared_authority = false;
        let secret = json!({"name": "own", "dedicatedCA": is_dedicated});
        let world = World::of(image, json!({"tls": {"secretRef": secret}}));
        let refusals = backlot_core::lifecycle::validate::check(&world.snapshot()).err();
        assert_eq!(refusals.is_none(), is_dedicated, "{refusals:?}");
    }
}
