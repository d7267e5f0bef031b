//! The `probe` subcommand: the kubelet's liveness probe. Checks the runtime's event loop over a
//! Unix socket on tmpfs.
//!
//! Invariant: the probe does not use the network, so flooding the agent's port cannot cause
//! restarts.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use crate::paths::Paths;

/// Response timeout. Must be below the probe's timeout in the pod template.
const TIMEOUT: Duration = Duration::from_secs(2);
const ANSWER: &[u8] = b"alive\n";

/// Exits with 0 if the agent's runtime process responds in time.
pub fn run(paths: &Paths) -> ExitCode {
    match ask(&paths.probe()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the agent runtime is not responding: {error}");
            ExitCode::FAILURE
        }
    }
}

fn ask(socket: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.read_exact(&mut [0; ANSWER.len()])
}

/// Binds a Unix socket, replacing any socket left by a previous runtime.
///
/// # Errors
///
/// Fails if the old socket cannot be removed or the new socket cannot be bound.
pub fn listen(socket: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(socket),
    }
}

/// Responds to every probe connection.
pub async fn answer(listener: UnixListener) {
    loop {
        match listener.accept().await {
            // A write this small never blocks.
            Ok((mut stream, _)) => drop(stream.write_all(ANSWER).await),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}
