//! The runtime's background tasks, including the engine lifecycle (`driver`), operations and their
//! journal, health polls, reactions to cluster view changes (`reactions`) and resource usage
//! (`usage`). The cluster view is the configuration that the operator sends to agents.

pub mod accounts;
pub mod driver;
pub mod hangs;
pub mod import;
pub mod journal;
pub mod operations;
pub mod polls;
pub mod reactions;
pub mod requests;
pub mod rotation;
pub mod usage;
pub mod volume_probe;
