//! Runs the operator against an in-memory API server, cluster and members.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod accounts;
mod budget;
mod claims;
mod classes;
mod connection;
mod crash_after_every_write;
mod faults;
mod files;
mod foreign_objects;
mod health;
mod hostile;
mod inheritance;
mod issuers;
mod links;
mod nodes;
mod operations;
mod quotas;
mod rejected_writes;
mod repairs;
mod takeover;
mod world;
mod wrong_specs;
