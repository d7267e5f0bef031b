//! The pure decisions of Backlot: what was observed goes in, what is to be done and said comes out.
//!
//! [`model::snapshot`] → [`lifecycle::validate`] → [`database::reconcile`] → [`database::status`]; [`planning::plan`] holds the types of what is to be
//! done, [`lifecycle::preview`] tells beforehand what an edit will do, [`planning::build`] makes the objects, [`network::routes`] the
//! endpoints, [`class`] looks after images, [`backup`] after backups, [`records::keyring`] after certificates, [`accounts`] after users, [`fleet`] after many sites. Invariant: no IO, no async runtime, no clock, no
//! randomness, no environment; `now` is an argument. The same functions serve the operator and
//! its tests.

pub mod accounts;
pub mod backup;
pub mod class;
pub mod database;
pub mod database_object;
pub mod fleet;
pub mod health;
pub mod lifecycle;
pub mod link;
pub mod model;
pub mod network;
pub mod operation;
pub mod planning;
pub mod records;
pub mod security;
