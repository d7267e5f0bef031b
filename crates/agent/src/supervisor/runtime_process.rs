//! The supervisor's handle on the runtime: a child process connected by a socket pair.

use std::io::{Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::args::Settings;
use crate::protocol::{Lines, ToRuntime, ToSupervisor, encode};

/// The runtime process counts as hung once this many bytes of messages to it are waiting to be
/// sent.
const UNSENT_BYTES: usize = 256 * 1024;

/// The supervisor's handle to the agent's runtime process.
#[derive(Debug)]
pub struct RuntimeProcess {
    /// Process id.
    pub pid: Pid,
    /// Whether the agent's runtime process has sent `Ready`.
    pub ready: bool,
    /// Supervisor ticks since the runtime's last message.
    pub silent_ticks: u32,
    /// Start time in milliseconds, as returned by `clock::now_ms`.
    pub started: u64,
    socket: UnixStream,
    lines: Lines,
    unsent: Vec<u8>,
    broken: bool,
}

impl RuntimeProcess {
    /// Starts the agent's runtime process.
    ///
    /// # Errors
    ///
    /// Fails if the socket pair cannot be set up or the process cannot be spawned.
    pub fn start(settings: &Settings, now: u64) -> std::io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        // Standard input carries the socket, because passing an extra descriptor needs unsafe code.
        let child = Command::new(&settings.runtime)
            .arg("runtime")
            .args(settings.to_arguments())
            .stdin(OwnedFd::from(theirs))
            .stdout(std::io::stderr().as_fd().try_clone_to_owned()?)
            .spawn()?;
        Ok(Self {
            pid: Pid::from_raw(i32::try_from(child.id()).unwrap_or(i32::MAX)),
            ready: false,
            silent_ticks: 0,
            started: now,
            socket: ours,
            lines: Lines::default(),
            unsent: vec![],
            broken: false,
        })
    }

    /// The socket to poll.
    pub fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Whether buffered messages remain to be sent.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() && !self.broken
    }

    /// Whether the connection has failed, so that the process must be replaced.
    pub fn is_broken(&self) -> bool {
        self.broken || self.unsent.len() > UNSENT_BYTES
    }

    /// Sends a message, buffering it if the socket is full.
    pub fn send(&mut self, message: &ToRuntime) {
        self.unsent.extend(encode(message));
        self.flush();
    }

    /// Sends buffered messages without blocking.
    pub fn flush(&mut self) {
        while self.has_unsent() {
            match self.socket.write(&self.unsent) {
                Ok(written) => drop(self.unsent.drain(..written)),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => self.broken = true,
            }
        }
    }

    /// Returns the messages received so far, without blocking.
    pub fn receive(&mut self) -> Vec<ToSupervisor> {
        let mut buffer = [0; 4096];
        loop {
            match self.socket.read(&mut buffer) {
                Ok(0) => self.broken = true,
                Ok(read) => {
                    self.silent_ticks = 0;
                    self.broken |= !self.lines.extend(&buffer[..read]);
                    if read == buffer.len() && !self.broken {
                        continue;
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
                Err(_) => self.broken = true,
            }
            break;
        }
        std::iter::from_fn(|| self.lines.take()).collect()
    }

    /// Sends SIGKILL to the process.
    pub fn kill(&self) {
        let _ = kill(self.pid, Signal::SIGKILL);
    }
}
