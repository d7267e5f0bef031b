//! `qualification.jsonl`: the latest result of each job, one line per job, sorted by name.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

const FILE: &str = "qualification.jsonl";

/// The result of a job, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// Every run with these inputs passed.
    Passed,
    /// The last run passed, but an earlier run with the same inputs failed.
    Flaky,
    /// The last run failed.
    Failed,
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The recorded result of one job of `cargo xtask qualify`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Name of the job.
    pub job: String,
    /// Its result.
    pub outcome: Outcome,
    /// Hash of the inputs that it ran with.
    pub inputs: String,
    /// Day of the run, in UTC.
    pub date: jiff::civil::Date,
    /// Duration of the run.
    pub seconds: u64,
}

/// Reads the record of the checkout `root`, keyed by job name. A missing file is an empty record.
///
/// # Errors
///
/// Fails if the record file is invalid or inaccessible.
pub fn read(root: &Path) -> Result<BTreeMap<String, Entry>> {
    let path = root.join(FILE);
    if !path.try_exists()? {
        return Ok(BTreeMap::new());
    }
    let parse = |(line, number)| {
        let entry: Entry = serde_json::from_str(line).with_context(|| {
            format!("{FILE}, line {number} is invalid; delete the line to run its job again")
        })?;
        Ok((entry.job.clone(), entry))
    };
    fs::read_to_string(path)?
        .lines()
        .zip(1..)
        .map(parse)
        .collect()
}

/// Stores a result atomically. A pass is stored as flaky if the same inputs have failed before.
///
/// # Errors
///
/// Fails if the record file is invalid or inaccessible.
pub fn add(root: &Path, mut entry: Entry) -> Result<()> {
    let directory = File::open(root)?;
    directory.lock()?;
    let mut record = read(root)?;
    let earlier = record.get(&entry.job);
    if earlier.is_some_and(|it| it.inputs == entry.inputs && it.outcome != Outcome::Passed) {
        entry.outcome = entry.outcome.max(Outcome::Flaky);
    }
    record.insert(entry.job.clone(), entry);
    let lines = record.values().map(serde_json::to_string);
    let text = lines.collect::<Result<Vec<_>, _>>()?.join("\n") + "\n";
    let temporary = root.join(FILE).with_extension("part");
    fs::write(&temporary, text)?;
    fs::rename(temporary, root.join(FILE)).with_context(|| format!("cannot write {FILE}"))
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Failed, Flaky, Passed};
    use super::*;

    #[test]
    fn a_pass_after_a_failure_stays_flaky_until_the_inputs_change() {
        let root = tempfile::tempdir().unwrap();
        for (inputs, outcome, stored) in [
            ("a", Passed, Passed),
            ("a", Failed, Failed),
            ("a", Passed, Flaky),
            ("a", Passed, Flaky),
            ("a", Failed, Failed),
            ("b", Passed, Passed),
        ] {
            let entry = Entry {
                job: "job".to_owned(),
                outcome,
                inputs: inputs.to_owned(),
                date: jiff::civil::Date::ZERO,
                seconds: 1,
            };
            add(root.path(), entry).unwrap();
            assert_eq!(read(root.path()).unwrap()["job"].outcome, stored);
        }
    }

    #[test]
    fn a_merge_conflict_is_not_read_as_an_empty_record() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join(FILE), "=======\n").unwrap();
        let error = read(root.path()).unwrap_err();
        assert!(error.to_string().contains("line 1"));
    }
}
