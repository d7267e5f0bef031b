//! The desired state of a Database, the Kubernetes objects that represent it, and the plan that a
//! reconcile produces.

pub mod build;
pub mod desired;
pub mod plan;
pub mod volume_locality;

pub(crate) mod cluster;
pub(crate) mod inheritance;
pub(crate) mod member_defaults;
pub(crate) mod ownership;
pub(crate) mod revision;
