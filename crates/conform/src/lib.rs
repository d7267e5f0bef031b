//! The conformance kit: tests an image against the Database Image Standard without Kubernetes.
//!
//! The real operator and agent run against testkit's simulated Kubernetes, with a kubelet that
//! starts containers (ADR 9). The manifest determines which checks run. Checks are engine-neutral:
//! the image's own `/db/test/workload` writes and verifies data.
//!
//! Invariant: a check passes only on observed behaviour.
//!
//! ```
//! assert!(backlot_conform::names().any(|name| name == "crash-loses-nothing"));
//! ```

mod application;
mod archive;
mod checks;
mod claims;
mod directories;
mod engine;
mod files;
mod hub;
mod interruption;
mod kit;
mod logs;
mod machine;
mod mover;
mod network;
mod pair;
mod pod;
mod probe;
mod processes;
mod report;
mod run;
mod stage;
mod world;

pub use interruption::interrupt;
pub use report::{Outcome, Results, Verdict};
pub use run::{Options, names, run};

/// DNS domain of the cluster.
const DOMAIN: &str = "cluster.local";
