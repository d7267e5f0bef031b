//! Repository-wide rules that the compiler cannot check: dependencies between crates, purity,
//! forbidden words and paths, and links in documents.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Maximum size of a tracked file.
const MAX_FILE_BYTES: u64 = 256 << 10;

/// What each crate may depend on in the workspace; for `conform` and `kubeio` see docs/adr/0009 and
/// 0012.
const ALLOWED_DEPENDENCIES: &str = "
standard:
api: standard
core: api standard
election:
member: election standard
agent: election member standard
kubeio:
mover: api standard
reaper: api kubeio
operator: api core kubeio standard
conform: api core mover operator standard testkit
client: api core kubeio standard
console: api client core kubeio standard
hub: api client console core kubeio standard
cli: api client console core kubeio mover standard
image-tool: conform standard
testkit: member standard
scale-bench: api standard testkit
e2e: dev-cluster standard
dev-cluster:
xtask: dev-cluster e2e standard
";

/// APIs that the pure crates must not use: IO, clocks, randomness and the environment.
const IMPURE: &[&str] = &[
    "tokio::",
    "std::env",
    "std::fs",
    "std::net",
    "std::process",
    "SystemTime",
    "Instant::now",
    "Timestamp::now",
    "Zoned::now",
    "rand::",
    "kube::Client",
    "kube::client",
    "kube::runtime",
    "kube::Api<",
];

const ENGINES: &str = "cassandra consul couchbase elasticsearch kafka mongodb opensearch postgres postgresql \
                       rabbitmq redis valkey zookeeper";

/// Paths that may name engines: images, examples, test results and documentation.
const ENGINES_ALLOWED: &[&str] = &[
    "images/",
    "examples/",
    "docs/",
    "dev/images/",
    "standard/appendix-b.md",
    "README.md",
    "CHANGELOG.md",
    "qualification.jsonl",
];

/// Machine-specific paths, package registry hosts, and markers of unfinished work.
const FORBIDDEN: &str = "
    /home/ /root/ /Users/
    crates.io/ static.crates.io proxy.golang.org registry.npmjs.org pypi.org files.pythonhosted.org
    repo1.maven.org repo.maven.apache.org deb.debian.org security.debian.org
    anaconda.org anaconda.com prefix.dev
    TODO FIXME XXX HACK
";

/// File names that do not describe their content.
const EMPTY_NAMES: &str = "util utils common helper helpers manager misc";

fn root() -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// Every file of the repository, committed or about to be, relative to its root.
fn files() -> Vec<String> {
    let listed = Command::new("git")
        .args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ])
        .current_dir(root())
        .output()
        .expect("git is needed to list the repository's files");
    assert!(
        listed.status.success(),
        "git ls-files failed: {}",
        String::from_utf8_lossy(&listed.stderr)
    );
    let names: BTreeSet<String> = String::from_utf8(listed.stdout)
        .unwrap()
        .split('\0')
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    names
        .into_iter()
        .filter(|name| root().join(name).is_file())
        .collect()
}

/// Returns the name and content of each text file, except lock files and the license.
fn texts() -> impl Iterator<Item = (String, String)> {
    let written_by_tools = |name: &str| {
        let locks = ["Cargo.lock", "go.sum", "package-lock.json"];
        locks.iter().any(|lock| name.ends_with(lock)) || name == "LICENSE"
    };
    files()
        .into_iter()
        .filter(move |name| !written_by_tools(name))
        .filter_map(|name| {
            let text = fs::read_to_string(root().join(&name)).ok()?;
            Some((name, text))
        })
}

fn extension(name: &str) -> &str {
    Path::new(name)
        .extension()
        .and_then(|extension| extension.to_str())
        .unwrap_or_default()
}

fn assert_none(findings: &[String], remedy: &str) {
    assert!(
        findings.is_empty(),
        "{} found:\n  {}\n{remedy}",
        findings.len(),
        findings.join("\n  ")
    );
}

#[test]
fn crate_dependencies_match_the_architecture() {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "cargo metadata failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let ours: BTreeSet<&str> = packages
        .iter()
        .map(|package| package["name"].as_str().unwrap())
        .collect();
    let short = |name: &str| name.trim_start_matches("backlot-").to_owned();
    let mut findings = vec![];
    for package in packages {
        let name = short(package["name"].as_str().unwrap());
        let mut rows = ALLOWED_DEPENDENCIES
            .lines()
            .filter_map(|row| row.split_once(':'));
        let Some((_, allowed)) = rows.find(|(known, _)| *known == name) else {
            findings.push(format!("{name} has no row in ALLOWED_DEPENDENCIES"));
            continue;
        };
        for dependency in package["dependencies"].as_array().unwrap() {
            let to = dependency["name"].as_str().unwrap();
            let shipped = dependency["kind"].as_str() != Some("dev");
            let mut allowed = allowed.split(' ');
            if shipped && ours.contains(to) && !allowed.any(|known| known == short(to)) {
                findings.push(format!("{name} depends on {to}"));
            }
        }
    }
    assert_none(
        &findings,
        "Move the code to a crate that may have this dependency, or justify it in docs/adr.",
    );
}

#[test]
fn pure_crates_use_no_io_or_clock() {
    let mut findings = vec![];
    for (name, text) in texts() {
        let pure = ["api", "core", "election", "member", "standard"];
        let pure = pure.map(|name| format!("crates/{name}/src/"));
        if !pure.iter().any(|folder| name.starts_with(folder.as_str())) || extension(&name) != "rs"
        {
            continue;
        }
        for (number, line) in lines_of_code(&text) {
            findings.extend(
                IMPURE
                    .iter()
                    .filter(|word| line.contains(*word))
                    .map(|word| format!("{name}:{number}: {word}")),
            );
        }
    }
    assert_none(
        &findings,
        "Hand the value in as an argument; IO belongs into the operator's read and apply stages.",
    );
}

/// A user who pastes a command without `-n` acts on a Database of the same name in another namespace.
#[test]
fn suggested_commands_have_a_namespace() {
    let cluster_scoped = "backlot fleet|backlot ui|backupstore|databaseclass|databaseimage|\
                          fleetsite|get pv |config view|create token";
    let mut findings = vec![];
    for (name, text) in texts() {
        let crates = ["cli", "client", "console", "core"].map(|it| format!("crates/{it}/src/"));
        let is_source = extension(&name) == "rs" && !name.ends_with("tests.rs");
        if !is_source || !crates.iter().any(|it| name.starts_with(it)) {
            continue;
        }
        // Joins the lines of a string literal.
        let code = lines_of_code(&text).map(|(_, line)| line.trim().to_owned() + "\n");
        let code = code.collect::<String>().replace("\\\n", "");
        let commands = code.lines().flat_map(|it| it.split("kubectl ").skip(1));
        for command in commands {
            let subcommands = [
                "annotate", "backlot", "delete", "describe", "get", "label", "patch",
            ];
            if subcommands.iter().any(|it| command.starts_with(it))
                && !command.contains(" -n ")
                && !cluster_scoped.split('|').any(|it| command.contains(it))
            {
                findings.push(format!("{name}: kubectl {command}"));
            }
        }
    }
    assert_none(&findings, "Add -n with the object's namespace.");
}

#[test]
fn no_engine_is_named_outside_its_image() {
    let mut findings = vec![];
    for (name, text) in texts() {
        let test_data = name.contains("/tests/") && extension(&name) != "rs";
        if test_data
            || ENGINES_ALLOWED
                .iter()
                .any(|allowed| name.starts_with(allowed))
            || names_engines_on_purpose(&name)
        {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let lower = line.to_lowercase();
            let words = lower.split(|c: char| !c.is_ascii_alphanumeric());
            findings.extend(
                words
                    .filter(|word| ENGINES.split(' ').any(|engine| engine == *word))
                    .map(|word| format!("{name}:{}: {word}", number + 1)),
            );
        }
    }
    assert_none(
        &findings,
        "Say it in general terms, in a manifest, or in test data. The example engine is \
         called acme.",
    );
}

/// Whether the file `name` may mention database engines because it lists their names: this test and
/// the Clippy configuration.
fn names_engines_on_purpose(name: &str) -> bool {
    name == "xtask/tests/tidy.rs" || name == "clippy.toml"
}

#[test]
fn no_forbidden_words_or_paths() {
    let mut findings = vec![];
    for (name, text) in texts().filter(|(name, _)| name != "xtask/tests/tidy.rs") {
        for (number, line) in text.lines().enumerate() {
            let found = FORBIDDEN
                .split_whitespace()
                .filter(|word| contains_at_word_start(line, word));
            findings.extend(found.map(|word| format!("{name}:{}: {word}", number + 1)));
        }
    }
    assert_none(
        &findings,
        "Use relative paths, the machine's own configuration, and finished code.",
    );
}

/// Whether `word` occurs in `line` at the start of a word, and not in the middle of a path.
fn contains_at_word_start(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + word.len()..].chars().next();
        let whole =
            !word.ends_with(char::is_alphanumeric) || !after.is_some_and(char::is_alphanumeric);
        whole && !before.is_some_and(|c| c.is_alphanumeric() || matches!(c, '_' | '}' | '*'))
    })
}

#[test]
fn only_text_of_a_readable_size_is_tracked() {
    let mut findings = vec![];
    for name in files() {
        let path = root().join(&name);
        if path.is_dir() {
            // A link to a directory whose files are listed under their own names.
            continue;
        }
        let bytes = fs::metadata(&path).unwrap().len();
        if bytes > MAX_FILE_BYTES {
            findings.push(format!("{name}: {bytes} bytes"));
        } else if fs::read_to_string(&path).is_err() && !name.starts_with("docs/screenshots/") {
            findings.push(format!("{name}: no text"));
        }
    }
    assert_none(
        &findings,
        "Remove what a build left, and name it in .gitignore; large data is made by its test.",
    );
}

#[test]
fn file_names_are_descriptive() {
    let findings: Vec<String> = files()
        .into_iter()
        .filter(|name| {
            Path::new(name).components().any(|part| {
                let stem = Path::new(&part).file_prefix().unwrap_or_default();
                EMPTY_NAMES.split(' ').any(|empty| stem == empty)
            })
        })
        .collect();
    assert_none(&findings, "Name a module after what it does.");
}

#[test]
fn every_rust_file_has_module_docs() {
    let findings: Vec<String> = texts()
        .filter(|(name, text)| {
            extension(name) == "rs" && !name.ends_with("_tests.rs") && !text.starts_with("//! ")
        })
        .map(|(name, _)| name)
        .collect();
    assert_none(&findings, "Start the file with a `//!` module comment.");
}

#[test]
fn local_links_resolve() {
    let mut findings = vec![];
    for (name, text) in texts().filter(|(name, _)| extension(name) == "md") {
        for target in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            let path = target.split('#').next().unwrap_or_default();
            if path.is_empty() || path.contains("://") || path.starts_with("mailto:") {
                continue;
            }
            let folder = Path::new(&name).parent().unwrap();
            if !root().join(folder).join(path).exists() {
                findings.push(format!("{name}: {target}"));
            }
        }
    }
    assert_none(&findings, "Correct the link.");
}

#[test]
fn architecture_references_exist() {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let (_, section) = text.split_once("## Where do I").unwrap();
    let rows = section
        .split("\n## ")
        .next()
        .unwrap()
        .lines()
        .filter(|line| line.starts_with('|'));
    let mut findings = vec![];
    let mut count = 0;
    for row in rows.skip(2) {
        let cells: Vec<&str> = row.trim_matches('|').split(" | ").collect();
        let [_, files, names] = cells[..] else {
            panic!("three cells: {row}")
        };
        let words = files.split([' ', ',']).filter(|word| word.contains('/'));
        let code: String = words
            .map(|file| fs::read_to_string(root().join(file)).unwrap_or_default())
            .collect();
        for name in names.split('`').skip(1).step_by(2) {
            count += 1;
            let kinds = ["fn ", "struct ", "const ", "trait ", "enum "];
            if !kinds
                .iter()
                .any(|kind| code.contains(&format!("{kind}{name}")))
            {
                findings.push(format!("{name} in {files}"));
            }
        }
    }
    assert!(count > 5);
    assert_none(
        &findings,
        "Correct the section `Where do I` of ARCHITECTURE.md.",
    );
}

/// Returns the numbered non-comment lines before the module's tests.
fn lines_of_code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let code = text
        .lines()
        .enumerate()
        .take_while(|(_, line)| line.trim() != "#[cfg(test)]");
    code.filter(|(_, line)| !line.trim_start().starts_with("//"))
        .map(|(index, line)| (index + 1, line))
}

#[test]
fn matchers_detect_violations() {
    assert!(
        contains_at_word_start("see /Users/x", "/Users/")
            && contains_at_word_start("\"/home/me\"", "/home/")
    );
    assert!(
        !contains_at_word_start("/run/db/home/x", "/home/")
            && !contains_at_word_start("mktemp XXXXXX", "XXX")
    );
    let code: Vec<_> = lines_of_code("a\n// tokio::\nb\n#[cfg(test)]\nc").collect();
    assert_eq!(code, [(1, "a"), (3, "b")]);
}
