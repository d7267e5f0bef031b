//! Level 3: backups and restores (SPEC §5.6).

use std::io::{Read as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backlot_api::DatabaseBackup;
use backlot_mover::member::{Input, Member, NotDone};
use backlot_standard::backup::{Method, Scope, SetOutput};
use backlot_standard::refusal::Refusal;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};

use super::member::REFUSAL;
use super::{smallest, three};
use crate::claims::Claims;
use crate::kit::{Kit, NAME};
use crate::mover::STORE;
use crate::world::NAMESPACE;

/// Time in which the operator notices a container that was killed.
const NOTICED: Duration = Duration::from_secs(2);
/// Calls of which one has to give a backup: a member may ask for time.
const TRIES: usize = 4;

/// Why there is nothing to try.
pub fn none(claims: &Claims) -> Option<&'static str> {
    let has_none = claims.manifest.backup.is_none();
    super::no_workload(claims).or(has_none.then_some("the manifest has no `backup`"))
}

/// The same for what needs three members.
pub fn none_of_three(claims: &Claims) -> Option<&'static str> {
    none(claims).or_else(|| super::single(claims))
}

/// Readers vanish, as with a store that is gone; two come at once; the member dies. The source serves as before.
pub fn killed(kit: &mut Kit) -> Result<()> {
    let backup = order(kit)?;
    let member = kit.mover()?.member()?;
    let params = match begin(kit, &*member, 1)? {
        Some((_, set)) => of_share(kit, &set, 0)?,
        None => params(kit)?,
    };
    for milliseconds in [0, 300] {
        let _stream = member.backup(&params)?;
        sleep(Duration::from_millis(milliseconds));
    }
    let mut first = member.backup(&params)?;
    first.read(&mut [0]).map(drop)?;
    whole(kit, &*member).context("after backups that were broken off, and beside another one")?;
    drop(first);
    kit.write_more()?;

    let mut last = member.backup(&params)?;
    last.read(&mut [0]).map(drop)?;
    kit.kill(member.name())?;
    drop(last);
    sleep(NOTICED);
    kit.wait_ready(three(&kit.claims))?;
    whole(kit, &*member).context("after the member was killed in a backup")?;
    complete(kit, &backup)?;
    kit.write_more()
}

/// What was confirmed before a backup is in a copy of another size.
pub fn under_load(kit: &mut Kit) -> Result<()> {
    let backup = order(kit)?;
    kit.mover()?;
    kit.write(kit.records + 100)?;
    let (hosts, password) = (kit.hosts(&kit.bound_members()), kit.password()?);
    let (source, is_over) = (&*kit, AtomicBool::new(false));
    thread::scope(|scope| {
        let load = scope.spawn(|| -> Result<()> {
            while !is_over.load(Ordering::Relaxed) {
                let more = source.records + 200;
                source.workload("write", more, &hosts, &password, source.patience)?;
            }
            Ok(())
        });
        // The client has to start.
        sleep(Duration::from_secs(1));
        let taken = complete(source, &backup);
        is_over.store(true, Ordering::Relaxed);
        let written = load.join().map_err(|_| anyhow!("the writer panicked"))?;
        taken.and(written.context("writing beside a backup failed"))
    })?;
    let size = smallest(&kit.claims);
    replace(kit, &backup, size)?;
    is_a_copy(kit, size, &password)
}

/// A stream that is not whole founds nothing, whoever dies midway; a whole one does, however often it comes.
pub fn broken_streams(kit: &mut Kit) -> Result<()> {
    let backup = order(kit)?;
    let streams = whole(kit, &*kit.mover()?.member()?)?;
    complete(kit, &backup)?;
    let (size, password) = (
        three(&kit.claims).min(super::largest(&kit.claims)),
        kit.password()?,
    );
    replace(kit, &backup, size)?;
    let mover = kit.mover()?;
    let founder = mover.member()?;
    misbehave(kit, &*founder, &streams)?;
    mover.work()?;
    // About now it founds.
    sleep(NOTICED);
    kit.kill(founder.name())?;
    is_a_copy(kit, size, &password)
}

/// Gives the last of the streams cut and broken off, then all whole, but no `end` after that.
fn misbehave(kit: &Kit, founder: &dyn Member, streams: &[Vec<u8>]) -> Result<()> {
    let call = |part: &str, share: Option<usize>, input: Input<'_>| {
        let mut params = params(kit)?;
        (params["part"], params["masked"]) = (json!(part), json!(false));
        if let Some(share) = share {
            (params["share"], params["shares"]) = (json!(share), json!(streams.len() - 1));
        }
        founder.call(Verb::Restore, &params, Some(input))
    };
    let give = |number: usize, input: Input<'_>| {
        let share = number.checked_sub(1);
        call(share.map_or("backup", |_| "share"), share, input)
    };
    let give_first = |count: usize| {
        let mut all = streams.iter().take(count).enumerate();
        all.try_for_each(|(number, it)| give(number, &mut |into| Ok(into.write_all(it)?)).map(drop))
    };
    let (last, stream) = (streams.len() - 1, &streams[streams.len() - 1]);
    // Zeros at the end may be padding.
    let end = stream.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let lengths = [0, end / 2, end.saturating_sub(8)].map(Some);
    // Of a set, the last share also never comes.
    for length in lengths.into_iter().chain((last > 0).then_some(None)) {
        give_first(last)?;
        let taken =
            length.map(|length| give(last, &mut |into| Ok(into.write_all(&stream[..length])?)));
        match taken
            .transpose()
            .and_then(|_| call("end", None, &mut |_| Ok(())))
        {
            Ok(_) => bail!(
                "restore is done with {} of {} bytes",
                length.unwrap_or(0),
                stream.len()
            ),
            Err(error) if error.is::<NotDone>() => {}
            Err(error) => return Err(error),
        }
    }
    give_first(last)?;
    for is_killed in [false, true] {
        let mut breaks_off = |into: &mut dyn Write| {
            into.write_all(&stream[..end / 2])?;
            sleep(Duration::from_millis(300));
            is_killed.then(|| kit.kill(founder.name())).transpose()?;
            bail!("the store is gone")
        };
        drop(give(last, &mut breaks_off));
    }
    kit.wait(
        "restore takes a whole backup",
        kit.patience,
        || match give_first(streams.len()) {
            Err(error) if is_final(&error) => Err(error.context("after broken streams")),
            taken => Ok(taken.ok()),
        },
    )
}

/// Whether a verb has refused; a member that has just died may be busy, or not there yet.
fn is_final(error: &anyhow::Error) -> bool {
    let said = error.downcast_ref::<NotDone>();
    said.is_some_and(|it| !matches!(it.0.exit, Exit::Busy | Exit::Later))
}

fn method(kit: &Kit) -> Result<&Method> {
    let backup = kit.claims.manifest.backup.as_ref();
    backup
        .and_then(|backup| backup.methods.first())
        .context("the manifest has no method")
}

fn params(kit: &Kit) -> Result<Value> {
    Ok(json!({"method": method(kit)?.name, "version": kit.claims.manifest.version}))
}

/// Asks for a backup, and answers its name.
fn order(kit: &Kit) -> Result<String> {
    kit.make_store()?;
    let name = format!("backup-{:08x}", rand::random::<u32>());
    let backup: DatabaseBackup = serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"databaseName": NAME, "storeName": STORE},
    }))?;
    let made = kit.world.server.create(&backup);
    made.map(|_| name).map_err(|refused| anyhow!("{refused}"))
}

fn holds(conditions: &[Condition], kind: &str) -> bool {
    (conditions.iter()).any(|condition| condition.type_ == kind && condition.status == "True")
}

fn complete(kit: &Kit, backup: &str) -> Result<()> {
    kit.move_until("the backup is complete", || {
        let backup: Option<DatabaseBackup> = kit.world.server.get(NAMESPACE, backup);
        let status = backup.and_then(|backup| backup.status);
        status.is_some_and(|status| holds(&status.conditions, "Complete"))
    })
}

fn read(member: &dyn Member, params: &Value) -> Result<(Vec<u8>, Value)> {
    let (mut stream, mut bytes) = (member.backup(params)?, vec![]);
    stream.read_to_end(&mut bytes)?;
    Ok((bytes, stream.output()?))
}

/// Begins a set for so many members, if the type makes sets.
fn begin(kit: &Kit, member: &dyn Member, members: usize) -> Result<Option<(Vec<u8>, SetOutput)>> {
    if method(kit)?.scope == Scope::Cluster {
        return Ok(None);
    }
    let mut params = params(kit)?;
    (params["part"], params["members"]) = (json!("begin"), json!(members));
    let (head, output) = read(member, &params)?;
    Ok(Some((head, serde_json::from_value(output)?)))
}

fn of_share(kit: &Kit, set: &SetOutput, share: usize) -> Result<Value> {
    let method = &method(kit)?.name;
    Ok(
        json!({"method": method, "part": "share", "set": set.set, "shares": set.shares, "share": share}),
    )
}

/// All streams of a backup, from this very member.
fn whole(kit: &Kit, member: &dyn Member) -> Result<Vec<Vec<u8>>> {
    let read = || {
        let Some((head, set)) = begin(kit, member, 2)? else {
            return Ok(vec![read(member, &params(kit)?)?.0]);
        };
        let shares = (0..set.shares).map(|share| Ok(read(member, &of_share(kit, &set, share)?)?.0));
        [Ok(head)].into_iter().chain(shares).collect::<Result<_>>()
    };
    (1..TRIES).fold(read(), |tried, _| {
        tried.or_else(|_| {
            sleep(Duration::from_secs(5));
            read()
        })
    })
}

/// Deletes the Database, and makes one that begins with its backup.
fn replace(kit: &Kit, backup: &str, members: u32) -> Result<()> {
    kit.delete()?;
    kit.create_with(&json!({
        "className": NAME, "members": members, "deletionPolicy": "Delete",
        "restoreFrom": {"storeName": STORE, "databaseName": NAME, "backupName": backup},
    }))
}

/// The Database is restored and verified, has its source's records and not its password, and takes writes.
fn is_a_copy(kit: &mut Kit, members: u32, password_of_source: &str) -> Result<()> {
    kit.move_until("the copy is restored and verified", || {
        let status = kit.database().ok().and_then(|database| database.status);
        status.is_some_and(|status| holds(&status.conditions, "Restored"))
    })?;
    kit.wait_ready(members)?;
    kit.write_more().context("on the copy")?;
    let hosts = kit.hosts(&kit.bound_members());
    let gets_in = || kit.workload("verify", 1, &hosts, password_of_source, REFUSAL);
    if !password_of_source.is_empty() {
        kit.expect_refusal(Refusal::Authentication, "the source's password", gets_in())?;
    }
    Ok(())
}
