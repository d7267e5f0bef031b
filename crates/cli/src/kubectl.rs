//! Runs kubectl to apply manifests, execute commands in pods and stream logs.

use std::io::ErrorKind;
use std::process::Stdio;

use anyhow::{Result, anyhow, ensure};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

/// Runs kubectl against the selected cluster.
#[derive(Clone)]
pub struct Kubectl {
    /// kubectl's global flags, as given to this program.
    pub flags: Vec<String>,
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
        command.args(&self.flags);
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
}

#[cfg(test)]
mod tests {
    #[test]
    fn unknown_field_error_is_shortened() {
        let text = "The request is invalid: patch: Invalid value: \"{…}\": strict decoding error: unknown field \"spec.membrs\"\n";
        assert_eq!(super::shorten_error(text), "unknown field \"spec.membrs\"");
    }
}
