//! The state of a running engine, shared by the client protocol and the peer protocol.

use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::files::{self, Cluster, Config, Peer};
use super::records::Records;

/// A running engine.
pub struct Engine {
    pub config: Config,
    pub secret: String,
    pub shared: Mutex<State>,
    /// Serializes writes.
    pub writing: Mutex<()>,
}

/// The mutable state of a running engine.
pub struct State {
    pub cluster: Cluster,
    pub records: Records,
    pub settings: std::collections::BTreeMap<String, String>,
    pub leads: bool,
    pub leader: Option<String>,
    /// When the election timer was last reset.
    pub last_contact: Instant,
    /// The member's ordinal, used to stagger election timeouts.
    pub ordinal: u32,
    pub data: std::path::PathBuf,
}

impl Engine {
    /// Locks the state, ignoring mutex poisoning.
    pub fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Whether this member is part of a cluster.
    pub fn is_member(&self) -> bool {
        !self.cluster.retired && self.cluster.id_of(&self.cluster.member).is_some()
    }

    /// Persists the cluster state.
    pub fn save(&self) -> io::Result<()> {
        files::write_json(&Cluster::path(&self.data), &self.cluster)
    }

    /// Becomes a follower in the newer term `term`.
    pub fn step_down(&mut self, term: u64) {
        self.cluster.term = term;
        self.cluster.voted_for = None;
        self.leads = false;
        self.leader = None;
    }

    pub fn add(&mut self, member: &str, address: &str) -> String {
        self.cluster.version += 1;
        let id = format!("e{}", self.cluster.version);
        self.cluster.members.insert(
            id.clone(),
            Peer {
                member: member.to_owned(),
                address: address.to_owned(),
            },
        );
        id
    }

    pub fn move_to(&mut self, id: &str, address: &str) {
        self.cluster.version += 1;
        if let Some(peer) = self.cluster.members.get_mut(id) {
            address.clone_into(&mut peer.address);
        }
    }

    pub fn role(&self) -> String {
        let role = match (self.leads, &self.leader) {
            (true, _) => "leader",
            (false, Some(_)) => "follower",
            (false, None) => "unknown",
        };
        format!(
            "{role} {} {} {}",
            self.cluster.term,
            self.records.offset(),
            self.leads
        )
    }
}
