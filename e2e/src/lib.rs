//! What the end-to-end tests and the demo do with a cluster: they use it as a person would, through
//! kubectl and the binding Secrets. Invariant: nothing here knows a database engine; what differs
//! by type is data beside its image (`images/<type>/test/`).

pub mod application;
pub mod browser;
pub mod cluster;
pub mod database;
pub mod faults;
pub mod fleet;
pub mod knocker;
pub mod kubectl;
pub mod link;
pub mod load;
pub mod markdown;
pub mod outside;
pub mod profile;
pub mod refusal;
pub mod registry;
pub mod store;
pub mod workstation;
