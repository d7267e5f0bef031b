//! What the hub knows when it looks at a link, and what of that it may believe.

use backlot_api::Reason;
use backlot_api::link::{
    DatabaseLink, DatabaseLinkStatus, Decision, Family, Flow, Lag, LinkHalf, LinkHalfStatus, Phase,
    Side,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::gates;
use crate::snapshot::Observed;

/// A status that is older says nothing: sites renew theirs every minute.
const FRESH: SignedDuration = SignedDuration::from_mins(3);

/// More epochs than a hub can have forgotten.
const FORGOTTEN: u64 = 1_000_000;

/// Reason and message.
pub(super) type Obstacle = (Reason, String);

pub(super) struct Scene<'a> {
    pub(super) now: Timestamp,
    pub(super) link: &'a DatabaseLink,
    pub(super) halves: &'a [Observed<LinkHalf>; 2],
    pub(super) status: DatabaseLinkStatus,
    pub(super) decision: Decision,
}

impl<'a> Scene<'a> {
    /// What a person must repeat to have data discarded.
    pub(super) fn consent(&self) -> String {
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
                self.status.void_consents
            ]))
        )
    }

    pub(super) fn is_consent(&self, given: Option<&String>) -> bool {
        given == Some(&self.consent())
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
    pub(super) fn half(&self, side: Side) -> Result<&'a LinkHalf, Obstacle> {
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
                let other = &half.spec.link;
                let why = if half.spec.decision.phase == Phase::Ended {
                    format!(
                        "the LinkHalf of the deleted link {other} is left. Delete that, which lets the Database take writes"
                    )
                } else {
                    format!("it has the LinkHalf of another link, {other}")
                };
                Err(self.obstacle(side, Reason::AlreadyLinked, why))
            }
            Observed::Absent => {
                Err(self.obstacle(side, Reason::WaitingForSite, "it has no LinkHalf yet"))
            }
            Observed::Unknown(why) => Err(self.obstacle(side, Reason::SiteUnreachable, why)),
        }
    }

    /// What the very Database that was linked says of itself, in whichever epoch.
    pub(super) fn heard(&self, side: Side) -> Result<&'a LinkHalfStatus, Obstacle> {
        if self.half(side)?.metadata.deletion_timestamp.is_some() {
            return Err(self.obstacle(side, Reason::Released, "its LinkHalf is being deleted"));
        }
        let is_fresh = |it: &&LinkHalfStatus| {
            it.observed_at
                .as_ref()
                .is_some_and(|at| self.now.duration_since(at.0) < FRESH)
        };
        let status = self.half(side)?.status.as_ref().filter(is_fresh);
        let status = status.ok_or_else(|| {
            self.obstacle(side, Reason::WaitingForSite, "its operator does not answer")
        })?;
        match (&status.identity, self.status.identities.get(side.index())) {
            (None, _) => Err(self.complaint(side, status)),
            (Some(told), Some(pinned)) if told != pinned => Err(self.obstacle(
                side,
                Reason::Replaced,
                "it is not the Database that was linked. Force or release the one with the data, then link anew from that",
            )),
            _ => Ok(status),
        }
    }

    /// The same, about the present decision.
    pub(super) fn current(&self, side: Side) -> Result<&'a LinkHalfStatus, Obstacle> {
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
    pub(super) fn applied(&self, side: Side) -> Result<&'a LinkHalfStatus, Obstacle> {
        let status = self.current(side)?;

        if is_applied(status) {
            Ok(status)
        } else {
            Err(self.complaint(side, status))
        }
    }

    fn complaint(&self, side: Side, status: &LinkHalfStatus) -> Obstacle {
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
    pub(super) fn flowing(&self) -> Result<&'a LinkHalfStatus, Obstacle> {
        let side = self.decision.writer.other();
        if let Some(status) = self
            .current(side)
            .ok()
            .filter(|it| it.flow == Some(Flow::Diverged))
        {
            let (said, consent) = (self.complaint(side, status).1, self.consent());
            return Err((
                Reason::Diverged,
                format!("{said}. To replace its data, set spec.reseed: {consent}"),
            ));
        }
        self.applied(side.other())?;
        let status = self.applied(side)?;
        match status.flow.unwrap_or(Flow::Connecting) {
            Flow::Replicating => Ok(status),
            flow => Err((flow.into(), self.complaint(side, status).1)),
        }
    }

    /// Whether both are well, and data moves both ways. The source of a stretch may leave it to its guests to tell.
    pub(super) fn exchanging(&self) -> Result<(), Obstacle> {
        // Guests may be unready because they are cut off, which is then what people must hear.
        if let Ok(status) = self.current(Side::Target)
            && self.applied(Side::Source).is_ok()
            && let Some(flow @ (Flow::Connecting | Flow::Diverged)) = status.flow
        {
            return Err((flow.into(), self.complaint(Side::Target, status).1));
        }
        let [source, target] = [self.applied(Side::Source)?, self.applied(Side::Target)?];
        let is_left = self.link.spec.family == Family::Stretch && source.flow.is_none();
        for (side, status) in [(Side::Target, target), (Side::Source, source)] {
            let flow = status.flow.unwrap_or(Flow::Connecting);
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
            let why = "not every member of both had confirmed all data in time. Set spec.writer back; then try again, maybe with more spec.timeoutSeconds";
            return Err(self.obstacle(mirror, Reason::SwitchoverAbandoned, why));
        }
        self.compatible()?;
        if self.current(mirror.other())?.log_behind {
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
        let says_so =
            |it: &LinkHalfStatus| it.conditions.iter().any(|it| it.reason == Reason::Released);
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

fn is_applied(status: &LinkHalfStatus) -> bool {
    status
        .conditions
        .iter()
        .any(|it| it.type_ == "Applied" && it.status == "True")
}
