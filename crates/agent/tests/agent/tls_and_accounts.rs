//! Tests for certificates and accounts, which arrive sealed in the view and are reported only after
//! the engine confirms them.

use std::fs::read_to_string;

use backlot_standard::operation::OperationAction;
use backlot_standard::rotation::{self, RotationView};
use backlot_standard::sealed::Sealed;
use backlot_standard::status::EnginePhase;
use backlot_standard::tls::{Stage, TlsView};
use backlot_standard::view::ClusterView;
use serde_json::json;

use crate::support::{TestMember, operation, view};

/// A `reconfigure` script that reports the certificate in `server.pem` as served.
const SERVES: &str =
    r#"result "{\"output\": {\"certificate\": \"$(cat $DB_SECRETS/tls/server.pem)\"}}"; exit 0"#;

fn member() -> TestMember {
    let mut member = TestMember::new(&[
        "render",
        "prepare",
        "found",
        "health",
        "role",
        "reconfigure",
        "account",
    ]);
    let features =
        "standard: \"0.6\"\ntls: {port: client, uri: x}\naccounts: {overlap: native, grants: []}";
    member.edit_manifest("standard: \"0.1\"", features);
    member.behave("reconfigure", SERVES);
    member.bootstrap();
    member
}

fn secured_view(
    member: &TestMember,
    generation: u64,
    certificate: &str,
    not_after: i64,
    users: &[&str],
) -> ClusterView {
    let mut view = view(generation, true);
    let mut files = json!({"tls": {"server.pem": certificate, "peer.pem": "the-peer"}});
    for user in users {
        files[format!("account.{user}")] = json!({"a": format!("password-of-{user}")});
        let account = json!({"username": user, "grants": [], "digest": user});
        view.accounts.push(serde_json::from_value(account).unwrap());
    }
    let key = std::fs::read(member.path("backlot/identity/tls.key")).unwrap();
    let readers = [(&*view.members[0].id, &key[..])];
    view.sealed = Sealed::new(
        &serde_json::from_value(files).unwrap(),
        b"secret",
        readers.into_iter(),
    );
    let (server, peer) = (certificate.to_owned(), "the-peer".to_owned());
    view.tls = Some(TlsView {
        authorities: String::new(),
        stage: Stage::Required,
        digest: server.clone(),
        not_after,
        server,
        peer,
    });
    view
}

fn serves(member: &TestMember, certificate: &str) {
    let served = || member.status().config.tls.and_then(|it| it.certificate);
    member.wait(certificate, || served().as_deref() == Some(certificate));
}

#[test]
fn a_certificate_is_reported_once_served_and_replaced_on_expiry() {
    let member = member();
    member.send_view(&secured_view(&member, 3, "first", i64::MAX, &[]));
    serves(&member, "first");
    member.behave(
        "reconfigure",
        r#"result '{"output": {"certificate": "first"}}'; exit 0"#,
    );
    member.send_view(&secured_view(&member, 4, "second", i64::MAX, &[]));
    member.wait("the error is reported", || {
        member
            .status()
            .config
            .error
            .is_some_and(|it| it.contains("does not serve"))
    });
    serves(&member, "first");
    member.behave("reconfigure", SERVES);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    member.send_view(&secured_view(
        &member,
        5,
        "third",
        i64::try_from(now).unwrap() + 3,
        &[],
    ));
    serves(&member, "the-peer");
}

#[test]
fn passwords_survive_a_node_restart_and_are_not_stored_in_plain_text() {
    let mut member = member();
    let refuse = r#"result "{\"output\": {\"refused\": {\"bad\": \"not $(cat $DB_SECRETS/account.bad/a)\"}}}"; exit 0"#;
    member.behave("account", refuse);
    member.send_view(&secured_view(
        &member,
        3,
        "first",
        i64::MAX,
        &["bad", "good"],
    ));
    let wait_for_accounts = |member: &TestMember, count| {
        member.wait("accounts", || {
            member
                .status()
                .config
                .accounts
                .is_some_and(|it| it.digests.len() == count)
        });
    };
    wait_for_accounts(&member, 2);
    let status = member.status().config;
    assert_eq!(
        json!(status.accounts.unwrap().refused),
        json!({"bad": "not [secret]"})
    );
    assert_eq!(status.error, None);
    assert!(
        !read_to_string(member.path("data/.backlot/view.json"))
            .unwrap()
            .contains("password-of")
    );

    assert_eq!(member.terminate(), Some(0));
    std::fs::remove_dir_all(member.path("run/db/secrets")).unwrap();
    member.start();
    wait_for_accounts(&member, 2);
    assert_eq!(
        read_to_string(member.path("run/db/secrets/account.good/a")).unwrap(),
        "password-of-good"
    );
    member.send_view(&secured_view(&member, 4, "first", i64::MAX, &["bad"]));
    wait_for_accounts(&member, 1);
    assert!(!member.path("run/db/secrets/account.good/a").exists());
    // A failed call reports no account as applied or rejected.
    member.behave("account", "exit 31");
    wait_for_accounts(&member, 0);
    assert!(member.status().config.accounts.unwrap().error.is_some());
}

#[test]
fn a_tls_stage_or_address_that_needs_a_restart_is_confirmed_after_the_restart() {
    let mut member = member();
    member.terminate();
    member.edit_manifest(
        "\"0.6\"",
        "\"0.7\"\ndiscovery: {by: advertised, port: client}",
    );
    member.edit_manifest("uri: x}", "uri: x, restarts: [Required]}");
    member.behave(
        "reconfigure",
        &format!(
            "echo $DB_TLS > {}; {SERVES}",
            member.path("received").display()
        ),
    );
    member.start();
    member.wait_phase(EnginePhase::Running);
    let mut view = secured_view(&member, 3, "first", i64::MAX, &[]);
    view.members[0].advertised = Some("outside.example:7000".to_owned());
    member.send_view(&view);
    serves(&member, "first");
    let config = member.status().config;
    assert_eq!(config.pending_restart, ["tls", "exposure"]);
    assert_eq!(
        (config.tls.unwrap().stage, config.advertised),
        (Stage::Preferred, None)
    );
    assert_eq!(
        read_to_string(member.path("received")).unwrap(),
        "Preferred\n"
    );
    member.operate(&operation("restart", OperationAction::Restart));
    member.wait("the TLS stage is confirmed", || {
        member
            .status()
            .config
            .tls
            .is_some_and(|it| it.stage == Stage::Required)
    });
    let config = member.status().config;
    assert!(config.pending_restart.is_empty() && config.advertised == view.members[0].advertised);
}

#[test]
fn a_file_that_is_read_at_a_start_only_is_confirmed_after_a_restart() {
    let mut member = member();
    member.terminate();
    member.edit_manifest("\"0.6\"", "\"0.8\"");
    member.edit_manifest("uri: x}", "uri: x, readAtStart: [server.pem]}");
    member.start();
    member.wait_phase(EnginePhase::Running);
    for (generation, certificate) in [(3, "first"), (4, "second")] {
        member.send_view(&secured_view(
            &member,
            generation,
            certificate,
            i64::MAX,
            &[],
        ));
        member.wait("a restart is pending", || {
            let config = member.status().config;
            let unconfirmed = config.tls.is_some_and(|it| {
                it.certificate.is_none() && (it.stage == Stage::Disabled || it.digest.is_empty())
            });
            config.pending_restart == ["tls"] && unconfirmed
        });
        assert_eq!(member.status().config.error, None);
        member.operate(&operation(certificate, OperationAction::Restart));
        serves(&member, certificate);
        assert!(member.status().config.pending_restart.is_empty());
    }
}

#[test]
fn a_rotation_step_is_confirmed_once_its_files_are_projected_and_applied() {
    let mut member = TestMember::new(&[
        "render",
        "prepare",
        "found",
        "health",
        "role",
        "rotate-secret",
    ]);
    let refuse = r#"result "{\"error\": {\"code\": \"No\", \"message\": \"$(cat $DB_SECRETS/admin/next)\"}}"; exit 31"#;
    member.behave("rotate-secret", refuse);
    member.bootstrap();
    let names = vec!["admin".to_owned()];
    let read = |name: &str, version: &str| match version {
        "next" => Some(b"the-next-one".to_vec()),
        _ => std::fs::read(member.path(&format!("backlot/credentials/{name}/{version}"))).ok(),
    };
    let digest = rotation::digest(member.ca.pem().as_bytes(), &names, read);
    let phase = Some("add".to_owned());
    member.send_view(&ClusterView {
        rotation: Some(RotationView {
            phase,
            names,
            digest,
        }),
        ..view(3, true)
    });
    std::thread::sleep(std::time::Duration::from_millis(1500));
    assert_eq!(member.calls("rotate-secret").len(), 0);
    std::fs::write(
        member.path("backlot/credentials/admin/next"),
        "the-next-one",
    )
    .unwrap();
    let error = || member.status().config.rotation.map(|it| it.error);
    member.wait("a refusal", || {
        error()
            .flatten()
            .is_some_and(|it| it.contains("No: [secret]"))
    });
    member.behave("rotate-secret", "exit 0");
    member.wait("the step succeeds", || error() == Some(None));
}

#[test]
fn revoked_access_that_outlives_the_verb_requests_a_restart() {
    let member = member();
    for (generation, user, is_required) in [(3, "first", true), (4, "second", false)] {
        let result = json!({"output": {"restartRequired": is_required}});
        member.behave("account", &format!("result '{result}'; exit 0"));
        member.send_view(&secured_view(
            &member,
            generation,
            "first",
            i64::MAX,
            &[user],
        ));
        member.wait("the pending restart", || {
            let keys = member.status().config.pending_restart;
            keys.iter().any(|key| key == "accounts") == is_required
        });
    }
}

#[test]
fn accounts_are_resynced_and_a_lasting_failure_is_reported() {
    let mut member = member();
    member.terminate();
    member.account_resync_ms = 300;
    member.behave("account", "exit 0");
    member.start();
    member.send_view(&secured_view(&member, 3, "first", i64::MAX, &["app"]));
    let accounts = || member.status().config.accounts.unwrap_or_default();
    member.wait("the account is applied", || {
        accounts().digests.contains_key("app")
    });
    let calls = member.calls("account").len();
    member.wait("the unchanged account is applied again", || {
        member.calls("account").len() > calls + 2
    });

    member.behave("account", "exit 1");
    member.wait("the failure is reported", || accounts().is_error_persistent);
    member.behave("account", "exit 0");
    member.wait("the account is applied after the failure", || {
        accounts().digests.contains_key("app")
    });
    assert!(!accounts().is_error_persistent);
}
