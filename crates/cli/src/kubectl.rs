//! Runs kubectl to apply manifests, execute commands in pods and stream logs.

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

/// Timeout for querying a member. A member on a failed node never responds.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs kubectl with the selected context.
#[derive(Clone, Debug)]
pub struct Kubectl {
    pub context: Option<String>,
}

fn spawn_error(error: std::io::Error) -> anyhow::Error {
    if error.kind() == ErrorKind::NotFound {
        anyhow!("this command needs kubectl in your PATH. Install kubectl and try again")
    } else {
        error.into()
    }
}

/// Shortens a kubectl error. The API server quotes the whole object before naming an unknown field.
fn shorten_error(text: &str) -> &str {
    let unknown = text.rsplit_once("strict decoding error: ");
    unknown
        .map_or(text, |(_, fields)| fields)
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

    /// Runs kubectl with `input` on stdin and returns its stdout.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started, exits with an error or prints invalid UTF-8.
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
        let mut child = command.spawn().map_err(spawn_error)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If kubectl exits without reading its input, stderr has the reason.
            drop(stdin.write_all(input.as_bytes()).await);
        }
        let output = child.wait_with_output().await?;
        let text = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", shorten_error(&text));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Runs kubectl attached to the user's terminal.
    ///
    /// # Errors
    ///
    /// Fails if kubectl cannot be started or exits with an error.
    pub async fn run_attached(&self, namespace: Option<&str>, arguments: &[&str]) -> Result<()> {
        let status = self
            .command(namespace, arguments)
            .status()
            .await
            .map_err(spawn_error)?;
        ensure!(
            status.success(),
            "kubectl {} failed with {status}",
            arguments.first().unwrap_or(&"")
        );
        Ok(())
    }

    /// Queries the agent of each member, omitting members that do not respond. The result is empty
    /// if the user lacks `exec` permission.
    pub async fn inspect(&self, pods: &[Pod]) -> Inspections {
        let inspect_pod = |pod: &Pod| {
            let (name, namespace) = (pod.name_any(), pod.namespace());
            async move {
                let exec = ["exec", &name, "-c", "engine", "--", AGENT_BINARY, "status"];
                let text = tokio::time::timeout(
                    INSPECT_TIMEOUT,
                    self.capture(namespace.as_deref(), &exec, ""),
                )
                .await;
                let inspection = serde_json::from_str(&text.ok()?.ok()?).ok()?;
                Some((name, inspection))
            }
        };
        let inspections = futures::future::join_all(pods.iter().map(inspect_pod)).await;
        inspections.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn unknown_field_error_is_shortened() {
        let text = "The request is invalid: patch: Invalid value: \"{…}\": strict decoding error: unknown field \"spec.membrs\"\n";
        assert_eq!(super::shorten_error(text), "unknown field \"spec.membrs\"");
    }
}
