//! Runs the conformance kit on images of the checkout, with the container engine of the project's
//! own store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use backlot_e2e::profile::Profile;
use serde_json::Value;

use super::build::build_source;
use super::engine::Engine;
use super::process;
use super::source::Source;
use super::store::Store;
use super::{binaries, packages, source};
use crate::cargo::cargo;

/// A short selection of checks, for use while an image is edited.
const QUICK: &str = "bootstraps-although-killed-midway,joins-although-killed-midway,another-member-leads,\
                     no-secret-is-seen,extra-test-passes";

/// Paths of the conformance kit, the agent and the container engine.
pub struct Kit {
    program: PathBuf,
    agent: PathBuf,
    engine: PathBuf,
}

impl Kit {
    /// Builds the kit and the agent, unless the folder `BACKLOT_BINARIES` provides them.
    ///
    /// # Errors
    ///
    /// Fails if the kit cannot be built or run, or reports a failure.
    pub fn ready(store: &Store) -> Result<Self> {
        let engine = store.path("engine/podman");
        if let Some(folder) = std::env::var_os("BACKLOT_BINARIES").map(PathBuf::from) {
            let [program, agent] = ["backlot-image", "backlot-agent"].map(|it| folder.join(it));
            return Ok(Self {
                program,
                agent,
                engine,
            });
        }
        let [agent] = &binaries::build(&["backlot-agent".to_owned()])?[..] else {
            bail!("no agent was built")
        };
        let mut cargo = cargo();
        cargo.args(["build", "--quiet", "--locked", "--bin", "backlot-image"]);
        process::run_attached(&mut cargo)?;
        let program = std::env::current_exe()?.with_file_name("backlot-image");
        Ok(Self {
            program,
            agent: agent.clone(),
            engine,
        })
    }

    /// Names of the checks that need a running engine.
    ///
    /// # Errors
    ///
    /// Fails if the kit cannot be built or run, or reports a failure.
    pub fn names(&self) -> Result<Vec<String>> {
        let listed = process::capture(Command::new(&self.program).args(["conform", "--list"]))?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    /// Builds the command that tests the image `reference`.
    pub fn command(&self, reference: &str, results: &Path, arguments: &[String]) -> Command {
        let mut command = Command::new(&self.program);
        command
            .arg("conform")
            .arg(reference)
            .arg("--engine")
            .arg(&self.engine)
            .arg("--agent")
            .arg(&self.agent);
        command.arg("--results").arg(results).args(arguments);
        command
    }
}

/// Returns the conformance kit arguments that select only the [`QUICK`] checks.
pub fn quick() -> Vec<String> {
    ["--level", "2", "--only", QUICK].map(str::to_owned).into()
}

/// Builds each image in `names` and runs the conformance kit on it with `arguments`. If an image
/// has a `test/extra` program, the kit also runs that program.
///
/// # Errors
///
/// Fails if the kit or an image cannot be built, the kit cannot run, or a check fails.
pub fn conform(store: &Store, names: &[String], arguments: &[String]) -> Result<()> {
    let kit = Kit::ready(store)?;
    let engine = Engine::ready(store)?;
    let mut failed = vec![];
    for name in names {
        let source = source::find(store, name)?;
        let built = build_source(store, &source.for_tests())?;
        engine.give(&built)?;
        // Several levels of one image can run at the same time.
        let results = format!("target/conform/{name}-{}", std::process::id());
        let results = store.checkout().join(results);
        let mut command = kit.command(&built.by_content(), &results, arguments);
        let extra = source.folder.join("test/extra");
        if extra.is_file() {
            packages::ensure(&[("jq", "jq")])?;
            command.arg("--extra").arg(extra);
            let imports = fs::read_to_string(source.folder.join("test/imports"));
            if imports.is_ok_and(|it| it.contains("$SOURCE_IMAGE")) {
                let server = format!("{}-source", name.split('@').next().unwrap_or(name));
                let server = build_source(store, &source::find(store, &server)?)?;
                engine.give(&server)?;
                command.env("SOURCE_IMAGE", server.by_content());
            }
        }
        if let Some(previous) = upgrade_source(&source, name, arguments)? {
            let previous = build_source(store, &source::find(store, &previous)?.for_tests())?;
            engine.give(&previous)?;
            command.arg("--upgrade-from").arg(previous.by_content());
        }
        let status = command.status();
        match status
            .with_context(|| format!("cannot start {}", kit.program.display()))?
            .code()
        {
            Some(0) => {}
            Some(1) => failed.push(format!("{name}{}", failures(&results)?)),
            _ => bail!("the conformance kit could not work on {name}"),
        }
    }
    if failed.is_empty() {
        Ok(())
    } else {
        bail!("not conformant: {}", failed.join("; "))
    }
}

/// Returns the image from which the upgrade check starts, if `arguments` include that check: the
/// older version that `test/e2e.json` names, or else another build of the default version.
fn upgrade_source(source: &Source, name: &str, arguments: &[String]) -> Result<Option<String>> {
    let has = |part: &str| arguments.iter().any(|it| it.contains(part));
    let is_selected = has("L4") || has("upgrade-") || !(has("--only") || has("--level"));
    if !is_selected || source.version.is_none() || name.contains('@') {
        return Ok(None);
    }
    let has_profile = source.folder.join("test/e2e.json").is_file();
    let profile = has_profile.then(|| Profile::read(name)).transpose()?;
    let old = profile.and_then(|it| it.upgrade).map(|[old, _]| old);
    let version = old.as_deref().unwrap_or(source::REBUILD);
    Ok(Some(format!("{name}@{version}")))
}

/// Summarizes the failed checks for the final error, because often only the end of a long log is
/// available.
fn failures(results: &Path) -> Result<String> {
    let found: Value = serde_json::from_slice(&fs::read(results.join("results.json"))?)?;
    let mut failures = vec![String::new()];
    for outcome in found["outcomes"].as_array().into_iter().flatten() {
        let of = |field: &str| outcome[field].as_str().unwrap_or_default().trim();
        // Omit follow-up failures, which would hide the cause.
        let is_cause = !of("reason").starts_with("check not run");
        if is_cause && matches!(of("verdict"), "failed" | "notTested") {
            failures.push(format!("{}: {}", of("check"), of("reason")));
        }
    }
    Ok(failures.join("\n  "))
}
