//! Detects leader changes in EndpointSlices, and decides which connections they make stale.
//!
//! Only a change triggers aborts, and only briefly, so an outdated watch cannot cause an outage.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use backlot_api::labels::LEADER_SERVICE_IP;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt as _;
use kube::runtime::watcher::Event;

use crate::sockets::Activity;

/// Time within which the Service proxy, such as kube-proxy, is expected to route to a new leader.
const PROXY_DELAY: Duration = Duration::from_secs(3);
/// Minimum time without data from a former leader before a connection to it is aborted.
const SILENCE: Duration = Duration::from_secs(1);
/// How long a former leader's IP address stays associated with it after its removal from the
/// Service. After this time, the address may belong to an unrelated pod.
const ADDRESS_REUSE: Duration = Duration::from_secs(30);

/// A change of the database leader that a Service routes to.
pub struct LeaderChange {
    /// `NAMESPACE/NAME` of the Service.
    pub service: String,
    /// Addresses under which clients reached the former leader.
    pub addresses: Vec<SocketAddr>,
    time: Instant,
}

impl LeaderChange {
    /// Whether an established connection to an address of the former leader must be aborted.
    pub fn is_stale(&self, activity: &Activity) -> bool {
        // The kernel completes handshakes for a blocked process until the proxy applies the change.
        let cutoff = if activity.has_received {
            self.time
        } else {
            self.time + PROXY_DELAY
        };
        activity.silence >= SILENCE.max(activity.observed.saturating_duration_since(cutoff))
    }

    /// Whether this leader change is so old that no more connections need to be aborted because of
    /// it.
    pub fn is_over(&self, now: Instant) -> bool {
        now > self.time + PROXY_DELAY + 2 * SILENCE
    }
}

struct Leader {
    address: IpAddr,
    withdrawn: Option<Instant>,
}

/// The last known leader of each Service.
#[derive(Default)]
pub struct Leaders {
    by_service: HashMap<String, Leader>,
    /// Known Services that have not appeared yet while the EndpointSlices are being listed again.
    unlisted: HashSet<String>,
}

impl Leaders {
    /// Applies a watch event, and returns the leader change that it shows.
    pub fn update(&mut self, event: &Event<EndpointSlice>, now: Instant) -> Option<LeaderChange> {
        match event {
            Event::Apply(slice) | Event::InitApply(slice) => return self.apply(slice, now),
            Event::Delete(slice) => drop(self.by_service.remove(&service_name(slice))),
            Event::Init => self.unlisted = self.by_service.keys().cloned().collect(),
            Event::InitDone => self
                .by_service
                .retain(|name, _| !self.unlisted.contains(name)),
        }
        None
    }

    fn apply(&mut self, slice: &EndpointSlice, now: Instant) -> Option<LeaderChange> {
        let service = service_name(slice);
        self.unlisted.remove(&service);
        let service_ip = slice.annotations().get(LEADER_SERVICE_IP)?.parse().ok()?;
        let Some(endpoint) = slice.endpoints.first() else {
            // Followers may still be receiving the log of a leader that shuts down.
            self.by_service
                .get_mut(&service)?
                .withdrawn
                .get_or_insert(now);
            return None;
        };
        let address = endpoint.addresses.first()?.parse().ok()?;
        let leader = Leader {
            address,
            withdrawn: None,
        };
        let former = self.by_service.insert(service.clone(), leader)?;
        if former.address == address {
            return None;
        }
        let mut hosts = vec![service_ip];
        if former
            .withdrawn
            .is_none_or(|time| now < time + ADDRESS_REUSE)
        {
            hosts.push(former.address);
        }
        let ports = slice.ports.iter().flatten();
        let addresses = ports
            .filter_map(|port| u16::try_from(port.port?).ok())
            .flat_map(|port| hosts.iter().map(move |host| SocketAddr::new(*host, port)))
            .collect();
        Some(LeaderChange {
            service,
            addresses,
            time: now,
        })
    }
}

/// Returns `NAMESPACE/NAME` of the Service that `slice` belongs to. The operator gives both objects
/// the same name.
pub fn service_name(slice: &EndpointSlice) -> String {
    format!(
        "{}/{}",
        slice.namespace().unwrap_or_default(),
        slice.name_any()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn slice(leader: Option<&str>) -> EndpointSlice {
        let endpoints: Vec<_> = leader.iter().map(|it| json!({"addresses": [it]})).collect();
        serde_json::from_value(json!({
            "metadata": {"name": "db", "annotations": {LEADER_SERVICE_IP: "fd96::1"}},
            "addressType": "IPv6", "endpoints": endpoints, "ports": [{"port": 7}],
        }))
        .unwrap()
    }

    #[test]
    fn only_a_different_leader_is_a_change() {
        let (mut leaders, start) = (Leaders::default(), Instant::now());
        for (second, leader, expected) in [
            (0, Some("fd00::a"), "[]"),
            (1, None, "[]"),
            (2, Some("fd00::a"), "[]"),
            (100, Some("fd00::b"), "[[fd96::1]:7, [fd00::a]:7]"),
            (101, None, "[]"),
            (102, Some("fd00::c"), "[[fd96::1]:7, [fd00::b]:7]"),
            (103, None, "[]"),
            (200, Some("fd00::d"), "[[fd96::1]:7]"),
        ] {
            let now = start + Duration::from_secs(second);
            let change = leaders.update(&Event::Apply(slice(leader)), now);
            let addresses = change.map(|it| it.addresses).unwrap_or_default();
            assert_eq!(format!("{addresses:?}"), expected, "second {second}");
        }
    }

    #[test]
    fn a_new_list_reveals_changes_and_deletions() {
        let mut leaders = Leaders::default();
        let mut list = |leader: Option<&str>| {
            let item = leader.map(|_| Event::InitApply(slice(leader)));
            let events = [Some(Event::Init), item, Some(Event::InitDone)];
            let events = events.iter().flatten();
            events
                .filter_map(|it| leaders.update(it, Instant::now()))
                .count()
        };
        assert_eq!(list(Some("fd00::a")), 0);
        assert_eq!(list(Some("fd00::b")), 1);
        assert_eq!(list(None), 0);
        assert_eq!(list(Some("fd00::c")), 0);
    }

    #[test]
    fn a_connection_with_data_since_the_change_is_kept() {
        let time = Instant::now();
        let change = LeaderChange {
            service: String::new(),
            addresses: vec![],
            time,
        };
        let is_stale = |after_change, silence, has_received| {
            change.is_stale(&Activity {
                observed: time + Duration::from_millis(after_change),
                silence: Duration::from_millis(silence),
                has_received,
                retransmissions: 0,
            })
        };
        assert!(is_stale(0, 2000, true));
        assert!(!is_stale(0, 500, true));
        assert!(is_stale(600, 1100, true));
        assert!(!is_stale(2000, 1900, true));
        assert!(is_stale(2000, 1900, false));
        assert!(!is_stale(4500, 1000, false));
    }
}
