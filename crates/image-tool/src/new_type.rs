//! `backlot-image new-type`: scaffolds an image that passes the static conformance checks but has
//! no engine yet.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use backlot_standard::verb::Verb;

/// Maximum length of an engine name (SPEC §3).
const MAX_NAME_LENGTH: usize = 32;
/// Template files: path, content with `@NAME@` as a placeholder, and whether the file is
/// executable.
const FILES: &[(&str, &str, bool)] = &[
    (
        "Containerfile",
        include_str!("../template/Containerfile"),
        false,
    ),
    ("README.md", include_str!("../template/README.md"), false),
    (
        "db/manifest.yaml",
        include_str!("../template/db/manifest.yaml"),
        false,
    ),
    (
        "db/lib/sdk.sh",
        include_str!("../../../standard/sdk/sdk.sh"),
        false,
    ),
    (
        "db/lib/verbs",
        include_str!("../template/db/lib/verbs"),
        true,
    ),
    (
        "db/test/workload",
        include_str!("../template/db/test/workload"),
        true,
    ),
];

/// The required verbs. Each is a symlink to a single script.
const VERBS: &[Verb] = &[Verb::Render, Verb::Health, Verb::Role];

/// Creates the scaffold in `parent/name` and returns instructions for the next steps.
///
/// # Errors
///
/// Fails if the name is invalid, the directory exists, or a file cannot be written.
pub fn scaffold(name: &str, parent: &Path) -> Result<String> {
    let is_valid_name = name.len() <= MAX_NAME_LENGTH
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if !is_valid_name {
        bail!(
            "`{name}` is not a valid type name: use a-z, 0-9 and -, beginning with a letter, at most \
             {MAX_NAME_LENGTH} characters"
        );
    }
    let folder = parent.join(name);
    fs::create_dir(&folder).with_context(|| {
        format!(
            "cannot create {}: choose another name, or another parent directory with --in",
            folder.display()
        )
    })?;
    for (path, text, is_executable) in FILES {
        let file = folder.join(path);
        fs::create_dir_all(file.parent().unwrap_or(&folder))?;
        fs::write(&file, text.replace("@NAME@", name))
            .with_context(|| format!("cannot write {}", file.display()))?;
        let mode = if *is_executable { 0o755 } else { 0o644 };
        fs::set_permissions(&file, fs::Permissions::from_mode(mode))?;
    }
    let verbs = folder.join("db/verbs");
    fs::create_dir(&verbs)?;
    for verb in VERBS {
        symlink("../lib/verbs", verbs.join(verb.name()))
            .with_context(|| format!("cannot create symlinks in {}", verbs.display()))?;
    }
    let folder = folder.display();
    Ok(format!(
        "Created {folder}. Next: install the engine in {folder}/Containerfile, return its command \
         line from `render` in {folder}/db/lib/verbs, then run\n  \
         podman build -t {name}:dev {folder} && backlot-image conform {name}:dev --level 1"
    ))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use backlot_standard::result::{HealthOutput, RenderOutput, RoleOutput, VerbResult};

    use super::*;

    #[test]
    fn scaffold_has_valid_manifest_and_executable_verbs() {
        let parent = tempfile::tempdir().unwrap();
        let message = scaffold("acme-2", parent.path()).unwrap();
        assert!(
            message.contains("backlot-image conform acme-2:dev"),
            "{message}"
        );
        let folder = parent.path().join("acme-2");
        let report = crate::manifest::check(&folder.join("db/manifest.yaml")).unwrap();
        assert!(report.is_valid, "{}", report.text);
        for verb in ["render", "health", "role"] {
            let mode = fs::metadata(folder.join("db/verbs").join(verb))
                .unwrap()
                .permissions()
                .mode();
            assert_eq!(mode & 0o777, 0o755);
        }
        for (path, ..) in FILES {
            assert!(
                !fs::read_to_string(folder.join(path))
                    .unwrap()
                    .contains("@NAME@"),
                "{path}"
            );
        }
        assert!(
            format!("{:#}", scaffold("acme-2", parent.path()).unwrap_err())
                .contains("choose another name")
        );
    }

    /// Calls a scaffolded verb as the agent would, except for the library path.
    fn call(folder: &Path, verb: Verb) -> VerbResult {
        let library = folder.join("db/lib");
        let program = fs::read_to_string(folder.join("db/verbs").join(verb.name())).unwrap();
        let program = program.replace("/db/lib", library.to_str().unwrap());
        let result = folder.join("result");
        let settings = folder.join("settings");
        fs::write(&settings, "log_level\trestart\tstring\tinfo\n").unwrap();
        let output = Command::new("/bin/sh")
            .args(["-euc", &program])
            .env("DB_VERB", verb.name())
            .env("DB_SELF_NAME", "acme-0.acme")
            .env("DB_SETTINGS", settings)
            .env("DB_SCRATCH", folder)
            .env("DB_RESULT", &result)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&fs::read(result).unwrap()).unwrap()
    }

    #[test]
    fn scaffold_verbs_return_valid_output() {
        let parent = tempfile::tempdir().unwrap();
        scaffold("acme", parent.path()).unwrap();
        let folder = parent.path().join("acme");
        let output = |verb| call(&folder, verb).output.unwrap();
        let rendered: RenderOutput = serde_json::from_value(output(Verb::Render)).unwrap();
        assert_eq!(rendered.argv[0], "/usr/bin/acme");
        let conf = fs::read_to_string(folder.join("acme.conf")).unwrap();
        assert!(conf.ends_with("log_level = info\n"), "{conf}");
        let health: HealthOutput = serde_json::from_value(output(Verb::Health)).unwrap();
        let role: RoleOutput = serde_json::from_value(output(Verb::Role)).unwrap();
        assert!(!health.ready && !role.writable);
    }

    #[test]
    fn bad_names_write_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["", "Acme", "1st", "a/b", "../a", &"a".repeat(33)] {
            assert!(
                scaffold(name, parent.path())
                    .unwrap_err()
                    .to_string()
                    .contains("not a valid type name"),
                "{name}"
            );
        }
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }
}
