//! Conformance checks of level 5: two Databases linked with the topology that the image supports.

pub mod any_topology;
pub mod joint;
pub mod mirror;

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

/// Returns the reason to skip the checks for links in which both Databases accept writes, if any.
pub fn one_writer(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or((claims.topology() == Some(Topology::Mirror)).then_some(
        "the check needs two writable Databases, but the image's link topology is Mirror",
    ))
}

/// Returns the reason to skip the checks for links that replace the target's data, if any.
pub fn no_seed(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or((claims.topology() == Some(Topology::Peer))
        .then_some("the check does not apply to the Peer topology, which never replaces the target Database's data"))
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
        any_topology::expect_no_password_leak(pair, joint::cut)
    }
}
