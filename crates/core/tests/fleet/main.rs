//! The pure decisions about many sites.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod laws;
mod rollouts;
mod view;
mod world;
