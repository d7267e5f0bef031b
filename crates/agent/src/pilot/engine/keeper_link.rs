//! The pilot's end of the connection to the keeper, and what is remembered of the engine's run.
//!
//! Invariant: a keeper that does not answer while this pilot runs normally means that nobody guards
//! the engine; the pilot then kills the engine itself.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_member::back_off;
use backlot_member::last_good::LastGood;
use backlot_standard::block_reason::BlockReason;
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
use crate::pilot::Pilot;
use crate::pilot::disk;
use crate::pilot::engine::start::OTHER_SETTINGS;
use crate::pilot::state::{DEPOSED, Session};
use crate::pilot::verb::secrets;
use crate::process;
use crate::protocol::{Ended, Hello, Lines, Running, ToKeeper, ToPilot, encode};

const SESSION: &str = "session.json";
/// Pings without any answer after which the keeper counts as hung; they are sent three times per
/// configured silence.
const SILENT_TICKS: u32 = 3;
/// Lines of an engine's output that tell why it did not start.
const LAST_LINES: usize = 3;
/// Characters of the last of them that the log gets.
const LAST_WORDS: usize = 300;
/// An engine that ran so long starts again without a pause.
const SETTLED: Duration = Duration::from_mins(5);

/// Sends messages to the keeper.
pub struct KeeperLink {
    outgoing: mpsc::UnboundedSender<ToKeeper>,
    start: std::cell::RefCell<Option<oneshot::Sender<Result<Running, String>>>>,
    silence: Duration,
}

/// The reading end, and what was read already.
pub struct Incoming {
    socket: OwnedReadHalf,
    lines: Lines,
}

impl KeeperLink {
    /// Sends a message; lost when the keeper is gone, and then this process ends too.
    pub fn send(&self, message: ToKeeper) {
        let _ = self.outgoing.send(message);
    }

    /// Whether the engine was asked for and nobody knows yet what came of it.
    pub fn is_starting(&self) -> bool {
        self.start.borrow().is_some()
    }
}

/// Takes over the socket on standard input and waits for the keeper's first words.
pub async fn connect(silence: Duration) -> io::Result<(KeeperLink, Incoming, Hello)> {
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
        if let ToPilot::Hello(hello) = incoming.next().await? {
            break hello;
        }
    };
    let link = KeeperLink {
        outgoing,
        start: std::cell::RefCell::default(),
        silence,
    };
    Ok((link, incoming, hello))
}

impl Incoming {
    async fn next(&mut self) -> io::Result<ToPilot> {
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

/// Listens to the keeper and watches that it answers. Ends when the keeper is gone.
pub fn spawn(pilot: &Rc<Pilot>, mut incoming: Incoming) -> JoinHandle<()> {
    let pilot = pilot.clone();
    tokio::task::spawn_local(async move {
        let period = pilot.keeper.silence / SILENT_TICKS;
        let mut tick = tokio::time::interval(period);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut silent, mut number, mut last) = (0, 0, Instant::now());
        loop {
            tokio::select! {
                biased;
                message = incoming.next() => match message {
                    Ok(message) => {
                        silent = 0;
                        hear(&pilot, message);
                    }
                    Err(_) => break,
                },
                _ = tick.tick() => {
                    // After a pause of this process or the machine the keeper gets its full time
                    // again.
                    let paused = last.elapsed() > period * 2;
                    last = Instant::now();
                    silent = if paused { 0 } else { silent + 1 };
                    if process::is_unresponsive(pilot.keeper_pid, silent, SILENT_TICKS) {
                        guard_alone(&pilot);
                    }
                    number += 1;
                    pilot.keeper.send(ToKeeper::Ping { number });
                }
            }
        }
        kill_engine(&pilot);
    })
}

fn hear(pilot: &Rc<Pilot>, message: ToPilot) {
    if pilot.state.borrow().keeper_silent {
        log::event(Level::Warn, "the keeper answers again", &[]);
        pilot.update(|state| state.keeper_silent = false);
    }
    match message {
        ToPilot::Hello(_) | ToPilot::Pong { .. } => {}
        ToPilot::Started(running) => {
            pilot.update(|state| {
                state.engine.running = Some(running);
                state.engine.since = Some(Instant::now());
                state.engine.crashed = false;
                state.engine.starts = running.starts;
                state.engine.started_at = Some(running.at);
            });
            answer_start(pilot, Ok(running));
        }
        ToPilot::StartFailed { error } => answer_start(pilot, Err(error)),
        ToPilot::Exited(ended) => note_end(pilot, ended),
        ToPilot::Terminate => {
            log::event(Level::Info, "the container is to end", &[]);
            pilot.update(|state| {
                state.terminating = true;
                let is_writable = state.role.as_ref().is_some_and(|role| role.value.writable);
                if is_writable || state.leads && state.session.has_led {
                    state.led_until.get_or_insert_with(log::unix_seconds);
                }
            });
            for lane in [Lane::Lifecycle, Lane::Data, Lane::Election] {
                pilot.lanes.cancel(lane);
            }
        }
    }
}

fn answer_start(pilot: &Pilot, answer: Result<Running, String>) {
    if let Some(waiting) = pilot.keeper.start.borrow_mut().take() {
        let _ = waiting.send(answer);
    }
}

/// How the engine last ended in this run of the container, as an earlier pilot left it.
pub fn last_exit(settings: &Settings, hello: &Hello) -> Option<EngineExit> {
    let ended = hello.last_exit.clone()?;
    let session = read_session(&settings.paths.session());
    let was_up = session.is_none_or(|session| {
        session.boot_id != hello.boot_id || session.starts != ended.starts || session.up
    });
    Some(report_end(ended, was_up, &settings.paths))
}

/// An engine that was up prints what its users say: that is for the log alone.
fn report_end(ended: Ended, was_up: bool, paths: &Paths) -> EngineExit {
    let mut exit = EngineExit::from(ended);
    exit.output_tail = if was_up {
        String::new()
    } else {
        secrets::redact(&exit.output_tail, &paths.secrets())
    };
    exit
}

/// Why a start failed, with the last of what the engine said.
fn last_words(exit: &EngineExit) -> String {
    let end = process::describe_end((exit.code, exit.signal));
    let lines: Vec<&str> = exit.output_tail.lines().collect();
    let last = lines[lines.len().saturating_sub(LAST_LINES)..].join("; ");
    match (last.is_empty(), exit.signal) {
        (true, Some(9)) => {
            "the engine was killed while it started, and said nothing; see whether its memory is full"
                .to_owned()
        }
        (true, _) => format!("the engine ended with {end} while it started, and said nothing"),
        _ => format!("the engine ended with {end} while it started; its last words: {last}"),
    }
}

fn log_end(exit: &EngineExit, planned: bool) {
    let or_none = |number: Option<i32>| number.map_or_else(|| "-".to_owned(), |it| it.to_string());
    let last = exit.output_tail.lines().last().unwrap_or_default();
    let said: String = last.chars().take(LAST_WORDS).collect();
    let fields: [(&str, &dyn std::fmt::Display); 4] = [
        ("code", &or_none(exit.code)),
        ("signal", &or_none(exit.signal)),
        ("planned", &planned),
        ("said", &said),
    ];
    log::event(
        if planned { Level::Info } else { Level::Warn },
        "the engine ended",
        &fields,
    );
}

fn note_end(pilot: &Rc<Pilot>, ended: Ended) {
    let planned = pilot.state.borrow().engine.stopping;
    let was_up = pilot.state.borrow().session.up;
    // Once the engine serves clients, its output can quote their input.
    let is_corrupt = ended.reported_corruption && !was_up && !planned;
    let exit = report_end(ended, was_up, &pilot.settings.paths);
    log_end(&exit, planned);
    let failed_start = pilot.update(|state| {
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
        // A stop because it was unwell was planned by us, but is a failure all the same.
        let unwell = engine.unwell.take().filter(|why| *why != DEPOSED);
        if !planned || unwell.is_some() {
            engine.crashed = true;
            engine.crashes = if ran > SETTLED { 0 } else { engine.crashes };
            state.pause_until = Some(Instant::now() + back_off(engine.crashes));
            engine.crashes = engine.crashes.saturating_add(1);
            state.counters.crashes += 1;
        }
        state.data = None;
        state.role = None;
        state.health = None;
        let session = std::mem::take(&mut state.session);
        let failed = !session.post_started && (!planned || unwell.is_some());
        // A failed `post-start` was noted when it failed.
        if !failed || unwell == Some(OTHER_SETTINGS) {
            return None;
        }
        let why = unwell.map_or_else(|| last_words(&exit), str::to_owned);
        state.blocked = Some(Blocked {
            reason: BlockReason::StartFailed.to_string(),
            message: why.clone(),
        });
        Some((session.told, why))
    });
    if let Some((with, why)) = failed_start {
        let pilot = pilot.clone();
        tokio::task::spawn_local(async move {
            let note = |last_good: &mut LastGood, wanted: &_| {
                last_good.note_failure(&with, wanted, why);
            };
            pilot.note_settings(note).await;
        });
    }
    // What runs against the engine has nobody left to talk to.
    for lane in [Lane::Observe, Lane::Lifecycle] {
        if !planned {
            pilot.lanes.cancel(lane);
        }
    }
}

/// The keeper is stopped or wedged: nobody would keep its deadline, so the engine must not go on.
fn guard_alone(pilot: &Pilot) {
    if !pilot.state.borrow().keeper_silent {
        log::event(
            Level::Error,
            "the keeper does not answer: killing the engine",
            &[],
        );
        pilot.update(|state| state.keeper_silent = true);
    }
    kill_engine(pilot);
}

/// Kills everything below the keeper but this process and its verbs.
fn kill_engine(pilot: &Pilot) {
    let keeper = getppid();
    if let Some(running) = pilot.state.borrow().engine.running {
        let engine = Pid::from_raw(running.pid);
        process::kill_descendants(engine, &[]);
        let _ = nix::sys::signal::kill(engine, nix::sys::signal::Signal::SIGKILL);
        if pilot.keeper_pid == keeper {
            process::kill_descendants(keeper, &[getpid()]);
        }
    }
}

impl Pilot {
    /// Asks the keeper to start the engine.
    pub async fn start_engine(
        &self,
        argv: Vec<String>,
        env: std::collections::BTreeMap<String, String>,
    ) -> Result<Running, String> {
        let (answer, waiting) = oneshot::channel();
        *self.keeper.start.borrow_mut() = Some(answer);
        let lock = self.lock();
        let startup = self.image.as_ref().map(|it| &it.manifest.startup);
        let corruption_messages = startup
            .map(|it| it.corruption_messages.clone())
            .unwrap_or_default();
        self.keeper.send(ToKeeper::Start {
            argv,
            env,
            lock,
            corruption_messages,
        });
        waiting
            .await
            .unwrap_or_else(|_| Err("the keeper gave no answer".to_owned()))
    }

    /// Changes what is remembered of the engine's run, for the next pilot too.
    pub fn update_session(&self, change: impl FnOnce(&mut Session)) {
        self.store_session(change);
    }

    /// The same; answers whether another pilot will know of it.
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
                "the engine's session cannot be remembered",
                &[("error", error)],
            );
        }
        written.is_ok()
    }
}

/// What an earlier pilot remembered, if it is about the engine that runs now.
pub fn load_session(directory: &Path, hello: &Hello) -> Session {
    let current = |session: &Session| {
        session.boot_id == hello.boot_id
            && hello
                .engine
                .is_some_and(|engine| engine.starts == session.starts)
    };
    read_session(directory).filter(current).unwrap_or_default()
}

/// The session as the pilot wrote it last, whatever run of the engine it belongs to.
pub fn read_session(directory: &Path) -> Option<Session> {
    disk::read_json(&directory.join(SESSION))
}
