//! Executes lifecycle decisions: renders files, and starts and stops the engine through the agent's
//! supervisor process.

pub mod render;
pub mod start;
pub mod supervisor_link;

/// Stop reason: `post-start` failed, and the engine falls back to other settings.
pub const OTHER_SETTINGS: &str = "restarting the engine with different settings because the image's post-start command \
     failed";
