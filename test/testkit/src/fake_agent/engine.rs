//! Simulated engine clusters: bootstrap, membership, leadership and client data.
//!
//! Invariant: a write is acknowledged only if the leader and, where a quorum is required, a
//! majority of voters are running. Every running member of the group then has the write.

use std::collections::{BTreeMap, BTreeSet};

use backlot_standard::manifest::{Elections, Leadership};
use backlot_standard::result::{ClusterHealth, EngineMember, MembershipOutput};

use super::agent::{Agent, GroupId, Phase};
use super::{PodKey, State};

/// Every group of every fake cluster.
#[derive(Debug, Default)]
pub(super) struct Groups(pub(super) BTreeMap<GroupId, Group>);

/// The replicated state of a group.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) bootstraps: u32,
    /// Members by the engine's own id.
    pub(super) members: BTreeMap<String, EngineMember>,
    pub(super) version: u64,
    /// The member that takes writes.
    pub(super) leader: Option<String>,
    pub(super) term: u64,
    /// Number of the newest acknowledged write.
    pub(super) offset: u64,
}

/// Why a simulated engine rejected a client's write.
#[derive(Debug, PartialEq, Eq)]
pub enum WriteError {
    /// The engine's cluster has not been created.
    NotBootstrapped,
    /// At most half of the voting members are running.
    NoQuorum,
    /// The engine requires a leader and has none.
    NoLeader,
    /// All members are stopped.
    NoRunningMember,
}

impl Groups {
    /// Whether an agent's engine takes writes for its group.
    pub(super) fn leads(&self, agent: &Agent) -> bool {
        let group = agent.group().and_then(|id| self.0.get(&id));
        group.is_some_and(|group| group.leader.as_ref() == Some(&agent.member))
    }

    pub(super) fn joined(&self, cluster_uid: &str) -> BTreeSet<String> {
        let groups = self.0.iter().filter(|((uid, ..), _)| uid == cluster_uid);
        groups
            .flat_map(|(_, group)| {
                group
                    .members
                    .values()
                    .filter_map(|member| member.id.clone())
            })
            .collect()
    }
}

impl Group {
    pub(super) fn has(&self, member: &str) -> bool {
        self.members
            .values()
            .any(|known| known.id.as_deref() == Some(member))
    }

    /// Adds a member. Returns its engine ID and whether it was newly added.
    pub(super) fn add(&mut self, member: &str) -> (String, bool) {
        let known = self
            .members
            .values()
            .find(|known| known.id.as_deref() == Some(member));
        if let Some(known) = known {
            return (known.engine_id.clone(), false);
        }
        self.version += 1;
        let engine_id = format!("e{}", self.version);
        let added = EngineMember {
            id: Some(member.to_owned()),
            engine_id: engine_id.clone(),
            vote: true,
            up: None,
        };
        self.members.insert(engine_id.clone(), added);
        (engine_id, true)
    }

    /// Removes a member. Returns whether it was in the group.
    pub(super) fn drop_member(&mut self, member: &str) -> bool {
        let before = self.members.len();
        self.members
            .retain(|_, known| known.id.as_deref() != Some(member));
        let changed = self.members.len() != before;
        self.version += u64::from(changed);
        if self.leader.as_deref() == Some(member) {
            self.leader = None;
        }
        changed
    }
}

impl State {
    /// The members of a group whose engine runs, by member.
    pub(super) fn running(&self, id: &GroupId) -> BTreeMap<String, PodKey> {
        let runs =
            |agent: &Agent| agent.group().as_ref() == Some(id) && agent.phase == Phase::Running;
        let running = self.agents.iter().filter(|(_, agent)| runs(agent));
        running
            .map(|(pod_key, agent)| (agent.member.clone(), pod_key.clone()))
            .collect()
    }

    /// Whether a majority of the group's voters are running, not counting `without`.
    pub(super) fn has_majority(&self, id: &GroupId, without: &[String]) -> bool {
        let Some(group) = self.groups.0.get(id) else {
            return false;
        };
        let running = self.running(id);
        let up =
            |member: &str| running.contains_key(member) && !without.iter().any(|one| one == member);
        let voters: Vec<&EngineMember> = group
            .members
            .values()
            .filter(|member| member.vote)
            .collect();
        let alive = voters
            .iter()
            .filter(|voter| voter.id.as_deref().is_some_and(up))
            .count();
        alive * 2 > voters.len()
    }

    fn needs_majority(&self) -> bool {
        self.image.manifest.membership.quorum
    }

    fn has_leader(&self, id: &GroupId) -> bool {
        let component = self.image.manifest.component(&id.1);
        component.is_some_and(|component| component.leader != Leadership::None)
    }

    /// Runs elections and replication. Returns whether anything changed.
    pub(super) fn run_engines(&mut self) -> bool {
        let ids: Vec<GroupId> = self.groups.0.keys().cloned().collect();
        let mut changed = false;
        for id in ids {
            changed |= self.elect(&id);
            changed |= self.replicate(&id);
        }
        changed
    }

    fn elect(&mut self, id: &GroupId) -> bool {
        if !self.has_leader(id) {
            return false;
        }
        let running = self.running(id);
        let majority = !self.needs_majority() || self.has_majority(id, &[]);
        let by_engine = self.image.manifest.elections == Elections::Engine;
        let best = running
            .iter()
            .filter(|(member, _)| self.groups.0.get(id).is_some_and(|group| group.has(member)))
            .max_by_key(|(member, pod_key)| {
                (
                    self.offset_of(pod_key),
                    std::cmp::Reverse((*member).clone()),
                )
            })
            .map(|(member, _)| member.clone());
        let Some(group) = self.groups.0.get_mut(id) else {
            return false;
        };
        let present = group
            .leader
            .clone()
            .filter(|leader| running.contains_key(leader) && majority);
        let next = match (present, by_engine && majority) {
            (Some(leader), _) => Some(leader),
            (None, true) => best,
            (None, false) => None,
        };
        if next == group.leader {
            return false;
        }
        group.term += u64::from(next.is_some());
        group.leader = next;
        true
    }

    fn offset_of(&self, pod_key: &PodKey) -> u64 {
        let volume = self
            .agents
            .get(pod_key)
            .and_then(|agent| self.volumes.get(&agent.volume));
        volume
            .and_then(|volume| volume.data.as_ref())
            .map_or(0, |data| data.offset)
    }

    /// Copies the newest data of a running member to the members that lag behind.
    fn replicate(&mut self, id: &GroupId) -> bool {
        let running = self.running(id);
        let Some(group) = self.groups.0.get(id) else {
            return false;
        };
        let joined: Vec<String> = running
            .iter()
            .filter(|(member, _)| group.has(member))
            .filter_map(|(_, pod_key)| self.agents.get(pod_key).map(|agent| agent.volume.clone()))
            .collect();
        let newest = joined
            .iter()
            .filter_map(|volume| self.volumes.get(volume)?.data.clone());
        let Some(newest) = newest.max_by_key(|data| data.offset) else {
            return false;
        };
        let mut changed = false;
        for volume in joined {
            let data = &mut self.volumes.entry(volume).or_default().data;
            if data
                .as_ref()
                .is_none_or(|data| data.offset < newest.offset || data.history != newest.history)
            {
                *data = Some(newest.clone());
                changed = true;
            }
        }
        changed
    }

    pub(super) fn write(
        &mut self,
        cluster_uid: &str,
        key: &str,
        value: &str,
    ) -> Result<(), WriteError> {
        self.run_engines();
        let id = self
            .groups
            .0
            .keys()
            .find(|(uid, ..)| uid == cluster_uid)
            .cloned();
        let id = id.ok_or(WriteError::NotBootstrapped)?;
        if self.needs_majority() && !self.has_majority(&id, &[]) {
            return Err(WriteError::NoQuorum);
        }
        if self.has_leader(&id)
            && self
                .groups
                .0
                .get(&id)
                .is_none_or(|group| group.leader.is_none())
        {
            return Err(WriteError::NoLeader);
        }
        let running = self.running(&id);
        let Some(group) = self.groups.0.get_mut(&id) else {
            return Err(WriteError::NotBootstrapped);
        };
        group.offset += 1;
        let (offset, history) = (group.offset, group.bootstraps);
        let holders: Vec<PodKey> = running
            .iter()
            .filter(|(member, _)| group.has(member))
            .map(|(_, pod_key)| pod_key.clone())
            .collect();
        if holders.is_empty() {
            return Err(WriteError::NoRunningMember);
        }
        for pod_key in holders {
            let Some(agent) = self.agents.get(&pod_key) else {
                continue;
            };
            let data = self
                .volumes
                .entry(agent.volume.clone())
                .or_default()
                .data
                .get_or_insert_default();
            data.records.insert(key.to_owned(), value.to_owned());
            (data.offset, data.history) = (offset, history);
        }
        Ok(())
    }

    pub(super) fn membership(&self, id: &GroupId) -> MembershipOutput {
        let running = self.running(id);
        let Some(group) = self.groups.0.get(id) else {
            return MembershipOutput::default();
        };
        let seen = |member: &EngineMember| EngineMember {
            up: Some(
                member
                    .id
                    .as_ref()
                    .is_some_and(|id| running.contains_key(id)),
            ),
            ..member.clone()
        };
        MembershipOutput {
            version: group.version.to_string(),
            members: group.members.values().map(seen).collect(),
        }
    }

    /// The health that the engine reports for a group.
    pub(super) fn verdict(&self, id: &GroupId) -> ClusterHealth {
        let Some(group) = self.groups.0.get(id).filter(|group| group.bootstraps > 0) else {
            return ClusterHealth::Unknown;
        };
        let running = self.running(id);
        let all = group.members.values().all(|member| {
            member
                .id
                .as_ref()
                .is_some_and(|id| running.contains_key(id))
        });
        let leaderless = self.has_leader(id) && group.leader.is_none();
        if (self.needs_majority() && !self.has_majority(id, &[])) || leaderless {
            ClusterHealth::NoQuorum
        } else if all {
            ClusterHealth::Ok
        } else {
            ClusterHealth::Degraded
        }
    }
}
