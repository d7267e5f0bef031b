//! Tests for building verb requests.

use std::collections::BTreeMap;

use super::*;
use backlot_standard::environment;
use backlot_standard::manifest::DurabilityLevel;
use backlot_standard::request::{Member, MemberState, Plan, Resources};
use backlot_standard::view::{ComponentView, GroupView};

fn member(ordinal: u32, address: &str) -> Member {
    Member {
        advertised: None,
        id: format!("m-{ordinal}"),
        numeric_id: ordinal + 1,
        name: format!("m-{ordinal}.m.ns.svc"),
        address: address.to_owned(),
        component: "data".to_owned(),
        shard: 0,
        ordinal,
        zone: String::new(),
        state: MemberState::Joined,
        vote: ordinal != 1,
        incarnation: String::new(),
        engine_id: (ordinal == 1).then(|| "e1".to_owned()),
    }
}

fn view(leader: Option<&str>, founded: bool) -> ClusterView {
    let config = BTreeMap::from([
        ("greeting".to_owned(), "x=y".to_owned()),
        ("workers".to_owned(), String::new()),
        ("of-another-image".to_owned(), "1".to_owned()),
    ]);
    ClusterView {
        standard: "0.1".to_owned(),
        generation: 7,
        operator_epoch: 1,
        digest: String::new(),
        cluster_uid: "uid".to_owned(),
        cluster_name: "m".to_owned(),
        namespace: None,
        hang_timeout_seconds: None,
        auto_grow_percent: None,
        log_archive: false,
        restoring: false,
        tls: None,
        accounts: vec![],
        sealed: None,
        recovery_key: None,
        link: None,
        import: None,
        rotation: None,
        monitor: None,
        engine_name: "m-1a".to_owned(),
        groups: vec![GroupView {
            converted: false,
            component: "data".to_owned(),
            shard: 0,
            bootstrap_member: Some("m-0".to_owned()),
            founded,
            leader: leader.map(str::to_owned),
            lease_milliseconds: None,
            epoch: 4,
            plan: Plan {
                current: 2,
                target: 3,
                joining: vec![],
                leaving: vec![],
            },
        }],
        members: vec![member(0, "10.0.0.1"), member(1, "")],
        components: BTreeMap::from([(
            "data".to_owned(),
            ComponentView {
                config,
                resources: Resources {
                    memory_bytes: 5,
                    cpu_millis: 6,
                    volumes: BTreeMap::from([("data".to_owned(), 7)]),
                },
            },
        )]),
        durability: Some(DurabilityLevel::Quorum),
    }
}

fn manifest(elections: &str) -> Manifest {
    let text = include_str!("../../../tests/fixtures/image/manifest.yaml");
    serde_norway::from_str(&format!("{text}\nelections: {elections}\n")).unwrap()
}

fn request(view: &ClusterView, manifest: &Manifest, call: &Call) -> Option<Request> {
    let context = RequestContext {
        started: None,
        view,
        manifest,
        election: None,
        last_good: &LastGood::default(),
        member: "m-0",
        address: "10.9.9.9",
        volume: &Volume::Ours {
            incarnation: "i0".to_owned(),
        },
        history: VolumeHistory {
            restored: false,
            started: true,
            founded: false,
        },
        memory_limit: 0,
        applied: None,
    };
    build(call, 60, &context)
}

/// The expected environment of a `forget` call, without the `DB_` prefix.
const ENVIRONMENT: &[(&str, &str)] = &[
    ("VERB", "forget"),
    ("OPERATION_ID", "agent/forget/x"),
    ("ATTEMPT", "2"),
    ("DEADLINE_SECONDS", "60"),
    ("REASON", "leave"),
    ("CLUSTER_UID", "uid"),
    ("CLUSTER_NAME", "m"),
    ("ENGINE_NAME", "m-1a"),
    ("EPOCH", "4"),
    ("FOUNDED", "true"),
    ("FOUNDING", "false"),
    ("DURABILITY", "Quorum"),
    ("TLS", "Disabled"),
    ("LINK_ID", ""),
    ("LINK_FAMILY", ""),
    ("LINK_ROLE", ""),
    ("LINK_EPOCH", ""),
    ("LINK_SERVES", ""),
    ("LINK_TOKEN", ""),
    ("SELF_ID", "m-0"),
    ("SELF_NUMERIC_ID", "1"),
    ("SELF_NAME", "m-0.m.ns.svc"),
    ("SELF_ADDRESS", "10.9.9.9"),
    ("SELF_COMPONENT", "data"),
    ("SELF_SHARD", "0"),
    ("SELF_ORDINAL", "0"),
    ("SELF_STATE", "joined"),
    ("SELF_ENGINE_ID", ""),
    ("SELF_INCARNATION", "i0"),
    ("SELF_ZONE", ""),
    ("SELF_ADVERTISED", ""),
    ("INTENT_ROLE", "follower"),
    ("LEADER_ID", "m-1"),
    ("LEADER_NAME", "m-1.m.ns.svc"),
    ("LEADER_ADDRESS", ""),
    ("LEADER_NUMERIC_ID", "2"),
    ("LEADER_ENGINE_ID", "e1"),
    ("LEADER_INCARNATION", ""),
    ("LEADER_ZONE", ""),
    ("LEADER_ADVERTISED", ""),
    ("SUBJECT_ID", "m-1"),
    ("SUBJECT_NUMERIC_ID", "2"),
    ("SUBJECT_NAME", "m-1.m.ns.svc"),
    ("SUBJECT_ADDRESS", ""),
    ("SUBJECT_ENGINE_ID", "e1"),
    ("SUBJECT_INCARNATION", ""),
    ("SUBJECT_ZONE", ""),
    ("SUBJECT_ADVERTISED", ""),
    ("VIA_ID", ""),
    ("VIA_NAME", ""),
    ("VIA_ADDRESS", ""),
    ("VIA_NUMERIC_ID", ""),
    ("VIA_ENGINE_ID", ""),
    ("VIA_INCARNATION", ""),
    ("VIA_ZONE", ""),
    ("VIA_ADVERTISED", ""),
    ("MEMORY_BYTES", "5"),
    ("CPU_MILLIS", "6"),
    ("VOLUME_STARTED", "true"),
    ("VOLUME_FOUNDED", "false"),
    ("VOLUME_RESTORED", "false"),
    ("VOLUME_BYTES_DATA", "7"),
    ("PLAN_CURRENT", "2"),
    ("PLAN_TARGET", "3"),
    ("PARAM_OLD_VALUE", "v"),
    ("PARAM_COUNT", "3"),
    ("PARAM_NAMES", "a b"),
];

#[test]
fn the_environment_matches_the_request() {
    let mut call = Call::own(Verb::Forget, "x", 2, CallReason::Leave);
    call.subject = Some("m-1".to_owned());
    call.params = serde_json::from_str(
        r#"{"oldValue": "v", "count": 3, "names": ["a", "b"], "deep": {"x": 1}}"#,
    )
    .unwrap();
    let env: BTreeMap<_, _> = environment::scalars(
        &request(&view(Some("m-1"), true), &manifest("agent"), &call).unwrap(),
    )
    .into_iter()
    .collect();
    for (name, value) in ENVIRONMENT {
        assert_eq!(
            env.get(&format!("DB_{name}")).map(String::as_str),
            Some(*value),
            "{name}"
        );
    }
    assert_eq!(env.len(), ENVIRONMENT.len());
}

#[test]
fn the_intended_role_depends_on_election_mode_and_leader() {
    let role = |elections: &str, leader: Option<&str>, founded: bool| {
        let call = Call::own(Verb::Promote, "x", 1, CallReason::Restart);
        let request = request(&view(leader, founded), &manifest(elections), &call).unwrap();
        assert_eq!(request.params["epoch"], 4);
        (request.intent.role, request.intent.leader)
    };
    let id = |text: &str| Some(text.to_owned());
    assert_eq!(
        role("agent", Some("m-0"), true),
        (IntentRole::Leader, id("m-0"))
    );
    assert_eq!(
        role("agent", Some("m-1"), true),
        (IntentRole::Follower, id("m-1"))
    );
    assert_eq!(role("agent", None, true), (IntentRole::None, None));
    // The bootstrap member leads during bootstrap.
    assert_eq!(role("agent", None, false), (IntentRole::Leader, id("m-0")));
    assert_eq!(
        role("engine", Some("m-0"), true),
        (IntentRole::None, id("m-0"))
    );
}

#[test]
fn plain_files_have_one_entry_per_line() {
    let request = request(
        &view(None, true),
        &manifest("engine"),
        &Call::own(Verb::Role, "poll", 1, CallReason::Poll),
    )
    .unwrap();
    let text = environment::members(&request);
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(
        lines[0],
        "m-0\t1\tm-0.m.ns.svc\t10.9.9.9\tdata\t0\t0\tjoined\ttrue\t-"
    );
    assert_eq!(
        lines[1],
        "m-1\t2\tm-1.m.ns.svc\t-\tdata\t0\t1\tjoined\tfalse\te1"
    );
    assert_eq!(environment::config(&request), "greeting=x=y\nworkers=\n");
}

#[test]
fn the_bootstrap_flag_is_set_only_before_bootstrap_completes() {
    let mut call = Call::own(Verb::Render, "x", 1, CallReason::Create);
    call.bootstrapping = true;
    let manifest = manifest("engine");
    assert!(
        request(&view(None, false), &manifest, &call)
            .unwrap()
            .cluster
            .founding
    );
    assert!(
        !request(&view(None, true), &manifest, &call)
            .unwrap()
            .cluster
            .founding
    );
    call.bootstrapping = false;
    assert!(
        !request(&view(None, false), &manifest, &call)
            .unwrap()
            .cluster
            .founding
    );
}

#[test]
fn a_member_missing_from_the_view_gets_no_request() {
    let (view, manifest) = (view(None, true), manifest("engine"));
    let context = RequestContext {
        started: None,
        view: &view,
        manifest: &manifest,
        election: None,
        last_good: &LastGood::default(),
        member: "m-9",
        address: "",
        volume: &Volume::None,
        history: VolumeHistory::default(),
        memory_limit: 0,
        applied: None,
    };
    assert!(
        build(
            &Call::own(Verb::Role, "x", 1, CallReason::Poll),
            5,
            &context
        )
        .is_none()
    );
}

#[test]
fn memory_is_the_container_limit_if_that_is_known() {
    let (view, manifest) = (view(None, true), manifest("engine"));
    let last_good = LastGood::default();
    // The view specifies 5 bytes.
    for (memory_limit, expected) in [(0, 5), (3, 3), (8, 8)] {
        let context = RequestContext {
            started: None,
            view: &view,
            manifest: &manifest,
            election: None,
            last_good: &last_good,
            member: "m-0",
            address: "",
            volume: &Volume::None,
            history: VolumeHistory::default(),
            memory_limit,
            applied: None,
        };
        let call = Call::own(Verb::Render, "x", 1, CallReason::Restart);
        let request = build(&call, 5, &context).unwrap();
        assert_eq!(request.resources.memory_bytes, expected);
    }
}
