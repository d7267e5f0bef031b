//! Pure logic for Databases across sites, used by the hub and the CLI (ADR 25).
//!
//! [`summary`] converts a Database to an entry of the fleet view, [`query`] filters entries and
//! [`columns`] formats them. [`usage`] accumulates reserved resources, and [`rollout`] updates
//! Databases in waves.

pub mod columns;
pub mod query;
pub mod rollout;
pub mod summary;
pub mod usage;
