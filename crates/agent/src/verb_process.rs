//! The `run-verb` subcommand: the wrapper process of one verb call.
//!
//! The wrapper is a subreaper, so it finds all descendants of the verb in any session. It kills
//! them when the verb exits, the deadline passes, the result exceeds its size limit or the runtime
//! closes standard input. Any data on standard input restarts the timeout.
//!
//! Invariant: no process of the call outlives the wrapper.

use std::io::Read;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use backlot_standard::verb::{Lane, Verb};
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use serde_json::Map;
use signal_hook::consts::{SIGCHLD, SIGTERM};

use crate::args::{Stream, VerbArguments};
use crate::supervisor::engine::set_nonblocking;
use crate::volume_lock::{self, LockError};
use crate::{log, process};

/// Maximum size of the result file.
pub const RESULT_BYTES: u64 = 1 << 20;
/// Maximum output logged per call (SPEC §11). Polled verbs have a lower limit.
const LOG_BYTES: usize = 1 << 20;
const POLLED_LOG_BYTES: usize = 64 * 1024;
/// Fixed overhead, in bytes, that each line of verb output counts against the call's logging limit.
const RECORD_BYTES: usize = 160;
/// Maximum length of a logged line of verb output. Longer lines are truncated.
const LINE_BYTES: usize = 2048;
/// Trailing output retained as the error message of a verb that reports no error itself.
const TAIL_BYTES: usize = 512;
/// Interval at which the result file's size is checked.
const WATCH_MS: u64 = 50;

/// How a call of an image verb ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CallEnd {
    /// Exit code of the verb.
    pub code: Option<i32>,
    /// The signal that terminated the verb.
    pub signal: Option<i32>,
    /// Why the wrapper killed the verb, if it did.
    pub killed: Option<Killed>,
    /// Processes that the verb left behind and that were killed.
    pub leftovers: usize,
    /// The end of the verb's output.
    pub tail: String,
    /// Why the verb could not be started.
    pub start_error: Option<String>,
    /// Whether another container holds the volume lock.
    #[serde(default)]
    pub volume_in_use: bool,
}

/// Why a call was killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Killed {
    /// The call timed out.
    Deadline,
    /// The agent's runtime process cancelled the call or exited.
    Cancelled,
    /// The result file grew beyond [`RESULT_BYTES`].
    ResultTooLarge,
}

/// Runs the call and writes its outcome to `call.outcome`.
pub fn run(call: &VerbArguments) -> ExitCode {
    let end = match run_call(call) {
        Ok(end) => end,
        Err(error) => CallEnd {
            start_error: Some(error.to_string()),
            ..CallEnd::default()
        },
    };
    let written = serde_json::to_vec(&end).map_err(std::io::Error::from);
    match written.and_then(|bytes| std::fs::write(&call.outcome, bytes)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn run_call(call: &VerbArguments) -> std::io::Result<CallEnd> {
    // Held until everything that the verb started has ended.
    let _lock = match call.lock.as_deref().map(volume_lock::take).transpose() {
        Ok(lock) => lock,
        Err(error) => {
            return Ok(CallEnd {
                volume_in_use: matches!(error, LockError::InUse),
                start_error: Some(error.to_string()),
                ..CallEnd::default()
            });
        }
    };
    nix::sys::prctl::set_child_subreaper(true)?;
    // Bulk work such as a backup must not outrank the engine.
    if Verb::from_name(&call.verb).is_some_and(|verb| verb.default_rule().lane == Lane::Data) {
        process::lower_priority();
    }
    let signals = Signals::handle()?;
    if call.file_bytes > 0 {
        setrlimit(Resource::RLIMIT_FSIZE, call.file_bytes, call.file_bytes)?;
    }
    let (reader, writer) = std::io::pipe()?;
    let data = || {
        std::io::stdout()
            .as_fd()
            .try_clone_to_owned()
            .map(Stdio::from)
    };
    let (input, output) = match call.stream {
        None => (Stdio::null(), writer.try_clone()?.into()),
        Some(Stream::In) => (data()?, writer.try_clone()?.into()),
        Some(Stream::Out) => (Stdio::null(), data()?),
        Some(Stream::Both) => (data()?, data()?),
    };
    let child = Command::new(&call.program)
        .current_dir("/")
        .stdin(input)
        .stdout(output)
        .stderr(writer)
        .process_group(0)
        .spawn()?;
    let budget = if call.file_bytes > 0 {
        POLLED_LOG_BYTES
    } else {
        LOG_BYTES
    };
    let mut forward = Forward::new(&call.verb, budget, OwnedFd::from(reader))?;
    let verb = Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX));
    let mut end = watch(call, verb, &signals, &mut forward);
    end.leftovers = process::end_descendants();
    forward.read();
    end.tail = forward.finish();
    Ok(end)
}

/// The signal handlers of the process that runs a verb. Signals are handled rather than blocked.
/// The verb would inherit a blocked mask, which breaks commands such as `timeout`.
struct Signals {
    wakeups: UnixStream,
    terminated: Arc<AtomicBool>,
}

impl Signals {
    fn handle() -> std::io::Result<Self> {
        let (wakeups, wake) = UnixStream::pair()?;
        wakeups.set_nonblocking(true)?;
        let terminated = Arc::new(AtomicBool::new(false));
        signal_hook::flag::register(SIGTERM, terminated.clone())?;
        for signal in [SIGTERM, SIGCHLD] {
            signal_hook::low_level::pipe::register(signal, wake.try_clone()?)?;
        }
        SigSet::all().thread_unblock()?;
        Ok(Self {
            wakeups,
            terminated,
        })
    }

    /// Whether this process has received SIGTERM.
    fn is_terminated(&self) -> bool {
        while (&self.wakeups)
            .read(&mut [0; 64])
            .is_ok_and(|read| read > 0)
        {}
        self.terminated.load(Ordering::SeqCst)
    }
}

/// Waits until the verb exits or must be killed.
fn watch(call: &VerbArguments, verb: Pid, signals: &Signals, forward: &mut Forward<'_>) -> CallEnd {
    let mut started = Instant::now();
    let mut end = CallEnd::default();
    loop {
        if let Some((code, signal)) = process::reap(Some(verb)) {
            (end.code, end.signal) = (code, signal);
            return end;
        }
        let left = call.deadline.saturating_sub(started.elapsed());
        let killed = if left.is_zero() {
            Some(Killed::Deadline)
        } else if std::fs::metadata(&call.result).is_ok_and(|result| result.len() > RESULT_BYTES) {
            Some(Killed::ResultTooLarge)
        } else {
            match next_request(signals, forward, left.min(Duration::from_millis(WATCH_MS))) {
                Some(Request::Cancel) => Some(Killed::Cancelled),
                Some(Request::RestartTimeout) => {
                    started = Instant::now();
                    None
                }
                None => None,
            }
        };
        if killed.is_some() {
            end.killed = killed;
            return end;
        }
    }
}

/// A request from the agent's runtime process.
enum Request {
    Cancel,
    RestartTimeout,
}

/// Waits for an event, forwards output and returns the request that arrived, if any.
fn next_request(signals: &Signals, forward: &mut Forward<'_>, wait: Duration) -> Option<Request> {
    let stdin = std::io::stdin();
    let mut descriptors = vec![
        PollFd::new(signals.wakeups.as_fd(), PollFlags::POLLIN),
        PollFd::new(stdin.as_fd(), PollFlags::POLLIN),
    ];
    if let Some(pipe) = &forward.pipe {
        descriptors.push(PollFd::new(pipe.as_fd(), PollFlags::POLLIN));
    }
    let wait = PollTimeout::try_from(wait).unwrap_or(PollTimeout::ZERO);
    let _ = nix::poll::poll(&mut descriptors, wait);
    let ready = |index: usize| {
        descriptors
            .get(index)
            .is_some_and(|entry| entry.any().unwrap_or(false))
    };
    let (control, output) = (ready(1), ready(2));
    if output {
        forward.read();
    }
    let read = control.then(|| stdin.lock().read(&mut [0; 16]).ok());
    match read.flatten() {
        _ if signals.is_terminated() => Some(Request::Cancel),
        Some(0) => Some(Request::Cancel),
        Some(_) => Some(Request::RestartTimeout),
        None => None,
    }
}

/// Forwards the verb's output to the log, up to a byte budget.
struct Forward<'a> {
    verb: &'a str,
    operation: String,
    pipe: Option<std::fs::File>,
    line: Vec<u8>,
    tail: Vec<u8>,
    budget: usize,
    suppressed: u64,
}

impl<'a> Forward<'a> {
    fn new(verb: &'a str, budget: usize, pipe: OwnedFd) -> std::io::Result<Self> {
        set_nonblocking(&pipe)?;
        Ok(Self {
            verb,
            operation: std::env::var("DB_OPERATION_ID").unwrap_or_default(),
            pipe: Some(std::fs::File::from(pipe)),
            line: vec![],
            tail: vec![],
            budget,
            suppressed: 0,
        })
    }

    /// Reads a limited amount of the verb's output, so that heavy output cannot delay enforcing its
    /// timeout.
    fn read(&mut self) {
        let mut buffer = [0; 16 * 1024];
        for _ in 0..64 {
            let Some(pipe) = &mut self.pipe else { return };
            match pipe.read(&mut buffer) {
                Ok(0) => self.pipe = None,
                Ok(read) => self.take(&buffer[..read]),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(_) => {}
            }
        }
    }

    fn take(&mut self, bytes: &[u8]) {
        let recent = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
        self.tail.extend_from_slice(recent);
        self.tail
            .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        let continues_truncated_line = self.line.len() == LINE_BYTES && !bytes.contains(&b'\n');
        if self.budget == 0 || continues_truncated_line {
            self.suppressed += bytes.len() as u64;
            return;
        }
        for byte in bytes {
            match byte {
                b'\n' => self.flush(),
                _ if self.line.len() < LINE_BYTES => self.line.push(*byte),
                _ => self.suppressed += 1,
            }
        }
    }

    fn flush(&mut self) {
        if self.budget == 0 {
            self.suppressed += self.line.len() as u64;
        } else if !self.line.is_empty() {
            self.emit(&String::from_utf8_lossy(&self.line));
        }
        // Short lines are not cheap: each becomes a record.
        self.budget = self.budget.saturating_sub(self.line.len() + RECORD_BYTES);
        self.line.clear();
    }

    fn emit(&self, message: &str) {
        let mut fields = Map::new();
        fields.insert("verb".into(), self.verb.into());
        fields.insert("operation".into(), self.operation.as_str().into());
        fields.insert("message".into(), message.into());
        log::emit(&log::line("verb", fields));
    }

    fn finish(&mut self) -> String {
        if !self.line.is_empty() {
            self.flush();
        }
        if self.suppressed > 0 {
            self.emit(&format!(
                "{} bytes of output were omitted from the log: the image's command exceeded its \
                 output limit",
                self.suppressed
            ));
        }
        String::from_utf8_lossy(&self.tail).trim().to_owned()
    }
}
