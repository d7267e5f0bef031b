//! The Database controller. Start at [`reconcile`], which reads, validates, plans, records the
//! status and applies.

pub mod apply;
pub mod read;
pub mod reconcile;

pub(crate) mod agent_requests;
pub(crate) mod events;
pub(crate) mod next_pod;
pub(crate) mod queries;
pub(crate) mod record;
pub(crate) mod resource_quota;
pub(crate) mod slow_writes;
