//! Finds newer patch releases of pinned Maven and Go dependencies. Debian packages are updated by
//! every build.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::process::capture;
use super::store::Store;
use super::{packages, source};

/// Prints the available updates for each image.
///
/// # Errors
///
/// Fails if a dependency file cannot be read or a query fails.
pub fn outdated(store: &Store) -> Result<()> {
    let images = store.checkout().join("images");
    let sources = source::all(store)?.into_iter();
    for source in sources.filter(|source| source.folder.starts_with(&images)) {
        let mut newer = vec![];
        let mut is_known = false;
        for file in source.files()? {
            let path = source.folder.join(&file);
            let name = file.file_name().and_then(|name| name.to_str());
            is_known |= matches!(name, Some("pom.xml" | "go.mod"));
            match name {
                Some("pom.xml") => newer.extend(of_maven(&path)?),
                Some("go.mod") => newer.extend(of_go(&path)?),
                _ => {}
            }
        }
        if !is_known {
            newer.push("not checked: the image has neither pom.xml nor go.mod".to_owned());
        }
        for line in newer {
            println!("{:<14} {line}", source.name);
        }
    }
    Ok(())
}

fn of_maven(pom: &Path) -> Result<Vec<String>> {
    packages::ensure(&[("mvn", "maven")])?;
    let folder = tempfile::tempdir()?;
    let report = folder.path().join("report");
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--quiet", "--file"]).arg(pom);
    maven.arg("org.codehaus.mojo:versions-maven-plugin:2.18.0:display-dependency-updates");
    maven.arg(format!("-Dversions.outputFile={}", report.display()));
    maven.args(["-DallowMinorUpdates=false", "-DallowMajorUpdates=false"]);
    capture(&mut maven)?;
    let text = fs::read_to_string(&report).context("Maven wrote no report")?;
    let mut lines: Vec<String> = vec![];
    for line in text.lines().map(str::trim) {
        // A long name has its versions on the next line.
        match lines.last_mut() {
            Some(last) if last.ends_with("...") && line.contains("->") => {
                *last = format!("{} {line}", last.trim_end_matches('.').trim_end());
            }
            _ if line.contains("->") || line.ends_with("...") => lines.push(line.to_owned()),
            _ => {}
        }
    }
    Ok(lines)
}

fn of_go(module: &Path) -> Result<Vec<String>> {
    // Running `go list` in the module's directory would modify it.
    let folder = tempfile::tempdir()?;
    let text = fs::read_to_string(module)?;
    let required = text.split("exclude").next().unwrap_or_default();
    let mut newer = vec![];
    for line in required
        .lines()
        .filter(|line| !line.contains("// indirect"))
    {
        let mut words = line
            .split_whitespace()
            .skip_while(|word| *word == "require");
        let (Some(path), Some(version)) = (words.next(), words.next()) else {
            continue;
        };
        let Some((minor, _)) = version.rsplit_once('.').filter(|_| path.contains('/')) else {
            continue;
        };
        let mut go = Command::new("go");
        go.current_dir(&folder)
            .args(["list", "-m", "-versions", path]);
        let output = capture(&mut go)?;
        let mut patches = output.split_whitespace().filter(|known| {
            known.rsplit_once('.').is_some_and(|(of, _)| of == minor) && !known.contains('-')
        });
        if let Some(newest) = patches.next_back().filter(|newest| *newest != version) {
            newer.push(format!("{path} {version} -> {newest}"));
        }
    }
    Ok(newer)
}
