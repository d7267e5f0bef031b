//! Two Databases, of which one mirrors the other (SPEC §5.12).
//!
//! A check may leave either of them as the writer.

use std::thread::sleep;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_api::link::{DatabaseLink, Flow, LinkRole, Phase};
use backlot_core::model::names;
use backlot_core::records::link_record::LinkRecord;
use backlot_testkit::simulated::Workload as _;

use super::any_family::{STRANDED, beside, password_unseen, release};
use crate::checks::cluster::WATCHED;
use crate::hub::LINK;
use crate::kit::Kit;
use crate::pair::Pair;
use crate::world::NAMESPACE;

/// A door at which nobody listens.
const NOWHERE: &str = "127.0.0.1:9";

/// A new mirror gets what was written before the link and after, and nothing from its own clients.
pub fn seeded(pair: &mut Pair) -> Result<()> {
    pair.propose()?;
    pair.wait_replicating()?;
    pair.wait_healthy()?;
    // Before more is written: a workload begins at the first record.
    pair.wait_arrived()
        .context("of those from before the link")?;
    pair.write_through()?;
    pair.mirror_keeps_no_write()?;
    pair.mirror_refuses_writes()
}

/// The two change places and back, each time beside a client that writes.
pub fn switchover(pair: &mut Pair) -> Result<()> {
    for way in ["there", "back"] {
        switch(pair)
            .and_then(|()| pair.mirror_refuses_writes())
            .context(way)?;
    }
    Ok(())
}

fn switch(pair: &mut Pair) -> Result<()> {
    let (old, new) = (&pair.writer, &pair.mirror);
    let (hosts, password) = (old.hosts(&old.bound_members()), old.password()?);
    let mut records = old.records;
    let limit = pair.time_to_write(records)?;
    let switch = || {
        // The client has to start.
        sleep(limit / 3);
        pair.edit(|spec, _| spec.writer = new.side())?;
        new.wait_role(LinkRole::Writer)
    };
    beside(switch, || {
        if old
            .workload("write", records + 10, &hosts, &password, limit)
            .is_ok()
        {
            records += 10;
        }
    })?;
    pair.turn(records);
    pair.wait_replicating()?;
    pair.writer.verify().context("on the new writer")?;
    goes_on(pair)
}

/// Nothing is missing at either end, new records arrive, and all is Ready.
fn goes_on(pair: &mut Pair) -> Result<()> {
    pair.wait_replicating()?;
    pair.wait_arrived()?;
    pair.write_through()?;
    pair.wait_healthy()?;
    pair.wait_replicating()
}

/// The way between them breaks as a switchover begins: the mirror lacks records and says so, and the writer goes on.
pub fn switchover_without_data(pair: &mut Pair) -> Result<()> {
    let server = pair.writer.world.server.clone();
    pair.writer.grant(true, &[NOWHERE])?;
    pair.wait("the mirror is told of a door that leads nowhere", || {
        let secret = server.get(NAMESPACE, &names::cluster_secret(pair.mirror.name));
        LinkRecord::of(secret.as_ref()).is_some_and(|it| it.view.addresses == [NOWHERE])
    })?;
    // Its members have to hear of that.
    sleep(WATCHED / 4);
    // Connections that stand may outlast their address, but not their members.
    pair.mirror.delete_pods(&pair.mirror.members(), None)?;
    pair.wait_healthy()
        .context("after a start without the peer")?;
    strand(pair)?;
    pair.edit(|spec, _| spec.writer = pair.mirror.side())?;
    // What the hub had decided, had it heard of the break a moment later.
    let begin = |link: &mut DatabaseLink| {
        if let Some(it) = link.status.as_mut().and_then(|it| it.decision.as_mut()) {
            (it.epoch, it.phase) = (it.epoch + 1, Phase::Switching);
        }
    };
    pair.wait("the switchover begins", || {
        server.edit_status("", LINK, begin).is_ok()
    })?;
    let has_switched =
        || (pair.status().decision).is_some_and(|it| it.writer == pair.mirror.side());
    let mut since = None;
    pair.wait("the fenced writer answers a token", || {
        let has_token = pair.writer.half().is_some_and(|it| it.token.is_some());
        has_switched() || has_token && since.get_or_insert_with(Instant::now).elapsed() > WATCHED
    })?;
    ensure!(
        !has_switched(),
        "`link-status` says reached, though {STRANDED} records cannot have arrived"
    );
    pair.edit(|spec, _| spec.writer = pair.writer.side())?;
    pair.writer.wait_role(LinkRole::Writer)?;
    pair.writer.grant(true, &[])?;
    goes_on(pair).context("after the switchover was given up")
}

/// Waits until the mirror has noticed that it is cut off, and writes records that it cannot get.
fn strand(pair: &mut Pair) -> Result<()> {
    pair.wait(
        "the mirror, which is cut off, ceases to say Replicating",
        || {
            let flow = pair.mirror.half().and_then(|it| it.replication_state);
            flow.is_some_and(|it| it != Flow::Replicating) && pair.is("Ready", "False")
        },
    )?;
    pair.writer.write(pair.writer.records + STRANDED)
}

/// At each end the leader dies, or any member where none leads; then the member that copies.
pub fn lost_members(pair: &mut Pair) -> Result<()> {
    let bound = pair.mirror.bound_members();
    let mut workers = pair.mirror.members();
    workers.retain(|it| !bound.contains(it));
    let leaders = [leader(&pair.writer)?, leader(&pair.mirror)?];
    for victim in leaders.iter().chain(&workers) {
        pair.writer.hold_down(std::slice::from_ref(victim))?;
        if bound.len() >= 3 && !workers.contains(victim) {
            pair.write_through()
                .with_context(|| format!("while {victim} is away"))?;
        }
        pair.wait("the loss of a member is noticed", || {
            pair.is("Ready", "False")
        })?;
        pair.writer.release();
        goes_on(pair).with_context(|| format!("after {victim} was killed"))?;
    }
    pair.mirror_refuses_writes()
}

/// By the operator's word: `role` need not know who leads a mirror.
fn leader(kit: &Kit) -> Result<String> {
    let groups = kit.database()?.status.unwrap_or_default().groups;
    let leader = groups.into_iter().find_map(|it| it.leader);
    leader
        .or(kit.bound_members().pop())
        .context("there is no member")
}

/// Without the writer's grant nothing arrives and the link says so; both stay healthy, and go on when it is back.
pub fn withdrawn_grant(pair: &mut Pair) -> Result<()> {
    pair.writer.grant(false, &[])?;
    strand(pair)?;
    pair.mirror_refuses_writes()?;
    ensure!(
        pair.mirror_lacks(pair.writer.records)?,
        "records arrive without a grant"
    );
    pair.wait_healthy().context("without a grant")?;
    pair.writer.grant(true, &[])?;
    goes_on(pair).context("with the grant back")
}

/// A mirror that lacks records is made the writer. The other is fenced, and a new seed takes from it what only it has.
pub fn forced(pair: &mut Pair) -> Result<()> {
    pair.wait_arrived()?;
    let arrived = pair.writer.records;
    pair.writer.grant(false, &[])?;
    strand(pair)?;
    pair.turn(arrived);
    pair.edit(|spec, confirmation| {
        spec.writer = pair.writer.side();
        spec.force_failover = confirmation;
    })?;
    pair.writer.wait_role(LinkRole::Writer)?;
    pair.writer.write_more().context("on the forced writer")?;
    pair.mirror.wait_role(LinkRole::Fenced)?;
    pair.mirror_refuses_writes()?;
    pair.mirror.grant(true, &[])?;
    reseed(pair)?;
    ensure!(
        pair.mirror_lacks(arrived + STRANDED)?,
        "after `link-seed` the mirror has records that its writer never had"
    );
    Ok(())
}

fn reseed(pair: &mut Pair) -> Result<()> {
    pair.edit(|spec, confirmation| spec.reseed = confirmation)?;
    goes_on(pair).context("after spec.reseed")
}

/// The link's password is not seen amid a seed and a switchover.
pub fn password(pair: &mut Pair) -> Result<()> {
    password_unseen(pair, |pair| reseed(pair).and_then(|()| switch(pair)))
}

/// A mirror whose link is deleted takes no writes until its half is deleted, too; then both are Databases like any.
pub fn unlinked(pair: &mut Pair) -> Result<()> {
    pair.wait_arrived()?;
    pair.mirror.records = pair.writer.records;
    pair.unlink()?;
    pair.mirror.wait_role(LinkRole::Fenced)?;
    pair.writer.write_more().context("on the former writer")?;
    pair.mirror_refuses_writes()?;
    // A Database that is fenced is not Ready, but its members are.
    pair.wait("the fenced members are ready", || {
        let pods = pair.mirror.pods();
        (pair.mirror.world).machine(|machine| pods.iter().all(|it| machine.ready(it)))
    })?;
    release(pair)
}
