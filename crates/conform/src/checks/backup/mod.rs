//! Conformance checks of level 3: backups and restores (SPEC §5.6).

pub mod sets;

use std::collections::BTreeMap;
use std::io::{Read as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backlot_api::DatabaseBackup;
use backlot_mover::member::{Input, Member, VerbFailed};
use backlot_standard::backup::Method;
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
    if kit.claims.manifest.restores_running() {
        sets::abandon_sets(kit)?;
    } else {
        abandon_streams(kit)?;
    }
    complete_backup(kit, &backup)?;
    kit.write_more()
}

fn abandon_streams(kit: &mut Kit) -> Result<()> {
    let (member, params) = (kit.mover()?.member()?, params(kit)?);
    for milliseconds in [0, 300] {
        let _stream = member.backup(&params)?;
        sleep(Duration::from_millis(milliseconds));
    }
    let mut first = member.backup(&params)?;
    first.read(&mut [0]).map(drop)?;
    read_stream(kit, &*member)
        .context("a backup failed while another backup was in progress. The test had also aborted several earlier backups")?;
    drop(first);
    kit.write_more()?;

    let mut last = member.backup(&params)?;
    last.read(&mut [0]).map(drop)?;
    kit.kill(member.name())?;
    drop(last);
    sleep(DETECTION_DELAY);
    kit.wait_ready(three(&kit.claims))?;
    read_stream(kit, &*member).context(
        "the test killed a member during a backup, and the next backup from that member failed",
    )?;
    Ok(())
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
    let count = size + u32::from(voters.is_some());
    let components = voters.into_iter().map(|name| (name, 1)).collect();
    recreate_from_backup(kit, &backup, size, &components)?;
    verify_restored(kit, count, &password)
}

/// Checks that a truncated or interrupted backup stream never initializes a Database, and that a
/// complete stream does, even when it is sent repeatedly.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn broken_streams(kit: &mut Kit) -> Result<()> {
    let backup = create_backup(kit)?;
    let stream = (!kit.claims.manifest.restores_running())
        .then(|| read_stream(kit, &*kit.mover()?.member()?))
        .transpose()?;
    complete_backup(kit, &backup)?;
    let (size, password) = (
        three(&kit.claims).min(super::max_members(&kit.claims)),
        kit.password()?,
    );
    recreate_from_backup(kit, &backup, size, &BTreeMap::new())?;
    let mover = kit.mover()?;
    let bootstrap_member = mover.member()?;
    match stream {
        Some(stream) => send_broken_streams(kit, &*bootstrap_member, &stream)?,
        None => sets::send_broken_sets(kit, &mover.access()?)?,
    }
    mover.work()?;
    // Aim the kill at the bootstrap phase.
    sleep(DETECTION_DELAY);
    kit.kill(bootstrap_member.name())?;
    verify_restored(kit, size, &password)
}

/// Simulates failed restores. Sends the backup truncated and interrupted, then sends all of it but
/// omits the `end` call that completes a restore.
fn send_broken_streams(kit: &Kit, bootstrap_member: &dyn Member, stream: &[u8]) -> Result<()> {
    let call = |part: &str, input: Input<'_>| {
        let mut params = params(kit)?;
        (params["part"], params["masked"]) = (json!(part), json!(false));
        bootstrap_member.call(Verb::Restore, &params, Some(input))
    };
    let send = |bytes: &[u8]| call("backup", &mut |into| Ok(into.write_all(bytes)?));
    // Zeros at the end may be padding.
    let end = stream.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    for length in [0, end / 2, end.saturating_sub(8)] {
        match send(&stream[..length]).and_then(|_| call("end", &mut |_| Ok(()))) {
            Ok(_) => bail!(
                "the image's `restore` command reported success after receiving only {length} of the backup's {} bytes",
                stream.len()
            ),
            Err(error) if error.is::<VerbFailed>() => {}
            Err(error) => return Err(error),
        }
    }
    for is_killed in [false, true] {
        let mut interrupted_stream = |into: &mut dyn Write| {
            into.write_all(&stream[..end / 2])?;
            sleep(Duration::from_millis(300));
            is_killed
                .then(|| kit.kill(bootstrap_member.name()))
                .transpose()?;
            bail!("simulated store failure")
        };
        drop(call("backup", &mut interrupted_stream));
    }
    kit.wait(
        "the image's `restore` command accepts a complete backup",
        kit.timeout,
        || match send(stream).map(drop) {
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

/// Reads a backup that is a single stream from `member`.
fn read_stream(kit: &Kit, member: &dyn Member) -> Result<Vec<u8>> {
    let read = || {
        let (mut stream, mut bytes) = (member.backup(&params(kit)?)?, vec![]);
        stream.read_to_end(&mut bytes)?;
        stream.output().map(|_| bytes)
    };
    (1..MAX_ATTEMPTS).fold(read(), |tried, _| {
        tried.or_else(|_| {
            sleep(Duration::from_secs(5));
            read()
        })
    })
}

/// Deletes the Database and recreates it from the DatabaseBackup named `backup`. `components`
/// has the member counts of optional components.
fn recreate_from_backup(
    kit: &Kit,
    backup: &str,
    members: u32,
    components: &BTreeMap<String, u32>,
) -> Result<()> {
    kit.delete()?;
    let component = |(name, members)| json!({"name": name, "members": members});
    let components: Vec<_> = components.iter().map(component).collect();
    kit.create_with(&json!({
        "className": NAME, "members": members, "deletionPolicy": "Delete",
        "components": components,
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
