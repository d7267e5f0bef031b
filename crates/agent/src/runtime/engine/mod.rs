//! Executes lifecycle decisions: renders files, and starts and stops the engine through the agent's
//! supervisor process.

pub mod render;
pub mod start;
pub mod supervisor_link;

/// Reason reported when the engine is stopped to retry with different settings after its
/// `post-start` verb failed.
pub const OTHER_SETTINGS: &str = "restarting the engine with different settings because the image's post-start command \
     failed";
/// Stop reason: the engine is unresponsive.
pub const HUNG: &str = "health checks reported the engine as hung three times";
/// Reason for restarting an engine that does not finish starting.
pub const START_TIMEOUT: &str = "the engine did not finish starting within the startup timeout (startup.maxSeconds in the image's manifest)";
