//! The `status` and `metrics` subcommands: print the member's status and resource usage from inside
//! its container. They query the agent's runtime process over a Unix socket on tmpfs.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

use backlot_standard::metrics::Panel;
use backlot_standard::status::Inspection;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

use crate::cgroup;
use crate::paths::Paths;
use crate::runtime::Runtime;
use crate::runtime::image::read_manifest;

const TIMEOUT: Duration = Duration::from_secs(3);
/// Interval over which CPU usage is measured.
const SAMPLE: Duration = Duration::from_millis(300);
/// Maximum size of the engine's metrics that is read.
const MAX_METRICS_BYTES: u64 = 64 << 20;

/// Prints the member's status and its current CPU and memory usage as JSON.
pub fn print_status(paths: &Paths) -> ExitCode {
    print(query_status(paths))
}

/// Like [`print_status`], and adds the metrics of the manifest's panels if the engine serves them.
pub fn print_metrics(paths: &Paths) -> ExitCode {
    print(query_status(paths).map(|report| Inspection {
        engine_metrics: query_engine_metrics(paths).unwrap_or_default(),
        ..report
    }))
}

fn print(report: io::Result<Inspection>) -> ExitCode {
    match report.and_then(|it| Ok(serde_json::to_string(&it)?)) {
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

fn query_status(paths: &Paths) -> io::Result<Inspection> {
    let stream = UnixStream::connect(paths.status())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut report: Inspection = serde_json::from_str(&io::read_to_string(stream)?)?;
    let (before, start) = (cgroup::cpu_microseconds(paths), Instant::now());
    std::thread::sleep(SAMPLE);
    let millis = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
    let used = before.zip(cgroup::cpu_microseconds(paths));
    report.cpu_millis = used.map(|(before, after)| after.saturating_sub(before) / millis);
    report.memory_bytes = cgroup::memory_used(paths);
    Ok(report)
}

fn query_engine_metrics(paths: &Paths) -> Option<BTreeMap<String, f64>> {
    let manifest = read_manifest(paths).ok()?;
    let metrics = manifest.metrics.as_ref()?;
    let mut stream = TcpStream::connect(("127.0.0.1", manifest.port(&metrics.port)?.port)).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    // An HTTP/1.0 response is never chunked, and no header line looks like a sample.
    let request = format!("GET {} HTTP/1.0\r\nHost: localhost\r\n\r\n", metrics.path);
    stream.write_all(request.as_bytes()).ok()?;
    let response = BufReader::new(stream.take(MAX_METRICS_BYTES));
    sum_samples(response, &metrics.panels).ok()
}

/// Sums the samples of each panel's metric in the Prometheus text format.
fn sum_samples(text: impl BufRead, panels: &[Panel]) -> io::Result<BTreeMap<String, f64>> {
    let mut sums = BTreeMap::new();
    for line in text.lines() {
        let line = line?;
        let (name, rest) = line.split_at(line.find(['{', ' ']).unwrap_or_default());
        let after_labels = rest.rsplit_once('}').map_or(rest, |(_, after)| after);
        let value = after_labels.split_whitespace().next();
        if let Some(value) = value.and_then(|it| it.parse::<f64>().ok())
            && value.is_finite()
            && panels.iter().any(|it| it.metric == name)
        {
            *sums.entry(name.to_owned()).or_default() += value;
        }
    }
    Ok(sums)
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
            engine_metrics: BTreeMap::new(),
        };
        let text = serde_json::to_vec(&report).unwrap_or_default();
        drop(tokio::time::timeout(TIMEOUT, stream.write_all(&text)).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_summed_over_labels_for_panels_only() {
        let text = "HTTP/1.0 200 OK\r\n\r\n# TYPE commits counter\ncommits{db=\"a } 9\"} 2 1700000000\n\
                    commits{db=\"b\"} 1.5e1\ncommits{db=\"c\"} NaN\ncommits_failed 7\nlocks 3\n";
        let panel = |metric| serde_json::json!({"title": "", "metric": metric});
        let panels = serde_json::json!([panel("commits"), panel("locks"), panel("absent")]);
        let panels: Vec<Panel> = serde_json::from_value(panels).unwrap();
        let expected = [("commits".to_owned(), 17.0), ("locks".to_owned(), 3.0)];
        assert_eq!(
            sum_samples(text.as_bytes(), &panels).unwrap(),
            expected.into()
        );
    }
}
