//! Reads member logs to explain failures and to detect crash loops early.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context as _, Result};
use backlot_api::Database;
use backlot_standard::log_event::LogEvent;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde_json::Value;

use crate::engine::capture;
use crate::kit::Kit;
use crate::world::NAMESPACE;

/// Consecutive engine exits during one wait that count as a crash loop. With the agent's backoff,
/// these take at least 30 seconds.
const CRASH_LOOP_EXITS: usize = 6;

impl Kit {
    /// Summarizes the Database's conditions, recent warning events and member log warnings.
    pub fn diagnostics(&self) -> String {
        let mut diagnostics = String::new();
        let database: Option<Database> = self.world.server.get(NAMESPACE, self.name);
        let conditions = database
            .and_then(|database| database.status)
            .map(|status| status.conditions);
        let relevant = |kind: &str, status: &str| {
            matches!(
                (kind, status),
                ("Ready", _) | ("Progressing" | "Degraded", "True")
            )
        };
        let conditions = conditions.into_iter().flatten();
        for condition in
            conditions.filter(|condition| relevant(&condition.type_, &condition.status))
        {
            let (kind, status, reason) = (&condition.type_, &condition.status, &condition.reason);
            let _ = write!(
                diagnostics,
                "{kind}={status} {reason}: {}. ",
                condition.message
            );
        }
        let mut events: Vec<Event> = self.world.server.list(NAMESPACE);
        events.retain(|event| event.type_.as_deref() == Some("Warning"));
        for event in events.iter().rev().take(3) {
            let (reason, message) = (event.reason.as_deref(), event.message.as_deref());
            let _ = write!(
                diagnostics,
                "[{} {}] ",
                reason.unwrap_or_default(),
                message.unwrap_or_default()
            );
        }
        for member in self.members() {
            let log = self.log(&member).unwrap_or_default();
            let warnings: Vec<_> = log
                .lines()
                .rev()
                .filter_map(parse_warning)
                .take(5)
                .collect();
            // Prefer other warnings to SIGKILL exits, which the kit causes itself.
            let is_relevant = |warning: &&String| !warning.contains("by signal 9");
            let relevant = warnings.iter().find(is_relevant);
            if let Some(warning) = relevant.or(warnings.first()) {
                let _ = write!(diagnostics, "{member} logged: {warning}. ");
            }
        }
        diagnostics
    }

    /// Returns the log of a member's current container.
    ///
    /// # Errors
    ///
    /// Fails if the container is missing or its log cannot be read.
    pub fn log(&self, member: &str) -> Result<String> {
        let container = self
            .world
            .machine(|machine| machine.container(member).map(str::to_owned))?;
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "exec \"$@\" 2>&1", "sh"]);
        let logs = self.engine.command(["logs", &container]);
        command.arg(logs.get_program()).args(logs.get_args());
        capture(&mut command)
    }

    /// Returns the saved log of a removed container.
    ///
    /// # Errors
    ///
    /// Fails if the log file cannot be read.
    pub fn saved_log(&self, container: &str) -> Result<String> {
        let folder = self.world.machine(|machine| machine.logs().to_owned());
        let path = folder.join(format!("{container}.log"));
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// Finds a member whose engine has been crash-looping since `since`. Returns `None` while the
    /// conformance kit holds members down, because the others may need them to start.
    pub fn crash_looping_member(&self, since: Timestamp) -> Option<String> {
        if self.world.machine(|machine| !machine.held.is_empty()) {
            return None;
        }
        let exits = |member: &String| {
            self.log(member)
                .map_or(0, |log| consecutive_exits(&log, since))
        };
        self.members()
            .into_iter()
            .find(|member| exits(member) >= CRASH_LOOP_EXITS)
    }
}

/// Counts unplanned engine exits after both `since` and the last time the engine was up.
fn consecutive_exits(log: &str, since: Timestamp) -> usize {
    let last = log
        .rsplit(&LogEvent::EngineUp.pattern())
        .next()
        .unwrap_or_default();
    let is_exit = |line: &&str| {
        let is_relevant = line.contains(&LogEvent::EngineExited.pattern());
        let line = is_relevant.then(|| serde_json::from_str::<Value>(line).ok());
        line.flatten().is_some_and(|line| {
            let time = line["time"].as_str().and_then(|time| time.parse().ok());
            line["planned"] == "false" && time.is_some_and(|time: Timestamp| time >= since)
        })
    };
    last.lines().filter(is_exit).count()
}

/// Formats an agent log line for display if it is a warning or an error.
pub fn parse_warning(line: &str) -> Option<String> {
    let line: Value = serde_json::from_str(line).ok()?;
    if !matches!(line["level"].as_str(), Some("warn" | "error")) {
        return None;
    }
    let fields = [
        ("message", ""),
        ("verb", ""),
        ("error", ""),
        ("how", ""),
        ("code", "with exit code "),
        ("signal", "by signal "),
        ("output", "and output: "),
    ];
    let words = fields.into_iter().filter_map(|(field, before)| {
        let text = line[field].as_str()?;
        (!matches!(text, "" | "-")).then(|| format!("{before}{text}"))
    });
    let message = words.collect::<Vec<_>>().join(" ");
    Some(message.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXIT_LINE: &str = r#"{"level":"warn","time":"2026-12-24T12:00:00.5Z","message":"the engine exited","event":"EngineExited","code":"1","signal":"-","planned":"false","output":"no such file:  a.conf"}"#;

    #[test]
    fn engine_exit_includes_its_last_output() {
        assert_eq!(
            parse_warning(EXIT_LINE).unwrap(),
            "the engine exited with exit code 1 and output: no such file: a.conf"
        );
        assert_eq!(parse_warning(&EXIT_LINE.replace("warn", "info")), None);
        assert_eq!(parse_warning("a line of the engine"), None);
    }

    #[test]
    fn exits_are_counted_since_the_engine_was_last_up() {
        let planned = EXIT_LINE.replace("false", "true");
        let up = r#"{"event":"EngineUp"}"#;
        let since = "2026-12-24T12:00:00Z".parse().unwrap();
        let count = |lines: &[&str]| consecutive_exits(&lines.join("\n"), since);
        assert_eq!(count(&[]), 0);
        assert_eq!(count(&[EXIT_LINE, &planned, EXIT_LINE]), 2);
        assert_eq!(count(&[EXIT_LINE, EXIT_LINE, up]), 0);
        assert_eq!(count(&[EXIT_LINE, up, EXIT_LINE]), 1);
        assert_eq!(count(&[&EXIT_LINE.replace("2026", "2025"), EXIT_LINE]), 1);
    }
}
