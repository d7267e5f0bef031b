//! The endpoint that a linked Database (the replication peer) connects to (ADR 26). Only agents
//! listen on it, and they accept only connections that authenticate with the link's key.

use std::num::NonZeroU16;

use backlot_api::database::ExposureType;
use backlot_api::link::{LinkEndpoint, LinkEndpointType};
use backlot_standard::layout::LINK_PORT;
use ipnet::IpNet;

use crate::model::snapshot::{ExposurePolicy, Snapshot, named};
use crate::model::{names, pods};
use crate::planning::desired::{Desired, DesiredExposure};

/// Maximum number of replication endpoint addresses that are published to a linked Database.
pub(crate) const MAX_ADDRESSES: usize = 9;

fn exposure_type(endpoint: &LinkEndpoint) -> Option<ExposureType> {
    match endpoint.kind {
        LinkEndpointType::LoadBalancer => Some(ExposureType::LoadBalancer),
        LinkEndpointType::NodePort => Some(ExposureType::NodePort),
        LinkEndpointType::PodAddress | LinkEndpointType::ClusterIP => None,
    }
}

fn port_of(address: &str) -> Option<&str> {
    let (_, port) = address.rsplit_once(':')?;
    (!port.ends_with(']')).then_some(port)
}

/// Validates the endpoint of a link grant and returns the first problem.
pub(crate) fn validation_error(endpoint: &LinkEndpoint, policy: &ExposurePolicy) -> Option<String> {
    let (kind, ranges) = (endpoint.kind, &endpoint.source_ranges);
    if exposure_type(endpoint).is_some_and(|it| !policy.allows(it)) {
        return Some(format!(
            "spec.endpoint.type: {kind:?} is not allowed. Ask an administrator to add it to the chart's exposure.types and to set exposure.domain"
        ));
    }
    let has_bad_port =
        |it: &&String| port_of(it).is_some_and(|it| it.parse::<NonZeroU16>().is_err());
    if let Some(bad) = endpoint.addresses.iter().find(has_bad_port) {
        return Some(format!(
            "spec.endpoint.addresses: the port of `{bad}` must be 1 to 65535"
        ));
    }
    let problem = match ranges.iter().find(|it| it.parse::<IpNet>().is_err()) {
        Some(bad) => format!("`{bad}` is not a CIDR range such as 10.0.0.0/8"),
        None if (kind == LinkEndpointType::LoadBalancer) == ranges.is_empty() => {
            "the field is required for type LoadBalancer and not allowed for other types".to_owned()
        }
        None => return None,
    };
    Some(format!("spec.endpoint.sourceRanges: {problem}"))
}

/// Returns the external access settings for the Service of a replication endpoint, or `None` if the
/// endpoint type needs no external access.
pub(crate) fn exposure(
    endpoint: &LinkEndpoint,
    desired: &Desired,
    policy: &ExposurePolicy,
) -> Option<DesiredExposure> {
    Some(DesiredExposure {
        kind: exposure_type(endpoint)?,
        host: format!(
            "{}.{}.{}",
            names::link_service(&desired.name),
            desired.namespace,
            policy.domain
        ),
        per_member: false,
        source_ranges: endpoint.source_ranges.clone(),
    })
}

/// The replication endpoint's addresses as `host:port`; `None` until Kubernetes has allocated them.
pub(crate) fn addresses(
    endpoint: &LinkEndpoint,
    snapshot: &Snapshot,
    desired: &Desired,
) -> Option<Vec<String>> {
    let (name, operator) = (names::link_service(&desired.name), &snapshot.operator);
    let service = named(&snapshot.objects.services, &name)?;
    let port = match endpoint.kind {
        LinkEndpointType::NodePort => service.spec.as_ref()?.ports.as_ref()?.first()?.node_port?,
        _ => LINK_PORT.into(),
    };
    let bracketed = |host: &str| {
        if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        }
    };
    let hosts: Vec<String> = match endpoint.kind {
        _ if !endpoint.addresses.is_empty() => endpoint.addresses.clone(),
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
        LinkEndpointType::NodePort => vec![exposure(endpoint, desired, &operator.exposure)?.host],
        LinkEndpointType::PodAddress => snapshot
            .objects
            .pods
            .iter()
            .filter_map(|it| pods::address(it))
            .map(bracketed)
            .collect(),
        LinkEndpointType::ClusterIP => vec![format!(
            "{name}.{}.svc.{}",
            desired.namespace, operator.cluster_domain
        )],
    };
    let with_port = |host: String| {
        if port_of(&host).is_some() {
            host
        } else {
            format!("{host}:{port}")
        }
    };
    Some(
        hosts
            .into_iter()
            .take(MAX_ADDRESSES)
            .map(with_port)
            .collect(),
    )
}
