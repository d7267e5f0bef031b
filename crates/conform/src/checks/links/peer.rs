//! Checks for Peer links, where both Databases accept writes (SPEC §5.13). Between checks, the
//! pair's `writer` is the source.

use anyhow::{Context as _, Result, ensure};
use backlot_api::link::ReplicationState;

use super::any_topology::UNREPLICATED_RECORDS;
use crate::checks::max_members;
use crate::kit::Kit;
use crate::pair::Pair;

/// Checks that writes replicate in both directions.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn joined(pair: &mut Pair) -> Result<()> {
    pair.propose()?;
    pair.wait_replicating()?;
    verify_replication(pair)
}

/// Runs `work` twice, so that each of the two linked Databases acts as `pair.writer` once, starting
/// with the source.
fn at_each_end(pair: &mut Pair, work: impl Fn(&mut Pair) -> Result<()>) -> Result<()> {
    for end in [
        "the replication link test failed on the source Database",
        "the replication link test failed on the target Database",
    ] {
        work(pair).context(end)?;
        pair.swap_roles(pair.writer.records);
    }
    Ok(())
}

/// Checks that both Databases and the link are Ready, and that records replicate both ways.
fn verify_replication(pair: &mut Pair) -> Result<()> {
    pair.wait_healthy()?;
    pair.wait_replicating()?;
    at_each_end(pair, Pair::write_through)
}

/// In each linked Database, kills a member and then replaces all pods, which changes their
/// addresses.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn lost_members(pair: &mut Pair) -> Result<()> {
    verify_replication(pair)?;
    at_each_end(pair, |pair| {
        pair.writer.hold_down(&[pair.writer.last()?])?;
        pair.wait(
            "the DatabaseLink stops being Ready after a member was killed",
            || pair.is("Ready", "False"),
        )?;
        if pair.writer.bound_members().len() >= 3 {
            pair.write_through()
                .context("replication failed while a member was down")?;
        }
        pair.writer.release();
        pair.writer.delete_pods(&pair.writer.members(), None)?;
        verify_replication(pair)
    })
}

/// Checks that each linked Database scales up and down without treating the other's members as its
/// own.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn resized(pair: &mut Pair) -> Result<()> {
    verify_replication(pair)?;
    at_each_end(pair, |pair| {
        let (claims, before) = (&pair.writer.claims, pair.writer.link_members);
        let bound = claims.manifest.component(claims.manifest.bound_component());
        let step = 1 + u32::from(bound.is_some_and(|it| it.members.odd));
        for members in [(before + step).min(max_members(claims)), before] {
            pair.writer.edit(|it| it.spec.members = Some(members))?;
            pair.writer.link_members = members;
            verify_replication(pair).with_context(|| {
                format!("replication failed after scaling the Database to {members} members")
            })?;
        }
        Ok(())
    })
}

/// Interrupts replication by revoking the source Database's permission to send. Waits until the
/// target Database reports the interruption, then writes test records to the source.
fn write_unreplicated(pair: &mut Pair) -> Result<()> {
    verify_replication(pair)?;
    pair.writer.grant(false, &[])?;
    pair.wait(
        "the disconnected target Database stops reporting the Replicating state",
        || {
            let flow = pair.mirror.local_link().and_then(|it| it.replication_state);
            flow.is_some_and(|it| it != ReplicationState::Replicating) && pair.is("Ready", "False")
        },
    )?;
    pair.writer
        .write(pair.writer.records + UNREPLICATED_RECORDS)
        .context(
            "writing or reading test records failed on the source Database while replication \
             was disconnected",
        )
}

/// Checks that revoking the source Database's LinkGrant stops replication and shows in the link's
/// status. The source stays writable, and the target catches up once the grant is restored.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn cut(pair: &mut Pair) -> Result<()> {
    write_unreplicated(pair)?;
    ensure!(
        pair.mirror_lacks(pair.writer.records)?,
        "test records were replicated although the LinkGrant no longer allows the Database to send data"
    );
    pair.writer
        .wait_end_ready()
        .context("the Database did not become healthy after its LinkGrant was deleted")?;
    pair.writer.grant(true, &[])?;
    pair.wait_replicating()?;
    pair.wait_arrived().context(
        "test records written while the linked Databases were disconnected were not \
             replicated afterwards",
    )?;
    verify_replication(pair)
}

/// Restarts the source Database and deletes the DatabaseLink while replication is interrupted. Both
/// Databases must then work independently.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn unlinked(pair: &mut Pair) -> Result<()> {
    let restart = |end: &mut Kit| {
        end.delete_pods(&end.members(), None)?;
        end.wait_end_ready()?;
        end.write_more()
    };
    write_unreplicated(pair)?;
    pair.mirror.records = pair.writer.records - UNREPLICATED_RECORDS;
    restart(&mut pair.writer).context(
        "the source Database failed its checks after restarting while disconnected from \
             the target Database",
    )?;
    pair.unlink()?;
    pair.wait("the target's LocalDatabaseLink is deleted", || {
        pair.mirror.local_link().is_none()
    })?;
    restart(&mut pair.mirror).context(
        "the former target Database of the deleted DatabaseLink failed its checks after a \
             restart",
    )?;
    pair.writer.write_more().context(
        "writing or reading records failed on the former source Database of the deleted \
             DatabaseLink",
    )?;
    ensure!(
        pair.mirror_lacks(pair.writer.records)?,
        "test records were replicated although the DatabaseLink was deleted"
    );
    pair.wait_healthy()
}
