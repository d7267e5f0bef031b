//! Stable names for the agent's log lines that programs look for. Messages may be reworded.

use strum::Display;

/// A value of the field `event` in a line of the agent's JSON log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
pub enum LogEvent {
    /// The agent started the engine's process.
    EngineStarted,
    /// The engine responded to a health check for the first time since its start.
    EngineUp,
    /// The engine's process exited.
    EngineExited,
    /// The engine ignored the stop signals and was killed.
    EngineStopTimedOut,
    /// One of the image's commands exited with a code that SPEC §7.1 does not define.
    UndefinedExitCode,
}

impl LogEvent {
    /// The text that occurs once in each log line with this event. Engine output cannot imitate it,
    /// because the quotes in that output are escaped.
    pub fn pattern(self) -> String {
        format!(r#""event":"{self}""#)
    }
}
