//! kubectl, for what it does best: merging a file into an object, terminals, and logs.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backlot_preview::Inspections;
use backlot_standard::layout::AGENT_BINARY;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Time for a member's answer; one on a dead node never gives any.
const PATIENCE: Duration = Duration::from_secs(10);

/// kubectl with the context that was asked for.
#[derive(Clone, Debug)]
pub struct Kubectl {
    pub context: Option<String>,
}

fn not_run(error: std::io::Error) -> anyhow::Error {
    if error.kind() == ErrorKind::NotFound {
        anyhow!("this command needs kubectl in your PATH")
    } else {
        error.into()
    }
}

/// Before a field that it does not know, the API server quotes the whole object.
fn gist(said: &str) -> &str {
    let unknown = said.rsplit_once("strict decoding error: ");
    unknown
        .map_or(said, |(_, fields)| fields)
        .trim()
        .trim_start_matches("error: ")
}

impl Kubectl {
    fn command(&self, namespace: Option<&str>, arguments: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(self.context.iter().flat_map(|it| ["--context", it]));
        command.args(namespace.iter().flat_map(|it| ["--namespace", it]));
        command.args(arguments).kill_on_drop(true);
        command
    }

    /// Runs it with this input; answers what it prints.
    pub async fn capture(
        &self,
        namespace: Option<&str>,
        arguments: &[&str],
        input: &str,
    ) -> Result<String> {
        let mut command = self.command(namespace, arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().map_err(not_run)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If it does not read, it says why.
            drop(stdin.write_all(input.as_bytes()).await);
        }
        let output = child.wait_with_output().await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", gist(&said));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs it on the person's own terminal.
    pub async fn pass(&self, namespace: Option<&str>, arguments: &[&str]) -> Result<()> {
        let status = self
            .command(namespace, arguments)
            .status()
            .await
            .map_err(not_run)?;
        ensure!(
            status.success(),
            "kubectl {} ended with {status}",
            arguments.first().unwrap_or(&"")
        );
        Ok(())
    }

    /// Asks members' agents. Those are left out that do not answer, or all if one may not `exec`.
    pub async fn inspect(&self, pods: &[Pod]) -> Inspections {
        let ask = |pod: &Pod| {
            let (name, namespace) = (pod.name_any(), pod.namespace());
            async move {
                let exec = ["exec", &name, "-c", "engine", "--", AGENT_BINARY, "status"];
                let said =
                    tokio::time::timeout(PATIENCE, self.capture(namespace.as_deref(), &exec, ""))
                        .await;
                let inspection = serde_json::from_str(&said.ok()?.ok()?).ok()?;
                Some((name, inspection))
            }
        };
        let answers = futures::future::join_all(pods.iter().map(ask)).await;
        answers.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_typo_is_told_in_one_line() {
        let said = "The request is invalid: patch: Invalid value: \"{…}\": strict decoding error: unknown field \"spec.membrs\"\n";
        assert_eq!(super::gist(said), "unknown field \"spec.membrs\"");
    }
}
