//! Columns as kubectl prints them, and the forms for programs.

use anyhow::Result;
use clap::{Args, ValueEnum};
use serde::Serialize;

/// How something is printed.
#[derive(Args, Clone, Copy, Debug)]
pub struct Output {
    /// Another form than the table for people.
    #[arg(long, short, global = true)]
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

/// The rows under each other, each column as wide as its widest cell. Columns without a head are left out.
pub fn table<'a>(
    head: impl AsRef<[&'a str]>,
    rows: impl IntoIterator<Item: Into<Vec<String>>>,
) -> String {
    let head = head.as_ref();
    let mut all: Vec<Vec<String>> = vec![head.iter().map(|it| it.to_uppercase()).collect()];
    all.extend(rows.into_iter().map(Into::into));
    let width = |column: usize| all.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<_> = (0..head.len()).filter_map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row
            .iter()
            .zip(&widths)
            .zip(head)
            .filter(|(_, head)| !head.is_empty())
            .map(|((cell, width), _)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("   ").trim_end().to_owned() + "\n"
    };
    all.iter().map(line).collect()
}

/// A value of an enumeration as people write it.
pub fn word(value: &serde_json::Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
