//! Configurations from users of other operators are accepted, and their values are in effect.
//!
//! `images/ENGINE/test/configurations.json` lists the cases. Each replaces the previous one in a
//! running Database, unless it needs another version.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::load::Load;
use backlot_e2e::profile::Profile;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Case {
    /// Where the configuration comes from.
    source: String,
    /// The engine version, if it is not the default.
    version: Option<String>,
    /// The value of `spec.config`.
    config: Value,
    /// Contents of `spec.files`, by name.
    #[serde(default)]
    files: BTreeMap<String, String>,
    /// Input for the engine's shell, and text that its output must contain.
    #[serde(default)]
    seen: Vec<[String; 2]>,
    /// A command for each member's container, and text that its output must contain.
    #[serde(default)]
    on_every_member: Vec<[String; 2]>,
}

#[test]
fn translated_configurations_are_read_back_from_the_engine() -> Result<()> {
    for profile in &profiles()? {
        let Some(cases) = profile.script("configurations.json") else {
            continue;
        };
        let cases: Vec<Case> = serde_json::from_str(&cases)?;
        for cases in cases.chunk_by(|one, next| one.version == next.version) {
            run_cases(profile, cases)?;
        }
    }
    Ok(())
}

/// Applies cases of the same version to one Database.
fn run_cases(profile: &Profile, cases: &[Case]) -> Result<()> {
    let Some(fixture) = fixture(&format!("config-{}", profile.class))? else {
        return Ok(());
    };
    let class = match &cases[0].version {
        Some(version) => fixture.class_with_version(profile, version)?,
        None => profile.class.clone(),
    };
    let load = Load::new(&fixture, profile, &json!({"className": class}))?;
    for (index, case) in cases.iter().enumerate() {
        apply(&load, &class, index, case)
            .and_then(|()| read_back(&load, case))
            .with_context(|| case.source.clone())?;
    }
    load.database.verify(1, 20)?;
    fixture.clean_up()
}

/// Applies a case. Its files come from a Secret or a ConfigMap in turn.
fn apply(load: &Load, class: &str, index: usize, case: &Case) -> Result<()> {
    let (database, kubectl) = (&load.database, &load.database.kubectl);
    let (kind, data, reference) = [
        ("Secret", "stringData", "secretKeyRef"),
        ("ConfigMap", "data", "configMapKeyRef"),
    ][index % 2];
    let source = format!("case-{index}");
    let metadata = json!({"name": source, "labels": {"backlot.dev/readable": "true"}});
    let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, data: case.files});
    kubectl.apply(&object.to_string())?;
    let file = |name| json!({"name": name, reference: {"name": source, "key": name}});
    let mut manifest = database.manifest(load.members);
    manifest["spec"]["className"] = json!(class);
    manifest["spec"]["config"] = case.config.clone();
    manifest["spec"]["files"] = case.files.keys().map(file).collect();
    kubectl.apply(&manifest.to_string())?;
    database.wait_ready(load.members)
}

fn read_back(load: &Load, case: &Case) -> Result<()> {
    for [input, expected] in &case.seen {
        let output = load.shell(input)?;
        ensure!(output.contains(expected), "{input}: {output}");
    }
    for member in load.database.members()? {
        for [command, expected] in &case.on_every_member {
            let exec = ["exec", &member, "-c", "engine", "--", "sh", "-c", command];
            let output = load.database.kubectl.run(&exec)?;
            ensure!(output.contains(expected), "{member}: {command}: {output}");
        }
    }
    Ok(())
}
