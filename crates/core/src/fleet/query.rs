//! Questions to the fleet, the same on the command line and on the page.
//!
//! Invariant: they look for trouble, so a Database of which the answer is not known is among those found.

use std::str::FromStr;

use backlot_api::fleet::{FleetDatabase, Health};
use backlot_standard::changes::numbers;
use jiff::{SignedDuration, Timestamp};

/// A backup counts as verified for so long: the longest interval of trials, and a day for the next to end.
const VERIFIED_FOR: SignedDuration = SignedDuration::from_hours(8 * 24);

/// What is asked of a Database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// It is at this site.
    Site(String),
    /// It is in this namespace.
    Namespace(String),
    /// Its name contains this.
    Name(String),
    /// It has this class.
    Class(String),
    /// It runs an earlier version of its engine.
    Below(Version),
    /// No backup of it was restored and found sound in the last eight days.
    Unverified,
    /// Its members are not in two zones.
    OneZone,
    /// It does not run what its class recommends.
    Behind,
    /// It is neither ready nor stopped.
    NotReady,
}

impl Filter {
    /// Whether it holds.
    pub fn matches(&self, database: &FleetDatabase, now: Timestamp) -> bool {
        let spec = &database.spec;
        let state = database.state();
        match self {
            Self::Site(site) => spec.site == *site,
            Self::Namespace(name) => database.metadata.namespace.as_ref() == Some(name),
            Self::Name(part) => spec.database_name.contains(part),
            Self::Class(class) => spec.class_name == *class,
            Self::Below(limit) => Version::of(database).is_none_or(|runs| runs < *limit),
            Self::Unverified => {
                let verified = state.last_verification_time.as_ref();
                verified.is_none_or(|it| now.duration_since(it.0) > VERIFIED_FOR)
            }
            Self::OneZone => state.zones.len() < 2,
            Self::Behind => database
                .condition("UpToDate")
                .is_none_or(|it| it.status != "True"),
            Self::NotReady => ![Health::Ready, Health::Stopped].contains(&state.health),
        }
    }
}

/// An engine's version, ordered by its numbers: 4.9 comes before 4.10, and 4.1 is 4.1.0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(Vec<u64>);

impl Version {
    /// The one that a Database runs.
    pub fn of(database: &FleetDatabase) -> Option<Self> {
        database.state().version.as_ref()?.parse().ok()
    }
}

impl FromStr for Version {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut numbers =
            numbers(text).ok_or_else(|| format!("`{text}` is no version; use e.g. 4.1.2"))?;
        while numbers.pop_if(|last| *last == 0).is_some() {}
        Ok(Self(numbers))
    }
}
