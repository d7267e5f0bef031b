//! One account: entered, confirmed, given new passwords, dropped.

use backlot_api::DatabaseAccount;
use backlot_api::Reason;
use backlot_standard::accounts::Accounts;
use backlot_standard::status::EnginePhase;
use jiff::Timestamp;
use kube::ResourceExt as _;

use super::{Facts, secret_refs};
use crate::model::reason::{Refusal, refuse};
use crate::model::rotation::{Schedule, after};
use crate::model::snapshot::Snapshot;
use crate::records::ledger::{Entry, Ledger, Password};
use crate::records::origin;

/// Accounts of one Database. Every member is told of all at once, and the operator keeps them in memory.
const MOST: usize = 100;

/// Moves an account's entry on; `is_bound`: its binding is as the entry says. Answers what its condition says: that all is well, or why not.
pub(super) fn advance(
    facts: &Facts<'_>,
    (account, is_bound): (&DatabaseAccount, bool),
    ledger: &mut Ledger,
    due: &mut Option<Timestamp>,
) -> Result<String, Refusal> {
    let (snapshot, offer) = host(facts, account)?;
    let username = account.username();
    if account.metadata.deletion_timestamp.is_some() {
        let entry = ledger.0.entry(username.clone()).or_default();
        entry.drop = true;
        confirmed(snapshot, &username, entry)?;
        ledger.0.remove(&username);
        return Err(refuse(Reason::AccountPending, "it is dropped"));
    }
    let schedule = check(account, offer, ledger)?;
    let given = secret_refs::password(facts, account);
    let mut held = ledger
        .0
        .get(&username)
        .into_iter()
        .flat_map(|it| it.current.iter().chain(&it.next));
    if let (Err(why), None) = (&given, held.next()) {
        // The engine is told of no user that has no password.
        return Err(why.clone());
    }
    let entry = ledger.0.entry(username.clone()).or_default();
    if entry.drop {
        // Its finalizer was taken away, and this is another Account of the same name.
        *entry = Entry::default();
    }
    entry.account = account.name_any();
    entry.grants.clone_from(&account.spec.grants);
    if is_bound && entry.since.is_none() {
        entry.since = Timestamp::from_second(facts.now.as_second()).ok();
    }
    // Without its Secret grants still go and overlaps still end.
    let is_asked = rotate(facts, (&schedule, &given), entry, due);
    let confirmed = confirmed(snapshot, &username, entry);
    given?;
    confirmed?;
    if entry.next.is_some() {
        entry.previous = std::mem::replace(&mut entry.current, entry.next.take());
        entry.since = None;
    }
    let until = entry
        .previous
        .as_ref()
        .and(entry.since)
        .map(|since| after(since, schedule.overlap));
    match until {
        Some(until) if is_asked => Err(refuse(
            Reason::RotationPending,
            format!(
                "the password before holds until {until}, and there are two at most. Shorten spec.rotation.overlap to go on"
            ),
        )),
        Some(until) => Ok(format!(
            "{username} has a new password; the one before holds until {until}"
        )),
        None => Ok(format!("{username} can connect")),
    }
}

/// Ends an overlap that is over, and enters a password when one is due. Answers whether a person waits for yet another.
fn rotate(
    facts: &Facts<'_>,
    (schedule, given): (&Schedule, &Result<Option<String>, Refusal>),
    entry: &mut Entry,
    due: &mut Option<Timestamp>,
) -> bool {
    let since = entry.since;
    let mut is_due = |time| {
        let Some(at) = since.map(|since| after(since, time)) else {
            return false;
        };
        if at > facts.now {
            *due = Some(due.map_or(at, |known| known.min(at)));
        }
        at <= facts.now
    };
    if entry.previous.is_some() && is_due(schedule.overlap) {
        entry.previous = None;
    }
    let Ok(given) = given else { return false };
    let newest = entry.next.as_ref().or(entry.current.as_ref());
    let is_asked = schedule.is_asked(entry.request_id.as_ref())
        || given.is_some() && given.as_ref() != newest.map(|it| &it.value);
    let wants_another = entry.current.is_none() || is_asked || schedule.every.is_some_and(is_due);
    if wants_another && entry.next.is_none() && entry.previous.is_none() {
        let slot = if entry.current.as_ref().is_some_and(|it| it.slot == 'a') {
            'b'
        } else {
            'a'
        };
        entry.next = Some(Password {
            slot,
            value: given.clone().unwrap_or_else(facts.password),
        });
        entry.request_id.clone_from(&schedule.request_id);
        return false;
    }
    is_asked
}

/// The Database, if it can have accounts now.
fn host<'a>(
    facts: &Facts<'a>,
    account: &DatabaseAccount,
) -> Result<(&'a Snapshot, &'a Accounts), Refusal> {
    let name = &account.spec.database_name;
    let snapshot = facts
        .snapshot
        .filter(|it| it.database.metadata.deletion_timestamp.is_none());
    let snapshot = snapshot.ok_or_else(|| {
        refuse(
            Reason::DatabaseNotFound,
            format!("spec.databaseName: there is no Database {name} in this namespace"),
        )
    })?;
    let waits = || {
        refuse(
            Reason::AccountPending,
            format!("Database {name} does not serve yet"),
        )
    };
    let wanted = facts
        .wanted
        .filter(|_| snapshot.objects.secret.is_some())
        .ok_or_else(waits)?;
    let manifest = &wanted.manifest;
    let offer = manifest.accounts.as_ref().ok_or_else(|| {
        let (engine, version) = (&manifest.engine, &manifest.version);
        refuse(Reason::Unsupported, format!("spec.databaseName: this image of {engine} {version} has no accounts. Use the Secret {name}-binding"))
    })?;
    if origin::is_closed(&snapshot.database, manifest) {
        return Err(waits());
    }
    Ok((snapshot, offer))
}

/// Whether a spec can be entered. While it cannot, the user stays as it was.
fn check(
    account: &DatabaseAccount,
    offer: &Accounts,
    ledger: &Ledger,
) -> Result<Schedule, Refusal> {
    let (refused, username) = (
        |why: String| refuse(Reason::InvalidAccount, format!("spec.{why}")),
        account.username(),
    );
    offer
        .check_username(&username)
        .map_err(|why| refused(format!("username: {why}")))?;
    match ledger.0.get(&username) {
        Some(other) if other.account != account.name_any() => {
            return Err(refused(format!(
                "username: DatabaseAccount {} has `{username}`. Choose another name",
                other.account
            )));
        }
        None if ledger.0.len() >= MOST => {
            return Err(refused(format!(
                "databaseName: it has {MOST} accounts, which is the most. Delete one"
            )));
        }
        _ => {}
    }
    for (index, grant) in account.spec.grants.iter().enumerate() {
        offer
            .check_grant(grant)
            .map_err(|why| refused(format!("grants[{index}].{why}")))?;
    }
    let rotation = &account.spec.rotation;
    if account.spec.password_secret_ref.is_some()
        && (rotation.interval.is_some() || rotation.request_id.is_some())
    {
        return Err(refused(
            "rotation: with passwordSecretRef it takes only overlap. Change the Secret to rotate"
                .to_owned(),
        ));
    }
    Schedule::read(rotation).map_err(refused)
}

/// Whether the engine has the entry as it is: by the word of a member that takes writes, and of all others that run. One that is
/// away is told when it is back; that it has to be told again after a start or a failover takes nothing back.
fn confirmed(snapshot: &Snapshot, username: &str, entry: &mut Entry) -> Result<(), Refusal> {
    let digest = entry.digest();
    // A restore in place brings another cluster, which was told nothing.
    let mark = format!(
        "{digest} {}",
        origin::cluster_uid(&snapshot.database).map_or("", |it| it)
    );
    entry.confirmed.take_if(|known| *known != mark);
    let heard = snapshot
        .agents
        .iter()
        .filter_map(|(member, it)| Some((member, it.known()?)));
    let rotates = entry.current.is_some() && entry.next.is_some() && !entry.drop;
    let (mut late, mut is_written) = (None, false);
    for (member, status) in heard.filter(|(_, it)| it.engine.phase == EnginePhase::Running) {
        let applied = status
            .config
            .accounts
            .as_ref()
            .filter(|it| it.digests.get(username) == Some(&digest));
        if let Some(why) = applied.and_then(|it| it.refused.get(username)) {
            let reason = if entry.drop {
                Reason::DropRefused
            } else {
                Reason::RejectedByEngine
            };
            let more = if rotates {
                ". The old password holds until that is mended"
            } else {
                ""
            };
            return Err(refuse(reason, format!("{member} says: {why}{more}")));
        }
        let error = status
            .config
            .accounts
            .as_ref()
            .and_then(|it| it.error.as_ref());
        late = late.or(applied.is_none().then_some((member, error)));
        is_written |= applied.is_some_and(|it| it.writable);
    }
    let why = match late {
        _ if entry.confirmed.is_some() => return Ok(()),
        None if is_written => {
            entry.confirmed = Some(mark);
            return Ok(());
        }
        _ if snapshot.database.spec.paused => "the Database is paused".to_owned(),
        Some((member, Some(error))) => format!("{member} fails: {error}"),
        Some((member, None)) => format!("{member} has not confirmed it yet"),
        None if rotates => {
            "no member takes writes. The old password holds until one does".to_owned()
        }
        None => "no member takes writes".to_owned(),
    };
    Err(refuse(
        Reason::AccountPending,
        format!("the engine is told of {username}: {why}"),
    ))
}
