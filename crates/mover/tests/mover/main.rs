//! Tests of the mover with in-memory members and a fault-injecting store.
#![expect(clippy::unwrap_used, reason = "test support")]

mod backups;
mod damage;
mod fixture;
mod forks;
mod gaps;
mod logs;
mod monitor;
mod real_stores;
mod set_member;
mod sets;
mod tenants;
