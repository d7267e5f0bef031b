//! kubectl on the cluster under test.

use std::ffi::OsString;
use std::io::{BufReader, Write as _};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde_json::Value;

/// kubectl in one namespace.
#[derive(Clone, Debug)]
pub struct Kubectl {
    /// The namespace of all calls.
    pub namespace: String,
    environment: Vec<(&'static str, OsString)>,
}

impl Kubectl {
    /// kubectl from the PATH, with the kubeconfig of the environment.
    pub fn new(namespace: impl Into<String>) -> Self {
        Self::with(vec![], namespace)
    }

    /// Like [`Kubectl::new`], but overrides environment variables such as `PATH` and `KUBECONFIG`.
    pub fn with(environment: Vec<(&'static str, OsString)>, namespace: impl Into<String>) -> Self {
        Self {
            namespace: namespace.into(),
            environment,
        }
    }

    /// Builds a kubectl command with a request timeout of one minute.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command
            .envs(self.environment.iter().cloned())
            .args(["--namespace", &self.namespace, "--request-timeout", "60s"])
            .args(arguments);
        command
    }

    /// A Helm command for the same cluster and namespace.
    pub fn helm(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("helm");
        command.envs(self.environment.iter().cloned());
        command
            .args(["--namespace", &self.namespace])
            .args(arguments);
        command
    }

    /// Runs kubectl with `input` on standard input, and returns its standard output.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn run_with(&self, arguments: &[&str], input: &str) -> Result<String> {
        let mut child = self
            .command(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context(
                "start kubectl; `eval \"$(cargo xtask cluster env)\"` puts it into the PATH",
            )?;
        if let Some(mut stdin) = child.stdin.take() {
            // kubectl may exit without reading all input. Its exit code decides the result.
            let _ = stdin.write_all(input.as_bytes());
        }
        let output = child.wait_with_output()?;
        if !output.status.success() {
            let (out, err) = (
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr),
            );
            bail!(
                "kubectl {}: {}",
                arguments.join(" "),
                format!("{} {}", out.trim(), err.trim()).trim()
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs kubectl and returns its standard output.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn run(&self, arguments: &[&str]) -> Result<String> {
        self.run_with(arguments, "")
    }

    /// Applies manifests (YAML or JSON).
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn apply(&self, manifest: &str) -> Result<String> {
        self.run_with(&["apply", "-f", "-"], manifest)
    }

    /// Fetches an object, or returns `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn get(&self, kind: &str, name: &str) -> Result<Option<Value>> {
        let text = self.run(&["get", kind, name, "--ignore-not-found", "-o", "json"])?;
        if text.trim().is_empty() {
            Ok(None)
        } else {
            Ok(Some(serde_json::from_str(&text)?))
        }
    }

    /// Lists the objects that match a label selector.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        let list: Value =
            serde_json::from_str(&self.run(&["get", kind, "-l", selector, "-o", "json"])?)?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Patches an object by a merge patch.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()> {
        self.run(&[
            "patch",
            kind,
            name,
            "--type",
            "merge",
            "-p",
            &patch.to_string(),
        ])
        .map(drop)
    }

    /// Waits until an object's first condition refers to the current generation and its message
    /// contains `words`.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub fn wait_for_message(
        &self,
        kind: &str,
        name: &str,
        words: &str,
        limit: Duration,
    ) -> Result<()> {
        wait_for(words, limit, || {
            let object = self.get(kind, name)?.context("the object does not exist")?;
            let ready = &object["status"]["conditions"][0];
            let is_present = ready["observedGeneration"] == object["metadata"]["generation"];
            if !is_present || !ready["message"].to_string().contains(words) {
                bail!("{ready}");
            }
            Ok(Some(()))
        })
    }

    /// Watches an object until `check` succeeds, which costs less than polling it.
    ///
    /// # Errors
    /// After `limit`, with the last error of `check`.
    pub fn watch_until<T>(
        &self,
        object: &str,
        limit: Duration,
        check: impl Fn(&Value) -> Result<T>,
    ) -> Result<T> {
        wait_for(object, limit, || {
            let mut watch = self
                .command(&["get", object, "--watch", "-ojson", "--request-timeout=20s"])
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()?;
            let output = BufReader::new(watch.stdout.take().context("no output")?);
            let versions = serde_json::Deserializer::from_reader(output).into_iter();
            let mut outcome = Err(anyhow!("the object cannot be read"));
            for version in versions.map_while(Result::ok) {
                outcome = check(&version);
                if outcome.is_ok() {
                    break;
                }
            }
            watch.kill()?;
            watch.wait()?;
            outcome.map(Some)
        })
    }

    /// Waits until a DatabaseOperation or DatabaseBackup is `Complete`.
    ///
    /// # Errors
    ///
    /// Fails if the object is `Failed` or `limit` expires.
    pub fn wait_complete(&self, kind: &str, name: &str, limit: Duration) -> Result<()> {
        self.watch_until(&format!("{kind}/{name}"), limit, |object| {
            let conditions = &object["status"]["conditions"];
            let is = |kind: &str| {
                let mut all = conditions.as_array().into_iter().flatten();
                all.any(|condition| condition["type"] == kind && condition["status"] == "True")
            };
            if is("Failed") {
                return Ok(Err(anyhow!("{kind} {name} failed: {conditions}")));
            }
            ensure!(is("Complete"), "{}", conditions[0]["message"]);
            Ok(Ok(()))
        })?
    }

    /// Creates the namespace if necessary, and enforces the `restricted` Pod Security Standard.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub fn make_namespace(&self) -> Result<()> {
        let name = &self.namespace;
        let labels = serde_json::json!({"pod-security.kubernetes.io/enforce": "restricted"});
        let body = serde_json::json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
        self.apply(&body.to_string()).map(drop)
    }

    /// Deletes the namespace, its Databases and all their data. First waits for the operator to
    /// apply `deletionPolicy: Delete`, so that no volume is retained.
    ///
    /// # Errors
    ///
    /// Fails if the deletion fails or times out.
    pub fn remove_namespace(&self) -> Result<()> {
        if self.get("namespace", &self.namespace)?.is_none() {
            return Ok(());
        }
        let databases = self.run(&["get", "databases", "-o", "name"])?;
        for database in databases.lines() {
            self.run(&[
                "patch",
                database,
                "--type",
                "merge",
                "-p",
                r#"{"spec":{"deletionPolicy":"Delete"}}"#,
            ])?;
        }
        for database in databases.lines() {
            wait_for(
                &format!("the deletion finalizer on {database}"),
                Duration::from_mins(3),
                || {
                    let finalizers =
                        self.run(&["get", database, "-o", "jsonpath={.metadata.finalizers}"])?;
                    Ok((!finalizers.is_empty()).then_some(()))
                },
            )?;
        }
        if !databases.trim().is_empty() {
            self.run(&["delete", "databases", "--all", "--timeout=180s"])?;
        }
        self.run(&["delete", "namespace", &self.namespace, "--timeout=180s"])
            .map(drop)
    }
}

/// Calls `poll` every half second until it returns a value. Errors are retried.
///
/// # Errors
///
/// Fails if `limit` expires. The message includes the error of the last call.
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    let mut last;
    loop {
        match poll() {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => last = String::new(),
            Err(error) => last = format!(" ({error:#})"),
        }
        if start.elapsed() > limit {
            bail!("{what}: timed out after {} s{last}", limit.as_secs());
        }
        sleep(Duration::from_millis(500));
    }
}
