//! An application that connects anew for every write and never tries twice, so that each refusal is counted.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_standard::refusal::Refusal;

use crate::database::{Database, now_milliseconds};
use crate::kubectl::wait_for;

/// It runs the type's `test/once` in the pod of a [`Database`]'s application.
pub struct Knocker<'a>(&'a Database);

impl<'a> Knocker<'a> {
    /// One in a pod that runs already.
    pub fn new(database: &'a Database) -> Result<Self> {
        let script = database
            .profile
            .script("once")
            .context("the type has no test/once")?;
        let exec = [
            "exec",
            "-i",
            database.client_pod(),
            "--",
            "sh",
            "-c",
            "cat > /tmp/once",
        ];
        database.kubectl.run_with(&exec, &script)?;
        Ok(Self(database))
    }

    fn run(&self, script: &str) -> Result<String> {
        self.0
            .kubectl
            .run(&["exec", self.0.client_pod(), "--", "sh", "-c", script])
    }

    /// Keeps a copy of the binding in `/tmp/kept`.
    pub fn keep(&self) -> Result<()> {
        self.run("rm -rf /tmp/kept; mkdir /tmp/kept; cp -L /bindings/db/* /tmp/kept")
            .map(drop)
    }

    /// Writes once. `how`: the binding's directory, and then `clear` to do without TLS.
    pub fn once(&self, how: &str) -> Result<()> {
        self.run(&format!("sh /tmp/once {how}")).map(drop)
    }

    /// Like [`Self::once`], but the write must be refused for this reason.
    pub fn expect_refusal(&self, expected: Refusal, how: &str) -> Result<()> {
        self.0.expect_refusal(expected, self.once(how))
    }

    /// Does something while it writes; answers how many writes there were, and what those said that failed.
    pub fn during(&self, act: impl FnOnce() -> Result<()>) -> Result<(usize, Vec<String>)> {
        // `..data` leads to one version of all entries.
        self.run(
            r#"rm -f /tmp/enough; echo 'while [ ! -e /tmp/enough ]; do
                rm -rf /tmp/now; cp -rL /bindings/db/..data /tmp/now 2>/dev/null || continue
                said=$(sh /tmp/once /tmp/now 2>&1) && echo ok || echo "failed:" $said; sleep 0.2
            done > /tmp/knocks' > /tmp/knocker; setsid flock /tmp/knocking sh /tmp/knocker >/dev/null 2>&1 &"#,
        )?;
        act()?;
        let knocks = self.run("sleep 2; touch /tmp/enough; flock /tmp/knocking cat /tmp/knocks")?;
        ensure!(knocks.contains("ok"), "no write succeeded: {knocks}");
        let failed = knocks.lines().filter(|line| *line != "ok");
        Ok((knocks.lines().count(), failed.map(str::to_owned).collect()))
    }

    /// The same, and fails if a write does.
    pub fn unharmed(&self, what: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
        let (writes, failed) = self
            .during(act)
            .with_context(|| format!("{what}\n{}", self.0.story()))?;
        println!(
            "{:<14} {} of {writes} writes failed  {what}",
            self.0.name,
            failed.len()
        );
        ensure!(failed.is_empty(), "{what}: {failed:#?}");
        Ok(())
    }
}

impl Database {
    /// Waits until the application's pod has the binding as it is now. The kubelet looks once a minute, or when the pod changes.
    pub fn refresh_binding(&self) -> Result<()> {
        wait_for("the pod has its binding", Duration::from_mins(3), || {
            let (kubectl, pod, mark) = (
                &self.kubectl,
                self.client_pod(),
                format!("looked={}", now_milliseconds()?),
            );
            kubectl.run(&["annotate", "--overwrite", "pod", pod, &mark])?;
            let secret = kubectl
                .get("secret", self.binding())?
                .context("no binding")?;
            let script = "cd /bindings/db; for key in *; do echo $key $(base64 -w 0 $key); done";
            let mounted = kubectl.run(&["exec", pod, "--", "sh", "-c", script])?;
            let entries = mounted.lines().filter_map(|line| line.split_once(' '));
            Ok((secret["data"] == entries.collect::<serde_json::Value>()).then_some(()))
        })
    }
}
