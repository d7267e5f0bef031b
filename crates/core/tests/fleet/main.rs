//! Tests of the pure fleet logic.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod invariants;
mod rollouts;
mod view;
mod world;
