//! Reports the progress of long work: with a bar in a terminal, and otherwise as lines.

use std::io::IsTerminal as _;

use backlot_api::progress::Progress;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};

/// Prints progress, skipping consecutive duplicates.
#[derive(Default)]
pub struct ProgressPrinter {
    last_line: String,
    bar: Option<ProgressBar>,
}

impl ProgressPrinter {
    /// Prints `line` if it differs from the previous line.
    pub fn print(&mut self, line: String) {
        self.bar = None;
        if line != self.last_line {
            println!("{line}");
            self.last_line = line;
        }
    }

    /// Like [`Self::print`], but a terminal shows a transfer of known size as one updating bar.
    pub fn show(&mut self, line: String, transfer: Option<Progress>) {
        let known = transfer.and_then(|it| Some((it.done_bytes, it.total_bytes?)));
        let Some((done, total)) = known.filter(|_| std::io::stdout().is_terminal()) else {
            return self.print(line);
        };
        let bar = self.bar.get_or_insert_with(|| {
            let style = ProgressStyle::with_template("{bar:24} {percent:>3} % {wide_msg}");
            ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout())
                .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
                .with_finish(ProgressFinish::AndClear)
        });
        bar.set_length(total.max(done));
        bar.set_position(done);
        bar.set_message(crate::terminal::escape(&line));
    }
}
