//! What is tried with more than one family.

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

/// Records that must not arrive: more than a check writes afterwards.
pub(super) const STRANDED: u32 = 100;

/// A link to a Database that has records does not begin; that keeps them, and takes more.
pub fn target_with_data(pair: &mut Pair) -> Result<()> {
    pair.mirror.write(pair.writer.records + STRANDED)?;
    pair.propose()?;
    let has_begun = || (pair.status().decision).is_some_and(|it| it.phase != Phase::Proposed);
    pair.wait("the link is refused as NotEmpty", || {
        has_begun()
            || pair
                .status()
                .conditions
                .iter()
                .any(|it| it.reason == Reason::NotEmpty)
    })?;
    ensure!(
        !has_begun(),
        "`link-status` says empty of a Database with records"
    );
    pair.mirror.write_more().context("on the refused target")?;
    pair.unlink()?;
    pair.wait("the target's half is gone", || pair.mirror.half().is_none())?;
    pair.mirror.write_more().context("after the refused link")?;
    pair.mirror.delete()?;
    pair.mirror.create_end()?;
    pair.wait_healthy()
}

/// Does `again` over and over while `work` lasts.
pub(super) fn beside(
    work: impl FnOnce() -> Result<()> + Send,
    mut again: impl FnMut(),
) -> Result<()> {
    thread::scope(|scope| {
        let work = scope.spawn(work);
        while !work.is_finished() {
            again();
        }
        work.join().map_err(|_| anyhow!("the check panicked"))?
    })
}

/// The link's password is in no log, nor in arguments or environments of processes while `work` lasts.
pub(super) fn password_unseen(pair: &mut Pair, work: fn(&mut Pair) -> Result<()>) -> Result<()> {
    let members = pair.ends().map(Kit::members).concat();
    let firsts = members.iter().map(|it| pair.writer.first_process(it));
    let firsts = firsts.collect::<Result<Vec<_>>>()?;
    let first = firsts.first().context("there is no member")?;
    let file = format!("/proc/{first}/root{RUN_DIR}/secrets/{DIRECTORY}/{PASSWORD}");
    let password = std::fs::read_to_string(&file).context(file)?;
    let values = [("of the link".to_owned(), password.trim().to_owned())];
    let mut found = BTreeSet::new();
    beside(
        || work(pair),
        || {
            let began = Instant::now();
            found.extend(firsts.iter().flat_map(|it| processes::leaks(*it, &values)));
            sleep(began.elapsed() * 3);
        },
    )?;
    for member in members {
        if pair.writer.log(&member)?.contains(password.trim()) {
            found.insert(format!("the secret of the link in what {member} prints"));
        }
    }
    ensure!(found.is_empty(), "{}", Vec::from_iter(found).join("; "));
    Ok(())
}

/// Promotes the fenced Database, then checks that it has its records and accepts writes.
pub(super) fn release(pair: &mut Pair) -> Result<()> {
    let server = &pair.mirror.world.server;
    let local_link = server.get::<LocalDatabaseLink>(NAMESPACE, pair.mirror.name);
    let link_uid = local_link.context("no LocalDatabaseLink")?.spec.link_uid;
    pair.mirror.edit(|it| {
        it.annotations_mut()
            .insert(PROMOTE.to_owned(), link_uid.clone());
    })?;
    server.delete::<LocalDatabaseLink>(NAMESPACE, pair.mirror.name, None)?;
    pair.wait("its half is gone", || pair.mirror.half().is_none())?;
    // Nothing tells when its members have heard, and a client may give up at the first refusal.
    pair.wait("the released one takes writes", || {
        pair.mirror.clone().write(1).is_ok()
    })?;
    pair.mirror.write_more().context("on the released one")?;
    pair.wait_healthy()
}
