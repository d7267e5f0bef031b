//! The table of `cargo xtask bench fleet`: a row for each number, a column for each run, in
//! Markdown.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

/// The benchmark results for one number of databases.
#[derive(Serialize)]
pub struct Run {
    /// Number of databases.
    pub databases: u32,
    /// Results of the run in which the operator creates the databases' objects.
    pub operator: Value,
    /// Results of the baseline run, in which a plain client creates the same objects.
    pub writer: Value,
}

/// A table row: the metric's name, its target, and a function that formats its measured value.
type Row = (&'static str, &'static str, fn(&Run) -> String);

const ROWS: &[Row] = &[
    ("Members", "", |run| format!("{}", run.operator("/members"))),
    ("Objects of a database, and their JSON in KB", "", |run| {
        let kilobytes = run.operator("/creation/bytes") / 1000.0;
        format!("{:.0}, {kilobytes:.0}", run.operator("/creation/objects"))
    }),
    ("API calls per database", "", |run| {
        let calls = run.calls();
        format!("{:.1} ({})", calls.values().sum::<f64>(), list(calls))
    }),
    ("Cluster views sent per database", "", |run| {
        format!("{:.1}", run.operator("/creation/views"))
    }),
    ("etcd revisions per database (baseline)", "", |run| {
        let writer = run.writer("/revisions") / f64::from(run.databases);
        format!("{:.0} ({writer:.0})", run.operator("/creation/revisions"))
    }),
    ("First Database ready, s", "", |run| {
        format!("{:.1}", run.operator("/creation/databases/first"))
    }),
    (
        "All Databases ready, s (ratio to baseline)",
        "≤ 1.5",
        |run| {
            let seconds = run.operator("/creation/databases/last");
            format!(
                "{seconds:.1} ({:.2})",
                seconds / run.writer("/pods/ready/last")
            )
        },
    ),
    ("CPU seconds by program", "", |run| {
        list(numbers(&run.operator, "/creation/cpu/programs"))
    }),
    ("CPU seconds by program in the baseline", "", |run| {
        list(numbers(&run.writer, "/cpu/programs"))
    }),
    (
        "Peak operator memory: creation, restart, MB",
        "≤ 50 at 370, ≤ 800 at 10,000",
        |run| {
            let [creation, restart] = ["creation", "restart"]
                .map(|it| run.operator(&format!("/{it}/usage/peakMemoryMb")));
            format!("{creation:.0}, {restart:.0}")
        },
    ),
    ("Ready Databases reported as not ready", "0", |run| {
        format!("{:.0}", run.operator("/creation/falls"))
    }),
    ("Idle requests and writes per minute", "no writes", |run| {
        let rest = ["callsPerMinute", "writesPerMinute"].map(|name| format!("/rest/{name}"));
        let [calls, writes] = rest.map(|pointer| run.operator(&pointer));
        format!("{calls:.0}, {writes:.0}")
    }),
    ("Idle CPU, % of a core", "", |run| {
        format!("{:.1}", run.operator("/rest/cores") * 100.0)
    }),
    ("Leadership after a restart, s", "", |run| {
        run.takeover("restart")
    }),
    ("Takeover by the second replica, s", "", |run| {
        run.takeover("takeover")
    }),
    ("Edit applied when idle, p50 / p99, s", "p99 ≤ 2", |run| {
        run.latency("edits")
    }),
    ("Edit applied after a restart", "p99 ≤ 2", |run| {
        run.latency("editsAfterRestart")
    }),
    ("Edit applied during creation", "p99 ≤ 2", |run| {
        run.latency("editsDuringCreation")
    }),
    ("Cores used by other processes (baseline)", "", |run| {
        let writer = run.writer("/cpu/otherCores");
        format!(
            "{:.1} ({writer:.1})",
            run.operator("/creation/cpu/otherCores")
        )
    }),
];

impl Run {
    fn operator(&self, pointer: &str) -> f64 {
        number(&self.operator, pointer)
    }

    fn writer(&self, pointer: &str) -> f64 {
        number(&self.writer, pointer)
    }

    /// Calls for each database, by verb.
    fn calls(&self) -> BTreeMap<&str, f64> {
        let mut verbs = BTreeMap::new();
        for (call, count) in numbers(&self.operator, "/creation/calls") {
            let verb = call.split(' ').next().unwrap_or_default();
            *verbs.entry(verb).or_insert(0.0) += count;
        }
        verbs
    }

    fn takeover(&self, name: &str) -> String {
        let [seconds, calls, writes, views, falls] =
            ["seconds", "calls", "writes", "views", "falls"]
                .map(|field| self.operator(&format!("/{name}/{field}")));
        format!(
            "{seconds:.1} ({calls:.0} calls, {writes:.0} writes, {views:.0} views, {falls:.0} \
             reported as not ready)"
        )
    }

    fn latency(&self, name: &str) -> String {
        let [median, slowest] =
            ["p50", "p99"].map(|part| self.operator(&format!("/{name}/settled/{part}")));
        format!("{median:.2} / {slowest:.2}")
    }
}

/// Returns the numbers in the JSON object at `pointer`.
fn numbers<'a>(measured: &'a Value, pointer: &str) -> BTreeMap<&'a str, f64> {
    let entries = measured.pointer(pointer).and_then(Value::as_object);
    let entries = entries.into_iter().flatten();
    entries
        .filter_map(|(name, value)| Some((name.as_str(), value.as_f64()?)))
        .collect()
}

fn list(numbers: BTreeMap<&str, f64>) -> String {
    let entries = numbers
        .into_iter()
        .map(|(name, it)| format!("{name} {it:.1}"));
    entries.collect::<Vec<_>>().join(", ")
}

/// Returns a measurement, or NaN so that a missing value is visible in the table.
fn number(measured: &Value, pointer: &str) -> f64 {
    measured
        .pointer(pointer)
        .and_then(Value::as_f64)
        .unwrap_or(f64::NAN)
}

/// Renders the table. A dash marks a value that was not measured.
pub fn text(runs: &[Run]) -> String {
    let columns = runs.iter().map(|run| format!(" N = {} |", run.databases));
    let mut lines = vec![
        format!("| Measurement | Target |{}", columns.collect::<String>()),
        format!("|---|---|{}", "---|".repeat(runs.len())),
    ];
    lines.extend(ROWS.iter().map(|(name, goal, value)| {
        let cells = runs.iter().map(|run| format!(" {} |", value(run)));
        format!("| {name} | {goal} |{}", cells.collect::<String>())
    }));
    lines.join("\n").replace("NaN", "–")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_table_compares_the_operator_with_the_writer() {
        let run = Run {
            databases: 10,
            operator: json!({"creation": {
                "calls": {"patch pods": 3.0, "patch services": 2.0, "get leases": 1.0},
                "databases": {"last": 5.0},
            }}),
            writer: json!({"pods": {"ready": {"last": 4.0}}}),
        };
        let text = text(&[run]);
        assert!(
            text.contains("| API calls per database |  | 6.0 (get 1.0, patch 5.0) |"),
            "{text}"
        );
        assert!(
            text.contains("(ratio to baseline) | ≤ 1.5 | 5.0 (1.25) |"),
            "{text}"
        );
    }
}
