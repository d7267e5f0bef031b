//! Formats a preview of a Database change for the terminal.

use backlot_client::preview::{Report, STEP};

use crate::table::table;

/// Returns the preview of a Database change as human-readable text.
pub fn text(report: &Report) -> String {
    let (mut lines, steps) = (vec![report.headline()], report.steps());
    lines.extend(report.refused.iter().map(|why| format!("  {why}")));
    if !steps.is_empty() {
        lines.push(table(STEP, steps).trim_end().to_owned());
    }
    lines.extend(report.remarks());
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use backlot_core::lifecycle::preview::{Action, Preview, Step, WriteGap};

    use super::*;

    #[test]
    fn a_new_database_is_announced_as_created() {
        let mut report = report();
        report.is_new = true;
        report.preview.changes.clear();
        assert_eq!(report.headline(), "cart will be created");
    }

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
    fn formats_plan_as_text_and_yaml() {
        let mut report = report();
        assert_eq!(
            text(&report),
            "\
cart: version 1.0.2 → 1.1.0, members 2 → 3
STEP   ACTION    MEMBER   COPIES        WRITES                  REASON
1      add       cart-2   up to 1.5Gi   continue
2      restart   cart-1   -             continue                version 1.0.2 → 1.1.0
3      restart   cart-0   -             wait for a new leader   version 1.0.2 → 1.1.0
Point of no return: when the first member runs 1.1.0: files are converted.
Approval required: kubectl backlot approve cart 0123456789ab -n shop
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
warnings: []
approval: 0123456789ab
windowOpens: null
kept: []
usedBytes:
  cart-0: 1610612736
notes: []
"
        );
        report.preview.stops = Some(true);
        assert!(text(&report).starts_with("cart: all members will stop"));
        report.preview = Preview::default();
        assert_eq!(text(&report), "cart: nothing changes for its members\n");
        report.refused = vec!["spec.members: 0 refused".into()];
        assert_eq!(
            text(&report),
            "the spec of cart would be refused:\n  spec.members: 0 refused\n"
        );
    }
}
