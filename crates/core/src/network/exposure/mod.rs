//! Services and external access to them (docs/how-to/networking/expose.md, ADR 22). The Database's
//! main Service is exposed, so that one write redirects both internal and external clients after a
//! failover. external-dns manages the DNS records.
//!
//! Invariant: no Service is exposed before the TLS mode is applied, and no client traffic reaches
//! members before a restore has finished.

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
use crate::planning::desired::{Desired, DesiredExposure};
use crate::records::keyring::Keyring;
use crate::security::tls;
pub(crate) use services::{services, withdraw_forbidden};

type Member<'a> = (&'a GroupStatus, &'a MemberRecord);

fn client_members<'a>(desired: &Desired, groups: &'a [GroupStatus]) -> Vec<Member<'a>> {
    let groups = groups
        .iter()
        .filter(|it| it.component == desired.manifest.bound_component());
    let members = groups.flat_map(|group| group.members.iter().map(move |member| (group, member)));
    members
        .filter(|(_, it)| it.state != MemberState::Left)
        .collect()
}

fn service_name(desired: &Desired, member: Option<&str>) -> String {
    member.map_or_else(|| names::service(&desired.name), names::member_service)
}

/// Returns the Service of `member`, or the Database's main Service if `member` is `None`, provided
/// that it is exposed outside Kubernetes.
fn exposed<'a>(
    snapshot: &'a Snapshot,
    desired: &Desired,
    member: Option<&str>,
) -> Option<&'a Service> {
    named(&snapshot.objects.services, &service_name(desired, member))
        .filter(|it| annotation(*it, EXPOSED).is_some())
}

/// The exposure type of an exposed Service.
fn kind_of(service: &Service) -> ExposureType {
    match service.spec.as_ref().and_then(|it| it.type_.as_deref()) {
        Some("LoadBalancer") => ExposureType::LoadBalancer,
        Some("NodePort") => ExposureType::NodePort,
        _ if gateway::is_routed(service) => ExposureType::TLSRoute,
        _ => ExposureType::PodAddress,
    }
}

/// Returns the external access settings to apply now. An exposed Database stays exposed while its
/// TLS mode changes; validation prevents widening the exposure during that time.
fn active_exposure<'a>(snapshot: &Snapshot, desired: &'a Desired) -> Option<&'a DesiredExposure> {
    let is_in_force = desired
        .tls
        .as_ref()
        .is_none_or(|it| tls::is_mode_applied(snapshot, it));
    desired
        .exposure
        .as_ref()
        .filter(|_| is_in_force || exposed(snapshot, desired, None).is_some())
}

/// The engine's port for external clients.
fn external_port(desired: &Desired) -> Option<&Port> {
    let advertised = desired.manifest.advertised_port();
    advertised.or_else(|| desired.bound_port())
}

/// Returns the external host and port of `member`, or of the Database if `member` is `None`.
/// Returns `None` without external access, or until Kubernetes has allocated the node port.
fn address(snapshot: &Snapshot, desired: &Desired, member: Option<&str>) -> Option<(String, u16)> {
    let exposure = desired.exposure.as_ref()?;
    let own = external_port(desired)?;
    let port = match exposure.kind {
        ExposureType::LoadBalancer | ExposureType::PodAddress => own.port,
        ExposureType::TLSRoute => snapshot.operator.exposure.gateway.port,
        ExposureType::NodePort => {
            let mut ports = exposed(snapshot, desired, member)?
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

/// The address that a member advertises to external clients, if its engine advertises addresses.
pub(crate) fn advertised(
    snapshot: &Snapshot,
    desired: &Desired,
    group: &GroupStatus,
    member: &str,
) -> Option<String> {
    desired
        .manifest
        .advertised_port()
        .filter(|_| group.component == desired.manifest.bound_component())?;
    address(snapshot, desired, Some(member)).map(|(host, port)| format!("{host}:{port}"))
}

/// The addresses for binding Secrets: internal and, while the Database is exposed, external.
///
/// Returns `None` until the Database has its own Services. If another owner holds one of their
/// names, clients would send it their password. A proxy without its Service is only left out.
pub(crate) fn addresses(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
) -> Option<(Addresses, Option<Addresses>)> {
    let name = &desired.name;
    let is_own = |service: String| named(&snapshot.objects.services, &service).is_some();
    if !is_own(names::service(name)) || !is_own(names::members_service(name)) {
        return None;
    }
    let members: Vec<_> = client_members(desired, groups)
        .iter()
        .map(|(_, it)| &*it.name)
        .collect();
    let outside = active_exposure(snapshot, desired).and_then(|exposure| {
        let host = address(snapshot, desired, None)?;
        let members = members.iter().filter(|_| exposure.per_member);
        let mut members: Vec<_> = members
            .filter_map(|it| address(snapshot, desired, Some(it)))
            .collect();
        if members.is_empty() {
            members.push(host.clone());
        }
        Some(Addresses {
            host,
            members,
            proxies: [].into(),
        })
    });
    let mut inside = Addresses::inside(desired, &members, &snapshot.operator.cluster_domain)?;
    (inside.proxies).retain(|component, _| is_own(names::proxy_service(name, component)));
    Some((inside, outside))
}

/// The readiness of external access.
#[derive(Default)]
pub(crate) struct ExposureReadiness {
    /// `host:port`, once members have confirmed that they serve it. The address stays set while an
    /// added member waits for its load balancer.
    pub(crate) address: Option<String>,
    /// Describes what must still happen before clients outside Kubernetes can connect.
    pub(crate) awaited: Option<String>,
}

/// Evaluates external access. The result is empty if the Database has no desired exposure.
pub(crate) fn readiness(
    snapshot: &Snapshot,
    desired: &Desired,
    groups: &[GroupStatus],
) -> ExposureReadiness {
    let Some(exposure) = &desired.exposure else {
        return ExposureReadiness::default();
    };
    let unreachable = |member| unreachable(snapshot, desired, exposure, member);
    let main_address = address(snapshot, desired, None).filter(|_| unreachable(None).is_none());
    let main_address = main_address.map(|(host, port)| format!("{host}:{port}"));
    let published = snapshot
        .database
        .status
        .as_ref()
        .and_then(|it| it.external_address.as_ref());
    // Once the host name was served, all later certificates include it.
    let was_served = published.is_some() && published == main_address.as_ref();
    let members = client_members(desired, groups);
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
                    desired,
                    *member,
                    Some(&exposure.host).filter(|_| !was_served),
                )
            })
        });
    ExposureReadiness {
        address: main_address.filter(|_| was_served || awaited.is_none()),
        awaited,
    }
}

fn unreachable(
    snapshot: &Snapshot,
    desired: &Desired,
    exposure: &DesiredExposure,
    member: Option<&str>,
) -> Option<String> {
    let name = service_name(desired, member);
    let Some(service) =
        exposed(snapshot, desired, member).filter(|_| address(snapshot, desired, member).is_some())
    else {
        return Some(format!("Service {name} is not exposed yet"));
    };
    let (kind, spec) = (exposure.kind, service.spec.as_ref());
    let ranges = spec.and_then(|it| it.load_balancer_source_ranges.as_deref());
    if kind_of(service) != kind || ranges.unwrap_or_default() != exposure.source_ranges {
        return Some(format!(
            "Service {name} does not have the desired type and source ranges yet"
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
        .then(|| format!("Service {name} is waiting for its load balancer. If this persists, check its events: the Kubernetes cluster may be unable to provision one"))
}

/// Describes what a member has not confirmed yet: that it advertises its external address to
/// clients, or that it serves a certificate for the `new` host name.
fn unconfirmed(
    snapshot: &Snapshot,
    desired: &Desired,
    (group, member): Member<'_>,
    new: Option<&String>,
) -> Option<String> {
    let (name, config) = (
        &member.name,
        cluster::member_status(snapshot, member).map(|it| &it.config),
    );
    let stage = desired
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
    let own = advertised(snapshot, desired, group, name)?;
    (config.and_then(|it| it.advertised.as_ref()) != Some(&own)).then(|| {
        format!("{name} will advertise the address {own} to clients after its next restart")
    })
}
