//! The Services of a Database, exposed or not.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::{ExposureType, GroupStatus};
use backlot_api::labels::{
    EXPOSED, GATEWAY, KUBERNETES_SLICE_CONTROLLER, ORDINAL, SERVICE_NAME, SLICE_MANAGED_BY,
};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Member, active_exposure, client_members, external_port, gateway, kind_of};
use crate::model::snapshot::{Snapshot, annotation, label, named};
use crate::model::{names, pods};
use crate::network::link_endpoint;
use crate::network::proxies;
use crate::planning::build::{self, Kind, Object};
use crate::planning::desired::{Desired, DesiredExposure};
use crate::planning::plan::{Plan, Target, Write};
use crate::records::link_record::LinkRecord;
use crate::records::{origin, staging};

/// DNS TTL in seconds for records that point to pod addresses.
const POD_TTL: &str = "5";

/// Plans all Services and `TLSRoute`s. During a restore, client Services have no endpoints but keep
/// their load balancers and ports.
pub(crate) fn services(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
    plan: &mut Plan,
) {
    let admits_clients = !origin::is_closed(snapshot, &desired.manifest);
    let has_staging = staging::is_announced(&snapshot.database);
    let (mut all, mut routes) = (
        build::services(desired, admits_clients, has_staging),
        vec![],
    );
    if let Some(exposure) = active_exposure(snapshot, desired) {
        let port = external_port(desired).filter(|_| exposure.kind == ExposureType::TLSRoute);
        let mut route = |service: &str, member| {
            let (gateway, host) = (
                &snapshot.operator.exposure.gateway,
                exposure.host_of(member),
            );
            routes.extend(
                port.map(|it| build::tls_route(desired, gateway, (service, it.port), &host)),
            );
        };
        let members = client_members(desired, groups);
        let mut serving = serving(snapshot, desired, &members);
        serving.retain(|_| admits_clients);
        for service in all
            .iter_mut()
            .filter(|it| it.name == names::service(&desired.name))
        {
            expose(snapshot, service, (exposure, None), &serving);
            route(&service.name, None);
        }
        for (group, member) in members.into_iter().filter(|_| exposure.per_member) {
            // Before bootstrap, an engine may not require passwords yet.
            let pod = Some(&*member.name).filter(|_| admits_clients && group.bootstrapped);
            let mut service = build::member_service(desired, group, member, pod.is_some());
            expose(
                snapshot,
                &mut service,
                (exposure, Some(&member.name)),
                pod.as_slice(),
            );
            route(&service.name, Some(&member.name));
            all.push(service);
        }
    }
    all.extend(link_service(snapshot, desired));
    all.extend(proxies::services(snapshot, desired, admits_clients));
    plan.writes
        .extend(proxies::obsolete_services(snapshot, desired));
    plan.writes.extend(gateway::orphans(snapshot));
    let obsolete = snapshot
        .objects
        .services
        .iter()
        .filter(|live| all.iter().all(|it| it.name != live.name_any()));
    plan.writes
        .extend(obsolete.filter_map(|it| close(snapshot, it)));
    all.retain(|service| {
        let conflict = foreign_endpoints(snapshot, &service.name);
        let exists = named(&snapshot.objects.services, &service.name).is_some();
        let may_write = exists || conflict.is_none();
        plan.foreign_endpoints = plan.foreign_endpoints.take().or(conflict);
        may_write
    });
    plan.writes.extend(all.into_iter().filter_map(|service| {
        let live = named(&snapshot.objects.services, &service.name);
        match live.filter(|_| routes.iter().all(|it| it.name != service.name)) {
            Some(live) => gateway::after_removal(snapshot, live, reconcile(Some(live), service)),
            None => reconcile(live, service),
        }
    }));
    plan.writes.extend(
        routes
            .into_iter()
            // Another owner's Service of the same name must not be published.
            .filter(|it| named(&snapshot.objects.services, &it.name).is_some())
            .filter_map(|it| gateway::reconcile(snapshot, it)),
    );
}

/// Describes an EndpointSlice of another owner that takes a share of a Service's traffic. Kubernetes
/// merges slices by Service name, and a hand-written one outlives the Service that it was made for.
fn foreign_endpoints(snapshot: &Snapshot, service: &str) -> Option<String> {
    let objects = &snapshot.objects;
    let unlabelled = objects.foreign_slices.iter();
    let unlabelled = unlabelled.filter(|it| !it.endpoints.is_empty());
    // A copy of the operator's slice, or of the Service's metadata, has the operator's labels.
    let labelled = objects.slices.iter().filter(|it| {
        it.name_any() != service
            && label(*it, SLICE_MANAGED_BY) != Some(KUBERNETES_SLICE_CONTROLLER)
    });
    let mut slices = unlabelled.chain(labelled);
    let slice = slices.find(|it| label(*it, SERVICE_NAME) == Some(service))?;
    let message = format!(
        "EndpointSlice {} does not belong to this Database, but sends traffic for Service {service} \
         to its own addresses. Delete it, and any Endpoints object named {service}, or create the \
         Database under another name",
        slice.name_any()
    );
    Some(message)
}

/// Builds the Service that a linked Database connects to, while a LinkGrant allows the link.
fn link_service(snapshot: &Snapshot, desired: &Desired) -> Option<Object> {
    let (endpoint, mut service) = (
        LinkRecord::from_snapshot(snapshot)?.endpoint?,
        build::link_service(desired),
    );
    if let Some(exposure) = link_endpoint::exposure(&endpoint, desired, &snapshot.operator.exposure)
    {
        expose(snapshot, &mut service, (&exposure, None), &[]);
    }
    Some(service)
}

/// Removes external access that the installation no longer allows, for a Database that is otherwise
/// not reconciled. This prevents a tenant from keeping a forbidden endpoint open.
pub(crate) fn withdraw_forbidden(snapshot: &Snapshot) -> Vec<Write> {
    let (services, policy) = (
        snapshot.objects.services.iter(),
        &snapshot.operator.exposure,
    );
    let has_other_gateway = |it: &Service| {
        annotation(it, GATEWAY).is_some_and(|it| it != gateway::annotation_value(policy))
    };
    services
        .filter(|it| {
            !policy.allows(kind_of(it))
                || has_other_gateway(it)
                || is_ungranted_link_service(snapshot, it)
        })
        .filter_map(|it| close(snapshot, it))
        .chain(gateway::orphans(snapshot))
        .collect()
}

/// Returns the write that removes external access from a Service. Per-member and link Services have
/// no other purpose and are deleted.
fn close(snapshot: &Snapshot, live: &Service) -> Option<Write> {
    if is_ungranted_link_service(snapshot, live) {
        let target = Target::of(Kind::Service, live);
        return Some(Write::Delete {
            target,
            why: "no LinkGrant allows a replication link to this Database",
        });
    }
    gateway::after_removal(snapshot, live, withdraw(live))
}

fn is_ungranted_link_service(snapshot: &Snapshot, live: &Service) -> bool {
    live.name_any() == names::link_service(&snapshot.database.name_any())
        && live.metadata.deletion_timestamp.is_none()
        && !LinkRecord::is_unreadable(snapshot)
        && LinkRecord::from_snapshot(snapshot).is_none_or(|it| it.endpoint.is_none())
}

fn withdraw(live: &Service) -> Option<Write> {
    annotation(live, EXPOSED).filter(|_| live.metadata.deletion_timestamp.is_none())?;
    if label(live, ORDINAL).is_some() {
        let target = Target::of(Kind::Service, live);
        return Some(Write::Delete {
            target,
            why: "the member is no longer exposed outside Kubernetes",
        });
    }
    let body = json!({"spec": {"type": "ClusterIP"}});
    reconcile(
        Some(live),
        Object {
            kind: Kind::Service,
            name: live.name_any(),
            body,
        },
    )
}

/// The members that the Database's main Service routes to.
fn serving<'a>(snapshot: &'a Snapshot, desired: &Desired, members: &[Member<'a>]) -> Vec<&'a str> {
    if build::has_leader(desired) {
        let slice = named(&snapshot.objects.slices, &names::service(&desired.name));
        let endpoints = slice.into_iter().flat_map(|it| &it.endpoints);
        return endpoints
            .filter_map(|it| it.target_ref.as_ref()?.name.as_deref())
            .collect();
    }
    let names = members.iter().map(|(_, it)| &*it.name);
    names
        .filter(|it| snapshot.objects.pod(it).is_some_and(pods::is_ready))
        .collect()
}

/// Sets the type and DNS annotations of a Service. `pods` names the Service's backends.
fn expose(
    snapshot: &Snapshot,
    service: &mut Object,
    (exposure, member): (&DesiredExposure, Option<&str>),
    pods: &[&str],
) {
    let (policy, spec) = (&snapshot.operator.exposure, &mut service.body["spec"]);
    let (mut annotations, mut dns) = (
        BTreeMap::new(),
        vec![("hostname", exposure.host_of(member))],
    );
    match exposure.kind {
        ExposureType::LoadBalancer => {
            (spec["type"], spec["loadBalancerSourceRanges"]) =
                (json!(exposure.kind), json!(exposure.source_ranges));
            annotations.clone_from(&policy.annotations);
        }
        ExposureType::NodePort => spec["type"] = json!(exposure.kind),
        ExposureType::TLSRoute => {
            // external-dns takes the name from the route.
            dns.clear();
            annotations.insert(GATEWAY.to_owned(), gateway::annotation_value(policy));
        }
        ExposureType::PodAddress => {
            let pods = pods.iter().filter_map(|it| snapshot.objects.pod(it));
            let addresses: BTreeSet<_> = pods.filter_map(pods::address).collect();
            dns.extend([
                ("target", Vec::from_iter(addresses.clone()).join(",")),
                ("ttl", POD_TTL.to_owned()),
            ]);
            // Remove the DNS record, because the former address may be reassigned to an unrelated
            // pod.
            dns.retain(|_| !addresses.is_empty());
        }
    }
    annotations.extend(
        dns.into_iter()
            .map(|(key, value)| (format!("{}{key}", policy.annotation_prefix), value)),
    );
    let keys: Vec<_> = annotations.keys().cloned().collect();
    annotations.insert(EXPOSED.to_owned(), keys.join(","));
    service.body["metadata"]["annotations"] = json!(annotations);
}

/// Returns the write that creates or updates a Service, if one is required. The write also removes
/// fields that an earlier exposure set.
fn reconcile(live: Option<&Service>, mut service: Object) -> Option<Write> {
    let Some(live) = live else {
        return Some(Write::Create(service));
    };
    let (earlier, live) = (annotation(live, EXPOSED), serde_json::to_value(live).ok()?);
    let keys = earlier
        .into_iter()
        .flat_map(|keys| keys.split(',').chain([EXPOSED]));
    // Mutable indexing inserts null for a missing key, and null deletes the key in a merge patch.
    let remove = |place: &mut Value| *place = place.take();
    for key in keys.filter(|key| !key.is_empty()) {
        remove(&mut service.body["metadata"]["annotations"][key]);
    }
    if !live["spec"]["loadBalancerSourceRanges"].is_null() {
        remove(&mut service.body["spec"]["loadBalancerSourceRanges"]);
    }
    (!build::covers(&live, &service.body)).then(|| Write::Apply(service.into_patch(&live)))
}
