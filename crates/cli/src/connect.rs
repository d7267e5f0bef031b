//! `backlot connect`: the engine's own shell, in a pod that has the binding and nothing else.

use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_api::DatabaseImage;
use backlot_core::class;
use backlot_core::model::pods;
use backlot_core::planning::build;
use clap::Args;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Client, ResourceExt as _};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::cluster::{LOOK, Named};
use crate::kubectl::Kubectl;

/// Looks at a pod until it is given up; its image may have to be pulled.
const ATTEMPTS: u32 = 300;

/// Arguments of `backlot connect`.
#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    named: Named,
    /// Namespace of the operator, whose pod defaults apply to the shell's pod.
    #[arg(long, default_value = "backlot-system")]
    operator_namespace: String,
    /// Arguments for the shell, after `--`.
    #[arg(last = true)]
    shell_args: Vec<String>,
}

/// Runs the shell, and removes its pod.
pub async fn connect(
    client: Client,
    kubectl: Kubectl,
    Arguments {
        named,
        operator_namespace,
        shell_args,
    }: Arguments,
    limit: Duration,
) -> Result<()> {
    let database = named.running(&client).await?;
    let pinned = database.status.as_ref().and_then(|it| it.image.as_deref());
    let pinned = pinned.context("it has no members yet")?;
    let images = Api::<DatabaseImage>::all(client.clone())
        .list(&ListParams::default())
        .await?;
    let image = images.iter().find(|image| class::is_kept(image, pinned));
    let image = &image
        .context("its image is being inspected; try again")?
        .spec;
    let (shell, name) = (&image.manifest.binding.shell, &named.database);
    ensure!(
        !shell.is_empty(),
        "the image of {name} has no shell; Secret {name}-binding has what a client needs"
    );
    let platform = crate::platform::read(&client, &operator_namespace).await?;
    let api = named.api::<Pod>(&client);
    let pod = serde_json::from_value(build::shell_pod(&database, image, &platform))?;
    let pod = api.create(&PostParams::default(), &pod).await?.name_any();
    let session = async {
        started(&api, &pod).await?;
        let terminal = if std::io::stdin().is_terminal() {
            "-it"
        } else {
            "-i"
        };
        let exec = ["exec", terminal, &pod, "-c", "shell", "--"].into_iter();
        let exec: Vec<_> = exec
            .chain(shell.iter().chain(&shell_args).map(String::as_str))
            .collect();
        kubectl.pass(named.namespace.as_deref(), &exec).await
    };
    let (mut hangup, mut end) = (
        signal(SignalKind::hangup())?,
        signal(SignalKind::terminate())?,
    );
    let outcome = tokio::select! {
        outcome = timeout(limit, session) => outcome.context("--timeout has passed").flatten(),
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        _ = hangup.recv() => Err(anyhow::anyhow!("interrupted")),
        _ = end.recv() => Err(anyhow::anyhow!("interrupted")),
    };
    api.delete(&pod, &DeleteParams::default()).await?;
    outcome
}

/// Waits until a pod runs.
pub async fn started(api: &Api<Pod>, name: &str) -> Result<()> {
    let mut trouble = None;
    for _ in 0..ATTEMPTS {
        let pod = api.get(name).await?;
        if pod
            .status
            .as_ref()
            .is_some_and(|it| it.phase.as_deref() == Some("Running"))
        {
            return Ok(());
        }
        trouble = pods::trouble(&pod);
        tokio::time::sleep(LOOK).await;
    }
    bail!(
        "pod {name} does not start: {}",
        trouble.as_deref().unwrap_or("is the binding there?")
    )
}
