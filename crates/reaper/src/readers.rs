//! Tracks the read-only Services, and decides which connections to them have lost their member.
//!
//! A socket does not show which member it reached, and a long query is silent too. So only a
//! connection whose peer has stopped acknowledging packets is aborted.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use backlot_api::labels::READ_SERVICE_IP;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt as _;
use kube::runtime::watcher::Event;

use crate::leaders::service_name;
use crate::sockets::Activity;

/// Number of consecutive TCP retransmissions after which the peer counts as unreachable. They take
/// about 13 seconds with Linux's minimum timeout of 200 ms, which doubles each time.
const MAX_RETRANSMISSIONS: u8 = 6;

/// The cluster IP of each read-only Service.
#[derive(Default)]
pub struct ReadServices(HashMap<String, IpAddr>);

impl ReadServices {
    /// Updates the known read-only Services from an EndpointSlice watch event.
    pub fn update(&mut self, event: &Event<EndpointSlice>) {
        match event {
            Event::Apply(slice) | Event::InitApply(slice) => {
                let address = slice.annotations().get(READ_SERVICE_IP);
                if let Some(Ok(address)) = address.map(|it| it.parse()) {
                    self.0.insert(service_name(slice), address);
                }
            }
            Event::Delete(slice) => drop(self.0.remove(&service_name(slice))),
            Event::Init => self.0.clear(),
            Event::InitDone => {}
        }
    }

    /// Returns the cluster IPs of all read-only Services.
    pub fn addresses(&self) -> HashSet<IpAddr> {
        self.0.values().copied().collect()
    }
}

/// Whether the connection's peer has stopped acknowledging packets. TCP probes of a full receive
/// window do not count as retransmissions.
pub fn has_lost_peer(activity: &Activity) -> bool {
    activity.retransmissions >= MAX_RETRANSMISSIONS
}
