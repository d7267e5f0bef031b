//! Replaces this member's data so that it can replicate from a linked database. This step is called
//! seeding.
//!
//! Invariant: a seed is recorded as done only once this member is the group's sole voter, so that
//! no member with the old data can lead again.

use backlot_standard::block_reason::BlockReason;
use backlot_standard::link::Seed;
use backlot_standard::request::CallReason;
use backlot_standard::result::Exit;
use backlot_standard::status::Blocked;
use backlot_standard::verb::{Lane, Verb};

use crate::runtime::state::{SEEDED, verb_failed};
use crate::runtime::verb::directory::CallError;
use crate::runtime::verb::request::Call;
use crate::runtime::{Runtime, disk, spool};

/// Why copying a replication link's initial data failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SeedError {
    #[error(transparent)]
    Call(CallError),
    #[error("{}", .blocked.message)]
    ElectionStateLost { blocked: Blocked },
    #[error(transparent)]
    NotRecorded(std::io::Error),
}

impl Runtime {
    /// Returns the pending request to copy a replication link's initial data to this member, if
    /// any.
    pub fn pending_seed(&self) -> Option<Seed> {
        let state = self.state.borrow();
        state
            .seed()
            .cloned()
            .filter(|it| it.member == self.member.id && state.link.seeded.as_ref() != Some(it))
    }

    /// Makes one attempt to copy a replication link's initial data while the engine is stopped.
    pub async fn seed_stopped(&self) {
        self.update(|state| state.engine.preparing = true);
        spool::interrupt(self).await;
        let outcome = self.seed().await;
        self.update(|state| {
            (state.engine.preparing, state.data) = (false, None);
            state.blocked = outcome
                .as_ref()
                .err()
                .map(|why| verb_failed(Verb::LinkSeed, why));
            if outcome.is_ok() {
                state.reset_backoff();
            } else {
                state.back_off();
            }
        });
    }

    /// Makes one attempt to replace this member's data with the replication link's initial data.
    pub(super) async fn seed(&self) -> Result<(), SeedError> {
        let Some(seed) = self.pending_seed() else {
            return Ok(());
        };
        let call = Call::own(
            Verb::LinkSeed,
            &format!("{}-{}", seed.serial, seed.epoch),
            1,
            CallReason::Create,
        );
        let called = self.call(&call);
        tokio::pin!(called);
        let outcome = tokio::select! {
            outcome = &mut called => outcome,
            () = self.until(|state| state.terminating || self.pending_seed().as_ref() != Some(&seed)) => {
                self.lanes.cancel(Lane::Data);
                called.await
            }
        };
        if outcome.exit != Exit::Done {
            return Err(SeedError::Call(outcome.error()));
        }
        self.update(|state| {
            state.link.resets_election = state
                .own(&self.member.id)
                .1
                .is_some_and(|it| it.lease_milliseconds.is_some());
        });
        let is_lost = |blocked: &&Blocked| blocked.reason == BlockReason::ElectionStateLost;
        self.until(|state| {
            !state.link.resets_election || state.election_blocked.iter().any(|it| is_lost(&it))
        })
        .await;
        if let Some(blocked) = self
            .state
            .borrow()
            .election_blocked
            .as_ref()
            .filter(is_lost)
        {
            return Err(SeedError::ElectionStateLost {
                blocked: blocked.clone(),
            });
        }
        let (path, bytes) = (self.state_directory.join(SEEDED), serde_json::to_vec(&seed));
        disk::run_blocking(move || disk::replace(&path, &bytes?))
            .await
            .map_err(SeedError::NotRecorded)?;
        self.update(|state| state.link.seeded = Some(seed));
        Ok(())
    }
}
