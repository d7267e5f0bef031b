//! What goes on all the time, each woken by every change of the state: the engine's life (`driver`),
//! operations with their journal, polls, what a running engine is told (`reactions`), and its volumes (`usage`).

pub mod accounts;
pub mod driver;
pub mod hangs;
pub mod journal;
pub mod operations;
pub mod polls;
pub mod reactions;
pub mod requests;
pub mod rotation;
pub mod usage;
pub mod volume_probe;
