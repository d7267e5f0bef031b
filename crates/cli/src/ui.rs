//! `backlot ui`: serves the console on this machine, with the user's own credentials.

use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::Stdio;

use anyhow::{Context as _, Result, anyhow, bail};
use backlot_api::Database;
use backlot_client::operator::DEFAULT_NAMESPACE;
use backlot_console::auth::{self, Loopback};
use backlot_console::cluster::Cluster;
use backlot_console::{Authenticator, Console, Prometheus};
use backlot_kubeio::deadline::with_deadlines;
use clap::Args;
use kube::api::ListParams;
use kube::{Api, Client};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::process::Command;

/// Arguments of `backlot ui`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// Only list this namespace. Defaults to all namespaces if you may list them, and otherwise to
    /// the namespace of the context.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Port on 127.0.0.1. Defaults to a free port.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    port: u16,
    /// Print the address without opening a browser.
    #[arg(long)]
    no_browser: bool,
    /// Prometheus server for graphs: a URL, or a Service as NAMESPACE/NAME:PORT. Without it, graphs
    /// show live values.
    #[arg(long, env = "BACKLOT_PROMETHEUS")]
    prometheus: Option<String>,
    /// Namespace of the operator. The console warns if that operator is down.
    #[arg(long, default_value = DEFAULT_NAMESPACE)]
    operator_namespace: String,
}

/// Serves the console until the process is interrupted.
///
/// # Errors
///
/// Fails if the cluster rejects the credentials, Backlot is not installed, or the port is in use.
pub async fn run(client: Client, arguments: Arguments) -> Result<()> {
    let client = with_deadlines(&client);
    let user = auth::review(client.clone()).await;
    let user = user.map_err(|it| anyhow!("cannot sign in to Kubernetes: {}", it.message))?;
    let prometheus = arguments
        .prometheus
        .map(|it| prometheus(&client, &it))
        .transpose()?;
    let watched = watched(&client, arguments.namespace).await?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, arguments.port)).await;
    let listener = listener.context("--port")?;
    let address = listener.local_addr()?;
    let scope = watched.as_ref().map_or("all namespaces".to_owned(), |it| {
        format!("the namespace {it}")
    });
    println!(
        "The console shows {scope}, as {}. Press Ctrl-C to stop it.",
        user.name()
    );
    let loopback = Loopback::new(user, address.port());
    let url = format!("http://{address}{}", loopback.sign_in_path());
    println!("{url}");
    // A failure is harmless, because the address has been printed.
    let _redirect = (!arguments.no_browser).then(|| open_browser(&url));
    let app = backlot_console::app(Console {
        backend: Cluster::start(
            client,
            Vec::from_iter(watched),
            arguments.operator_namespace,
        ),
        authenticator: Authenticator::Loopback(loopback),
        prometheus,
        memory: std::sync::Arc::default(),
    });
    tokio::select! {
        served = axum::serve(listener, app) => Ok(served?),
        // Returning removes the redirect file.
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
    }
}

/// Returns the only namespace to list, or `None` for all.
async fn watched(client: &Client, namespace: Option<String>) -> Result<Option<String>> {
    let all = Api::<Database>::all(client.clone());
    match (
        all.list_metadata(&ListParams::default().limit(1)).await,
        namespace,
    ) {
        (Err(kube::Error::Api(it)), _) if it.is_not_found() => {
            bail!("Backlot is not installed in this cluster. Check the kubeconfig context")
        }
        (_, Some(name)) => Ok(Some(name)),
        (Err(kube::Error::Api(it)), None) if it.is_forbidden() => {
            Ok(Some(client.default_namespace().to_owned()))
        }
        (listed, None) => Ok(listed.map(|_| None)?),
    }
}

fn prometheus(client: &Client, text: &str) -> Result<Prometheus> {
    if text.contains("://") {
        return Ok(Prometheus::at_url(
            text.parse().context("--prometheus")?,
            None,
        )?);
    }
    let expected = "--prometheus: expected a URL or NAMESPACE/NAME:PORT";
    let (namespace, service) = text.split_once('/').context(expected)?;
    Ok(Prometheus::at_service(client.clone(), namespace, service))
}

/// Opens `url` in the default browser, through a file that must exist until the browser reads it.
fn open_browser(url: &str) -> Result<NamedTempFile> {
    let opener = if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    };
    let redirect = redirect_file(url)?;
    Command::new(opener)
        .arg(redirect.path())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    Ok(redirect)
}

/// Writes a page that redirects to `url`. The URL contains the sign-in key, and other users of the
/// machine can read the arguments of a process, but not this file.
fn redirect_file(url: &str) -> Result<NamedTempFile> {
    let mut file = NamedTempFile::with_suffix("-backlot.html")?;
    write!(
        file,
        r#"<!DOCTYPE html><meta http-equiv="refresh" content="0;url={url}">"#
    )?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn only_the_owner_can_read_the_key_that_the_browser_receives() {
        let file = super::redirect_file("http://127.0.0.1:1/sign-in?key=42").unwrap();
        let mode = file.as_file().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0);
        assert!(std::fs::read_to_string(&file).unwrap().contains("key=42"));
    }
}
