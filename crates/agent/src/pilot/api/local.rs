//! `status`: the member's report and what it uses, for a person in its container. Over a socket on its tmpfs.

use std::io;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_standard::status::Inspection;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use crate::cgroup;
use crate::paths::Paths;
use crate::pilot::Pilot;

const PATIENCE: Duration = Duration::from_secs(3);
/// Time over which the use of CPU is measured.
const SAMPLE: Duration = Duration::from_millis(300);

/// Prints the report as JSON.
pub fn print(paths: &Paths) -> ExitCode {
    match ask(paths) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("the pilot does not answer: {error}");
            ExitCode::FAILURE
        }
    }
}

fn ask(paths: &Paths) -> io::Result<String> {
    let stream = UnixStream::connect(paths.status())?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let mut report: Inspection = serde_json::from_str(&io::read_to_string(stream)?)?;
    let (before, start) = (cgroup::cpu_microseconds(paths), Instant::now());
    std::thread::sleep(SAMPLE);
    let millis = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
    let used = before.zip(cgroup::cpu_microseconds(paths));
    report.cpu_millis = used.map(|(before, after)| after.saturating_sub(before) / millis);
    report.memory_bytes = cgroup::memory_used(paths);
    Ok(serde_json::to_string(&report)?)
}

/// The pilot's side.
pub async fn answer(listener: UnixListener, pilot: Rc<Pilot>) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            tokio::time::sleep(SAMPLE).await;
            continue;
        };
        let volumes = pilot.state.borrow().usage.clone();
        let report = Inspection {
            status: pilot.publish(),
            cpu_millis: None,
            memory_bytes: None,
            used_bytes: volumes.values().map(|it| it.used).sum(),
            volume_bytes: volumes.values().map(|it| it.size).sum(),
        };
        let text = serde_json::to_vec(&report).unwrap_or_default();
        drop(tokio::time::timeout(PATIENCE, stream.write_all(&text)).await);
    }
}
