//! What checks begin with.

/// What must stand when a check begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// A Database with as few members as the type allows.
    One,
    /// A Database with three members, or as many more as the type's smallest number.
    Three,
    /// A Database with records, and an empty one.
    Apart,
    /// The two, with a link that is Ready.
    Linked,
}

impl Stage {
    /// For people.
    pub fn describe(self) -> &'static str {
        match self {
            Self::One => "of the smallest size",
            Self::Three => "with three members",
            Self::Apart => "beside another",
            Self::Linked => "with a link",
        }
    }
}
