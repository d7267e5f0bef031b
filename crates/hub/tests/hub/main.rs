//! The whole hub in one process, with API servers in memory.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod links;
mod page;
mod sites;
mod world;
mod writes;
