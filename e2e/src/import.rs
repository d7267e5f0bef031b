//! A server that Backlot did not create, as the source of imports.
//!
//! It runs the image `images/<type>/test/source`, whose program `/legacy` has these commands. They
//! address a Database instead of the source if `TARGET_URI` is set; its CA is in `/tmp/target.crt`.
//! `TARGET_BINDING` is then a directory with its binding. `SOURCE_HOST` is the source's DNS name.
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
//! | `dump-and-restore` | Copies the source's data with the engine's own tools, for benchmarks. |

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
pub use backlot_standard::import::ImportMode;
use serde_json::{Value, json};

use crate::cluster::{Fixture, backlot};
use crate::database::{Database, LIMIT};
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;

/// Name of the source's pod, Service and Secret.
const NAME: &str = "legacy";
/// Shell command that prints the Unix time in seconds.
const NOW: &str = "date +%s.%N";

/// Whether the database type has a source image.
pub fn has_source(profile: &Profile) -> bool {
    profile.script("source/Containerfile").is_some()
}

/// Whether the source image has the optional command `dump-and-restore`.
pub fn has_baseline(profile: &Profile) -> bool {
    (profile.script("source/legacy")).is_some_and(|it| it.contains("dump-and-restore"))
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

/// Returns the shell commands that point `/legacy` to the Database with this binding Secret.
fn address_target(binding: &Value) -> String {
    let entries = binding["data"].as_object().into_iter().flatten();
    let files: Vec<_> = entries
        .map(|(key, it)| format!("echo {it} | base64 -d > {key}"))
        .collect();
    format!(
        "export TARGET_BINDING=/tmp/binding; mkdir -p $TARGET_BINDING
        (cd $TARGET_BINDING; {}; cp ca.crt /tmp/target.crt || true)
        export TARGET_URI=\"$(cat $TARGET_BINDING/uri)\"",
        files.join("; ")
    )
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
        let host = format!("{NAME}.{}.svc", kubectl.namespace);
        let container = json!({
            "name": NAME,
            "image": fixture.image(&format!("{}-source", profile.class))?,
            "command": ["sh", "-c", "/legacy serve & wait"],
            "env": [{"name": "SOURCE_HOST", "value": host}],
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
        binding["host"] = json!(host);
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
        let script = format!("{}; /legacy {command}", address_target(&binding));
        self.kubectl.run(&["exec", NAME, "--", "sh", "-c", &script])
    }

    /// Creates a Database that is large enough for the data. With a `mode`, it imports from this
    /// source once `import start` is run.
    ///
    /// # Errors
    ///
    /// Fails if the Database cannot be created.
    pub fn create_target(
        &self,
        name: &str,
        members: u32,
        mode: Option<ImportMode>,
    ) -> Result<Database> {
        let target = Database::new(&self.kubectl, name, &self.profile);
        let mut manifest = target.manifest(members);
        let spec = &mut manifest["spec"];
        spec["storage"]["size"] = json!(format!("{}Mi", 1024 + 2 * self.mebibytes));
        if self.mebibytes >= 100 {
            spec["resources"]["limits"]["memory"] = json!("1Gi");
        }
        spec["deletionPolicy"] = json!("Delete");
        if let Some(mode) = mode {
            spec["importFrom"] = json!({"secretName": NAME, "mode": mode, "preflightOnly": true});
        }
        self.kubectl.apply(&manifest.to_string())?;
        Ok(target)
    }

    /// Stops the application and completes the cutover. Returns the time from the signal that stops
    /// the application until the target's first write, both by the clock of the source's pod.
    ///
    /// # Errors
    ///
    /// Fails if the cutover fails or the application has had an error.
    pub fn switch_to(&self, target: &Database) -> Result<Duration> {
        // Like an application's pod, this shell is already running when the binding arrives.
        let mut application = (self
            .kubectl
            .command(&["exec", "-i", NAME, "--", "sh", "-e"]))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
        let mut script = application.stdin.take().context("no input")?;
        let output = BufReader::new(application.stdout.take().context("no output")?);
        let mut times = output.lines().map(|it| Ok(it?.parse::<f64>()?));
        let mut next_time = |failure| times.next().unwrap_or_else(|| Err(anyhow!("{failure}")));

        writeln!(
            script,
            "now=$({NOW}); /legacy stop >&2 < /dev/null; echo $now"
        )?;
        let stopped = next_time("the application had an error")?;
        std::thread::scope(|scope| {
            let cutover = scope.spawn(|| import(target, "cutover --writes-stopped"));
            let binding = self.kubectl.watch_until("secrets", LIMIT, |secret| {
                if secret["metadata"]["name"] == target.binding() {
                    return Ok(Some(secret.clone()));
                }
                ensure!(cutover.is_finished(), "the binding does not exist");
                self.kubectl.get("secret", target.binding())
            })?;
            if let Some(binding) = &binding {
                let limit = LIMIT.as_secs();
                let probe = "until /legacy probe; do sleep 0.05; done";
                writeln!(script, "{}", address_target(binding))?;
                writeln!(
                    script,
                    "timeout {limit} sh -c '{probe}' >&2 < /dev/null; {NOW}"
                )?;
            }
            drop(script);
            cutover.join().ok().context("the cutover has panicked")?
        })?;
        let resumed = next_time("the target accepts no write")?;
        application.wait()?;
        Ok(Duration::try_from_secs_f64(resumed - stopped)?)
    }

    /// Imports while the application writes, and deletes the importing pod in each phase.
    ///
    /// # Errors
    ///
    /// Fails if the import does not complete without an intervention other than a new cutover.
    pub fn import_with_kills(&self, target: &Database) -> Result<()> {
        let kill_in = |phases: &str| -> Result<()> {
            let status = wait_for_phase(target, phases)?;
            let first = format!("{}-0", target.name);
            let member = status["lastLeader"]["member"].as_str().unwrap_or(&first);
            self.kubectl
                .run(&["delete", "pod", member, "--grace-period=0", "--force"])?;
            println!("killed {member}: {}", status["import"]["message"]);
            wait_for("a new pod", LIMIT, || {
                let wait = ["wait", "pod", member, "--for=condition=Ready"];
                self.kubectl.run(&wait).map(Some)
            })?;
            if target.has_elections()? {
                let object = format!("database/{}", target.name);
                self.kubectl.watch_until(&object, LIMIT, |it| {
                    let epoch = &it["status"]["groups"][0]["epoch"];
                    ensure!(*epoch != status["groups"][0]["epoch"], "no new leader");
                    Ok(())
                })?;
            }
            wait_for_members(target)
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
        // An offline import does all its work in the cutover.
        let kill_if_live = |phases| match self.profile.capabilities.import_modes.first() {
            Some(ImportMode::Live) => kill_in(phases),
            _ => Ok(()),
        };
        kill_if_live("Preflight")?;
        target.edit(&json!({"importFrom": {"preflightOnly": false}}))?;
        self.kubectl
            .watch_until(&format!("database/{}", target.name), LIMIT, |it| {
                let import = &it["status"]["import"];
                ensure!(import["progress"].is_object() || import["phase"] == "AwaitingCutover");
                Ok(())
            })?;
        kill_if_live("Copying AwaitingCutover")?;
        kill_if_live("AwaitingCutover")?;
        // An engine may copy everything again after the kill.
        wait_for_phase(target, "AwaitingCutover")?;
        target.order("cutover", &json!({"cutover": {}}))?;
        kill_if_live("Comparing AwaitingWriteStop")?;
        cut_over("cutover")?;
        kill_if_live("AwaitingWriteStop")?;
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
