//! `probe`: whether the pilot's loop runs, asked over a socket on the member's tmpfs. The kubelet's
//! liveness probe.
//!
//! Invariant: the answer does not depend on the network, so that nobody who floods the agent's port
//! has members restarted.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use crate::paths::Paths;

/// Time for the answer, within the probe's own in the pod template.
const PATIENCE: Duration = Duration::from_secs(2);
const ANSWER: &[u8] = b"alive\n";

/// Asks; exit code 0 when the pilot answers in time.
pub fn run(paths: &Paths) -> ExitCode {
    match ask(&paths.probe()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the pilot does not answer: {error}");
            ExitCode::FAILURE
        }
    }
}

fn ask(socket: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.read_exact(&mut [0; ANSWER.len()])
}

/// The pilot's side: takes the socket over from an earlier pilot.
pub fn listen(socket: &Path) -> io::Result<UnixListener> {
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(socket),
    }
}

/// Answers everybody.
pub async fn answer(listener: UnixListener) {
    loop {
        match listener.accept().await {
            // So few bytes never wait for the reader.
            Ok((mut stream, _)) => drop(stream.write_all(ANSWER).await),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}
