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
    /// Returns a phrase that follows "a Database" in messages.
    pub fn describe(self) -> &'static str {
        match self {
            Self::One => "of the smallest size",
            Self::Three => "with three members",
            Self::Unlinked => "in an unlinked pair",
            Self::Linked => "with a link",
        }
    }
}
