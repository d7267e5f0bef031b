//! The fixtures that checks start from.

/// The state that must be set up before a check runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// A Database with as few members as the type allows.
    One,
    /// A Database with three members, or the type's minimum if that is higher.
    Three,
    /// Two unlinked Databases: one with test records and one empty.
    Unlinked,
    /// Two Databases with a replication link that is Ready.
    Linked,
}

impl Stage {
    /// Returns a description of this stage's Database for the error message about a failed setup.
    pub fn describe(self) -> &'static str {
        match self {
            Self::One => "the test Database with the minimum number of members",
            Self::Three => "the test Database with three or more members",
            Self::Unlinked => "one of the two Databases for the replication tests",
            Self::Linked => "one of the two Databases with a replication link",
        }
    }
}
