//! The operator: watches Databases and classes, talks to members' agents, carries out what
//! `backlot-core` decides.
//!
//! A reconcile of one Database is [`controllers::database::reconcile::reconcile`]: read → validate → plan → status → apply.
//! A Database's status is written by `record`, always first; its objects by [`controllers::database::apply`]. [`controllers::class`] writes
//! classes, images and the pods that inspect them. [`agent_client::agents`] talks to members, [`controllers::backup`] starts
//! movers and writes what is about backups. Invariant: a
//! destructive write follows a fresh read of the Database and of its target.

pub mod agent_client;
pub mod controllers;
pub mod runtime;
pub mod security;
pub mod settings;

mod run;

pub use run::{keep, run, run_with};
pub use runtime::queues::Queues;
