//! The human-readable description of what the operator will do after a Database is edited.

use std::collections::BTreeMap;

use backlot_core::lifecycle::preview::{Action, Preview, Step, WriteGap};
use backlot_core::model::quantity::format_approximate;
use serde::Serialize;

/// Column headers for [`Report::steps`].
pub const STEP: [&str; 6] = ["Step", "Action", "Member", "Copies", "Writes", "Reason"];

/// The predicted effects of editing one Database.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Name of the Database.
    pub database: String,
    /// Namespace of the Database.
    pub namespace: String,
    /// Whether the Database has no members yet.
    #[serde(skip)]
    pub is_new: bool,
    /// The image that the spec selects, pinned by digest, if it is usable.
    #[serde(skip)]
    pub image: Option<String>,
    /// Reasons why the spec would be refused. If there are any, there is no plan.
    pub refused: Vec<String>,
    /// The planned changes and steps.
    #[serde(flatten)]
    pub preview: Preview,
    /// Volume usage in bytes, for each member that responded.
    pub used_bytes: BTreeMap<String, u64>,
    /// Additional notes for the user.
    pub notes: Vec<String>,
}

impl Report {
    /// Returns a one-line summary of the predicted changes.
    pub fn headline(&self) -> String {
        let Self {
            database, preview, ..
        } = self;
        match (&preview.changes[..], &preview.steps[..]) {
            _ if !self.refused.is_empty() => format!("the spec of {database} would be refused:"),
            _ if !self.proceeds() => format!(
                "{database}: all members will stop, making the database unavailable; volumes are \
                 kept. Other changes are deferred until the Database starts."
            ),
            ([], []) if preview.stops.is_some() => format!("{database}: all members will start"),
            ([], []) => format!("{database}: nothing changes for its members"),
            ([], _) if self.is_new => format!("{database} will be created"),
            ([], _) => {
                format!("{database}: no new changes, but steps from earlier changes are pending")
            }
            (changes, _) => format!("{database}: {}", changes.join(", ")),
        }
    }

    /// Returns one table row per step, in execution order.
    pub fn steps(&self) -> Vec<[String; 6]> {
        let steps = self.preview.steps.iter().filter(|_| self.proceeds());
        steps
            .zip(1..)
            .map(|(step, number)| row(self, step, number))
            .collect()
    }

    /// Returns the warnings and notes to display after the steps.
    pub fn remarks(&self) -> Vec<String> {
        let Self {
            database,
            namespace,
            preview,
            ..
        } = self;
        let warnings = preview.warnings.iter();
        let mut lines: Vec<_> = warnings.map(|it| format!("WARNING: {it}")).collect();
        if !self.proceeds() {
            return lines;
        }
        if !preview.changes.is_empty() {
            lines.extend(
                (preview.steps.is_empty() && preview.point_of_no_return.is_none())
                    .then(|| "No member restarts or moves to new volumes.".to_owned()),
            );
            let fallback = if preview.warnings.is_empty() {
                "none"
            } else {
                "none. However, reverting the edit does not undo the effects that the \
                 warnings describe"
            };
            let point = preview.point_of_no_return.as_deref().unwrap_or(fallback);
            lines.push(format!("Point of no return: {point}."));
        }
        let moves = preview
            .steps
            .iter()
            .any(|it| matches!(it.action, Action::Move | Action::MoveOrRestart));
        let moves = moves.then(|| "A moved member is replaced by a member with a new name; deletionPolicy decides whether its old volumes are kept.".to_owned());
        let window = preview.window_opens.map(|opens| {
            format!("Restarts and moves wait for the maintenance window, which opens at {opens}.")
        });
        let approval = preview.approval.as_ref().map(|hash| {
            format!("Approval required: kubectl backlot approve {database} {hash} -n {namespace}")
        });
        let kept = preview.kept.iter().map(|why| format!("Note: {why}."));
        lines.extend(moves.into_iter().chain(kept).chain(self.notes.clone()));
        lines.extend(window.into_iter().chain(approval));
        lines
    }

    fn proceeds(&self) -> bool {
        self.refused.is_empty() && self.preview.stops != Some(true)
    }
}

fn row(report: &Report, step: &Step, number: usize) -> [String; 6] {
    let member_bytes = report.used_bytes.get(&step.member);
    let (action, copies) = match step.action {
        Action::Remove => ("remove", None),
        Action::Add => ("add", report.used_bytes.values().max()),
        Action::Move => ("move", member_bytes),
        Action::MoveOrRestart => ("move or restart", member_bytes),
        Action::Resize => ("resize in place", None),
        Action::Restart => ("restart", None),
    };
    let writes = match step.write_gap {
        WriteGap::None => "continue",
        WriteGap::Handover => "wait for a new leader",
        WriteGap::Restart => "stop during the restart",
    };
    let copies = copies.map_or("-".to_owned(), |bytes| {
        format!("up to {}", format_approximate(*bytes))
    });
    [
        number.to_string(),
        action.to_owned(),
        step.member.clone(),
        copies,
        writes.to_owned(),
        step.why.join(", "),
    ]
}
