//! What the pilot knows. One place, changed only through [`crate::pilot::Pilot::update`], which wakes
//! everybody who decides on it.

mod hangs;
mod link;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use backlot_election::{Input, MemberId, Order as ElectionOrder, Register};
use backlot_member::back_off;
use backlot_member::config::Listeners;
use backlot_member::config::{self, Values};
use backlot_member::election::{self, Lead};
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

use crate::pilot::image::Image;
use crate::pilot::verb::warnings::Warnings;
use crate::pilot::view::Held;
use crate::protocol::Running;
pub use hangs::Symptom;
pub use link::{LinkAnswer, LinkQuestion, LinkState, SEEDED};

/// Why an engine is stopped that must not go on in its role; no failure of the engine.
pub const DEPOSED: &str = "it is not to go on in its role";

/// How long everything else gives way to an election's last order.
const ELECTION: Duration = Duration::from_secs(10);

/// How long another order is likely to follow one.
const NEXT_ORDER: Duration = Duration::from_millis(500);

/// File of the agent's state directory with [`State::last_good`].
pub const LAST_GOOD: &str = "settings.json";

/// File of the agent's state directory with [`State::copied_in`].
pub const COPIED_IN: &str = "copied-in.json";

/// Everything that changes.
#[derive(Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct State {
    /// The view held.
    pub view: Option<Held>,
    /// Whether the held view still must be written to the volume.
    pub view_unsaved: bool,
    /// Highest epoch of an operator seen.
    pub seen_epoch: u64,
    /// What the engine must become, where the members elect. `None`: the view names the leader.
    pub election: Option<ElectionOrder>,
    /// When that changed last.
    pub ordered_at: Option<Instant>,
    /// When the engine was last told its role.
    pub told_at: Option<Instant>,
    /// What the members agreed on last.
    pub register: Option<Register>,
    /// How full the volumes are, by name.
    pub usage: BTreeMap<String, Usage>,
    /// Volumes whose write probe is overdue, by name.
    pub stalled_volumes: BTreeSet<String>,
    /// A pending request to lead without an election, in a term after this one.
    pub force_after_term: Option<u64>,
    /// Memory that the container was given since it began, as far as the view wants it; 0 = none.
    pub raised_memory: u64,
    /// The archiver's latest report.
    pub archive: Option<backlot_standard::backup::ArchiveReport>,
    /// Unix seconds at which the container was terminated, if this member was the leader then.
    pub led_until: Option<i64>,
    /// Set while the exit waits for the archiver.
    pub log_tail: Option<backlot_standard::backup::LogTail>,
    /// The spool, while there is one.
    pub log: Option<LogStatus>,
    /// Whether others still take this member for their leader.
    pub leads: bool,
    /// What somebody asks of the election now.
    pub request: Option<Input>,
    /// Whether such a request is being carried out.
    pub requested: bool,
    /// What this member promises of writes as the leader.
    pub promises: Option<DurabilityLevel>,
    /// Term of the leader of whose data this is a copy.
    pub copied_in: Option<u64>,
    /// The link.
    pub link: LinkState,
    /// The volume.
    pub volume: Volume,
    /// What has happened on it: the marks, so that nobody has to ask the disk.
    pub history: VolumeHistory,
    /// The engine.
    pub engine: Engine,
    /// What `prepare` said since the engine last ended.
    pub data: Option<DataState>,
    /// What `prepare` said last, for the report.
    pub reported_data: Option<DataState>,
    /// Last answer of `role`.
    pub role: Option<Answer<RoleOutput>>,
    /// Last answer of `health`.
    pub health: Option<Answer<HealthOutput>>,
    /// Why the last `render` or `reconfigure` failed.
    pub config_error: Option<String>,
    /// How the engine took its settings.
    pub last_good: LastGood,
    /// What keeps the lifecycle from going on.
    pub blocked: Option<Blocked>,
    /// Why the election lets this member neither lead nor follow.
    pub election_blocked: Option<Blocked>,
    /// Orders that are not done, oldest first.
    pub orders: VecDeque<PendingOrder>,
    /// Why `post-start` found the data to be somebody else's.
    pub rejected: Option<String>,
    /// The engine is to stay stopped.
    pub held: bool,
    /// The container is to end.
    pub terminating: bool,
    /// Another container works on the volume.
    pub volume_in_use: bool,
    /// The keeper does not answer.
    pub keeper_silent: bool,
    /// What belongs to the present run of the engine.
    pub session: Session,
    /// No try of anything before this moment.
    pub pause_until: Option<Instant>,
    /// Failed steps in a row.
    pub failures: u32,
    /// Warnings from the image's verbs.
    pub warnings: Warnings,
    /// Counters for the metrics.
    pub counters: Counters,
}

/// An answer and when it came.
#[derive(Clone, Debug)]
pub struct Answer<T> {
    /// The answer.
    pub value: T,
    /// When it came.
    pub at: Instant,
}

impl<T> Answer<T> {
    /// An answer that came now.
    pub fn now(value: T) -> Option<Self> {
        Some(Self {
            value,
            at: Instant::now(),
        })
    }
}

/// The engine's process as the pilot sees it.
#[derive(Debug, Default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Engine {
    /// The process, when there is one.
    pub running: Option<Running>,
    /// When this pilot learnt of the process.
    pub since: Option<Instant>,
    /// A graceful stop is under way.
    pub stopping: bool,
    /// Whether the last stop needed more than its first signal.
    pub was_forced: bool,
    /// A verb that precedes the start is at work.
    pub preparing: bool,
    /// It ended by itself and was not started since.
    pub crashed: bool,
    /// Why it must be stopped and started again.
    pub unwell: Option<&'static str>,
    /// Polls in a row that said *hung*.
    pub hung_polls: u32,
    /// Since when they say so.
    pub hung_since: Option<Instant>,
    /// What all recent polls have found, and since when.
    pub symptom: Option<(Symptom, Instant)>,
    /// When this member last agreed to take over from a hanging peer.
    pub takeover_agreed_at: Option<Instant>,
    /// Polls in a row without an answer.
    pub silent_polls: u32,
    /// Polls in a row in which a follower was not ready.
    pub unready_polls: u32,
    /// A handover waits for this member's position, so the next poll skips `health`.
    pub position_wanted: bool,
    /// Unplanned ends in a row.
    pub crashes: u32,
    /// Consecutive starts that failed with one of `startup.corruptionMessages`.
    pub corrupt_starts: u32,
    /// Starts in this run of the container.
    pub starts: u32,
    /// Unix seconds of the last start.
    pub started_at: Option<i64>,
    /// How it last ended.
    pub last_exit: Option<EngineExit>,
}

/// An order of the operator that changes whether the engine runs.
#[derive(Clone, Debug)]
pub struct PendingOrder {
    /// Operation id.
    pub id: String,
    /// What is ordered.
    pub order: Order,
    /// Whether the engine was stopped since.
    pub stopped: bool,
}

/// What belongs to one run of the engine; kept on tmpfs, so that the next pilot knows it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Session {
    /// Run of the container.
    pub boot_id: String,
    /// Number of the engine's start.
    pub starts: u32,
    /// It was started as part of the founding.
    pub founding: bool,
    /// A spool has been wanted since before its start.
    pub spools: bool,
    /// It answered `up`.
    pub up: bool,
    /// `post-start` was done.
    pub post_started: bool,
    /// Settings in force.
    pub applied: BTreeMap<String, String>,
    /// Settings that the engine was last started or reconfigured with.
    pub told: BTreeMap<String, String>,
    /// A `reconfigure` has begun and did not succeed: what the engine was told is not certain.
    pub reconfiguring: bool,
    /// Raised memory that `reconfigure` has applied; 0 = none.
    pub raised_memory: u64,
    /// What it was started with.
    pub listeners: Listeners,
    /// TLS that `reconfigure` has read back.
    pub tls: Option<AppliedTls>,
    /// What `account` has done last.
    pub accounts: Option<AppliedAccounts>,
    /// Only a restart ends the access that `account` has revoked.
    pub accounts_need_restart: bool,
    /// An object was changed since.
    pub are_accounts_stale: bool,
    /// The step of a rotation that was tried last.
    pub rotation: Option<AppliedRotation>,
    /// Durability in force.
    pub durability: Option<DurabilityLevel>,
    /// Generation of the view whose settings are in force.
    pub applied_generation: u64,
    /// Keys that wait for a restart.
    pub pending_restart: Vec<String>,
    /// The group's members as the engine was last told.
    pub members: String,
    /// It was promoted, and not demoted since.
    pub promoted: bool,
    /// The leader that the engine was last told to follow.
    pub followed: Option<String>,
    /// The order of an election that it may be under.
    pub under: ElectionOrder,
    /// Whether it has become what that order says.
    pub is_done: bool,
    /// How it may lead under that order.
    pub lead: Lead,
    /// Whether it has come to lead so; who confirms writes may change since.
    pub has_led: bool,
    /// Term of the leader that it cannot follow with the data that it has.
    pub too_far_behind: Option<u64>,
}

/// What a volume's file system has, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Used.
    pub used: u64,
    /// Used, or free for the engine.
    pub size: u64,
    /// All that it has, which changes only when it grows.
    pub whole: u64,
    /// The highest mark reached, in percent: 80, 90, 95 or the auto-grow threshold.
    pub step: Option<u8>,
}

/// Counters for the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Verb calls.
    pub verb_calls: u64,
    /// Verb calls that did not end in *done*.
    pub verb_failures: u64,
    /// Unplanned ends of the engine.
    pub crashes: u64,
}

impl Session {
    /// Notes that the verb of an order is done.
    pub fn finish(&mut self, verb: Verb) {
        self.is_done = true;
        self.has_led = matches!(verb, Verb::Promote | Verb::Acks | Verb::LinkFollow);
        if verb == Verb::Follow {
            // An image without the verb `clone` replaced the data just now.
            self.too_far_behind = None;
        } else if !self.has_led {
            self.under = ElectionOrder::Fence;
        }
    }

    /// Notes that the engine may be under an order from now on.
    pub fn begin(&mut self, order: &ElectionOrder, lead: Lead) {
        self.has_led &= self.lead == lead && matches!(self.under, ElectionOrder::Lead { .. });
        self.lead = lead;
        (self.under, self.is_done) = (order.clone(), false);
    }
}

impl State {
    /// This member's entry and its group.
    pub fn own(&self, member: &str) -> (Option<&Member>, Option<&GroupView>) {
        let Some(held) = &self.view else {
            return (None, None);
        };
        let own = held.view.member(member);
        (own, own.and_then(|own| held.view.group_of(own)))
    }

    /// Whether the election wants the data replaced by a copy of the leader's, which an image with the verb
    /// `clone` makes before a start.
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

    /// The members of this member's group whose volumes are known.
    pub fn electorate(&self, member: &str) -> Vec<(MemberId, &Member)> {
        let (Some(held), (_, Some(group))) = (&self.view, self.own(member)) else {
            return vec![];
        };
        election::members(&held.view, group).collect()
    }

    /// What the members agreed on, for the report.
    pub fn election_status(&self, member: &str) -> Option<ElectionStatus> {
        let register = self.register.as_ref()?;
        let held = self.view.as_ref()?;
        let (_, group) = self.own(member);
        let name = |id: MemberId| {
            // Also one with another volume by now, or one that has left.
            let mut members = held.view.members.iter();
            let is_it = |known: &&Member| {
                known.ordinal == u32::from(id.ordinal)
                    && held
                        .view
                        .group_of(known)
                        .is_some_and(|of| Some(of) == group)
            };
            members.find(is_it).map(|member| member.id.clone())
        };
        Some(ElectionStatus {
            term: register.term,
            lease_milliseconds: Some(register.lease),
            leader: name(register.leader)?,
            voters: register.voters.iter().filter_map(name).collect(),
        })
    }

    /// The settings that the view wants of this member.
    pub fn wanted(&self, member: &str, manifest: &Manifest) -> Values {
        self.view.as_ref().map_or_else(Values::new, |held| {
            config::wanted(&held.view, member, manifest)
        })
    }

    /// The settings that the engine is to have now, and the generation of the view that they are of.
    pub fn settings(&self, member: &str, manifest: &Manifest) -> (Values, u64) {
        let generation = self.view.as_ref().map_or(0, |held| held.view.generation);
        self.last_good
            .choose(self.wanted(member, manifest), generation)
    }

    /// A step towards the engine's start went well. Why its last start failed is shown until one
    /// succeeds.
    pub fn unblock(&mut self) {
        self.blocked
            .take_if(|blocked| blocked.reason != BlockReason::StartFailed);
    }

    /// Whether the engine runs and everything that follows a start is done.
    pub fn is_running(&self) -> bool {
        self.engine.running.is_some()
            && !self.engine.stopping
            && self.session.up
            && self.session.post_started
    }

    /// Whether the engine says that its cluster is less than well.
    pub fn is_degraded(&self) -> bool {
        let health = self.health.as_ref().map(|answer| answer.value.cluster);
        health.is_some_and(|cluster| !matches!(cluster, ClusterHealth::Ok | ClusterHealth::Unknown))
    }

    /// Whether an election has ordered something a short while ago.
    pub fn is_electing(&self) -> bool {
        self.ordered_at.is_some_and(|at| at.elapsed() < ELECTION)
    }

    /// Whether the engine still has to do what an election has ordered, or that was a moment ago: a new leader's second
    /// order, who confirms writes, follows the first.
    pub fn is_changing_role(&self) -> bool {
        let (session, order) = (&self.session, self.election.as_ref());
        let is_due = !session.is_done
            || order.is_some_and(|order| election::is_news(order, &session.under, self.lead()));
        let is_new = self.ordered_at.is_some_and(|at| at.elapsed() < NEXT_ORDER);
        is_new || self.is_electing() && is_due
    }

    /// Where the engine is.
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

    /// Whether the engine serves: up, and `health` said so not too long ago.
    pub fn is_ready(&self, manifest: &Manifest) -> bool {
        self.is_running()
            && fresh(self.health.as_ref(), manifest).is_some_and(|health| health.ready)
    }

    /// Time that the lifecycle must still wait.
    pub fn pause(&self) -> Option<Duration> {
        self.pause_until
            .map(|until| until.saturating_duration_since(Instant::now()))
            .filter(|left| !left.is_zero())
    }

    /// Waits before the next try, longer with every failure in a row, 60 s at most.
    pub fn back_off(&mut self) {
        self.pause_until = Some(Instant::now() + back_off(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// Forgets failures: something changed that may help.
    pub fn try_at_once(&mut self) {
        self.failures = 0;
        self.pause_until = None;
    }
}

/// What is shown while a verb of the lifecycle fails.
pub fn verb_failed(verb: Verb, error: &str) -> Blocked {
    Blocked {
        reason: BlockReason::VerbFailed.to_string(),
        message: format!("{}: {error}", verb.name()),
    }
}

/// The answer unless it is older than three polls.
pub fn fresh<'a, T>(answer: Option<&'a Answer<T>>, manifest: &Manifest) -> Option<&'a T> {
    // The time that the calls themselves may take comes on top.
    let limit = Duration::from_secs(u64::from(manifest.poll.seconds) * 3 + 10);
    answer
        .filter(|answer| answer.at.elapsed() <= limit)
        .map(|answer| &answer.value)
}
