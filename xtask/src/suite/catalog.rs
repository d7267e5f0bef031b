//! Every job of the qualification: its name, its command and the files that its result depends on.
//!
//! Engines and e2e scenarios are discovered in the checkout, so a new one cannot be forgotten.

use std::fs;

use anyhow::Result;
use backlot_e2e::profile::{Profile, checkout};

use super::inputs;
use crate::e2e::{self, Scope};

/// Inputs of every job, as Git pathspecs.
const BUILD: &str = "*Cargo.toml Cargo.lock rust-toolchain.toml .cargo";
/// `images/shared` is absent, because an image's links to shared files are hashed by content.
const PRODUCT: &str = "crates/*/src/* test/testkit/src xtask/src/image standard/sdk";
const CONFORMANCE: &str = ":!crates/hub/src :!crates/cli/src :!crates/client/src :!crates/console/src \
                           :!crates/reaper/src \
                           :!images/*/test/applications* :!images/*/test/configurations.json \
                           :!images/*/test/source* images/extra.sh dev/images";
const END_TO_END: &str = "crates/console/assets deploy dev examples e2e/src e2e/browser e2e/fixtures xtask/src/e2e.rs xtask/src/install* \
                          :!crates/conform/src";

/// One command whose exit code is its result.
#[derive(Clone, Debug)]
pub struct Job {
    /// `GROUP/NAME`, or `GROUP/NAME/ENGINE` for a job that runs once per engine.
    pub name: String,
    /// Shell command, run in the checkout. `$XTASK` is this program.
    pub command: String,
    /// Git pathspecs of its inputs.
    inputs: Vec<String>,
}

impl Job {
    /// A job whose `inputs` are lists of pathspecs, separated by spaces.
    pub fn new(name: impl Into<String>, command: impl Into<String>, inputs: &[&str]) -> Self {
        let pathspecs = inputs.iter().chain([&BUILD]).flat_map(|it| it.split(' '));
        Self {
            name: name.into(),
            command: command.into(),
            inputs: pathspecs.map(str::to_owned).collect(),
        }
    }

    /// Returns a hash of the job's current input files, its command and the Cargo profile.
    ///
    /// # Errors
    ///
    /// Fails if the checkout cannot be read.
    pub fn hash(&self) -> Result<String> {
        let settings = format!("{} {}", self.command, crate::image::cargo_profile());
        inputs::hash(&checkout(), &self.inputs, &settings)
    }

    /// Whether each `/`-separated part of `filter` is a part of the job's name. For example,
    /// `e2e/acme` matches `e2e/smoke/acme`.
    pub fn matches(&self, filter: &str) -> bool {
        let is_in_name = |wanted| self.name.split('/').any(|part| part == wanted);
        filter.split('/').all(is_in_name)
    }

    /// Whether the job runs on the cluster that a worker keeps between jobs.
    pub fn uses_worker_cluster(&self) -> bool {
        self.command.contains("$WORKER_CLUSTER")
    }
}

/// All jobs, in the order in which they run.
///
/// # Errors
///
/// Fails if the checkout cannot be read.
pub fn all() -> Result<Vec<Job>> {
    let profiles = Profile::all()?;
    let mut jobs = vec![];
    for engine in engines()? {
        jobs.extend(conformance(&engine)?);
    }
    for profile in &profiles {
        for scenario in e2e::scenarios()? {
            if matches!(e2e::scope(&scenario), Scope::PerEngine(applies) if applies(profile)) {
                let name = format!("e2e/{scenario}/{}", profile.class);
                jobs.push(end_to_end(name, &scenario, profile));
            }
        }
    }
    jobs.extend(profiles.iter().flat_map(soak));
    // Scenarios that test the operator rather than an engine need only one engine.
    if let Some(profile) = profiles.iter().find(|profile| profile.is_quick()) {
        for scenario in e2e::scenarios()? {
            if !matches!(e2e::scope(&scenario), Scope::PerEngine(_)) {
                jobs.push(end_to_end(format!("e2e/{scenario}"), &scenario, profile));
            }
        }
        let engine = &profile.class;
        jobs.push(Job::new(
            "platform/oldest-kubernetes",
            format!(
                "BACKLOT_KUBERNETES=oldest \"$XTASK\" e2e --type {engine} --scenario smoke \
                 --scenario edits_reach_every_member --scenario changes_are_planned"
            ),
            &[PRODUCT, END_TO_END, &format!("e2e/tests images/{engine}")],
        ));
    }
    jobs.extend(
        OTHER_JOBS
            .iter()
            .map(|(name, command, inputs)| Job::new(*name, *command, inputs)),
    );
    Ok(jobs)
}

/// Name, command and inputs of the jobs that do not depend on the list of engines.
const OTHER_JOBS: &[(&str, &str, &[&str])] = &[
    (
        "kit/good-image",
        r#""$XTASK" image conform fake -- --level 2 --timeout 120"#,
        &[PRODUCT, CONFORMANCE],
    ),
    (
        "kit/broken-images",
        r#""$XTASK" image conform-selftest"#,
        &[PRODUCT, CONFORMANCE, "images"],
    ),
    (
        "platform/plain-build",
        r#""$XTASK" image check-plain-build"#,
        &[PRODUCT, "deploy/image .dockerignore"],
    ),
    (
        "platform/arm64",
        r#""$XTASK" image check-arm64"#,
        &[PRODUCT, "deploy/image"],
    ),
    (
        "platform/kstatus",
        "cargo test --locked --test operator kstatus -- --ignored",
        &[
            PRODUCT,
            "crates/operator dev/health deploy/argocd deploy/flux deploy/chart/crds",
        ],
    ),
    (
        "backup/object-stores",
        "dev/test-object-stores",
        &["crates/mover crates/api/src crates/standard/src dev/test-object-stores"],
    ),
    (
        "simulation/sweeps",
        r#"BACKLOT_SWEEP=full ELECTION_SEEDS=10000 "$XTASK" unit --profile qualify"#,
        &["crates test .config dev/images"],
    ),
    (
        "simulation/wrong-specs",
        "BACKLOT_SWEEP=full cargo test --locked --profile simulation -p backlot-operator \
         --test operator wrong_specs:: -- --nocapture",
        &[
            "crates/api crates/core crates/election crates/kubeio crates/member",
            "crates/operator crates/standard test",
        ],
    ),
    (
        "simulation/election-mutants",
        r#""$XTASK" mutants"#,
        &["crates/election test/testkit/src/fuzz.rs xtask/src/mutants.rs"],
    ),
    (
        "simulation/api-server",
        r#""$XTASK" e2e --scenario api_server_conformance"#,
        &["test/testkit crates/api/src dev"],
    ),
    (
        "local-cluster/selftest",
        r#""$XTASK" cluster selftest"#,
        &["dev"],
    ),
    (
        "local-cluster/cgroup-v2",
        r#"dev/cgroup-v2/run "$XTASK" cluster"#,
        &["dev"],
    ),
    (
        "local-cluster/csi",
        r#""$XTASK" cluster csi-sanity"#,
        &["dev/csi"],
    ),
];

/// Names of the engine images, sorted.
///
/// # Errors
///
/// Fails if the checkout cannot be read.
pub fn engines() -> Result<Vec<String>> {
    let mut names = vec![];
    for entry in fs::read_dir(checkout().join("images"))? {
        let entry = entry?;
        if entry.path().join("db/manifest.yaml").is_file() {
            names.push(entry.file_name().display().to_string());
        }
    }
    names.sort();
    Ok(names)
}

/// The manifest of an engine's image.
///
/// # Errors
///
/// Fails if the checkout cannot be read.
pub fn manifest(engine: &str) -> Result<serde_json::Value> {
    let path = checkout().join(format!("images/{engine}/db/manifest.yaml"));
    Ok(serde_norway::from_str(&fs::read_to_string(path)?)?)
}

/// One job per conformance level that the image claims. Level 0 is part of each.
fn conformance(engine: &str) -> Result<Vec<Job>> {
    let manifest = manifest(engine)?;
    let mut levels = vec![1, 2];
    levels.extend(manifest["backup"].is_object().then_some(3));
    levels.push(4);
    let links = &manifest["links"];
    let has_links = ["mirror", "peer"]
        .iter()
        .any(|family| links[family].is_object());
    levels.extend(has_links.then_some(5));
    let job = |level| {
        Job::new(
            format!("conformance/level-{level}/{engine}"),
            format!(r#""$XTASK" image conform {engine} -- --only L{level}"#),
            &[PRODUCT, CONFORMANCE, &format!("images/{engine}")],
        )
    };
    Ok(levels.into_iter().map(job).collect())
}

/// One job per stress workload, so that an interrupted soak resumes.
fn soak(profile: &Profile) -> impl Iterator<Item = Job> {
    let engine = &profile.class;
    profile.stress.keys().map(move |workload| {
        Job::new(
            format!("soak/{workload}/{engine}"),
            format!(
                r#""$XTASK" soak --type {engine} --workload {workload} --cluster $WORKER_CLUSTER"#
            ),
            &[
                PRODUCT,
                END_TO_END,
                &format!("xtask/src/soak xtask/src/disruption.rs images/{engine}"),
            ],
        )
    })
}

fn end_to_end(name: String, scenario: &str, profile: &Profile) -> Job {
    let engine = &profile.class;
    let mut command = format!(r#""$XTASK" e2e --type {engine} --scenario {scenario}"#);
    let mut inputs = format!("e2e/tests/{scenario}* images/{engine}");
    match e2e::scope(scenario) {
        Scope::OwnCluster => inputs += " xtask/src Makefile docs/install.md",
        Scope::PerEngine(_) | Scope::Once => command += " --cluster $WORKER_CLUSTER",
    }
    if scenario == "tutorial" {
        inputs += " docs/tutorial.md";
    }
    Job::new(name, command, &[PRODUCT, END_TO_END, &inputs])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_and_every_engine_has_a_job() {
        let jobs = all().unwrap();
        for name in [e2e::scenarios().unwrap(), engines().unwrap()].concat() {
            assert!(jobs.iter().any(|job| job.matches(&name)), "{name}");
        }
    }

    #[test]
    fn every_input_matches_a_file() {
        let hash = |pathspec: String| inputs::hash(&checkout(), &[pathspec], "").unwrap();
        let empty = hash("no-such-file".to_owned());
        let pathspecs = all().unwrap().into_iter().flat_map(|job| job.inputs);
        for pathspec in pathspecs.collect::<std::collections::BTreeSet<_>>() {
            assert_ne!(hash(pathspec.replace(":!", "")), empty, "{pathspec}");
        }
    }

    #[test]
    fn a_filter_matches_whole_parts_of_a_name() {
        let job = Job::new("e2e/smoke/acme", "true", &[]);
        assert!(job.matches("acme") && job.matches("e2e/acme") && job.matches(&job.name));
        assert!(!job.matches("acm") && !job.matches("conformance/acme"));
    }
}
