//! Conformance checks of level 3 that apply to backup sets (SPEC §5.6).

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use backlot_mover::ClusterAccess;
use backlot_mover::member::{Exchange, Member, VerbFailed};
use backlot_mover::repository::Repository;
use backlot_mover::set::{self, Source};
use backlot_standard::backup::ListedFile;
use backlot_standard::verb::Verb;
use serde_json::{Value, json};

use super::DETECTION_DELAY;
use crate::checks::{min_members, three};
use crate::claims::Claims;
use crate::kit::Kit;

/// Returns the reason to skip the checks that only apply to backup sets, if any.
pub fn skip_reason(claims: &Claims) -> Option<&'static str> {
    let is_stream = !claims.manifest.restores_running();
    super::skip_reason_for_three(claims)
        .or(is_stream.then_some("the image's backups are single streams"))
}

/// Checks that the second of two backups, which may reuse files, restores all records on its own.
/// The source and the target have a member in every optional component that stores state, and
/// differ in size.
///
/// # Errors
///
/// Fails if the image does not behave as required or a step times out.
pub fn second_set_is_restored(kit: &mut Kit) -> Result<()> {
    kit.delete()?;
    let optional = (kit.claims.manifest.components.iter())
        .filter(|it| it.members.min == 0 && !it.stateless)
        .map(|it| (it.name.clone(), 1));
    let components: BTreeMap<String, u32> = optional.collect();
    let others: u32 = components.values().sum();
    let size = min_members(&kit.claims);
    kit.create_with_components(size, &components)?;
    kit.wait_ready(size + others)?;
    let mut name = String::new();
    for _ in 0..2 {
        kit.write(kit.records + 100)?;
        name = super::create_backup(kit)?;
        super::complete_backup(kit, &name)?;
    }
    let password = kit.password()?;
    super::recreate_from_backup(kit, &name, size + 1, &components)?;
    super::verify_restored(kit, size + 1 + others, &password)?;
    kit.delete()
}

/// Abandons sets at several points without `abort`, as a crashed mover does. Then kills a member
/// while it provides a file.
pub(super) fn abandon_sets(kit: &mut Kit) -> Result<()> {
    let members = kit.mover()?.access()?.members;
    let input = json!({"members": set::names(&members), "previous": null});
    let early = start(kit, &*members[0], ("begin", &new_id()), &input)?;
    sleep(Duration::from_millis(300));
    drop(early);
    for is_killed in [false, true] {
        let what = "a backup starts after the previous one was abandoned";
        let (member, reading) = kit.wait(what, kit.timeout, || {
            match start_first_file(kit, &members, &mut input.clone()) {
                Err(error) if super::is_final(&error) => Err(error.context(what)),
                started => Ok(started.ok()),
            }
        })?;
        if is_killed {
            kit.kill(&member)?;
            drop(reading);
            sleep(DETECTION_DELAY);
            kit.wait_ready(three(&kit.claims))?;
        }
        kit.write_more()?;
    }
    Ok(())
}

fn new_id() -> String {
    format!("{:016x}", rand::random::<u64>())
}

fn start(
    kit: &Kit,
    member: &dyn Member,
    (part, id): (&str, &str),
    input: &Value,
) -> Result<Exchange> {
    let params = json!({"method": super::method(kit)?.name, "part": part, "set": id});
    set::start_call(member, Verb::Backup, &params, input)
}

/// Starts a set, and reads the first byte of its first file, if it has one. Returns the name of the
/// member that provides the file, and the running call.
fn start_first_file(
    kit: &Kit,
    members: &[Arc<dyn Member>],
    input: &mut Value,
) -> Result<(String, Option<Exchange>)> {
    let id = new_id();
    let query = |member: &dyn Member, part, input: &Value| -> Result<Vec<u8>> {
        let (mut call, mut bytes) = (start(kit, member, (part, &id), input)?, vec![]);
        call.output.read_to_end(&mut bytes)?;
        call.output.output().map(|_| bytes)
    };
    input["plan"] = serde_json::from_slice(&query(&*members[0], "begin", input)?)?;
    let lists = set::on_all(members, |member| query(member, "list", input));
    for (member, list) in members.iter().zip(lists) {
        let files: Vec<ListedFile> = serde_json::from_slice(&list?)?;
        if let Some(file) = files.first() {
            let input = json!({"name": file.name, "attributes": file.attributes});
            let mut call = start(kit, &**member, ("file", &id), &input)?;
            call.output.read(&mut [0]).map(drop)?;
            return Ok((member.name().to_owned(), Some(call)));
        }
    }
    Ok((members[0].name().to_owned(), None))
}

/// Simulates failed restores of the newest set: one without `load`, and one whose data ends early.
/// Then loads all data, and starts over without `end`.
pub(super) fn send_broken_sets(kit: &Kit, access: &ClusterAccess) -> Result<()> {
    let repository = Repository::open(access)?.context("the backup repository is missing")?;
    let newest = repository.snapshots()?.pop();
    let snapshot = newest.context("the backup repository is empty")?;
    let reader = repository.reader()?;
    let (source, members) = (Source::open(&reader, &snapshot)?, &access.members);
    let params = |part: &str| json!({"method": snapshot.record.method, "version": snapshot.record.version, "part": part});
    let patiently = |what: &str, call: &dyn Fn() -> Result<()>| {
        kit.wait(what, kit.timeout, || match call() {
            Err(error) if super::is_final(&error) => Err(error.context(what.to_owned())),
            outcome => Ok(outcome.ok()),
        })
    };
    let begin = || source.call_coordinator(members, &params("begin")).map(drop);
    let expect_refused_end = |when: &str| match source.call_coordinator(members, &params("end")) {
        Ok(_) => bail!("the part `end` of the image's `restore` command succeeded {when}"),
        Err(error) if error.is::<VerbFailed>() => Ok(()),
        Err(error) => Err(error),
    };

    patiently("the part `begin` of a restore succeeds", &begin)?;
    expect_refused_end("without `load`")?;
    patiently("the part `begin` of a repeated restore succeeds", &begin)?;
    load_truncated(&source, members, &params("load"))?;
    expect_refused_end("although the data of `load` was truncated")?;
    patiently("a restore loads all data after failed attempts", &|| {
        begin()?;
        source.call_all(members, &params("load"))
    })?;
    patiently("the part `begin` discards a complete load", &begin)?;
    expect_refused_end("with the `load` of an earlier attempt")
}

/// Calls `load` on all members, and ends each one's input in the middle of the first range. Cancels
/// the other calls when one has failed.
fn load_truncated(source: &Source<'_>, members: &[Arc<dyn Member>], params: &Value) -> Result<()> {
    let (mut calls, was_cut) = (vec![], Arc::new(AtomicBool::new(false)));
    for member in members {
        let mut call = source.start(&**member, members, params)?;
        let input = std::mem::replace(&mut call.input, Box::new(io::sink()));
        call.input = Box::new(Truncating(Some(input), Arc::clone(&was_cut)));
        calls.push(call);
    }
    let cancels: Vec<_> = calls.iter().map(|it| Arc::clone(&it.cancel)).collect();
    let (sender, results) = mpsc::channel();
    thread::scope(|scope| {
        for call in calls {
            let sender = sender.clone();
            scope.spawn(move || sender.send(source.serve(call)));
        }
        drop(sender);
        let _first_failure = results.iter().find(Result::is_err);
        for cancel in &cancels {
            cancel();
        }
    });
    ensure!(
        was_cut.load(Ordering::Relaxed),
        "the part `load` of the image's `restore` command requested no data"
    );
    Ok(())
}

/// Passes on half of the first write, and then closes the inner writer.
struct Truncating(Option<Box<dyn Write + Send>>, Arc<AtomicBool>);

impl Write for Truncating {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(mut inner) = self.0.take() {
            inner.write_all(&bytes[..bytes.len() / 2])?;
            self.1.store(true, Ordering::Relaxed);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
