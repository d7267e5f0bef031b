//! A small database engine for tests that starts in milliseconds.
//!
//! The engine stores real files, replicates to a majority and injects faults on demand. Its leader
//! is either elected or assigned by the agents. The same binary implements every verb of the image,
//! selected by `argv[0]`.
//!
//! Invariant: an acknowledged write is flushed on the leader and, if the manifest declares a
//! quorum, on a majority of members.

mod backup;
mod breaks;
mod client;
mod dispatch;
mod engine;
mod files;
mod membership;
mod misbehave;
mod peers;
mod records;
mod state;
mod verbs;
mod workload;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use backlot_standard::verb::Verb;

fn main() -> ExitCode {
    let mut arguments = std::env::args();
    let called = arguments.next().unwrap_or_default();
    let name = Path::new(&called)
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
        .to_owned();
    if let Some(verb) = Verb::from_name(&name) {
        return dispatch::run(verb, &root(Path::new(&called)));
    }
    let arguments: Vec<String> = arguments.collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if name == "workload" {
        return workload::run(&arguments);
    }
    match arguments.as_slice() {
        ["linger"] => {
            misbehave::linger();
            ExitCode::SUCCESS
        }
        ["serve", config] => engine::serve(Path::new(config)),
        ["ask", address, command @ ..] => send_command(address, &command.join(" ")),
        _ => {
            eprintln!(
                "usage: {name} serve CONFIG | {name} ask ADDRESS:PORT COMMAND… (the password on standard input),\n\
                 or call it `workload` or by the name of a verb, as the agent does"
            );
            ExitCode::from(2)
        }
    }
}

/// The image's root directory, three levels above `/db/verbs/<verb>`. Deriving it from the verb's
/// path lets tests relocate the image.
fn root(verb: &Path) -> PathBuf {
    verb.ancestors()
        .nth(3)
        .map_or_else(|| PathBuf::from("/"), Path::to_path_buf)
}

/// Sends one command and prints the response.
fn send_command(address: &str, command: &str) -> ExitCode {
    match client::password().and_then(|secret| client::send_command(address, &secret, command)) {
        Ok(answer) => {
            println!("{answer}");
            if answer.starts_with("ERR") {
                ExitCode::FAILURE
            } else {
                ExitCode::SUCCESS
            }
        }
        Err(error) => {
            eprintln!("{address}: {error}");
            ExitCode::FAILURE
        }
    }
}
