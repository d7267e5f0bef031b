//! Executes lifecycle decisions: renders files, and starts and stops the engine through the
//! supervisor.

pub mod render;
pub mod start;
pub mod supervisor_link;

/// Stop reason: `post-start` failed, and the engine falls back to other settings.
pub const OTHER_SETTINGS: &str = "restarting with different settings";
