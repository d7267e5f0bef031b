//! Rotation schedules, shared by CAs and passwords.

use backlot_api::database::Rotation;
use jiff::{SignedDuration, Timestamp};

use crate::model::calendar::{self, DurationError};

/// Why the credential [`Rotation`] settings are invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RotationError {
    #[error("rotation.interval: {0}")]
    Interval(DurationError),
    #[error("rotation.overlap: {0}")]
    Overlap(DurationError),
    #[error("rotation.interval: must be longer than rotation.overlap, which is {overlap}")]
    IntervalTooShort { overlap: String },
}

/// A credential rotation schedule, parsed and validated from [`Rotation`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// Interval between automatic rotations.
    pub interval: Option<SignedDuration>,
    /// ID of the latest manual rotation request.
    pub request_id: Option<String>,
    /// How long both the old and the new credential are valid.
    pub overlap: SignedDuration,
}

impl Schedule {
    /// Parses and validates `rotation`. The error names the invalid field.
    pub(crate) fn read(rotation: &Rotation) -> Result<Self, RotationError> {
        let every = rotation
            .interval
            .as_ref()
            .map(|it| calendar::duration(it, "1m", "1825d"));
        let every = every.transpose().map_err(RotationError::Interval)?;
        let overlap_text = rotation.overlap.as_deref().unwrap_or("24h");
        let overlap =
            calendar::duration(overlap_text, "0s", "366d").map_err(RotationError::Overlap)?;
        if every.is_some_and(|every| every <= overlap) {
            return Err(RotationError::IntervalTooShort {
                overlap: overlap_text.to_owned(),
            });
        }
        let request_id = rotation.request_id.clone();
        Ok(Self {
            interval: every,
            request_id,
            overlap,
        })
    }

    /// Whether the spec requests a rotation other than the last processed request. Removing
    /// `requestId` does not request a rotation.
    pub(crate) fn is_requested(&self, processed: Option<&String>) -> bool {
        self.request_id.is_some() && self.request_id.as_ref() != processed
    }
}

/// Returns `since + time`, or [`Timestamp::MAX`] on overflow, which a manually edited timestamp can
/// cause.
pub(crate) fn after(since: Timestamp, time: SignedDuration) -> Timestamp {
    since.checked_add(time).unwrap_or(Timestamp::MAX)
}
