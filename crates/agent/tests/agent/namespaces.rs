//! A member whose keys and volume were copied into another namespace.

use std::time::Duration;

use backlot_standard::status::EnginePhase;
use backlot_standard::view::ClusterView;

use crate::elections::{Group, takes_writes};
use crate::support::{TestMember, view};

fn view_of(namespace: &str, generation: u64) -> ClusterView {
    ClusterView {
        namespace: Some(namespace.to_owned()),
        ..view(generation, true)
    }
}

fn copy(relocatable: bool) -> TestMember {
    let mut member = TestMember::usual();
    member.edit_manifest(
        "ports:",
        &format!("membership: {{relocatable: {relocatable}}}\nports:"),
    );
    member.bootstrap();
    member.send_view(&view_of("shop", 10));
    member.kill();
    member.namespace = "staging";
    member.start();
    member
}

#[test]
fn a_copy_starts_only_with_a_view_of_its_own_namespace() {
    let member = copy(true);
    member.wait_blocked("WaitingForView");
    assert_eq!(member.put_view(&view_of("shop", 11)).status, 403);
    assert_eq!(member.status().engine.starts, 0);
    member.send_view(&view_of("staging", 1));
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn a_copy_of_an_engine_that_stores_peer_addresses_never_starts() {
    let mut member = copy(false);
    member.send_view(&view_of("staging", 11));
    member.kill();
    member.start();
    member.wait_blocked("ForeignVolume");
    let status = member.status();
    assert!(
        status
            .blocked
            .unwrap()
            .message
            .contains("copied from namespace shop")
    );
    assert_eq!(status.engine.starts, 0);
}

/// The operator's configuration in this test has no namespace, so only the TLS handshake can reject
/// a copy of a member from another namespace.
#[test]
fn a_copy_at_the_address_of_a_member_does_not_vote() {
    let mut group = Group::start();
    group.members[2].kill();
    group.members[0].kill();
    group.members[2].namespace = "staging";
    group.members[2].start();
    std::thread::sleep(Duration::from_secs(8));
    assert!(!group.members[1..].iter().any(takes_writes));

    group.members[2].kill();
    group.members[2].namespace = "shop";
    group.members[2].start();
    group.wait_for_leader(Some(0));
}

#[test]
fn a_copy_in_another_kubernetes_cluster_does_not_use_the_stored_addresses() {
    let mut member = TestMember::usual();
    let kubernetes_ca = member.path("backlot/identity/kubernetes-ca.crt");
    std::fs::write(&kubernetes_ca, "east").unwrap();
    member.bootstrap();
    std::fs::remove_file(&kubernetes_ca).unwrap();
    for _ in 0..3 {
        member.kill();
        member.start();
        member.wait_blocked("WaitingForView");
        assert_eq!(member.status().engine.starts, 0);
        std::fs::write(&kubernetes_ca, "west").unwrap();
    }
    member.send_view(&view_of("shop", 1));
    member.wait_phase(EnginePhase::Running);

    // The new view is valid here, so a restart needs no operator.
    member.kill();
    member.start();
    member.wait_phase(EnginePhase::Running);
}
