//! Backup sets: backups that consist of named files from several members (SPEC §5.6, ADR 72).
//!
//! A set is a restic snapshot with these files:
//!
//! | Name | Content |
//! |---|---|
//! | `data-NAME` | A file that a member listed |
//! | `end-commit.MEMBER` | The output of a member's `commit` |
//! | `index.json` | The plan and the description of the files above |

mod restore;
mod upload;

use std::io::Write as _;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use backlot_standard::backup::COMMIT_PREFIX;
use backlot_standard::verb::Verb;
use serde_json::Value;

use crate::member::{Exchange, Member};
pub use restore::Source;
pub(crate) use upload::Uploader;

const INDEX_FILE: &str = "index.json";

/// Returns the name under which a file of a set is stored. Files are uploaded in the order of these
/// names.
fn stored_name(name: &str) -> String {
    if name.starts_with(COMMIT_PREFIX) {
        format!("end-{name}")
    } else {
        format!("data-{name}")
    }
}

/// Returns the value of `members` in the input of a call.
pub fn names(members: &[Arc<dyn Member>]) -> Vec<&str> {
    members.iter().map(|member| member.name()).collect()
}

/// Calls a verb and sends `input` as the first line of its standard input.
///
/// # Errors
/// Fails if the member is unreachable or rejects the call.
pub fn start_call(
    member: &dyn Member,
    verb: Verb,
    params: &Value,
    input: &Value,
) -> Result<Exchange> {
    let mut exchange = member.exchange(verb, params)?;
    // If the verb has stopped reading, its own report explains the failure.
    let _ = exchange.input.write_all(format!("{input}\n").as_bytes());
    Ok(exchange)
}

/// Runs `work` for all members at the same time, and returns the results in the members' order.
pub fn on_all<T: Send>(
    members: &[Arc<dyn Member>],
    work: impl Fn(&dyn Member) -> Result<T> + Sync,
) -> Vec<Result<T>> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = (members.iter())
            .map(|member| scope.spawn(move || work(&**member)))
            .collect();
        let results = threads.into_iter().map(std::thread::ScopedJoinHandle::join);
        results
            .map(|it| it.unwrap_or_else(|_| Err(anyhow!("a call to a member panicked"))))
            .collect()
    })
}
