//! Integration tests of the agent with real processes, real TLS and a fixture image.
#![expect(clippy::unwrap_used, reason = "test support")]

mod backup_sets;
mod client;
mod container;
mod elections;
mod faults;
mod fuzz;
mod hangs;
mod lifecycle;
mod manual_call;
mod monitor;
mod mover;
mod namespaces;
mod polls;
mod progress;
mod resource_usage;
mod security;
mod settings;
mod supervision;
mod support;
mod tls_and_accounts;
mod volume;
