//! Services, and the way through them from outside Kubernetes (docs/exposure.md, ADR 22). The Database's own Service is exposed,
//! so that a failover reaches clients outside by the same write as those inside. DNS records are external-dns's.
//!
//! Invariant: nothing is opened before the mode of TLS is in force, and nothing leads to members before a restore is over.

mod gateway;
mod services;

use backlot_api::database::{ExposureType, GroupStatus, MemberRecord};
use backlot_api::labels::EXPOSED;
use backlot_standard::manifest::Port;
use backlot_standard::request::MemberState;
use backlot_standard::tls::Stage;
use k8s_openapi::api::core::v1::Service;

use crate::model::names;
use crate::model::snapshot::{Snapshot, annotation, named};
use crate::planning::build::Addresses;
use crate::planning::cluster;
use crate::planning::desired::{Wanted, WantedExposure};
use crate::records::keyring::Keyring;
use crate::security::tls;
pub(crate) use services::{close_what_is_forbidden, services};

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

fn service_name(wanted: &Wanted, member: Option<&str>) -> String {
    member.map_or_else(|| names::service(&wanted.name), names::member_service)
}

/// The Service of a member, or of the Database, if it is exposed.
fn exposed<'a>(
    snapshot: &'a Snapshot,
    wanted: &Wanted,
    member: Option<&str>,
) -> Option<&'a Service> {
    named(&snapshot.objects.services, &service_name(wanted, member))
        .filter(|it| annotation(*it, EXPOSED).is_some())
}

/// How a Service that is exposed is so.
fn kind_of(service: &Service) -> ExposureType {
    match service.spec.as_ref().and_then(|it| it.type_.as_deref()) {
        Some("LoadBalancer") => ExposureType::LoadBalancer,
        Some("NodePort") => ExposureType::NodePort,
        _ if gateway::is_routed(service) => ExposureType::TLSRoute,
        _ => ExposureType::PodAddress,
    }
}

/// What is to be open now. What is open stays so while the mode of TLS changes; `validate` lets it get no wider meanwhile.
fn open<'a>(snapshot: &Snapshot, wanted: &'a Wanted) -> Option<&'a WantedExposure> {
    let is_in_force = wanted
        .tls
        .as_ref()
        .is_none_or(|it| tls::is_in_force(snapshot, it));
    wanted
        .exposure
        .as_ref()
        .filter(|_| is_in_force || exposed(snapshot, wanted, None).is_some())
}

/// The engine's port for clients outside.
fn outer_port(wanted: &Wanted) -> Option<&Port> {
    let advertised = wanted.manifest.advertised_port();
    advertised.or_else(|| wanted.bound_port())
}

/// Host and port at which clients outside reach a member, or the Database. That of a node is known when Kubernetes has chosen it.
fn address(snapshot: &Snapshot, wanted: &Wanted, member: Option<&str>) -> Option<(String, u16)> {
    let exposure = wanted.exposure.as_ref()?;
    let own = outer_port(wanted)?;
    let port = match exposure.kind {
        ExposureType::LoadBalancer | ExposureType::PodAddress => own.port,
        ExposureType::TLSRoute => snapshot.operator.exposure.gateway.port,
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

/// How far the way in is.
#[derive(Default)]
pub(crate) struct Verdict {
    /// `host:port`, once members were seen to serve it. It stays while one more gets its load balancer.
    pub(crate) address: Option<String>,
    /// What is missing.
    pub(crate) awaited: Option<String>,
}

/// Judges the way in; there is nothing to say where none is wanted.
pub(crate) fn verdict(snapshot: &Snapshot, wanted: &Wanted, groups: &[GroupStatus]) -> Verdict {
    let Some(exposure) = &wanted.exposure else {
        return Verdict::default();
    };
    let unreachable = |member| unreachable(snapshot, wanted, exposure, member);
    let whole = address(snapshot, wanted, None).filter(|_| unreachable(None).is_none());
    let whole = whole.map(|(host, port)| format!("{host}:{port}"));
    let told = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.external_address.as_ref());
    // Later certificates have the name, too.
    let was_served = told.is_some() && told == whole.as_ref();
    let members = bound(wanted, groups);
    let own = members
        .iter()
        .filter(|_| exposure.per_member)
        .map(|(_, it)| Some(&*it.name));
    let awaited = [None]
        .into_iter()
        .chain(own)
        .find_map(unreachable)
        .or_else(|| {
            let mut members = members.iter();
            members.find_map(|member| {
                unconfirmed(
                    snapshot,
                    wanted,
                    *member,
                    Some(&exposure.host).filter(|_| !was_served),
                )
            })
        });
    Verdict {
        address: whole.filter(|_| was_served || awaited.is_none()),
        awaited,
    }
}

fn unreachable(
    snapshot: &Snapshot,
    wanted: &Wanted,
    exposure: &WantedExposure,
    member: Option<&str>,
) -> Option<String> {
    let name = service_name(wanted, member);
    let Some(service) =
        exposed(snapshot, wanted, member).filter(|_| address(snapshot, wanted, member).is_some())
    else {
        return Some(format!("Service {name} is not exposed yet"));
    };
    let (kind, spec) = (exposure.kind, service.spec.as_ref());
    let ranges = spec.and_then(|it| it.load_balancer_source_ranges.as_deref());
    if kind_of(service) != kind || ranges.unwrap_or_default() != exposure.source_ranges {
        return Some(format!(
            "Service {name} still has another type or other source ranges"
        ));
    }
    if kind == ExposureType::TLSRoute {
        return gateway::unreachable(snapshot, &name);
    }
    let balancer = service
        .status
        .as_ref()
        .and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    (kind == ExposureType::LoadBalancer && balancer.is_none_or(Vec::is_empty))
        .then(|| format!("Service {name} waits for its load balancer. If this lasts, see its events: the cluster may have none to give"))
}

/// What a member has not said yet: that it tells clients its address, and serves a certificate with a `new` name.
fn unconfirmed(
    snapshot: &Snapshot,
    wanted: &Wanted,
    (group, member): Member<'_>,
    new: Option<&String>,
) -> Option<String> {
    let (name, config) = (
        &member.name,
        cluster::member_status(snapshot, member).map(|it| &it.config),
    );
    let stage = wanted
        .tls
        .as_ref()
        .map(|it| it.stage)
        .filter(|it| *it != Stage::Disabled);
    if let Some((host, stage)) = new.zip(stage) {
        let keyring = Keyring::of(snapshot.objects.secret.as_deref())
            .filter(|it| it.issued.names.contains(host));
        let both = keyring.zip(config.and_then(|it| it.tls.as_ref()));
        if both.is_none_or(|(keyring, served)| keyring.view(stage).digest != served.digest) {
            return Some(format!(
                "{name} does not serve a certificate for {host} yet"
            ));
        }
    }
    let own = advertised(snapshot, wanted, group, name)?;
    (config.and_then(|it| it.advertised.as_ref()) != Some(&own))
        .then(|| format!("{name} tells clients of {own} from its next start on"))
}
