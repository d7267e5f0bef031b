//! Runs independent steps, such as image builds, concurrently.

use std::panic::resume_unwind;
use std::thread::{self, ScopedJoinHandle};

use anyhow::Result;

/// Maximum number of items processed concurrently. It limits memory use, because some image builds
/// run a compiler.
const BATCH_SIZE: usize = 5;

/// Applies `work` to several items at a time. Returns the results in order, or the first error.
///
/// # Errors
///
/// Fails if `work` fails for any item.
pub fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> Result<R> + Sync) -> Result<Vec<R>> {
    let mut results = Vec::new();
    for batch in items.chunks(BATCH_SIZE) {
        results.extend(thread::scope(|scope| {
            let threads: Vec<_> = batch
                .iter()
                .map(|item| scope.spawn(|| work(item)))
                .collect();
            threads.into_iter().map(join).collect::<Result<Vec<_>>>()
        })?);
    }
    Ok(results)
}

/// Waits for a thread and propagates its panic.
pub fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}
