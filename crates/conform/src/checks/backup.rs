//! Conformance checks of level 3: backups and restores (SPEC §5.6).

use std::io::{Read as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backlot_api::DatabaseBackup;
use backlot_mover::member::{Input, Member, VerbFailed};
use backlot_standard::backup::{Method, Scope, SetOutput};
use backlot_standard::refusal::Refusal;
use backlot_standard::result::Exit;
use backlot_standard::verb::Verb;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Value, json};

use super::member::REFUSAL_TIMEOUT;
use super::{min_members, three};
use crate::claims::Claims;
use crate::kit::{Kit, NAME};
use crate::mover::STORE;
use crate::world::NAMESPACE;

/// Time for the operator to detect a killed container.
const DETECTION_DELAY: Duration = Duration::from_secs(2);
/// Attempts to read a backup. A member may ask the caller to retry later.
const MAX_ATTEMPTS: usize = 4;

/// Returns the reason to skip the backup checks, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    let has_none = claims.manifest.backup.is_none();
    super::no_workload(claims)
        .or(has_none.then_some("the image's manifest declares no backup method"))
}

/// Returns the reason to skip the backup checks that need three members, if any.
pub fn skip_reason_for_three(claims: &Claims) -> Option<&'static str> {
    skip_reason(claims).or_else(|| super::single(claims))
}

/// Checks that the source keeps serving after aborted backups, concurrent backups, and a member
/// crash during a backup.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn killed(kit: &mut Kit) -> Result<()> {
    let backup = create_backup(kit)?;
    let member = kit.mover()?.member()?;
    let params = match begin_set(kit, &*member, 1)? {
        Some((_, set)) => share_params(kit, &set, 0)?,
        None => params(kit)?,
    };
    for milliseconds in [0, 300] {
        let _stream = member.backup(&params)?;
        sleep(Duration::from_millis(milliseconds));
    }
    let mut first = member.backup(&params)?;
    first.read(&mut [0]).map(drop)?;
    read_all_streams(kit, &*member)
        .context("a backup failed while another backup was in progress. The test had also aborted several earlier backups")?;
    drop(first);
    kit.write_more()?;

    let mut last = member.backup(&params)?;
    last.read(&mut [0]).map(drop)?;
    kit.kill(member.name())?;
    drop(last);
    sleep(DETECTION_DELAY);
    kit.wait_ready(three(&kit.claims))?;
    read_all_streams(kit, &*member).context(
        "the test killed a member during a backup, and the next backup from that member failed",
    )?;
    complete_backup(kit, &backup)?;
    kit.write_more()
}

/// Checks that writes acknowledged before a backup are restored into a Database of another size.
/// That Database has dedicated voters if the image can restore with them.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn under_load(kit: &mut Kit) -> Result<()> {
    let backup = create_backup(kit)?;
    kit.mover()?;
    kit.write(kit.records + 100)?;
    let (hosts, password) = (kit.hosts(&kit.bound_members()), kit.password()?);
    let (source, is_over) = (&*kit, AtomicBool::new(false));
    thread::scope(|scope| {
        let load = scope.spawn(|| -> Result<()> {
            while !is_over.load(Ordering::Relaxed) {
                let more = source.records + 200;
                source.workload("write", more, &hosts, &password, source.timeout)?;
            }
            Ok(())
        });
        // Give the workload time to start.
        sleep(Duration::from_secs(1));
        let outcome = complete_backup(source, &backup);
        is_over.store(true, Ordering::Relaxed);
        let written = load
            .join()
            .map_err(|_| anyhow!("the thread that writes test records panicked"))?;
        outcome.and(written.context("writing test records failed during a backup"))
    })?;
    let size = min_members(&kit.claims);
    let voters = super::parts::dedicated_voters(&kit.claims)
        .filter(|_| kit.claims.manifest.restores_running());
    recreate_from_backup(kit, &backup, size, voters.as_deref())?;
    verify_restored(kit, size + u32::from(voters.is_some()), &password)
}

/// Checks that a truncated or interrupted backup stream never initializes a Database, and that a
/// complete stream does, even when it is sent repeatedly.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn broken_streams(kit: &mut Kit) -> Result<()> {
    let backup = create_backup(kit)?;
    let streams = read_all_streams(kit, &*kit.mover()?.member()?)?;
    complete_backup(kit, &backup)?;
    let (size, password) = (
        three(&kit.claims).min(super::max_members(&kit.claims)),
        kit.password()?,
    );
    recreate_from_backup(kit, &backup, size, None)?;
    let mover = kit.mover()?;
    let bootstrap_member = mover.member()?;
    send_broken_streams(kit, &*bootstrap_member, &streams)?;
    mover.work()?;
    // Aim the kill at the bootstrap phase.
    sleep(DETECTION_DELAY);
    kit.kill(bootstrap_member.name())?;
    verify_restored(kit, size, &password)
}

/// Simulates failed restores. Sends the backup's last stream truncated and interrupted, then sends
/// all streams but omits the `end` call that completes a restore.
fn send_broken_streams(
    kit: &Kit,
    bootstrap_member: &dyn Member,
    streams: &[Vec<u8>],
) -> Result<()> {
    let call = |part: &str, share: Option<usize>, input: Input<'_>| {
        let mut params = params(kit)?;
        (params["part"], params["masked"]) = (json!(part), json!(false));
        if let Some(share) = share {
            (params["share"], params["shares"]) = (json!(share), json!(streams.len() - 1));
        }
        bootstrap_member.call(Verb::Restore, &params, Some(input))
    };
    let send = |number: usize, input: Input<'_>| {
        let share = number.checked_sub(1);
        call(share.map_or("backup", |_| "share"), share, input)
    };
    let send_first = |count: usize| {
        let mut all = streams.iter().take(count).enumerate();
        all.try_for_each(|(number, it)| send(number, &mut |into| Ok(into.write_all(it)?)).map(drop))
    };
    let (last, stream) = (streams.len() - 1, &streams[streams.len() - 1]);
    // Zeros at the end may be padding.
    let end = stream.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let lengths = [0, end / 2, end.saturating_sub(8)].map(Some);
    // For a backup set, also omit the last share entirely.
    for length in lengths.into_iter().chain((last > 0).then_some(None)) {
        send_first(last)?;
        let outcome =
            length.map(|length| send(last, &mut |into| Ok(into.write_all(&stream[..length])?)));
        match outcome
            .transpose()
            .and_then(|_| call("end", None, &mut |_| Ok(())))
        {
            Ok(_) => bail!(
                "the image's `restore` command reported success after receiving only {} of the backup's {} bytes",
                length.unwrap_or(0),
                stream.len()
            ),
            Err(error) if error.is::<VerbFailed>() => {}
            Err(error) => return Err(error),
        }
    }
    send_first(last)?;
    for is_killed in [false, true] {
        let mut interrupted_stream = |into: &mut dyn Write| {
            into.write_all(&stream[..end / 2])?;
            sleep(Duration::from_millis(300));
            is_killed
                .then(|| kit.kill(bootstrap_member.name()))
                .transpose()?;
            bail!("simulated store failure")
        };
        drop(send(last, &mut interrupted_stream));
    }
    kit.wait(
        "the image's `restore` command accepts a complete backup",
        kit.timeout,
        || match send_first(streams.len()) {
            Err(error) if is_final(&error) => Err(error.context(
                "the image's `restore` command rejected a complete backup after earlier attempts were interrupted",
            )),
            outcome => Ok(outcome.ok()),
        },
    )
}

/// Whether an image command (verb) failed permanently, as opposed to the member being temporarily
/// busy or unreachable.
fn is_final(error: &anyhow::Error) -> bool {
    let not_done = error.downcast_ref::<VerbFailed>();
    not_done.is_some_and(|it| !matches!(it.0.exit, Exit::Busy | Exit::Later))
}

fn method(kit: &Kit) -> Result<&Method> {
    let backup = kit.claims.manifest.backup.as_ref();
    backup
        .and_then(|backup| backup.methods.first())
        .context("the image's manifest declares no backup method")
}

fn params(kit: &Kit) -> Result<Value> {
    Ok(json!({"method": method(kit)?.name, "version": kit.claims.manifest.version}))
}

/// Creates a DatabaseBackup and returns its name.
fn create_backup(kit: &Kit) -> Result<String> {
    kit.create_store()?;
    let name = format!("backup-{:08x}", rand::random::<u32>());
    let backup: DatabaseBackup = serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"databaseName": NAME, "storeName": STORE},
    }))?;
    let created = kit.world.server.create(&backup);
    created
        .map(|_| name)
        .map_err(|refused| anyhow!("{refused}"))
}

fn is_condition_true(conditions: &[Condition], kind: &str) -> bool {
    (conditions.iter()).any(|condition| condition.type_ == kind && condition.status == "True")
}

fn complete_backup(kit: &Kit, backup: &str) -> Result<()> {
    kit.run_movers_until("the backup is complete", || {
        let backup: Option<DatabaseBackup> = kit.world.server.get(NAMESPACE, backup);
        let status = backup.and_then(|backup| backup.status);
        status.is_some_and(|status| is_condition_true(&status.conditions, "Complete"))
    })
}

fn read(member: &dyn Member, params: &Value) -> Result<(Vec<u8>, Value)> {
    let (mut stream, mut bytes) = (member.backup(params)?, vec![]);
    stream.read_to_end(&mut bytes)?;
    Ok((bytes, stream.output()?))
}

/// Starts a backup that is split across `members` members, and returns its header stream and the
/// command's output. Returns `None` if the image backs up the whole cluster in one stream.
fn begin_set(
    kit: &Kit,
    member: &dyn Member,
    members: usize,
) -> Result<Option<(Vec<u8>, SetOutput)>> {
    if method(kit)?.scope == Scope::Cluster {
        return Ok(None);
    }
    let mut params = params(kit)?;
    (params["part"], params["members"]) = (json!("begin"), json!(members));
    let (head, output) = read(member, &params)?;
    Ok(Some((head, serde_json::from_value(output)?)))
}

fn share_params(kit: &Kit, set: &SetOutput, share: usize) -> Result<Value> {
    let method = &method(kit)?.name;
    Ok(
        json!({"method": method, "part": "share", "set": set.set, "shares": set.shares, "share": share}),
    )
}

/// Reads all streams of a backup from `member`.
fn read_all_streams(kit: &Kit, member: &dyn Member) -> Result<Vec<Vec<u8>>> {
    let read = || {
        let Some((head, set)) = begin_set(kit, member, 2)? else {
            return Ok(vec![read(member, &params(kit)?)?.0]);
        };
        let shares =
            (0..set.shares).map(|share| Ok(read(member, &share_params(kit, &set, share)?)?.0));
        [Ok(head)].into_iter().chain(shares).collect::<Result<_>>()
    };
    (1..MAX_ATTEMPTS).fold(read(), |tried, _| {
        tried.or_else(|_| {
            sleep(Duration::from_secs(5));
            read()
        })
    })
}

/// Deletes the Database and recreates it from the DatabaseBackup named `backup`. The component
/// `voters` gets one member.
fn recreate_from_backup(kit: &Kit, backup: &str, members: u32, voters: Option<&str>) -> Result<()> {
    kit.delete()?;
    let voters = voters.map(|name| json!({"name": name, "members": 1}));
    kit.create_with(&json!({
        "className": NAME, "members": members, "deletionPolicy": "Delete",
        "components": voters.as_slice(),
        "restoreFrom": {"storeName": STORE, "databaseName": NAME, "backupName": backup},
    }))
}

/// Checks that the restored Database is verified, has the source's records, accepts writes and
/// rejects the source's password.
fn verify_restored(kit: &mut Kit, members: u32, password_of_source: &str) -> Result<()> {
    kit.run_movers_until(
        "the Database created from the backup is restored and verified",
        || {
            let status = kit.database().ok().and_then(|database| database.status);
            status.is_some_and(|status| is_condition_true(&status.conditions, "Restored"))
        },
    )?;
    kit.wait_ready(members)?;
    kit.write_more()
        .context("writing or reading records failed on the restored Database")?;
    let hosts = kit.hosts(&kit.bound_members());
    let log_in = || kit.workload("verify", 1, &hosts, password_of_source, REFUSAL_TIMEOUT);
    if !password_of_source.is_empty() {
        kit.expect_refusal(
            Refusal::Authentication,
            "a login to the restored Database with the source Database's password",
            log_in(),
        )?;
    }
    Ok(())
}
