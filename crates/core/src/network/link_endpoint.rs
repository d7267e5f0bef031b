//! Where the peer finds a cluster. Only agents listen there, and only to the link's key.

use std::num::NonZeroU16;

use backlot_api::database::ExposureType;
use backlot_api::link::{LinkEndpoint, LinkEndpointType};
use backlot_standard::layout::DOOR_PORT;
use ipnet::IpNet;

use crate::model::snapshot::{ExposurePolicy, Snapshot, named};
use crate::model::{names, pods};
use crate::planning::desired::{Wanted, WantedExposure};

/// Most addresses that a peer is told.
pub(crate) const ADDRESSES: usize = 9;

fn exposure_type(door: &LinkEndpoint) -> Option<ExposureType> {
    match door.kind {
        LinkEndpointType::LoadBalancer => Some(ExposureType::LoadBalancer),
        LinkEndpointType::NodePort => Some(ExposureType::NodePort),
        LinkEndpointType::PodAddress | LinkEndpointType::ClusterIP => None,
    }
}

fn port_of(address: &str) -> Option<&str> {
    let (_, port) = address.rsplit_once(':')?;
    (!port.ends_with(']')).then_some(port)
}

/// Why a grant's door is not opened.
pub(crate) fn why_not(door: &LinkEndpoint, policy: &ExposurePolicy) -> Option<String> {
    let (kind, ranges) = (door.kind, &door.source_ranges);
    if exposure_type(door).is_some_and(|it| !policy.allows(it)) {
        return Some(format!(
            "spec.endpoint.type: ask for {kind:?} in the chart's exposure.types, with an exposure.domain"
        ));
    }
    let has_bad_port =
        |it: &&String| port_of(it).is_some_and(|it| it.parse::<NonZeroU16>().is_err());
    if let Some(bad) = door.addresses.iter().find(has_bad_port) {
        return Some(format!(
            "spec.endpoint.addresses: the port of `{bad}` must be 1 to 65535"
        ));
    }
    let why = match ranges.iter().find(|it| it.parse::<IpNet>().is_err()) {
        Some(bad) => format!("`{bad}` is no network like 10.0.0.0/8"),
        None if (kind == LinkEndpointType::LoadBalancer) == ranges.is_empty() => {
            "a LoadBalancer needs them, and no other type takes them".to_owned()
        }
        None => return None,
    };
    Some(format!("spec.endpoint.sourceRanges: {why}"))
}

/// How the door's Service is exposed, if it is.
pub(crate) fn exposure(
    door: &LinkEndpoint,
    wanted: &Wanted,
    policy: &ExposurePolicy,
) -> Option<WantedExposure> {
    Some(WantedExposure {
        kind: exposure_type(door)?,
        host: format!(
            "{}.{}.{}",
            names::door(&wanted.name),
            wanted.namespace,
            policy.domain
        ),
        per_member: false,
        source_ranges: door.source_ranges.clone(),
    })
}

/// Each as `host:port`; none before Kubernetes has chosen them.
pub(crate) fn addresses(
    door: &LinkEndpoint,
    snapshot: &Snapshot,
    wanted: &Wanted,
) -> Option<Vec<String>> {
    let (name, operator) = (names::door(&wanted.name), &snapshot.operator);
    let service = named(&snapshot.objects.services, &name)?;
    let port = match door.kind {
        LinkEndpointType::NodePort => service.spec.as_ref()?.ports.as_ref()?.first()?.node_port?,
        _ => DOOR_PORT.into(),
    };
    let bracketed = |host: &str| {
        if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        }
    };
    let hosts: Vec<String> = match door.kind {
        _ if !door.addresses.is_empty() => door.addresses.clone(),
        LinkEndpointType::LoadBalancer => {
            let ingress = service
                .status
                .as_ref()?
                .load_balancer
                .as_ref()?
                .ingress
                .as_ref()?;
            ingress
                .iter()
                .filter_map(|it| it.ip.as_deref().or(it.hostname.as_deref()))
                .map(bracketed)
                .collect()
        }
        LinkEndpointType::NodePort => vec![exposure(door, wanted, &operator.exposure)?.host],
        LinkEndpointType::PodAddress => snapshot
            .objects
            .pods
            .iter()
            .filter_map(|it| pods::address(it))
            .map(bracketed)
            .collect(),
        LinkEndpointType::ClusterIP => vec![format!(
            "{name}.{}.svc.{}",
            wanted.namespace, operator.cluster_domain
        )],
    };
    let with_port = |host: String| {
        if port_of(&host).is_some() {
            host
        } else {
            format!("{host}:{port}")
        }
    };
    Some(hosts.into_iter().take(ADDRESSES).map(with_port).collect())
}
