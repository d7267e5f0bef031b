//! The observed state of a Database and the basic types that all other modules use: names,
//! quantities, schedules and conditions.

pub mod cached_pod;
pub mod names;
pub mod platform;
pub mod pods;
pub mod quantity;
pub mod snapshot;
pub mod sources;
pub mod untrusted;

pub(crate) mod calendar;
pub(crate) mod conditions;
pub mod gates;
pub(crate) mod operation_status;
pub(crate) mod progress;
pub(crate) mod reason;
pub(crate) mod rotation;
