//! What the hub knows when it looks at a link, and what of that it may believe.

use backlot_api::Reason;
use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, DatabaseLinkStatus, Decision, Family, Flow, Lag,
    LocalDatabaseLink, LocalDatabaseLinkStatus, Phase, Side,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::model::gates;
use crate::model::snapshot::Observed;

/// A status that is older says nothing: sites renew theirs every minute.
const FRESH: SignedDuration = SignedDuration::from_mins(3);

/// More epochs than a hub can have forgotten.
const FORGOTTEN: u64 = 1_000_000;

/// Reason and message.
pub(super) type Obstacle = (Reason, String);

pub(super) struct Scene<'a> {
    pub(super) now: Timestamp,
    pub(super) link: &'a DatabaseLink,
    pub(super) halves: &'a [Observed<LocalDatabaseLink>; 2],
    pub(super) status: DatabaseLinkStatus,
    pub(super) decision: Decision,
}

impl<'a> Scene<'a> {
    /// The token that a request must contain before the hub discards data.
    pub(super) fn confirmation_token(&self) -> String {
        // One that was spent does not count again at a hub that has forgotten so.
        let told = self
            .half(self.link.spec.writer)
            .map_or(0, |it| it.spec.decision.epoch);
        let epoch = self.decision.epoch.max(told);
        format!(
            "epoch-{epoch}-{}",
            gates::hash(&json!([
                self.link.metadata.uid,
                epoch,
                self.status.expired_token_count
            ]))
        )
    }

    pub(super) fn is_confirmed(&self, request: Option<&DataLossConfirmation>) -> bool {
        request.is_some_and(|it| {
            it.accept_data_loss && it.confirmation_token == self.confirmation_token()
        })
    }

    /// A valid value of `spec.forceFailover` or `spec.reseed`, for messages.
    pub(super) fn confirmation_yaml(&self) -> String {
        let token = self.confirmation_token();
        format!("{{confirmationToken: {token}, acceptDataLoss: true}}")
    }

    pub(super) fn obstacle(
        &self,
        side: Side,
        reason: Reason,
        why: impl std::fmt::Display,
    ) -> Obstacle {
        (reason, format!("{}: {why}", self.link.spec.at(side)))
    }

    /// A half of this link.
    pub(super) fn half(&self, side: Side) -> Result<&'a LocalDatabaseLink, Obstacle> {
        match &self.halves[side.index()] {
            Observed::Known(half) if half.spec.decision.epoch > self.decision.epoch + FORGOTTEN => {
                Err(self.obstacle(side, Reason::EpochMismatch, "no hub has made its epoch"))
            }
            Observed::Known(half)
                if self.link.metadata.uid.as_ref() == Some(&half.spec.link_uid) =>
            {
                Ok(half)
            }
            Observed::Known(half) => {
                let other = &half.spec.link_name;
                let why = if half.spec.decision.phase == Phase::Ended {
                    format!(
                        "the LocalDatabaseLink of the deleted link {other} is left. Delete that and confirm the promotion, which makes the Database writable"
                    )
                } else {
                    format!("it has the LocalDatabaseLink of another link, {other}")
                };
                Err(self.obstacle(side, Reason::AlreadyLinked, why))
            }
            Observed::Absent => Err(self.obstacle(
                side,
                Reason::WaitingForSite,
                "it has no LocalDatabaseLink yet",
            )),
            Observed::Unknown(why) => Err(self.obstacle(side, Reason::SiteUnreachable, why)),
        }
    }

    /// What the very Database that was linked says of itself, in whichever epoch.
    pub(super) fn heard(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Obstacle> {
        let is_fresh = |it: &&LocalDatabaseLinkStatus| {
            it.last_heartbeat_time
                .as_ref()
                .is_some_and(|at| self.now.duration_since(at.0) < FRESH)
        };
        let status = self.half(side)?.status.as_ref().filter(is_fresh);
        if self.half(side)?.metadata.deletion_timestamp.is_some() {
            let mut conditions = status.iter().flat_map(|it| &it.conditions);
            if let Some(waiting) = conditions.find(|it| it.reason == Reason::PromotionRequired) {
                return Err(self.obstacle(side, Reason::PromotionRequired, &waiting.message));
            }
            return Err(self.obstacle(
                side,
                Reason::Released,
                "its LocalDatabaseLink is being deleted",
            ));
        }
        let status = status.ok_or_else(|| {
            self.obstacle(side, Reason::WaitingForSite, "its operator does not answer")
        })?;
        match (&status.identity, self.status.identities.get(side.index())) {
            (None, _) => Err(self.complaint(side, status)),
            (Some(told), Some(pinned)) if told != pinned => Err(self.obstacle(
                side,
                Reason::Replaced,
                "it is not the Database that was linked. Force a failover to or promote the one with the data, then link anew from that",
            )),
            _ => Ok(status),
        }
    }

    /// The same, about the present decision.
    pub(super) fn current(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Obstacle> {
        let (status, epoch) = (self.heard(side)?, self.decision.epoch);
        if status.epoch == Some(epoch) && self.half(side)?.spec.decision == self.decision {
            return Ok(status);
        }
        if !is_applied(status) {
            return Err(self.complaint(side, status));
        }
        Err(self.obstacle(
            side,
            Reason::WaitingForSite,
            format!("it has not taken up epoch {epoch}"),
        ))
    }

    /// The same, if all is well there.
    pub(super) fn applied(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Obstacle> {
        let status = self.current(side)?;

        if is_applied(status) {
            Ok(status)
        } else {
            Err(self.complaint(side, status))
        }
    }

    fn complaint(&self, side: Side, status: &LocalDatabaseLinkStatus) -> Obstacle {
        let said = status.conditions.first();
        let (reason, why) = said.map_or((Reason::WaitingForSite, ""), |it| {
            (Reason::of(it), &it.message)
        });
        self.obstacle(side, reason, why)
    }

    /// Whether both are well and of one kind.
    pub(super) fn compatible(&self) -> Result<(), Obstacle> {
        let [source, target] = [self.applied(Side::Source)?, self.applied(Side::Target)?]
            .map(|it| it.mechanism.as_deref().unwrap_or_default());
        let why = format!("it is {target}, and the source {source}. Use the same type and version");
        if source == target {
            Ok(())
        } else {
            Err(self.obstacle(Side::Target, Reason::Incompatible, why))
        }
    }

    /// The mirror's status, if both are well and data moves.
    pub(super) fn flowing(&self) -> Result<&'a LocalDatabaseLinkStatus, Obstacle> {
        let side = self.decision.writer.other();
        if let Some(status) = self
            .current(side)
            .ok()
            .filter(|it| it.replication_state == Some(Flow::Diverged))
        {
            let (said, confirmation) = (self.complaint(side, status).1, self.confirmation_yaml());
            return Err((
                Reason::Diverged,
                format!("{said}. To replace its data, set spec.reseed: {confirmation}"),
            ));
        }
        self.applied(side.other())?;
        let status = self.applied(side)?;
        match status.replication_state.unwrap_or(Flow::Connecting) {
            Flow::Replicating => Ok(status),
            flow => Err((flow.into(), self.complaint(side, status).1)),
        }
    }

    /// Whether both are well, and data moves both ways. The source of a stretch may leave it to its guests to tell.
    pub(super) fn exchanging(&self) -> Result<(), Obstacle> {
        // Guests may be unready because they are cut off, which is then what people must hear.
        if let Ok(status) = self.current(Side::Target)
            && self.applied(Side::Source).is_ok()
            && let Some(flow @ (Flow::Connecting | Flow::Diverged)) = status.replication_state
        {
            return Err((flow.into(), self.complaint(Side::Target, status).1));
        }
        let [source, target] = [self.applied(Side::Source)?, self.applied(Side::Target)?];
        let is_left =
            self.link.spec.topology == Family::Stretch && source.replication_state.is_none();
        for (side, status) in [(Side::Target, target), (Side::Source, source)] {
            let flow = status.replication_state.unwrap_or(Flow::Connecting);
            if flow != Flow::Replicating && !(is_left && side == Side::Source) {
                return Err((flow.into(), self.complaint(side, status).1));
            }
        }
        Ok(())
    }

    /// The greatest lag of those that get data.
    pub(super) fn lag(&self) -> Option<&'a Lag> {
        let receives =
            |it: &Side| *it != self.decision.writer || self.decision.phase == Phase::Joined;
        let lags = Side::BOTH
            .into_iter()
            .filter(receives)
            .filter_map(|it| self.current(it).ok()?.lag.as_ref());
        lags.max_by_key(|it| (it.seconds, it.amount))
    }

    /// Whether a planned switchover may begin: only in a link that is well in its present direction.
    pub(super) fn may_switch(&self) -> Result<(), Obstacle> {
        let (spec, mirror) = (&self.link.spec, self.decision.writer.other());
        let lag = self.flowing()?.lag.clone().unwrap_or_default();
        if self.status.abandoned_generation.is_some()
            && self.status.abandoned_generation == self.link.metadata.generation
        {
            let why = "not every member of both had confirmed all data in time. Set spec.writer back; then try again, maybe with more spec.switchoverTimeoutSeconds";
            return Err(self.obstacle(mirror, Reason::SwitchoverAbandoned, why));
        }
        self.compatible()?;
        if self.current(mirror.other())?.log_archive_lagging {
            let why = "as a mirror it would drop log that is in no store. Mend that, or turn logArchive off";
            return Err(self.obstacle(mirror.other(), Reason::LogArchiveLagging, why));
        }
        if let Some(side) = Side::BOTH
            .into_iter()
            .find(|it| self.current(*it).is_ok_and(|it| !it.reversible))
        {
            return Err(self.obstacle(
                side,
                Reason::NotGranted,
                "a switchover needs send and receive in its LinkGrant",
            ));
        }
        if lag.seconds.map_or(lag.amount == Some(0), |it| {
            it <= spec.max_lag_seconds.into()
        }) {
            return Ok(());
        }
        Err(self.obstacle(
            mirror,
            Reason::Lagging,
            format!(
                "its lag is {lag}, and spec.maxLagSeconds {}",
                spec.max_lag_seconds
            ),
        ))
    }

    /// The fenced writer's token of this epoch.
    pub(super) fn token(&self) -> Option<&'a String> {
        self.current(self.decision.writer).ok()?.token.as_ref()
    }

    /// Whether a side knows of a decision which the hub does not: the hub's own state went back.
    pub(super) fn is_ahead(&self, side: Side) -> bool {
        self.half(side).is_ok_and(|it| {
            let (told, own) = (&it.spec.decision, &self.decision);
            told.epoch >= own.epoch && told != own && [told.phase, own.phase] != [Phase::Ended; 2]
        })
    }

    pub(super) fn ahead(&self) -> Option<Side> {
        Side::BOTH.into_iter().find(|it| self.is_ahead(*it))
    }

    /// Whether a person has deleted a side's half, for all that its site shows: then it takes writes.
    pub(super) fn may_be_released(&self, side: Side) -> bool {
        let says_so = |it: &LocalDatabaseLinkStatus| {
            it.conditions.iter().any(|it| it.reason == Reason::Released)
        };
        match &self.halves[side.index()] {
            Observed::Known(half) => {
                self.half(side).is_err()
                    || half.metadata.deletion_timestamp.is_some()
                    || half.status.as_ref().is_none_or(says_so)
            }
            Observed::Absent => true,
            Observed::Unknown(_) => false,
        }
    }
}

fn is_applied(status: &LocalDatabaseLinkStatus) -> bool {
    status
        .conditions
        .iter()
        .any(|it| it.type_ == "Applied" && it.status == "True")
}
