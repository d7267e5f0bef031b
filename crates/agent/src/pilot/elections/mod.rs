//! Elections among the members of a group, where the view gives them a lease: the participant of
//! `backlot_election` with a disk (`file`), a network (`pilot::peers`) and an engine (`orders`).
//!
//! Invariants: nothing is said before it is on disk; the keeper ends the engine when the lease does,
//! whatever this process is doing then.

pub mod file;
pub mod orders;

use std::collections::VecDeque;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::storage::Lost;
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
use crate::pilot::marks::STARTED;
use crate::pilot::peers::{Letter, Peers};
use crate::pilot::tasks::driver::start_anew;
use crate::pilot::{Pilot, disk};
use crate::protocol::ToKeeper;
use file::{StateError, StateFile};

/// Pause before a state that could not be read or written is tried again.
const AGAIN: Duration = Duration::from_secs(10);
/// Pause before it is looked again whether an earlier container has ended.
const IN_USE: Duration = Duration::from_millis(500);
/// How long the previous leader has to start its engine before other members that have just started stand for election.
const COLD_START: Millis = 15_000;
/// A heartbeat that is this late shows that an agent lacks CPU time. Without a CPU limit it takes twice as much.
const STARVED: Millis = 200;
/// The minimum lease while that happens, and how long it is kept afterwards.
const STARVED_LEASE: Millis = 10_000;
const STARVED_HOLD: Millis = 120_000;
/// Longest sleep: a clock that went on while the machine slept is looked at again.
const LOOK: Duration = Duration::from_mins(1);

/// Takes part in the elections of this member's group, if it has any.
pub async fn run(pilot: Rc<Pilot>, letters: mpsc::Receiver<Letter>) {
    let is_agents =
        |image: &crate::pilot::image::Image| image.manifest.elections == Elections::Agent;
    if !pilot.image.as_ref().is_ok_and(is_agents) {
        return;
    }
    let mut changed = pilot.changed.subscribe();
    let (own, lease) = loop {
        changed.borrow_and_update();
        if let Some(found) = electorate_of(&pilot) {
            break found;
        }
        let _ = changed.changed().await;
    };
    let ended = loop {
        let directory = pilot.state_directory.clone();
        let opened = disk::apart(move || Ok(open_state(&directory))).await;
        match opened.unwrap_or_else(|error| Err(error.into())) {
            Ok(state) => break Elector::new(&pilot, own, lease, state, letters).run().await,
            Err(StateError::InUse) => tokio::time::sleep(IN_USE).await,
            Err(error) => break error,
        }
    };
    // What cannot be promised durably must not be said, and nobody may count on the engine meanwhile.
    let message = "this member takes no part in elections";
    log::event(Level::Error, message, &[("error", &ended)]);
    pilot.update(|state| {
        state.election = Some(Order::Fence);
        state.election_blocked = matches!(ended, StateError::Lost(_)).then(|| Blocked {
            reason: BlockReason::ElectionStateLost.to_string(),
            message: ended.to_string(),
        });
    });
    if matches!(ended, StateError::Io(_)) {
        tokio::time::sleep(AGAIN).await;
        start_anew("reading the election's state again");
    }
    while let Err(error) = replace_lost_state(&pilot, own, lease).await {
        let message = format!(
            "the forced recovery failed: {error}. Check that the volume is writable and not full"
        );
        log::event(Level::Error, &message, &[]);
        pilot.update(|state| {
            if let Some(blocked) = &mut state.election_blocked {
                blocked.message = message;
            }
        });
    }
    start_anew("reading the election's state again");
}

/// Waits for a forced recovery and stores its state. Nothing else may replace a lost state.
async fn replace_lost_state(pilot: &Pilot, own: MemberId, lease: Millis) -> Result<(), StateError> {
    pilot.until(|state| state.force_after_term.is_some()).await;
    let term = pilot.state.borrow_mut().force_after_term.take();
    let stored = Stored::newcomer().forced(own, term.unwrap_or_default(), unix_seconds(), lease);
    let directory = pilot.state_directory.clone();
    disk::apart(move || Ok(StateFile::create(&directory, &stored).map(drop))).await?
}

/// Opens or creates the state file. Blocks on the disk.
fn open_state(directory: &Path) -> Result<(StateFile, Stored), StateError> {
    match StateFile::open(directory)? {
        Some(found) => Ok(found),
        // A member that has data but lost its votes must not vote again.
        None if directory.join(STARTED).exists() => Err(Lost::BothSlots.into()),
        None => {
            let stored = Stored::newcomer();
            Ok((StateFile::create(directory, &stored)?, stored))
        }
    }
}

/// This member as a voter, and the lease; `None` where the view names the leader.
fn electorate_of(pilot: &Pilot) -> Option<(MemberId, Millis)> {
    let state = pilot.state.borrow();
    let (Some(member), Some(group)) = state.own(&pilot.member.id) else {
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
    pilot: Rc<Pilot>,
    own: MemberId,
    lease: Millis,
    participant: Participant,
    file: StateFile,
    /// What the file holds.
    durable: Stored,
    letters: mpsc::Receiver<Letter>,
    /// Letters that arrived during a write.
    deferred: VecDeque<Letter>,
    peers: Peers,
    view: View,
    engine: Engine,
    /// Number of the engine's start that was last reported.
    starts: u32,
    deadline: Option<Millis>,
    /// Since when it leads and says that it cannot serve.
    unfit_since: Option<Millis>,
    /// Until when it asks for [`STARVED_LEASE`].
    starved_until: Millis,
}

impl Elector {
    fn new(
        pilot: &Rc<Pilot>,
        own: MemberId,
        lease: Millis,
        (file, stored): (StateFile, Stored),
        letters: mpsc::Receiver<Letter>,
    ) -> Self {
        Self {
            durable: stored.clone(),
            letters,
            deferred: VecDeque::new(),
            pilot: pilot.clone(),
            own,
            lease,
            participant: Participant::start(own, stored, now_ms()),
            file,
            peers: Peers::new(pilot.clone(), own),
            view: View::default(),
            engine: Engine::default(),
            starts: pilot.state.borrow().engine.starts,
            // That of an earlier pilot may still hold.
            deadline: Some(0),
            unfit_since: None,
            starved_until: 0,
        }
    }

    /// Takes part until its state cannot be stored.
    async fn run(&mut self) -> StateError {
        let mut changed = self.pilot.changed.subscribe();
        // First of all whether the engine runs: then its only voter goes on leading.
        let (number, _) = self.participant.order();
        self.engine = orders::report(&self.pilot, number, &self.engine);
        if self.pilot.hello.starts == 0 && self.durable.register.is_some() {
            self.participant
                .prefer_previous_leader(now_ms() + COLD_START);
        }
        let mut first = Some(Input::Engine(self.engine));
        loop {
            if let Some(input) = first.take()
                && let Err(error) = self.take(input).await
            {
                return error;
            }
            let pause = self.participant.wake_at().saturating_sub(now_ms());
            let pause = Duration::from_millis(pause).min(LOOK);
            let next_letter = async {
                match self.deferred.pop_front() {
                    None => self.letters.recv().await,
                    deferred => deferred,
                }
            };
            let input = tokio::select! {
                Some(letter) = next_letter => {
                    self.peers.note_address(letter.from, letter.address);
                    let Letter { from, message, .. } = letter;
                    if matches!(&message, Message::Heartbeat(heartbeat) if heartbeat.hands_over) {
                        self.pilot.state.borrow_mut().engine.position_wanted = true;
                        self.pilot.poll_now.notify_one();
                    }
                    Input::Message { from, message }
                }
                _ = changed.changed() => Input::Tick,
                () = tokio::time::sleep(pause) => Input::Tick,
            };
            self.note_starvation(&input);
            if let Err(error) = self.take(input).await {
                return error;
            }
        }
    }

    /// Notices when this leader sends a heartbeat late, or receives the answer late.
    fn note_starvation(&mut self, input: &Input) {
        let state = self.pilot.state.borrow();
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

    /// Takes an input, and what else is new.
    async fn take(&mut self, input: Input) -> Result<(), StateError> {
        self.step(input).await?;
        let refounds = self.pilot.state.borrow().link.refounds;
        if refounds || self.has_founded() {
            let durability = self.wanted().unwrap_or_default().durability;
            let stored = if refounds {
                let mut known = self.participant.stored().clone();
                known.promised.epoch = known.promised.epoch.max(self.view.newest_term);
                known.refounded(self.own, durability, self.lease)
            } else {
                Stored::founder(self.own, durability, self.lease)
            };
            self.restart_with(stored).await?;
            if refounds {
                self.view = View::default();
                self.publish();
                self.pilot.update(|state| state.link.refounds = false);
            }
        }
        let forced = self.pilot.state.borrow_mut().force_after_term.take();
        if let Some(term) = forced {
            let stored = self
                .durable
                .forced(self.own, term, unix_seconds(), self.lease);
            self.restart_with(stored).await?;
            self.view = View::default();
            self.publish();
            // The only voter keeps leading only if its first input reports a running engine.
            self.engine = orders::report(&self.pilot, self.participant.order().0, &self.engine);
            self.step(Input::Engine(self.engine)).await?;
        }
        while let Some(news) = self.news() {
            self.step(news).await?;
        }
        Ok(())
    }

    async fn step(&mut self, input: Input) -> Result<(), StateError> {
        let effects = self.participant.step(input, now_ms());
        if effects.store {
            self.store().await?;
        }
        self.guard();
        for (to, message) in effects.messages {
            self.peers.send(to, message);
        }
        self.publish();
        Ok(())
    }

    /// Replaces the participant by one that starts from `stored`.
    async fn restart_with(&mut self, stored: Stored) -> Result<(), StateError> {
        self.file.write(&stored).await?;
        self.durable = stored.clone();
        self.participant = Participant::start(self.own, stored, now_ms());
        self.engine = Engine::default();
        Ok(())
    }

    /// Writes the participant's state. Leases are kept alive meanwhile, until the volume is found to be stalled.
    async fn store(&mut self) -> Result<(), StateError> {
        let mut write = std::pin::pin!(self.file.write(self.participant.stored()));
        let period = Duration::from_millis(KEEPALIVE_INTERVAL);
        let first = tokio::time::Instant::now() + Duration::from_millis(FIRST_KEEPALIVE);
        let mut ticks = tokio::time::interval_at(first, period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let give_up = Instant::now() + self.pilot.state.borrow().hang_timeout();
        loop {
            let letter = tokio::select! {
                biased;
                written = &mut write => break written?,
                Some(letter) = self.letters.recv() => Some(letter),
                _ = ticks.tick() => None,
            };
            if Instant::now() >= give_up || !self.pilot.state.borrow().stalled_volumes.is_empty() {
                continue;
            }
            let received = letter.as_ref().map(|it| (it.from, &it.message));
            let messages = self
                .participant
                .while_storing(&self.durable, received, now_ms());
            self.guard();
            for (to, message) in messages {
                self.peers.send(to, message);
            }
            if let Some(letter) = letter {
                // Answers to a backlog would overflow the connection, so only the newest message of a kind is kept.
                let kind = |it: &Letter| (it.from, std::mem::discriminant(&it.message));
                self.deferred
                    .retain(|earlier| kind(earlier) != kind(&letter));
                self.deferred.push_back(letter);
            }
        }
        self.durable = self.participant.stored().clone();
        Ok(())
    }

    /// Why this member can neither lead nor follow.
    fn blocked(&self) -> Option<Blocked> {
        let (reason, message) = if self.participant.is_history_replaced() {
            (
                BlockReason::HistoryReplaced,
                "a recovery has replaced this member's data, so it cannot vote or lead. Bring the last \
                 leader back, or create an Operation with spec.recoverQuorum.member",
            )
        } else if self.participant.awaits_rebuild() {
            (
                BlockReason::WaitingForRebuild,
                "this member's data cannot follow the leader and will be rebuilt automatically. \
                 Without a healthy majority, rebuilds are delayed and run one at a time",
            )
        } else {
            return None;
        };
        Some(Blocked {
            reason: reason.to_string(),
            message: message.to_owned(),
        })
    }

    /// Shows the others in this process what was decided.
    fn publish(&self) {
        let (_, order) = self.participant.order();
        let register = self.participant.register_to_report();
        let leads = self.participant.writable_until() > 0;
        let promises = self
            .participant
            .promises()
            .map(|durability| match durability {
                Durability::Quorum => DurabilityLevel::Quorum,
                Durability::Async => DurabilityLevel::Async,
            });
        let blocked = self.blocked();
        let is_news = {
            let state = self.pilot.state.borrow();
            let known = (state.election.as_ref(), &state.register, state.leads);
            known != (Some(order), &register, leads)
                || state.promises != promises
                || state.election_blocked != blocked
        };
        if !is_news {
            return;
        }
        self.pilot.update(|state| {
            if state.election.as_ref() != Some(order) {
                log::event(Level::Info, "election", &[("order", &format!("{order:?}"))]);
                // What failed under the old leader may work under the new one.
                state.try_at_once();
                state.ordered_at = Some(Instant::now());
            }
            state.election = Some(order.clone());
            (state.register, state.election_blocked) = (register, blocked);
            (state.leads, state.promises) = (leads, promises);
        });
    }

    /// Tells the keeper when to end everything. Without a lease the last deadline holds until the engine
    /// is known to be fenced.
    fn guard(&mut self) {
        let (number, order) = self.participant.order();
        let is_fenced = *order == Order::Fence && self.engine.order == number;
        let deadline = match self.participant.writable_until() {
            _ if is_fenced => None,
            0 => self.deadline,
            Millis::MAX => None,
            until => Some(until),
        };
        if deadline != self.deadline {
            self.deadline = deadline;
            self.pilot.keeper.send(ToKeeper::Deadline { at: deadline });
        }
    }

    /// Whether this member has founded its group and is not its first voter yet.
    fn has_founded(&self) -> bool {
        let state = self.pilot.state.borrow();
        let (_, group) = state.own(&self.pilot.member.id);
        // An image without the verb founds by its first start.
        let has_verb = (self.pilot.image.as_ref()).is_ok_and(|image| image.has(Verb::Found));
        let by_start = !has_verb && state.session.founding && state.is_running();
        (state.history.founded || by_start)
            && group.is_some_and(|group| !group.founded)
            && self.participant.stored().register.is_none()
    }

    /// What the operator wants, by the view held.
    fn wanted(&self) -> Option<View> {
        let state = self.pilot.state.borrow();
        let (_, group) = state.own(&self.pilot.member.id);
        let mut view = election::wanted(&state.view.as_ref()?.view, group?);
        if now_ms() < self.starved_until {
            view.lease = view.lease.max(Some(STARVED_LEASE));
        }
        Some(view)
    }

    /// Whether this leader has said for long that it cannot serve; true once in that time.
    fn is_unfit(&mut self) -> bool {
        let state = self.pilot.state.borrow();
        // A hanging engine cannot hand over in order; it is killed instead.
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

    /// What somebody asks for, or changed of the view and the engine since it was last told.
    fn news(&mut self) -> Option<Input> {
        let asked = self.pilot.state.borrow_mut().request.take();
        if asked.is_some() {
            return asked;
        }
        if self.is_unfit() {
            return Some(Input::Switchover { to: None });
        }
        if let Some(view) = self.wanted().filter(|view| *view != self.view) {
            let is_known = |member| view.voters.contains(member) || view.learners.contains(&member);
            self.peers.retain(is_known);
            self.view = view.clone();
            return Some(Input::View(view));
        }
        let (number, _) = self.participant.order();
        let mut engine = orders::report(&self.pilot, number, &self.engine);
        let starts = self.pilot.state.borrow().engine.starts;
        if starts != std::mem::replace(&mut self.starts, starts) && self.engine.running {
            // It died and was started again between two looks.
            engine = Engine {
                running: false,
                offset: None,
                ..self.engine
            };
        }
        (engine != std::mem::replace(&mut self.engine, engine)).then_some(Input::Engine(engine))
    }
}
