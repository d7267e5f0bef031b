//! Generates the support matrix, `docs/types.md`, from the qualification record.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;

use anyhow::Result;
use backlot_e2e::profile::checkout;
use backlot_e2e::versions;

use super::{catalog, record};

const FILE: &str = "docs/types.md";
const STALE: &str = " (stale)";
const INTRODUCTION: &str = "\
# Support matrix

`make qualify` generates this page from [qualification.jsonl](../qualification.jsonl). Do not edit it.
[Testing](project/testing.md) explains the jobs, and [conformance](extend/conformance.md) explains the levels.

- **passed**, **failed**: the result of the last run. **flaky**: the job passed only on retry.
- **stale**: the code or the image had changed since that run when this page was generated.
  `cargo xtask qualify --status` shows the current state.
- **not run**: no result is recorded. **–**: the job does not apply to the engine.
- **stand-in**: the image is tested against a simulated server, not the real engine.
";

/// Generates the support matrix page from the recorded test results.
///
/// # Errors
///
/// Fails if the record cannot be read or the page cannot be written.
pub fn write() -> Result<()> {
    Ok(fs::write(checkout().join(FILE), render()?)?)
}

fn render() -> Result<String> {
    let record = record::read(&checkout())?;
    let mut results = BTreeMap::new();
    for job in catalog::all()? {
        let result = match record.get(&job.name) {
            None => "not run".to_owned(),
            Some(entry) if entry.inputs == job.hash()? => entry.outcome.to_string(),
            Some(entry) => format!("{}{STALE}", entry.outcome),
        };
        results.insert(job.name, result);
    }
    let engines = catalog::engines()?;
    let mut page = format!("{INTRODUCTION}\n## Engines\n\n| Job |");
    for engine in &engines {
        let folder = checkout().join("images").join(engine);
        let default = versions::read(&folder)?.pop();
        let version = default.map(|it| it.version).unwrap_or_default();
        let stand_in = folder.join("test/stand-in");
        let remark = if stand_in.is_dir() { ", stand-in" } else { "" };
        write!(page, " {engine} {version}{remark} |")?;
    }
    writeln!(page, "\n|---|{}", "---|".repeat(engines.len()))?;
    let rows: BTreeSet<String> = (results.keys())
        .filter_map(|name| name.rsplit_once('/'))
        .filter(|(_, last)| engines.iter().any(|engine| engine == last))
        .map(|(row, _)| row.to_owned())
        .collect();
    for row in rows {
        write!(page, "| {row} |")?;
        for engine in &engines {
            let result = results.remove(&format!("{row}/{engine}"));
            write!(page, " {} |", result.as_deref().unwrap_or("–"))?;
        }
        page.push('\n');
    }
    page += "\n## Operator and tools\n\n| Job | Result |\n|---|---|\n";
    for (name, result) in results {
        writeln!(page, "| {name} | {result} |")?;
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ignores the markers of stale results, because every code change would otherwise fail this
    /// test.
    #[test]
    fn the_generated_matrix_matches_the_record() {
        if std::env::var_os("UPDATE_GENERATED").is_some() {
            write().unwrap();
        }
        let committed = fs::read_to_string(checkout().join(FILE)).unwrap();
        let is_equal = committed.replace(STALE, "") == render().unwrap().replace(STALE, "");
        assert!(is_equal, "{FILE} is outdated; run `make generate`");
    }
}
