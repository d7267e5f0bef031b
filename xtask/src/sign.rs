//! `make sign`: signs the results of `make push` and `make dist` with cosign.

use std::fs;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::packages::from_conda_forge;
use backlot_dev_cluster::process::{find, run_attached};
use backlot_e2e::profile::checkout;
use backlot_e2e::workstation::COSIGN_VERSION;
use clap::Args;

/// Arguments of `sign`.
#[derive(Args, Debug)]
pub struct Arguments {
    /// Private key file or KMS URI. Without it, signing is keyless and is recorded in Sigstore's
    /// public transparency log.
    #[arg(long, env = "COSIGN_KEY")]
    key: Option<String>,
}

/// Signs every published artifact by digest, and the checksums of the release files.
///
/// # Errors
///
/// Fails if there is nothing to sign or cosign fails.
pub fn run(arguments: &Arguments) -> Result<()> {
    let published = checkout().join(crate::push::PUBLISHED);
    let checksums = checkout().join("target/dist/SHA256SUMS");
    ensure!(
        published.exists() || checksums.exists(),
        "there is nothing to sign: run `make push` or `make dist` first"
    );
    let program = find("cosign")
        .map_or_else(|| from_conda_forge("cosign", COSIGN_VERSION), Ok)
        .context("cosign is not installed: install cosign 3 or micromamba")?;
    let cosign = |subcommand: &str| {
        let mut command = Command::new(&program);
        command.arg(subcommand);
        if let Some(key) = &arguments.key {
            // Keeps the names of private images out of the public log.
            command.args([
                "--key",
                key,
                "--use-signing-config=false",
                "--tlog-upload=false",
            ]);
        }
        // Outside CI, cosign asks before it publishes the signer's identity.
        if arguments.key.is_some() || std::env::var_os("CI").is_some() {
            command.arg("--yes");
        }
        command
    };
    if published.exists() {
        for reference in fs::read_to_string(published)?.lines() {
            run_attached(cosign("sign").arg(reference))?;
        }
    }
    if checksums.exists() {
        let bundle = checksums.with_extension("sigstore.json");
        run_attached(
            cosign("sign-blob")
                .arg("--bundle")
                .arg(bundle)
                .arg(checksums),
        )?;
    }
    Ok(())
}
