//! `backlot ui`: serves the console on this machine, with the user's own credentials.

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
    println!("http://{address}{}", loopback.sign_in_path());
    if !arguments.no_browser {
        open_browser(&format!(
            "http://{address}{}",
            loopback.single_use_sign_in_path()
        ));
    }
    let app = backlot_console::app(Console {
        backend: Cluster::start(
            client,
            Vec::from_iter(watched),
            arguments.operator_namespace,
        ),
        authenticator: Authenticator::Loopback(loopback),
        prometheus,
    });
    Ok(axum::serve(listener, app).await?)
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

/// Opens the default browser. A failure is harmless, because the address has been printed.
fn open_browser(url: &str) {
    let opener = if cfg!(target_os = "macos") {
        "open"
    } else {
        "xdg-open"
    };
    let mut command = Command::new(opener);
    command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    drop(command.spawn());
}
