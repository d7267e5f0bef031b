//! `backlot-operator`: parse arguments, set up logs, run.

use backlot_kubeio::errors::describe;
use backlot_operator::settings::Settings;
use clap::Parser;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Two threads are enough for thousands of databases. One for each processor of a large node would only
/// take memory.
#[tokio::main(worker_threads = 2)]
async fn main() -> anyhow::Result<()> {
    let settings = Settings::parse();
    let filter = tracing_subscriber::EnvFilter::new(&settings.log);
    tracing_subscriber::fmt()
        .json()
        .with_env_filter(filter)
        .with_current_span(false)
        .init();
    if let Err(error) = raise_open_files() {
        tracing::warn!(%error, "the limit of open files stays as it is; each member needs one");
    }
    backlot_operator::run(settings)
        .await
        .map_err(|error| anyhow::anyhow!(describe(&*error)))
}

/// Each member is a connection, and many container engines start with a soft limit of 1,024 open files.
fn raise_open_files() -> nix::Result<()> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_files_can_be_open_as_the_system_permits() {
        let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, most.min(512), most).unwrap();
        raise_open_files().unwrap();
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((most, most)));
    }
}
