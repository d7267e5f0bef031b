//! Fault injection, configured by the `misbehave` setting, the `misbehave` file in the data
//! directory, or `FAKE_MISBEHAVE`.
//!
//! The format is a comma-separated list of `VERB:HOW[:TIMES]`, where the verb `engine` means the
//! engine process. Only configured faults are injected.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use serde_json::json;

use super::files::append_line;

/// A sleep duration that simulates a hang. It exceeds every timeout.
const FOREVER: Duration = Duration::from_hours(7 * 24);
/// Size of an oversized result. The file is sparse and uses no disk space.
const HUGE_BYTES: u64 = 10 * 1024 * 1024 * 1024;

/// How a call proceeds after fault injection.
#[derive(Debug, PartialEq, Eq)]
pub enum NextStep {
    /// The call continues.
    Continue,
    /// The call ends with this exit code.
    End(u8),
}

/// Minimum duration of `found`, so that tests can kill the call midway as with a real engine.
const MIN_BOOTSTRAP_DURATION: Duration = Duration::from_millis(200);

/// Injects the fault configured for `name`, which is a verb or `engine`.
pub fn misbehave(name: &str, data: &Path, settings: &str, result: Option<&Path>) -> NextStep {
    if name == "found" {
        std::thread::sleep(MIN_BOOTSTRAP_DURATION);
    }
    let Some(how) = requested(name, data, settings) else {
        return NextStep::Continue;
    };
    eprintln!("{name} misbehaves: {how}");
    let write = |text: &[u8]| {
        if let Some(result) = result
            && let Err(error) = fs::write(result, text)
        {
            eprintln!("cannot write the result: {error}");
        }
    };
    let error = json!({"code": "Misbehaved", "message": "injected fault"});
    match how.as_str() {
        "hang" => std::thread::sleep(FOREVER),
        "slow" => {
            std::thread::sleep(Duration::from_secs(3));
            return NextStep::Continue;
        }
        "crash" => std::process::abort(),
        "garbage" => write(b"\x00\xff this is no JSON {"),
        "huge" => {
            let sized = result
                .map(|result| fs::File::create(result).and_then(|file| file.set_len(HUGE_BYTES)));
            if let Some(Err(error)) = sized {
                eprintln!("cannot write the result: {error}");
            }
        }
        "flood" => flood(),
        "orphan" => orphan(),
        "lie" => {}
        "refuse" => {
            let blocker =
                json!({"object": "queue-1", "reason": "has no other copy", "hint": "add a copy"});
            write(
                json!({"error": error, "blockers": [blocker]})
                    .to_string()
                    .as_bytes(),
            );
            return NextStep::End(22);
        }
        "pending" => {
            write(
                json!({"progress": {"fraction": 0.5, "note": "half way"}})
                    .to_string()
                    .as_bytes(),
            );
            return NextStep::End(10);
        }
        "later" => {
            write(json!({"retry": {"afterSeconds": 1}}).to_string().as_bytes());
            return NextStep::End(11);
        }
        "fail" | "unknown" => {
            write(json!({ "error": error }).to_string().as_bytes());
            return NextStep::End(if how == "fail" { 30 } else { 31 });
        }
        other => eprintln!("unknown misbehaviour {other}"),
    }
    NextStep::End(0)
}

/// Returns the first fault for `name` that has repetitions left, and records its use.
fn requested(name: &str, data: &Path, settings: &str) -> Option<String> {
    let file = fs::read_to_string(data.join("misbehave")).unwrap_or_default();
    let variable = std::env::var("FAKE_MISBEHAVE").unwrap_or_default();
    let journal = data.join("misbehaved");
    let done = fs::read_to_string(&journal).unwrap_or_default();
    for entry in [settings, &file, &variable]
        .iter()
        .flat_map(|text| text.split([',', '\n']))
        .map(str::trim)
    {
        let parts: Vec<&str> = entry.split(':').collect();
        let (how, limit) = match parts.as_slice() {
            [target, how] if *target == name => (*how, usize::MAX),
            [target, how, times] if *target == name => (*how, times.parse().unwrap_or(1)),
            _ => continue,
        };
        if done.lines().filter(|line| *line == entry).count() < limit {
            // A volume that is full or absent must not hide the misbehaviour.
            let _unwritable = append_line(&journal, entry);
            return Some(how.to_owned());
        }
    }
    None
}

/// Writes far more to standard output than any log should accept.
fn flood() {
    let line = vec![b'x'; 64 * 1024];
    let mut output = io::stdout().lock();
    let mut written = 0;
    while written < HUGE_BYTES && output.write_all(&line).is_ok() {
        written += line.len() as u64;
    }
}

/// Starts an orphan process.
fn orphan() {
    let itself = std::env::current_exe().unwrap_or_default();
    let child = std::process::Command::new(itself)
        .arg("linger")
        .env("FAKE_MISBEHAVE", "")
        .spawn();
    if let Err(error) = child {
        eprintln!("cannot leave a process behind: {error}");
    }
}

/// Entry point of the orphan process.
pub fn linger() {
    std::thread::sleep(FOREVER);
}
