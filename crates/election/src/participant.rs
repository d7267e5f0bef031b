//! The election state machine of one member, with its inputs, effects and persistent state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::candidacy::Candidacy;
use crate::leadership::Leadership;
use crate::{
    Acks, Chain, Durability, Engine, Epoch, Heartbeat, MemberId, Message, Millis, Order, Position,
    RECOVERY_GAP, Register, View, Voters,
};

/// A member's persistent state. It is written to the data volume before any message that depends on
/// it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stored {
    /// The member's latest vote.
    pub promised: Promised,
    /// The newest accepted leader and voter configuration. `None` for a new member that no leader
    /// has contacted yet.
    pub register: Option<Register>,
    /// The leader terms in which the member's data was written, each with its start offset.
    pub chain: Chain,
    /// Whether the data is being replaced. It is not a valid copy until the rebuild completes.
    pub rebuilding: bool,
    /// The replication position of the data that this member discarded to copy the leader's data.
    /// The discarded data may include committed writes.
    #[serde(default)]
    pub given_up: Position,
}

/// A persisted vote. The member rejects all lower epochs, and supports only `to` in this epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promised {
    /// The election epoch (ballot number) in which the vote was cast.
    pub epoch: Epoch,
    /// The candidate or leader that received the vote.
    pub to: Option<MemberId>,
}

impl Stored {
    /// Returns the state of the bootstrap member, which is the sole voter of a new group.
    pub fn bootstrap(member: MemberId, durability: Durability, lease: Millis) -> Self {
        Self::sole_voter(1, member, durability, lease)
    }

    /// Returns an election state that makes this member the sole voter and its data authoritative.
    /// The data of all other members then counts as diverged.
    ///
    /// The group must not be accepting writes, because the other members may keep their leader
    /// until they learn of the new history.
    #[must_use]
    pub fn with_new_history(
        &self,
        member: MemberId,
        durability: Durability,
        lease: Millis,
    ) -> Self {
        // Skip past any elections that this member has missed.
        Self::sole_voter(
            self.promised.epoch + RECOVERY_GAP,
            member,
            durability,
            lease,
        )
    }

    /// Returns the election state for a forced recovery: this member becomes the sole voter, and
    /// its data becomes authoritative.
    ///
    /// The new term is far beyond `newest_term`, so elections among partitioned members cannot
    /// overtake it. It also grows with `unix_seconds`, so it outranks earlier recoveries that
    /// neither this member nor the operator knows of.
    #[must_use]
    pub fn forced(
        &self,
        member: MemberId,
        newest_term: Epoch,
        unix_seconds: u64,
        lease: Millis,
    ) -> Self {
        let known = self.promised.epoch.max(newest_term);
        let epoch = (known + RECOVERY_GAP).max(unix_seconds * RECOVERY_GAP);
        let durability = self
            .register
            .as_ref()
            .map_or(Durability::Async, |it| it.durability);
        Self::sole_voter(epoch, member, durability, lease)
    }

    fn sole_voter(epoch: Epoch, member: MemberId, durability: Durability, lease: Millis) -> Self {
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

    /// Returns the state of a member that has no data and waits for a leader to add it.
    pub fn newcomer() -> Self {
        Self {
            rebuilding: true,
            ..Self::default()
        }
    }
}

/// An event that the leader election state machine processes in [`Participant::step`].
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed. The caller must send this input at [`Participant::wake_at`].
    Tick,
    /// The engine's status changed, or a role assignment was applied.
    Engine(Engine),
    /// A message arrived from another member.
    Message {
        /// The sender, authenticated by the transport.
        from: MemberId,
        /// The received message.
        message: Message,
    },
    /// The operator sent the desired membership.
    View(View),
    /// Requests a leadership transfer that loses no writes.
    Switchover {
        /// The successor. `None` selects the most up-to-date voter.
        to: Option<MemberId>,
    },
    /// An administrator declared the quorum permanently lost. The survivors continue without it.
    Recover {
        /// The surviving voters. The recovery request to each survivor must list the same voters.
        voters: Voters,
    },
}

/// The work that results from processing one election event. The caller must first persist the
/// state, then send the messages, and then apply [`Participant::order`] to the engine.
#[derive(Debug, Default)]
pub struct Effects {
    /// Whether the election state ([`Participant::stored`]) changed. It must be on disk before the
    /// next step and before the messages are sent. [`Participant::while_storing`] keeps leases
    /// alive meanwhile.
    ///
    /// If the write fails, the member must stop participating and must not send the messages.
    pub store: bool,
    /// The messages to send, each with its recipient.
    pub messages: Vec<(MemberId, Message)>,
}

impl Effects {
    pub(crate) fn send(&mut self, to: MemberId, message: Message) {
        self.messages.push((to, message));
    }
}

/// The lease that a voter has granted to the leader, or to the candidate that it voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    pub holder: Option<MemberId>,
    pub epoch: Epoch,
    pub until: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// Follows a leader, waits for a leader, or has voted for another candidate.
    Follower,
    /// Collects pre-votes, each with the highest epoch that the voter has promised.
    PreCandidate(BTreeMap<MemberId, Epoch>),
    Candidate(Candidacy),
    Leader(Leadership),
}

/// The election state machine of one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Participant {
    pub(crate) id: MemberId,
    pub(crate) stored: Stored,
    pub(crate) role: Role,
    pub(crate) lease: Lease,
    /// The election timeout: when this member starts a pre-vote, unless a message postpones it.
    pub(crate) campaign_at: Millis,
    /// Earliest time at which this member may start an election after a cold start, or 0 for no
    /// delay. See [`Self::prefer_previous_leader`].
    pub(crate) campaign_not_before: Millis,
    /// The newest heartbeat from a leader that this member accepts.
    pub(crate) last_heartbeat: Option<Heartbeat>,
    /// The last vote or acknowledgement sent, used to suppress duplicates.
    pub(crate) last_sent: Option<(MemberId, Message)>,
    pub(crate) engine: Engine,
    pub(crate) order: (u64, Order),
    pub(crate) view: View,
    /// Number of votes cast since the group last had a leader.
    pub(crate) failed_votes: u32,
    /// Whether other voters may still honor a lease that this member held before it restarted.
    pub(crate) owes_resignation: bool,
}

impl Participant {
    /// Creates a member's election state machine from its persistent state.
    ///
    /// The engine must initially reject writes. The exception is a sole voter, which no other
    /// member can have replaced: it remains the leader if the first input reports a running engine.
    pub fn start(id: MemberId, stored: Stored, now: Millis) -> Self {
        let own = stored.promised.to == Some(id);
        // This member may have granted a lease just before it stopped.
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
            campaign_at: 0,
            campaign_not_before: 0,
            last_heartbeat: None,
            last_sent: None,
            engine: Engine::default(),
            // Do not reuse order numbers after a restart: a stale report could match a new order.
            order: (now.max(1), Order::Fence),
            view: View::default(),
            failed_votes: 0,
            owes_resignation: own,
        };
        started.campaign_after(granted, now);
        started.resume_as_sole_voter(now);
        started
    }

    /// Prevents this member from standing for election before `until`, so that the previous leader
    /// is elected again after a cold start if its data is up to date. This preserves data that the
    /// engine does not replicate.
    pub fn prefer_previous_leader(&mut self, until: Millis) {
        self.campaign_not_before = until;
        self.campaign_after(0, self.lease.until);
    }

    fn on_engine(&mut self, engine: Engine, now: Millis) {
        self.engine = engine;
        let led_last = self.register().is_some_and(|it| it.leader == self.id);
        if led_last
            && engine.offset.is_some()
            && std::mem::take(&mut self.campaign_not_before) > now
        {
            self.campaign_after(0, now.max(self.lease.until));
        }
    }

    fn resume_as_sole_voter(&mut self, now: Millis) {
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

    /// Processes one input at time `now` and returns the effects that the caller must perform.
    pub fn step(&mut self, input: Input, now: Millis) -> Effects {
        let mut effects = Effects::default();
        let out = &mut effects;
        // Check the lease first, because the machine may have been suspended.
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
            Role::PreCandidate(_) => self.run_pre_vote(now, out),
            Role::Candidate(_) => self.tally_votes(now, out),
            Role::Leader(_) => self.lead(now, out),
        }
        effects
    }

    fn receive(&mut self, from: MemberId, message: Message, now: Millis, out: &mut Effects) {
        if !message.is_in_range() || self.is_from_replaced_history(&message) {
            return;
        }
        match message {
            Message::PreVote { version } => self.on_pre_vote(from, version, now, out),
            Message::PreVoteGranted { promised } => {
                if let Role::PreCandidate(granted) = &mut self.role {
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

    /// Returns the election state that the caller must write to disk.
    pub fn stored(&self) -> &Stored {
        &self.stored
    }

    /// Returns the sequence number of the current role assignment and the assigned role.
    pub fn order(&self) -> (u64, &Order) {
        (self.order.0, &self.order.1)
    }

    /// Returns the time until which the engine may accept writes, or 0 if it may not. The
    /// supervisor must kill the engine at that time, even if this state machine has stopped
    /// running.
    pub fn writable_until(&self) -> Millis {
        self.leadership().map_or(0, |(leadership, register)| {
            leadership.lease_until(self.id, register)
        })
    }

    /// Returns the time by which the caller must send the next [`Input::Tick`], so that election
    /// timers fire on time.
    pub fn wake_at(&self) -> Millis {
        match &self.role {
            Role::Leader(leadership) => leadership.wake_at().min(self.writable_until()),
            Role::Candidate(_) | Role::PreCandidate(_) | Role::Follower => self
                .campaign_at
                .min(self.rebuild_deadline().unwrap_or(Millis::MAX)),
        }
    }

    /// Returns the newest accepted leader and voter configuration. Candidates and leaders always
    /// have one.
    pub(crate) fn register(&self) -> Option<&Register> {
        self.stored.register.as_ref()
    }

    /// Returns the leader state and the leader and voter configuration if this member is the
    /// leader.
    pub(crate) fn leadership(&self) -> Option<(&Leadership, &Register)> {
        match &self.role {
            Role::Leader(leadership) => Some((leadership, self.register()?)),
            _ => None,
        }
    }

    /// Mutable version of [`Self::leadership`].
    pub(crate) fn leadership_mut(&mut self) -> Option<(&mut Leadership, &mut Register)> {
        match &mut self.role {
            Role::Leader(leadership) => Some((leadership, self.stored.register.as_mut()?)),
            _ => None,
        }
    }

    pub(crate) fn set_order(&mut self, order: Order) {
        if self.order.1 != order {
            self.order = (self.order.0 + 1, order);
        }
    }

    pub(crate) fn order_done(&self) -> bool {
        self.engine.order == self.order.0
    }

    /// Whether the engine rejects writes and replicates from no leader, until the next role
    /// assignment.
    pub(crate) fn is_fenced(&self) -> bool {
        self.order.1 == Order::Fence && self.order_done()
    }

    /// Sets the election timeout. A non-voter never starts an election.
    pub(crate) fn campaign_after(&mut self, delay: Millis, now: Millis) {
        self.campaign_at = match &self.stored.register {
            Some(register) if register.voters.contains(self.id) => {
                (now + delay).max(self.campaign_not_before) + register.stagger(self.id)
            }
            _ => Millis::MAX,
        };
    }

    /// Becomes a follower, and requests that the engine stops accepting writes and replicating.
    pub(crate) fn step_down(&mut self, now: Millis) {
        self.role = Role::Follower;
        self.set_order(Order::Fence);
        self.lease.until = now;
        self.campaign_after(0, now);
    }
}
