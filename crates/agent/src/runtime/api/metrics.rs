//! `GET /metrics`: the agent's metrics in the Prometheus text format.
//!
//! Invariant: label values are constants or come from the manifest.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::time::Duration;

use backlot_standard::status::EnginePhase;

use crate::paths::Paths;
use crate::runtime::Runtime;
use crate::runtime::state::Usage;
use crate::{cgroup, process};

impl Runtime {
    /// Renders the metrics in the Prometheus text format.
    pub fn metrics(&self) -> String {
        let state = self.state.borrow();
        let started = state
            .engine
            .running
            .as_ref()
            .and_then(|it| u64::try_from(it.at).ok());
        let started = started.map(|at| {
            (
                "engine_start_time_seconds",
                "Start time of the database engine, in seconds since the Unix epoch.",
                at,
            )
        });
        let lines = self.base_metrics().into_iter().chain(started);
        let mut text: String = lines
            .map(|(name, help, value)| metric(name, help, [(String::new(), value)]))
            .collect();
        let position = state
            .role
            .as_ref()
            .and_then(|it| Some((String::new(), it.value.position.as_ref()?.offset)));
        text += &metric(
            "engine_position",
            "Replication position, in an engine-specific unit.",
            position,
        );
        text + &memory(self) + &container_usage(&self.settings.paths) + &volumes(&state.usage)
    }

    /// Name, help text and value of the metrics that every member always exports.
    fn base_metrics(&self) -> [(&'static str, &'static str, u64); 10] {
        let state = self.state.borrow();
        let manifest = self.image.as_ref().ok().map(|image| &image.manifest);
        let ready = manifest.is_some_and(|manifest| state.is_ready(manifest));
        let writable = state.role.as_ref().is_some_and(|role| role.value.writable);
        let journal = self.journal.borrow();
        let running = journal.entries().into_iter().filter(|it| it.is_running());
        let generation = state.view.as_ref().map_or(0, |held| held.view.generation);
        [
            (
                "engine_up",
                "Whether the database engine is running.",
                (state.phase() == EnginePhase::Running).into(),
            ),
            (
                "engine_ready",
                "Whether the database engine is ready to serve clients.",
                ready.into(),
            ),
            (
                "engine_writable",
                "Whether the engine accepts writes.",
                writable.into(),
            ),
            (
                "engine_starts_total",
                "Number of times the database engine was started.",
                state.engine.starts.into(),
            ),
            (
                "engine_crashes_total",
                "Number of times the database engine exited unexpectedly.",
                state.counters.crashes,
            ),
            (
                "verb_calls_total",
                "Number of calls to the database image's commands (verbs).",
                state.counters.verb_calls,
            ),
            (
                "verb_failures_total",
                "Number of failed calls to the database image's commands (verbs).",
                state.counters.verb_failures,
            ),
            (
                "operations_running",
                "Number of operations that the agent is running on this member.",
                running.count() as u64,
            ),
            (
                "view_generation",
                "Generation of the configuration last received from the operator.",
                generation,
            ),
            (
                "member_blocked",
                "Whether the database member is blocked, for example by an unusable volume.",
                state.blocked.is_some().into(),
            ),
        ]
    }
}

/// Formats a metric with one sample per label set. Names ending in `_total` are counters.
fn metric(
    name: &str,
    help: &str,
    values: impl IntoIterator<Item = (String, impl Display)>,
) -> String {
    let kind = if name.ends_with("_total") {
        "counter"
    } else {
        "gauge"
    };
    let mut text = format!("# HELP backlot_{name} {help}\n# TYPE backlot_{name} {kind}\n");
    for (labels, value) in values {
        let _ = writeln!(text, "backlot_{name}{labels} {value}");
    }
    text
}

fn memory(runtime: &Runtime) -> String {
    let parts = [
        ("supervisor", runtime.supervisor_pid),
        ("runtime", nix::unistd::getpid()),
    ];
    let lines = parts.map(|(part, pid)| {
        let bytes = (String::new(), process::resident_bytes(pid).unwrap_or(0));
        metric(
            &format!("agent_{part}_resident_bytes"),
            "Resident memory of the agent process, in bytes.",
            [bytes],
        )
    });
    lines.concat()
}

fn container_usage(paths: &Paths) -> String {
    let cpu = cgroup::cpu_microseconds(paths).map(Duration::from_micros);
    metric(
        "member_cpu_seconds_total",
        "CPU time that the member's container has used, in seconds.",
        cpu.map(|it| (String::new(), it.as_secs_f64())),
    ) + &metric(
        "member_memory_working_set_bytes",
        "Working set of the member's container, in bytes.",
        cgroup::memory_used(paths).map(|it| (String::new(), it)),
    )
}

fn volumes(usage: &BTreeMap<String, Usage>) -> String {
    let of = |value: fn(&Usage) -> u64| {
        usage
            .iter()
            .map(move |(volume, it)| (format!("{{volume=\"{volume}\"}}"), value(it)))
    };
    metric(
        "volume_used_bytes",
        "Bytes used on the volume's file system.",
        of(|it| it.used),
    ) + &metric(
        "volume_size_bytes",
        "Capacity of the volume that the engine can use, in bytes.",
        of(|it| it.size),
    )
}
