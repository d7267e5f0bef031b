//! What an agent knows, and what is on its volume.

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
    /// Number of the founding from which it stems.
    pub(super) history: u32,
}

/// Where the engine is.
pub(super) type Phase = EnginePhase;

/// What outlives the pod.
#[derive(Clone, Debug, Default)]
pub(super) struct Volume {
    pub(super) stamp: Option<Stamp>,
    pub(super) view: Option<ClusterView>,
    pub(super) journal: BTreeMap<String, OperationReport>,
    pub(super) data: Option<Data>,
    /// The engine was started here.
    pub(super) started: bool,
    /// The member left; never to be started.
    pub(super) retired: bool,
    /// Files that no agent put there.
    pub(super) foreign: bool,
}

/// A running agent.
#[derive(Clone, Debug)]
pub(super) struct Agent {
    pub(super) member: String,
    pub(super) cluster_uid: String,
    pub(super) address: String,
    pub(super) volume: String,
    /// It serves the manifest of its image and nothing else.
    pub(super) inspection: bool,
    pub(super) phase: Phase,
    pub(super) view: Option<ClusterView>,
    /// Orders that are not done, oldest first, and whether the engine was stopped since.
    pub(super) orders: Vec<(OperationRequest, bool)>,
    /// Operations at work, with the steps that they still need; `None` = for ever.
    pub(super) working: Vec<(OperationRequest, Option<u32>)>,
    /// Operations whose act was begun since the boot.
    pub(super) begun: BTreeSet<String>,
    pub(super) boot_id: String,
    pub(super) revision: u64,
    pub(super) starts: u32,
    pub(super) started_at: Option<i64>,
    pub(super) last_exit: Option<EngineExit>,
    pub(super) data: Option<DataState>,
    pub(super) config: ConfigStatus,
    pub(super) blocked: Option<Blocked>,
    /// `role` and `health` gave no answer at the last poll.
    pub(super) blind: (bool, bool),
    /// The engine is to stay stopped.
    pub(super) held: bool,
}

impl Volume {
    /// What `prepare` would say.
    pub(super) fn content(&self) -> DataState {
        match &self.data {
            _ if self.retired => DataState::Retired,
            None if !self.started => DataState::Fresh,
            Some(_) | None => DataState::Existing,
        }
    }
}

impl Agent {
    /// Its group, once a view says so.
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
                .map(|view| config::wanted(view, &self.member, manifest))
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
