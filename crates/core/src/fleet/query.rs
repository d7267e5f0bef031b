//! Fleet filters shared by the CLI and the console.
//!
//! Invariant: the filters are used to find problems, so a Database matches if the filtered property
//! is unknown.

use std::str::FromStr;

use backlot_api::fleet::{FleetDatabase, Health};
use backlot_standard::changes::version_numbers;
use jiff::{SignedDuration, Timestamp};

/// How long a backup verification stays valid: the longest verification interval, plus one day for
/// the next verification to finish.
const MAX_VERIFICATION_AGE: SignedDuration = SignedDuration::from_hours(8 * 24);

/// A predicate on a Database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// The Database is at this site.
    Site(String),
    /// The Database is in this namespace.
    Namespace(String),
    /// The Database's name contains this substring.
    Name(String),
    /// The Database uses this class.
    Class(String),
    /// The Database runs an engine version lower than this one.
    Below(Version),
    /// No backup of the Database has passed verification in the last eight days.
    Unverified,
    /// The Database's members are in fewer than two zones.
    OneZone,
    /// The Database does not run the version that its class recommends.
    Behind,
    /// The Database is neither ready nor stopped.
    NotReady,
}

impl Filter {
    /// Whether the Database matches the filter.
    pub fn matches(&self, database: &FleetDatabase, now: Timestamp) -> bool {
        let spec = &database.spec;
        let state = database.state();
        match self {
            Self::Site(site) => spec.site == *site,
            Self::Namespace(name) => database.metadata.namespace.as_ref() == Some(name),
            Self::Name(part) => spec.database_name.contains(part),
            Self::Class(class) => spec.class_name == *class,
            Self::Below(limit) => Version::of(database).is_none_or(|running| running < *limit),
            Self::Unverified => {
                let verified = state.last_verification_time.as_ref();
                verified.is_none_or(|it| now.duration_since(it.0) > MAX_VERIFICATION_AGE)
            }
            Self::OneZone => state.zones.len() < 2,
            Self::Behind => database
                .condition("UpToDate")
                .is_none_or(|it| it.status != "True"),
            Self::NotReady => ![Health::Ready, Health::Stopped].contains(&state.health),
        }
    }
}

/// An engine version, ordered numerically: 4.9 is lower than 4.10, and 4.1 equals 4.1.0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(Vec<u64>);

impl Version {
    /// Returns the version that the Database runs, if known.
    pub fn of(database: &FleetDatabase) -> Option<Self> {
        database.state().version.as_ref()?.parse().ok()
    }
}

/// Why a text is not a [`Version`].
#[derive(Debug, thiserror::Error)]
pub enum ParseVersionError {
    /// The given text does not consist of version numbers.
    #[error("`{0}` is not a valid version; use e.g. 4.1.2")]
    NotNumeric(String),
}

impl FromStr for Version {
    type Err = ParseVersionError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut numbers =
            version_numbers(text).ok_or_else(|| ParseVersionError::NotNumeric(text.to_owned()))?;
        while numbers.pop_if(|last| *last == 0).is_some() {}
        Ok(Self(numbers))
    }
}
