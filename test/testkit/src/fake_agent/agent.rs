//! The in-memory state and the volume of a fake agent.

use std::collections::{BTreeMap, BTreeSet};

use backlot_member::config;
use backlot_member::volume::Stamp;
use backlot_standard::manifest::Manifest;
use backlot_standard::operation::{OperationReport, OperationRequest};
use backlot_standard::request::Member;
use backlot_standard::result::DataState;
use backlot_standard::status::{Blocked, ConfigStatus, EngineExit, EnginePhase};
use backlot_standard::view::{ClusterView, GroupView};

/// A group: (cluster UID, component, shard).
pub(super) type GroupId = (String, String, u32);

/// A member's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Data {
    pub(super) records: BTreeMap<String, String>,
    pub(super) offset: u64,
    /// Sequence number of the bootstrap that this data originates from.
    pub(super) history: u32,
}

/// The lifecycle phase of the engine.
pub(super) type Phase = EnginePhase;

/// Persistent state that outlives the pod.
#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    pub(super) stamp: Option<Stamp>,
    pub(super) view: Option<ClusterView>,
    pub(super) journal: BTreeMap<String, OperationReport>,
    pub(super) data: Option<Data>,
    /// Whether an engine has been started on this volume.
    pub(super) started: bool,
    /// Whether the member has left the cluster and must never start again.
    pub(super) retired: bool,
    /// Whether the volume contains files that no agent created.
    pub(super) foreign: bool,
}

/// A running agent.
#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) member: String,
    pub(super) cluster_uid: String,
    pub(super) address: String,
    pub(super) volume: String,
    /// Whether this is an inspection pod, which only serves the image's manifest.
    pub(super) inspection: bool,
    pub(super) phase: Phase,
    pub(super) view: Option<ClusterView>,
    /// Pending lifecycle operations, such as a restart, oldest first. The flag is set once the
    /// engine has stopped for that operation.
    pub(super) orders: Vec<(OperationRequest, bool)>,
    /// Running operations and their remaining steps. `None` means that the operation hangs.
    pub(super) working: Vec<(OperationRequest, Option<u32>)>,
    /// IDs of the operations started since the agent booted.
    pub(super) begun: BTreeSet<String>,
    pub(super) boot_id: String,
    pub(super) revision: u64,
    pub(super) starts: u32,
    pub(super) started_at: Option<i64>,
    pub(super) last_exit: Option<EngineExit>,
    pub(super) data: Option<DataState>,
    pub(super) config: ConfigStatus,
    pub(super) blocked: Option<Blocked>,
    /// Whether the last polls of `role` and `health` failed.
    pub(super) poll_failed: (bool, bool),
    /// Whether the engine must stay stopped.
    pub(super) held: bool,
}

impl Volume {
    /// The data state that `prepare` would report.
    pub(super) fn content(&self) -> DataState {
        match &self.data {
            _ if self.retired => DataState::Retired,
            None if !self.started => DataState::Fresh,
            Some(_) | None => DataState::Existing,
        }
    }
}

impl Agent {
    /// The member's group, or `None` until a view lists the member.
    pub(super) fn group(&self) -> Option<GroupId> {
        let member = self.own()?;
        Some((
            self.cluster_uid.clone(),
            member.component.clone(),
            member.shard,
        ))
    }

    pub(super) fn own(&self) -> Option<&Member> {
        self.view.as_ref()?.member(&self.member)
    }

    pub(super) fn group_view(&self) -> Option<&GroupView> {
        self.view.as_ref()?.group_of(self.own()?)
    }

    pub(super) fn start(&mut self, now: i64, manifest: &Manifest) {
        self.phase = Phase::Starting;
        self.blocked = None;
        self.starts += 1;
        self.started_at = Some(now);
        let view = self.view.as_ref();
        self.config = ConfigStatus {
            applied_generation: view.map(|view| view.generation),
            applied: view
                .map(|view| config::desired_settings(view, &self.member, manifest))
                .unwrap_or_default(),
            ..ConfigStatus::default()
        };
    }

    pub(super) fn stop(&mut self, phase: Phase, code: i32, now: i64) {
        self.phase = phase;
        if let Some((_, stopped)) = self.orders.first_mut() {
            *stopped = true;
        }
        self.last_exit = Some(EngineExit {
            code: Some(code),
            signal: None,
            at: now,
            output_tail: String::new(),
        });
    }
}
