//! The read-only model of a replication group that all planners query. It combines the member list
//! in the Database's status with what the agents and the API server currently report.

use std::collections::BTreeSet;

use backlot_api::database::{Change, ChangeKind, GroupStatus, MemberRecord, Revision, Warning};
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::Manifest;
use backlot_standard::operation::{OperationAction, OperationReport, OperationRequest};
use backlot_standard::request::{CallReason, MemberState};
use backlot_standard::result::{ClusterHealth, DataState, HealthOutput, Role};
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::verb::{RunsOn, Verb, VerbRule};
use k8s_openapi::api::core::v1::Pod;

use crate::model::snapshot::{Observed, Snapshot, named};
use crate::model::{names, pods};
use crate::planning::desired::{Desired, DesiredComponent};
use crate::planning::plan::Operation;

/// Seconds that the agent of a restarted member may stay unreachable although its pod has started.
const UNREACHABLE_TIMEOUT_SECONDS: i64 = 60;
/// Seconds that an engine has to catch up after a member starts. After that, degraded health is no
/// longer attributed to the change.
const CATCH_UP_SECONDS: i64 = 60;

/// A replication group (the members of one shard of a component), with its stored status, observed
/// state and desired state.
pub(crate) struct Group<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) desired: &'a Desired,
    pub(crate) component: &'a DesiredComponent,
    /// The replication group's stored status. In the first reconcile, it is reconstructed from
    /// existing volumes.
    pub(crate) record: GroupStatus,
    /// Number of the pod revision (image, resources and placement) that all members should run.
    pub(crate) revision: u32,
    /// The desired pod configuration (revision), and the earlier ones that members still run.
    pub(crate) revisions: Vec<Revision>,
    /// Groups of other components that are part of the same engine's cluster.
    pub(crate) peers: Vec<GroupStatus>,
}

/// The capabilities of a member's image. Members run different images during an update.
#[derive(Clone, Copy)]
pub(crate) struct Image<'a> {
    pub(crate) manifest: &'a Manifest,
    verbs: &'a BTreeSet<Verb>,
    is_proxy: bool,
}

impl Image<'_> {
    pub(crate) fn has(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb) && (!self.is_proxy || verb.runs_on_proxy())
    }

    pub(crate) fn rule(&self, verb: Verb) -> VerbRule {
        self.manifest.rule(verb)
    }
}

/// The current status from a member's agent; `None` if it is unknown or if the agent reports a
/// different volume than the Database's status lists for the member.
pub(crate) fn member_status<'a>(
    snapshot: &'a Snapshot,
    member: &MemberRecord,
) -> Option<&'a MemberStatus> {
    let status = snapshot.agents.get(&member.name)?.known()?;
    let is_own = match (&member.incarnation, &status.incarnation) {
        (Some(recorded), Some(reported)) => recorded == reported,
        (None, _) | (_, None) => true,
    };
    is_own.then_some(status)
}

/// Whether a member belongs to a proxy component, and so holds no data.
pub(crate) fn is_proxy(snapshot: &Snapshot, member: &str) -> bool {
    let mut groups = snapshot.database.status.iter().flat_map(|it| &it.groups);
    groups.any(|group| group.proxy && group.members.iter().any(|it| it.name == member))
}

/// Whether a member's pod is ready although the operator has no health report, for example because
/// the agent is unreachable or has just restarted.
pub(crate) fn serves_without_report(snapshot: &Snapshot, member: &str) -> bool {
    let status = snapshot.agents.get(member).and_then(Observed::known);
    status.is_none_or(|it| it.health.is_none())
        && snapshot.objects.pod(member).is_some_and(pods::is_ready)
}

/// Returns the warnings that `member` reports. While it cannot report, returns those in the
/// Database's status.
pub(crate) fn latest_warnings(snapshot: &Snapshot, member: &str) -> Vec<Warning> {
    let previous = || (snapshot.database.status.iter()).flat_map(|it| it.warnings.clone());
    let mut warnings: Vec<Warning> = match snapshot.agents.get(member) {
        _ if serves_without_report(snapshot, member) => previous().collect(),
        Some(Observed::Unknown(_)) => previous().collect(),
        Some(Observed::Known(status)) => status.warnings.iter().map(Warning::from).collect(),
        Some(Observed::Absent) | None => vec![],
    };
    warnings.retain(|it| it.member == member);
    warnings
}

/// The lowest memory limit that holds a group's data, in bytes, according to its running members.
pub(crate) fn reported_minimum_memory(snapshot: &Snapshot, group: &GroupStatus) -> Option<u64> {
    let reports = group
        .members
        .iter()
        .filter_map(|it| member_status(snapshot, it)?.health.as_ref());
    reports
        .filter_map(|health| health.minimum_memory_bytes)
        .max()
}

/// Whether the engine is running and reports that it can serve its role.
pub(crate) fn is_ready(status: &MemberStatus) -> bool {
    status.engine.phase == EnginePhase::Running
        && status.health.as_ref().is_some_and(|health| health.ready)
}

/// Whether an error, rather than an expected wait, prevents a member's engine from starting.
pub(crate) fn is_start_blocked(
    snapshot: &Snapshot,
    manifest: &Manifest,
    status: &MemberStatus,
) -> bool {
    let Some(blocked) = &status.blocked else {
        return false;
    };
    // Verbs that run after the engine starts may depend on other members and are retried, so their
    // failures are expected until the startup timeout.
    let is_starting = || {
        let limit = i64::from(manifest.startup.max_seconds);
        let started = status.engine.started_at;
        status.engine.phase == EnginePhase::Starting
            && blocked.reason == BlockReason::VerbFailed
            && started
                .is_some_and(|started| (0..limit).contains(&(snapshot.now.as_second() - started)))
    };
    !blocked.reason.parse().is_ok_and(BlockReason::is_waiting) && !is_starting()
}

/// Builds the status entry that marks a member's join as in progress until the member is ready.
pub(crate) fn join_change(member: &str) -> Change {
    Change::new(ChangeKind::Join, member)
}

/// Whether a change in progress explains why its member is not ready: the member was restarted or
/// has just joined, and is still within its startup timeout.
pub(crate) fn is_coming_up(snapshot: &Snapshot, manifest: &Manifest, change: &Change) -> bool {
    let agent = snapshot
        .agents
        .get(&change.member)
        .and_then(Observed::known);
    let pod = snapshot.objects.pod(&change.member);
    let is_up = |pod: &Pod| pod.metadata.deletion_timestamp.is_none() && pods::has_started(pod);
    let limit = if agent.is_none() && pod.is_some_and(is_up) {
        UNREACHABLE_TIMEOUT_SECONDS
    } else {
        i64::from(manifest.startup.max_seconds)
    };
    let now = snapshot.now.as_second();
    let since = change.start_time.as_ref().map(|since| since.0.as_second());
    matches!(
        change.kind,
        ChangeKind::Join | ChangeKind::Restart | ChangeKind::Update
    ) && since.is_none_or(|since| now <= since + limit)
        && !agent.is_some_and(|status| is_start_blocked(snapshot, manifest, status))
}

/// Whether a member's agent currently reports the leader role.
pub(crate) fn reports_leader_role(snapshot: &Snapshot, member: &str) -> bool {
    let status = snapshot.agents.get(member).and_then(Observed::known);
    let role = status.and_then(|status| status.role.as_ref());
    role.is_some_and(|role| role.role == Role::Leader)
}

/// Whether a member is new, joining or joined, as opposed to being removed.
pub(crate) fn stays(member: &MemberRecord) -> bool {
    use MemberState::{Joined, Joining, New};
    matches!(member.state, New | Joining | Joined)
}

impl<'a> Group<'a> {
    /// Returns the part of an operation ID that identifies this replication group.
    pub(crate) fn id_part(&self) -> String {
        format!("{}-{}", self.record.component, self.record.shard)
    }

    /// ID of the operation that bootstraps the group.
    pub(crate) fn bootstrap_id(&self) -> String {
        format!("found/{}/{}", self.id_part(), self.desired.cluster_uid)
    }

    /// The name of the group for use in messages.
    pub(crate) fn display_name(&self) -> String {
        let components = self.desired.manifest.components.iter();
        if !self.record.proxy && components.filter(|it| it.proxy.is_none()).count() == 1 {
            "the cluster".to_owned()
        } else {
            format!("component {}", self.record.component)
        }
    }

    /// Returns the name of the top-level component whose cluster this group joins. Groups with the
    /// same result form one engine cluster.
    pub(crate) fn engine_cluster(&self) -> &str {
        self.desired.manifest.root_component(&self.record.component)
    }

    /// Returns the members of this group and of all other groups in the same engine cluster, as
    /// listed in the status.
    pub(crate) fn cluster_members(&self) -> impl Iterator<Item = &MemberRecord> {
        let peers = self.peers.iter().flat_map(|peer| &peer.members);
        self.record.members.iter().chain(peers)
    }

    /// The group that bootstraps the engine cluster, if it belongs to another component.
    pub(crate) fn bootstrap_group(&self) -> Option<&GroupStatus> {
        let root = self.desired.root(&self.record.component);
        self.peers.iter().find(|peer| peer.component == root)
    }

    pub(crate) fn member(&self, name: &str) -> Option<&MemberRecord> {
        self.cluster_members().find(|member| member.name == name)
    }

    /// The current status from a member's agent. See [`member_status`].
    pub(crate) fn status(&self, member: &str) -> Option<&'a MemberStatus> {
        match self.member(member) {
            Some(record) => member_status(self.snapshot, record),
            None => self.snapshot.agents.get(member)?.known(),
        }
    }

    pub(crate) fn is_running(&self, member: &str) -> bool {
        self.status(member)
            .is_some_and(|status| status.engine.phase == EnginePhase::Running)
    }

    pub(crate) fn is_ready(&self, member: &str) -> bool {
        self.status(member).is_some_and(is_ready)
    }

    /// Whether a member can be relied on while another member is disrupted: its engine is ready,
    /// and its pod is neither terminating nor unready. The pod is checked because an agent's last
    /// status remains visible for a few seconds after its node fails.
    pub(crate) fn is_healthy(&self, member: &str) -> bool {
        let pod = self.snapshot.objects.pod(member);
        let is_terminating = pod.is_some_and(|pod| pod.metadata.deletion_timestamp.is_some());
        self.is_ready(member) && !is_terminating && !self.is_pod_unready(member)
    }

    /// Whether any member reports that the engine cluster is degraded.
    fn is_degraded(&self) -> bool {
        self.cluster_members().any(|member| {
            let health = self.status(&member.name).and_then(|it| it.health.as_ref());
            health.is_some_and(|health| health.cluster == ClusterHealth::Degraded)
        })
    }

    /// Returns a status entry that marks a newly joined member as still catching up; `None` if the
    /// member is ready and the cluster is not degraded.
    pub(crate) fn pending_join(&self, member: &str) -> Option<Change> {
        (!self.is_ready(member) || self.is_degraded()).then(|| join_change(member))
    }

    /// Whether the engine may still be catching up after a change: it reports a degraded cluster
    /// within [`CATCH_UP_SECONDS`] of the change or of the member's start.
    pub(crate) fn is_catching_up(&self, change: &Change) -> bool {
        let since = change.start_time.as_ref().map(|since| since.0.as_second());
        let status = self.status(&change.member);
        let started = since.max(status.and_then(|status| status.engine.started_at));
        let now = self.snapshot.now.as_second();
        // A member's clock may be wrong.
        started.is_some_and(|started| (0..CATCH_UP_SECONDS).contains(&(now - started)))
            && self.is_degraded()
    }

    /// Whether other members may depend on a member's engine: it has joined and is running, or its
    /// pod has started and its state is unknown.
    pub(crate) fn may_be_needed(&self, member: &MemberRecord) -> bool {
        let pod = self.snapshot.objects.pod(&member.name);
        match self.status(&member.name) {
            Some(status) => {
                status.engine.phase == EnginePhase::Running
                    && matches!(member.state, MemberState::Joined | MemberState::Leaving)
            }
            None => pod.is_some_and(pods::has_started),
        }
    }

    fn is_pod_unready(&self, member: &str) -> bool {
        let pod = self.snapshot.objects.pod(member);
        let status = pod.and_then(|pod| pod.status.as_ref());
        let mut conditions = status
            .into_iter()
            .flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "False")
    }

    /// Identity of the volume that a member reports; empty for a stateless member.
    pub(crate) fn volume_identity(&self, status: &MemberStatus) -> Option<String> {
        let none = || self.component.declared.stateless.then(String::new);
        status.incarnation.clone().or_else(none)
    }

    /// Returns the name of a claim that held the member's data and no longer exists.
    pub(crate) fn lost_claim(&self, member: &MemberRecord) -> Option<String> {
        let component = self
            .desired
            .manifest
            .component(&self.component_of(&member.name));
        if component.is_some_and(|component| component.stateless) {
            return None;
        }
        member.incarnation.as_ref()?;
        names::claims(&self.desired.manifest, &member.name)
            .into_values()
            .find(|claim| self.snapshot.objects.claim(claim).is_none())
    }

    /// Whether the member's data is lost: its claim or node is gone, or its volume was replaced or
    /// retired. Data on a different volume never counts as the member's data.
    pub(crate) fn has_lost_volume(&self, member: &MemberRecord) -> bool {
        let agent = self.snapshot.agents.get(&member.name);
        let reported = agent
            .and_then(Observed::known)
            .and_then(|status| status.incarnation.as_ref());
        let is_replaced = || {
            let recorded = member.incarnation.as_ref();
            recorded.zip(reported).is_some_and(|(own, now)| own != now)
        };
        // The member was removed from the engine cluster, possibly by hand. The engine will not
        // accept this volume's data again.
        let is_retired = || {
            let status = agent.and_then(Observed::known);
            status.is_some_and(|status| status.data == Some(DataState::Retired))
        };
        self.lost_claim(member).is_some()
            || is_replaced()
            || is_retired()
            || self.has_lost_node(&member.name) == Some(true)
    }

    /// The volumes of a member whose pod is unschedulable. One of these volumes may be on a
    /// permanently lost node.
    pub(crate) fn unschedulable_volumes(&self, member: &str) -> Vec<String> {
        let pod = self.snapshot.objects.pod(member);
        if pod.and_then(pods::unschedulable).is_none() {
            return vec![];
        }
        let claims = names::claims(&self.desired.manifest, member).into_values();
        let claims = claims.filter_map(|claim| self.snapshot.objects.claim(&claim));
        let volumes = claims.filter_map(|claim| claim.spec.as_ref()?.volume_name.clone());
        volumes.collect()
    }

    /// Whether a node that holds a volume of the member is permanently lost; `None` if unknown.
    pub(crate) fn has_lost_node(&self, member: &str) -> Option<bool> {
        let homes = &self.snapshot.answers.volume_nodes;
        let mut is_known = true;
        for volume in self.unschedulable_volumes(member) {
            match homes.get(&volume) {
                Some(Observed::Absent) => return Some(true),
                Some(Observed::Known(())) => {}
                Some(Observed::Unknown(_)) | None => is_known = false,
            }
        }
        is_known.then_some(false)
    }

    /// Whether a claim of the member is terminating and will disappear with the member's pod.
    pub(crate) fn is_volume_deleted(&self, member: &str) -> bool {
        let claims = names::claims(&self.desired.manifest, member).into_values();
        let mut claims = claims.filter_map(|claim| self.snapshot.objects.claim(&claim));
        claims.any(|claim| claim.metadata.deletion_timestamp.is_some())
    }

    fn component_of(&self, member: &str) -> String {
        let has = |group: &&GroupStatus| group.members.iter().any(|known| known.name == member);
        let peer = self.peers.iter().find(has);
        peer.unwrap_or(&self.record).component.clone()
    }

    /// The leader recorded in status or, if there is none, a member that reports the leader role.
    pub(crate) fn leader(&self) -> Option<String> {
        let self_reported = || {
            let mut members = self.cluster_members();
            members.find(|member| reports_leader_role(self.snapshot, &member.name))
        };
        let decided = self.record.leader.clone();
        decided.or_else(|| self_reported().map(|member| member.name.clone()))
    }

    /// The leader, if it is running and reports the leader role. A newly designated leader may not
    /// have assumed the role yet.
    pub(crate) fn acting_leader(&self) -> Option<String> {
        let is_acting =
            |leader: &String| self.is_running(leader) && reports_leader_role(self.snapshot, leader);
        self.leader().filter(is_acting)
    }

    /// Whether the Secret with the user's files that have this digest is missing, so that a pod that
    /// mounts it cannot start.
    pub(crate) fn lacks_files(&self, digest: &str) -> bool {
        let name = names::files_secret(&self.desired.name, digest);
        !digest.is_empty() && named(&self.snapshot.objects.files, &name).is_none()
    }

    pub(crate) fn is_leader(&self, member: &str) -> bool {
        self.record.leader.as_deref() == Some(member) || reports_leader_role(self.snapshot, member)
    }

    /// Joined members other than `subject` whose engine is up, the leader first.
    pub(crate) fn survivors(&self, subject: &str) -> Vec<&MemberRecord> {
        let leader = self.leader();
        let mut members: Vec<_> = self
            .cluster_members()
            .filter(|member| member.name != subject && member.state == MemberState::Joined)
            .filter(|member| self.is_running(&member.name))
            .collect();
        members.sort_by_key(|member| (leader.as_deref() != Some(&member.name), member.ordinal));
        members
    }

    /// The image that a member runs, or the desired image if that image's manifest is unknown.
    pub(crate) fn image(&self, member: &str) -> Image<'a> {
        let recorded = || {
            let revision =
                self.revision_of(self.record.members.iter().find(|m| m.name == member)?)?;
            self.snapshot.images.get(&revision.image)
        };
        // Prefer the pod's image, because the record is updated before the pod is replaced.
        let pod = self.snapshot.objects.pod(member);
        let own = pod.and_then(|pod| self.snapshot.images.get(pods::image(pod)?));
        own.or_else(recorded).map_or(
            Image {
                manifest: &self.desired.manifest,
                verbs: &self.desired.verbs,
                is_proxy: self.record.proxy,
            },
            |image| Image {
                manifest: &image.manifest,
                verbs: &image.verbs,
                is_proxy: self.record.proxy,
            },
        )
    }

    /// Returns the pod configuration (revision) that the status assigns to a member.
    pub(crate) fn revision_of(&self, member: &MemberRecord) -> Option<&Revision> {
        self.revisions
            .iter()
            .find(|known| known.number == member.revision)
    }

    /// The pod configuration (revision) that all members should run.
    pub(crate) fn desired_revision(&self) -> Option<&Revision> {
        self.revisions
            .iter()
            .find(|known| known.number == self.revision)
    }

    /// Selects the member that runs the image command `verb` on behalf of the member `subject`, as
    /// the manifest of `subject`'s image specifies. Returns `None` if no member is eligible now.
    pub(crate) fn executor_for(&self, verb: Verb, subject: &str) -> Option<String> {
        let first = || {
            let mut survivors = self.survivors(subject).into_iter();
            let able = survivors.find(|member| self.image(&member.name).has(verb))?;
            Some(able.name.clone())
        };
        match self.image(subject).rule(verb).runs_on {
            RunsOn::Self_ => self.status(subject).map(|_| subject.to_owned()),
            RunsOn::Leader => self.acting_leader(),
            RunsOn::Survivor | RunsOn::Any | RunsOn::Every => first(),
        }
    }

    /// Whether joined members other than `subject` exist and none of them implements `verb`. This
    /// can happen during an update, when members run different images.
    pub(crate) fn others_lack_verb(&self, verb: Verb, subject: &str) -> bool {
        let others = self
            .cluster_members()
            .filter(|member| member.name != subject && member.state == MemberState::Joined);
        let mut others = others.peekable();
        others.peek().is_some() && !others.any(|member| self.image(&member.name).has(verb))
    }

    /// The report of operation `id`. Only the member that executes the operation is consulted.
    pub(crate) fn operation_report(&self, member: &str, id: &str) -> Option<&'a OperationReport> {
        let status = self.snapshot.agents.get(member)?.known()?;
        status.operations.iter().find(|report| report.id == id)
    }

    /// Builds a request for `member` to run an image command that concerns the member `subject`.
    pub(crate) fn operation(
        &self,
        member: &str,
        id: &str,
        act: OperationAction,
        reason: CallReason,
        subject: &str,
    ) -> Operation {
        let via = self.survivors(subject).first().map(|via| via.name.clone());
        Operation {
            member: member.to_owned(),
            request: OperationRequest {
                id: id.to_owned(),
                operator_epoch: self.snapshot.operator.epoch,
                view_generation: 0,
                act,
                reason,
                subject: (member != subject).then(|| subject.to_owned()),
                via: via.filter(|via| via != member),
                params: serde_json::Map::new(),
            },
        }
    }

    /// Returns the group's member changes of the given kind that are in progress.
    pub(crate) fn changes(&self, kind: ChangeKind) -> impl Iterator<Item = &Change> {
        self.record
            .changes
            .iter()
            .filter(move |change| change.kind == kind)
    }

    pub(crate) fn change(&self, kind: ChangeKind, member: &str) -> Option<&Change> {
        self.changes(kind).find(|change| change.member == member)
    }

    /// Whether a member change, such as a join, removal or restart, is in progress in this
    /// replication group.
    pub(crate) fn is_changing(&self) -> bool {
        use MemberState::{Joining, Leaving, Left};
        let is_in_transition =
            |member: &MemberRecord| matches!(member.state, Joining | Leaving | Left);
        self.record.bootstrapped
            && (self.record.members.iter().any(is_in_transition) || !self.record.changes.is_empty())
    }
}

/// Returns the reasons that the image's health check gave for its result, or an empty string if it
/// gave none.
pub(crate) fn reasons(health: &HealthOutput) -> String {
    if health.message.is_empty() {
        health.reasons.join(", ")
    } else {
        health.message.clone()
    }
}

/// Describes the cluster health that an engine reports.
pub(crate) fn describe_health(health: &HealthOutput) -> String {
    let state = match health.cluster {
        ClusterHealth::Ok => "the cluster is healthy",
        ClusterHealth::Degraded => "the cluster is degraded",
        ClusterHealth::PartlyLost => "part of the data is not available",
        ClusterHealth::NoQuorum => "the cluster has no quorum",
        ClusterHealth::Unknown => "the state of the cluster is not known",
    };
    let reasons = reasons(health);
    if reasons.is_empty() {
        state.to_owned()
    } else {
        format!("{state} ({reasons})")
    }
}
