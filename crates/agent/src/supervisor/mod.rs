//! The agent's supervisor process: PID 1 of the container. Elections and fencing depend on it (ADR
//! 3).
//!
//! The supervisor is single-threaded and uses neither disk nor network. It starts and reaps
//! processes, forwards the engine's output and enforces the fencing deadline.
//!
//! Invariants: an engine exit never terminates the supervisor. Every descriptor is non-blocking or
//! polled first, so no other process can delay the deadline. After the machine was paused, the
//! deadline is checked first.

pub mod engine;
pub mod runtime_process;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getpid};

use crate::args::Settings;
use crate::clock::now_ms;
use crate::log::{self, Level};
use crate::process;
use crate::protocol::{Ended, Hello, ToRuntime, ToSupervisor};
use crate::random::random_name;
use engine::{Engine, Output};
use runtime_process::RuntimeProcess;

/// Ticks without a message before the agent's runtime process is killed. A tick is a third of the
/// ping timeout.
const SILENT_TICKS: u32 = 3;
/// A runtime that is not ready within this time is killed.
const READY_MS: u64 = 5_000;
/// Minimum and maximum backoff before the agent's runtime process is restarted.
const RUNTIME_BACKOFF_MS: (u64, u64) = (100, 5_000);
/// Uptime, in milliseconds, after which the restart backoff of the agent's runtime process is
/// reset.
const RUNTIME_SETTLED_MS: u64 = 60_000;
/// If no runtime is ready for this long, the agent's supervisor process forwards SIGTERM to the
/// engine itself.
const ORPHAN_TERMINATION_MS: u64 = 10_000;
/// How long to wait for the engine's descendants to exit before the engine's exit is reported.
const LEFTOVER_MS: u64 = 5_000;

/// Runs the agent's supervisor process until the container terminates.
pub fn run(settings: &Settings) -> ExitCode {
    match Supervisor::new(settings) {
        Ok(mut supervisor) => supervisor.run(),
        Err(error) => {
            log::event(
                Level::Error,
                "the agent's supervisor process cannot start",
                &[("error", &error)],
            );
            ExitCode::FAILURE
        }
    }
}

struct Supervisor<'a> {
    settings: &'a Settings,
    signals: SignalFd,
    hello: Hello,
    runtime: Option<RuntimeProcess>,
    runtime_due: u64,
    runtime_backoff: u64,
    engine: Option<Engine>,
    leftover_since: u64,
    output: Output,
    deadline: Option<u64>,
    terminate_since: Option<u64>,
    last_tick: u64,
    done: bool,
}

impl<'a> Supervisor<'a> {
    fn new(settings: &'a Settings) -> io::Result<Self> {
        take_over_ignored_signals()?;
        let mut mask = SigSet::empty();
        for signal in [
            Signal::SIGCHLD,
            Signal::SIGTERM,
            Signal::SIGINT,
            Signal::SIGQUIT,
            Signal::SIGHUP,
        ] {
            mask.add(signal);
        }
        mask.thread_block()?;
        let signals = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        // PID 1 adopts orphans anyway. This call is needed outside a container, as in tests.
        nix::sys::prctl::set_child_subreaper(true)?;
        let boot_id = random_name().map_err(|_| Errno::EIO)?;
        Ok(Self {
            settings,
            signals,
            hello: Hello {
                boot_id,
                ..Hello::default()
            },
            runtime: None,
            runtime_due: 0,
            runtime_backoff: RUNTIME_BACKOFF_MS.0,
            engine: None,
            leftover_since: 0,
            output: Output::default(),
            deadline: None,
            terminate_since: None,
            last_tick: now_ms(),
            done: false,
        })
    }

    fn run(&mut self) -> ExitCode {
        while !self.done {
            let ready = self.wait();
            self.check_deadline();
            if ready.signals {
                self.handle_signals();
            }
            self.reap();
            self.exchange_messages();
            if ready.output {
                self.output.read();
            }
            if ready.log {
                self.output.write();
            }
            self.finish_engine();
            self.tick();
            self.ensure_runtime();
            self.terminate_without_runtime();
        }
        process::kill_everything();
        // Flush the engine's remaining output, for about one second at most.
        for _ in 0..1000 {
            if !self.output.is_waiting() {
                break;
            }
            self.output.write();
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        ExitCode::SUCCESS
    }

    /// Blocks until a descriptor is ready or a timer expires.
    fn wait(&self) -> Ready {
        let timeout = self.timeout();
        let stderr = io::stderr();
        let interest = |runtime: &RuntimeProcess| {
            if runtime.has_unsent() {
                PollFlags::POLLIN | PollFlags::POLLOUT
            } else {
                PollFlags::POLLIN
            }
        };
        let mut descriptors = vec![PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
        for runtime in self.runtime.iter().filter(|runtime| !runtime.is_broken()) {
            descriptors.push(PollFd::new(runtime.socket(), interest(runtime)));
        }
        let output = self.output.readable().map(|pipe| {
            descriptors.push(PollFd::new(pipe, PollFlags::POLLIN));
            descriptors.len() - 1
        });
        let log = self.output.is_waiting().then(|| {
            descriptors.push(PollFd::new(stderr.as_fd(), PollFlags::POLLOUT));
            descriptors.len() - 1
        });
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        let _ = nix::poll::poll(&mut descriptors, timeout);
        let any = |index: Option<usize>| {
            index.is_some_and(|index| descriptors[index].any().unwrap_or(false))
        };
        Ready {
            signals: any(Some(0)),
            output: any(output),
            log: any(log),
        }
    }

    /// Milliseconds until the next timer expires.
    fn timeout(&self) -> u64 {
        let now = now_ms();
        let mut next = self.last_tick + self.tick_ms();
        if self.runtime.is_none() {
            next = next.min(self.runtime_due);
        }
        if let Some(deadline) = self.deadline {
            next = next.min(deadline);
        }
        if self
            .engine
            .as_ref()
            .is_some_and(|engine| engine.ended.is_some())
        {
            next = next.min(now + 5);
        }
        next.saturating_sub(now)
    }

    fn check_deadline(&mut self) {
        if self.deadline.is_some_and(|deadline| now_ms() >= deadline) {
            // Kill before logging, so that nothing delays fencing.
            process::kill_everything();
            self.deadline = None;
            self.hello.fenced = true;
            log::event(
                Level::Error,
                "the fencing deadline passed: this member's leader lease expired, so the agent \
                 killed all of the member's processes to stop writes",
                &[],
            );
        }
    }

    fn handle_signals(&mut self) {
        while let Ok(Some(info)) = self.signals.read_signal() {
            let signal = i32::try_from(info.ssi_signo).unwrap_or(0);
            if signal == Signal::SIGTERM as i32 || signal == Signal::SIGINT as i32 {
                self.terminate_since.get_or_insert(now_ms());
                self.hello.terminating = true;
                self.send_to_runtime(&ToRuntime::Terminate);
            }
        }
    }

    fn reap(&mut self) {
        loop {
            let status = match waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)) {
                Err(Errno::EINTR) => continue,
                Ok(WaitStatus::StillAlive) | Err(_) => return,
                Ok(status) => status,
            };
            let pid = status.pid();
            if pid.is_some() && pid == self.engine.as_ref().map(Engine::pid) {
                if let Some(engine) = &mut self.engine {
                    engine.record_exit(status);
                    self.leftover_since = now_ms();
                }
            } else if pid.is_some() && pid == self.runtime.as_ref().map(|runtime| runtime.pid) {
                self.handle_runtime_exit(&format!("{status:?}"));
            }
        }
    }

    /// Kills the remaining descendants of an exited engine, then reports the exit.
    fn finish_engine(&mut self) {
        if self
            .engine
            .as_ref()
            .is_none_or(|engine| engine.ended.is_none())
        {
            return;
        }
        let overdue = now_ms() > self.leftover_since + LEFTOVER_MS;
        if process::kill_descendants(getpid(), &self.runtime_pid()) > 0 && !overdue {
            return;
        }
        let Some(mut ended) = self.engine.take().and_then(|engine| engine.ended) else {
            return;
        };
        ended.output_tail = self.output.take_tail();
        ended.reported_corruption = self.output.reported_corruption;
        self.hello.engine = None;
        self.hello.last_exit = Some(ended.clone());
        self.send_to_runtime(&ToRuntime::Exited(ended));
    }

    fn send_to_runtime(&mut self, message: &ToRuntime) {
        if let Some(runtime) = &mut self.runtime {
            runtime.send(message);
        }
    }

    /// Returns the process ID of the agent's runtime, if it is running, so that it is not killed
    /// together with the engine.
    fn runtime_pid(&self) -> Vec<Pid> {
        self.runtime.iter().map(|runtime| runtime.pid).collect()
    }

    fn exchange_messages(&mut self) {
        let messages = self.runtime.as_mut().map(|runtime| {
            runtime.flush();
            runtime.receive()
        });
        for message in messages.unwrap_or_default() {
            self.handle_message(message);
        }
    }

    fn handle_message(&mut self, message: ToSupervisor) {
        match message {
            ToSupervisor::Ready => {
                if let Some(runtime) = &mut self.runtime {
                    runtime.ready = true;
                }
            }
            ToSupervisor::Ping { number } => {
                if let Some(runtime) = &mut self.runtime {
                    runtime.send(&ToRuntime::Pong { number });
                }
            }
            ToSupervisor::Start {
                argv,
                env,
                lock,
                corruption_messages,
            } => {
                self.output.corruption_messages = corruption_messages;
                self.start_engine(&argv, &env, lock.as_deref());
            }
            ToSupervisor::Signal { signal } => {
                if let (Some(engine), Ok(signal)) = (&self.engine, Signal::try_from(signal))
                    && engine.ended.is_none()
                {
                    let _ = kill(engine.pid(), signal);
                }
            }
            ToSupervisor::KillEngine => {
                process::kill_descendants(getpid(), &self.runtime_pid());
            }
            ToSupervisor::Deadline { at } => self.deadline = at,
            ToSupervisor::Exit => self.done = true,
        }
    }

    fn start_engine(
        &mut self,
        argv: &[String],
        env: &BTreeMap<String, String>,
        lock: Option<&Path>,
    ) {
        let started = if let Some(engine) = &self.engine {
            Err(io::Error::other(format!(
                "the engine is already running as process {}",
                engine.running.pid
            )))
        } else {
            Engine::start(argv, env, lock, self.hello.starts + 1, &mut self.output)
        };
        let answer = match started {
            Ok(engine) => {
                self.hello.starts = engine.running.starts;
                self.hello.engine = Some(engine.running);
                self.hello.fenced = false;
                let answer = ToRuntime::Started(engine.running);
                self.engine = Some(engine);
                answer
            }
            Err(error) => ToRuntime::StartFailed {
                error: error.to_string(),
            },
        };
        if let Some(runtime) = &mut self.runtime {
            runtime.send(&answer);
        }
    }

    fn handle_runtime_exit(&mut self, how: &str) {
        let Some(runtime) = self.runtime.take() else {
            return;
        };
        let message = if self.engine.is_some() {
            "the agent's runtime process exited and will be restarted; the engine keeps running"
        } else {
            "the agent's runtime process exited and will be restarted"
        };
        log::event(Level::Error, message, &[("how", &how)]);
        let now = now_ms();
        if now > runtime.started + RUNTIME_SETTLED_MS {
            self.runtime_backoff = RUNTIME_BACKOFF_MS.0;
        }
        self.runtime_due = now + self.runtime_backoff;
        self.runtime_backoff = (self.runtime_backoff * 2).min(RUNTIME_BACKOFF_MS.1);
    }

    /// Kills an unresponsive runtime. Counts loop ticks instead of time, so that a paused machine
    /// is not mistaken for a hang.
    fn tick(&mut self) {
        let now = now_ms();
        if now < self.last_tick + self.tick_ms() {
            return;
        }
        self.last_tick = now;
        if let Some(runtime) = &mut self.runtime {
            runtime.silent_ticks += 1;
            let late = !runtime.ready && now > runtime.started + READY_MS;
            let silent = process::is_unresponsive(runtime.pid, runtime.silent_ticks, SILENT_TICKS);
            if (runtime.ready && silent) || late || runtime.is_broken() {
                log::event(
                    Level::Error,
                    "the agent's runtime process is unresponsive; killing it",
                    &[("pid", &runtime.pid)],
                );
                runtime.kill();
            }
        }
    }

    fn tick_ms(&self) -> u64 {
        (u64::try_from(self.settings.ping_timeout.as_millis()).unwrap_or(3_000)
            / u64::from(SILENT_TICKS))
        .max(50)
    }

    fn ensure_runtime(&mut self) {
        if self.runtime.is_some() || now_ms() < self.runtime_due || self.done {
            return;
        }
        self.hello.run += 1;
        match RuntimeProcess::start(self.settings, now_ms()) {
            Ok(mut runtime) => {
                runtime.send(&ToRuntime::Hello(self.hello.clone()));
                self.runtime = Some(runtime);
            }
            Err(error) => {
                let path = self.settings.runtime.display();
                log::event(
                    Level::Error,
                    "the agent's runtime process cannot be started",
                    &[("path", &path), ("error", &error)],
                );
                self.runtime_due = now_ms() + self.runtime_backoff;
                self.runtime_backoff = (self.runtime_backoff * 2).min(RUNTIME_BACKOFF_MS.1);
            }
        }
    }

    /// Forwards SIGTERM to the engine if no runtime is available for a graceful shutdown.
    fn terminate_without_runtime(&mut self) {
        let Some(since) = self.terminate_since else {
            return;
        };
        if self.runtime.as_ref().is_some_and(|runtime| runtime.ready) {
            self.terminate_since = Some(now_ms());
        } else if now_ms() > since + ORPHAN_TERMINATION_MS {
            match &self.engine {
                Some(engine) => {
                    let _ = kill(engine.pid(), Signal::SIGTERM);
                    self.terminate_since = Some(now_ms());
                }
                None => self.done = true,
            }
        }
    }
}

/// Installs handlers for the signals that stop an engine. Children inherit ignored signals, but
/// handled signals are reset to the default. A container runtime that was started in the background
/// ignores SIGINT, for example.
fn take_over_ignored_signals() -> io::Result<()> {
    for signal in [
        Signal::SIGHUP,
        Signal::SIGINT,
        Signal::SIGQUIT,
        Signal::SIGTERM,
        Signal::SIGUSR1,
        Signal::SIGUSR2,
    ] {
        signal_hook::flag::register(signal as i32, Arc::default())?;
    }
    Ok(())
}

struct Ready {
    signals: bool,
    output: bool,
    log: bool,
}

/// Converts an engine exit to its form in the member's status.
impl From<Ended> for backlot_standard::status::EngineExit {
    fn from(ended: Ended) -> Self {
        Self {
            code: ended.code,
            signal: ended.signal,
            at: ended.at,
            output_tail: ended.output_tail,
        }
    }
}
