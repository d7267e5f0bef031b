//! Decides the next step in the engine's lifecycle (SPEC.md §9).
//!
//! Invariants:
//! - A missing view, verb result or record never permits an action.
//! - An empty volume is bootstrapped only at the operator's request, and only by the member that
//!   the operator has durably recorded.
//! - The engine never starts on data that does not belong to this member.
//! - Any step may be interrupted. The next decision starts from the state observed then.

use std::time::Duration;

use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::Manifest;
use backlot_standard::operation::OperationAction;
use backlot_standard::request::{Member, MemberState};
use backlot_standard::result::DataState;
use backlot_standard::status::Blocked;
use backlot_standard::verb::{EngineState, Verb};
use backlot_standard::view::{ClusterView, GroupView};

use crate::volume::Volume;

/// An operation, requested by the operator, that starts or stops the database engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Bootstrap the group.
    Bootstrap,
    /// Stop the engine and start it again.
    Restart,
    /// Stop the engine and keep it stopped.
    Stop,
    /// Stop the engine, run the given verb, then let the engine start again.
    Stopped(Verb),
}

impl Order {
    /// Converts an operation to its effect on the engine. `None` if it neither starts nor stops the
    /// engine.
    pub fn of(action: OperationAction, manifest: Option<&Manifest>) -> Option<Self> {
        let needs = |verb| manifest.map(|manifest| manifest.rule(verb).engine);
        match action {
            OperationAction::Restart => Some(Self::Restart),
            OperationAction::Stop => Some(Self::Stop),
            OperationAction::Verb(Verb::Found) => Some(Self::Bootstrap),
            OperationAction::Verb(verb) if needs(verb) == Some(EngineState::Stopped) => {
                Some(Self::Stopped(verb))
            }
            OperationAction::Verb(_) => None,
        }
    }
}

/// The observed state of a member, from which [`decide`] chooses the next step in starting or
/// stopping its engine.
#[derive(Clone, Debug)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
pub struct Facts<'a> {
    /// Whether the container is terminating.
    pub terminating: bool,
    /// Why the manifest cannot be used.
    pub manifest_error: Option<&'a str>,
    /// Generation of the operator's configuration that this agent has stored.
    pub view: Option<u64>,
    /// This member's entry in the operator's configuration.
    pub member: Option<&'a Member>,
    /// This member's group in the operator's configuration.
    pub group: Option<&'a GroupView>,
    /// Whether the data volume belongs to this member, belongs to another member or is unusable.
    pub volume: &'a Volume,
    /// Whether the engine process exists.
    pub alive: bool,
    /// Whether the image's health check has reported the engine as up since it started.
    pub up: bool,
    /// Whether the image's `post-start` verb has completed since the engine started.
    pub post_started: bool,
    /// The error message if the image's `post-start` verb found that the data does not belong to
    /// this member.
    pub rejected: Option<&'a str>,
    /// Why the running engine must be restarted.
    pub restart_reason: Option<&'static str>,
    /// The oldest unfinished operation that starts or stops the engine.
    pub order: Option<Order>,
    /// Whether the engine has stopped since the pending operation (`order`) arrived.
    pub order_stopped: bool,
    /// Whether the engine must stay stopped.
    pub held: bool,
    /// Time left before a failed step in starting the engine may be retried.
    pub pause: Option<Duration>,
    /// The state of the data on the volume, as reported by the `prepare` verb. `None` if that verb
    /// has not run since the engine last exited.
    pub data: Option<DataState>,
    /// Whether the image has the `clone` verb.
    pub can_clone: bool,
    /// Whether the election requires replacing the data with a copy of the leader's.
    pub needs_copy: bool,
    /// Whether a replication link requires replacing the data while the engine is stopped.
    pub needs_seed: bool,
    /// Whether the engine must be running or stopped during the bootstrap verb `found`. `None` if
    /// the image has no such verb.
    pub found_needs: Option<EngineState>,
    /// Whether the bootstrap verb `found` has completed on this volume.
    pub found_done: bool,
    /// Whether the bootstrap member still has to become writable.
    pub awaits_promotion: bool,
    /// Whether the other members start in parallel with the member that initializes the database
    /// (`membership.founding: together`).
    pub bootstraps_together: bool,
}

impl<'a> Facts<'a> {
    /// Returns the initial decision inputs for a member whose engine has not been observed yet.
    pub fn new(view: Option<&'a ClusterView>, member: &str, volume: &'a Volume) -> Self {
        let own = view.and_then(|view| view.member(member));
        Self {
            terminating: false,
            manifest_error: None,
            view: view.map(|view| view.generation),
            member: own,
            group: own.and_then(|own| view?.group_of(own)),
            volume,
            alive: false,
            up: false,
            post_started: false,
            rejected: None,
            restart_reason: None,
            order: None,
            order_stopped: false,
            held: false,
            pause: None,
            data: None,
            can_clone: false,
            needs_copy: false,
            needs_seed: false,
            found_needs: None,
            found_done: false,
            awaits_promotion: false,
            bootstraps_together: false,
        }
    }
}

/// The next step in the engine's lifecycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing until the member's state changes. Includes the reason if the member is blocked.
    Wait(Option<Blocked>),
    /// Wait for the given duration, or until the member's state changes.
    Pause(Duration),
    /// Stop the engine gracefully.
    Stop(&'static str),
    /// Run `prepare` to inspect the data on the volume.
    Prepare,
    /// Fill the volume from another member.
    Clone,
    /// Copy the initial data from the linked database onto the volume.
    Seed,
    /// Generate the engine's configuration with the `render` verb, then start the engine.
    Start {
        /// Whether this start is part of the bootstrap.
        bootstrapping: bool,
    },
    /// Run the image's `post-start` verb, which completes the setup of a newly started engine.
    PostStart,
    /// Run the `found` verb, which bootstraps the group.
    Found,
    /// Run the pending operation's verb while the engine is stopped.
    RunStopped(Verb),
    /// Report the pending operation as complete.
    Finish,
    /// Reject the pending operation.
    Refuse(Blocked),
    /// Request that the supervisor exits, which ends the container.
    Exit,
}

/// Decides the next step in the engine's lifecycle, such as cloning data, starting or stopping.
pub fn decide(facts: &Facts<'_>) -> Step {
    if facts.terminating {
        return if facts.alive {
            Step::Stop("the container is terminating")
        } else {
            Step::Exit
        };
    }
    if let Some(error) = facts.manifest_error {
        return blocked(BlockReason::ManifestInvalid, error.to_owned());
    }
    if let Some(step) = step_for_order(facts) {
        return step;
    }
    if facts.alive {
        step_while_alive(facts)
    } else {
        step_while_stopped(facts)
    }
}

/// Returns the step that a pending operation, such as a restart, requires. That step takes
/// precedence over the normal lifecycle.
fn step_for_order(facts: &Facts<'_>) -> Option<Step> {
    match facts.order? {
        Order::Stop if facts.alive => {
            Some(Step::Stop("a stop was requested for the database engine"))
        }
        Order::Stop => Some(Step::Finish),
        Order::Restart if facts.alive && !facts.order_stopped => Some(Step::Stop(
            "a restart was requested for the database engine",
        )),
        Order::Restart if facts.alive && facts.up && facts.post_started => Some(Step::Finish),
        Order::Restart => None,
        Order::Stopped(_) if facts.alive => Some(Step::Stop(
            "the requested operation requires the engine to be stopped",
        )),
        Order::Stopped(verb) => match (facts.pause, ownership_error(facts)) {
            (Some(pause), _) => Some(Step::Pause(pause)),
            (None, Some(blocked)) => Some(Step::Refuse(blocked)),
            (None, None) => Some(Step::RunStopped(verb)),
        },
        Order::Bootstrap => bootstrap_step(facts),
    }
}

/// Returns the next bootstrap step, or `None` if the normal lifecycle applies.
fn bootstrap_step(facts: &Facts<'_>) -> Option<Step> {
    let (Some(member), Some(group)) = (facts.member, facts.group) else {
        return None;
    };
    if group.bootstrap_member.as_deref() != Some(&member.id) {
        let chosen = group.bootstrap_member.as_deref().unwrap_or("not set");
        let message = format!(
            "{} cannot bootstrap the database: the bootstrap member is {chosen}",
            member.id
        );
        return Some(refuse(BlockReason::NotBootstrapMember, message));
    }
    if group.founded && !facts.found_done && facts.found_needs.is_some() {
        return Some(refuse(
            BlockReason::AlreadyBootstrapped,
            "cannot bootstrap the database: it was already bootstrapped with a different volume"
                .to_owned(),
        ));
    }
    let verb_due = facts.found_needs.is_some() && !facts.found_done;
    let needs_running = facts.found_needs == Some(EngineState::Running);
    if facts.alive {
        let running = facts.up && facts.post_started;
        return match (verb_due, needs_running) {
            (true, false) => Some(Step::Stop(
                "the bootstrap requires the engine to be stopped",
            )),
            (true, true) if running => facts.pause.map(Step::Pause).or(Some(Step::Found)),
            (false, _) if running && facts.awaits_promotion => Some(Step::Wait(None)),
            (false, _) if running => Some(Step::Finish),
            (true, true) | (false, _) => None,
        };
    }
    if let Some(blocked) = ownership_error(facts) {
        return Some(Step::Refuse(blocked));
    }
    if let Some(pause) = facts.pause {
        return Some(Step::Pause(pause));
    }
    match facts.data {
        None => Some(Step::Prepare),
        Some(DataState::Fresh | DataState::Incomplete) if group.founded => None,
        Some(DataState::Fresh | DataState::Incomplete)
            if facts.found_needs.is_some() && !needs_running =>
        {
            Some(Step::Found)
        }
        Some(DataState::Existing) if verb_due && !needs_running => Some(Step::Found),
        Some(DataState::Fresh | DataState::Incomplete | DataState::Existing) => Some(Step::Start {
            bootstrapping: !group.founded,
        }),
        Some(
            DataState::Stale | DataState::Retired | DataState::Foreign | DataState::Unreadable,
        ) => {
            let message =
                "cannot bootstrap the database: the volume already contains data; move the \
                 data, or delete the PersistentVolumeClaim if it is not needed"
                    .to_owned();
            Some(refuse(BlockReason::DataNotFresh, message))
        }
    }
}

/// Returns the next step while the engine process exists.
fn step_while_alive(facts: &Facts<'_>) -> Step {
    if facts.rejected.is_some() {
        return Step::Stop("the data on the volume does not belong to this member");
    }
    if let Some(reason) = facts.restart_reason {
        return Step::Stop(reason);
    }
    if facts.needs_seed {
        return Step::Stop(
            "a replication link is replacing this member's data with a copy from the linked \
             Database",
        );
    }
    if facts.up && !facts.post_started {
        return facts.pause.map_or(Step::PostStart, Step::Pause);
    }
    Step::Wait(None)
}

/// Returns the next step while there is no engine process.
fn step_while_stopped(facts: &Facts<'_>) -> Step {
    if facts.held {
        return Step::Wait(None);
    }
    if let Some(blocked) = ownership_error(facts) {
        return Step::Wait(Some(blocked));
    }
    if let Some(message) = facts.rejected {
        return blocked(BlockReason::ForeignVolume, message.to_owned());
    }
    if let Some(pause) = facts.pause {
        return Step::Pause(pause);
    }
    if facts.needs_seed {
        return Step::Seed;
    }
    let Some(data) = facts.data else {
        return Step::Prepare;
    };
    let (Some(member), Some(group)) = (facts.member, facts.group) else {
        return Step::Wait(None);
    };
    step_for_data(data, facts, member, group)
}

/// Chooses whether to start the engine, clone data or wait, based on the state of the data on the
/// volume. The member must already be permitted to run.
fn step_for_data(data: DataState, facts: &Facts<'_>, member: &Member, group: &GroupView) -> Step {
    let joining = member.state == MemberState::Joining;
    match data {
        DataState::Existing | DataState::Unreadable if facts.needs_copy => Step::Clone,
        DataState::Existing => Step::Start {
            bootstrapping: false,
        },
        // These members start early, but only the bootstrap member may initialize the group.
        DataState::Fresh | DataState::Incomplete
            if !group.founded && joining && facts.bootstraps_together =>
        {
            Step::Start {
                bootstrapping: false,
            }
        }
        DataState::Fresh | DataState::Incomplete if !group.founded => blocked(
            BlockReason::WaitingForBootstrap,
            bootstrap_wait_message(member, group),
        ),
        DataState::Fresh | DataState::Incomplete | DataState::Stale
            if member.state == MemberState::New =>
        {
            blocked(
                BlockReason::WaitingForAdmission,
                format!(
                    "{} is waiting for the operator to add it to the database cluster before it \
                     starts its engine",
                    member.id
                ),
            )
        }
        DataState::Fresh if joining && facts.can_clone => Step::Clone,
        DataState::Fresh if joining => Step::Start {
            bootstrapping: false,
        },
        DataState::Fresh => blocked(
            BlockReason::DataMissing,
            format!(
                "{} is part of the cluster but its volume holds no data; {REPLACE}",
                member.id
            ),
        ),
        DataState::Incomplete | DataState::Stale
            if facts.can_clone && (joining || member.state == MemberState::Joined) =>
        {
            Step::Clone
        }
        DataState::Incomplete | DataState::Stale => blocked(
            BlockReason::DataUnfit,
            format!(
                "the volume's data is incomplete or too old and the image cannot clone data from \
                 another member; {REPLACE}"
            ),
        ),
        DataState::Retired => blocked(
            BlockReason::RetiredMember,
            "the volume's data belongs to a member that was removed from the cluster; to let the \
             member rejoin, replace the volume with an empty one"
                .to_owned(),
        ),
        DataState::Foreign => blocked(
            BlockReason::ForeignVolume,
            "the volume's data belongs to another cluster, member or version, so the engine is \
             not started; mount the volume that was created for this member"
                .to_owned(),
        ),
        DataState::Unreadable => blocked(
            BlockReason::UnreadableData,
            format!(
                "the volume's data cannot be read and is left untouched; repair it, or \
                {REPLACE}"
            ),
        ),
    }
}

/// The advice in error messages about a volume that cannot be reused: replace the member.
const REPLACE: &str = concat!(
    "replace the member. See ",
    env!("CARGO_PKG_REPOSITORY"),
    "/blob/main/docs/how-to/databases/replace-a-lost-volume.md"
);

/// Returns why the operator's configuration or the volume prevents this member from running, if
/// either does.
fn ownership_error(facts: &Facts<'_>) -> Option<Blocked> {
    let block = |reason: BlockReason, message: String| {
        Some(Blocked {
            reason: reason.to_string(),
            message,
        })
    };
    match facts.volume {
        Volume::Foreign { message } => return block(BlockReason::ForeignVolume, message.clone()),
        Volume::Unusable { message } => return block(BlockReason::VolumeUnusable, message.clone()),
        Volume::None | Volume::Ours { .. } => {}
    }
    let Some(generation) = facts.view else {
        return block(
            BlockReason::WaitingForView,
            "waiting for the initial configuration; check that the operator is running".to_owned(),
        );
    };
    let (Some(member), Some(_)) = (facts.member, facts.group) else {
        return block(
            BlockReason::NotAMember,
            format!(
                "this member is not listed in the operator's configuration (configuration \
                 generation {generation})"
            ),
        );
    };
    if matches!(member.state, MemberState::Left | MemberState::Dead) {
        return block(
            BlockReason::Removed,
            format!("{} was removed from the cluster", member.id),
        );
    }
    match facts.volume {
        Volume::Ours { incarnation }
            if !member.incarnation.is_empty() && *incarnation != member.incarnation =>
        {
            block(
                BlockReason::VolumeReplaced,
                format!(
                    "{} is registered with volume {}, but volume {incarnation} is mounted; \
                     restore the original volume, or {REPLACE}",
                    member.id, member.incarnation
                ),
            )
        }
        Volume::None | Volume::Ours { .. } | Volume::Foreign { .. } | Volume::Unusable { .. } => {
            None
        }
    }
}

fn bootstrap_wait_message(member: &Member, group: &GroupView) -> String {
    match group.bootstrap_member.as_deref() {
        Some(chosen) if chosen == member.id => {
            "waiting for the operator's request to bootstrap the database".to_owned()
        }
        Some(chosen) => format!("waiting for {chosen} to bootstrap the database"),
        None => "waiting for the operator to choose a bootstrap member".to_owned(),
    }
}

fn blocked(reason: BlockReason, message: String) -> Step {
    Step::Wait(Some(Blocked {
        reason: reason.to_string(),
        message,
    }))
}

fn refuse(reason: BlockReason, message: String) -> Step {
    Step::Refuse(Blocked {
        reason: reason.to_string(),
        message,
    })
}

#[cfg(test)]
#[path = "lifecycle_tests.rs"]
mod tests;
