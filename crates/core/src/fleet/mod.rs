//! The pure decisions about Databases of many sites, for the hub and the command line.
//!
//! [`summary`] makes a Database an entry of the view, [`query`] picks entries, [`columns`] shows them, [`usage`] adds up
//! what they reserve, and [`rollout`] changes them in waves.

pub mod columns;
pub mod query;
pub mod rollout;
pub mod summary;
pub mod usage;
