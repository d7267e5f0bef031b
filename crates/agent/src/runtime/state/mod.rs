//! The runtime's shared state. [`crate::runtime::Runtime::update`] modifies the state and wakes all
//! tasks that watch it.

mod hangs;
mod link;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use backlot_election::{Input, MemberId, Order as ElectionOrder, Register};
use backlot_member::back_off;
use backlot_member::config::Listeners;
use backlot_member::config::{self, Values};
use backlot_member::election::{self, LeaderMode};
use backlot_member::last_good::LastGood;
use backlot_member::lifecycle::Order;
use backlot_member::volume::Volume;
use backlot_standard::accounts::AppliedAccounts;
use backlot_standard::backup::LogStatus;
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::{DurabilityLevel, Manifest};
use backlot_standard::request::{Member, VolumeHistory};
use backlot_standard::result::{ClusterHealth, DataState, HealthOutput, RoleOutput};
use backlot_standard::rotation::AppliedRotation;
use backlot_standard::status::{Blocked, ElectionStatus, EngineExit, EnginePhase};
use backlot_standard::tls::AppliedTls;
use backlot_standard::verb::Verb;
use backlot_standard::view::GroupView;
use serde::{Deserialize, Serialize};

use crate::protocol::Running;
use crate::runtime::image::Image;
use crate::runtime::verb::warnings::Warnings;
use crate::runtime::view::VerifiedView;
pub use hangs::Symptom;
pub use link::{LinkInputs, LinkResult, LinkState, SEEDED};

/// Reason reported when the engine is stopped to end its current role. Such a stop does not count
/// as a crash.
pub const DEPOSED: &str = "the engine must give up its role as leader";

/// How long a leader election counts as in progress after it last assigned a role to the engine.
const ELECTION: Duration = Duration::from_secs(10);

/// How long the agent expects a follow-up role change, such as setting the required write
/// acknowledgements after a promotion.
const NEXT_ORDER: Duration = Duration::from_millis(500);

/// Name of the file that stores the last settings with which the engine worked. See
/// [`State::last_good`].
pub const LAST_GOOD: &str = "settings.json";

/// Name of the file that stores the election term in which the data was cloned. See
/// [`State::copied_in`].
pub const COPIED_IN: &str = "copied-in.json";

/// All mutable state of the agent's runtime process.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct State {
    /// The members and settings that the operator last sent (the cluster view).
    pub view: Option<VerifiedView>,
    /// Whether the operator's current configuration has yet to be written to the volume.
    pub view_unsaved: bool,
    /// Highest operator epoch received. Lower epochs come from an operator replica that is no
    /// longer the leader.
    pub seen_epoch: u64,
    /// The role that leader election assigned to this member.
    /// `None` if the agents hold no elections.
    pub election: Option<ElectionOrder>,
    /// When the election last changed the engine's desired role.
    pub ordered_at: Option<Instant>,
    /// When a verb that sets the engine's role last returned.
    pub role_set_at: Option<Instant>,
    /// The term, leader and voters that the members last agreed on.
    pub register: Option<Register>,
    /// How full the volumes are, by name.
    pub usage: BTreeMap<String, Usage>,
    /// Names of the volumes on which a periodic test write has not completed in time.
    pub stalled_volumes: BTreeSet<String>,
    /// Set while a forced recovery is pending that makes this member the leader without an
    /// election. The new election term must exceed this value.
    pub force_after_term: Option<u64>,
    /// Memory limit in bytes after an in-place resize, capped at the desired size; 0 if not
    /// resized.
    pub raised_memory: u64,
    /// The log archiver's latest report on whether the backups and archived log are restorable.
    pub archive: Option<backlot_standard::backup::ArchiveReport>,
    /// The latest progress report of a mover.
    pub transfer: Option<backlot_standard::backup::TransferReport>,
    /// The data that a running verb has written to the volumes.
    pub loading: Option<backlot_standard::operation::Throughput>,
    /// When the container began to terminate, in Unix seconds. Set only if this member was the
    /// leader at that time.
    pub led_until: Option<i64>,
    /// Set while the agent waits for its final log segments to be archived.
    pub log_tail: Option<backlot_standard::backup::LogTail>,
    /// Progress of log archiving on this member, if archiving is active.
    pub log: Option<LogStatus>,
    /// Whether other members still consider this member the leader.
    pub leads: bool,
    /// A pending switchover or recovery request for the election.
    pub request: Option<Input>,
    /// Whether a switchover or recovery request is in progress.
    pub requested: bool,
    /// The durability level that this member guarantees for committed writes while it is the
    /// leader.
    pub promises: Option<DurabilityLevel>,
    /// Election term of the leader from which this member last copied all data.
    pub copied_in: Option<u64>,
    /// This member's state in a replication link to another database.
    pub link: LinkState,
    /// The state of the import step that this member runs.
    pub import: Option<backlot_standard::import::ImportReport>,
    /// Whether the data volume belongs to this member, belongs to another member or is unusable.
    pub volume: Volume,
    /// Whether an engine start, a bootstrap or a restore has happened on the volume.
    pub history: VolumeHistory,
    /// The state of the engine's process.
    pub engine: Engine,
    /// The state of the data on the volume, as reported by the `prepare` verb. `None` if that verb
    /// has not run since the engine last exited.
    pub data: Option<DataState>,
    /// The state of the data on the volume, as last reported by the image's `prepare` verb.
    pub reported_data: Option<DataState>,
    /// The latest output of the image's `role` verb.
    pub role: Option<Observed<RoleOutput>>,
    /// The latest output of the image's `health` verb.
    pub health: Option<Observed<HealthOutput>>,
    /// Why the last `render` or `reconfigure` failed.
    pub config_error: Option<String>,
    /// The last known good settings and any rejected settings.
    pub last_good: LastGood,
    /// Why the agent cannot start the engine or proceed with its setup, if it is blocked.
    pub blocked: Option<Blocked>,
    /// Why the election lets this member neither lead nor follow.
    pub election_blocked: Option<Blocked>,
    /// Pending operations that start or stop the engine, oldest first.
    pub orders: VecDeque<PendingOrder>,
    /// The error message if the image's `post-start` verb found that the data does not belong to
    /// this member.
    pub rejected: Option<String>,
    /// Whether the engine must stay stopped.
    pub held: bool,
    /// Whether the container is terminating.
    pub terminating: bool,
    /// Whether another container holds the volume lock.
    pub volume_in_use: bool,
    /// Whether the agent's supervisor process is unresponsive.
    pub supervisor_silent: bool,
    /// State of the current engine run.
    pub session: Session,
    /// Earliest time at which a failed step in starting the engine may be retried.
    pub pause_until: Option<Instant>,
    /// Number of consecutive failed steps in starting the engine. Determines the retry backoff.
    pub failures: u32,
    /// Warnings from the image's verbs.
    pub warnings: Warnings,
    /// Counters for the metrics.
    pub counters: Counters,
}

/// A verb's output with the time of its arrival.
#[derive(Clone, Debug)]
pub struct Observed<T> {
    /// The parsed output of the verb.
    pub value: T,
    /// When the output was received.
    pub at: Instant,
}

impl<T> Observed<T> {
    /// Wraps an output that was just received.
    pub fn now(value: T) -> Option<Self> {
        Some(Self {
            value,
            at: Instant::now(),
        })
    }
}

/// The engine's process as the runtime sees it.
#[derive(Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Engine {
    /// The running process, if any.
    pub running: Option<Running>,
    /// When the agent's runtime process first observed the running engine.
    pub since: Option<Instant>,
    /// Whether the engine is being stopped gracefully.
    pub stopping: bool,
    /// Whether the engine failed to exit on the first signal when it was last stopped.
    pub was_forced: bool,
    /// Whether the agent is running an image verb that must finish before the engine starts.
    pub preparing: bool,
    /// Whether the engine crashed and has not been restarted yet.
    pub crashed: bool,
    /// Why the engine must be restarted.
    pub restart_reason: Option<&'static str>,
    /// Number of consecutive health checks that reported the engine as hung.
    pub hung_polls: u32,
    /// When the current series of health checks that report the engine as hung began.
    pub hung_since: Option<Instant>,
    /// The problem (busy, stuck or unresponsive) that consecutive health polls found, and when it
    /// began.
    pub symptom: Option<(Symptom, Instant)>,
    /// When this member last agreed to take over from a hanging peer.
    pub takeover_agreed_at: Option<Instant>,
    /// Number of consecutive failed health checks of the engine.
    pub silent_polls: u32,
    /// Number of consecutive health checks in which this follower's engine was not ready.
    pub unready_polls: u32,
    /// Whether a switchover is waiting for this member's replication position. If so, the next poll
    /// skips the health check to read the position sooner.
    pub position_requested: bool,
    /// Number of consecutive engine crashes.
    pub crashes: u32,
    /// Number of consecutive failed engine starts whose output indicated corrupt data.
    pub corrupt_starts: u32,
    /// Number of engine starts in this container.
    pub starts: u32,
    /// When the engine last started, in Unix seconds.
    pub started_at: Option<i64>,
    /// The engine's last exit.
    pub last_exit: Option<EngineExit>,
}

/// A requested operation that starts or stops the engine and has not finished yet.
#[derive(Clone, Debug)]
pub struct PendingOrder {
    /// Operation id.
    pub id: String,
    /// The requested action.
    pub order: Order,
    /// Whether the engine has been stopped since this operation was requested.
    pub stopped: bool,
}

/// State of one engine run. Saved on tmpfs, so that it survives a runtime restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Session {
    /// Random identifier of this run of the container.
    pub boot_id: String,
    /// Number of engine starts in this container so far, which identifies one run of the engine.
    pub starts: u32,
    /// Whether the engine was started to bootstrap the cluster.
    pub bootstrapping: bool,
    /// Whether log archiving has been enabled since before the engine started.
    pub spools: bool,
    /// Whether the image's health check has reported the engine as up since it started.
    pub up: bool,
    /// Whether the image's `post-start` verb has succeeded.
    pub post_started: bool,
    /// The configuration settings that are in effect in the running engine.
    pub applied: BTreeMap<String, String>,
    /// Settings that the engine was last started or reconfigured with.
    pub sent_settings: BTreeMap<String, String>,
    /// Whether a `reconfigure` began without succeeding, so the engine's settings are uncertain.
    pub reconfiguring: bool,
    /// The increased memory limit, in bytes, that the engine was reconfigured to use after an
    /// in-place pod resize; 0 if there was none.
    pub raised_memory: u64,
    /// The TLS settings and external address with which the engine was started.
    pub listeners: Listeners,
    /// The TLS configuration that the image's `reconfigure` verb has confirmed.
    pub tls: Option<AppliedTls>,
    /// The result of the last attempt to apply user accounts to the engine with the `account` verb.
    pub accounts: Option<AppliedAccounts>,
    /// Whether the engine must restart to end access that the `account` verb has revoked.
    pub accounts_need_restart: bool,
    /// Whether a database object has changed since the accounts were applied.
    pub are_accounts_stale: bool,
    /// The credential rotation step that was last attempted.
    pub rotation: Option<AppliedRotation>,
    /// The durability level that is in effect in the running engine.
    pub durability: Option<DurabilityLevel>,
    /// Generation of the operator's configuration whose settings are in effect.
    pub applied_generation: u64,
    /// Names of the settings that take effect only after a restart.
    pub pending_restart: Vec<String>,
    /// The group membership that was last sent to the engine.
    pub members: String,
    /// Whether the engine was promoted and not demoted since.
    pub promoted: bool,
    /// The leader that the engine was last configured to follow.
    pub followed: Option<String>,
    /// The elected role that was last sent to the engine. It may be only partly applied.
    pub current_order: ElectionOrder,
    /// Whether the engine has fully applied the role that was last sent to it (`current_order`).
    pub is_done: bool,
    /// The leader mode (writing, mirroring or fenced) that was last sent to the engine.
    pub current_mode: LeaderMode,
    /// Whether the engine has finished becoming the leader in `current_mode`.
    /// A later change of the required write acknowledgements may still be pending.
    pub has_led: bool,
    /// Set to the leader's election term if the engine cannot replicate from that leader with its
    /// current data.
    pub too_far_behind: Option<u64>,
}

/// File system usage of a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Bytes used.
    pub used: u64,
    /// Bytes used plus bytes available to the engine.
    pub size: u64,
    /// Total size in bytes, which changes only when the volume is expanded.
    pub whole: u64,
    /// The highest volume usage threshold reached, in percent: 80, 90, 95 or the threshold for
    /// automatic volume expansion.
    pub step: Option<u8>,
}

/// Counters for the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Total number of calls of the image's verbs.
    pub verb_calls: u64,
    /// Number of verb calls that neither succeeded nor reported work in progress.
    pub verb_failures: u64,
    /// Unplanned engine exits.
    pub crashes: u64,
}

impl Session {
    /// Records that the verb that changes the engine's role has succeeded.
    pub fn finish(&mut self, verb: Verb) {
        self.is_done = true;
        self.has_led = matches!(verb, Verb::Promote | Verb::Acks | Verb::LinkFollow);
        if verb == Verb::Follow {
            // An image without the verb `clone` replaced the data just now.
            self.too_far_behind = None;
        } else if !self.has_led {
            self.current_order = ElectionOrder::Fence;
        }
    }

    /// Records that the engine is being given the role `order`. From now on, the engine may have
    /// that role even if the change fails.
    pub fn begin(&mut self, order: &ElectionOrder, mode: LeaderMode) {
        self.has_led &=
            self.current_mode == mode && matches!(self.current_order, ElectionOrder::Lead { .. });
        self.current_mode = mode;
        (self.current_order, self.is_done) = (order.clone(), false);
    }
}

impl State {
    /// Returns the entries of this member and its group in the operator's configuration.
    pub fn own(&self, member: &str) -> (Option<&Member>, Option<&GroupView>) {
        let Some(held) = &self.view else {
            return (None, None);
        };
        let own = held.view.member(member);
        (own, own.and_then(|own| held.view.group_of(own)))
    }

    /// Whether the election requires a `clone` of the leader's data before the next start.
    pub fn needs_copy(&self, image: &Image) -> bool {
        match &self.election {
            Some(ElectionOrder::Follow {
                rebuild: true,
                term,
                ..
            }) => image.has(Verb::Clone) && self.copied_in != Some(*term),
            _ => false,
        }
    }

    /// Returns the members of `member`'s group that can take part in leader elections, with their
    /// voter IDs.
    pub fn electorate(&self, member: &str) -> Vec<(MemberId, &Member)> {
        let (Some(held), (_, Some(group))) = (&self.view, self.own(member)) else {
            return vec![];
        };
        election::members(&held.view, group).collect()
    }

    /// The election's result, for the member's status.
    pub fn election_status(&self, member: &str) -> Option<ElectionStatus> {
        let register = self.register.as_ref()?;
        let held = self.view.as_ref()?;
        let (_, group) = self.own(member);
        let name = |id: MemberId| {
            // Match by ordinal, to include members that have left or have a new volume.
            let mut members = held.view.members.iter();
            let is_match = |known: &&Member| {
                known.ordinal == u32::from(id.ordinal)
                    && held
                        .view
                        .group_of(known)
                        .is_some_and(|of| Some(of) == group)
            };
            members.find(is_match).map(|member| member.id.clone())
        };
        Some(ElectionStatus {
            term: register.term,
            lease_milliseconds: Some(register.lease),
            leader: name(register.leader)?,
            voters: register.voters.iter().filter_map(name).collect(),
        })
    }

    /// The desired settings of this member according to the operator's configuration.
    pub fn desired(&self, member: &str, manifest: &Manifest) -> Values {
        self.view.as_ref().map_or_else(Values::new, |held| {
            config::desired_settings(&held.view, member, manifest)
        })
    }

    /// Returns the settings that the engine should use now, and the generation of the operator's
    /// configuration that contained them.
    pub fn settings(&self, member: &str, manifest: &Manifest) -> (Values, u64) {
        let generation = self.view.as_ref().map_or(0, |held| held.view.generation);
        self.last_good
            .choose(self.desired(member, manifest), generation)
    }

    /// Clears the reported reason why the member is blocked, after a startup step has succeeded.
    /// The reason `StartFailed` stays until the engine starts successfully.
    pub fn unblock(&mut self) {
        self.blocked
            .take_if(|blocked| blocked.reason != BlockReason::StartFailed);
    }

    /// Whether the engine is up, has completed `post-start` and is not stopping.
    pub fn is_running(&self) -> bool {
        self.engine.running.is_some()
            && !self.engine.stopping
            && self.session.up
            && self.session.post_started
    }

    /// Whether the engine reports its cluster as unhealthy.
    pub fn is_degraded(&self) -> bool {
        let health = self.health.as_ref().map(|answer| answer.value.cluster);
        health.is_some_and(|cluster| !matches!(cluster, ClusterHealth::Ok | ClusterHealth::Unknown))
    }

    /// Whether the election has recently assigned a role to the engine.
    pub fn is_electing(&self) -> bool {
        self.ordered_at.is_some_and(|at| at.elapsed() < ELECTION)
    }

    /// Whether a change of the engine's role is pending, or finished so recently that a follow-up
    /// change is still expected.
    pub fn is_changing_role(&self) -> bool {
        let (session, order) = (&self.session, self.election.as_ref());
        let is_due = !session.is_done
            || order.is_some_and(|order| {
                election::must_send(order, &session.current_order, self.desired_mode())
            });
        let is_new = self.ordered_at.is_some_and(|at| at.elapsed() < NEXT_ORDER);
        is_new || self.is_electing() && is_due
    }

    /// The engine's lifecycle phase.
    pub fn phase(&self) -> EnginePhase {
        match (&self.engine.running, &self.engine) {
            (_, engine) if engine.stopping => EnginePhase::Stopping,
            (Some(_), _) if self.is_running() => EnginePhase::Running,
            (Some(_), _) => EnginePhase::Starting,
            (None, engine) if engine.preparing => EnginePhase::Preparing,
            (None, _) if self.held => EnginePhase::Stopped,
            (None, engine) if engine.crashed => EnginePhase::Crashed,
            (None, _) => EnginePhase::Waiting,
        }
    }

    /// Whether the engine is running and `health` has recently reported it as ready.
    pub fn is_ready(&self, manifest: &Manifest) -> bool {
        self.is_running()
            && fresh(self.health.as_ref(), manifest).is_some_and(|health| health.ready)
    }

    /// Time left before a failed step in starting the engine may be retried.
    pub fn pause(&self) -> Option<Duration> {
        self.pause_until
            .map(|until| until.saturating_duration_since(Instant::now()))
            .filter(|left| !left.is_zero())
    }

    /// Delays the next attempt to start the engine. The delay grows with each consecutive failure,
    /// up to 60 seconds.
    pub fn back_off(&mut self) {
        self.pause_until = Some(Instant::now() + back_off(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// Resets the backoff after a change that may let the next attempt succeed.
    pub fn reset_backoff(&mut self) {
        self.failures = 0;
        self.pause_until = None;
    }
}

/// Builds the status that reports the member as blocked because `verb` failed.
pub fn verb_failed(verb: Verb, error: &dyn std::fmt::Display) -> Blocked {
    Blocked {
        reason: BlockReason::VerbFailed.to_string(),
        message: format!("{}: {error}", verb.name()),
    }
}

/// Returns a polled verb's output unless it is older than three poll intervals.
pub fn fresh<'a, T>(answer: Option<&'a Observed<T>>, manifest: &Manifest) -> Option<&'a T> {
    // Allow ten extra seconds for the duration of the calls.
    let limit = Duration::from_secs(u64::from(manifest.poll.seconds) * 3 + 10);
    answer
        .filter(|answer| answer.at.elapsed() <= limit)
        .map(|answer| &answer.value)
}
