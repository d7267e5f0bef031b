//! TLS (SPEC §5.7). Every other check runs with it, too, where the image has it.

use anyhow::{Context as _, Result, ensure};
use backlot_api::database::TlsMode;
use backlot_standard::refusal::Refusal;
use backlot_standard::tls::AUTHORITIES;

use super::member::REFUSAL;
use super::{no_workload, single, three};
use crate::application::Client;
use crate::claims::Claims;
use crate::kit::Kit;

/// Why an image is not asked.
pub fn none(claims: &Claims) -> Option<&'static str> {
    no_workload(claims).or_else(|| {
        claims
            .manifest
            .tls
            .is_none()
            .then_some("the manifest has no `tls`")
    })
}

/// The same for checks with three members.
pub fn none_of_three(claims: &Claims) -> Option<&'static str> {
    none(claims).or_else(|| single(claims))
}

fn connect(kit: &Kit, authority: Option<&str>) -> Result<()> {
    let client = Client {
        authority: authority.map(str::to_owned),
        user: None,
        password: kit.password()?,
    };
    let hosts = kit.hosts(&kit.bound_members());
    kit.workload_as(&client, ("verify", 1), &hosts, REFUSAL)
        .map(drop)
}

fn authority(kit: &Kit) -> Result<String> {
    kit.binding()?
        .remove(AUTHORITIES)
        .context("the binding has no authority")
}

/// A new Database refuses clear text.
pub fn clear_text(kit: &mut Kit) -> Result<()> {
    kit.expect_refusal(
        Refusal::Plaintext,
        "a client without TLS",
        connect(kit, None),
    )?;
    kit.verify()
}

/// Off, on, and to another authority: members go on copying, and no container is started again.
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
            connect(kit, None).with_context(|| format!("plaintext with {mode:?}"))?;
        }
    }
    let old = authority(kit)?;
    kit.edit(|database| {
        let rotation = &mut database.spec.tls.rotation;
        (rotation.request_id, rotation.overlap) = (Some("kit".to_owned()), Some("0s".to_owned()));
    })?;
    kit.wait("the old authority is given up", kit.patience, || {
        Ok((!authority(kit)?.contains(&old)).then_some(()))
    })?;
    kit.wait_ready(members)?;
    kit.expect_refusal(
        Refusal::Certificate,
        "a client with the old CA",
        connect(kit, Some(&old)),
    )?;
    ensure!(processes(kit)? == before, "a container was started again");
    kit.write_more()
}
