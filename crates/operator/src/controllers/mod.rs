//! The controllers. Each reads the state of a resource, calls `backlot_core` for a decision, and
//! applies the result.

pub mod accounts;
pub mod backup;
pub mod class;
pub mod database;
pub mod database_object;
pub mod links;
pub mod namespace_deletion;
pub mod operation;
pub mod quota_status;
pub mod routes;
