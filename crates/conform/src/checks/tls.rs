//! TLS checks (SPEC §5.7). All other checks also use TLS if the image supports it.

use anyhow::{Context as _, Result, ensure};
use backlot_api::database::TlsMode;
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::CA_BUNDLE;

use super::member::REFUSAL_TIMEOUT;
use super::{no_workload, single, three};
use crate::application::Client;
use crate::claims::Claims;
use crate::kit::Kit;

/// Returns the reason to skip the TLS checks, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        claims
            .manifest
            .tls
            .is_none()
            .then_some("the image's manifest declares no TLS support")
    })
}

/// Returns the reason to skip the TLS checks that need three members, if any.
pub fn skip_reason_for_three(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or_else(|| single(claims))
}

fn connect(kit: &Kit, ca: Option<&str>) -> Result<()> {
    let client = Client {
        ca: ca.map(str::to_owned),
        user: None,
        password: kit.password()?,
    };
    let hosts = kit.hosts(&kit.bound_members());
    kit.workload_as(&client, ("verify", 1), &hosts, REFUSAL_TIMEOUT)
        .map(drop)
}

fn ca(kit: &Kit) -> Result<String> {
    kit.binding()?
        .remove(CA_BUNDLE)
        .context("the binding Secret has no CA certificate")
}

/// Checks that a new Database refuses plaintext connections.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn clear_text(kit: &mut Kit) -> Result<()> {
    kit.expect_refusal(
        Refusal::Plaintext,
        "a connection without TLS",
        connect(kit, None),
    )?;
    kit.verify()
}

/// Disables TLS, enables it and rotates the CA. Replication must continue without container
/// restarts.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn changes(kit: &mut Kit) -> Result<()> {
    let members = three(&kit.claims);
    let processes = |kit: &Kit| -> Result<Vec<_>> {
        kit.members()
            .iter()
            .map(|it| kit.first_process(it))
            .collect()
    };
    let before = processes(kit)?;
    for mode in [TlsMode::Optional, TlsMode::Disabled, TlsMode::Required] {
        kit.edit(|database| database.spec.tls.mode = Some(mode))?;
        kit.wait_ready(members)?;
        kit.write_more()?;
        if mode == TlsMode::Required {
            clear_text(kit)?;
        } else {
            connect(kit, None).with_context(|| {
                format!("a connection without TLS failed although the TLS mode is {mode:?}")
            })?;
        }
    }
    let old = ca(kit)?;
    kit.edit(|database| {
        let rotation = &mut database.spec.tls.rotation;
        (rotation.request_id, rotation.overlap) = (Some("kit".to_owned()), Some("0s".to_owned()));
    })?;
    kit.wait(
        "the old CA is removed from the binding Secret",
        kit.timeout,
        || Ok((!ca(kit)?.contains(&old)).then_some(())),
    )?;
    kit.wait_ready(members)?;
    kit.expect_refusal(
        Refusal::Certificate,
        "a connection from a client that trusts only the old CA certificate",
        connect(kit, Some(&old)),
    )?;
    ensure!(
        processes(kit)? == before,
        "a container restarted during the TLS changes, which must be applied without a restart"
    );
    kit.write_more()
}
