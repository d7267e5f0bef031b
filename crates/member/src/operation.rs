//! Validates the operator's operation requests and decides when to retry a verb (SPEC.md §7.1).

use std::time::Duration;

use backlot_standard::operation::OperationRequest;
use backlot_standard::result::{Exit, Retry};

use crate::back_off;

/// Maximum number of calls of an image verb that keeps asking for a retry, unless the verb is
/// declared as long-running.
const MAX_SHORT_CALLS: u32 = 10;
/// Maximum number of verb calls with an unknown outcome before the operation fails.
const MAX_UNKNOWN_CALLS: u32 = 5;
/// Retry delay for a pending verb that does not specify a delay.
const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum length of an operation ID.
const MAX_ID: usize = 200;

/// The state of an operation after a verb call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The operation is done.
    Done,
    /// Call the verb again after this delay.
    Retry(Duration),
    /// The operation failed.
    Failed,
}

/// Why an operation request was rejected. A rejected request has no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The operation ID is empty, too long or contains an invalid character.
    #[error("the operation id must have 1 to {MAX_ID} characters from A-Z a-z 0-9 . _ / -")]
    Id,
    /// The request comes from an operator that is no longer the leader.
    #[error("rejected a request from a former operator leader: epoch {given} is older than {seen}")]
    OldEpoch {
        /// Operator epoch in the request. It identifies the sender's term as the leading operator
        /// replica.
        given: u64,
        /// Highest operator epoch received. Lower epochs come from an operator replica that is no
        /// longer the leader.
        seen: u64,
    },
    /// The request depends on a configuration from the operator that this agent has not received
    /// yet.
    #[error("the operation requires generation {given} of the operator's configuration, but this \
         agent has {}", held.map_or("none".to_owned(), |held| held.to_string()))]
    ViewNotSeen {
        /// Generation of the operator's configuration that the request requires.
        given: u64,
        /// Generation of the operator's configuration that this agent has stored.
        held: Option<u64>,
    },
    /// The container is terminating.
    #[error("this agent is shutting down; retry after the agent has restarted")]
    Terminating,
}

/// Checks a request against the highest operator epoch seen and the stored cluster view's
/// generation.
///
/// # Errors
///
/// Fails if the ID is invalid, the operator epoch is stale, or the required view has not arrived.
pub fn check(
    request: &OperationRequest,
    seen_epoch: u64,
    held: Option<u64>,
) -> Result<(), Refusal> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._/-".contains(c);
    if request.id.is_empty() || request.id.len() > MAX_ID || !request.id.chars().all(allowed) {
        return Err(Refusal::Id);
    }
    if request.operator_epoch < seen_epoch {
        return Err(Refusal::OldEpoch {
            given: request.operator_epoch,
            seen: seen_epoch,
        });
    }
    if held.is_none_or(|held| request.view_generation > held) {
        return Err(Refusal::ViewNotSeen {
            given: request.view_generation,
            held,
        });
    }
    Ok(())
}

/// Counts the attempts to run an operation's verb, to enforce retry limits.
#[derive(Clone, Copy, Debug)]
pub struct Calls {
    /// Number of calls.
    pub attempts: u32,
    /// Number of verb calls whose outcome is unknown.
    pub unknowns: u32,
    /// Whether the work has made no progress for too long. `None` unless the verb is declared as
    /// long-running.
    pub is_stalled: Option<bool>,
}

/// Decides from the last call's exit code whether the operation is done, is retried or has failed.
pub fn classify_exit(exit: Exit, retry: Option<&Retry>, calls: Calls) -> Verdict {
    match exit {
        Exit::Done => Verdict::Done,
        Exit::Pending | Exit::Later | Exit::Busy | Exit::EngineState => {
            if calls
                .is_stalled
                .unwrap_or(calls.attempts >= MAX_SHORT_CALLS)
            {
                return Verdict::Failed;
            }
            let requested = retry.map(|retry| Duration::from_secs(retry.after_seconds.into()));
            Verdict::Retry(requested.unwrap_or(DEFAULT_RETRY_DELAY))
        }
        Exit::Unknown if calls.unknowns >= MAX_UNKNOWN_CALLS => Verdict::Failed,
        Exit::Unknown => Verdict::Retry(back_off(calls.unknowns.saturating_sub(1))),
        Exit::Invalid | Exit::Unsupported | Exit::Unsafe | Exit::Conflict | Exit::Failed => {
            Verdict::Failed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use backlot_standard::result::RetryNeed;

    #[test]
    fn exit_codes_finish_or_retry_an_operation() {
        let again = |seconds| Verdict::Retry(Duration::from_secs(seconds));
        let calls = |attempts, unknowns, is_stalled| Calls {
            attempts,
            unknowns,
            is_stalled,
        };
        let short =
            |exit, attempts, unknowns| classify_exit(exit, None, calls(attempts, unknowns, None));
        let long = |attempts, is_stalled| {
            let calls = calls(attempts, 0, Some(is_stalled));
            classify_exit(Exit::Pending, None, calls)
        };
        assert_eq!(short(Exit::Done, 1, 0), Verdict::Done);
        for exit in [Exit::Pending, Exit::Later, Exit::Busy, Exit::EngineState] {
            assert_eq!(short(exit, 9, 0), again(2), "{exit:?}");
            assert_eq!(short(exit, 10, 0), Verdict::Failed, "{exit:?}");
        }
        let retry = Retry {
            after_seconds: 30,
            need: RetryNeed::Settle,
        };
        let requested = classify_exit(Exit::Pending, Some(&retry), calls(1, 0, None));
        assert_eq!(requested, again(30));
        // A long verb may take many calls, as long as it advances.
        assert_eq!(long(5000, false), again(2));
        assert_eq!(long(9, true), Verdict::Failed);
        assert_eq!(short(Exit::Unknown, 1, 1), again(1));
        assert_eq!(short(Exit::Unknown, 4, 4), again(8));
        assert_eq!(short(Exit::Unknown, 5, 5), Verdict::Failed);
        for exit in [
            Exit::Invalid,
            Exit::Unsupported,
            Exit::Unsafe,
            Exit::Conflict,
            Exit::Failed,
        ] {
            assert_eq!(short(exit, 1, 0), Verdict::Failed, "{exit:?}");
        }
    }
}
