//! `GET /metrics`: the agent's own numbers as Prometheus text. Invariant: no label carries anything
//! but fixed words and the manifest's.

use std::collections::BTreeMap;
use std::fmt::Write;

use backlot_standard::status::EnginePhase;

use crate::pilot::Pilot;
use crate::pilot::state::Usage;
use crate::process;

impl Pilot {
    /// The numbers as text.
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
                "When the engine was started.",
                at,
            )
        });
        let lines = self.numbers().into_iter().chain(started);
        let mut text: String = lines
            .map(|(name, help, value)| metric(name, help, [(String::new(), value)]))
            .collect();
        let position = state
            .role
            .as_ref()
            .and_then(|it| Some((String::new(), it.value.position.as_ref()?.offset)));
        text += &metric(
            "engine_position",
            "How far its data is, in a unit of the engine's.",
            position,
        );
        text + &memory(self) + &volumes(&state.usage)
    }

    /// Name, help and value of what every member always has.
    fn numbers(&self) -> [(&'static str, &'static str, u64); 10] {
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
                "Whether the engine runs.",
                (state.phase() == EnginePhase::Running).into(),
            ),
            (
                "engine_ready",
                "Whether the engine serves its role.",
                ready.into(),
            ),
            (
                "engine_writable",
                "Whether the engine takes writes.",
                writable.into(),
            ),
            (
                "engine_starts_total",
                "Starts of the engine.",
                state.engine.starts.into(),
            ),
            (
                "engine_crashes_total",
                "Unplanned ends of the engine.",
                state.counters.crashes,
            ),
            (
                "verb_calls_total",
                "Calls of verbs.",
                state.counters.verb_calls,
            ),
            (
                "verb_failures_total",
                "Calls of verbs that were not done.",
                state.counters.verb_failures,
            ),
            (
                "operations_running",
                "Operations at work.",
                running.count() as u64,
            ),
            (
                "view_generation",
                "Generation of the cluster view held.",
                generation,
            ),
            (
                "member_blocked",
                "Whether something keeps the member from going on.",
                state.blocked.is_some().into(),
            ),
        ]
    }
}

/// A metric with its values by labels. It is a counter if its name says so.
fn metric(name: &str, help: &str, values: impl IntoIterator<Item = (String, u64)>) -> String {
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

fn memory(pilot: &Pilot) -> String {
    let parts = [
        ("keeper", pilot.keeper_pid),
        ("pilot", nix::unistd::getpid()),
    ];
    let lines = parts.map(|(part, pid)| {
        let bytes = (String::new(), process::resident_bytes(pid).unwrap_or(0));
        metric(
            &format!("agent_{part}_resident_bytes"),
            "Resident memory of the process.",
            [bytes],
        )
    });
    lines.concat()
}

fn volumes(usage: &BTreeMap<String, Usage>) -> String {
    let of = |value: fn(&Usage) -> u64| {
        usage
            .iter()
            .map(move |(volume, it)| (format!("{{volume=\"{volume}\"}}"), value(it)))
    };
    metric(
        "volume_used_bytes",
        "Used of the volume's file system.",
        of(|it| it.used),
    ) + &metric(
        "volume_size_bytes",
        "What the engine can use of it at most.",
        of(|it| it.size),
    )
}
