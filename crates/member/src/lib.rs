//! The decisions of a member's agent, as pure functions (ADR 13). Both the real agent and the
//! simulated members in tests use them.
//!
//! Invariant: no IO, clock or async code. All inputs are arguments.
//!
//! # Example
//!
//! ```
//! use backlot_member::lifecycle::{Facts, Step, decide};
//! use backlot_member::volume::Volume;
//!
//! // The container can exit immediately if no engine is running.
//! let volume = Volume::None;
//! let mut facts = Facts::new(None, "orders-0", &volume);
//! facts.terminating = true;
//! assert_eq!(decide(&facts), Step::Exit);
//! ```

pub mod config;
pub mod election;
pub mod last_good;
pub mod leadership;
pub mod lifecycle;
pub mod operation;
pub mod progress;
pub mod view;
pub mod volume;

use std::time::Duration;

/// Returns the delay after consecutive failures: one second, doubling up to one minute.
pub fn back_off(failures: u32) -> Duration {
    Duration::from_secs(1 << failures.min(6)).min(Duration::from_mins(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_back_off_doubles_up_to_a_minute() {
        let seconds: Vec<u64> = (0..8)
            .map(|failures| back_off(failures).as_secs())
            .collect();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(back_off(u32::MAX).as_secs(), 60);
    }
}
