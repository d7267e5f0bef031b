//! Two Databases that both take writes, as a stretch or as peers (SPEC §5.13). Between checks the pair's `writer` is the source.

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::link::{Family, Flow, LinkRole};

use super::any_family::{STRANDED, release};
use crate::checks::largest;
use crate::kit::Kit;
use crate::pair::Pair;

/// What is written at either end is read at the other; a guest also has what was written before.
pub fn joined(pair: &mut Pair) -> Result<()> {
    pair.propose()?;
    pair.wait_replicating()?;
    if pair.is_of(Family::Stretch) {
        pair.read_mirror(pair.writer.records)?.map_err(|said| anyhow!("the link is Ready, and the guests lack records from before it, or do not answer: {said}"))?;
    }
    goes_on(pair)
}

/// Does something with the source as the pair's `writer`, then with the target.
fn at_each_end(pair: &mut Pair, work: impl Fn(&mut Pair) -> Result<()>) -> Result<()> {
    for end in ["at the source", "at the target"] {
        work(pair).context(end)?;
        pair.turn(pair.writer.records);
    }
    Ok(())
}

/// All is Ready, and records pass both ways.
fn goes_on(pair: &mut Pair) -> Result<()> {
    pair.wait_healthy()?;
    pair.wait_replicating()?;
    at_each_end(pair, Pair::write_through)
}

/// At each end a member is killed; then all get new pods, and so new addresses.
pub fn lost_members(pair: &mut Pair) -> Result<()> {
    goes_on(pair)?;
    at_each_end(pair, |pair| {
        pair.writer.hold_down(&[pair.writer.last()?])?;
        pair.wait("the loss of a member is noticed", || {
            pair.is("Ready", "False")
        })?;
        if pair.writer.bound_members().len() >= 3 {
            pair.write_through().context("while a member is away")?;
        }
        pair.writer.release();
        pair.writer.delete_pods(&pair.writer.members(), None)?;
        goes_on(pair)
    })
}

/// Each end grows and shrinks, and takes no member of the other for its own.
pub fn resized(pair: &mut Pair) -> Result<()> {
    goes_on(pair)?;
    at_each_end(pair, |pair| {
        let (claims, before) = (&pair.writer.claims, pair.writer.link_members);
        let bound = claims.manifest.component(claims.manifest.bound_component());
        let step = 1 + u32::from(bound.is_some_and(|it| it.members.odd));
        for members in [(before + step).min(largest(claims)), before] {
            pair.writer.edit(|it| it.spec.members = Some(members))?;
            pair.writer.link_members = members;
            goes_on(pair).with_context(|| format!("with {members} members"))?;
        }
        Ok(())
    })
}

/// Withdraws the source's grant, waits until the target has noticed, and writes records that cannot reach it.
fn strand(pair: &mut Pair) -> Result<()> {
    goes_on(pair)?;
    pair.writer.grant(false, &[])?;
    pair.wait(
        "the target, which is cut off, ceases to say Replicating",
        || {
            let flow = pair.mirror.half().and_then(|it| it.replication_state);
            flow.is_some_and(|it| it != Flow::Replicating) && pair.is("Ready", "False")
        },
    )?;
    pair.writer
        .write(pair.writer.records + STRANDED)
        .context("on the source that is cut off")
}

/// Without a grant nothing passes and the link says so. The source goes on, and what it took arrives afterwards.
pub fn cut(pair: &mut Pair) -> Result<()> {
    strand(pair)?;
    let lacks = if pair.is_of(Family::Stretch) {
        // Guests that are cut off need not serve.
        pair.read_mirror(pair.writer.records)?.is_err()
    } else {
        pair.mirror_lacks(pair.writer.records)?
    };
    ensure!(lacks, "records arrive without a grant");
    pair.writer.wait_end_ready().context("without a grant")?;
    pair.writer.grant(true, &[])?;
    pair.wait_replicating()?;
    pair.wait_arrived()
        .context("of those from the time of the cut")?;
    goes_on(pair)
}

/// Amid a cut the source restarts, and the link is deleted. A guest is fenced until it is released; then both are Databases like any.
pub fn unlinked(pair: &mut Pair) -> Result<()> {
    let restart = |end: &mut Kit| {
        end.delete_pods(&end.members(), None)?;
        end.wait_end_ready()?;
        end.write_more()
    };
    strand(pair)?;
    pair.mirror.records = pair.writer.records - STRANDED;
    restart(&mut pair.writer).context("on the source, started without the target")?;
    pair.unlink()?;
    if pair.is_of(Family::Stretch) {
        pair.mirror.wait_role(LinkRole::Fenced)?;
        pair.mirror_refuses_writes()?;
        release(pair)?;
    }
    pair.wait("the target's half is gone", || pair.mirror.half().is_none())?;
    restart(&mut pair.mirror).context("on the former target, after a restart")?;
    pair.writer.write_more().context("on the former source")?;
    ensure!(
        pair.mirror_lacks(pair.writer.records)?,
        "records arrive without a link"
    );
    pair.wait_healthy()
}
