//! Two Databases, of which one mirrors the other (SPEC §5.12).
//!
//! A check may leave either of them as the writer.

use std::thread::sleep;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use backlot_api::Reason;
use backlot_api::labels::PROMOTE;
use backlot_api::link::{DatabaseLink, LinkRole, LocalDatabaseLink, Phase, ReplicationState};
use backlot_core::model::names;
use backlot_core::records::link_record::LinkRecord;
use backlot_testkit::simulated::Workload as _;
use kube::ResourceExt as _;

use super::any_topology::{UNREPLICATED_RECORDS, expect_no_password_leak, repeat_during};
use crate::checks::cluster::OBSERVATION_PERIOD;
use crate::hub::LINK;
use crate::kit::Kit;
use crate::pair::Pair;
use crate::world::NAMESPACE;

/// An address on which nothing listens.
const UNREACHABLE_ENDPOINT: &str = "127.0.0.1:9";

/// Checks that a replication link to a non-empty target is refused, and that the target keeps its
/// records and stays writable.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn target_with_data(pair: &mut Pair) -> Result<()> {
    pair.mirror
        .write(pair.writer.records + UNREPLICATED_RECORDS)?;
    pair.propose()?;
    let has_begun = || (pair.status().decision).is_some_and(|it| it.phase != Phase::Proposed);
    pair.wait(
        "the DatabaseLink is refused because its target Database contains data (NotEmpty)",
        || {
            has_begun()
                || pair
                    .status()
                    .conditions
                    .iter()
                    .any(|it| it.reason == Reason::NotEmpty)
        },
    )?;
    ensure!(
        !has_begun(),
        "the image's `link-status` command reports that the Database is empty, although it contains test records"
    );
    pair.mirror.write_more().context(
        "the target Database failed a write and read check after its DatabaseLink was \
             refused",
    )?;
    pair.unlink()?;
    pair.wait("the target's LocalDatabaseLink is deleted", || {
        pair.mirror.local_link().is_none()
    })?;
    pair.mirror
        .write_more()
        .context("writing or reading test records failed after the DatabaseLink was refused")?;
    pair.mirror.delete()?;
    pair.mirror.create_end()?;
    pair.wait_healthy()
}

/// Checks that a new mirror receives records from before and after linking, and rejects writes.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn seeded(pair: &mut Pair) -> Result<()> {
    pair.propose()?;
    pair.wait_replicating()?;
    pair.wait_healthy()?;
    // Verify before writing more, because the workload rewrites all records.
    pair.wait_arrived()
        .context("replication failed for records written before the DatabaseLink was created")?;
    pair.write_through()?;
    pair.mirror_keeps_no_write()?;
    pair.mirror_refuses_writes()
}

/// Checks that two linked Databases can swap the primary role and swap it back, each time under
/// write load.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn switchover(pair: &mut Pair) -> Result<()> {
    for direction in [
        "the first switchover between the linked Databases failed",
        "the switchover back to the original primary Database failed",
    ] {
        switch(pair)
            .and_then(|()| pair.mirror_refuses_writes())
            .context(direction)?;
    }
    Ok(())
}

fn switch(pair: &mut Pair) -> Result<()> {
    let (old, new) = (&pair.writer, &pair.mirror);
    let (hosts, password) = (old.hosts(&old.bound_members()), old.password()?);
    let mut records = old.records;
    let limit = pair.time_to_write(records)?;
    let switch = || {
        // Give the workload time to start.
        sleep(limit / 3);
        pair.edit(|spec, _| spec.writer = new.side())?;
        new.wait_role(LinkRole::Writer)
    };
    repeat_during(switch, || {
        if old
            .workload("write", records + 10, &hosts, &password, limit)
            .is_ok()
        {
            records += 10;
        }
    })?;
    pair.swap_roles(records);
    pair.wait_replicating()?;
    pair.writer.verify().context(
        "writing or reading records failed on the Database that became writable in the \
             switchover",
    )?;
    verify_replication(pair)
}

/// Checks that both Databases have all test records, new records replicate, and everything is
/// Ready.
fn verify_replication(pair: &mut Pair) -> Result<()> {
    pair.wait_replicating()?;
    pair.wait_arrived()?;
    pair.write_through()?;
    pair.wait_healthy()?;
    pair.wait_replicating()
}

/// Breaks replication as a switchover starts. The mirror must report that it has not caught up, and
/// the writer must resume when the switchover is cancelled.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn switchover_without_data(pair: &mut Pair) -> Result<()> {
    let server = pair.writer.world.server.clone();
    pair.writer.grant(true, &[UNREACHABLE_ENDPOINT])?;
    pair.wait(
        "the replica Database is configured with an unreachable address for its source, to \
         interrupt replication",
        || {
            let secret = server.get(NAMESPACE, &names::cluster_secret(pair.mirror.name));
            LinkRecord::of(secret.as_ref())
                .is_some_and(|it| it.view.addresses == [UNREACHABLE_ENDPOINT])
        },
    )?;
    // Give the mirror's members time to receive the new view.
    sleep(OBSERVATION_PERIOD / 4);
    // Established connections may survive an address change, so replace the pods.
    pair.mirror.delete_pods(&pair.mirror.members(), None)?;
    pair.wait_healthy().context(
        "the database did not become healthy after starting while the linked Database was \
             unreachable",
    )?;
    write_unreplicated(pair)?;
    pair.edit(|spec, _| spec.writer = pair.mirror.side())?;
    // Simulate the hub starting the switchover just before it learns of the disconnection.
    let begin = |link: &mut DatabaseLink| {
        if let Some(it) = link.status.as_mut().and_then(|it| it.decision.as_mut()) {
            (it.epoch, it.phase) = (it.epoch + 1, Phase::Switching);
        }
    };
    pair.wait("the switchover between the linked Databases begins", || {
        server.edit_status("", LINK, begin).is_ok()
    })?;
    let has_switched =
        || (pair.status().decision).is_some_and(|it| it.writer == pair.mirror.side());
    let mut since = None;
    pair.wait(
        "the primary Database stops accepting writes and reports its final replication position",
        || {
            let has_token = pair
                .writer
                .local_link()
                .is_some_and(|it| it.token.is_some());
            has_switched()
                || has_token
                    && since.get_or_insert_with(Instant::now).elapsed() > OBSERVATION_PERIOD
        },
    )?;
    ensure!(
        !has_switched(),
        "the image's `link-status` command reports that the replica has caught up (`reached`), although \
         {UNREPLICATED_RECORDS} records cannot have been replicated"
    );
    pair.edit(|spec, _| spec.writer = pair.writer.side())?;
    pair.writer.wait_role(LinkRole::Writer)?;
    pair.writer.grant(true, &[])?;
    verify_replication(pair).context("replication failed after the switchover was cancelled")
}

/// Waits until the replica Database reports that replication is interrupted, then writes test
/// records to the primary Database.
fn write_unreplicated(pair: &mut Pair) -> Result<()> {
    pair.wait(
        "the disconnected replica Database stops reporting the Replicating state",
        || {
            let flow = pair.mirror.local_link().and_then(|it| it.replication_state);
            flow.is_some_and(|it| it != ReplicationState::Replicating) && pair.is("Ready", "False")
        },
    )?;
    pair.writer
        .write(pair.writer.records + UNREPLICATED_RECORDS)
}

/// Kills the leader of each linked Database (any member if there is no leader), then the
/// replication worker.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn lost_members(pair: &mut Pair) -> Result<()> {
    let bound = pair.mirror.bound_members();
    let mut workers = pair.mirror.members();
    workers.retain(|it| !bound.contains(it));
    let leaders = [leader(&pair.writer)?, leader(&pair.mirror)?];
    for victim in leaders.iter().chain(&workers) {
        pair.writer.hold_down(std::slice::from_ref(victim))?;
        if bound.len() >= 3 && !workers.contains(victim) {
            pair.write_through().with_context(|| {
                format!(
                    "cannot verify, write or replicate test records while member {victim} is down"
                )
            })?;
        }
        pair.wait(
            "the DatabaseLink stops being Ready after a member was killed",
            || pair.is("Ready", "False"),
        )?;
        pair.writer.release();
        verify_replication(pair)
            .with_context(|| format!("replication failed after member {victim} was killed"))?;
    }
    pair.mirror_refuses_writes()
}

/// Returns the leader from the Database status, because `role` need not identify a mirror's leader.
fn leader(kit: &Kit) -> Result<String> {
    let groups = kit.database()?.status.unwrap_or_default().groups;
    let leader = groups.into_iter().find_map(|it| it.leader);
    leader
        .or(kit.bound_members().pop())
        .context("the Database under test has no members")
}

/// Checks that revoking the primary Database's LinkGrant stops replication and shows in the link's
/// status. Both Databases stay healthy, and replication resumes once the grant is restored.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn withdrawn_grant(pair: &mut Pair) -> Result<()> {
    pair.writer.grant(false, &[])?;
    write_unreplicated(pair)?;
    pair.mirror_refuses_writes()?;
    ensure!(
        pair.mirror_lacks(pair.writer.records)?,
        "test records were replicated although the LinkGrant no longer allows the Database to send data"
    );
    pair.wait_healthy()
        .context("the Database did not become healthy after its LinkGrant was deleted")?;
    pair.writer.grant(true, &[])?;
    verify_replication(pair).context("replication failed after the LinkGrant was restored")
}

/// Forces a failover to a lagging replica Database. The former primary must stop accepting writes,
/// and must lose its unreplicated records when its data is copied again.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn forced(pair: &mut Pair) -> Result<()> {
    pair.wait_arrived()?;
    let arrived = pair.writer.records;
    pair.writer.grant(false, &[])?;
    write_unreplicated(pair)?;
    pair.swap_roles(arrived);
    pair.edit(|spec, confirmation| {
        spec.writer = pair.writer.side();
        spec.force_failover = confirmation;
    })?;
    pair.writer.wait_role(LinkRole::Writer)?;
    pair.writer.write_more().context(
        "writing or reading records failed on the Database that a forced failover promoted",
    )?;
    pair.mirror.wait_role(LinkRole::Fenced)?;
    pair.mirror_refuses_writes()?;
    pair.mirror.grant(true, &[])?;
    reseed(pair)?;
    ensure!(
        pair.mirror_lacks(arrived + UNREPLICATED_RECORDS)?,
        "the replica Database still has records that the primary Database never had, although the image's `link-seed` command should have replaced its data"
    );
    Ok(())
}

fn reseed(pair: &mut Pair) -> Result<()> {
    pair.edit(|spec, confirmation| spec.reseed = confirmation)?;
    verify_replication(pair)
        .context("replication failed after the replica's data was replaced with spec.reseed")
}

/// Checks that the link's password does not leak during a fresh copy of the data and a switchover.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn password(pair: &mut Pair) -> Result<()> {
    expect_no_password_leak(pair, |pair| reseed(pair).and_then(|()| switch(pair)))
}

/// Checks that a replica Database keeps rejecting writes after its link is deleted, until it is
/// promoted and its LocalDatabaseLink is deleted. Both Databases must then work independently.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn unlinked(pair: &mut Pair) -> Result<()> {
    pair.wait_arrived()?;
    pair.mirror.records = pair.writer.records;
    pair.unlink()?;
    pair.mirror.wait_role(LinkRole::Fenced)?;
    pair.writer.write_more().context(
        "writing or reading records failed on the former primary Database of the deleted \
             DatabaseLink",
    )?;
    pair.mirror_refuses_writes()?;
    // A Database that is fenced is not Ready, but its members are.
    pair.wait(
        "all members of the former replica Database are ready",
        || {
            let pods = pair.mirror.pods();
            (pair.mirror.world).machine(|machine| pods.iter().all(|it| machine.ready(it)))
        },
    )?;
    release(pair)
}

/// Promotes the Database that was left read-only when its replication link was deleted. Checks that
/// it still has its test records and accepts writes.
fn release(pair: &mut Pair) -> Result<()> {
    let server = &pair.mirror.world.server;
    let local_link = server.get::<LocalDatabaseLink>(NAMESPACE, pair.mirror.name);
    let link_uid = local_link
        .context("the replica Database has no LocalDatabaseLink")?
        .spec
        .link_uid;
    pair.mirror.edit(|it| {
        it.annotations_mut()
            .insert(PROMOTE.to_owned(), link_uid.clone());
    })?;
    server.delete::<LocalDatabaseLink>(NAMESPACE, pair.mirror.name, None)?;
    pair.wait("the LocalDatabaseLink is deleted", || {
        pair.mirror.local_link().is_none()
    })?;
    // Retry: no status shows when the members have applied the promotion, and the workload may give
    // up at the first refusal.
    pair.wait("the promoted Database accepts writes", || {
        pair.mirror.clone().write(1).is_ok()
    })?;
    pair.mirror
        .write_more()
        .context("writing or reading records failed on the promoted Database")?;
    pair.wait_healthy()
}
