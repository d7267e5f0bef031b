//! A server that Backlot did not create, as the source of imports.
//!
//! It runs the image `images/<type>/test/source`, whose program `/legacy` has these commands. They
//! address a Database instead of the source if `TARGET_URI` is set; its CA is in `/tmp/target.crt`.
//!
//! | Command | Action |
//! |---|---|
//! | `serve` | Runs the server. |
//! | `binding` | Prints the Secret's keys other than `host` as JSON, once the server is ready. |
//! | `load MIB` | Creates the data. |
//! | `start`, `stop` | Starts or stops a writing application. `stop` fails if it had an error. |
//! | `probe` | Makes a write that leaves the digest unchanged. |
//! | `use` | Runs the applications once. |
//! | `digest` | Prints a checksum of the data, without using Backlot's code. |
//! | `leftovers` | Prints what an import has created at the source. |
//! | `dump-and-restore` | Copies the source's data with the engine's own tools. |

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::cluster::{Fixture, backlot};
use crate::database::{Database, LIMIT};
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;

/// Name of the source's pod, Service and Secret.
const NAME: &str = "legacy";

/// Whether the database type has a source image.
pub fn has_source(profile: &Profile) -> bool {
    profile.script("source/Containerfile").is_some()
}

/// A running source.
pub struct Source {
    kubectl: Kubectl,
    profile: Profile,
    mebibytes: u32,
}

/// Runs `kubectl backlot import STEP` on a Database, and returns its output.
///
/// # Errors
///
/// Fails if the command fails.
pub fn import(target: &Database, step: &str) -> Result<String> {
    let (name, namespace) = (&target.name, &target.kubectl.namespace);
    let line = format!("import {step} {name} -n {namespace} --timeout=20m");
    backlot(&line.split(' ').collect::<Vec<_>>())
}

/// Waits until the import is in one of the space-separated `phases`, and returns the status.
///
/// # Errors
///
/// Fails if the wait times out.
pub fn wait_for_phase(target: &Database, phases: &str) -> Result<Value> {
    let object = format!("database/{}", target.name);
    target.kubectl.watch_until(&object, LIMIT, |it| {
        let is_reached = phases
            .split(' ')
            .any(|phase| it["status"]["import"]["phase"] == phase);
        ensure!(is_reached, "{}", it["status"]["summary"]);
        Ok(it["status"].clone())
    })
}

impl Source {
    /// Starts the server, creates its Secret and loads about `mebibytes` of data.
    ///
    /// # Errors
    ///
    /// Fails if a command fails or the server does not start.
    pub fn start(fixture: &Fixture, profile: &Profile, mebibytes: u32) -> Result<Self> {
        let kubectl = &fixture.kubectl;
        let source = Self {
            kubectl: kubectl.clone(),
            profile: profile.clone(),
            mebibytes,
        };
        let labels = json!({"app": NAME, "backlot.dev/readable": "true"});
        let create = |kind: &str, field: &str, content: Value| {
            let metadata = json!({"name": NAME, "labels": labels});
            let object =
                json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, field: content});
            kubectl.apply(&object.to_string())
        };
        let container = json!({
            "name": NAME,
            "image": fixture.image(&format!("{}-source", profile.class))?,
            "command": ["sh", "-c", "/legacy serve & wait"],
            "securityContext": {
                "runAsNonRoot": true,
                "seccompProfile": {"type": "RuntimeDefault"},
                "allowPrivilegeEscalation": false,
                "capabilities": {"drop": ["ALL"]},
            },
        });
        create(
            "Pod",
            "spec",
            json!({"terminationGracePeriodSeconds": 0, "containers": [container]}),
        )?;
        create(
            "Service",
            "spec",
            json!({"clusterIP": "None", "selector": labels}),
        )?;
        let binding = wait_for("the source", LIMIT, || source.run("binding").map(Some))?;
        let mut binding: Value = serde_json::from_str(&binding)?;
        binding["host"] = json!(format!("{NAME}.{}.svc", kubectl.namespace));
        create("Secret", "stringData", binding)?;
        source.run(&format!("load {mebibytes}"))?;
        Ok(source)
    }

    /// Runs a command of `/legacy` against the source.
    ///
    /// # Errors
    ///
    /// Fails if the command fails.
    pub fn run(&self, command: &str) -> Result<String> {
        self.kubectl.run(&[
            "exec",
            NAME,
            "--",
            "sh",
            "-c",
            &format!("/legacy {command}"),
        ])
    }

    /// Runs a command of `/legacy` against `target`.
    ///
    /// # Errors
    ///
    /// Fails if the target has no binding or the command fails.
    pub fn run_at(&self, target: &Database, command: &str) -> Result<String> {
        let binding = self
            .kubectl
            .get("secret", target.binding())?
            .context("no binding")?;
        let (uri, ca) = (&binding["data"]["uri"], &binding["data"]["ca.crt"]);
        let script = format!(
            "echo {ca} | base64 -d > /tmp/target.crt
            TARGET_URI=$(echo {uri} | base64 -d) /legacy {command}"
        );
        self.kubectl.run(&["exec", NAME, "--", "sh", "-c", &script])
    }

    /// Creates a Database that is large enough for the data. With a `mode`, it imports from this
    /// source once `import start` is run.
    ///
    /// # Errors
    ///
    /// Fails if the Database cannot be created.
    pub fn create_target(&self, name: &str, members: u32, mode: Option<&str>) -> Result<Database> {
        let target = Database::new(&self.kubectl, name, &self.profile);
        let mut manifest = target.manifest(members);
        let spec = &mut manifest["spec"];
        spec["storage"]["size"] = json!(format!("{}Mi", 1024 + 2 * self.mebibytes));
        spec["resources"]["limits"]["memory"] = json!("1Gi");
        spec["deletionPolicy"] = json!("Delete");
        if let Some(mode) = mode {
            spec["importFrom"] = json!({"secretName": NAME, "mode": mode, "preflightOnly": true});
        }
        self.kubectl.apply(&manifest.to_string())?;
        Ok(target)
    }

    /// Stops the application and completes the cutover. Returns the time until the target's first
    /// write.
    ///
    /// # Errors
    ///
    /// Fails if the cutover fails or the application has had an error.
    pub fn switch_to(&self, target: &Database) -> Result<Duration> {
        let stopped = Instant::now();
        self.run("stop")?;
        import(target, "cutover --writes-stopped")?;
        wait_for("a write", LIMIT, || self.run_at(target, "probe").map(Some))?;
        Ok(stopped.elapsed())
    }

    /// Imports while the application writes, and deletes the leader's pod in each phase.
    ///
    /// # Errors
    ///
    /// Fails if the import does not complete without an intervention other than a new cutover.
    pub fn import_with_kills(&self, target: &Database) -> Result<()> {
        let kill_in = |phases: &str| -> Result<()> {
            let status = wait_for_phase(target, phases)?;
            let leader = status["lastLeader"]["member"]
                .as_str()
                .context("no leader")?;
            self.kubectl
                .run(&["delete", "pod", leader, "--grace-period=0", "--force"])?;
            println!("killed {leader}: {}", status["import"]["message"]);
            let recovered = |it: &Value| {
                let now = &it["status"];
                let is_new = now["groups"][0]["epoch"] != status["groups"][0]["epoch"];
                ensure!(is_new && now["readyMembers"] == now["desiredMembers"]);
                Ok(())
            };
            self.kubectl
                .watch_until(&format!("database/{}", target.name), LIMIT, recovered)
        };
        let cut_over = |step| {
            wait_for("a cutover", LIMIT, || match import(target, step) {
                Err(error) if error.to_string().contains("already completed") => Ok(Some(())),
                result => result
                    .inspect_err(|error| println!("{error}"))
                    .map(|_| Some(())),
            })
        };
        import(target, "check")?;
        wait_for_members(target)?;
        kill_in("Preflight")?;
        target.edit(&json!({"importFrom": {"preflightOnly": false}}))?;
        self.kubectl
            .watch_until(&format!("database/{}", target.name), LIMIT, |it| {
                it["status"]["import"]
                    .get("progress")
                    .map(drop)
                    .context("no progress")
            })?;
        kill_in("Copying AwaitingCutover")?;
        kill_in("AwaitingCutover")?;
        target.order("cutover", &json!({"cutover": {}}))?;
        kill_in("Comparing AwaitingWriteStop")?;
        cut_over("cutover")?;
        kill_in("AwaitingWriteStop")?;
        self.run("stop")?;
        std::thread::scope(|scope| {
            let command = scope.spawn(|| cut_over("cutover --writes-stopped"));
            kill_in("Finalizing")?;
            kill_in("Opening CleaningUp Completed")?;
            command.join().ok().context("the cutover panicked")?
        })
    }

    /// Checks that the target has the source's data, the applications work on it, and the source
    /// was cleaned up.
    ///
    /// # Errors
    ///
    /// Fails if any of these is not the case.
    pub fn verify(&self, target: &Database) -> Result<()> {
        wait_for_phase(target, "Completed")?;
        target.wait_true("Ready")?;
        let copied = wait_for("a digest", LIMIT, || {
            self.run_at(target, "digest").map(Some)
        })?;
        let original = self.run("digest")?;
        ensure!(
            !copied.is_empty() && copied == original,
            "{copied}\ndiffers from\n{original}"
        );
        self.run_at(target, "use")?;
        self.ensure_clean()
    }

    /// Checks that the source has no object of an import.
    ///
    /// # Errors
    ///
    /// Fails if it has one.
    pub fn ensure_clean(&self) -> Result<()> {
        let leftovers = self.run("leftovers")?;
        ensure!(leftovers.is_empty(), "the source still has {leftovers}");
        Ok(())
    }
}

/// Waits until all members are ready. The Database itself is not ready before its cutover.
///
/// # Errors
///
/// Fails if the wait times out.
pub fn wait_for_members(target: &Database) -> Result<()> {
    wait_for("all members", LIMIT, || {
        let object = target.get()?;
        Ok((object["status"]["readyMembers"] == object["spec"]["members"]).then_some(()))
    })
}
