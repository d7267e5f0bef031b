//! The effect of a link on a Database's link endpoint, status, routes and backups.

use backlot_api::job::Task;
use backlot_api::link::{LinkGrantSpec, LocalDatabaseLink, LocalDatabaseLinkStatus};
use backlot_core::backup::archiver;
use backlot_core::lifecycle::validate;
use backlot_core::link::site::{self, Facts, LinkedDatabase, Step};
use backlot_core::model::names;
use backlot_core::records::link_record::LinkRecord;
use jiff::SignedDuration;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::fixture::Fixture;
use crate::world::{NAME, Shape, World, from};

/// The writable side and the phase of the replication link for each configuration version (epoch),
/// starting at 1. The Database under test is the link's target.
const EPOCHS: [(&str, &str); 6] = [
    ("Source", "Proposed"),
    ("Source", "Seeding"),
    ("Source", "Mirroring"),
    ("Source", "Switching"),
    ("Target", "Mirroring"),
    ("Target", "Switching"),
];

/// Reconciles the `LocalDatabaseLink` with the configuration version `epoch` (see [`EPOCHS`]) until
/// only a status update remains.
fn follow(world: &mut World, epoch: usize, endpoint: &Value) -> LocalDatabaseLinkStatus {
    let (writer, phase) = EPOCHS[epoch - 1];
    let peer = json!({"site": "west", "namespace": "shop", "name": NAME});
    let grant: LinkGrantSpec = from(
        json!({"databaseName": NAME, "peer": peer, "send": !endpoint.is_null(), "receive": true, "endpoint": endpoint}),
    );
    let spec = json!({"linkName": "it", "linkUid": "1", "topology": "Mirror", "side": "Target", "peer": peer,
        "peerIdentity": {"clusterUid": "west", "publicKey": format!("{:A<43}=", "CQ")},
        "decision": {"epoch": epoch, "writer": writer, "phase": phase, "startTime": "2026-01-01T00:00:00Z"}});
    let local_link = LocalDatabaseLink::new(NAME, from(spec));
    for _ in 0..10 {
        let snapshot = world.snapshot();
        let end = LinkedDatabase {
            links: from(json!({"mirror": {"mechanism": "log", "port": 4000, "lagUnit": "bytes"}})),
            ..LinkedDatabase::of(&snapshot, &validate::routed(&snapshot).unwrap())
        };
        let record = match site::step(&Facts {
            now: world.now,
            local_link: &local_link,
            grant: Some(&grant),
            end: Some(&end),
            random: [7; 32],
        }) {
            Step::StoreRecord(record) => ByteString(serde_json::to_vec(&record).unwrap()),
            Step::UpdateStatus(status) => return *status,
            step @ (Step::Remove | Step::Idle) => panic!("{step:?}"),
        };
        let data = &mut world.objects.secret.as_mut().unwrap().data;
        data.as_mut()
            .unwrap()
            .insert(LinkRecord::ENTRY.to_owned(), record);
        world.settle();
    }
    panic!("did not settle in epoch {epoch}");
}

fn go_through(world: &mut World, epochs: std::ops::RangeInclusive<usize>) {
    for epoch in epochs {
        let status = follow(world, epoch, &json!({"type": "ClusterIP"}));
        assert_eq!(status.conditions[0].reason, "Applied", "{status:?}");
    }
}

fn endpoint_service(world: &mut World) -> Option<&mut Service> {
    let mut services = world.objects.services.iter_mut();
    services
        .find(|it| it.name_any() == names::link_service(NAME))
        .map(|it| &mut **it)
}

#[test]
fn endpoint_gets_a_service_and_is_published_once_it_has_an_address() {
    let ready = World::ready(Shape::Quorum, json!({"members": 3}));
    let host = format!(
        "{}.{}",
        names::link_service(NAME),
        ready.database.namespace().unwrap()
    );
    let pods = ready.objects.pods.iter();
    let pods: Vec<_> = pods
        .map(|it| format!("{}:7445", ready.report(&it.name_any()).address))
        .collect();
    let balancer = json!({"type": "LoadBalancer", "sourceRanges": ["10.0.0.0/8"]});
    let named = json!({"type": "NodePort", "addresses": ["a", "b:1", "[::1]", "[::1]:2"]});
    for (endpoint_spec, kind, addresses) in [
        (
            json!({"type": "ClusterIP"}),
            "ClusterIP",
            format!("{host}.svc.cluster.local:7445"),
        ),
        (json!({"type": "PodAddress"}), "ClusterIP", pods.join(" ")),
        (
            json!({"type": "NodePort"}),
            "NodePort",
            format!("{host}.db.example:30001"),
        ),
        (named, "NodePort", "a:30001 b:1 [::1]:30001 [::1]:2".into()),
        (
            balancer,
            "LoadBalancer",
            "[2001:db8::1]:7445 lb.example:7445".into(),
        ),
    ] {
        let (mut world, is_exposed) = (ready.clone(), kind != "ClusterIP");
        let first = follow(&mut world, 1, &endpoint_spec);
        assert_eq!(
            first.conditions[0].reason == "EndpointPending",
            is_exposed,
            "{first:?}"
        );
        let service = endpoint_service(&mut world).unwrap();
        let spec = json!(service.spec);
        assert_eq!(spec["type"], kind);
        assert_eq!(
            spec["loadBalancerSourceRanges"],
            endpoint_spec["sourceRanges"]
        );
        assert_eq!(
            service.annotations().get("dns/hostname").cloned(),
            is_exposed.then(|| format!("{host}.db.example"))
        );
        let ports = service.spec.as_mut().unwrap().ports.as_mut().unwrap();
        assert_eq!((ports.len(), ports[0].port), (1, 7445));
        ports[0].node_port = is_exposed.then_some(30001);
        service.status = from(
            json!({"loadBalancer": {"ingress": [{"ip": "2001:db8::1"}, {"hostname": "lb.example"}]}}),
        );
        assert_eq!(
            follow(&mut world, 1, &endpoint_spec).addresses.join(" "),
            addresses
        );
        assert!(follow(&mut world, 1, &Value::Null).addresses.is_empty());
        assert_eq!(endpoint_service(&mut world), None, "{endpoint_spec}");
    }
}

#[test]
fn invalid_endpoint_reports_the_reason_and_has_no_service() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    follow(&mut world, 1, &json!({"type": "NodePort"}));
    assert!(endpoint_service(&mut world).is_some());
    world.exposure.types = from(json!(["LoadBalancer"]));
    let from_ranges = |kind: &str, ranges: &[&str]| json!({"type": kind, "sourceRanges": ranges});
    let at = |address: &str| json!({"type": "ClusterIP", "addresses": ["[::1]", address]});
    for (endpoint_spec, words) in [
        (from_ranges("NodePort", &[]), "exposure.types"),
        (
            from_ranges("LoadBalancer", &[]),
            "required for type LoadBalancer",
        ),
        (
            from_ranges("LoadBalancer", &["all"]),
            "`all` is not a CIDR range",
        ),
        (
            from_ranges("ClusterIP", &["10.0.0.0/8"]),
            "not allowed for other types",
        ),
        (at("a:0"), "port of `a:0`"),
        (at("[::1]:99999"), "port of `[::1]:99999`"),
    ] {
        let mut world = world.clone();
        let status = follow(&mut world, 1, &endpoint_spec);
        let reported = &status.conditions[0];
        assert!(
            reported.reason == "InvalidEndpoint" && reported.message.contains(words),
            "{reported:?}"
        );
        assert!(status.addresses.is_empty() && endpoint_service(&mut world).is_none());
    }
}

#[test]
fn status_and_routes_follow_the_role() {
    for shape in [Shape::Quorum, Shape::Elected] {
        let mut world = World::ready(shape, json!({"members": 3}));
        for (epochs, role, available, summary, routes) in [
            (
                1..=3,
                "Mirror",
                "True Mirror",
                "Ready: the Database is a read-only mirror of west/shop/orders",
                [0, 3],
            ),
            (4..=5, "Writer", "True", "Ready", [1, 2]),
            (
                6..=6,
                "Fenced",
                "False Fenced",
                "Fenced: replication link it",
                [0, 3],
            ),
        ] {
            go_through(&mut world, epochs);
            let status = json!(world.database.status);
            assert_eq!(status["link"]["role"], role);
            assert_eq!(status["link"]["copy"], role == "Mirror");
            assert!(
                world.condition("Available").starts_with(available),
                "{status}"
            );
            assert!(
                status["summary"].as_str().unwrap().starts_with(summary),
                "{status}"
            );
            let endpoints = |name: String| {
                let slice = json!(
                    world
                        .objects
                        .slices
                        .iter()
                        .find(|it| it.name_any() == name)
                        .unwrap()
                );
                slice["endpoints"].as_array().map_or(0, Vec::len)
            };
            assert_eq!(
                [names::service(NAME), names::read_only_service(NAME)].map(endpoints),
                routes,
                "{role}"
            );
        }
    }
}

#[test]
fn mirror_archives_no_log_and_is_backed_up_again_after_seeding() {
    let mut fixture =
        Fixture::new(json!({"members": 3, "backup": {"storeName": "vault", "logArchive": true}}));
    let archives = |fixture: &Fixture| {
        let databases = [fixture.world.database.clone().into()];
        let movers = archiver::desired_archivers(
            &databases,
            fixture.offers(),
            &archiver::Shards::default(),
            &fixture.snapshot().operator,
        );
        (
            fixture.world.held_view("orders-0").unwrap().log_archive,
            movers.len(),
        )
    };
    fixture.settle();
    fixture.complete("a", &["a"]);
    assert_eq!(archives(&fixture), (true, 1));
    fixture.world.now = fixture.now + SignedDuration::from_mins(1);
    go_through(&mut fixture.world, 1..=2);
    assert_eq!(archives(&fixture), (false, 0));
    fixture.pass(1);
    assert_eq!(fixture.task(), None);
    go_through(&mut fixture.world, 3..=3);
    fixture.now = fixture.world.now;
    fixture.pass(1);
    fixture.assert("Protected", "False NoBackupYet");
    assert!(matches!(fixture.task(), Some(Task::Backup(..))));
    fixture.complete("b", &["a", "b"]);
    fixture.assert("Protected", "True");
    assert!(
        fixture
            .world
            .condition("Protected")
            .contains("does not archive its log")
    );
    fixture.pass(1);
    assert_eq!(fixture.task(), None);
    go_through(&mut fixture.world, 4..=5);
    assert_eq!(archives(&fixture), (true, 1));
}

#[test]
fn summary_reports_fencing_before_unready_members() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    go_through(&mut world, 1..=6);
    world.engine.members.clear();
    (0..3).for_each(|_| drop(world.step()));
    assert!(world.condition("Degraded").starts_with("True"));
    let summary = json!(world.database.status)["summary"].take();
    assert!(
        summary.as_str().unwrap().starts_with("Fenced: "),
        "{summary}"
    );
}

#[test]
fn a_secret_that_was_copied_from_another_namespace_has_no_link() {
    let mut world = World::ready(Shape::Elected, json!({"members": 3}));
    go_through(&mut world, 1..=1);
    let mut secret = world.objects.secret.as_deref().unwrap().clone();
    let key = backlot_api::labels::LINK_NAMESPACE.to_owned();
    secret.annotations_mut().insert(key, "shop".to_owned());
    for (namespace, is_copy) in [("shop", false), ("staging", true)] {
        secret.metadata.namespace = Some(namespace.to_owned());
        let record = LinkRecord::of(Some(&secret)).unwrap();
        assert_eq!(record.has_ended(), is_copy);
        assert_eq!(json!(record)["keys"].is_null(), is_copy);
    }
}
