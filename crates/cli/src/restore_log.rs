//! `backlot restore-log`: reads one archived log segment without Kubernetes.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use backlot_api::BackupStore;
use backlot_api::backup_store::{PASSWORD, StoreLocation, password_of};
use backlot_mover::store::{Store, credential};
use backlot_mover::{ClusterAccess, format_error, search};
use clap::Args;

/// Exit code for errors. Engines treat lower codes as the end of the log, and would open with
/// incomplete data.
const ABORT_RECOVERY: u8 = 255;

/// Arguments of `backlot restore-log`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// Path to a BackupStore manifest in YAML, or to a directory that contains the backups.
    #[arg(long)]
    store: PathBuf,
    /// Directory with the credentials: one file for each key of the BackupStore's Secret.
    #[arg(long)]
    secret: PathBuf,
    /// Database that the archived log belongs to, as NAMESPACE/NAME.
    #[arg(long)]
    database: String,
    /// Name or snapshot ID of the backup from which recovery starts.
    #[arg(long)]
    backup: String,
    /// Name of the archived log segment to download.
    segment: String,
    /// Path to which the downloaded log segment is written.
    destination: PathBuf,
}

/// Downloads one archived log segment. Exits with 0 on success, 1 if the archive never contained
/// the segment, and 255 on any error.
pub fn run(arguments: &Arguments) -> ExitCode {
    match download(arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {}", format_error(&error));
            ExitCode::from(ABORT_RECOVERY)
        }
    }
}

fn download(arguments: &Arguments) -> Result<bool> {
    let Arguments {
        store,
        secret,
        database,
        backup,
        segment,
        destination,
    } = arguments;
    let runtime = tokio::runtime::Runtime::new()?;
    let root = if store.is_dir() {
        Store::directory(runtime.handle(), store)?
    } else {
        let invalid = || {
            format!(
                "--store: cannot read a BackupStore from {}",
                store.display()
            )
        };
        let manifest = fs::read(store).with_context(invalid)?;
        let manifest: BackupStore = serde_norway::from_slice(&manifest).with_context(invalid)?;
        match manifest.spec.location() {
            StoreLocation::Claim => {
                bail!(
                    "--store: the BackupStore uses a PersistentVolumeClaim; pass the directory where it is mounted"
                )
            }
            place => Store::open(runtime.handle(), &place, secret)?,
        }
    };
    let password = credential(secret, PASSWORD).context("--secret")?;
    let access = ClusterAccess {
        uid: String::new(),
        members: vec![],
        store: root.below(database),
        password: password_of(database, password.as_bytes()),
    };
    let Some(content) = search::read_segment(&access, backup, segment)? else {
        return Ok(false);
    };
    fs::write(destination, content)
        .with_context(|| format!("cannot write the log segment to {}", destination.display()))?;
    Ok(true)
}
