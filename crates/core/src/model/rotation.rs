//! When a credential is replaced: the same words for an authority and a password.

use backlot_api::database::Rotation;
use jiff::{SignedDuration, Timestamp};

use crate::model::calendar;

/// A [`Rotation`], checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schedule {
    /// After how long.
    pub every: Option<SignedDuration>,
    /// The last request of a person.
    pub request_id: Option<String>,
    /// How long old and new hold side by side.
    pub overlap: SignedDuration,
}

impl Schedule {
    /// Reads it, or says which of its fields is wrong.
    pub(crate) fn read(rotation: &Rotation) -> Result<Self, String> {
        let every = rotation
            .interval
            .as_ref()
            .map(|it| calendar::duration(it, "1m", "1825d"));
        let every = every
            .transpose()
            .map_err(|why| format!("rotation.interval: {why}"))?;
        let typed = rotation.overlap.as_deref().unwrap_or("24h");
        let overlap = calendar::duration(typed, "0s", "366d")
            .map_err(|why| format!("rotation.overlap: {why}"))?;
        if every.is_some_and(|every| every <= overlap) {
            return Err(format!(
                "rotation.interval: must be longer than rotation.overlap, which is {typed}"
            ));
        }
        let request_id = rotation.request_id.clone();
        Ok(Self {
            every,
            request_id,
            overlap,
        })
    }

    /// Whether a person asks for another credential than the one made for this request. To take the field away asks for nothing.
    pub(crate) fn is_asked(&self, served: Option<&String>) -> bool {
        self.request_id.is_some() && self.request_id.as_ref() != served
    }
}

/// A moment so much later; the end of time if there is none, as in a record that somebody has edited.
pub(crate) fn after(since: Timestamp, time: SignedDuration) -> Timestamp {
    since.checked_add(time).unwrap_or(Timestamp::MAX)
}
