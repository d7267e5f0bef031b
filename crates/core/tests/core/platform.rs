//! Pod defaults, CPU requests and the administrator's exceptions.

use backlot_api::job::Task;
use backlot_core::backup::mover::{Mover, Work};
use backlot_core::backup::{listing_pod, mover_pod};
use backlot_core::planning::build;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::fixture::read;
use crate::world::{Shape, World};

fn company() -> Value {
    json!({
        "imagePullSecrets": ["regcred"],
        "inheritedMetadata": {"labels": {"cost-center": "it"}},
        "podDefaults": {
            "labels": {"istio.io/dataplane-mode": "none"},
            "annotations": {"linkerd.io/inject": "enabled"},
            "nodeSelector": {"pool": "data"},
            "tolerations": [{"key": "pool", "operator": "Exists"}],
            "priorityClassName": "high",
            "serviceAccountName": "databases",
            "resources": {"requests": {"cpu": "20m"}, "limits": {"cpu": 1}},
            "omitUserIds": true,
        },
    })
}

fn installed(platform: Value, spec: Value) -> World {
    let mut world = World::new(Shape::Quorum, spec);
    world.platform = read(platform);
    world.settle();
    world
}

fn pod(world: &World, name: &str) -> Value {
    json!(world.objects.pod(name).unwrap())
}

fn pod_uids(world: &World) -> [Value; 3] {
    ["orders-0", "orders-1", "orders-2"].map(|name| pod(world, name)["metadata"]["uid"].take())
}

fn auxiliary_pods(world: &World) -> Vec<Value> {
    let snapshot = world.snapshot();
    let store = json!({"metadata": {"name": "s", "uid": "1"}, "spec": {"claimName": "c", "secretRef": {"name": "s"}, "namespaceSelector": {}}});
    let mover = |work| {
        let mover = Mover {
            name: "m".into(),
            job: "j".into(),
            namespace: "n".into(),
            store: read(store.clone()),
            work,
        };
        mover_pod(&mover, 1, &snapshot.operator)
    };
    let manifest = &snapshot.images.values().next().unwrap().manifest;
    let image = read(json!({"image": "acme:1", "manifest": manifest, "verbs": []}));
    let class = read(json!({"metadata": {"name": "acme", "uid": "1"}, "spec": {"versions": []}}));
    vec![
        mover(Work::Task(Task::Probe)),
        mover(Work::Task(Task::Archive(vec![]))),
        mover(Work::Mask(
            read(json!({"image": "mask", "command": ["mask"]})),
            [].into(),
        )),
        listing_pod(&read(store.clone()), None, "agent:1", &world.platform),
        build::inspection_pod(
            &class,
            "a",
            "b",
            "acme:1",
            "keys",
            "agent:1",
            &world.platform,
        )
        .body,
        build::shell_pod(&world.database, &image, &world.platform),
    ]
}

#[test]
fn every_kind_of_pod_has_a_controller_so_that_its_node_can_be_drained() {
    let world = installed(company(), json!({}));
    for pod in [auxiliary_pods(&world), vec![pod(&world, "orders-0")]].concat() {
        let owner = &pod["metadata"]["ownerReferences"][0];
        assert_eq!(owner["controller"], true, "{pod}");
        assert_ne!(owner["blockOwnerDeletion"], true, "{pod}");
    }
}

#[test]
fn every_kind_of_pod_receives_the_defaults() {
    let world = installed(company(), json!({}));
    let auxiliary = auxiliary_pods(&world)
        .into_iter()
        .map(|pod| (pod, json!("1")));
    for (pod, cpu_limit) in auxiliary.chain([(pod(&world, "orders-0"), Value::Null)]) {
        // An inspection pod has no egress, so it stays outside the mesh.
        let is_inspection =
            pod["metadata"]["labels"]["app.kubernetes.io/name"] == "backlot-inspection";
        let injection = if is_inspection { "disabled" } else { "enabled" };
        let expected = json!({
            "metadata": {
                "labels": {"cost-center": "it", "istio.io/dataplane-mode": "none"},
                "annotations": {"linkerd.io/inject": injection, "sidecar.istio.io/inject": "false"},
            },
            "spec": {
                "imagePullSecrets": [{"name": "regcred"}],
                "nodeSelector": {"pool": "data"},
                "tolerations": [{"key": "pool"}],
                "priorityClassName": "high",
                "serviceAccountName": "databases",
                "securityContext": {"runAsNonRoot": true, "runAsUser": null, "runAsGroup": null, "fsGroup": null},
                "containers": [{"resources": {"requests": {"cpu": "20m"}, "limits": {"cpu": cpu_limit}}}],
            },
        });
        assert!(build::covers(&pod, &expected), "{pod}");
    }
}

#[test]
fn pods_stay_out_of_an_ambient_mesh_unless_the_administrator_opts_in() {
    let key = "istio.io/dataplane-mode";
    let opt_in = json!({"podDefaults": {"labels": {key: "ambient"}}});
    for (platform, mode) in [(json!({}), "none"), (opt_in, "ambient")] {
        let mut world = installed(platform, json!({}));
        assert_eq!(pod(&world, "orders-0")["metadata"]["labels"][key], mode);
        world.platform = read(json!({}));
        world.settle();
        assert_eq!(pod(&world, "orders-0")["metadata"]["labels"][key], "none");
    }
}

#[test]
fn a_default_request_removes_only_the_built_in_limit_of_that_resource() {
    let world = installed(
        json!({"podDefaults": {"resources": {"requests": {"cpu": 3}}}}),
        json!({}),
    );
    for pod in auxiliary_pods(&world) {
        let limits = &pod["spec"]["containers"][0]["resources"]["limits"];
        assert!(
            limits.get("cpu").is_none() && limits["memory"].is_string(),
            "{limits}"
        );
    }
}

#[test]
fn a_database_overrides_the_defaults() {
    let placement = json!({"nodeSelector": {"disk": "ssd"}, "priorityClassName": "low"});
    let metadata = json!({"labels": {"cost-center": "shop"}});
    let world = installed(
        company(),
        json!({"placement": placement, "podMetadata": metadata, "resources": {"limits": {"cpu": "250m"}}}),
    );
    let pod = pod(&world, "orders-0");
    assert_eq!(pod["metadata"]["labels"]["cost-center"], "shop");
    assert_eq!(pod["spec"]["nodeSelector"], json!({"disk": "ssd"}));
    assert_eq!(pod["spec"]["priorityClassName"], "low");
    assert_eq!(
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"],
        "250m"
    );
}

#[test]
fn changed_defaults_replace_only_pods_that_never_started() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    let before = pod_uids(&world);
    world.platform = read(company());
    assert_eq!(world.settle().activities, []);
    assert_eq!(pod_uids(&world), before);
    assert_eq!(
        pod(&world, "orders-0")["metadata"]["labels"]["cost-center"],
        "it"
    );

    only_a_pending_pod_is_replaced(world.snapshot());
}

#[test]
fn another_operator_image_replaces_only_pods_that_never_started() {
    let mut snapshot = World::ready(Shape::Quorum, json!({"members": 3})).snapshot();
    snapshot.operator.agent_image = "registry.example/agent:2".into();
    only_a_pending_pod_is_replaced(snapshot);
}

#[test]
fn an_outdated_pod_is_kept_until_velero_has_restored_its_files() {
    let finished = json!({"terminated": {"exitCode": 0}});
    let killed = json!({"terminated": {"exitCode": 137}});
    for (phase, state, is_replaced) in [
        ("Pending", None, false),
        ("Pending", Some(json!({"running": {}})), false),
        ("Failed", Some(killed), false),
        ("Pending", Some(finished), true),
    ] {
        let mut snapshot = World::ready(Shape::Quorum, json!({"members": 3})).snapshot();
        snapshot.operator.agent_image = "registry.example/agent:2".into();
        let restored = &mut snapshot.objects.pods[1];
        let containers = &mut restored.spec.as_mut().unwrap().init_containers;
        let velero = read(json!({"name": "restore-wait"}));
        containers.get_or_insert_default().insert(0, velero);
        let statuses = state.map(|it| json!([{"name": "restore-wait", "state": it}]));
        restored.status = read(json!({"phase": phase, "initContainerStatuses": statuses}));
        backlot_core::model::cached_pod::strip(restored);
        let name = restored.name_any();
        snapshot.agents.remove(&name);
        let validation = backlot_core::lifecycle::validate::validate(&snapshot);
        let plan = backlot_core::database::reconcile::plan(&snapshot, &validation);
        assert_eq!(!plan.writes.is_empty(), is_replaced, "{:?}", plan.writes);
        let names_velero = plan
            .activities
            .iter()
            .any(|it| it.message.contains("Velero"));
        assert_eq!(names_velero, !is_replaced, "{:?}", plan.activities);
    }
}

#[test]
fn a_restored_pod_that_has_run_is_replaced_after_an_eviction() {
    let mut snapshot = World::ready(Shape::Quorum, json!({"members": 3})).snapshot();
    let evicted = &mut snapshot.objects.pods[1];
    evicted.spec.as_mut().unwrap().init_containers = read(json!([{"name": "restore-wait"}]));
    // The kubelet no longer knows that the init container succeeded.
    let killed = |name| json!([{"name": name, "state": {"terminated": {"exitCode": 137}}}]);
    evicted.status = read(json!({
        "phase": "Failed",
        "initContainerStatuses": killed("restore-wait"),
        "containerStatuses": killed("engine"),
    }));
    let name = evicted.name_any();
    snapshot.agents.remove(&name);
    let validation = backlot_core::lifecycle::validate::validate(&snapshot);
    let writes = backlot_core::database::reconcile::plan(&snapshot, &validation).writes;
    assert!(
        matches!(&writes[..], [backlot_core::planning::plan::Write::Delete { target, .. }] if target.name == name),
        "{writes:?}"
    );
}

fn only_a_pending_pod_is_replaced(mut snapshot: backlot_core::model::snapshot::Snapshot) {
    let pending = &mut snapshot.objects.pods[1];
    pending.status = read(json!({"phase": "Pending"}));
    let name = pending.name_any();
    snapshot.agents.remove(&name);
    let validation = backlot_core::lifecycle::validate::validate(&snapshot);
    let writes = backlot_core::database::reconcile::plan(&snapshot, &validation).writes;
    assert!(
        matches!(&writes[..], [backlot_core::planning::plan::Write::Delete { target, .. }] if target.name == name),
        "{writes:?}"
    );
}

#[test]
fn a_new_default_node_selector_does_not_separate_a_member_from_its_volume() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    world.unreachable.extend(world.volume_name("orders-1"));
    world.platform = read(company());
    world.edit(json!({"podMetadata": {"labels": {"restart": "1"}}}));
    assert_eq!(world.settle().activities, []);
    assert_eq!(
        pod(&world, "orders-0")["spec"]["nodeSelector"]["pool"],
        "data"
    );
    assert_eq!(
        pod(&world, "orders-1")["spec"]["nodeSelector"]["pool"],
        Value::Null
    );
}

#[test]
fn a_pull_error_names_the_secrets_and_their_namespace() {
    let pod = read(json!({
        "metadata": {"namespace": "shop"},
        "spec": {"imagePullSecrets": [{"name": "regcred"}]},
        "status": {"initContainerStatuses": [{"state": {"waiting": {"reason": "ErrImagePull", "message": "401"}}}]},
    }));
    assert_eq!(
        backlot_core::model::pods::startup_problem(&pod).unwrap(),
        "ErrImagePull: 401. Check that each pull Secret (regcred) exists in namespace shop and is valid"
    );
}

#[test]
fn a_cpu_request_needs_no_limit_and_cannot_exceed_one() {
    let mut world = World::ready(Shape::Quorum, json!({"members": 3}));
    let container = &pod(&world, "orders-0")["spec"]["containers"][0];
    assert_eq!(container["resources"]["requests"]["cpu"], "50m");
    world.edit(json!({"resources": {"requests": {"cpu": "250m"}}}));
    world.settle();
    let resources = &pod(&world, "orders-0")["spec"]["containers"][0]["resources"];
    assert_eq!(resources["requests"]["cpu"], "250m");
    assert_eq!(resources["limits"]["cpu"], Value::Null);
    world.edit(json!({"resources": {"limits": {"cpu": "100m"}}}));
    assert!(world.refusals()[0].contains("requests.cpu: `250m` exceeds the limit"));
}

#[test]
fn each_restriction_names_the_value_that_lifts_it() {
    for (spec, value, pattern) in [
        (
            json!({"podMetadata": {"labels": {"istio.io/dataplane-mode": "none"}}}),
            "metadataKeys",
            "istio.io/*",
        ),
        (
            json!({"podMetadata": {"annotations": {"k8s.v1.cni.cncf.io/networks": "a"}}}),
            "metadataKeys",
            "k8s.v1.cni.cncf.io/networks",
        ),
        (
            json!({"podMetadata": {"annotations": {"io.runtime": "a"}}}),
            "metadataKeys",
            "io.runtime",
        ),
        (
            json!({"inheritedMetadata": {"serviceAnnotations": {"lb.example/public": "a"}}}),
            "metadataKeys",
            "lb.example/*",
        ),
        (
            json!({"placement": {"priorityClassName": "system-node-critical"}}),
            "priorityClasses",
            "system-*",
        ),
    ] {
        let mut world = World::new(Shape::Quorum, spec);
        assert!(
            world.refusals()[0].ends_with(&format!("allow.{value}")),
            "{pattern}"
        );
        world.platform = read(json!({"allow": {value: [pattern]}}));
        assert!(world.refusals().is_empty(), "{pattern}");
    }
}

#[test]
fn no_exception_opens_the_keys_that_backlot_manages() {
    for key in ["backlot.dev/cluster-uid", "kubernetes.io/service-name"] {
        let mut world = World::new(
            Shape::Quorum,
            json!({"inheritedMetadata": {"labels": {key: "other"}}}),
        );
        world.platform = read(json!({"allow": {"metadataKeys": ["*"]}}));
        assert!(world.refusals()[0].contains("Backlot manages this key"));
    }
}

#[test]
fn either_memory_field_sets_both_request_and_limit() {
    for resources in [
        json!({"requests": {"memory": "1Gi"}}),
        json!({"limits": {"memory": "1Gi"}}),
        json!({"requests": {"memory": "1024Mi"}, "limits": {"memory": "1Gi"}}),
    ] {
        let world = World::ready(Shape::Quorum, json!({"members": 3, "resources": resources}));
        let actual = &pod(&world, "orders-0")["spec"]["containers"][0]["resources"];
        assert_eq!(actual["requests"]["memory"], "1073741824");
        assert_eq!(actual["limits"]["memory"], "1073741824");
    }
}
