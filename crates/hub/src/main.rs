//! `backlot-hub`: parse arguments, set up logs, run.

use std::path::PathBuf;

use backlot_hub::settings::Settings;
use backlot_hub::sites::tunnel;
use backlot_kubeio::errors::describe;
use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

/// Every Database of every site in one view. The variable `BACKLOT_LOG` is the log's filter.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Be the hub.
    Serve(Settings),
    /// Dial in to a hub that cannot reach this cluster's API server.
    Dial {
        /// Folder with the files url, site, token, ca.crt and perhaps serverName; read at every attempt.
        folder: PathBuf,
    },
}

#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    backlot_kubeio::proxy::normalize_environment()?;
    let command = Command::parse();
    tracing_subscriber::fmt()
        .json()
        .with_env_filter(EnvFilter::from_env("BACKLOT_LOG"))
        .init();
    let mut terminate = signal(SignalKind::terminate())?;
    let config = kube::Config::infer().await?;
    let work = async {
        match command {
            Command::Serve(settings) => backlot_hub::run(config, settings).await,
            Command::Dial { folder } => tunnel::keep_dialling(config.try_into()?, &folder).await,
        }
    };
    tokio::select! {
        outcome = Box::pin(work) => outcome.map_err(|error| anyhow::anyhow!(describe(&*error))),
        _ = terminate.recv() => Ok(()),
    }
}
