//! Conformance checks of level 0: static checks that do not run the engine.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use backlot_standard::layout;
use backlot_standard::manifest::Manifest;
use backlot_standard::verb::Verb;
use serde_json::Value;

use crate::archive::{self, Entry};
use crate::claims::Claims;
use crate::engine::Engine;

/// Label that marks an image as containing a stand-in instead of the real engine.
const TESTED_WITH: &str = "dev.backlot.tested-with";

/// The metadata and files of an image.
pub struct InspectedImage {
    config: Value,
    files: Vec<Entry>,
    /// Id of the image.
    pub id: String,
}

impl InspectedImage {
    /// Inspects an image, pulling it if necessary.
    ///
    /// # Errors
    ///
    /// Fails if the image cannot be pulled, inspected or exported.
    pub fn of(engine: &Engine, image: &str) -> Result<Self> {
        let inspect = || engine.run(["image", "inspect", image]);
        let text = inspect().or_else(|_| {
            engine.run(["pull", image]).with_context(|| {
                format!("the image {image} is not available locally and cannot be pulled")
            })?;
            inspect()
        })?;
        let inspected: Value = serde_json::from_str(&text)
            .context("cannot parse the output of the container engine's `image inspect` command")?;
        let inspected = inspected[0].clone();
        let id = inspected["Id"]
            .as_str()
            .unwrap_or_default()
            .trim_start_matches("sha256:")
            .to_owned();
        // Do not run the image: it may have no shell, or be built for another architecture.
        let files = archive::files(engine, image, layout::MANIFEST)?;
        Ok(Self {
            config: inspected,
            files,
            id,
        })
    }

    /// Returns the capabilities that the image claims.
    ///
    /// # Errors
    ///
    /// Fails if the manifest is missing or invalid.
    pub fn claims(&self) -> Result<Claims> {
        let file = self
            .files
            .iter()
            .find(|(path, ..)| path == layout::MANIFEST);
        let (.., content) = file.with_context(|| {
            format!(
                "the image has no {} file. Add the image manifest at that path",
                layout::MANIFEST
            )
        })?;
        let manifest: Manifest =
            serde_norway::from_slice(content).with_context(|| layout::MANIFEST.to_owned())?;
        let problems: Vec<String> = manifest.check().iter().map(ToString::to_string).collect();
        ensure!(
            problems.is_empty(),
            "{}: {}",
            layout::MANIFEST,
            problems.join("; ")
        );
        let has = |expected: &str| self.files.iter().any(|(path, ..)| path == expected);
        let verb = |verb: &Verb| has(&format!("{}/{}", layout::VERBS_DIR, verb.name()));
        let verbs = Verb::ALL.iter().copied().filter(verb).collect();
        let has_workload = has("/db/test/workload");
        Ok(Claims {
            manifest,
            verbs,
            has_workload,
            extra: None,
            upgrade_from: None,
        })
    }

    /// Returns the `dev.backlot.tested-with` label, or `engine` if it is not set.
    pub fn tested_with(&self) -> String {
        self.config["Config"]["Labels"][TESTED_WITH]
            .as_str()
            .unwrap_or("engine")
            .to_owned()
    }

    /// Checks the image's architecture.
    ///
    /// # Errors
    ///
    /// Fails if it differs from the host's.
    pub fn architecture(&self) -> Result<()> {
        let image = self.config["Architecture"].as_str().unwrap_or_default();
        let host = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        ensure!(
            image == host,
            "the image is built for {image}, but this machine is {host}. Build or pull the image \
             for {host}"
        );
        Ok(())
    }

    /// Checks the image's labels.
    ///
    /// # Errors
    ///
    /// Fails if a label differs from the manifest.
    pub fn labels(&self, claims: &Claims) -> Result<()> {
        let manifest = &claims.manifest;
        let expected = [
            ("standard", &manifest.standard),
            ("engine", &manifest.engine),
            ("version", &manifest.version),
        ];
        for (label, value) in expected {
            let found = self.config["Config"]["Labels"][format!("dev.backlot.{label}")]
                .as_str()
                .unwrap_or_default();
            // A version that the build reads from the engine cannot become a label.
            let is_optional = label == "version" && manifest.is_written_for("0.13");
            ensure!(
                found == value || is_optional && found.is_empty(),
                "the image label dev.backlot.{label} is {found:?}, but the manifest has {value:?}. Set both to the same value"
            );
        }
        Ok(())
    }

    /// Checks the image's `USER`.
    ///
    /// # Errors
    ///
    /// Fails if the user is not a non-zero numeric ID.
    pub fn user(&self) -> Result<()> {
        let user = self.config["Config"]["User"].as_str().unwrap_or_default();
        let number: Option<u32> = user.split(':').next().and_then(|user| user.parse().ok());
        let is_non_root = number.is_some_and(|number| number != 0);
        ensure!(
            is_non_root,
            "the image's USER is {user:?}: it must be a number other than 0, so that Kubernetes \
             can verify that the container does not run as root"
        );
        Ok(())
    }

    /// Checks the files in the verbs directory.
    ///
    /// # Errors
    ///
    /// Fails if a required verb is missing, or a file is not a known verb that all users can
    /// execute.
    pub fn verbs(&self, claims: &Claims) -> Result<()> {
        let missing = [Verb::Render, Verb::Health, Verb::Role]
            .into_iter()
            .filter(|verb| !claims.has(*verb));
        let missing: Vec<&str> = missing.map(Verb::name).collect();
        ensure!(
            missing.is_empty(),
            "the image lacks required commands: {}. Add them as executables in {}",
            missing.join(", "),
            layout::VERBS_DIR
        );
        let claimed = claims
            .manifest
            .verbs
            .keys()
            .filter(|verb| !claims.has(**verb))
            .map(|verb| verb.name());
        let claimed: Vec<&str> = claimed.collect();
        ensure!(
            claimed.is_empty(),
            "the manifest configures commands that the image does not contain: {}. Add them to /db/verbs or remove them from `verbs` in the manifest",
            claimed.join(", ")
        );
        ensure!(
            !claims.manifest.membership.quorum
                || claims.has(Verb::Leave)
                || claims.has(Verb::Forget),
            "the manifest sets `membership.quorum`, so the image must provide the `leave` or \
             `forget` command to remove members"
        );
        let known: BTreeSet<String> = Verb::ALL
            .iter()
            .map(|verb| format!("{}/{}", layout::VERBS_DIR, verb.name()))
            .collect();
        for (path, mode, _) in &self.files {
            if !path.starts_with(layout::VERBS_DIR) {
                continue;
            }
            ensure!(
                known.contains(path),
                "{path} is not a command defined by the image standard. Check the spelling, or move it to /db/lib"
            );
            ensure!(
                *mode != 0,
                "the image's command {path} is a dangling symlink. Point it to an executable in the image"
            );
            ensure!(
                mode & 0o5 == 0o5,
                "{path} has mode {mode:o}: all users must be able to read and execute it"
            );
        }
        Ok(())
    }

    /// Checks the paths reserved for the agent.
    ///
    /// # Errors
    ///
    /// Fails if the image has a file under a reserved path.
    pub fn no_reserved_paths(&self, claims: &Claims) -> Result<()> {
        let roots: Vec<String> = claims
            .manifest
            .volumes
            .iter()
            .map(|volume| format!("{}/{}", volume.path, layout::STATE_DIR))
            .collect();
        for (path, ..) in &self.files {
            let is_reserved =
                path.starts_with("/backlot/") || roots.iter().any(|root| path.starts_with(root));
            ensure!(
                !is_reserved,
                "{path} is reserved for the agent and must not be in the image"
            );
        }
        Ok(())
    }
}
