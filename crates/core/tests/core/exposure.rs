//! Clients outside are let in as far as it was asked for and allowed, and nothing of it stays afterwards.

use backlot_core::database::{reconcile, status};
use backlot_core::lifecycle::validate;
use backlot_core::records::keyring::Keyring;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::world::{Shape, World, from};

fn balancer() -> Value {
    json!({"exposure": {"type": "LoadBalancer", "perMember": true, "sourceRanges": ["10.0.0.0/8"]}})
}

fn ready(spec: Value) -> World {
    let mut world = World::of(Shape::Quorum.with_doors(), json!({"members": 3}));
    world.edit(spec);
    world.settle();
    world
}

fn service(world: &World, name: &str) -> Value {
    json!(
        world
            .objects
            .services
            .iter()
            .find(|it| it.name_any() == name)
    )
}

fn give_balancers(world: &mut World) {
    for service in &mut world.objects.services {
        service.status = from(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}));
    }
    world.settle();
}

fn host(world: &World) -> String {
    format!("orders.{}.db.example", world.database.namespace().unwrap())
}

#[test]
fn it_is_ready_when_every_load_balancer_is_there_and_the_certificate_has_the_names() {
    let mut world = ready(json!({}));
    world.edit(balancer());
    world.settle_with_crashes(1);
    assert!(
        world
            .condition("Ready")
            .starts_with("False ExposurePending"),
        "{}",
        world.condition("Ready")
    );
    assert!(world.condition("Available").starts_with("True"));
    give_balancers(&mut world);
    assert!(world.condition("Ready").starts_with("True"));
    let host = host(&world);
    let names = Keyring::of(world.objects.secret.as_deref())
        .unwrap()
        .issued
        .names;
    assert!(names.contains(&host) && names.contains(&format!("*.{host}")));
    let annotations = &service(&world, "orders-1-external")["metadata"]["annotations"];
    assert_eq!(annotations["dns/hostname"], format!("orders-1.{host}"));
    assert_eq!(annotations["cloud/internal"], "true");
    assert_eq!(
        world.bound("external-uri"),
        world
            .bound("uri")
            .map(|uri| uri.replace(&world.bound("host").unwrap(), &host))
    );
    assert_eq!(world.bound("external-password"), None);
    assert!(world.plan().writes.is_empty());
}

#[test]
fn nothing_stays_of_a_member_that_left_or_a_way_that_was_closed() {
    let mut world = ready(json!({"members": 5}));
    let (services, binding) = (
        world.objects.services.len(),
        world.objects.binding.clone().unwrap().data.clone(),
    );
    world.edit(balancer());
    world.settle();
    let mut smaller = world.clone();
    smaller.edit(json!({"members": 3}));
    smaller.settle();
    assert_eq!(smaller.objects.services.len(), services + 3);
    for stopped in [false, true] {
        let mut world = world.clone();
        world.edit(json!({"stopped": stopped, "exposure": null}));
        world.settle_with_crashes(1);
        assert_eq!(world.objects.services.len(), services);
        let own = service(&world, "orders");
        assert!(
            own["spec"]["type"] == "ClusterIP" && own["spec"]["loadBalancerSourceRanges"].is_null()
        );
        assert!(
            own["metadata"]["annotations"]
                .as_object()
                .is_none_or(serde_json::Map::is_empty)
        );
        assert!(stopped || world.objects.binding.unwrap().data == binding);
    }
}

#[test]
fn an_installation_that_allows_it_no_longer_closes_it_also_for_who_pauses() {
    for paused in [false, true] {
        let mut world = ready(balancer());
        world.edit(json!({"paused": paused}));
        let mut snapshot = world.snapshot();
        snapshot.operator.exposure.types.clear();
        let validation = validate::validate(&snapshot);
        assert!(
            validation.refusals[0]
                .message
                .contains("this installation allows []")
        );
        for write in reconcile::plan(&snapshot, &validation).writes {
            world.write(&snapshot.database, &write);
        }
        assert_eq!(service(&world, "orders")["spec"]["type"], "ClusterIP");
        assert!(service(&world, "orders-0-external").is_null());
    }
}

#[test]
fn a_mistake_elsewhere_keeps_no_door_open() {
    let mut world = ready(balancer());
    world.edit(json!({"exposure": null, "config": {"no-such": "1"}}));
    for edit in [
        json!({}),
        json!({"exposure": {"type": "LoadBalancer", "sourceRanges": ["10.1.0.0/16"]}}),
        json!({"exposure": null, "config": null, "changes": {"approval": "Manual"}}),
    ] {
        world.edit(edit);
        world.settle();
        assert_eq!(service(&world, "orders")["spec"]["type"], "ClusterIP");
    }
}

#[test]
fn it_gets_no_wider_while_members_still_take_clear_text() {
    let mut world = ready(json!({"tls": {"mode": "Disabled"}, "exposure": {"type": "PodAddress"}}));
    world.edit(json!({"tls": {"mode": "Required"}}));
    world.step();
    world.edit(balancer());
    assert!(world.refusals()[0].contains("members still take clear text"));
    world.until("it is wider", |it| {
        service(it, "orders")["spec"]["type"] == "LoadBalancer"
    });
    assert!(world.condition("Encrypted").starts_with("True"));
}

#[test]
fn no_address_is_told_that_no_member_has_served() {
    let mut world = ready(json!({}));
    world.edit(json!({"stopped": true, "exposure": {"type": "PodAddress"}}));
    world.settle();
    let told = |world: &World| world.database.status.clone().unwrap().external_address;
    assert_eq!(told(&world), None);
    world.edit(json!({"stopped": false}));
    world.settle();
    assert!(told(&world).unwrap().starts_with(&host(&world)));
}

#[test]
fn it_opens_only_when_clear_text_is_refused() {
    let mut world = ready(json!({"tls": {"mode": "Disabled"}}));
    world.edit(json!({"tls": null}));
    world.edit(balancer());
    assert!(world.refusals()[0].contains("would leave Kubernetes in clear text"));
    world.edit(json!({"tls": {"mode": "Required"}}));
    world.until("it is open", |it| {
        service(it, "orders")["spec"]["type"] == "LoadBalancer"
    });
    assert!(world.condition("Encrypted").starts_with("True"));
}

#[test]
fn names_of_pods_lead_to_no_address_that_is_given_up() {
    let mut world = ready(json!({"exposure": {"type": "PodAddress", "perMember": true}}));
    let target = |world: &World| {
        service(world, "orders-1-external")["metadata"]["annotations"]["dns/target"].clone()
    };
    assert_eq!(target(&world), world.report("orders-1").address);
    world.edit(json!({"stopped": true}));
    world.settle();
    assert_eq!(target(&world), Value::Null);
}

#[test]
fn an_engine_that_tells_clients_of_members_is_told_their_names_and_must_confirm_them() {
    let mut image = Shape::Quorum.with_doors();
    image.manifest.discovery =
        from(json!({"by": "advertised", "port": image.manifest.binding.port}));
    let port = image.manifest.client_port().unwrap().port;
    let mut world = World::of(image, json!({"members": 3}));
    world.settle();
    world.edit(json!({"exposure": {"type": "PodAddress"}}));
    assert_eq!(
        world
            .preview()
            .steps
            .iter()
            .filter(|it| it.why == ["exposure"])
            .count(),
        3
    );
    let view = world.settle().view.unwrap();
    assert_eq!(
        view.members[2].advertised,
        Some(format!("orders-2.{}:{port}", host(&world)))
    );
    assert!(world.condition("Ready").contains("from its next start on"));
}

#[test]
fn what_cannot_work_is_refused_by_name() {
    for (by, exposure, says) in [
        (
            None,
            json!({"type": "LoadBalancer"}),
            "sourceRanges: say who may connect",
        ),
        (
            None,
            json!({"type": "LoadBalancer", "sourceRanges": ["10.1.2.3/8"]}),
            "sourceRanges[0]: `10.1.2.3/8` is no network; use e.g. 10.0.0.0/8",
        ),
        (
            None,
            json!({"type": "NodePort", "sourceRanges": ["10.0.0.0/8"]}),
            "nothing would keep others out",
        ),
        (
            Some("address"),
            json!({"type": "NodePort"}),
            "Use PodAddress",
        ),
        (
            Some("name"),
            json!({"type": "PodAddress"}),
            "names that exist only inside",
        ),
    ] {
        let mut image = Shape::Quorum.with_doors();
        image.manifest.discovery = by.map(|by| from(json!({"by": by})));
        let refusals = World::of(image, json!({"exposure": exposure})).refusals();
        assert!(
            refusals.len() == 1 && refusals[0].contains(says),
            "{refusals:?}"
        );
    }
}

#[test]
fn an_engine_that_tells_names_outside_only_over_tls_is_not_exposed_without() {
    for (mode, refusals) in [("Disabled", 1), ("Optional", 0), ("Required", 0)] {
        let mut image = Shape::Quorum.with_doors();
        let port = &image.manifest.binding.port;
        image.manifest.discovery =
            from(json!({"by": "advertised", "port": port, "needsTls": true}));
        let spec = json!({"tls": {"mode": mode}, "exposure": {"type": "PodAddress"}});
        let said = World::of(image, spec).refusals();
        assert_eq!(said.len(), refusals, "{mode}: {said:?}");
        assert!(said.iter().all(|it| it.contains("without TLS")));
    }
}

#[test]
fn it_may_get_narrower_while_members_still_take_clear_text() {
    let mut world = ready(json!({"tls": {"mode": "Disabled"}, "exposure": balancer()["exposure"]}));
    world.edit(json!({"tls": {"mode": "Required"}, "exposure": {"sourceRanges": ["10.1.0.0/16"]}}));
    assert!(world.refusals().is_empty());
}

#[test]
fn it_is_not_ready_while_a_service_lets_in_others_than_the_spec_says() {
    let mut open = ready(balancer());
    give_balancers(&mut open);
    for edit in [
        json!({"sourceRanges": ["10.1.0.0/16"]}),
        json!({"type": "PodAddress", "sourceRanges": null}),
    ] {
        let mut world = open.clone();
        world.edit(json!({"exposure": edit}));
        // Status is written first, and the writes after it may be refused.
        let snapshot = world.snapshot();
        let validation = validate::validate(&snapshot);
        let told = status::status(
            &snapshot,
            &validation,
            &reconcile::plan(&snapshot, &validation),
        );
        assert!(
            told.conditions
                .iter()
                .any(|it| it.type_ == "Ready" && it.reason == "ExposurePending"),
            "{edit}"
        );
        world.settle();
        assert!(world.condition("Ready").starts_with("True"));
    }
}

#[test]
fn a_gateway_leads_to_each_service_and_no_route_is_left_when_the_installation_forgets_it() {
    let mut world = ready(json!({}));
    world.exposure.types.push(from(json!("TLSRoute")));
    world.edit(json!({"exposure": {"type": "TLSRoute", "perMember": true}}));
    assert!(world.refusals()[0].contains("without a Gateway"));
    world.exposure.gateway = from(json!({"namespace": "edge", "name": "door", "port": 443}));
    world.edit(json!({"tls": {"mode": "Disabled"}}));
    assert!(world.refusals()[0].contains("by their TLS"));
    world.edit(json!({"tls": null}));
    world.settle();
    assert!(
        world
            .condition("Ready")
            .contains("TLSRoute orders is not there yet")
    );
    world.objects.tls_routes = Some(vec![]);
    world.settle_with_crashes(1);
    let answer = |world: &mut World, status: &str| {
        let conditions = ["Accepted", "ResolvedRefs"].map(|kind| {
            json!({"type": kind, "status": status, "reason": "NotAllowedByListeners", "message": "", "lastTransitionTime": world.now})
        });
        for route in world.objects.tls_routes.iter_mut().flatten() {
            route.status = from(json!({"parents": [{"conditions": conditions}]}));
        }
        world.settle();
        world.condition("Ready")
    };
    assert!(answer(&mut world, "False").contains("refuses TLSRoute orders: NotAllowed"));
    assert!(answer(&mut world, "True").starts_with("True"));
    assert_eq!(world.bound("external-port").unwrap(), "443");
    let routes = world.objects.tls_routes.take().unwrap();
    assert_eq!(routes.len(), 4);
    assert_eq!(routes[0].spec.hostnames, [host(&world)]);

    // Another operator, which does not know the routes yet.
    world.exposure.gateway.name = "inner".into();
    world.edit(json!({"paused": true}));
    world.settle();
    // The second time no Service knows of them.
    for _ in 0..2 {
        world.objects.tls_routes = Some(routes.clone());
        world.settle_with_crashes(1);
        assert_eq!(world.objects.tls_routes.as_ref().unwrap().len(), 0);
    }
    assert!(
        !json!(world.objects.services)
            .to_string()
            .contains("gateway")
    );
}

#[test]
fn a_mistake_in_tls_is_no_reason_to_advise_clear_text() {
    let mut world = ready(balancer());
    world.edit(json!({"tls": {"duration": "1s"}}));
    assert_eq!(world.refusals().len(), 1, "{:?}", world.refusals());
}
