//! Link checks and helpers shared by several topologies.

use std::collections::BTreeSet;
use std::thread::{self, sleep};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_api::Reason;
use backlot_api::labels::PROMOTE;
use backlot_api::link::{LocalDatabaseLink, Phase};
use backlot_standard::layout::RUN_DIR;
use backlot_standard::link::{DIRECTORY, PASSWORD};
use kube::ResourceExt as _;

use crate::kit::Kit;
use crate::pair::Pair;
use crate::processes;
use crate::world::NAMESPACE;

/// Number of test records written while replication is cut. Exceeds what any check writes
/// afterwards.
pub(super) const UNREPLICATED_RECORDS: u32 = 100;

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

/// Calls `repeat` in a loop while `work` runs on another thread.
pub(super) fn repeat_during(
    work: impl FnOnce() -> Result<()> + Send,
    mut repeat: impl FnMut(),
) -> Result<()> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            repeat();
        }
        work.join()
            .map_err(|_| anyhow!("the thread that runs the conformance check panicked"))?
    })
}

/// Checks that the replication link's password appears in no log, process arguments or environment
/// while `work` runs.
pub(super) fn expect_no_password_leak(
    pair: &mut Pair,
    work: fn(&mut Pair) -> Result<()>,
) -> Result<()> {
    let members = pair.ends().map(Kit::members).concat();
    let pids = members.iter().map(|it| pair.writer.first_process(it));
    let pids = pids.collect::<Result<Vec<_>>>()?;
    let first = pids
        .first()
        .context("the Database under test has no members")?;
    let file = format!("/proc/{first}/root{RUN_DIR}/secrets/{DIRECTORY}/{PASSWORD}");
    let password = std::fs::read_to_string(&file).context(file)?;
    let values = [(
        "(replication link password)".to_owned(),
        password.trim().to_owned(),
    )];
    let mut found = BTreeSet::new();
    repeat_during(
        || work(pair),
        || {
            let began = Instant::now();
            found.extend(pids.iter().flat_map(|it| processes::leaks(*it, &values)));
            sleep(began.elapsed() * 3);
        },
    )?;
    for member in members {
        if pair.writer.log(&member)?.contains(password.trim()) {
            found.insert(format!(
                "the replication link password appears in the log of member {member}"
            ));
        }
    }
    ensure!(found.is_empty(), "{}", Vec::from_iter(found).join("; "));
    Ok(())
}

/// Promotes the Database that was left read-only when its replication link was deleted. Checks that
/// it still has its test records and accepts writes.
pub(super) fn release(pair: &mut Pair) -> Result<()> {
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
