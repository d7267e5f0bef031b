//! The error of a role change, whether an election or the operator requested it.

use backlot_standard::verb::Verb;
use tokio::sync::watch::error::RecvError;

use crate::runtime::verb::directory::CallError;

/// Why a change of the engine's role failed.
#[derive(Debug, thiserror::Error)]
pub enum RoleChangeError {
    /// The verb that changes the role failed.
    #[error("{}: {error}", .verb.name())]
    Verb {
        /// The image verb that failed, such as `promote`.
        verb: Verb,
        /// Why the verb failed.
        error: CallError,
    },
    /// The state of the current engine run could not be saved before a promotion.
    #[error(
        "cannot promote the engine to leader: the agent failed to save the promotion in its \
         state file"
    )]
    SessionNotSaved,
    /// The role could not be read after the change.
    #[error(transparent)]
    Poll(CallError),
    /// The channel that announces state changes was closed.
    #[error(transparent)]
    WatchClosed(#[from] RecvError),
}
