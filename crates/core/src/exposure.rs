//! Services, and the way through them from outside Kubernetes (docs/exposure.md, ADR 22). The Database's own Service is exposed,
//! so that a failover reaches clients outside by the same write as those inside. DNS records are external-dns's.
//!
//! Invariant: nothing is opened before a restore is over and the mode of TLS is in force.

use std::collections::{BTreeMap, BTreeSet};

use backlot_api::database::{ExposureType, GroupStatus, MemberRecord};
use backlot_api::labels::{EXPOSED, ORDINAL};
use backlot_standard::request::MemberState;
use backlot_standard::tls::Stage;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::build::{self, Addresses, Kind, Object};
use crate::keyring::Keyring;
use crate::plan::{Plan, Target, Write};
use crate::snapshot::{Snapshot, annotation, belongs_to, label, named};
use crate::wanted::{Wanted, WantedExposure};
use crate::{cluster, names, origin, pods, tls};

/// Reason of `Ready` while nothing else is missing.
pub(crate) const PENDING: &str = "ExposurePending";
/// Seconds that a resolver may keep the address of a pod.
const POD_TTL: &str = "5";

type Member<'a> = (&'a GroupStatus, &'a MemberRecord);

fn bound<'a>(wanted: &Wanted, groups: &'a [GroupStatus]) -> Vec<Member<'a>> {
    let groups = groups
        .iter()
        .filter(|it| it.component == wanted.manifest.bound_component());
    let members = groups.flat_map(|group| group.members.iter().map(move |member| (group, member)));
    members
        .filter(|(_, it)| it.state != MemberState::Left)
        .collect()
}

/// The Service of a member, or of the Database, if it is exposed.
fn exposed<'a>(
    snapshot: &'a Snapshot,
    wanted: &Wanted,
    member: Option<&str>,
) -> Option<&'a Service> {
    let name = member.map_or_else(|| names::service(&wanted.name), str::to_owned);
    named(&snapshot.objects.services, &name).filter(|it| annotation(*it, EXPOSED).is_some())
}

/// What is to be open now. What is open stays so while the mode of TLS changes.
fn open<'a>(snapshot: &Snapshot, wanted: &'a Wanted) -> Option<&'a WantedExposure> {
    let status = snapshot.database.status.as_ref();
    let is_founded = status.iter().flat_map(|it| &it.groups).any(|it| it.founded);
    let is_applied = !is_founded
        || status
            .and_then(|it| it.tls.as_ref())
            .is_some_and(|it| it.applied);
    let is_in_force = wanted
        .tls
        .as_ref()
        .is_none_or(|it| it.stage == tls::goal(it.mode) && is_applied);
    let may = (is_in_force || exposed(snapshot, wanted, None).is_some())
        && !origin::is_closed(&snapshot.database, &wanted.manifest);
    wanted.exposure.as_ref().filter(|_| may)
}

/// Plans every Service of a Database.
pub(crate) fn services(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
    plan: &mut Plan,
) {
    let mut all = build::services(
        wanted,
        !origin::is_closed(&snapshot.database, &wanted.manifest),
    );
    if let Some(exposure) = open(snapshot, wanted) {
        let members = bound(wanted, groups);
        for service in all
            .iter_mut()
            .filter(|it| it.name == names::service(&wanted.name))
        {
            expose(
                snapshot,
                service,
                (exposure, None),
                &serving(snapshot, wanted, &members),
            );
        }
        for (group, member) in members.into_iter().filter(|_| exposure.per_member) {
            let mut service = build::member_service(wanted, group, member);
            expose(
                snapshot,
                &mut service,
                (exposure, Some(&member.name)),
                &[&member.name],
            );
            all.push(service);
        }
    }
    for live in &snapshot.objects.services {
        if label(live, ORDINAL).is_some()
            && live.metadata.deletion_timestamp.is_none()
            && all.iter().all(|it| it.name != live.name_any())
        {
            let target = Target::of(Kind::Service, live);
            plan.writes.push(Write::Delete {
                target,
                why: "no member of this name is exposed",
            });
        }
    }
    let writes = all
        .into_iter()
        .filter_map(|it| keep(named(&snapshot.objects.services, &it.name), it));
    plan.writes.extend(writes);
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

/// Host and port at which clients outside reach a member, or the Database. That of a node is known when Kubernetes has chosen it.
fn address(snapshot: &Snapshot, wanted: &Wanted, member: Option<&str>) -> Option<(String, u16)> {
    let exposure = wanted.exposure.as_ref()?;
    let own = wanted
        .manifest
        .advertised_port()
        .or_else(|| wanted.bound_port())?;
    let port = match exposure.kind {
        ExposureType::LoadBalancer | ExposureType::PodAddress => own.port,
        ExposureType::NodePort => {
            let mut ports = exposed(snapshot, wanted, member)?
                .spec
                .as_ref()?
                .ports
                .iter()
                .flatten();
            ports
                .find(|it| it.name.as_ref() == Some(&own.name))?
                .node_port?
                .try_into()
                .ok()?
        }
    };
    Some((exposure.host_of(member), port))
}

/// What a member's engine is to tell clients outside, if it tells them anything.
pub(crate) fn advertised(
    snapshot: &Snapshot,
    wanted: &Wanted,
    group: &GroupStatus,
    member: &str,
) -> Option<String> {
    wanted
        .manifest
        .advertised_port()
        .filter(|_| group.component == wanted.manifest.bound_component())?;
    address(snapshot, wanted, Some(member)).map(|(host, port)| format!("{host}:{port}"))
}

/// Where bindings lead: inside, and outside while that is open.
pub(crate) fn addresses(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
) -> Option<(Addresses, Option<Addresses>)> {
    let members: Vec<_> = bound(wanted, groups)
        .iter()
        .map(|(_, it)| &*it.name)
        .collect();
    let outside = open(snapshot, wanted).and_then(|exposure| {
        let host = address(snapshot, wanted, None)?;
        let members = members.iter().filter(|_| exposure.per_member);
        let mut members: Vec<_> = members
            .filter_map(|it| address(snapshot, wanted, Some(it)))
            .collect();
        if members.is_empty() {
            members.push(host.clone());
        }
        Some(Addresses { host, members })
    });
    Some((
        Addresses::inside(wanted, &members, &snapshot.operator.cluster_domain)?,
        outside,
    ))
}

/// `host:port` for clients outside, or what they still wait for; nothing where none are wanted.
pub(crate) fn verdict(
    snapshot: &Snapshot,
    wanted: &Wanted,
    groups: &[GroupStatus],
) -> Option<Result<String, String>> {
    let exposure = wanted.exposure.as_ref()?;
    let members = bound(wanted, groups);
    let own = members
        .iter()
        .filter(|_| exposure.per_member)
        .map(|(_, it)| Some(&*it.name));
    for member in [None].into_iter().chain(own) {
        if let Some(why) = unreachable(snapshot, wanted, exposure.kind, member) {
            return Some(Err(format!(
                "Service {} {why}",
                member.unwrap_or(&wanted.name)
            )));
        }
    }
    let (host, port) = address(snapshot, wanted, None)?;
    let whole = format!("{host}:{port}");
    let stage = wanted
        .tls
        .as_ref()
        .map(|it| it.stage)
        .filter(|it| *it != Stage::Disabled);
    let keyring = Keyring::of(snapshot.objects.secret.as_deref())
        .filter(|it| it.issued.names.contains(&host));
    // Later certificates have the name, too.
    let was_served = snapshot
        .database
        .status
        .as_ref()
        .is_some_and(|it| it.external_address.as_ref() == Some(&whole));
    for (group, member) in members {
        let Some(config) = cluster::member_status(snapshot, member)
            .filter(|it| cluster::is_ready(it))
            .map(|it| &it.config)
        else {
            continue;
        };
        let digest = keyring
            .as_ref()
            .zip(stage)
            .map(|(it, stage)| it.view(stage).digest);
        if stage.is_some()
            && !was_served
            && (digest.is_none() || config.tls.as_ref().map(|it| &it.digest) != digest.as_ref())
        {
            return Some(Err(format!(
                "{} does not serve a certificate for {host} yet",
                member.name
            )));
        }
        if let Some(own) = advertised(snapshot, wanted, group, &member.name)
            .filter(|it| Some(it) != config.advertised.as_ref())
        {
            return Some(Err(format!(
                "{} tells clients of {own} from its next start on",
                member.name
            )));
        }
    }
    Some(Ok(whole))
}

fn unreachable(
    snapshot: &Snapshot,
    wanted: &Wanted,
    kind: ExposureType,
    member: Option<&str>,
) -> Option<&'static str> {
    let service =
        exposed(snapshot, wanted, member).filter(|it| belongs_to(*it, &wanted.cluster_uid));
    let Some(service) = service.filter(|_| address(snapshot, wanted, member).is_some()) else {
        return Some("is not exposed yet");
    };
    let balancer = service
        .status
        .as_ref()
        .and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    (kind == ExposureType::LoadBalancer && balancer.is_none_or(Vec::is_empty))
        .then_some("waits for its load balancer. If this lasts, see its events: the cluster may have none to give")
}
