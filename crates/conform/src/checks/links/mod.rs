//! Conformance checks of level 5: two Databases linked with the topology that the image supports.

mod any_topology;
pub mod mirror;
pub mod peer;

use anyhow::Result;
use backlot_api::link::Topology;

use crate::claims::Claims;
use crate::pair::Pair;

/// Returns the reason to skip all replication link checks, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    super::no_workload(claims).or(claims
        .topology()
        .is_none()
        .then_some("the image's manifest declares no replication links"))
}

/// Returns the reason to skip the checks for Mirror links, if any.
pub fn no_mirror(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or((claims.topology() != Some(Topology::Mirror)).then_some(
        "the check applies only to images whose replication links use the Mirror topology",
    ))
}

/// Returns the reason to skip the checks for Peer links, if any.
pub fn no_peer(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or((claims.topology() == Some(Topology::Mirror)).then_some(
        "the check needs two writable Databases, but the image's link topology is Mirror",
    ))
}

/// Checks that the replication link's password does not leak.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn password(pair: &mut Pair) -> Result<()> {
    if pair.is_of(Topology::Mirror) {
        mirror::password(pair)
    } else {
        any_topology::expect_no_password_leak(pair, peer::cut)
    }
}
