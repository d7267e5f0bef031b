//! Level 5: two Databases with a link of the family that the image offers.

pub mod any_family;
pub mod joint;
pub mod mirror;

use anyhow::Result;
use backlot_api::link::Family;

use crate::claims::Claims;
use crate::pair::Pair;

/// Why there is nothing to try.
pub fn none(claims: &Claims) -> Option<&'static str> {
    super::no_workload(claims).or(claims
        .family()
        .is_none()
        .then_some("the manifest offers no link"))
}

/// The same, for what only a mirror does.
pub fn no_mirror(claims: &Claims) -> Option<&'static str> {
    none(claims).or((claims.family() != Some(Family::Mirror)).then_some("its link is no mirror"))
}

/// The same, for a link whose ends both take writes.
pub fn one_writer(claims: &Claims) -> Option<&'static str> {
    none(claims).or((claims.family() == Some(Family::Mirror)).then_some("its link is a mirror"))
}

/// The same, for a link that replaces data.
pub fn no_seed(claims: &Claims) -> Option<&'static str> {
    none(claims).or((claims.family() == Some(Family::Peer)).then_some("peers keep their data"))
}

/// The link's password is not seen.
pub fn password(pair: &mut Pair) -> Result<()> {
    if pair.is_of(Family::Mirror) {
        mirror::password(pair)
    } else {
        any_family::password_unseen(pair, joint::cut)
    }
}
