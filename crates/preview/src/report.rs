//! A plan in words.

use std::collections::BTreeMap;

use backlot_core::lifecycle::preview::{Action, Preview, Step, WriteGap};
use backlot_core::model::quantity::about;
use serde::Serialize;

/// Heads of [`Report::steps`].
pub const STEP: [&str; 6] = ["Step", "Action", "Member", "Copies", "Writes", "For"];

/// The plan for one Database.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Its name.
    pub database: String,
    /// Its namespace.
    pub namespace: String,
    /// Why the spec would be refused; then there is no plan.
    pub refused: Vec<String>,
    /// What happens.
    #[serde(flatten)]
    pub preview: Preview,
    /// What members have on their volumes, as far as they were heard.
    pub used_bytes: BTreeMap<String, u64>,
    /// What else a person should know.
    pub notes: Vec<String>,
}

impl Report {
    /// What it comes to, in one line.
    pub fn headline(&self) -> String {
        let Self {
            database, preview, ..
        } = self;
        match (&preview.changes[..], &preview.steps[..]) {
            _ if !self.refused.is_empty() => format!("{database} would be refused:"),
            _ if !self.goes_on() => format!(
                "{database}: ALL MEMBERS STOP; volumes stay. Other edits wait until it starts."
            ),
            ([], []) if preview.stops.is_some() => format!("{database}: all members start"),
            ([], []) => format!("{database}: nothing changes for its members"),
            ([], _) => format!("{database}: to be done"),
            (changes, _) => format!("{database}: {}", changes.join(", ")),
        }
    }

    /// What members go through, in order.
    pub fn steps(&self) -> Vec<[String; 6]> {
        let steps = self.preview.steps.iter().filter(|_| self.goes_on());
        steps
            .zip(1..)
            .map(|(step, number)| row(self, step, number))
            .collect()
    }

    /// Sentences that follow the steps.
    pub fn remarks(&self) -> Vec<String> {
        let Self {
            database,
            namespace,
            preview,
            ..
        } = self;
        let warnings = preview.warnings.iter();
        let mut lines: Vec<_> = warnings.map(|it| format!("WARNING: {it}")).collect();
        if !self.goes_on() {
            return lines;
        }
        if !preview.changes.is_empty() {
            lines.extend(
                preview
                    .steps
                    .is_empty()
                    .then(|| "No member restarts or moves.".to_owned()),
            );
            let fallback = if preview.warnings.is_empty() {
                "none"
            } else {
                "the edit can be reverted, but that does not undo the effects in the warnings"
            };
            let point = preview.point_of_no_return.as_deref().unwrap_or(fallback);
            lines.push(format!("Point of no return: {point}."));
        }
        let moves = preview
            .steps
            .iter()
            .any(|it| matches!(it.action, Action::Move | Action::MoveOrRestart));
        let moves = moves.then(|| "A moved member gets a successor with another name; deletionPolicy decides whether its old volumes stay.".to_owned());
        let window = preview.window_opens.map(|opens| {
            format!("Restarts and moves wait for the maintenance window, which opens at {opens}.")
        });
        let approval = preview.approval.as_ref().map(|hash| {
            format!("It waits for: kubectl backlot approve {database} {hash} -n {namespace}")
        });
        let kept = preview.kept.iter().map(|why| format!("Mind: {why}."));
        lines.extend(moves.into_iter().chain(kept).chain(self.notes.clone()));
        lines.extend(window.into_iter().chain(approval));
        lines
    }

    fn goes_on(&self) -> bool {
        self.refused.is_empty() && self.preview.stops != Some(true)
    }
}

fn row(report: &Report, step: &Step, number: usize) -> [String; 6] {
    let own = report.used_bytes.get(&step.member);
    let (action, copies) = match step.action {
        Action::Remove => ("remove", None),
        Action::Add => ("add", report.used_bytes.values().max()),
        Action::Move => ("move", own),
        Action::MoveOrRestart => ("move or restart", own),
        Action::Resize => ("resize in place", None),
        Action::Restart => ("restart", None),
    };
    let writes = match step.write_gap {
        WriteGap::None => "go on",
        WriteGap::Handover => "wait for a new leader",
        WriteGap::Restart => "STOP until it is back",
    };
    let copies = copies.map_or("-".to_owned(), |bytes| format!("up to {}", about(*bytes)));
    [
        number.to_string(),
        action.to_owned(),
        step.member.clone(),
        copies,
        writes.to_owned(),
        step.why.join(", "),
    ]
}
