//! Output formats: kubectl-style tables, JSON and YAML.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::terminal::single_line;

/// The `--output` option.
#[derive(Args, Clone, Copy, Debug)]
pub struct Output {
    /// Output format. Defaults to a table.
    #[arg(long, short, global = true)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Wide,
    Json,
    Yaml,
}

impl Output {
    /// Prints `data` as JSON or YAML, or else the result of `text`, which receives `true` for wide
    /// output.
    ///
    /// # Errors
    ///
    /// Fails if `data` cannot be serialized.
    pub fn print(self, data: &impl Serialize, text: impl FnOnce(bool) -> String) -> Result<()> {
        match self.output {
            Some(Format::Json) => println!("{}", serde_json::to_string_pretty(data)?),
            Some(Format::Yaml) => print!("{}", serde_norway::to_string(data)?),
            form => print!("{}", text(form.is_some())),
        }
        Ok(())
    }
}

/// Formats rows as an aligned table. Columns with an empty header are omitted.
pub fn table<'a>(
    header: impl AsRef<[&'a str]>,
    rows: impl IntoIterator<Item: Into<Vec<String>>>,
) -> String {
    let header = header.as_ref();
    let mut all: Vec<Vec<String>> = vec![header.iter().map(|it| it.to_uppercase()).collect()];
    for row in rows {
        all.push(row.into().iter().map(|cell| single_line(cell)).collect());
    }
    let width = |column: usize| all.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<_> = (0..header.len()).filter_map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row
            .iter()
            .zip(&widths)
            .zip(header)
            .filter(|(_, header)| !header.is_empty())
            .map(|((cell, width), _)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("   ").trim_end().to_owned() + "\n"
    };
    all.iter().map(line).collect()
}

/// Formats a JSON value for display, without quotes around strings.
pub fn display_value(value: &serde_json::Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cell_cannot_add_a_row() {
        let table = super::table(["message"], [["failed\nReady True".to_owned()]]);
        assert_eq!(table, "MESSAGE\nfailed\\nReady True\n");
    }
}
