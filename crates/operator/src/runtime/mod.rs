//! What all controllers share: watch caches, work queues, status writes, metrics and the health
//! server.

pub mod caches;
pub mod context;
pub mod metrics;
pub mod server;

pub(crate) mod memory;
pub(crate) mod queues;
pub(crate) mod reservations;
pub(crate) mod status;
pub(crate) mod waitlist;
pub(crate) mod watch;
