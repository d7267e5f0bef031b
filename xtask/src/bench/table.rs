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
    ("objects a database, KB of JSON", "", |run| {
        let kilobytes = run.operator("/creation/bytes") / 1000.0;
        format!("{:.0}, {kilobytes:.0}", run.operator("/creation/objects"))
    }),
    ("API calls a database", "≤ 30", |run| {
        format!("{:.1}", run.calls().values().sum::<f64>())
    }),
    ("by verb", "", |run| {
        let verbs = run
            .calls()
            .into_iter()
            .map(|(verb, count)| format!("{verb} {count:.1}"));
        verbs.collect::<Vec<_>>().join(", ")
    }),
    ("views given to agents, a database", "", |run| {
        format!("{:.1}", run.operator("/creation/views"))
    }),
    ("etcd revisions a database, and the writer's", "", |run| {
        let writer = run.writer("/revisions") / f64::from(run.databases);
        format!("{:.0}, {writer:.0}", run.operator("/creation/revisions"))
    }),
    (
        "until all pods exist: s, × the writer",
        "≤ 1.25 ×",
        |run| run.times("/creation/pods/exist/last", "/pods/exist/last"),
    ),
    ("until all pods are Ready", "≤ 1.25 ×", |run| {
        run.times("/creation/pods/ready/last", "/pods/ready/last")
    }),
    ("until all Databases are Ready", "≤ 1.25 ×", |run| {
        run.times("/creation/databases/last", "/pods/ready/last")
    }),
    ("until the first Database is Ready: s", "", |run| {
        format!("{:.1}", run.operator("/creation/databases/first"))
    }),
    ("operator's CPU: s, × the writer", "≤ 3 ×", |run| {
        run.times("/creation/usage/cpuSeconds", "/cpuSeconds")
    }),
    ("operator's memory: MB, at most and then", "≤ 50", |run| {
        let usage = ["peakMemoryMb", "memoryMb"].map(|name| format!("/creation/usage/{name}"));
        let [peak, rest] = usage.map(|pointer| run.operator(&pointer));
        format!("{peak:.0}, {rest:.0}")
    }),
    ("Ready Databases shown as not Ready", "0", |run| {
        format!("{:.0}", run.operator("/creation/falls"))
    }),
    ("at rest: requests, writes a minute", "≤ 30, 0", |run| {
        let rest = ["callsPerMinute", "writesPerMinute"].map(|name| format!("/rest/{name}"));
        let [calls, writes] = rest.map(|pointer| run.operator(&pointer));
        format!("{calls:.0}, {writes:.0}")
    }),
    ("at rest: % of a core", "", |run| {
        format!("{:.1}", run.operator("/rest/cores") * 100.0)
    }),
    ("restart: leads after s", "", |run| {
        run.succession("restart")
    }),
    ("second operator takes over after s", "", |run| {
        run.succession("takeover")
    }),
    ("one edit at rest: s until judged, p50 and p99", "", |run| {
        run.reaction("edits/judged")
    }),
    ("until settled", "p99 ≤ 1", |run| {
        run.reaction("edits/settled")
    }),
    (
        "one edit while N others are created: until judged",
        "",
        |run| run.reaction("editsDuringCreation/judged"),
    ),
    ("until settled", "p99 ≤ 1", |run| {
        run.reaction("editsDuringCreation/settled")
    }),
    (
        "cores that others took meanwhile, and in the writer's run",
        "",
        |run| {
            let [operator, writer] = [
                run.operator("/creation/otherCores"),
                run.writer("/otherCores"),
            ];
            format!("{operator:.1}, {writer:.1}")
        },
    ),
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
        let calls = self
            .operator
            .pointer("/creation/calls")
            .and_then(Value::as_object);
        let mut verbs = BTreeMap::new();
        for (call, count) in calls.into_iter().flatten() {
            let verb = call.split(' ').next().unwrap_or_default();
            *verbs.entry(verb).or_insert(0.0) += count.as_f64().unwrap_or(f64::NAN);
        }
        verbs
    }

    fn times(&self, operator: &str, writer: &str) -> String {
        let seconds = self.operator(operator);
        format!("{seconds:.1}, {:.2} ×", seconds / self.writer(writer))
    }

    fn succession(&self, name: &str) -> String {
        let [seconds, calls, objects, views, falls] =
            ["seconds", "calls", "objectsChanged", "views", "falls"]
                .map(|field| self.operator(&format!("/{name}/{field}")));
        format!(
            "{seconds:.1}; {calls:.0} calls, {objects:.0} objects changed, {views:.0} views, \
             {falls:.0} wrong status"
        )
    }

    fn reaction(&self, name: &str) -> String {
        let [middle, slowest] =
            ["p50", "p99"].map(|part| self.operator(&format!("/{name}/{part}")));
        format!("{middle:.2}, {slowest:.2}")
    }
}

/// Returns a measurement, or NaN so that a missing value is visible in the table.
fn number(measured: &Value, pointer: &str) -> f64 {
    measured
        .pointer(pointer)
        .and_then(Value::as_f64)
        .unwrap_or(f64::NAN)
}

/// Renders the table.
pub fn text(runs: &[Run]) -> String {
    let columns = runs.iter().map(|run| format!(" N = {} |", run.databases));
    let mut lines = vec![
        format!("| | goal |{}", columns.collect::<String>()),
        format!("|---|---|{}", "---|".repeat(runs.len())),
    ];
    lines.extend(ROWS.iter().map(|(name, goal, value)| {
        let cells = runs.iter().map(|run| format!(" {} |", value(run)));
        format!("| {name} | {goal} |{}", cells.collect::<String>())
    }));
    lines.join("\n")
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
            text.contains("| by verb |  | get 1.0, patch 5.0 |"),
            "{text}"
        );
        assert!(
            text.contains("| until all Databases are Ready | ≤ 1.25 × | 5.0, 1.25 × |"),
            "{text}"
        );
    }
}
