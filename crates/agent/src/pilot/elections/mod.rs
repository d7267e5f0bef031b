//! Elections among the members of a group, where the view gives them a lease: the participant of
//! `backlot_election` with a disk (`file`), a network (`peers`) and an engine (`orders`).
//!
//! Invariants: nothing is said before it is on disk; the keeper ends the engine when the lease does,
//! whatever this process is doing then.

pub mod file;
pub mod orders;
pub mod peers;

use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_election::storage::Lost;
use backlot_election::{
    Durability, Engine, Input, MemberId, Message, Millis, Order, Participant, Stored, View,
};
use backlot_member::election;
use backlot_member::volume::Volume;
use backlot_standard::manifest::{DurabilityLevel, Elections};
use backlot_standard::status::Blocked;
use backlot_standard::verb::Verb;
use tokio::sync::mpsc;

use crate::clock::now_ms;
use crate::log::{self, Level};
use crate::pilot::Pilot;
use crate::pilot::marks::STARTED;
use crate::pilot::tasks::driver::start_anew;
use crate::protocol::ToKeeper;
use file::{StateError, StateFile};
use peers::{Letter, Peers};

/// Pause before a state that could not be read or written is tried again.
const AGAIN: Duration = Duration::from_secs(10);
/// Pause before it is looked again whether an earlier container has ended.
const IN_USE: Duration = Duration::from_millis(500);
/// How long a leader may say that it cannot serve before another one leads: a full volume does not get empty by
/// waiting, while a crowd of clients may go away. No answer says nothing.
const UNFIT: Millis = 30_000;
/// Longest sleep: a clock that went on while the machine slept is looked at again.
const LOOK: Duration = Duration::from_mins(1);

/// Takes part in the elections of this member's group, if it has any.
pub async fn run(pilot: Rc<Pilot>, mut letters: mpsc::Receiver<Letter>) {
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
        match Elector::new(&pilot, own, lease) {
            Ok(mut elector) => break elector.run(&mut letters).await,
            Err(StateError::InUse) => tokio::time::sleep(IN_USE).await,
            Err(error) => break error,
        }
    };
    // What cannot be promised durably must not be said, and nobody may count on the engine meanwhile.
    let message = "this member takes no part in elections";
    log::event(Level::Error, message, &[("error", &ended)]);
    pilot.update(|state| {
        state.election = Some(Order::Fence);
        state.no_vote = matches!(ended, StateError::Lost(_)).then(|| Blocked {
            reason: "ElectionStateLost".to_owned(),
            message: ended.to_string(),
        });
    });
    if matches!(ended, StateError::Io(_)) {
        tokio::time::sleep(AGAIN).await;
        start_anew("reading the election's state again");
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
    peers: Peers,
    view: View,
    engine: Engine,
    /// Number of the engine's start that was last reported.
    starts: u32,
    deadline: Option<Millis>,
    /// Since when it leads and says that it cannot serve.
    unfit_since: Option<Millis>,
}

impl Elector {
    fn new(pilot: &Rc<Pilot>, own: MemberId, lease: Millis) -> Result<Self, StateError> {
        let directory = &pilot.state_directory;
        let (file, stored) = match StateFile::open(directory)? {
            Some(found) => found,
            // Never made anew beside data: who forgot its votes must not vote again.
            None if directory.join(STARTED).exists() => {
                return Err(Lost::BothSlots.into());
            }
            None => {
                let stored = Stored::newcomer();
                (StateFile::create(directory, &stored)?, stored)
            }
        };
        Ok(Self {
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
        })
    }

    /// Takes part until its state cannot be stored.
    async fn run(&mut self, letters: &mut mpsc::Receiver<Letter>) -> StateError {
        let mut changed = self.pilot.changed.subscribe();
        // First of all whether the engine runs: then its only voter goes on leading.
        let (number, _) = self.participant.order();
        self.engine = orders::report(&self.pilot, number, &self.engine);
        let mut first = Some(Input::Engine(self.engine));
        loop {
            if let Some(input) = first.take()
                && let Err(error) = self.take(input).await
            {
                return error;
            }
            let pause = self.participant.wake_at().saturating_sub(now_ms());
            let pause = Duration::from_millis(pause).min(LOOK);
            let input = tokio::select! {
                Some(letter) = letters.recv() => {
                    self.peers.note_address(letter.from, letter.address);
                    let Letter { from, message, .. } = letter;
                    if matches!(&message, Message::Heartbeat(heartbeat) if heartbeat.hands_over) {
                        self.pilot.poll_now.notify_one();
                    }
                    Input::Message { from, message }
                }
                _ = changed.changed() => Input::Tick,
                () = tokio::time::sleep(pause) => Input::Tick,
            };
            if let Err(error) = self.take(input).await {
                return error;
            }
        }
    }

    /// Takes an input, and what else is new.
    async fn take(&mut self, input: Input) -> Result<(), StateError> {
        self.step(input).await?;
        let refounds = self.pilot.state.borrow().link.refounds;
        if refounds || self.has_founded() {
            let durability = self.wanted().unwrap_or_default().durability;
            let stored = if refounds {
                self.participant
                    .stored()
                    .refounded(self.own, durability, self.lease)
            } else {
                Stored::founder(self.own, durability, self.lease)
            };
            self.file.write(&stored).await?;
            self.participant = Participant::start(self.own, stored, now_ms());
            self.engine = Engine::default();
            if refounds {
                self.view = View::default();
                self.publish();
                self.pilot.update(|state| state.link.refounds = false);
            }
        }
        while let Some(news) = self.news() {
            self.step(news).await?;
        }
        Ok(())
    }

    async fn step(&mut self, input: Input) -> Result<(), StateError> {
        let effects = self.participant.step(input, now_ms());
        if effects.store {
            self.file.write(self.participant.stored()).await?;
        }
        self.guard();
        for (to, message) in effects.messages {
            self.peers.send(to, message);
        }
        self.publish();
        Ok(())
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
        let is_news = {
            let state = self.pilot.state.borrow();
            let known = (state.election.as_ref(), &state.register, state.leads);
            known != (Some(order), &register, leads) || state.promises != promises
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
            state.register = register;
            (state.leads, state.promises) = (leads, promises);
        });
    }

    /// Tells the keeper when to end everything. Without a lease the last deadline holds until the engine
    /// is known to be fenced.
    fn guard(&mut self) {
        let (number, order) = self.participant.order();
        let is_fenced = *order == Order::Fence && self.engine.order == number;
        let deadline = match self.participant.writable_until() {
            0 if !is_fenced => self.deadline,
            0 | Millis::MAX => None,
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
        Some(election::wanted(&state.view.as_ref()?.view, group?))
    }

    /// Whether this leader has said for long that it cannot serve; true once in that time.
    fn is_unfit(&mut self) -> bool {
        let is_unfit =
            self.engine.unfit && self.engine.running && self.participant.writable_until() > 0;
        let now = now_ms();
        let since = *self.unfit_since.get_or_insert(now);
        let is_due = is_unfit && now >= since + UNFIT;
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
