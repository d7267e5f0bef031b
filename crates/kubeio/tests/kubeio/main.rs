//! Tests caches, deadlines and leader election against an in-memory API server.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cache;
mod deadline;
mod leadership;
