//! Progress output: one line per step, with its duration.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Result;

/// Prints the step's name, runs `action` and prints its duration.
///
/// # Errors
/// Returns the error of `action`.
pub fn step<T>(name: &str, action: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    print!("  {name:<58}");
    flush();
    let result = action();
    let outcome = if result.is_ok() { "" } else { "  failed" };
    println!("{:>8}{outcome}", seconds(started.elapsed()));
    result
}

/// Prints a progress message without a duration.
pub fn note(text: &str) {
    println!("  {text}");
    flush();
}

/// Formats a duration, such as `0.4 s` or `3 min 20 s`.
pub fn seconds(elapsed: Duration) -> String {
    if elapsed < Duration::from_mins(1) {
        format!("{:.1} s", elapsed.as_secs_f64())
    } else {
        format!(
            "{} min {} s",
            elapsed.as_secs() / 60,
            elapsed.as_secs() % 60
        )
    }
}

fn flush() {
    // A closed standard output must not stop the work.
    let _ = std::io::stdout().flush();
}
