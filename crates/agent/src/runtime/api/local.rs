//! The `status` subcommand: prints the member's status and resource usage from inside its
//! container. Queries the agent's runtime process over a Unix socket on tmpfs.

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
use crate::runtime::Runtime;

const TIMEOUT: Duration = Duration::from_secs(3);
/// Interval over which CPU usage is measured.
const SAMPLE: Duration = Duration::from_millis(300);

/// Prints the member's status and its current CPU and memory usage as JSON.
pub fn print(paths: &Paths) -> ExitCode {
    match query_status(paths) {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("the agent runtime is not responding: {error}");
            ExitCode::FAILURE
        }
    }
}

fn query_status(paths: &Paths) -> io::Result<String> {
    let stream = UnixStream::connect(paths.status())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut report: Inspection = serde_json::from_str(&io::read_to_string(stream)?)?;
    let (before, start) = (cgroup::cpu_microseconds(paths), Instant::now());
    std::thread::sleep(SAMPLE);
    let millis = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
    let used = before.zip(cgroup::cpu_microseconds(paths));
    report.cpu_millis = used.map(|(before, after)| after.saturating_sub(before) / millis);
    report.memory_bytes = cgroup::memory_used(paths);
    Ok(serde_json::to_string(&report)?)
}

/// Serves the status socket in the agent's runtime process.
pub async fn answer(listener: UnixListener, runtime: Rc<Runtime>) {
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            tokio::time::sleep(SAMPLE).await;
            continue;
        };
        let volumes = runtime.state.borrow().usage.clone();
        let report = Inspection {
            status: runtime.publish(),
            cpu_millis: None,
            memory_bytes: None,
            used_bytes: volumes.values().map(|it| it.used).sum(),
            volume_bytes: volumes.values().map(|it| it.size).sum(),
        };
        let text = serde_json::to_vec(&report).unwrap_or_default();
        drop(tokio::time::timeout(TIMEOUT, stream.write_all(&text)).await);
    }
}
