//! Checks that every test named in `docs/project/failure-scenarios.md` exists.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

const DOCUMENT: &str = "docs/project/failure-scenarios.md";
const HEADING: &str = "## Automatic recovery";

#[test]
fn every_documented_test_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let text = fs::read_to_string(root.join(DOCUMENT)).unwrap();
    let (_, section) = text.split_once(HEADING).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let rows = section.lines().filter(|line| line.starts_with("| "));
    let mut sources = String::new();
    read(&root.join("crates"), &mut sources);
    // Short names refer to step functions in these end-to-end tests.
    let steps = ["members_heal.rs", "life_of_every_type.rs"]
        .map(|file| fs::read_to_string(root.join("e2e/tests").join(file)).unwrap());
    sources.push_str(&fs::read_to_string(root.join("e2e/tests/operator_unavailable.rs")).unwrap());
    let mut seen = 0;
    for row in rows.skip(1) {
        let tests = row.trim_end_matches(" |").rsplit('|').next().unwrap();
        let names: Vec<&str> = tests.split('`').skip(1).step_by(2).collect();
        assert!(!names.is_empty(), "no test shows: {row}");
        for name in names {
            let is_sentence = name.matches('_').count() > 3;
            let places = if is_sentence {
                std::slice::from_ref(&sources)
            } else {
                &steps[..]
            };
            let is_there = places
                .iter()
                .any(|text| text.contains(&format!("fn {name}(")));
            assert!(is_there, "{DOCUMENT} names {name}, which is no test");
            seen += 1;
        }
    }
    assert!(seen > 20, "{seen}");
}

fn read(folder: &Path, sources: &mut String) {
    let entries = fs::read_dir(folder).unwrap();
    let paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    for path in paths {
        if path.is_dir() {
            read(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push_str(&fs::read_to_string(&path).unwrap());
        }
    }
}
