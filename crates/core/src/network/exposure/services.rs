//! The Services of a Database, exposed or not.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::{ExposureType, GroupStatus};
use backlot_api::labels::{EXPOSED, GATEWAY, ORDINAL};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{Member, bound, gateway, kind_of, open, outer_port};
use crate::model::snapshot::{Snapshot, annotation, label, named};
use crate::model::{names, pods};
use crate::network::link_endpoint;
use crate::planning::build::{self, Kind, Object};
use crate::planning::desired::{Wanted, WantedExposure};
use crate::planning::plan::{Plan, Target, Write};
use crate::records::link_record::LinkRecord;
use crate::records::{origin, staging};

/// Seconds that a resolver may keep the address of a pod.
const POD_TTL: &str = "5";

/// Plans all of them. Amid a restore they lead nowhere, and keep their load balancers and ports.
pub(crate) fn services(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
    plan: &mut Plan,
) {
    let lets_in = !origin::is_closed(&snapshot.database, &wanted.manifest);
    let has_staging = staging::is_announced(&snapshot.database);
    let (mut all, mut routes) = (build::services(wanted, lets_in, has_staging), vec![]);
    if let Some(exposure) = open(snapshot, wanted) {
        let port = outer_port(wanted).filter(|_| exposure.kind == ExposureType::TLSRoute);
        let mut route = |service: &str, member| {
            let (gateway, host) = (
                &snapshot.operator.exposure.gateway,
                exposure.host_of(member),
            );
            routes.extend(
                port.map(|it| build::tls_route(wanted, gateway, (service, it.port), &host)),
            );
        };
        let members = bound(wanted, groups);
        let mut serving = serving(snapshot, wanted, &members);
        serving.retain(|_| lets_in);
        for service in all
            .iter_mut()
            .filter(|it| it.name == names::service(&wanted.name))
        {
            expose(snapshot, service, (exposure, None), &serving);
            route(&service.name, None);
        }
        for (group, member) in members.into_iter().filter(|_| exposure.per_member) {
            // Before the founding an engine may have no passwords yet.
            let pod = Some(&*member.name).filter(|_| lets_in && group.bootstrapped);
            let mut service = build::member_service(wanted, group, member, pod.is_some());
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
    all.extend(door(snapshot, wanted));
    plan.writes.extend(gateway::strays(snapshot));
    let unwanted = snapshot
        .objects
        .services
        .iter()
        .filter(|live| all.iter().all(|it| it.name != live.name_any()));
    plan.writes
        .extend(unwanted.filter_map(|it| close(snapshot, it)));
    plan.writes.extend(all.into_iter().filter_map(|service| {
        let live = named(&snapshot.objects.services, &service.name);
        match live.filter(|_| routes.iter().all(|it| it.name != service.name)) {
            Some(live) => gateway::after_removal(snapshot, live, keep(Some(live), service)),
            None => keep(live, service),
        }
    }));
    plan.writes.extend(
        routes
            .into_iter()
            .filter_map(|it| gateway::keep(snapshot, it)),
    );
}

/// The Service for the peer of a link, while that is granted.
fn door(snapshot: &Snapshot, wanted: &Wanted) -> Option<Object> {
    let (door, mut service) = (LinkRecord::within(snapshot)?.door?, build::door(wanted));
    if let Some(exposure) = link_endpoint::exposure(&door, wanted, &snapshot.operator.exposure) {
        expose(snapshot, &mut service, (&exposure, None), &[]);
    }
    Some(service)
}

/// For a Database of which nothing else is changed: no tenant keeps open what the installation has taken away.
pub(crate) fn close_what_is_forbidden(snapshot: &Snapshot) -> Vec<Write> {
    let (services, policy) = (
        snapshot.objects.services.iter(),
        &snapshot.operator.exposure,
    );
    let is_elsewhere =
        |it: &Service| annotation(it, GATEWAY).is_some_and(|it| it != gateway::mark(policy));
    services
        .filter(|it| {
            !policy.allows(kind_of(it)) || is_elsewhere(it) || is_ungranted_door(snapshot, it)
        })
        .filter_map(|it| close(snapshot, it))
        .chain(gateway::strays(snapshot))
        .collect()
}

/// The write that closes a Service which Backlot has exposed. That of a member has no other use.
fn close(snapshot: &Snapshot, live: &Service) -> Option<Write> {
    if is_ungranted_door(snapshot, live) {
        let target = Target::of(Kind::Service, live);
        return Some(Write::Delete {
            target,
            why: "no link is granted",
        });
    }
    gateway::after_removal(snapshot, live, withdraw(live))
}

fn is_ungranted_door(snapshot: &Snapshot, live: &Service) -> bool {
    live.name_any() == names::door(&snapshot.database.name_any())
        && live.metadata.deletion_timestamp.is_none()
        && !LinkRecord::is_unreadable(snapshot)
        && LinkRecord::within(snapshot).is_none_or(|it| it.door.is_none())
}

fn withdraw(live: &Service) -> Option<Write> {
    annotation(live, EXPOSED).filter(|_| live.metadata.deletion_timestamp.is_none())?;
    if label(live, ORDINAL).is_some() {
        let target = Target::of(Kind::Service, live);
        return Some(Write::Delete {
            target,
            why: "the member is not exposed any more",
        });
    }
    let body = json!({"spec": {"type": "ClusterIP"}});
    keep(
        Some(live),
        Object {
            kind: Kind::Service,
            name: live.name_any(),
            body,
        },
    )
}

/// The members that the Database's own name leads to.
fn serving<'a>(snapshot: &'a Snapshot, wanted: &Wanted, members: &[Member<'a>]) -> Vec<&'a str> {
    if build::has_leader(wanted) {
        let slice = named(&snapshot.objects.slices, &names::service(&wanted.name));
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

/// Gives a Service its type and its name in DNS; `pods` are whom it leads to.
fn expose(
    snapshot: &Snapshot,
    service: &mut Object,
    (exposure, member): (&WantedExposure, Option<&str>),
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
            annotations.insert(GATEWAY.to_owned(), gateway::mark(policy));
        }
        ExposureType::PodAddress => {
            let pods = pods.iter().filter_map(|it| snapshot.objects.pod(it));
            let addresses: BTreeSet<_> = pods.filter_map(pods::address).collect();
            dns.extend([
                ("target", Vec::from_iter(addresses.clone()).join(",")),
                ("ttl", POD_TTL.to_owned()),
            ]);
            // An address that no pod has any more may be a stranger's.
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

/// The write that a Service needs, if any. It takes away what an earlier exposure has left.
fn keep(live: Option<&Service>, mut service: Object) -> Option<Write> {
    let Some(live) = live else {
        return Some(Write::Create(service));
    };
    let (earlier, live) = (annotation(live, EXPOSED), serde_json::to_value(live).ok()?);
    let keys = earlier
        .into_iter()
        .flat_map(|keys| keys.split(',').chain([EXPOSED]));
    // Indexing leaves a null where there is nothing, and that removes.
    let remove = |place: &mut Value| *place = place.take();
    for key in keys.filter(|key| !key.is_empty()) {
        remove(&mut service.body["metadata"]["annotations"][key]);
    }
    if !live["spec"]["loadBalancerSourceRanges"].is_null() {
        remove(&mut service.body["spec"]["loadBalancerSourceRanges"]);
    }
    (!build::covers(&live, &service.body)).then(|| Write::Apply(service.at(&live)))
}
