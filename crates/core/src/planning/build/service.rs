//! Services, endpoint slices of routes, disruption budgets.

use backlot_api::database::{GroupStatus, MemberRecord};
use backlot_api::labels::{
    CLUSTER_UID, COMPONENT, INSTANCE, MANAGED_BY, MANAGED_BY_VALUE, ORDINAL, ROUTE_EPOCH, SHARD,
};
use backlot_standard::layout::DOOR_PORT;
use backlot_standard::manifest::{Leadership, PortPurpose};
use serde_json::{Value, json};

use super::{Kind, Object, meta};
use crate::model::names;
use crate::model::snapshot::Gateway;
use crate::planning::desired::{Wanted, WantedComponent};

/// Keeps Kubernetes from making slices of a Service's older kind of endpoints.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Every Service of a Database: members' names, and one or two for applications, which lead somewhere only if it
/// `is_open` to them. While it `has_staging`, the members of the staging Database get their DNS names here too.
pub fn services(wanted: &Wanted, is_open: bool, has_staging: bool) -> Vec<Object> {
    let members = if has_staging {
        json!({MANAGED_BY: MANAGED_BY_VALUE, INSTANCE: wanted.name})
    } else {
        json!({CLUSTER_UID: wanted.cluster_uid})
    };
    let ports = ports(wanted);
    let mut services = vec![Object::new(
        Kind::Service,
        names::members_service(&wanted.name),
        json!({
            "metadata": meta(wanted),
            "spec": {
                "clusterIP": "None",
                "publishNotReadyAddresses": true,
                "selector": members,
                "ports": all_ports(wanted),
            },
        }),
    )];
    let service = |name: String, selector: Value| {
        let spec = json!({"type": "ClusterIP", "ports": ports, "selector": selector});
        let body = json!({"metadata": meta(wanted), "spec": spec});
        Object::new(Kind::Service, name, body)
    };
    if has_leader(wanted) {
        let names = [
            names::service(&wanted.name),
            names::read_only_service(&wanted.name),
        ];
        // A selector that somebody gives them would send writes to followers, also when it is gone:
        // Kubernetes copies the endpoints that it left, unless the Service says that they are none.
        services.extend(names.map(|name| {
            let mut service = service(name, Value::Null);
            service.body["metadata"]["labels"][SKIP_MIRROR] = json!("true");
            service
        }));
    } else {
        let selector = json!({CLUSTER_UID: cluster(wanted, is_open), COMPONENT: wanted.manifest.bound_component()});
        services.push(service(names::service(&wanted.name), selector));
    }
    services
}

/// What a Service selects pods by. It matches none unless it `is_open`.
fn cluster(wanted: &Wanted, is_open: bool) -> &str {
    if is_open { &wanted.cluster_uid } else { "none" }
}

/// The Service of one member, for clients outside. They find it also while it is not ready, as those inside do.
pub(crate) fn member_service(
    wanted: &Wanted,
    group: &GroupStatus,
    member: &MemberRecord,
    is_open: bool,
) -> Object {
    let (shard, ordinal) = (group.shard.to_string(), member.ordinal.to_string());
    let selector = json!({CLUSTER_UID: cluster(wanted, is_open), COMPONENT: group.component, SHARD: shard, ORDINAL: ordinal});
    let spec = json!({"type": "ClusterIP", "ports": ports(wanted), "selector": selector, "publishNotReadyAddresses": true});
    let mut body = json!({"metadata": meta(wanted), "spec": spec});
    body["metadata"]["labels"][ORDINAL] = json!(ordinal);
    Object::new(Kind::Service, names::member_service(&member.name), body)
}

/// The Service for the peer of a link. Any member passes it on to the one that it wants.
pub(crate) fn door(wanted: &Wanted) -> Object {
    let selector =
        json!({CLUSTER_UID: wanted.cluster_uid, COMPONENT: wanted.manifest.bound_component()});
    let ports = json!([{"name": "link", "port": DOOR_PORT, "protocol": "TCP"}]);
    // Amid a switchover no engine may be ready for a moment; agents answer all the same.
    let spec = json!({"type": "ClusterIP", "ports": ports, "selector": selector, "publishNotReadyAddresses": true});
    Object::new(
        Kind::Service,
        names::door(&wanted.name),
        json!({"metadata": meta(wanted), "spec": spec}),
    )
}

/// What has a Gateway pass connections for `host` on to a port of the Service with this name.
pub(crate) fn tls_route(
    wanted: &Wanted,
    gateway: &Gateway,
    (name, port): (&str, u16),
    host: &str,
) -> Object {
    let parent =
        json!({"namespace": gateway.namespace, "name": gateway.name, "port": gateway.port});
    let rule = json!({"backendRefs": [{"name": name, "port": port}]});
    let spec = json!({"parentRefs": [parent], "hostnames": [host], "rules": [rule]});
    Object::new(
        Kind::TlsRoute,
        name,
        json!({"metadata": meta(wanted), "spec": spec}),
    )
}

/// Whether applications must find a leader.
pub(crate) fn has_leader(wanted: &Wanted) -> bool {
    wanted
        .components
        .iter()
        .any(|component| component.declared.leader == Leadership::One)
}

fn port(port: &backlot_standard::manifest::Port) -> Value {
    json!({"name": port.name, "port": port.port, "protocol": port.protocol})
}

fn ports(wanted: &Wanted) -> Value {
    wanted
        .manifest
        .ports
        .iter()
        .filter(|known| known.purpose == PortPurpose::Client)
        .map(port)
        .collect()
}

fn all_ports(wanted: &Wanted) -> Value {
    wanted.manifest.ports.iter().map(port).collect()
}

/// Where a Service leads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Member's pod.
    pub member: String,
    /// Its IP address.
    pub address: String,
}

/// An endpoint slice of a selectorless Service. `family` is its immutable `addressType`.
pub fn slice(
    wanted: &Wanted,
    service: &str,
    epoch: &str,
    family: &str,
    endpoints: &[Endpoint],
) -> Object {
    let mut metadata = meta(wanted);
    metadata["labels"]["kubernetes.io/service-name"] = json!(service);
    metadata["labels"]["endpointslice.kubernetes.io/managed-by"] = json!(MANAGED_BY_VALUE);
    metadata["labels"][backlot_api::labels::EXCLUDE_FROM_BACKUP] = json!("true");
    metadata["annotations"] = json!({ROUTE_EPOCH: epoch});

    let endpoints: Vec<_> = endpoints
        .iter()
        .map(|endpoint| {
            json!({
                "addresses": [endpoint.address],
                "conditions": {"ready": true, "serving": true, "terminating": false},
                "targetRef": {"kind": "Pod", "name": endpoint.member, "namespace": wanted.namespace},
            })
        })
        .collect();
    Object::new(
        Kind::Slice,
        service,
        json!({
            "metadata": metadata,
            "addressType": family,
            "endpoints": endpoints,
            "ports": ports(wanted),
        }),
    )
}

/// The disruption budget of a component: how many members an eviction must leave.
pub fn budget(wanted: &Wanted, component: &WantedComponent, least: usize) -> Object {
    let name = &component.declared.name;
    Object::new(
        Kind::Budget,
        names::budget(&wanted.name, name),
        json!({
            "metadata": meta(wanted),
            "spec": {
                "minAvailable": least,
                "selector": {"matchLabels": {CLUSTER_UID: wanted.cluster_uid, COMPONENT: name}},
            },
        }),
    )
}
