//! The agent as it runs: real processes, real TLS, the fixture image; only the container is
//! missing.
#![expect(clippy::unwrap_used, reason = "test support")]

mod by_hand;
mod client;
mod container;
mod doors;
mod elections;
mod faults;
mod hangs;
mod life;
mod monitor;
mod mover;
mod namespaces;
mod numbers;
mod pilot;
mod polls;
mod security;
mod settings;
mod support;
mod volume;
