//! What readers of an image can count on: it is short, and so are its lines.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Lines of an image: manifest, Containerfile, verbs, tests and README.
const LINES: usize = 600;
/// One that has more says how many in its README, after these words, and why (ADR 17).
const TOLD: &str = "The folder has ";
const COLUMNS: usize = 100;
/// Generated, the same in all images, or in the place of an engine that cannot be had.
const NOT_COUNTED: &[&str] = &["db/lib/sdk.sh", "db/lib/sdk.py", "test/stand-in/"];

#[test]
fn images_are_short_and_so_are_their_lines() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut git = Command::new("git");
    let listed = git.args(["ls-files", "images"]).current_dir(root);
    let listed = String::from_utf8(listed.output().unwrap().stdout).unwrap();
    let mut lines = std::collections::BTreeMap::new();
    let mut wide = vec![];
    for file in listed.lines() {
        let Some((image, name)) = file["images/".len()..].split_once('/') else {
            continue;
        };
        let path = root.join(file);
        if path.is_symlink() || !path.exists() {
            continue;
        }
        let text = fs::read_to_string(path).unwrap();
        let is_wide = |line: &&str| line.chars().count() > COLUMNS;
        wide.extend(
            text.lines()
                .find(is_wide)
                .map(|line| format!("{file}: {line}")),
        );
        if !NOT_COUNTED.iter().any(|known| name.starts_with(known)) {
            *lines.entry(image).or_insert(0) += text.lines().count();
        }
    }
    assert!(lines.len() > 10, "{lines:?}");
    assert!(
        wide.is_empty(),
        "over {COLUMNS} columns:\n{}",
        wide.join("\n")
    );
    let limit = |image: &str| {
        let readme = fs::read_to_string(root.join("images").join(image).join("README.md")).unwrap();
        let told = readme
            .split_once(TOLD)
            .and_then(|(_, rest)| rest.split_once(" lines, as "));
        told.map_or(LINES, |(lines, _)| lines.parse().unwrap())
    };
    lines.retain(|image, count| *count > limit(image));
    assert!(lines.is_empty(), "too long: {lines:?}");
}

/// Forks of one engine have the same file; one that is corrected alone would be noticed by nobody.
#[test]
fn files_that_images_share_are_the_same() {
    let images = Path::new(env!("CARGO_MANIFEST_DIR")).join("../images");
    for file in [
        "db/lib/backup.py",
        "db/lib/relay.cfg",
        "db/lib/relay.py",
        "db/lib/start-relay",
        "test/doors",
    ] {
        let read = |image: fs::DirEntry| fs::read(image.path().join(file)).ok();
        let all = fs::read_dir(&images).unwrap().map(Result::unwrap);
        let mut copies: Vec<_> = all.filter_map(read).collect();
        let count = copies.len();
        copies.sort();
        copies.dedup();
        assert_eq!(count - copies.len(), 1, "the two search engines' {file}");
    }
}
