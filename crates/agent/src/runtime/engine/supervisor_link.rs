//! The runtime's connection to the agent's supervisor process. Also persists the state of the
//! current engine run.
//!
//! Invariant: an unresponsive supervisor cannot enforce the fencing deadline, so the runtime then
//! kills the engine itself.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_member::back_off;
use backlot_standard::block_reason::BlockReason;
use backlot_standard::log_event::LogEvent;
use backlot_standard::status::{Blocked, EngineExit};
use backlot_standard::verb::Lane;
use nix::unistd::{Pid, getpid, getppid};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::args::Settings;
use crate::log::{self, Level};
use crate::paths::Paths;
use crate::process;
use crate::protocol::{Ended, Hello, Lines, Running, ToRuntime, ToSupervisor, encode};
use crate::runtime::Runtime;
use crate::runtime::disk;
use crate::runtime::engine::{HUNG, OTHER_SETTINGS, START_TIMEOUT};
use crate::runtime::state::{DEPOSED, Session};
use crate::runtime::verb::secrets;

const SESSION: &str = "session.json";
/// Unanswered pings before the agent's supervisor process counts as hung. Three pings are sent per
/// ping timeout.
const SILENT_TICKS: u32 = 3;
/// Number of engine output lines in the message about a failed start.
const LAST_LINES: usize = 3;
/// Maximum characters of the engine's last output line that are logged on exit.
const LAST_LINE_CHARS: usize = 300;
/// Uptime after which the engine's restart backoff is reset.
const BACKOFF_RESET: Duration = Duration::from_mins(5);

/// Why the agent's supervisor process did not start the engine.
#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    /// The agent's supervisor process reported a failure.
    #[error("{message}")]
    Failed {
        /// The message that the agent's supervisor process sent.
        message: String,
    },
    /// The supervisor never answered the request to start the engine.
    #[error("the agent's supervisor process did not respond to the request to start the engine")]
    NoResponse,
}

/// Sends messages to the agent's supervisor process.
pub struct SupervisorLink {
    outgoing: mpsc::UnboundedSender<ToSupervisor>,
    start: std::cell::RefCell<Option<oneshot::Sender<Result<Running, SpawnError>>>>,
    ping_timeout: Duration,
}

/// The buffered read half of the connection to the agent's supervisor process.
pub struct Incoming {
    socket: OwnedReadHalf,
    lines: Lines,
}

impl SupervisorLink {
    /// Sends a message. If the agent's supervisor process has exited, the message is lost and the
    /// runtime exits too.
    pub fn send(&self, message: ToSupervisor) {
        let _ = self.outgoing.send(message);
    }

    /// Whether a request to start the engine is awaiting its response.
    pub fn is_starting(&self) -> bool {
        self.start.borrow().is_some()
    }
}

/// Takes over the socket on standard input and waits for the supervisor's `Hello`.
///
/// # Errors
///
/// Fails if standard input is not a usable socket, or the supervisor closes the connection.
pub async fn connect(ping_timeout: Duration) -> io::Result<(SupervisorLink, Incoming, Hello)> {
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    let socket = std::os::unix::net::UnixStream::from(socket);
    socket.set_nonblocking(true)?;
    let (socket, mut writing) = UnixStream::from_std(socket)?.into_split();
    let (outgoing, mut messages) = mpsc::unbounded_channel();
    tokio::task::spawn_local(async move {
        while let Some(message) = messages.recv().await {
            if writing.write_all(&encode(&message)).await.is_err() {
                return;
            }
        }
    });
    let mut incoming = Incoming {
        socket,
        lines: Lines::default(),
    };
    let hello = loop {
        if let ToRuntime::Hello(hello) = incoming.next().await? {
            break hello;
        }
    };
    let link = SupervisorLink {
        outgoing,
        start: std::cell::RefCell::default(),
        ping_timeout,
    };
    Ok((link, incoming, hello))
}

impl Incoming {
    async fn next(&mut self) -> io::Result<ToRuntime> {
        loop {
            if let Some(message) = self.lines.take() {
                return Ok(message);
            }
            let mut buffer = [0; 4096];
            let read = self.socket.read(&mut buffer).await?;
            if read == 0 || !self.lines.extend(&buffer[..read]) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

/// Spawns a task that handles the supervisor's messages and pings the agent's supervisor process.
/// The task kills the engine and finishes when the connection closes.
pub fn spawn(runtime: &Rc<Runtime>, mut incoming: Incoming) -> JoinHandle<()> {
    let runtime = runtime.clone();
    tokio::task::spawn_local(async move {
        let period = runtime.supervisor.ping_timeout / SILENT_TICKS;
        let mut tick = tokio::time::interval(period);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut silent, mut number, mut last) = (0, 0, Instant::now());
        loop {
            tokio::select! {
                biased;
                message = incoming.next() => match message {
                    Ok(message) => {
                        silent = 0;
                        handle_message(&runtime, message);
                    }
                    Err(_) => break,
                },
                _ = tick.tick() => {
                    // Reset the timeout if this process or the machine was paused.
                    let paused = last.elapsed() > period * 2;
                    last = Instant::now();
                    silent = if paused { 0 } else { silent + 1 };
                    if process::is_unresponsive(runtime.supervisor_pid, silent, SILENT_TICKS) {
                        fence_without_supervisor(&runtime);
                    }
                    number += 1;
                    runtime.supervisor.send(ToSupervisor::Ping { number });
                }
            }
        }
        kill_engine(&runtime);
    })
}

fn handle_message(runtime: &Rc<Runtime>, message: ToRuntime) {
    if runtime.state.borrow().supervisor_silent {
        log::event(
            Level::Warn,
            "the agent's supervisor process is responding again",
            &[],
        );
        runtime.update(|state| state.supervisor_silent = false);
    }
    match message {
        ToRuntime::Hello(_) | ToRuntime::Pong { .. } => {}
        ToRuntime::Started(running) => {
            runtime.update(|state| {
                state.engine.running = Some(running);
                state.engine.since = Some(Instant::now());
                state.engine.crashed = false;
                state.engine.starts = running.starts;
                state.engine.started_at = Some(running.at);
            });
            answer_start(runtime, Ok(running));
        }
        ToRuntime::StartFailed { error } => {
            answer_start(runtime, Err(SpawnError::Failed { message: error }));
        }
        ToRuntime::Exited(ended) => record_exit(runtime, ended),
        ToRuntime::Terminate => {
            log::event(Level::Info, "the container is terminating", &[]);
            runtime.update(|state| {
                state.terminating = true;
                let is_writable = state.role.as_ref().is_some_and(|role| role.value.writable);
                if is_writable || state.leads && state.session.has_led {
                    state.led_until.get_or_insert_with(log::unix_seconds);
                }
            });
            for lane in [Lane::Lifecycle, Lane::Data, Lane::Election] {
                runtime.lanes.cancel(lane);
            }
        }
    }
}

fn answer_start(runtime: &Runtime, answer: Result<Running, SpawnError>) {
    if let Some(waiting) = runtime.supervisor.start.borrow_mut().take() {
        let _ = waiting.send(answer);
    }
}

/// The engine's last exit in this container, from before the agent's runtime process restarted.
pub fn last_exit(settings: &Settings, hello: &Hello) -> Option<EngineExit> {
    let ended = hello.last_exit.clone()?;
    let session = read_session(&settings.paths.session());
    let was_up = session.is_none_or(|session| {
        session.boot_id != hello.boot_id || session.starts != ended.starts || session.up
    });
    Some(report_end(ended, was_up, &settings.paths))
}

/// Describes an engine exit for the member's status. Omits the output of an engine that was up,
/// because that output may contain client data.
fn report_end(ended: Ended, was_up: bool, paths: &Paths) -> EngineExit {
    let mut exit = EngineExit::from(ended);
    exit.output_tail = if was_up {
        String::new()
    } else {
        secrets::redact(&exit.output_tail, &paths.secrets())
    };
    exit
}

/// Describes a failed start, including the engine's last output lines.
fn describe_failed_start(exit: &EngineExit) -> String {
    let end = process::describe_end((exit.code, exit.signal));
    let lines: Vec<&str> = exit.output_tail.lines().collect();
    let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("; ");
    match (last.is_empty(), exit.signal) {
        (true, Some(9)) => {
            "the engine was killed during startup and produced no output; check whether it ran out of memory"
                .to_owned()
        }
        (true, _) => format!("the engine exited with {end} during startup, without output"),
        _ => format!("the engine exited with {end} during startup; last output: {last}"),
    }
}

fn log_end(exit: &EngineExit, planned: bool) {
    let or_none = |number: Option<i32>| number.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let last = exit.output_tail.lines().last().unwrap_or_default();
    let last_line: String = last.chars().take(LAST_LINE_CHARS).collect();
    let fields: [(&str, &dyn std::fmt::Display); 5] = [
        ("event", &LogEvent::EngineExited),
        ("code", &or_none(exit.code)),
        ("signal", &or_none(exit.signal)),
        ("planned", &planned),
        ("output", &last_line),
    ];
    log::event(
        if planned { Level::Info } else { Level::Warn },
        "the engine exited",
        &fields,
    );
}

fn record_exit(runtime: &Rc<Runtime>, ended: Ended) {
    let planned = runtime.state.borrow().engine.stopping;
    let was_up = runtime.state.borrow().session.up;
    // Once the engine serves clients, its output can quote their input.
    let is_corrupt = ended.reported_corruption && !was_up && !planned;
    let exit = report_end(ended, was_up, &runtime.settings.paths);
    log_end(&exit, planned);
    let failed_start = runtime.update(|state| {
        let ran = state
            .engine
            .since
            .map_or(Duration::ZERO, |since| since.elapsed());
        let engine = &mut state.engine;
        engine.running = None;
        engine.since = None;
        (engine.hung_polls, engine.hung_since, engine.silent_polls) = (0, None, 0);
        engine.symptom = None;
        engine.corrupt_starts = if is_corrupt {
            engine.corrupt_starts + 1
        } else {
            0
        };
        engine.last_exit = Some(exit.clone());
        // Stopping an unhealthy engine is planned, but still counts as a crash.
        let restart_reason = engine.restart_reason.take().filter(|why| *why != DEPOSED);
        if !planned || restart_reason.is_some() {
            engine.crashed = true;
            engine.crashes = if ran > BACKOFF_RESET {
                0
            } else {
                engine.crashes
            };
            state.pause_until = Some(Instant::now() + back_off(engine.crashes));
            engine.crashes = engine.crashes.saturating_add(1);
            state.counters.crashes += 1;
        }
        state.data = None;
        state.role = None;
        state.health = None;
        let session = std::mem::take(&mut state.session);
        let failed = !session.post_started && (!planned || restart_reason.is_some());
        // A failed `post-start` has already been recorded.
        if !failed || restart_reason == Some(OTHER_SETTINGS) {
            return None;
        }
        let why = restart_reason.map_or_else(|| describe_failed_start(&exit), str::to_owned);
        state.blocked = Some(Blocked {
            reason: BlockReason::StartFailed.to_string(),
            message: why.clone(),
        });
        // A setting can make the engine exit or hang. It does not explain a hanging volume.
        let is_interrupted =
            restart_reason.is_some_and(|why| ![HUNG, START_TIMEOUT].contains(&why));
        Some((session.sent_settings, why, is_interrupted))
    });
    if let Some((with, why, is_interrupted)) = failed_start {
        let runtime = runtime.clone();
        tokio::task::spawn_local(async move {
            runtime
                .record_failed_start(&with, why, is_interrupted)
                .await;
        });
    }
    // Cancel verbs that depend on the crashed engine.
    for lane in [Lane::Observe, Lane::Lifecycle] {
        if !planned {
            runtime.lanes.cancel(lane);
        }
    }
}

/// Kills the engine, because a stopped or hung supervisor cannot stop writes when the leader lease
/// expires.
fn fence_without_supervisor(runtime: &Runtime) {
    if !runtime.state.borrow().supervisor_silent {
        log::event(
            Level::Error,
            "the supervisor is unresponsive, so the agent is killing the engine. Without the \
             supervisor process, nothing stops writes when the leader lease expires",
            &[],
        );
        runtime.update(|state| state.supervisor_silent = true);
    }
    kill_engine(runtime);
}

/// Kills all descendants of the agent's supervisor process except the runtime and its verbs.
fn kill_engine(runtime: &Runtime) {
    let supervisor = getppid();
    if let Some(running) = runtime.state.borrow().engine.running {
        let engine = Pid::from_raw(running.pid);
        process::kill_descendants(engine, &[]);
        let _ = nix::sys::signal::kill(engine, nix::sys::signal::Signal::SIGKILL);
        if runtime.supervisor_pid == supervisor {
            process::kill_descendants(supervisor, &[getpid()]);
        }
    }
}

impl Runtime {
    /// Asks the agent's supervisor process to start the engine.
    ///
    /// # Errors
    ///
    /// Fails if the supervisor cannot spawn the engine, or the request is dropped.
    pub async fn start_engine(
        &self,
        argv: Vec<String>,
        env: std::collections::BTreeMap<String, String>,
    ) -> Result<Running, SpawnError> {
        let (answer, waiting) = oneshot::channel();
        *self.supervisor.start.borrow_mut() = Some(answer);
        let lock = self.lock();
        let startup = self.image.as_ref().map(|it| &it.manifest.startup);
        let corruption_messages = startup
            .map(|it| it.corruption_messages.clone())
            .unwrap_or_default();
        self.supervisor.send(ToSupervisor::Start {
            argv,
            env,
            lock,
            corruption_messages,
        });
        waiting.await.unwrap_or(Err(SpawnError::NoResponse))
    }

    /// Updates the state of the current engine run and saves it on tmpfs, to survive a runtime
    /// restart.
    pub fn update_session(&self, change: impl FnOnce(&mut Session)) {
        self.store_session(change);
    }

    /// Updates the state of the current engine run, and returns whether it was saved on tmpfs.
    pub fn store_session(&self, change: impl FnOnce(&mut Session)) -> bool {
        let session = self.update(|state| {
            change(&mut state.session);
            state.session.clone()
        });
        let written = serde_json::to_vec(&session)
            .map_err(io::Error::from)
            .and_then(|bytes| {
                disk::replace_volatile(&self.settings.paths.session().join(SESSION), &bytes, 0o600)
            });
        if let Err(error) = &written {
            log::event(
                Level::Warn,
                "cannot save the state of the running engine, which the agent needs if it restarts",
                &[("error", error)],
            );
        }
        written.is_ok()
    }
}

/// Loads the saved state of the current engine run. Returns empty state if none was saved for this
/// run.
pub fn load_session(directory: &Path, hello: &Hello) -> Session {
    let current = |session: &Session| {
        session.boot_id == hello.boot_id
            && hello
                .engine
                .is_some_and(|engine| engine.starts == session.starts)
    };
    read_session(directory).filter(current).unwrap_or_default()
}

/// Reads the engine state that was saved on tmpfs. It may belong to an earlier run of the engine.
pub fn read_session(directory: &Path) -> Option<Session> {
    disk::read_json(&directory.join(SESSION))
}
