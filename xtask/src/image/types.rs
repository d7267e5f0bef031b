//! `docs/types.md`: types, versions and levels, made from the results that are kept beside the
//! images.
//!
//! Invariant: the table claims what was run, and says so where that was before the image changed.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::source::{self, Source};
use super::store::Store;

const HEAD: &str = "# Database types\n\n\
    Made by `cargo xtask image types` from `images/*/test/results.json`, which `cargo xtask image conform TYPE --keep-results`\n\
    writes. What the levels are, and how to read a failure, is in [conformance.md](conformance.md). Times are of a shared machine with two cores.\n\n\
    | Type | Version | Level | Passed | Failed | Not tested | Not claimed | Run | Memory of all members | Tested with |\n\
    |---|---|---|---|---|---|---|---|---|---|\n";

/// Marks an outcome of the image as it was before a change.
const EARLIER: &str = "earlier";

/// File with the kept results of an image.
fn kept(source: &Source) -> PathBuf {
    source.folder.join("test/results.json")
}

/// Keeps the results of a run; those of chosen checks complete the ones of a whole run.
pub fn keep(source: &Source, mut results: Value) -> Result<()> {
    let path = kept(source);
    let before = fs::read(&path).map_or(Ok(Value::Null), |read| serde_json::from_slice(&read))?;
    if !results["only"].is_null() {
        results = completed(before, &results)?;
    } else if before["source"] == results["source"] {
        let all = completed(before, &results)?;
        // What this run left out is not its result.
        for outcome in results["outcomes"].as_array_mut().into_iter().flatten() {
            let mut all = all["outcomes"].as_array().into_iter().flatten();
            if let Some(same) = all.find(|same| same["check"] == outcome["check"]) {
                *outcome = same.clone();
            }
        }
    }
    fs::write(&path, serde_json::to_string_pretty(&results)? + "\n")
        .with_context(|| format!("cannot write {}", path.display()))
}

/// A check that was run again has its new outcome. Why it did not pass before is never forgotten.
fn completed(mut whole: Value, again: &Value) -> Result<Value> {
    ensure!(
        whole.is_object() && whole["only"].is_null(),
        "results of chosen checks are kept only after a whole run: leave --only out"
    );
    let has_changed = whole["source"] != again["source"];
    for field in ["source", "image", "imageId", "standard"] {
        if let Some(value) = again.get(field) {
            whole[field] = value.clone();
        }
    }
    let outcomes = whole["outcomes"].as_array_mut().context("no outcomes")?;
    for outcome in outcomes.iter_mut().filter(|_| has_changed) {
        outcome[EARLIER] = true.into();
    }
    for new in again["outcomes"].as_array().into_iter().flatten() {
        let Some(outcome) = outcomes.iter_mut().find(|old| old["check"] == new["check"]) else {
            outcomes.push(new.clone());
            continue;
        };
        let old = std::mem::replace(outcome, new.clone());
        if let Some(before) = old.get("before").or(is_open(&old).then(|| &old["reason"])) {
            outcome["before"] = before.clone();
        }
    }
    Ok(whole)
}

fn is_open(outcome: &Value) -> bool {
    outcome["verdict"] == "failed" || outcome["verdict"] == "notTested"
}

/// The line about a check that did not pass at once.
fn remark(name: &str, outcome: &Value) -> Option<String> {
    let (how, reason) = if is_open(outcome) {
        (
            "has not passed",
            outcome["reason"].as_str().unwrap_or_default(),
        )
    } else {
        (
            "passed when it was run again; at first",
            outcome["before"].as_str()?,
        )
    };
    let reason: String = reason.replace('\n', " ").chars().take(200).collect();
    Some(format!(
        "- {name}, `{}` {how}: {reason}\n",
        outcome["check"].as_str()?
    ))
}

/// Writes `docs/types.md`.
pub fn write(store: &Store) -> Result<()> {
    let path = path(store);
    fs::write(&path, text(store)?).with_context(|| format!("cannot write {}", path.display()))
}

fn path(store: &Store) -> PathBuf {
    store.checkout().join("docs/types.md")
}

fn text(store: &Store) -> Result<String> {
    let mut text = HEAD.to_owned();
    let (mut failures, mut run) = (String::new(), vec![]);
    let folder = store.checkout().join("images");
    for source in source::all(store)?
        .iter()
        .filter(|source| source.folder.starts_with(&folder))
    {
        let name = &source.name;
        let Ok(read) = fs::read_to_string(kept(source)) else {
            // An image without the data of the end-to-end test is a draft, which nobody is offered.
            if source.folder.join("test/e2e.json").is_file() {
                writeln!(text, "| {name} | | not run | | | | | | | |")?;
            }
            continue;
        };
        let results: Value =
            serde_json::from_str(&read).with_context(|| kept(source).display().to_string())?;
        let outcomes = results["outcomes"]
            .as_array()
            .map(Vec::as_slice)
            .unwrap_or_default();
        let count = |verdict: &str| {
            outcomes
                .iter()
                .filter(|outcome| outcome["verdict"] == verdict)
                .count()
        };
        let is_current = results["source"] == source.fingerprint()? && results["only"].is_null();
        let level = match (is_current, level(outcomes)) {
            (false, _) => "the image changed since its run".to_owned(),
            (true, None) => "none".to_owned(),
            (true, Some(level)) => format!("{level}{}", of_earlier(outcomes)),
        };
        let memory = results["memoryBytes"]
            .as_u64()
            .map_or_else(String::new, |bytes| format!("{} MiB", bytes >> 20));
        let seconds = results["seconds"].as_f64().unwrap_or_default();
        let (version, with) = (&results["version"], &results["testedWith"]);
        let with = if with == "engine" {
            "engine"
        } else {
            "stand-in: not verified on a real server"
        };
        writeln!(
            text,
            "| {name} | {} | {level} | {} | {} | {} | {} | {seconds:.0} s | {memory} | {with} |",
            version.as_str().unwrap_or_default(),
            count("passed"),
            count("failed"),
            count("notTested"),
            count("notClaimed"),
        )?;
        failures.extend(outcomes.iter().filter_map(|outcome| remark(name, outcome)));
        run.push((name.clone(), checks(outcomes)));
    }
    let lacking = lacking(&run);
    if !lacking.is_empty() {
        write!(
            text,
            "\n## Checks that came after a type's run\n\nIts level is by the others.\n\n{lacking}"
        )?;
    }
    if !failures.is_empty() {
        write!(text, "\n## What did not pass at once\n\n{failures}")?;
    }
    Ok(text)
}

/// Names of checks, but for those of links: most types have none, and one that gets them has changed since its run.
fn checks(outcomes: &[Value]) -> BTreeSet<String> {
    let of_all = outcomes.iter().filter(|it| it["level"] != 5);
    let names = of_all.filter_map(|it| it["check"].as_str());
    names.map(str::to_owned).collect()
}

/// What is said after a level that rests in part on an earlier image.
fn of_earlier(outcomes: &[Value]) -> String {
    let is_earlier = |it: &&Value| it[EARLIER] == true && it["verdict"] == "passed";
    match outcomes.iter().filter(is_earlier).count() {
        0 => String::new(),
        count => format!("; {count} checks ran only before the image changed"),
    }
}

/// A line for each check that the results of some types have, with the types whose results have not.
fn lacking(run: &[(String, BTreeSet<String>)]) -> String {
    let all: BTreeSet<_> = run.iter().flat_map(|(_, checks)| checks).collect();
    let lines = all.into_iter().filter_map(|check| {
        let without = run.iter().filter(|(_, checks)| !checks.contains(check));
        let types: Vec<_> = without.map(|(name, _)| name.as_str()).collect();
        (!types.is_empty()).then(|| format!("- `{check}`: {}\n", types.join(", ")))
    });
    lines.collect()
}

/// As the kit counts it: something was proven, and nothing failed or was left untested, there and
/// in all levels below.
fn level(outcomes: &[Value]) -> Option<u64> {
    let holds = |level: &u64| {
        let of = |verdict: &str| {
            outcomes
                .iter()
                .any(|outcome| outcome["level"] == *level && outcome["verdict"] == verdict)
        };
        of("passed") && !of("failed") && !of("notTested")
    };
    (0..=5).take_while(holds).last()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_check_that_passes_when_it_is_run_again_is_told_with_its_first_failure() {
        let run = |source: &str, verdict: &str, reason: &str| json!({"source": source, "outcomes": [{"check": "c", "verdict": verdict, "reason": reason}]});
        let (failed, passed) = (run("a", "failed", "too slow"), run("a", "passed", ""));
        let said = |results: &Value| remark("acme", &results["outcomes"][0]);
        let twice = completed(failed.clone(), &passed).unwrap();
        assert_eq!(
            said(&completed(twice, &passed).unwrap()).unwrap(),
            "- acme, `c` passed when it was run again; at first: too slow\n"
        );
        assert_eq!(said(&completed(passed.clone(), &passed).unwrap()), None);
        assert_eq!(completed(passed, &failed).unwrap(), failed);
        assert!(completed(Value::Null, &failed).is_err());
    }

    #[test]
    fn what_ran_only_on_an_earlier_image_is_told() {
        let run = |source: &str, check: &str| json!({"source": source, "outcomes": [{"check": check, "verdict": "passed"}]});
        let said = |results: &Value| of_earlier(results["outcomes"].as_array().unwrap());
        let mixed = completed(run("a", "old"), &run("b", "new")).unwrap();
        assert_eq!(said(&mixed), "; 1 checks ran only before the image changed");
        assert_eq!(said(&completed(mixed, &run("b", "old")).unwrap()), "");
    }

    #[test]
    fn a_check_that_a_type_has_not_had_is_told() {
        let had = |name: &str, checks: &[&str]| {
            (
                name.to_owned(),
                checks.iter().map(|&it| it.to_owned()).collect(),
            )
        };
        let run = [had("acme", &["old"]), had("other", &["old", "new"])];
        assert_eq!(lacking(&run), "- `new`: acme\n");
    }

    #[test]
    fn the_table_of_types_is_fresh() {
        let store = Store::open().unwrap();
        let present = fs::read_to_string(path(&store)).unwrap_or_default();
        assert_eq!(
            present,
            text(&store).unwrap(),
            "docs/types.md is stale: run cargo xtask image types"
        );
    }
}
