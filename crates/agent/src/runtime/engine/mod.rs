//! Executes lifecycle decisions: renders files, and starts and stops the engine through the
//! supervisor.

pub mod render;
pub mod start;
pub mod supervisor_link;
