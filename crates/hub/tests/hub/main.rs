//! Integration tests that run the hub in one process against in-memory API servers.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod console;
mod hostile;
mod links;
mod sites;
mod world;
mod writes;
