//! The hub's observations of a replication link, and the checks that determine which of them can be
//! trusted.

use backlot_api::Reason;
use backlot_api::link::{
    DataLossConfirmation, DatabaseLink, DatabaseLinkStatus, Decision, Lag, LocalDatabaseLink,
    LocalDatabaseLinkStatus, Phase, ReplicationState, Side,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::model::gates;
use crate::model::reason::truncate;
use crate::model::snapshot::Observed;

/// Age at which the hub ignores the status of a LocalDatabaseLink. Sites renew their status every
/// minute.
const MAX_STATUS_AGE: SignedDuration = SignedDuration::from_mins(3);

/// Maximum amount by which a link's configuration version (epoch) at a site may exceed the hub's. A
/// site can be ahead after the hub has lost its state.
const MAX_EPOCH_GAP: u64 = 1_000_000;

/// The reason and message that explain why a replication link cannot proceed.
pub(super) type Blocker = (Reason, String);

pub(super) struct Context<'a> {
    pub(super) now: Timestamp,
    pub(super) link: &'a DatabaseLink,
    pub(super) local_links: &'a [Observed<LocalDatabaseLink>; 2],
    pub(super) status: DatabaseLinkStatus,
    pub(super) decision: Decision,
}

impl<'a> Context<'a> {
    /// Returns the token that a user must put in `spec.forceFailover` or `spec.reseed` to confirm
    /// the data loss.
    pub(super) fn confirmation_token(&self) -> String {
        // Include the site's epoch, so that a hub which lost its state does not accept a used
        // token.
        let at_site = self
            .local_link(self.link.spec.writer)
            .map_or(0, |it| it.spec.decision.epoch);
        let epoch = self.decision.epoch.max(at_site);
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

    pub(super) fn blocker(
        &self,
        side: Side,
        reason: Reason,
        message: impl std::fmt::Display,
    ) -> Blocker {
        (reason, format!("{}: {message}", self.link.spec.at(side)))
    }

    /// Returns the LocalDatabaseLink of the source or target, if it belongs to this link and has a
    /// plausible configuration version (epoch).
    pub(super) fn local_link(&self, side: Side) -> Result<&'a LocalDatabaseLink, Blocker> {
        match &self.local_links[side.index()] {
            Observed::Known(local_link)
                if local_link.spec.decision.epoch > self.decision.epoch + MAX_EPOCH_GAP =>
            {
                Err(self.blocker(
                    side,
                    Reason::EpochMismatch,
                    format!(
                        "the hub ignores the LocalDatabaseLink because its spec.decision.epoch \
                         (configuration version) is more than {MAX_EPOCH_GAP} ahead of the \
                         DatabaseLink's. Check whether that field was edited manually"
                    ),
                ))
            }
            Observed::Known(local_link)
                if self.link.metadata.uid.as_ref() == Some(&local_link.spec.link_uid) =>
            {
                Ok(local_link)
            }
            Observed::Known(local_link) => {
                let other = &local_link.spec.link_name;
                let message = if local_link.spec.decision.phase == Phase::Ended {
                    format!(
                        "the LocalDatabaseLink of the deleted link {other} still exists. Delete it and confirm the promotion, which makes the Database writable"
                    )
                } else {
                    format!("the LocalDatabaseLink belongs to another link, {other}")
                };
                Err(self.blocker(side, Reason::AlreadyLinked, message))
            }
            Observed::Absent => Err(self.blocker(
                side,
                Reason::WaitingForSite,
                "the LocalDatabaseLink does not exist yet",
            )),
            Observed::Unknown(message) => Err(self.blocker(side, Reason::SiteUnreachable, message)),
        }
    }

    /// Returns the status of the link's source or target, if it is recent and comes from the
    /// Database that was originally linked. The status may describe an older configuration version
    /// (epoch).
    pub(super) fn reported(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Blocker> {
        let is_fresh = |it: &&LocalDatabaseLinkStatus| {
            it.last_heartbeat_time
                .as_ref()
                .is_some_and(|at| self.now.duration_since(at.0) < MAX_STATUS_AGE)
        };
        let status = self.local_link(side)?.status.as_ref().filter(is_fresh);
        if self.local_link(side)?.metadata.deletion_timestamp.is_some() {
            let mut conditions = status.iter().flat_map(|it| &it.conditions);
            if let Some(waiting) = conditions.find(|it| it.reason == Reason::PromotionRequired) {
                return Err(self.blocker(side, Reason::PromotionRequired, &waiting.message));
            }
            return Err(self.blocker(
                side,
                Reason::Released,
                "the LocalDatabaseLink is being deleted",
            ));
        }
        let status = status.ok_or_else(|| {
            self.blocker(
                side,
                Reason::WaitingForSite,
                "the site's operator has not reported a recent status",
            )
        })?;
        match (&status.identity, self.status.identities.get(side.index())) {
            (None, _) => Err(self.reported_blocker(side, status)),
            (Some(at_site), Some(pinned)) if at_site != pinned => Err(self.blocker(
                side,
                Reason::Replaced,
                "this is not the Database that was linked for replication. Use a forced failover \
                 or a promotion to enable writes on the Database that has the data, then create \
                 a new link from that Database",
            )),
            _ => Ok(status),
        }
    }

    /// Returns the status of the link's source or target, if it passes the checks of
    /// [`Self::reported`] and reflects the hub's latest choice of the writable Database.
    pub(super) fn current(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Blocker> {
        let (status, epoch) = (self.reported(side)?, self.decision.epoch);
        if status.epoch == Some(epoch) && self.local_link(side)?.spec.decision == self.decision {
            return Ok(status);
        }
        if !is_applied(status) {
            return Err(self.reported_blocker(side, status));
        }
        Err(self.blocker(
            side,
            Reason::WaitingForSite,
            format!("the site has not applied epoch {epoch} of the link's configuration yet"),
        ))
    }

    /// Returns the status of the link's source or target, if it is up to date (see
    /// [`Self::current`]) and its `Applied` condition is true.
    pub(super) fn applied(&self, side: Side) -> Result<&'a LocalDatabaseLinkStatus, Blocker> {
        let status = self.current(side)?;

        if is_applied(status) {
            Ok(status)
        } else {
            Err(self.reported_blocker(side, status))
        }
    }

    fn reported_blocker(&self, side: Side, status: &LocalDatabaseLinkStatus) -> Blocker {
        let detail = status.conditions.first();
        let (reason, message) = detail.map_or((Reason::WaitingForSite, ""), |it| {
            (Reason::of(it), &it.message)
        });
        self.blocker(side, reason, message)
    }

    /// Checks that both linked Databases have applied their assigned roles and use the same
    /// replication mechanism.
    pub(super) fn check_compatible(&self) -> Result<(), Blocker> {
        let [source, target] = [self.applied(Side::Source)?, self.applied(Side::Target)?]
            .map(|it| it.mechanism.as_deref().unwrap_or_default());
        let message = format!(
            "the target Database uses {target}, but the source Database uses {source}. Use the \
             same engine and version for both"
        );
        if source == target {
            Ok(())
        } else {
            Err(self.blocker(Side::Target, Reason::Incompatible, message))
        }
    }

    /// Returns the mirror's status if both linked Databases have applied their assigned roles and
    /// data is replicating.
    pub(super) fn replicating_mirror(&self) -> Result<&'a LocalDatabaseLinkStatus, Blocker> {
        let side = self.decision.writer.other();
        if let Some(status) = self
            .current(side)
            .ok()
            .filter(|it| it.replication_state == Some(ReplicationState::Diverged))
        {
            let (detail, confirmation) = (
                self.reported_blocker(side, status).1,
                self.confirmation_yaml(),
            );
            return Err((
                Reason::Diverged,
                format!(
                    "{detail}. To discard the mirror's data and copy it again from the writable Database, set spec.reseed: {confirmation}"
                ),
            ));
        }
        self.applied(side.other())?;
        let status = self.applied(side)?;
        match status
            .replication_state
            .unwrap_or(ReplicationState::Connecting)
        {
            ReplicationState::Replicating => Ok(status),
            flow => Err((flow.into(), self.reported_blocker(side, status).1)),
        }
    }

    /// Checks that both linked Databases have applied their assigned roles and data replicates in
    /// both directions.
    pub(super) fn check_bidirectional(&self) -> Result<(), Blocker> {
        // Report a disconnected or diverged target before the target's other problems.
        if let Ok(status) = self.current(Side::Target)
            && self.applied(Side::Source).is_ok()
            && let Some(flow @ (ReplicationState::Connecting | ReplicationState::Diverged)) =
                status.replication_state
        {
            return Err((flow.into(), self.reported_blocker(Side::Target, status).1));
        }
        let [source, target] = [self.applied(Side::Source)?, self.applied(Side::Target)?];
        for (side, status) in [(Side::Target, target), (Side::Source, source)] {
            let flow = status
                .replication_state
                .unwrap_or(ReplicationState::Connecting);
            if flow != ReplicationState::Replicating {
                return Err((flow.into(), self.reported_blocker(side, status).1));
            }
        }
        Ok(())
    }

    /// Returns the highest replication lag among the linked Databases that receive data.
    pub(super) fn lag(&self) -> Option<&'a Lag> {
        let receives =
            |it: &Side| *it != self.decision.writer || self.decision.phase == Phase::Joined;
        let lags = Side::BOTH
            .into_iter()
            .filter(receives)
            .filter_map(|it| self.current(it).ok()?.lag.as_ref());
        lags.max_by_key(|it| (it.seconds, it.amount))
    }

    /// Checks that a planned switchover may start. The link must be healthy in its current
    /// direction.
    pub(super) fn check_switchover(&self) -> Result<(), Blocker> {
        let (spec, mirror) = (&self.link.spec, self.decision.writer.other());
        let lag = self.replicating_mirror()?.lag.clone().unwrap_or_default();
        if self.status.abandoned_generation.is_some()
            && self.status.abandoned_generation == self.link.metadata.generation
        {
            let message = "the switchover timed out before all members confirmed that they had received \
                 all data. Revert spec.writer, then retry. If the timeout recurs, raise \
                 spec.switchoverTimeoutSeconds";
            return Err(self.blocker(mirror, Reason::SwitchoverAbandoned, message));
        }
        self.check_compatible()?;
        if self.current(mirror.other())?.log_archive_lagging {
            let message = "a switchover would discard log segments that the writable Database has not \
                 archived. Fix archiving or disable spec.backup.logArchive";
            return Err(self.blocker(mirror.other(), Reason::LogArchiveLagging, message));
        }
        if let Some(loss) = &self.current(mirror.other())?.unreplicated_data {
            let message = format!("a switchover would lose data. {}", truncate(loss));
            return Err(self.blocker(mirror.other(), Reason::UnreplicatedData, message));
        }
        if let Some(side) = Side::BOTH
            .into_iter()
            .find(|it| self.current(*it).is_ok_and(|it| !it.reversible))
        {
            return Err(self.blocker(
                side,
                Reason::NotGranted,
                "a switchover requires the send and receive permissions in the LinkGrant",
            ));
        }
        if lag.seconds.map_or(lag.amount == Some(0), |it| {
            it <= spec.max_lag_seconds.into()
        }) {
            return Ok(());
        }
        Err(self.blocker(
            mirror,
            Reason::Lagging,
            format!(
                "the replication lag is {lag}, but spec.maxLagSeconds allows at most {} seconds",
                spec.max_lag_seconds
            ),
        ))
    }

    /// Returns the final replication position that the writable Database reported after its writes
    /// were blocked for the current switchover.
    pub(super) fn token(&self) -> Option<&'a String> {
        self.current(self.decision.writer).ok()?.token.as_ref()
    }

    /// Whether the source or target has a role assignment that differs from the hub's and is at
    /// least as new, which means that the hub's state is outdated.
    pub(super) fn is_ahead(&self, side: Side) -> bool {
        self.local_link(side).is_ok_and(|it| {
            let (at_site, own) = (&it.spec.decision, &self.decision);
            at_site.epoch >= own.epoch
                && at_site != own
                && [at_site.phase, own.phase] != [Phase::Ended; 2]
        })
    }

    pub(super) fn ahead(&self) -> Option<Side> {
        Side::BOTH.into_iter().find(|it| self.is_ahead(*it))
    }

    /// Returns the recent status of the source or target if deleting its LocalDatabaseLink is
    /// blocked until a user confirms the promotion to an independent writer.
    pub(super) fn awaiting_promotion(&self, side: Side) -> Option<&'a LocalDatabaseLinkStatus> {
        self.reported(side)
            .err()
            .filter(|it| it.0 == Reason::PromotionRequired)?;
        self.local_link(side).ok()?.status.as_ref()
    }

    /// Whether the LocalDatabaseLink of the link's source or target may have been deleted, judging
    /// by what its site reports. In that case the Database may accept writes.
    pub(super) fn may_be_released(&self, side: Side) -> bool {
        let reports_release = |it: &LocalDatabaseLinkStatus| {
            it.conditions.iter().any(|it| it.reason == Reason::Released)
        };
        match &self.local_links[side.index()] {
            Observed::Known(local_link) => {
                self.local_link(side).is_err()
                    || local_link.metadata.deletion_timestamp.is_some()
                        && self.awaiting_promotion(side).is_none()
                    || local_link.status.as_ref().is_none_or(reports_release)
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
