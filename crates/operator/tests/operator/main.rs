//! The operator's own code against an API server, a cluster and members in memory.

#![expect(clippy::unwrap_used, reason = "a test fails by it")]

mod accounts;
mod acts;
mod budget;
mod classes;
mod connection;
mod crash_after_every_write;
mod faults;
mod health;
mod hostile;
mod inheritance;
mod issuers;
mod links;
mod nodes;
mod other_hands;
mod quotas;
mod rejected_writes;
mod repairs;
mod takeover;
mod world;
