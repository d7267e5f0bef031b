//! Helpers that the link checks of both topologies share.

use std::collections::BTreeSet;
use std::thread::{self, sleep};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use backlot_standard::layout::RUN_DIR;
use backlot_standard::link::{DIRECTORY, PASSWORD};

use crate::kit::Kit;
use crate::pair::Pair;
use crate::processes;

/// Number of test records written while replication is cut. Exceeds what any check writes
/// afterwards.
pub(super) const UNREPLICATED_RECORDS: u32 = 100;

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
