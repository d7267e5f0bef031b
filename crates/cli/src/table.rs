//! Columns as kubectl prints them, and the forms for programs.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;

/// How something is printed.
#[derive(Args, Clone, Copy, Debug)]
pub struct Output {
    /// Another form than the table for people.
    #[arg(long, short)]
    output: Option<Form>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Form {
    Wide,
    Json,
    Yaml,
}

impl Output {
    /// Prints `data`, or for people what `text` makes; that is told whether to be wide.
    pub fn print(self, data: &impl Serialize, text: impl FnOnce(bool) -> String) -> Result<()> {
        match self.output {
            Some(Form::Json) => println!("{}", serde_json::to_string_pretty(data)?),
            Some(Form::Yaml) => print!("{}", serde_norway::to_string(data)?),
            form => print!("{}", text(form.is_some())),
        }
        Ok(())
    }
}

/// A measured size for people: `1.5Gi`.
pub fn about(bytes: u64) -> String {
    match bytes {
        0..0x10_0000 => format!("{}Ki", bytes >> 10),
        0x10_0000..0x4000_0000 => format!("{}Mi", bytes >> 20),
        _ => format!("{}.{}Gi", bytes >> 30, (((bytes >> 20) % 1024) * 10) >> 10),
    }
}

/// The rows under each other, each column as wide as its widest cell. Columns without a head are left out.
pub fn table<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows: Vec<_> = [head.map(str::to_owned)].into_iter().chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<_> = (0..N).filter_map(width).collect();
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(&widths)
            .zip(head)
            .filter(|(_, head)| !head.is_empty())
            .map(|((cell, width), _)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("   ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}

/// A value of an enumeration as people write it.
pub fn word(value: &serde_json::Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
