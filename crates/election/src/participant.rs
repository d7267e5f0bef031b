//! One member as it takes part in elections.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::candidacy::Candidacy;
use crate::leadership::Leadership;
use crate::{
    Acks, Chain, Durability, Engine, Epoch, Heartbeat, MemberId, Message, Millis, Order, Position,
    RECOVERY, Register, View, Voters,
};

/// What a member must not forget: on the data volume, written before anybody is told of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stored {
    /// The newest vote.
    pub promised: Promised,
    /// The newest accepted value. `None`: a newcomer, who waits for a leader to admit it.
    pub register: Option<Register>,
    /// Where the data comes from.
    pub chain: Chain,
    /// Whether the data is being replaced and is no copy of anything meanwhile.
    pub rebuilding: bool,
    /// How much there was when that began: it may have been confirmed.
    #[serde(default)]
    pub given_up: Position,
}

/// A vote: no leader and no candidate of a lower epoch is served any more, and none but `to` in this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promised {
    /// The epoch.
    pub epoch: Epoch,
    /// For whom.
    pub to: Option<MemberId>,
}

impl Stored {
    /// The only voter of a new group.
    pub fn founder(member: MemberId, durability: Durability, lease: Millis) -> Self {
        Self::alone_since(1, member, durability, lease)
    }

    /// The only voter of a group that begins anew with this member's data: all others find that theirs has diverged. Only for a
    /// group that takes no writes, since the others may have a leader until they hear of it.
    #[must_use]
    pub fn refounded(&self, member: MemberId, durability: Durability, lease: Millis) -> Self {
        // Beyond elections that it has not heard of.
        Self::alone_since(self.promised.epoch + RECOVERY, member, durability, lease)
    }

    /// Like [`Self::refounded`], on an administrator's order. The new term is far beyond `newest_term`, so elections
    /// among members that are cut off cannot overtake it. It also grows with `unix_seconds`, so it outranks earlier
    /// recoveries that neither this member nor the operator knows of.
    #[must_use]
    pub fn forced(
        &self,
        member: MemberId,
        newest_term: Epoch,
        unix_seconds: u64,
        lease: Millis,
    ) -> Self {
        let known = self.promised.epoch.max(newest_term);
        let epoch = (known + RECOVERY).max(unix_seconds * RECOVERY);
        let durability = self
            .register
            .as_ref()
            .map_or(Durability::Async, |it| it.durability);
        Self::alone_since(epoch, member, durability, lease)
    }

    fn alone_since(epoch: Epoch, member: MemberId, durability: Durability, lease: Millis) -> Self {
        let register = Register {
            epoch,
            revision: 1,
            leader: member,
            term: epoch,
            voters: [member].into_iter().collect(),
            generation: 0,
            durability,
            lease,
            recovered: false,
        };
        Self {
            promised: Promised {
                epoch,
                to: Some(member),
            },
            register: Some(register),
            chain: Chain::default().extended(epoch, 0),
            rebuilding: false,
            given_up: Position::default(),
        }
    }

    /// A member without data, which waits to be admitted.
    pub fn newcomer() -> Self {
        Self {
            rebuilding: true,
            ..Self::default()
        }
    }
}

/// What happened.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed; needed at [`Participant::wake_at`].
    Tick,
    /// The engine changed, or carried out an order.
    Engine(Engine),
    /// A member said something.
    Message {
        /// Who, proven by the transport.
        from: MemberId,
        /// What.
        message: Message,
    },
    /// Who shall vote, by the operator.
    View(View),
    /// The leader shall hand over, without the loss of a write.
    Switchover {
        /// To whom; `None`: to whoever has the most data.
        to: Option<MemberId>,
    },
    /// A person says that a majority is lost for good, and that these go on without it.
    Recover {
        /// Who is left; the same is said to each of them.
        voters: Voters,
    },
}

/// What to do, in this order: store, then send, then bring the engine to [`Participant::order`].
#[derive(Debug, Default)]
pub struct Effects {
    /// Whether [`Participant::stored`] changed and must be on disk before the next step and before the messages
    /// are sent; [`Participant::while_storing`] keeps leases alive meanwhile. If
    /// that fails, the member must stop taking part: what it did not store, it may not say.
    pub store: bool,
    /// To whom, and what.
    pub messages: Vec<(MemberId, Message)>,
}

impl Effects {
    pub(crate) fn send(&mut self, to: MemberId, message: Message) {
        self.messages.push((to, message));
    }
}

/// Whom a voter helps to lead: the leader that it heard, or the candidate that it voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    pub holder: Option<MemberId>,
    pub epoch: Epoch,
    pub until: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// Also who voted for somebody else.
    Follower,
    /// Asks who would vote; the newest epoch that each of them knows.
    Asking(BTreeMap<MemberId, Epoch>),
    Candidate(Candidacy),
    Leader(Leadership),
}

/// One member as it takes part in elections.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Participant {
    pub(crate) id: MemberId,
    pub(crate) stored: Stored,
    pub(crate) role: Role,
    pub(crate) lease: Lease,
    /// When it stands for election, if nothing is heard until then.
    pub(crate) stand_at: Millis,
    /// See [`Self::prefer_previous_leader`]; 0 once that is over.
    pub(crate) stand_not_before: Millis,
    /// The newest heartbeat of a leader that it accepts.
    pub(crate) heard: Option<Heartbeat>,
    /// What it last told the candidate or the leader that it serves.
    pub(crate) told: Option<(MemberId, Message)>,
    pub(crate) engine: Engine,
    pub(crate) order: (u64, Order),
    pub(crate) view: View,
    /// How often it voted since it heard a leader.
    pub(crate) votes_in_vain: u32,
    /// Whether others may still wait for a lease of its time before the start.
    pub(crate) owes_resignation: bool,
}

impl Participant {
    /// A member that starts with what it had stored. The engine must be fenced, or becomes so by the
    /// first order; but the only voter, whom nobody can have replaced, goes on leading if the first input
    /// says that its engine runs.
    pub fn start(id: MemberId, stored: Stored, now: Millis) -> Self {
        let own = stored.promised.to == Some(id);
        // It may have granted a lease just before it stopped.
        let granted = match &stored.register {
            Some(register) if register.voters.len() > 1 && !own => register.lease_of_voter(),
            _ => 0,
        };
        let lease = Lease {
            holder: stored.promised.to,
            epoch: stored.promised.epoch,
            until: now + granted,
        };
        let mut started = Self {
            id,
            stored,
            role: Role::Follower,
            lease,
            stand_at: 0,
            stand_not_before: 0,
            heard: None,
            told: None,
            engine: Engine::default(),
            // Not a number of before the start: late reports must not look like answers.
            order: (now.max(1), Order::Fence),
            view: View::default(),
            votes_in_vain: 0,
            owes_resignation: own,
        };
        started.stand_after(granted, now);
        started.go_on_alone(now);
        started
    }

    /// For a cold start: delays this member's candidacy until `until`. The previous leader stands as soon as it knows
    /// its position, and so wins a tie. That preserves data that an engine does not replicate.
    pub fn prefer_previous_leader(&mut self, until: Millis) {
        self.stand_not_before = until;
        self.stand_after(0, self.lease.until);
    }

    fn on_engine(&mut self, engine: Engine, now: Millis) {
        self.engine = engine;
        let led_last = self.register().is_some_and(|it| it.leader == self.id);
        if led_last && engine.offset.is_some() && std::mem::take(&mut self.stand_not_before) > now {
            self.stand_after(0, now.max(self.lease.until));
        }
    }

    fn go_on_alone(&mut self, now: Millis) {
        let Some(register) = &self.stored.register else {
            return;
        };
        let alone = register.voters.len() == 1 && register.voters.contains(self.id);
        let term = register.term;
        let begun = self
            .stored
            .chain
            .newest()
            .is_some_and(|(newest, _)| newest == term);
        if alone
            && begun
            && register.leader == self.id
            && self.stored.promised.epoch == register.epoch
        {
            let acks = Acks::default();
            self.order.1 = Order::Lead { term, acks };
            self.role = Role::Leader(Leadership::begin(now));
        }
    }

    /// Takes what happened, and answers what to do about it.
    pub fn step(&mut self, input: Input, now: Millis) -> Effects {
        let mut effects = Effects::default();
        let out = &mut effects;
        // First of all, since the machine may have slept.
        if now >= self.writable_until() && matches!(self.role, Role::Leader(_)) {
            self.step_down(now);
        }
        match input {
            Input::Tick => {}
            Input::Engine(engine) => self.on_engine(engine, now),
            Input::View(view) => {
                if view.generation >= self.view.generation {
                    self.view = view;
                }
            }
            Input::Switchover { to } => self.switch_over(to, now),
            Input::Recover { voters } => self.recover(voters, now, out),
            Input::Message { from, message } => self.receive(from, message, now, out),
        }
        self.suspend_rebuild_if_due(now);
        self.abstain_if_replaced(now);
        match self.role {
            Role::Follower => self.follow(now, out),
            Role::Asking(_) => self.ask(now, out),
            Role::Candidate(_) => self.conclude(now, out),
            Role::Leader(_) => self.lead(now, out),
        }
        effects
    }

    fn receive(&mut self, from: MemberId, message: Message, now: Millis, out: &mut Effects) {
        if self.is_from_replaced_history(&message) {
            return;
        }
        match message {
            Message::PreVote { version } => self.on_pre_vote(from, version, now, out),
            Message::PreVoteGranted { promised } => {
                if let Role::Asking(granted) = &mut self.role {
                    granted.insert(from, promised);
                }
            }
            Message::Prepare { epoch, claim } => self.on_prepare(from, epoch, claim, now, out),
            Message::Promise(promise) => self.on_promise(from, promise, now),
            Message::Heartbeat(heartbeat) => self.on_heartbeat(from, heartbeat, now, out),
            Message::HeartbeatAck(ack) => self.on_heartbeat_ack(from, ack, now),
            Message::ExtendLease { .. }
            | Message::LeaseExtended { .. }
            | Message::VotePending { .. } => {
                let durable = self.stored.clone();
                self.on_keepalive(&durable, from, &message, now, out);
            }
            Message::Refused { promised, to } => self.on_refused(from, promised, to, out),
            Message::Resign { epoch, successor } => {
                self.on_resign(from, epoch, successor, now, out);
            }
        }
    }

    /// What to keep on disk.
    pub fn stored(&self) -> &Stored {
        &self.stored
    }

    /// What the engine must become, with the number of this order.
    pub fn order(&self) -> (u64, &Order) {
        (self.order.0, &self.order.1)
    }

    /// Until when the engine may take writes; whoever can kill it must do so then, also if this code
    /// does not run any more. 0: it may not.
    pub fn writable_until(&self) -> Millis {
        self.leadership().map_or(0, |(leadership, register)| {
            leadership.lease_until(self.id, register)
        })
    }

    /// When [`Input::Tick`] is due, at the latest.
    pub fn wake_at(&self) -> Millis {
        match &self.role {
            Role::Leader(leadership) => leadership.wake_at().min(self.writable_until()),
            Role::Candidate(_) | Role::Asking(_) | Role::Follower => self
                .stand_at
                .min(self.rebuild_deadline().unwrap_or(Millis::MAX)),
        }
    }

    /// The newest accepted value of a member that stands or leads.
    pub(crate) fn register(&self) -> Option<&Register> {
        self.stored.register.as_ref()
    }

    /// What a leader knows, and the value that it leads by.
    pub(crate) fn leadership(&self) -> Option<(&Leadership, &Register)> {
        match &self.role {
            Role::Leader(leadership) => Some((leadership, self.register()?)),
            _ => None,
        }
    }

    /// The same, to change it.
    pub(crate) fn leadership_mut(&mut self) -> Option<(&mut Leadership, &mut Register)> {
        match &mut self.role {
            Role::Leader(leadership) => Some((leadership, self.stored.register.as_mut()?)),
            _ => None,
        }
    }

    pub(crate) fn give_order(&mut self, order: Order) {
        if self.order.1 != order {
            self.order = (self.order.0 + 1, order);
        }
    }

    pub(crate) fn order_done(&self) -> bool {
        self.engine.order == self.order.0
    }

    /// Whether the engine takes no writes and is cut off from every leader, now and until the next order.
    pub(crate) fn is_fenced(&self) -> bool {
        self.order.1 == Order::Fence && self.order_done()
    }

    /// Sets when it stands for election: never, if it does not vote.
    pub(crate) fn stand_after(&mut self, pause: Millis, now: Millis) {
        self.stand_at = match &self.stored.register {
            Some(register) if register.voters.contains(self.id) => {
                (now + pause).max(self.stand_not_before) + register.stagger(self.id)
            }
            _ => Millis::MAX,
        };
    }

    /// Becomes a follower whose engine takes no writes.
    pub(crate) fn step_down(&mut self, now: Millis) {
        self.role = Role::Follower;
        self.give_order(Order::Fence);
        self.lease.until = now;
        self.stand_after(0, now);
    }
}
