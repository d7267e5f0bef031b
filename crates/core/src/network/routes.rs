//! The EndpointSlices that route clients to the leader and the followers. Every operator replica
//! writes them. Each slice records a lineage (a counter of volume rollbacks) and the leader's
//! election term, and no write may decrease that pair.

use backlot_api::database::GroupStatus;
use backlot_api::labels::{
    KUBERNETES_SLICE_CONTROLLER, LEADER_SERVICE_IP, READ_SERVICE_IP, ROUTE_EPOCH, SERVICE_NAME,
    SLICE_MANAGED_BY,
};
use backlot_standard::manifest::Elections;
use backlot_standard::request::MemberState;
use backlot_standard::result::Role;
use backlot_standard::status::{EnginePhase, MemberStatus};
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::model::snapshot::{Observed, Snapshot, annotation, label, named};
use crate::model::{names, pods};
use crate::planning::build::{self, Endpoint, Kind};
use crate::planning::cluster;
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};
use crate::records::origin;

/// Returns the writes that align the EndpointSlices with the roles that members report.
///
/// An unreachable leader keeps its route until a leader with a newer epoch reports, or until the
/// member itself reports that it is no longer the leader. The address of a deleted pod is removed
/// immediately, because it may have been reassigned.
pub fn routes(snapshot: &Snapshot, desired: &Desired) -> Vec<Write> {
    if !build::has_leader(desired) {
        return vec![];
    }
    let live = |name: &str| named(&snapshot.objects.slices, name);
    let writable = names::service(&desired.name);
    let read_only = names::read_only_service(&desired.name);
    let (to_leader, route) = match leader(snapshot, desired) {
        Some(status) => {
            let own = endpoint(snapshot, &status.member, status);
            (
                own.into_iter().collect(),
                next_route(snapshot, live(&writable), term(snapshot, status)),
            )
        }
        None => (
            remaining(snapshot, live(&writable)),
            current_route(live(&writable)),
        ),
    };
    let deletions = delete_selector_slices(snapshot, [&writable, &read_only]);
    let followers = followers(snapshot, live(&read_only));
    let is_deleted = snapshot.database.metadata.deletion_timestamp.is_some();
    let mut routes = [(writable, to_leader), (read_only, followers)];
    if origin::is_closed(snapshot, &desired.manifest) {
        routes = routes.map(|(service, _)| (service, vec![]));
    }
    // Kubernetes merges slices by Service name, so a slice for another owner's Service would take a
    // share of its traffic.
    let may_create =
        |service: &str| !is_deleted && named(&snapshot.objects.services, service).is_some();
    let writes = routes
        .iter()
        .filter(|(service, _)| may_create(service) || live(service).is_some())
        .flat_map(|(service, endpoints)| {
            write(snapshot, desired, service, &route, endpoints, live(service))
        });
    writes.chain(deletions).collect()
}

/// Whether [`routes`] would remove a member whose pod still has its address from an EndpointSlice,
/// while no new leader is known yet.
///
/// That is the first sign of a leader change. kube-proxy applies at most one change per
/// `minSyncPeriod` (1 s by default), so publishing it at once would delay the route to the next
/// leader.
pub fn can_wait_for_leader(snapshot: &Snapshot, desired: &Desired) -> bool {
    let [writable, read_only] = [names::service, names::read_only_service]
        .map(|name| named(&snapshot.objects.slices, &name(&desired.name)));
    let has_stale_address = [writable, read_only]
        .into_iter()
        .flatten()
        .any(|slice| valid_endpoints(snapshot, Some(slice)).len() < slice.endpoints.len());
    let contains =
        |endpoints: &[Endpoint], member: &str| endpoints.iter().any(|it| it.member == member);
    let has_new_leader = leader(snapshot, desired)
        .is_some_and(|leader| !contains(&valid_endpoints(snapshot, writable), &leader.member));
    if has_stale_address || has_new_leader || origin::is_closed(snapshot, &desired.manifest) {
        return false;
    }
    let withdraws = |live, next: Vec<Endpoint>| {
        valid_endpoints(snapshot, live)
            .iter()
            .any(|it| !contains(&next, &it.member))
    };
    withdraws(writable, remaining(snapshot, writable))
        || withdraws(read_only, followers(snapshot, read_only))
}

/// Whether the write Service's EndpointSlice lists the current address of `member`.
pub(crate) fn is_routed(snapshot: &Snapshot, desired: &Desired, member: &str) -> bool {
    let live = named(&snapshot.objects.slices, &names::service(&desired.name));
    let mut endpoints = valid_endpoints(snapshot, live).into_iter();
    endpoints.any(|endpoint| endpoint.member == member)
}

/// Deletes EndpointSlices that Kubernetes created while these Services had a manually added
/// selector. No other controller removes them, and they route to read-only or deleted members.
fn delete_selector_slices(snapshot: &Snapshot, services: [&str; 2]) -> Vec<Write> {
    let slices = snapshot.objects.slices.iter().filter(|slice| {
        let service = label(*slice, SERVICE_NAME);
        let manager = label(*slice, SLICE_MANAGED_BY);
        service.is_some_and(|service| services.contains(&service))
            && manager == Some(KUBERNETES_SLICE_CONTROLLER)
    });
    let delete = slices.map(|slice| Write::Delete {
        target: Target::of(Kind::Slice, slice),
        why: "the operator manages this Service's endpoints, but Kubernetes created this \
            EndpointSlice because a selector was added to the Service",
    });
    delete.collect()
}

fn current_route(live: Option<&EndpointSlice>) -> String {
    let route = live.and_then(|slice| annotation(slice, ROUTE_EPOCH));
    route.unwrap_or("0.0").to_owned()
}

/// Parses the routing version of an EndpointSlice, `<lineage>.<term>`. `lineage` is the number of
/// times that the database's volumes were rolled back. `term` is the election term of the leader.
fn parse_route(route: &str) -> (u64, u64) {
    let (lineage, term) = route.split_once('.').unwrap_or_default();
    (lineage.parse().unwrap_or(0), term.parse().unwrap_or(0))
}

/// Returns the version `<lineage>.<term>` for an EndpointSlice that points to the leader of the
/// given election term. The lineage counts volume rollbacks.
///
/// After volumes are rolled back, terms are lower than the route's term, so a new lineage starts.
/// No lineage starts while a routed pod still exists or any member may know a newer term.
fn next_route(snapshot: &Snapshot, live: Option<&EndpointSlice>, term: u64) -> String {
    let (lineage, newest) = parse_route(&current_route(live));
    let agents = || snapshot.agents.values();
    let mut terms = agents().filter_map(|agent| agent.known()?.role.as_ref()?.term);
    let is_rolled_back = term < newest
        && terms.all(|known| known < newest)
        && agents().all(|agent| !matches!(agent, Observed::Unknown(_)))
        && valid_endpoints(snapshot, live).is_empty();
    format!("{}.{term}", lineage + u64::from(is_rolled_back))
}

fn endpoint(snapshot: &Snapshot, name: &str, status: &MemberStatus) -> Option<Endpoint> {
    let address = &status.address;
    has_address(snapshot, name, address).then(|| Endpoint {
        member: name.to_owned(),
        address: address.clone(),
    })
}

/// Returns the endpoints of an EndpointSlice whose pods still have the listed IP addresses.
fn valid_endpoints(snapshot: &Snapshot, live: Option<&EndpointSlice>) -> Vec<Endpoint> {
    let endpoints = live.into_iter().flat_map(|slice| &slice.endpoints);
    let known = endpoints.filter_map(|endpoint| {
        Some(Endpoint {
            member: endpoint.target_ref.as_ref()?.name.clone()?,
            address: endpoint.addresses.first()?.clone(),
        })
    });
    known
        .filter(|endpoint| has_address(snapshot, &endpoint.member, &endpoint.address))
        .collect()
}

/// Returns the endpoints that stay in the write Service while no leader is known: those whose pods
/// still have the address and whose members do not report a read-only role.
fn remaining(snapshot: &Snapshot, live: Option<&EndpointSlice>) -> Vec<Endpoint> {
    let mut endpoints = valid_endpoints(snapshot, live);
    endpoints.retain(|endpoint| {
        let status = snapshot
            .agents
            .get(&endpoint.member)
            .and_then(Observed::known);
        let role = status.and_then(|status| status.role.as_ref());
        role.is_none_or(|role| role.writable)
    });
    endpoints
}

/// The endpoints of the read-only Service: ready followers or, if none is ready, running followers.
/// Slightly stale reads are preferable to failed reads while there is no leader.
fn followers(snapshot: &Snapshot, live: Option<&EndpointSlice>) -> Vec<Endpoint> {
    let statuses = snapshot
        .agents
        .iter()
        .filter_map(|(name, status)| Some((name, status.known()?)));
    let running: Vec<_> = statuses
        .filter(|(_, status)| is_running_follower(status))
        .collect();
    let ready = running
        .iter()
        .filter(|(_, status)| cluster::is_ready(status));
    let ready: Vec<_> = ready
        .filter_map(|(name, status)| endpoint(snapshot, name, status))
        .collect();
    let mut followers = if ready.is_empty() {
        let all = running.iter();
        all.filter_map(|(name, status)| endpoint(snapshot, name, status))
            .collect()
    } else {
        ready
    };
    followers.extend(unreachable_followers(snapshot, live));
    followers.sort();
    followers
}

/// The member that reports itself as the writable leader with the newest election term.
///
/// A member's own report is not enough to move a route. The operator must have designated the
/// member as leader, or another member must know its term.
pub(crate) fn leader<'a>(snapshot: &'a Snapshot, desired: &Desired) -> Option<&'a MemberStatus> {
    let live = named(&snapshot.objects.slices, &names::service(&desired.name));
    let (_, routed) = parse_route(&current_route(live));
    let is_routed = |member: &str| is_routed(snapshot, desired, member);
    let elects = groups(snapshot).any(|group| group.lease_milliseconds.is_some());
    let is_designated = desired.manifest.elections == Elections::Agent && !elects;
    let leads = |status: &&MemberStatus| {
        let role = status.role.as_ref();
        role.is_some_and(|role| role.role == Role::Leader && role.writable)
            && if is_designated {
                groups(snapshot)
                    .any(|group| group.leader.as_deref() == Some(status.member.as_str()))
            } else {
                let term = term(snapshot, status);
                term <= routed || is_known_to_others(snapshot, &status.member, term)
            }
    };
    let reports = snapshot.agents.iter().filter_map(|(name, status)| {
        let status = status.known()?;
        (status.member == *name).then_some(status)
    });
    reports
        .filter(|_| !origin::is_loading(&snapshot.database))
        .filter(leads)
        .max_by_key(|status| (term(snapshot, status), is_routed(&status.member)))
}

fn groups(snapshot: &Snapshot) -> impl Iterator<Item = &GroupStatus> {
    let status = snapshot.database.status.iter();
    status.flat_map(|status| &status.groups)
}

/// Whether another member of the same group knows a leader's election term. Also true if no other
/// member reports any term.
fn is_known_to_others(snapshot: &Snapshot, leader: &str, term: u64) -> bool {
    let mut all = groups(snapshot);
    let own = all.find(|group| group.members.iter().any(|member| member.name == leader));
    let members = own.into_iter().flat_map(|group| &group.members);
    let others =
        members.filter(|member| member.name != leader && member.state == MemberState::Joined);
    let terms: Vec<u64> = others
        .filter_map(|member| {
            cluster::member_status(snapshot, member)?
                .role
                .as_ref()?
                .term
        })
        .collect();
    terms.is_empty() || terms.iter().any(|known| *known >= term)
}

fn has_address(snapshot: &Snapshot, member: &str, address: &str) -> bool {
    let pod = snapshot.objects.pod(member);
    pod.is_some_and(|pod| pods::addresses(pod).any(|it| it == address))
}

/// Returns the followers in the EndpointSlice whose agents are unreachable. They keep receiving
/// traffic while their pods are ready.
fn unreachable_followers(snapshot: &Snapshot, live: Option<&EndpointSlice>) -> Vec<Endpoint> {
    let is_ready = |name: &str| snapshot.objects.pod(name).is_some_and(pods::is_ready);
    let is_unreachable =
        |name: &str| matches!(snapshot.agents.get(name), Some(Observed::Unknown(_)));
    let mut endpoints = valid_endpoints(snapshot, live);
    endpoints.retain(|it| is_unreachable(&it.member) && is_ready(&it.member));
    endpoints
}

fn term(snapshot: &Snapshot, status: &MemberStatus) -> u64 {
    let decided = || {
        groups(snapshot)
            .filter(|group| group.leader.as_deref() == Some(&status.member))
            .map(|group| group.epoch)
            .max()
    };
    status
        .role
        .as_ref()
        .and_then(|role| role.term)
        .or_else(decided)
        .unwrap_or(0)
}

/// Whether a member is a running follower. The read-only leader of a mirror counts as a follower.
fn is_running_follower(status: &MemberStatus) -> bool {
    let is_mirror = status
        .link
        .as_ref()
        .is_some_and(|it| !it.link.role.accepts_writes());
    status.engine.phase == EnginePhase::Running
        && status
            .role
            .as_ref()
            .is_some_and(|role| role.role == Role::Follower || is_mirror && !role.writable)
}

fn family_of(address: &str) -> &'static str {
    if address.contains(':') {
        "IPv6"
    } else {
        "IPv4"
    }
}

/// Maps the endpoints to their addresses in one IP family. Omits members without such an address.
fn in_family(snapshot: &Snapshot, endpoints: &[Endpoint], family: &str) -> Vec<Endpoint> {
    let translate = |endpoint: &Endpoint| {
        let pod = snapshot.objects.pod(&endpoint.member)?;
        let address = pods::addresses(pod).find(|it| family_of(it) == family)?;
        Some(Endpoint {
            member: endpoint.member.clone(),
            address: address.to_owned(),
        })
    };
    endpoints.iter().filter_map(translate).collect()
}

fn cluster_ip<'a>(snapshot: &'a Snapshot, service: &str) -> Option<&'a str> {
    let spec = named(&snapshot.objects.services, service)?.spec.as_ref()?;
    spec.cluster_ip.as_deref().filter(|it| *it != "None")
}

/// The address family of an EndpointSlice. Prefers the Service's family, because kube-proxy ignores
/// other families. An empty slice retains its family. Returns `None` if there is neither a slice
/// nor an endpoint.
fn slice_family<'a>(
    snapshot: &Snapshot,
    service: &str,
    endpoints: &[Endpoint],
    live: Option<&'a EndpointSlice>,
) -> Option<&'a str> {
    let current = live.map(|slice| slice.address_type.as_str());
    let candidates = [
        cluster_ip(snapshot, service).map(family_of),
        current,
        endpoints.first().map(|it| family_of(&it.address)),
    ];
    candidates
        .into_iter()
        .flatten()
        .find(|family| !in_family(snapshot, endpoints, family).is_empty())
        .or(current)
}

fn write(
    snapshot: &Snapshot,
    desired: &Desired,
    service: &str,
    route: &str,
    endpoints: &[Endpoint],
    live: Option<&EndpointSlice>,
) -> Vec<Write> {
    let Some(family) = slice_family(snapshot, service, endpoints, live) else {
        // The slice is created with its first endpoint.
        return vec![];
    };
    let endpoints = in_family(snapshot, endpoints, family);
    let mut object = build::slice(desired, service, route, family, &endpoints);
    // Engines with their own elections keep serving clients on a former leader.
    if desired.manifest.elections == Elections::Agent
        && let Some(address) = cluster_ip(snapshot, service)
    {
        let key = if service == names::service(&desired.name) {
            LEADER_SERVICE_IP
        } else {
            READ_SERVICE_IP
        };
        object.body["metadata"]["annotations"][key] = address.into();
    }
    let Some(live) = live else {
        return vec![Write::Create(object)];
    };
    let value = serde_json::json!(live);
    let is_current =
        build::covers(&value, &object.body) || (endpoints.is_empty() && live.endpoints.is_empty());
    if is_current || parse_route(route) < parse_route(&current_route(Some(live))) {
        return vec![];
    }
    if live.address_type == family {
        return vec![Write::Apply(object.into_patch(&value))];
    }
    let delete = Write::Delete {
        target: Target::of(Kind::Slice, live),
        why: "the EndpointSlice's address family is immutable, so the EndpointSlice must be \
            recreated to change it",
    };
    vec![delete, Write::Create(object)]
}
