//! Runtime state for busy engines, stuck engines and stalled volumes.

use std::time::Duration;

use backlot_standard::manifest::Manifest;
use backlot_standard::request::{Member, MemberState};
use backlot_standard::result::{ClusterHealth, HealthOutput, ProcessHealth};
use backlot_standard::status::Blocked;

use super::{State, fresh};

const DEFAULT_HANG_TIMEOUT_SECONDS: u32 = 30;
/// How long an engine with built-in leader election may need to detect a killed peer and elect a
/// new leader.
const TAKEOVER: Duration = Duration::from_secs(30);

/// Why a health check found the engine unable to serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// The engine did not answer, but its threads are working.
    Busy,
    /// The image's `health` verb reported that the engine responds but cannot serve any client.
    Stuck,
    /// The image's `health` verb failed or timed out, and the engine's threads are idle.
    Silent,
}

impl State {
    /// How long a volume or the engine may hang before other members take over.
    pub fn hang_timeout(&self) -> Duration {
        let configured = self
            .view
            .as_ref()
            .and_then(|held| held.view.hang_timeout_seconds);
        Duration::from_secs(configured.unwrap_or(DEFAULT_HANG_TIMEOUT_SECONDS).into())
    }

    /// Whether members have a CPU limit.
    pub fn has_cpu_limit(&self) -> bool {
        let mut components = self
            .view
            .iter()
            .flat_map(|held| held.view.components.values());
        components.any(|it| it.resources.cpu_millis > 0)
    }

    /// The other joined members of this member's group.
    pub fn group_peers(&self, member: &str) -> Vec<Member> {
        let (Some(held), (Some(own), _)) = (&self.view, self.own(member)) else {
            return vec![];
        };
        let is_peer = |other: &&Member| {
            other.id != own.id
                && other.state == MemberState::Joined
                && (&other.component, other.shard) == (&own.component, own.shard)
        };
        held.view.members.iter().filter(is_peer).cloned().collect()
    }

    /// Whether this member could take over from an unresponsive member. It need not be ready,
    /// because a follower of an unresponsive leader may be unready for that reason.
    pub fn can_take_over(&self) -> bool {
        self.is_running()
            && self.stalled_volumes.is_empty()
            && (self.engine.symptom.is_none() || self.is_busy())
    }

    /// Whether the engine may be electing a replacement for an unresponsive member right now. The
    /// agent must poll the engine's role to learn the result.
    pub fn is_taking_over(&self) -> bool {
        let agreed_at = self.engine.takeover_agreed_at;
        // Frequent polls must not shorten the time after which an engine counts as hung.
        self.engine.hung_polls == 0 && agreed_at.is_some_and(|at| at.elapsed() < TAKEOVER)
    }

    /// Whether the engine was too busy to answer the last poll.
    pub fn is_busy(&self) -> bool {
        matches!(self.engine.symptom, Some((Symptom::Busy, _)))
    }

    /// Describes the first volume that no longer completes writes, if there is one.
    pub fn volume_stall(&self) -> Option<Blocked> {
        self.stalled_volumes.first().map(|volume| Blocked {
            reason: "VolumeStalled".to_owned(),
            message: format!(
                "writes to volume {volume} are hanging. Check the node and its storage"
            ),
        })
    }

    /// Returns the latest `health` output, adjusted for a stalled volume or an overloaded engine.
    pub fn reported_health(&self, manifest: &Manifest) -> Option<HealthOutput> {
        let answer = fresh(self.health.as_ref(), manifest);
        if let Some(stall) = self.volume_stall().filter(|_| self.is_running()) {
            return Some(HealthOutput {
                process: answer.map_or(ProcessHealth::Hung, |it| it.process),
                ready: false,
                cluster: ClusterHealth::Unknown,
                reasons: vec![stall.reason],
                message: stall.message,
                stuck_seconds: None,
                data_version: None,
                minimum_memory_bytes: None,
                pending_restart: vec![],
            });
        }
        let mut health = answer?.clone();
        if self.is_busy() && self.is_running() {
            if !self.is_degraded() {
                health.cluster = ClusterHealth::Degraded;
            }
            health.reasons.push("Overloaded".to_owned());
            "the engine is too busy to answer health checks. Reduce the load or raise spec.resources".clone_into(&mut health.message);
        }
        Some(health)
    }
}
