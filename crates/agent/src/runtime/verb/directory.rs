//! The working directory of a verb call, and the outcome derived from its files.
//!
//! Invariant: a result that cannot be parsed is *unknown*, never *done*.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backlot_standard::environment;
use backlot_standard::log_event::LogEvent;
use backlot_standard::request::Request;
use backlot_standard::result::{Blocker, Exit, VerbError, VerbResult};
use backlot_standard::verb::{EngineState, Lane, Verb, VerbRule};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::log::{self, Level};
use crate::paths::Paths;
use crate::process;
use crate::verb_process::{CallEnd, Killed, RESULT_BYTES};

/// Maximum size of a file written by an observing verb such as `health`, which only writes its
/// result.
const OBSERVE_FILE_BYTES: u64 = 16 << 20;
/// Maximum length of an image's message in a report.
const MESSAGE_BYTES: usize = 2048;

/// Why a verb call produced no usable output. Text from the image is truncated for display.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The verb or the agent reported an error.
    #[error("{}", shorten(format!("{code}: {message}")))]
    Failed {
        /// A stable error code.
        code: String,
        /// Description of the problem.
        message: String,
    },
    /// A database object, such as a table or a queue, prevents the operation.
    #[error("{}", shorten(format!("{}: {}. {}", blocker.object, blocker.reason, blocker.hint)))]
    Blocked {
        /// The first database object that the verb reported as preventing the operation.
        blocker: Blocker,
    },
    /// The verb did not succeed and reported no reason.
    #[error("the image's command returned the status {0:?} without a reason")]
    NoReason(Exit),
    /// The verb succeeded, but its output cannot be parsed.
    #[error("the output of the image's command violates the Database Image Standard: {0}")]
    InvalidOutput(serde_json::Error),
}

impl CallError {
    /// Whether the call ended before the verb could accept or reject its request.
    pub fn is_interruption(&self) -> bool {
        let codes = [CALL_LOST, CANCELLED, DEADLINE_EXCEEDED];
        matches!(self, Self::Failed { code, .. } if codes.contains(&code.as_str()))
    }
}

/// How a call of an image verb ended.
#[derive(Debug)]
pub struct Outcome {
    /// The verb's exit code, classified as success, failure or another defined outcome.
    pub exit: Exit,
    /// The content of the verb's result file.
    pub result: VerbResult,
    /// Directory with the files that the verb wrote. It is deleted when the outcome is dropped.
    pub scratch: Option<CallDirectory>,
}

impl Outcome {
    /// Builds the outcome of a verb call that failed in the agent rather than in the verb.
    pub fn failed(exit: Exit, code: &str, message: impl Into<String>) -> Self {
        let error = VerbError {
            code: code.to_owned(),
            message: message.into(),
        };
        Self {
            exit,
            result: VerbResult {
                error: Some(error),
                ..VerbResult::default()
            },
            scratch: None,
        }
    }

    /// Parses the verb's output.
    ///
    /// # Errors
    ///
    /// Fails if the call did not succeed, or the output does not conform to the standard.
    pub fn output<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        if self.exit != Exit::Done {
            return Err(self.error());
        }
        let output = self
            .result
            .output
            .clone()
            .unwrap_or_else(|| serde_json::json!({}));
        serde_json::from_value(output).map_err(CallError::InvalidOutput)
    }

    /// Whether the call was cancelled, for example by an election.
    pub fn is_cancelled(&self) -> bool {
        let error = self.result.error.as_ref();
        error.is_some_and(|error| error.code == CANCELLED)
    }

    /// A human-readable reason why the call did not succeed.
    pub fn message(&self) -> String {
        self.error().to_string()
    }

    /// Why the call did not succeed. Meaningful only if the exit is not [`Exit::Done`].
    pub fn error(&self) -> CallError {
        match (&self.result.error, self.result.blockers.first()) {
            (Some(error), _) => CallError::Failed {
                code: error.code.clone(),
                message: error.message.clone(),
            },
            (None, Some(blocker)) => CallError::Blocked {
                blocker: blocker.clone(),
            },
            (None, None) => CallError::NoReason(self.exit),
        }
    }
}

/// Error code of a cancelled call.
const CANCELLED: &str = "Cancelled";
pub(super) const CALL_LOST: &str = "CallLost";
const DEADLINE_EXCEEDED: &str = "DeadlineExceeded";

/// Truncates a message from an image to [`MESSAGE_BYTES`].
pub fn shorten(mut text: String) -> String {
    if text.len() > MESSAGE_BYTES {
        text.truncate(text.floor_char_boundary(MESSAGE_BYTES));
        text.push('…');
    }
    text
}

/// The temporary directory of one verb call. It is deleted when this value is dropped.
#[derive(Debug)]
pub struct CallDirectory(PathBuf);

impl CallDirectory {
    /// Creates the directory for a call. `name` must be unique.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn new(paths: &Paths, name: &str) -> io::Result<Self> {
        let directory = Self(paths.session().join("calls").join(name));
        std::fs::create_dir_all(directory.scratch())?;
        Ok(directory)
    }

    /// Returns the directory for the verb's temporary files, which it receives as `$DB_SCRATCH`.
    pub fn scratch(&self) -> PathBuf {
        self.0.join("scratch")
    }

    /// Writes the request as JSON and as plain files. Returns the variables that the verb receives
    /// in addition to [`base_env`](crate::runtime::base_env).
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be written.
    pub fn fill(
        &self,
        paths: &Paths,
        json: &Value,
        request: &Request,
    ) -> io::Result<BTreeMap<String, String>> {
        let at = |name: &str| self.0.join(name);
        std::fs::write(at("request.json"), serde_json::to_vec(json)?)?;
        std::fs::write(at("members"), environment::members(request))?;
        std::fs::write(at("accounts"), environment::accounts(request))?;
        std::fs::write(at("config"), environment::config(request))?;
        std::fs::write(at("settings"), environment::settings(request))?;
        let mut env: BTreeMap<String, String> = environment::scalars(request).into_iter().collect();
        let places = [
            ("DB_REQUEST", at("request.json")),
            ("DB_RESULT", at("result.json")),
            ("DB_MEMBERS", at("members")),
            ("DB_ACCOUNTS", at("accounts")),
            ("DB_CONFIG", at("config")),
            ("DB_SETTINGS", at("settings")),
            ("DB_SCRATCH", self.scratch()),
            ("DB_SECRETS", paths.secrets()),
        ];
        env.extend(places.map(|(name, path)| (name.to_owned(), path.display().to_string())));
        if let Some(root) = paths.root() {
            env.insert("DB_ROOT".to_owned(), root.display().to_string());
        }
        Ok(env)
    }

    /// Arguments for the verb wrapper. The wrapper holds the volume's `lock` if the verb requires a
    /// stopped engine, because such a verb accesses the data directly.
    pub fn arguments(
        &self,
        paths: &Paths,
        verb: Verb,
        rule: VerbRule,
        lock: Option<PathBuf>,
    ) -> Vec<OsString> {
        let deadline = Duration::from_secs(rule.timeout_seconds.into());
        let lock = lock.filter(|_| rule.engine == EngineState::Stopped);
        let file_bytes = if rule.lane == Lane::Observe {
            OBSERVE_FILE_BYTES
        } else {
            0
        };
        vec![
            "run-verb".into(),
            verb.name().into(),
            paths.verb(verb).into(),
            deadline.as_millis().to_string().into(),
            self.0.join("result.json").into(),
            self.0.join("outcome.json").into(),
            file_bytes.to_string().into(),
            lock.unwrap_or_default().into(),
        ]
    }

    /// Reads the outcome of the finished call. `timeout` is the call's timeout in seconds.
    pub fn read_outcome(&self, verb: Verb, timeout: u32) -> Outcome {
        let end = std::fs::read(self.0.join("outcome.json")).ok();
        let end = end.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        read_outcome(verb, timeout, end, &self.0.join("result.json"))
    }
}

impl Drop for CallDirectory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Derives the outcome from the exit status and the result file.
fn read_outcome(verb: Verb, timeout: u32, end: Option<CallEnd>, result_file: &Path) -> Outcome {
    let verb = verb.name();
    let Some(end) = end else {
        return Outcome::failed(
            Exit::Unknown,
            CALL_LOST,
            format!("the process that ran the image's {verb} command was killed"),
        );
    };
    if let Some(error) = end.start_error {
        if end.volume_in_use {
            return Outcome::failed(Exit::Busy, "VolumeInUse", error);
        }
        return Outcome::failed(
            Exit::Failed,
            "CannotStart",
            format!("the image's {verb} command cannot be started: {error}"),
        );
    }
    match end.killed {
        Some(Killed::Deadline) => {
            let transfers = [Verb::Backup, Verb::Restore].map(Verb::name);
            let detail = if transfers.contains(&verb) {
                " without transferring data"
            } else if Verb::from_name(verb).is_some_and(super::growth::fills_volumes) {
                " without writing data"
            } else {
                ""
            };
            let message = format!(
                "the image's command timed out: {verb} was killed after {timeout} s{detail}, \
                 along with its child processes"
            );
            return Outcome::failed(Exit::Unknown, DEADLINE_EXCEEDED, message);
        }
        Some(Killed::Cancelled) => {
            return Outcome::failed(
                Exit::Unknown,
                CANCELLED,
                format!(
                    "the image's {verb} command was cancelled, for example by a leader change or a shutdown"
                ),
            );
        }
        Some(Killed::ResultTooLarge) => {
            let message = format!(
                "the image's {verb} command wrote a result of more than {RESULT_BYTES} bytes"
            );
            return Outcome::failed(Exit::Unknown, "ResultTooLarge", message);
        }
        None => {}
    }
    if end.leftovers > 0 {
        let fields: [(&str, &dyn std::fmt::Display); 2] =
            [("verb", &verb), ("processes", &end.leftovers)];
        log::event(
            Level::Warn,
            "the image's command left processes behind when it exited; the agent killed them",
            &fields,
        );
    }
    let exit = Exit::from_code(end.code);
    let mut result = match read_result(result_file) {
        Ok(result) => result,
        Err(error) => {
            return Outcome::failed(Exit::Unknown, "GarbageResult", format!("{verb}: {error}"));
        }
    };
    let has_no_reason = result.error.is_none() && result.blockers.is_empty();
    let is_over = !matches!(exit, Exit::Done | Exit::Pending | Exit::Later | Exit::Busy);
    if has_no_reason && is_over {
        log_undefined_exit_code(verb, end.code);
        let how = process::describe_end((end.code, end.signal));
        let message = format!("the image's {verb} command ended with {how}: {}", end.tail);
        result.error = Some(VerbError {
            code: "VerbFailed".to_owned(),
            message,
        });
    }
    Outcome {
        exit,
        result,
        scratch: None,
    }
}

fn log_undefined_exit_code(verb: &str, code: Option<i32>) {
    const UNKNOWN: i32 = 31;
    let is_undefined =
        |code: &i32| *code != UNKNOWN && Exit::from_code(Some(*code)) == Exit::Unknown;
    if let Some(code) = code.filter(is_undefined) {
        log::event(
            Level::Warn,
            "the image's command exited with a code that the Database Image Standard does not define",
            &[
                ("event", &LogEvent::UndefinedExitCode),
                ("verb", &verb),
                ("code", &code),
            ],
        );
    }
}

/// Why a verb's result file cannot be used.
#[derive(Debug, thiserror::Error)]
enum ResultFileError {
    #[error(
        "the result file of the image's command has {bytes} bytes, but at most {RESULT_BYTES} are \
         allowed"
    )]
    TooLarge { bytes: u64 },
    #[error("the result of the image's command ($DB_RESULT) is not a file")]
    NotAFile,
    #[error("the result file of the image's command cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("the result of the image's command violates the Database Image Standard: {0}")]
    Invalid(serde_json::Error),
}

fn read_result(path: &Path) -> Result<VerbResult, ResultFileError> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.len() > RESULT_BYTES => {
            return Err(ResultFileError::TooLarge {
                bytes: metadata.len(),
            });
        }
        Ok(metadata) if !metadata.is_file() => return Err(ResultFileError::NotAFile),
        Ok(_) => {}
        Err(_) => return Ok(VerbResult::default()),
    }
    let bytes = std::fs::read(path).map_err(ResultFileError::Unreadable)?;
    if bytes.trim_ascii().is_empty() {
        return Ok(VerbResult::default());
    }
    serde_json::from_slice(&bytes).map_err(ResultFileError::Invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(code: i32) -> CallEnd {
        CallEnd {
            code: Some(code),
            tail: "last output".to_owned(),
            ..CallEnd::default()
        }
    }

    #[test]
    fn the_outcome_depends_on_exit_code_and_result() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("result.json");
        let judge = |end: Option<CallEnd>, content: Option<&[u8]>| {
            match content {
                Some(content) => std::fs::write(&file, content).unwrap(),
                None => drop(std::fs::remove_file(&file)),
            }
            let outcome = read_outcome(Verb::Health, 5, end, &file);
            (
                outcome.exit,
                outcome
                    .result
                    .error
                    .map(|error| error.code)
                    .unwrap_or_default(),
            )
        };
        let large = vec![b' '; usize::try_from(RESULT_BYTES).unwrap() + 1];
        let killed = Some(CallEnd {
            killed: Some(Killed::Deadline),
            ..CallEnd::default()
        });
        let by_signal = Some(CallEnd {
            signal: Some(9),
            ..CallEnd::default()
        });
        assert_eq!(judge(Some(end(0)), None), (Exit::Done, String::new()));
        assert_eq!(
            judge(Some(end(0)), Some(b" \n")),
            (Exit::Done, String::new())
        );
        assert_eq!(
            judge(Some(end(10)), Some(b"{\"changed\":true,\"later\":1}")),
            (Exit::Pending, String::new())
        );
        assert_eq!(
            judge(Some(end(0)), Some(b"\xff\x00garbage")),
            (Exit::Unknown, "GarbageResult".to_owned())
        );
        assert_eq!(
            judge(Some(end(0)), Some(&large)),
            (Exit::Unknown, "GarbageResult".to_owned())
        );
        assert_eq!(
            judge(Some(end(30)), None),
            (Exit::Failed, "VerbFailed".to_owned())
        );
        assert_eq!(
            judge(Some(end(77)), None),
            (Exit::Unknown, "VerbFailed".to_owned())
        );
        assert_eq!(
            judge(by_signal, None),
            (Exit::Unknown, "VerbFailed".to_owned())
        );
        assert_eq!(
            judge(killed, None),
            (Exit::Unknown, "DeadlineExceeded".to_owned())
        );
        assert_eq!(judge(None, None), (Exit::Unknown, "CallLost".to_owned()));
    }
}
