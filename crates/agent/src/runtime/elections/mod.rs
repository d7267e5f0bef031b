//! Leader election in groups that have a lease in the operator's configuration (ADR 15). Connects
//! `backlot_election` to the disk (`file`), the network (`runtime::peers`) and the engine
//! (`orders`).
//!
//! Invariants: state is persisted before messages that depend on it are sent. The supervisor kills
//! the engine when the lease expires, regardless of what the runtime is doing.

pub mod file;
pub mod orders;

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::{
    Durability, Engine, FIRST_KEEPALIVE, Input, KEEPALIVE_INTERVAL, MemberId, Message, Millis,
    Order, Participant, Stored, View,
};
use backlot_member::election;
use backlot_member::volume::Volume;
use backlot_standard::block_reason::BlockReason;
use backlot_standard::manifest::{DurabilityLevel, Elections};
use backlot_standard::status::Blocked;
use backlot_standard::verb::Verb;
use tokio::sync::mpsc;

use crate::clock::{now_ms, unix_seconds};
use crate::log::{self, Level};
use crate::protocol::ToSupervisor;
use crate::runtime::peers::{Envelope, Peers};
use crate::runtime::tasks::driver::restart_runtime;
use crate::runtime::{Runtime, disk};
use file::{StateError, StateFile, open_state};

/// Delay before retrying after an I/O error on the state file.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Poll interval while an earlier container holds the lock on the state file.
const LOCK_RETRY: Duration = Duration::from_millis(500);
/// Delay before a newly started member stands for election. It gives the previous leader time to
/// start its engine and be elected again.
const COLD_START: Millis = 15_000;
/// Heartbeat delay above which the agent is considered starved of CPU. The threshold doubles if the
/// member has no CPU limit.
const STARVED: Millis = 200;
/// Minimum duration of the leader lease while the agent is starved of CPU.
const STARVED_LEASE: Millis = 10_000;
const STARVED_HOLD: Millis = 120_000;
/// Maximum sleep of the election loop, so that it notices time that passed while the machine was
/// suspended.
const MAX_SLEEP: Duration = Duration::from_mins(1);

/// Takes part in the elections of this member's group, if it has any.
pub async fn run(runtime: Rc<Runtime>, inbox: mpsc::Receiver<Envelope>) {
    let is_agents =
        |image: &crate::runtime::image::Image| image.manifest.elections == Elections::Agent;
    if !runtime.image.as_ref().is_ok_and(is_agents) {
        return;
    }
    let mut changed = runtime.changed.subscribe();
    let (own, lease) = loop {
        changed.borrow_and_update();
        if let Some(found) = electorate_of(&runtime) {
            break found;
        }
        let _ = changed.changed().await;
    };
    let ended = loop {
        let directory = runtime.state_directory.clone();
        let opened = disk::run_blocking(move || Ok(open_state(&directory))).await;
        match opened.unwrap_or_else(|error| Err(error.into())) {
            Ok(state) => break Elector::new(&runtime, own, lease, state, inbox).run().await,
            Err(StateError::InUse) => tokio::time::sleep(LOCK_RETRY).await,
            Err(error) => break error,
        }
    };
    // Without durable state the member must not vote, and its engine must be fenced.
    let message = "this member cannot participate in leader elections";
    log::event(Level::Error, message, &[("error", &ended)]);
    runtime.update(|state| {
        state.election = Some(Order::Fence);
        state.election_blocked = matches!(ended, StateError::Lost(_)).then(|| Blocked {
            reason: BlockReason::ElectionStateLost.to_string(),
            message: ended.to_string(),
        });
    });
    if matches!(ended, StateError::Io(_)) {
        tokio::time::sleep(RETRY_DELAY).await;
        restart_runtime("restarting the agent's runtime process to reload the election state");
    }
    while let Err(error) = replace_lost_state(&runtime, own, lease).await {
        let message = format!(
            "the forced recovery failed: {error}. Check that the volume is writable and not full"
        );
        log::event(Level::Error, &message, &[]);
        runtime.update(|state| {
            if let Some(blocked) = &mut state.election_blocked {
                blocked.message = message;
            }
        });
    }
    restart_runtime("restarting the agent's runtime process to reload the election state");
}

/// Waits for a forced recovery and persists the resulting election state. This is the only way to
/// replace corrupt or missing election state.
async fn replace_lost_state(
    runtime: &Runtime,
    own: MemberId,
    lease: Millis,
) -> Result<(), StateError> {
    runtime
        .until(|state| state.force_after_term.is_some())
        .await;
    let term = runtime.state.borrow_mut().force_after_term.take();
    let stored = Stored::newcomer().forced(own, term.unwrap_or_default(), unix_seconds(), lease);
    let directory = runtime.state_directory.clone();
    disk::run_blocking(move || Ok(StateFile::create(&directory, &stored).map(drop))).await?
}

/// Returns this member's voter ID and the duration of the leader lease. `None` if the operator
/// appoints the leader instead of the members electing one.
fn electorate_of(runtime: &Runtime) -> Option<(MemberId, Millis)> {
    let state = runtime.state.borrow();
    let (Some(member), Some(group)) = state.own(&runtime.member.id) else {
        return None;
    };
    let Volume::Ours { incarnation } = &state.volume else {
        return None;
    };
    Some((
        election::id(member.ordinal, incarnation)?,
        group.lease_milliseconds?,
    ))
}

struct Elector {
    runtime: Rc<Runtime>,
    own: MemberId,
    lease: Millis,
    participant: Participant,
    file: StateFile,
    /// The election state that is on disk.
    durable: Stored,
    inbox: mpsc::Receiver<Envelope>,
    /// Election messages that arrived while the election state was being written to disk.
    deferred: VecDeque<Envelope>,
    peers: Peers,
    view: View,
    engine: Engine,
    /// The engine's start count that was last reported to the election state machine.
    starts: u32,
    deadline: Option<Millis>,
    /// Since when this leader's engine has reported that it is not ready.
    unfit_since: Option<Millis>,
    /// Time until which this member requests the longer [`STARVED_LEASE`] because of CPU
    /// starvation.
    starved_until: Millis,
}

impl Elector {
    fn new(
        runtime: &Rc<Runtime>,
        own: MemberId,
        lease: Millis,
        (file, stored): (StateFile, Stored),
        inbox: mpsc::Receiver<Envelope>,
    ) -> Self {
        Self {
            durable: stored.clone(),
            inbox,
            deferred: VecDeque::new(),
            runtime: runtime.clone(),
            own,
            lease,
            participant: Participant::start(own, stored, now_ms()),
            file,
            peers: Peers::new(runtime.clone(), own),
            view: View::default(),
            engine: Engine::default(),
            starts: runtime.state.borrow().engine.starts,
            // A deadline set by a previous runtime may still be active.
            deadline: Some(0),
            unfit_since: None,
            starved_until: 0,
        }
    }

    /// Participates in leader elections until writing the election state to disk fails, and returns
    /// that error.
    async fn run(&mut self) -> StateError {
        let mut changed = self.runtime.changed.subscribe();
        // Report the engine first: a sole voter keeps leading only if its engine is running.
        let (number, _) = self.participant.order();
        self.engine = orders::report(&self.runtime, number, &self.engine);
        if self.runtime.hello.starts == 0 && self.durable.register.is_some() {
            self.participant
                .prefer_previous_leader(now_ms() + COLD_START);
        }
        let mut first = Some(Input::Engine(self.engine));
        loop {
            if let Some(input) = first.take()
                && let Err(error) = self.handle(input).await
            {
                return error;
            }
            let pause = self.participant.wake_at().saturating_sub(now_ms());
            let pause = Duration::from_millis(pause).min(MAX_SLEEP);
            let next_envelope = async {
                match self.deferred.pop_front() {
                    None => self.inbox.recv().await,
                    deferred => deferred,
                }
            };
            let input = tokio::select! {
                Some(envelope) = next_envelope => {
                    self.peers.record_address(envelope.from, envelope.address);
                    let Envelope { from, message, .. } = envelope;
                    if matches!(&message, Message::Heartbeat(heartbeat) if heartbeat.hands_over) {
                        self.runtime.state.borrow_mut().engine.position_requested = true;
                        self.runtime.poll_now.notify_one();
                    }
                    Input::Message { from, message }
                }
                _ = changed.changed() => Input::Tick,
                () = tokio::time::sleep(pause) => Input::Tick,
            };
            self.detect_starvation(&input);
            if let Err(error) = self.handle(input).await {
                return error;
            }
        }
    }

    /// Detects CPU starvation on the leader from late heartbeats or late acknowledgements.
    fn detect_starvation(&mut self, input: &Input) {
        let state = self.runtime.state.borrow();
        let Some(register) = state.register.as_ref().filter(|_| state.leads) else {
            return;
        };
        let mut due = self.participant.wake_at();
        if let Input::Message {
            message: Message::HeartbeatAck(ack),
            ..
        } = input
            // Without a shared limit, one slow follower must not delay every failover.
            && state.has_cpu_limit()
        {
            due = due.min(ack.sent.saturating_add(register.heartbeat()));
        }
        let tolerance = STARVED * if state.has_cpu_limit() { 1 } else { 2 };
        if register.voters.len() > 1 && now_ms().saturating_sub(due) > tolerance {
            self.starved_until = now_ms() + STARVED_HOLD;
        }
    }

    /// Passes an event to the election state machine, followed by any pending requests and changes
    /// of the engine's status.
    async fn handle(&mut self, input: Input) -> Result<(), StateError> {
        self.step(input).await?;
        let resets_election = self.runtime.state.borrow().link.resets_election;
        if resets_election || self.has_bootstrapped() {
            let durability = self.desired().unwrap_or_default().durability;
            let stored = if resets_election {
                let mut known = self.participant.stored().clone();
                known.promised.epoch = known.promised.epoch.max(self.view.newest_term);
                known.with_new_history(self.own, durability, self.lease)
            } else {
                Stored::bootstrap(self.own, durability, self.lease)
            };
            self.restart_with(stored).await?;
            if resets_election {
                self.view = View::default();
                self.publish();
                self.runtime
                    .update(|state| state.link.resets_election = false);
            }
        }
        let forced = self.runtime.state.borrow_mut().force_after_term.take();
        if let Some(term) = forced {
            let stored = self
                .durable
                .forced(self.own, term, unix_seconds(), self.lease);
            self.restart_with(stored).await?;
            self.view = View::default();
            self.publish();
            // The only voter keeps leading only if its first input reports a running engine.
            self.engine = orders::report(&self.runtime, self.participant.order().0, &self.engine);
            self.step(Input::Engine(self.engine)).await?;
        }
        while let Some(next_input) = self.next_input() {
            self.step(next_input).await?;
        }
        Ok(())
    }

    /// Passes one input to the election state machine. Persists any state change, then updates the
    /// fencing deadline, sends the resulting messages and publishes the desired role.
    async fn step(&mut self, input: Input) -> Result<(), StateError> {
        let effects = self.participant.step(input, now_ms());
        if effects.store {
            self.store().await?;
        }
        self.update_deadline();
        for (to, message) in effects.messages {
            self.peers.send(to, message);
        }
        self.publish();
        Ok(())
    }

    /// Persists `stored` and restarts the election state machine from that state.
    async fn restart_with(&mut self, stored: Stored) -> Result<(), StateError> {
        self.file.write(&stored).await?;
        self.durable = stored.clone();
        self.participant = Participant::start(self.own, stored, now_ms());
        self.engine = Engine::default();
        Ok(())
    }

    /// Writes the election state to disk. Keeps leases alive during the write, unless the volume
    /// stalls.
    async fn store(&mut self) -> Result<(), StateError> {
        let mut write = std::pin::pin!(self.file.write(self.participant.stored()));
        let period = Duration::from_millis(KEEPALIVE_INTERVAL);
        let first = tokio::time::Instant::now() + Duration::from_millis(FIRST_KEEPALIVE);
        let mut ticks = tokio::time::interval_at(first, period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let give_up = Instant::now() + self.runtime.state.borrow().hang_timeout();
        loop {
            let envelope = tokio::select! {
                biased;
                written = &mut write => break written?,
                Some(envelope) = self.inbox.recv() => Some(envelope),
                _ = ticks.tick() => None,
            };
            if Instant::now() >= give_up || !self.runtime.state.borrow().stalled_volumes.is_empty()
            {
                continue;
            }
            let received = envelope.as_ref().map(|it| (it.from, &it.message));
            let messages = self
                .participant
                .while_storing(&self.durable, received, now_ms());
            self.update_deadline();
            for (to, message) in messages {
                self.peers.send(to, message);
            }
            if let Some(envelope) = envelope {
                // Answers to a backlog would overflow the connection, so only the newest message of
                // a kind is kept.
                let kind = |it: &Envelope| (it.from, std::mem::discriminant(&it.message));
                self.deferred
                    .retain(|earlier| kind(earlier) != kind(&envelope));
                self.deferred.push_back(envelope);
            }
        }
        self.durable = self.participant.stored().clone();
        Ok(())
    }

    /// Returns why this member can neither lead nor follow: its data predates a forced recovery, or
    /// it is waiting for a rebuild. `None` otherwise.
    fn blocked(&self) -> Option<Blocked> {
        let (reason, message) = if self.participant.is_history_replaced() {
            (
                BlockReason::HistoryReplaced,
                "this member's data predates a forced recovery of the database, so the member \
                 cannot vote or lead. Bring the last leader back. If that is impossible, create a DatabaseOperation with spec.recoverQuorum.member, which can lose writes",
            )
        } else if self.participant.awaits_rebuild() {
            (
                BlockReason::WaitingForRebuild,
                "this member cannot replicate from the leader with its current data and will \
                 be rebuilt automatically. Without a healthy majority, rebuilds are delayed \
                 and run one at a time",
            )
        } else {
            return None;
        };
        Some(Blocked {
            reason: reason.to_string(),
            message: message.to_owned(),
        })
    }

    /// Publishes the election's decisions to the runtime's other tasks.
    fn publish(&self) {
        let (_, order) = self.participant.order();
        let register = self.participant.register_to_report();
        let leads = self.participant.writable_until() > 0;
        let promises =
            self.participant
                .guaranteed_durability()
                .map(|durability| match durability {
                    Durability::Quorum => DurabilityLevel::Quorum,
                    Durability::Async => DurabilityLevel::Async,
                });
        let blocked = self.blocked();
        let has_changed = {
            let state = self.runtime.state.borrow();
            let known = (state.election.as_ref(), &state.register, state.leads);
            known != (Some(order), &register, leads)
                || state.promises != promises
                || state.election_blocked != blocked
        };
        if !has_changed {
            return;
        }
        self.runtime.update(|state| {
            if state.election.as_ref() != Some(order) {
                log::event(Level::Info, "election", &[("order", &format!("{order:?}"))]);
                // A step that failed under the old leader may succeed under the new leader.
                state.reset_backoff();
                state.ordered_at = Some(Instant::now());
            }
            state.election = Some(order.clone());
            (state.register, state.election_blocked) = (register, blocked);
            (state.leads, state.promises) = (leads, promises);
        });
    }

    /// Sends the supervisor the time at which it must kill the engine because the leader lease
    /// expires. Without a lease, the last deadline stays active until the engine is known to reject
    /// writes.
    fn update_deadline(&mut self) {
        const NO_LEASE: Millis = 0;
        const UNLIMITED_LEASE: Millis = Millis::MAX;

        let (number, order) = self.participant.order();
        let is_fenced = *order == Order::Fence && self.engine.order == number;
        let deadline = match self.participant.writable_until() {
            _ if is_fenced => None,
            NO_LEASE => self.deadline,
            UNLIMITED_LEASE => None,
            until => Some(until),
        };
        if deadline != self.deadline {
            self.deadline = deadline;
            self.runtime
                .supervisor
                .send(ToSupervisor::Deadline { at: deadline });
        }
    }

    /// Whether this member has initialized the database but has not yet registered itself as the
    /// first voter in leader elections.
    fn has_bootstrapped(&self) -> bool {
        let state = self.runtime.state.borrow();
        let (_, group) = state.own(&self.runtime.member.id);
        // An image without the `found` verb bootstraps on its first start.
        let has_verb = (self.runtime.image.as_ref()).is_ok_and(|image| image.has(Verb::Found));
        let by_start = !has_verb && state.session.bootstrapping && state.is_running();
        (state.history.founded || by_start)
            && group.is_some_and(|group| !group.founded)
            && self.participant.stored().register.is_none()
    }

    /// Returns the voters, durability level and lease duration that the operator requests. The
    /// lease is lengthened while the agent is starved of CPU.
    fn desired(&self) -> Option<View> {
        let state = self.runtime.state.borrow();
        let (_, group) = state.own(&self.runtime.member.id);
        let mut view = election::desired_view(&state.view.as_ref()?.view, group?);
        if now_ms() < self.starved_until {
            view.lease = view.lease.max(Some(STARVED_LEASE));
        }
        Some(view)
    }

    /// Whether this leader's engine has been unready for so long (the hang timeout) that another
    /// member should take over. Returns true at most once per timeout.
    fn is_unfit(&mut self) -> bool {
        let state = self.runtime.state.borrow();
        // A hung engine cannot hand over gracefully and is killed instead.
        let hangs = !state.stalled_volumes.is_empty() || state.engine.symptom.is_some();
        let is_unfit = self.engine.unfit && self.engine.running && state.leads && !hangs;
        let now = now_ms();
        let since = *self.unfit_since.get_or_insert(now);
        let is_due = is_unfit && Duration::from_millis(now - since) >= state.hang_timeout();
        if is_due || !is_unfit {
            self.unfit_since = None;
        }
        is_due
    }

    /// Returns the next election input: a switchover or recovery request, or a change of the
    /// operator's configuration or the engine's status.
    fn next_input(&mut self) -> Option<Input> {
        let request = self.runtime.state.borrow_mut().request.take();
        if request.is_some() {
            return request;
        }
        if self.is_unfit() {
            return Some(Input::Switchover { to: None });
        }
        if let Some(view) = self.desired().filter(|view| *view != self.view) {
            let is_known = |member| view.voters.contains(member) || view.learners.contains(&member);
            self.peers.retain(is_known);
            self.view = view.clone();
            return Some(Input::View(view));
        }
        let (number, _) = self.participant.order();
        let mut engine = orders::report(&self.runtime, number, &self.engine);
        let starts = self.runtime.state.borrow().engine.starts;
        if starts != std::mem::replace(&mut self.starts, starts) && self.engine.running {
            // The engine restarted since the last check, so report its exit first.
            engine = Engine {
                running: false,
                offset: None,
                ..self.engine
            };
        }
        (engine != std::mem::replace(&mut self.engine, engine)).then_some(Input::Engine(engine))
    }
}
