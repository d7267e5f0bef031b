//! A plan as people read it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use backlot_core::preview::{Action, Preview, Step, WriteGap};
use serde::Serialize;

use crate::cluster::Named;
use crate::table::{about, table};

/// The plan for one Database.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub database: String,
    pub namespace: String,
    /// Why the spec would be refused; then there is no plan.
    pub refused: Vec<String>,
    #[serde(flatten)]
    pub preview: Preview,
    /// What members have on their volumes, as far as they were heard.
    pub used_bytes: BTreeMap<String, u64>,
    /// What else a person should know.
    pub notes: Vec<String>,
}

impl Report {
    /// Its Database.
    pub fn named(&self) -> Named {
        Named {
            database: self.database.clone(),
            namespace: Some(self.namespace.clone()),
        }
    }
}

/// The lines for people.
pub fn text(report: &Report) -> String {
    let Report {
        database,
        namespace,
        preview,
        ..
    } = report;
    if !report.refused.is_empty() {
        return format!(
            "{database} would be refused:\n  {}\n",
            report.refused.join("\n  ")
        );
    }
    let mut text = match (&preview.changes[..], &preview.steps[..]) {
        _ if preview.stops == Some(true) => {
            return format!(
                "{database}: ALL MEMBERS STOP; volumes stay. Other edits wait until it starts.\n"
            );
        }
        ([], []) if preview.stops.is_some() => format!("{database}: all members start\n"),
        ([], []) => format!("{database}: nothing changes for its members\n"),
        ([], _) => format!("{database}: to be done\n"),
        (changes, []) => format!(
            "{database}: {}\nNo member restarts or moves.\n",
            changes.join(", ")
        ),
        (changes, _) => format!("{database}: {}\n", changes.join(", ")),
    };
    if !preview.steps.is_empty() {
        let rows = preview
            .steps
            .iter()
            .zip(1..)
            .map(|(step, number)| row(report, step, number));
        text += &table(
            ["STEP", "ACTION", "MEMBER", "COPIES", "WRITES", "FOR"],
            rows,
        );
    }
    if !preview.changes.is_empty() {
        let _ = writeln!(
            text,
            "Point of no return: {}.",
            preview.point_of_no_return.as_deref().unwrap_or("none")
        );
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
    for line in moves
        .into_iter()
        .chain(kept)
        .chain(report.notes.clone())
        .chain(window)
        .chain(approval)
    {
        let _ = writeln!(text, "{line}");
    }
    text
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

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let step = |action, member: &str, why: &[&str], write_gap| Step {
            action,
            member: member.to_owned(),
            why: why.iter().map(ToString::to_string).collect(),
            write_gap,
        };
        let mut report = Report {
            database: "cart".into(),
            namespace: "shop".into(),
            ..Report::default()
        };
        report.used_bytes = [("cart-0".to_owned(), 3 << 29)].into();
        report.preview.changes = vec!["version 1.0.2 → 1.1.0".into(), "members 2 → 3".into()];
        report.preview.steps = vec![
            step(Action::Add, "cart-2", &[], WriteGap::None),
            step(
                Action::Restart,
                "cart-1",
                &["version 1.0.2 → 1.1.0"],
                WriteGap::None,
            ),
            step(
                Action::Restart,
                "cart-0",
                &["version 1.0.2 → 1.1.0"],
                WriteGap::Handover,
            ),
        ];
        report.preview.point_of_no_return =
            Some("when the first member runs 1.1.0: files are converted".into());
        report.preview.approval = Some("0123456789ab".into());
        report
    }

    #[test]
    fn it_looks_like_this() {
        let mut report = report();
        assert_eq!(
            text(&report),
            "\
cart: version 1.0.2 → 1.1.0, members 2 → 3
STEP   ACTION    MEMBER   COPIES        WRITES                  FOR
1      add       cart-2   up to 1.5Gi   go on
2      restart   cart-1   -             go on                   version 1.0.2 → 1.1.0
3      restart   cart-0   -             wait for a new leader   version 1.0.2 → 1.1.0
Point of no return: when the first member runs 1.1.0: files are converted.
It waits for: kubectl backlot approve cart 0123456789ab -n shop
"
        );
        report.preview.steps.drain(..2);
        assert_eq!(
            serde_norway::to_string(&report).unwrap(),
            "\
database: cart
namespace: shop
refused: []
changes:
- version 1.0.2 → 1.1.0
- members 2 → 3
steps:
- action: restart
  member: cart-0
  why:
  - version 1.0.2 → 1.1.0
  writeGap: handover
stops: null
pointOfNoReturn: 'when the first member runs 1.1.0: files are converted'
approval: 0123456789ab
windowOpens: null
kept: []
usedBytes:
  cart-0: 1610612736
notes: []
"
        );
        report.preview.stops = Some(true);
        assert!(text(&report).starts_with("cart: ALL MEMBERS STOP"));
        report.preview = Preview::default();
        assert_eq!(text(&report), "cart: nothing changes for its members\n");
        report.refused = vec!["spec.members: 0 refused".into()];
        assert_eq!(
            text(&report),
            "cart would be refused:\n  spec.members: 0 refused\n"
        );
    }
}
