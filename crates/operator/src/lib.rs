//! The operator: watches Databases and classes, talks to members' agents, carries out what
//! `backlot-core` decides.
//!
//! A reconcile of one Database is [`reconcile::reconcile`]: read → validate → plan → status → apply.
//! A Database's status is written by `record`, always first; its objects by [`apply`]. [`class`] writes
//! classes, images and the pods that inspect them. [`agents`] talks to members, [`protection`] starts
//! movers and writes what is about backups. Invariant: a
//! destructive write follows a fresh read of the Database and of its target.

pub mod accounts;
pub mod acts;
pub mod agents;
pub mod apply;
pub mod caches;
pub mod certificates;
pub mod class;
pub mod connection;
pub mod context;
pub mod declared;
pub mod links;
pub mod metrics;
pub mod pki;
pub mod protection;
pub mod quota_status;
pub mod read;
pub mod reconcile;
pub mod routes;
pub mod server;
pub mod settings;

mod calls;
mod cert_manager;
mod events;
mod memory;
mod monitor;
mod mover_keys;
mod next_pod;
mod operations;
mod own_secrets;
mod protection_outcomes;
mod questions;
mod queues;
mod quota;
mod receipts;
mod record;
mod reservations;
mod run;
mod slow_writes;
mod status;
mod views;
mod watch;

pub use queues::Queues;
pub use run::{keep, run, run_with};
