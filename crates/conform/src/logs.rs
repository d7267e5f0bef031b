//! What members print: for people who look for a reason, and for the kit, which need not wait for what
//! cannot come.

use std::fmt::Write as _;
use std::fs;

use anyhow::{Context as _, Result};
use backlot_api::Database;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use serde_json::Value;

use crate::engine::capture;
use crate::kit::Kit;
use crate::world::NAMESPACE;

/// Ends of an engine in a row, seen by one wait, after which it is given up: with the agent's pauses,
/// half a minute at least.
const ENDS: usize = 6;

impl Kit {
    /// What a person would look at: the Database's conditions, its last events, and what members
    /// print.
    pub fn story(&self) -> String {
        let mut story = String::new();
        let database: Option<Database> = self.world.server.get(NAMESPACE, self.name);
        let conditions = database
            .and_then(|database| database.status)
            .map(|status| status.conditions);
        let telling = |kind: &str, status: &str| {
            matches!(
                (kind, status),
                ("Ready", _) | ("Progressing" | "Degraded", "True")
            )
        };
        let conditions = conditions.into_iter().flatten();
        for condition in conditions.filter(|condition| telling(&condition.type_, &condition.status))
        {
            let (kind, status, reason) = (&condition.type_, &condition.status, &condition.reason);
            let _ = write!(story, "{kind}={status} {reason}: {}. ", condition.message);
        }
        let mut events: Vec<Event> = self.world.server.list(NAMESPACE);
        events.retain(|event| event.type_.as_deref() == Some("Warning"));
        for event in events.iter().rev().take(3) {
            let (reason, message) = (event.reason.as_deref(), event.message.as_deref());
            let _ = write!(
                story,
                "[{} {}] ",
                reason.unwrap_or_default(),
                message.unwrap_or_default()
            );
        }
        for member in self.members() {
            let log = self.log(&member).unwrap_or_default();
            let complaints: Vec<_> = log.lines().rev().filter_map(complaint).take(5).collect();
            // The kit kills engines itself.
            let is_telling = |complaint: &&String| !complaint.contains("by signal 9");
            let telling = complaints.iter().find(is_telling);
            if let Some(complaint) = telling.or(complaints.first()) {
                let _ = write!(story, "{member} says: {complaint}. ");
            }
        }
        story
    }

    /// What a member's container has printed so far.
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

    /// What a container that is gone had printed.
    pub fn saved_log(&self, container: &str) -> Result<String> {
        let folder = self.world.machine(|machine| machine.logs().to_owned());
        let path = folder.join(format!("{container}.log"));
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }

    /// A member whose engine was started again and again since then, and never was up; none while the
    /// kit holds members down, as others may need them.
    pub fn member_that_never_starts(&self, since: Timestamp) -> Option<String> {
        if self.world.machine(|machine| !machine.held.is_empty()) {
            return None;
        }
        let ends = |member: &String| self.log(member).map_or(0, |log| ends_in_a_row(&log, since));
        self.members()
            .into_iter()
            .find(|member| ends(member) >= ENDS)
    }
}

/// How often the engine ended by itself since then, after it was last up.
fn ends_in_a_row(log: &str, since: Timestamp) -> usize {
    let last = log.rsplit("the engine is up").next().unwrap_or_default();
    let is_end = |line: &&str| {
        let is_telling = line.contains("the engine ended");
        let line = is_telling.then(|| serde_json::from_str::<Value>(line).ok());
        line.flatten().is_some_and(|line| {
            let time = line["time"].as_str().and_then(|time| time.parse().ok());
            line["planned"] == "false" && time.is_some_and(|time: Timestamp| time >= since)
        })
    };
    last.lines().filter(is_end).count()
}

/// A line of an agent's log that complains, for people.
pub fn complaint(line: &str) -> Option<String> {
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
        ("said", "and said: "),
    ];
    let words = fields.into_iter().filter_map(|(field, before)| {
        let text = line[field].as_str()?;
        (!matches!(text, "" | "-")).then(|| format!("{before}{text}"))
    });
    let said = words.collect::<Vec<_>>().join(" ");
    Some(said.split_whitespace().collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: &str = r#"{"level":"warn","time":"2026-12-24T12:00:00.5Z","message":"the engine ended","code":"1","signal":"-","planned":"false","said":"no such file:  a.conf"}"#;

    #[test]
    fn the_end_of_an_engine_is_told_with_its_last_words() {
        assert_eq!(
            complaint(END).unwrap(),
            "the engine ended with exit code 1 and said: no such file: a.conf"
        );
        assert_eq!(complaint(&END.replace("warn", "info")), None);
        assert_eq!(complaint("a line of the engine"), None);
    }

    #[test]
    fn ends_count_since_the_engine_was_last_up() {
        let planned = END.replace("false", "true");
        let up = r#"{"message":"the engine is up"}"#;
        let since = "2026-12-24T12:00:00Z".parse().unwrap();
        let count = |lines: &[&str]| ends_in_a_row(&lines.join("\n"), since);
        assert_eq!(count(&[]), 0);
        assert_eq!(count(&[END, &planned, END]), 2);
        assert_eq!(count(&[END, END, up]), 0);
        assert_eq!(count(&[END, up, END]), 1);
        assert_eq!(count(&[&END.replace("2026", "2025"), END]), 1);
    }
}
