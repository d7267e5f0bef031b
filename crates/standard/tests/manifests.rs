//! What a manifest may say, and what it means when it says nothing.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use backlot_standard::binding::{Generate, SecretFormat};
use backlot_standard::manifest::Manifest;

const ACME: &str = "
engine: acme
version: 1.0.0
ports: [{name: client, port: 4000, purpose: client}]
volumes: [{name: data, path: /data}]
";

fn manifest(standard: &str, own: &str) -> Manifest {
    serde_norway::from_str(&format!("standard: '{standard}'\n{ACME}{own}")).unwrap()
}

fn problems(standard: &str, binding: &str) -> Vec<String> {
    let own = format!("binding: {{type: acme, port: client, {binding}}}");
    let errors = manifest(standard, &own).check();
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn a_word_in_braces_that_is_no_placeholder_is_refused_since_0_2() {
    let wrong = "uri: 'acme://{hostz}', extra: {conf: 'Client { user={user}; };'}";
    assert_eq!(problems("0.1", wrong), [""; 0]);
    let said = problems("0.2", wrong);
    assert_eq!(said.len(), 2, "{said:?}");
    assert!(
        said[0].starts_with("binding.uri: `{hostz}` is no placeholder here; there are {username}")
    );
    assert!(said[1].starts_with("binding.extra.conf: `{user}` is no placeholder"));
    let right =
        "uri: 'acme://{username}:{password}@{hosts}/{database}', extra: {brace: '{', empty: '{}'}";
    assert_eq!(problems("0.2", right), [""; 0]);
}

#[test]
fn a_list_of_members_needs_to_know_what_one_looks_like() {
    assert_eq!(
        problems("0.2", "uri: '{members}'"),
        ["binding.uri: `{members}` needs `binding.member`, which says what one member looks like"]
    );
    let one = |member: &str| problems("0.2", &format!("uri: '{{members}}', member: '{member}'"));
    assert_eq!(one("acme://{username}:{password}@{host}:{port}"), [""; 0]);
    for of_all in ["{hosts}", "{members}"] {
        let said = one(of_all);
        assert!(said[0].starts_with(&format!(
            "binding.member: `{of_all}` is no placeholder here"
        )));
    }
}

#[test]
fn a_secret_is_letters_and_digits_unless_it_says_otherwise() {
    let own = "secrets: [{name: app}, {name: token, generate: {format: uuid}}]
binding: {type: acme, port: client, uri: 'acme://{hosts}'}";
    let secrets = manifest("0.2", own).secrets;
    let usual = Generate {
        format: SecretFormat::Alphanumeric,
        length: 32,
    };
    assert_eq!(secrets[0].generate, usual);
    assert_eq!(secrets[1].generate.format, SecretFormat::Uuid);
}

#[test]
fn founding_together_needs_an_engine_that_runs_and_leads_itself() {
    let of = |membership: &str, found: &str| {
        let own = format!(
            "membership: {{founding: together{membership}}}\nverbs: {{found: {{{found}}}}}\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}'}}"
        );
        let errors = manifest("0.2", &own).check();
        errors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(of("", "engine: running, long: true"), [""; 0]);
    assert_eq!(
        of("", "engine: running"),
        ["membership.founding: is `together`, which needs `verbs.found.long: true`"]
    );
    let said = of(", start: serial, change: set", "engine: stopped");
    assert_eq!(said.len(), 4, "{said:?}");
}

#[test]
fn a_mirror_needs_its_standard_a_free_port_its_worker_and_its_directory() {
    for (standard, mirror, secret, field) in [
        ("0.10", "port: 4000", "other", None),
        ("0.9", "port: 4000", "other", Some("standard")),
        ("0.10", "port: 0", "other", Some("links.mirror.port")),
        ("0.10", "port: 7446", "other", Some("links.mirror.port")),
        (
            "0.10",
            "port: 4000, worker: copier",
            "other",
            Some("links.mirror.worker"),
        ),
        ("0.10", "port: 4000", "link", Some("secrets")),
    ] {
        let own = format!(
            "links: {{mirror: {{mechanism: log, lagUnit: bytes, {mirror}}}}}\n\
             secrets: [{{name: app}}, {{name: {secret}}}]\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}'}}"
        );
        assert_eq!(refused(standard, &own), field.as_slice(), "{own}");
    }
}

#[test]
fn the_other_families_and_more_ports_need_their_standard() {
    let how = "mechanism: log, lagUnit: bytes, port: 4000";
    for (standard, family, more, field) in [
        (
            "0.11",
            "stretch",
            "otherPorts: [1, 2, 3], guestBinding: {site: 'at-{link}'}",
            None,
        ),
        ("0.10", "peer", "", Some("standard")),
        ("0.10", "mirror", "otherPorts: [1]", Some("standard")),
        (
            "0.11",
            "peer",
            "otherPorts: [1, 2, 3, 4]",
            Some("links.peer.otherPorts"),
        ),
        (
            "0.11",
            "peer",
            "otherPorts: [7447]",
            Some("links.peer.port"),
        ),
        (
            "0.11",
            "stretch",
            "guestBinding: {other: x}",
            Some("links.stretch.guestBinding"),
        ),
        (
            "0.11",
            "stretch",
            &format!("}}, peer: {{{how}"),
            Some("links"),
        ),
    ] {
        let own = format!(
            "links: {{{family}: {{{how}, {more}}}}}\nsecrets: [{{name: app}}]\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}', extra: {{site: home}}}}"
        );
        assert_eq!(refused(standard, &own), field.as_slice(), "{own}");
    }
}

/// The fields that are complained of.
fn refused(standard: &str, own: &str) -> Vec<String> {
    let errors = manifest(standard, own).check();
    errors
        .iter()
        .filter_map(|it| Some(it.to_string().split_once(':')?.0.to_owned()))
        .collect()
}
