//! Tests manifest validation and defaults.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use backlot_standard::binding::{Generate, SecretFormat};
use backlot_standard::manifest::Manifest;

const ACME: &str = "
engine: acme
version: 1.0.0
ports: [{name: client, port: 4000, purpose: client}]
volumes: [{name: data, path: /data}]
";

fn manifest(standard: &str, yaml: &str) -> Manifest {
    serde_norway::from_str(&format!("standard: '{standard}'\n{ACME}{yaml}")).unwrap()
}

fn problems(standard: &str, binding: &str) -> Vec<String> {
    let yaml = format!("binding: {{type: acme, port: client, {binding}}}");
    let errors = manifest(standard, &yaml).check();
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn unknown_placeholder_is_rejected_since_0_2() {
    let invalid = "uri: 'acme://{hostz}', extra: {conf: 'Client { user={user}; };'}";
    assert_eq!(problems("0.1", invalid), [""; 0]);
    let messages = problems("0.2", invalid);
    assert_eq!(messages.len(), 2, "{messages:?}");
    assert!(
        messages[0]
            .starts_with("binding.uri: `{hostz}` is not a valid placeholder here; use {username}")
    );
    assert!(messages[1].starts_with("binding.extra.conf: `{user}` is not a valid placeholder"));
    let valid =
        "uri: 'acme://{username}:{password}@{hosts}/{database}', extra: {brace: '{', empty: '{}'}";
    assert_eq!(problems("0.2", valid), [""; 0]);
}

#[test]
fn members_placeholder_requires_a_member_template() {
    assert_eq!(
        problems("0.2", "uri: '{members}'"),
        ["binding.uri: `{members}` needs `binding.member`, the template for each member"]
    );
    let check_member =
        |member: &str| problems("0.2", &format!("uri: '{{members}}', member: '{member}'"));
    assert_eq!(
        check_member("acme://{username}:{password}@{host}:{port}"),
        [""; 0]
    );
    for list_placeholder in ["{hosts}", "{members}"] {
        let messages = check_member(list_placeholder);
        assert!(messages[0].starts_with(&format!(
            "binding.member: `{list_placeholder}` is not a valid placeholder here"
        )));
    }
}

#[test]
fn secrets_are_alphanumeric_by_default() {
    let yaml = "secrets: [{name: app}, {name: token, generate: {format: uuid}}]
binding: {type: acme, port: client, uri: 'acme://{hosts}'}";
    let secrets = manifest("0.2", yaml).secrets;
    let expected = Generate {
        format: SecretFormat::Alphanumeric,
        length: 32,
    };
    assert_eq!(secrets[0].generate, expected);
    assert_eq!(secrets[1].generate.format, SecretFormat::Uuid);
}

#[test]
fn joint_bootstrap_requires_parallel_start_and_a_running_engine() {
    let validate = |membership: &str, found: &str| {
        let yaml = format!(
            "membership: {{founding: together{membership}}}\nverbs: {{found: {{{found}}}}}\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}'}}"
        );
        let errors = manifest("0.2", &yaml).check();
        errors.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(validate("", "engine: running, long: true"), [""; 0]);
    assert_eq!(
        validate("", "engine: running"),
        ["membership.founding: is `together`, which needs `verbs.found.long: true`"]
    );
    let messages = validate(", start: serial, change: set", "engine: stopped");
    assert_eq!(messages.len(), 4, "{messages:?}");
}

#[test]
fn mirror_version_port_worker_and_secret_name_are_validated() {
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
        let yaml = format!(
            "links: {{mirror: {{mechanism: log, lagUnit: bytes, {mirror}}}}}\n\
             secrets: [{{name: app}}, {{name: {secret}}}]\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}'}}"
        );
        assert_eq!(invalid_fields(standard, &yaml), field.as_slice(), "{yaml}");
    }
}

#[test]
fn peer_and_additional_ports_are_validated() {
    let mechanism = "mechanism: log, lagUnit: bytes, port: 4000";
    for (standard, family, extra_fields, field) in [
        ("0.11", "peer", "otherPorts: [1, 2, 3]", None),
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
            "mirror",
            &format!("}}, peer: {{{mechanism}"),
            Some("links"),
        ),
    ] {
        let yaml = format!(
            "links: {{{family}: {{{mechanism}, {extra_fields}}}}}\nsecrets: [{{name: app}}]\n\
             binding: {{type: acme, port: client, uri: 'acme://{{hosts}}'}}"
        );
        assert_eq!(invalid_fields(standard, &yaml), field.as_slice(), "{yaml}");
    }
}

/// Returns the paths of the fields that fail validation.
fn invalid_fields(standard: &str, yaml: &str) -> Vec<String> {
    let errors = manifest(standard, yaml).check();
    errors
        .iter()
        .filter_map(|it| Some(it.to_string().split_once(':')?.0.to_owned()))
        .collect()
}

#[test]
fn a_manifest_that_kubernetes_or_the_operator_cannot_use_is_rejected() {
    type Edit = fn(&mut Manifest);
    let edits: [(&str, Edit); 6] = [
        ("version", |it| it.version = "1.20.1+ent".into()),
        ("version", |it| it.version = "1.0.-x".into()),
        ("ports[1].name", |it| {
            it.ports.push(it.ports[0].clone());
            it.ports[1].name = "a--b".into();
        }),
        ("security.scratch[0]", |it| {
            it.security.scratch = vec!["/data".into()];
        }),
        ("components", |it| {
            it.components = vec![it.components[0].clone(); 3000];
        }),
        ("binding.extra", |it| {
            it.binding.extra = (0..65)
                .map(|key| (key.to_string(), String::new()))
                .collect();
        }),
    ];
    for (field, edit) in edits {
        let mut invalid = manifest("0.2", "binding: {type: acme, port: client, uri: ''}");
        edit(&mut invalid);
        let fields: Vec<_> = invalid.check().into_iter().map(|it| it.field).collect();
        assert_eq!(fields, [field]);
    }
}

#[test]
fn errors_of_a_hostile_manifest_are_bounded() {
    let mut hostile = manifest("0.13", "binding: {type: acme, port: client, uri: acme}");
    let (key, template) = ("k".repeat(100_000), "{a}".repeat(2000));
    hostile.binding.extra.insert(key, template);
    let bytes: usize = hostile.check().iter().map(|it| it.to_string().len()).sum();
    assert!((1..200_000).contains(&bytes), "{bytes}");
}

#[test]
fn binding_keys_must_be_valid_in_a_secret() {
    for key in ["''", "'a b'", "a/b", "'..'", &"k".repeat(129)] {
        let messages = problems("0.1", &format!("uri: acme, extra: {{{key}: value}}"));
        assert!(messages[0].contains("the key must have"), "{messages:?}");
    }
}

#[test]
fn member_counts_and_lists_are_bounded() {
    let binding = "binding: {type: acme, port: client, uri: acme}\n";
    let first_error = |it: &Manifest| it.check()[0].to_string();
    let many = "components: [{name: data, members: {default: 3000000, max: 3000000}}]";
    assert_eq!(
        first_error(&manifest("0.13", &format!("{binding}{many}"))),
        "components[0].members.max: must be at most 999"
    );
    let mut long = manifest("0.13", binding);
    long.volumes = vec![long.volumes[0].clone(); 17];
    assert_eq!(first_error(&long), "volumes: must have at most 16 entries");
}
