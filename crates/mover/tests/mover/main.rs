//! The mover with members that are memory, and stores that fail.
#![expect(clippy::unwrap_used, reason = "test support")]

mod backups;
mod damage;
mod forks;
mod gaps;
mod logs;
mod real_stores;
mod sets;
mod tenants;
mod world;
