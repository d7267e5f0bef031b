//! Conventions for the files in `images/`.

use std::fs;
use std::path::Path;
use std::process::Command;

const COLUMNS: usize = 100;

#[test]
fn no_line_of_an_image_is_too_wide() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut git = Command::new("git");
    let listed = git.args(["ls-files", "images"]).current_dir(root);
    let listed = String::from_utf8(listed.output().unwrap().stdout).unwrap();
    assert!(!listed.is_empty());
    let mut wide = vec![];
    for file in listed.lines().filter(|it| it.matches('/').count() > 1) {
        let path = root.join(file);
        // Go generates its module files.
        let is_generated = file.ends_with("/go.sum") || file.ends_with("/go.mod");
        if path.is_symlink() || !path.exists() || is_generated {
            continue;
        }
        let text = fs::read_to_string(path).unwrap();
        let is_wide = |line: &&str| line.chars().count() > COLUMNS;
        wide.extend(
            text.lines()
                .find(is_wide)
                .map(|line| format!("{file}: {line}")),
        );
    }
    assert!(
        wide.is_empty(),
        "over {COLUMNS} columns:\n{}",
        wide.join("\n")
    );
}
