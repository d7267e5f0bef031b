//! The lifecycle of one account: creation, confirmation, password rotation and removal.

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
use crate::planning::cluster;
use crate::records::ledger::{Entry, Ledger, Password};
use crate::records::origin;

/// Maximum number of accounts per Database. The operator holds all accounts in memory and sends the
/// full list to every member.
const MAX_ACCOUNTS: usize = 100;

/// Updates an account's passwords and grants in `ledger`, the account list in the cluster Secret.
/// Returns the message or error for its `Ready` condition. `is_bound` is true if the account's
/// connection (binding) Secret is up to date.
pub(super) fn advance(
    facts: &Facts<'_>,
    (account, is_bound): (&DatabaseAccount, bool),
    ledger: &mut Ledger,
    due: &mut Option<Timestamp>,
) -> Result<String, Refusal> {
    let (snapshot, support) = account_support(facts, account)?;
    let username = account.username();
    if account.metadata.deletion_timestamp.is_some() {
        let entry = ledger.0.entry(username.clone()).or_default();
        entry.drop = true;
        confirmed(snapshot, &username, entry)?;
        ledger.0.remove(&username);
        return Err(refuse(
            Reason::AccountPending,
            "the user was dropped from the database",
        ));
    }
    let schedule = validate_spec(account, support, ledger)?;
    let user_password = secret_refs::password(facts, account);
    let mut passwords = ledger
        .0
        .get(&username)
        .into_iter()
        .flat_map(|it| it.current.iter().chain(&it.next));
    if let (Err(why), None) = (&user_password, passwords.next()) {
        // A user without a password is never sent to the engine.
        return Err(why.clone());
    }
    let entry = ledger.0.entry(username.clone()).or_default();
    if entry.drop {
        // The finalizer was removed by hand, and this is a new DatabaseAccount with the same name.
        *entry = Entry::default();
    }
    entry.account = account.name_any();
    entry.grants.clone_from(&account.spec.grants);
    if is_bound && entry.since.is_none() {
        entry.since = Timestamp::from_second(facts.now.as_second()).ok();
    }
    // Grants are revoked and overlaps end even while the password Secret is missing.
    let is_requested = rotate(facts, (&schedule, &user_password), entry, due);
    let confirmed = confirmed(snapshot, &username, entry);
    user_password?;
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
        Some(until) if is_requested => Err(refuse(
            Reason::RotationPending,
            format!(
                "the password cannot be rotated yet: the previous password is valid until \
                 {until}, and an account has at most two passwords. Shorten spec.rotation.overlap \
                 to rotate sooner"
            ),
        )),
        Some(until) => Ok(format!(
            "user {username} has a new password; the previous password is valid until {until}"
        )),
        None => Ok(format!("user {username} can connect to the database")),
    }
}

/// Removes an account's old password once the period in which both passwords work has ended, and
/// adds a new password if a rotation is due. Returns whether a requested rotation must still wait.
fn rotate(
    facts: &Facts<'_>,
    (schedule, user_password): (&Schedule, &Result<Option<String>, Refusal>),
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
    let Ok(user_password) = user_password else {
        return false;
    };
    let newest = entry.next.as_ref().or(entry.current.as_ref());
    let is_requested = schedule.is_requested(entry.request_id.as_ref())
        || user_password.is_some() && user_password.as_ref() != newest.map(|it| &it.value);
    let wants_another =
        entry.current.is_none() || is_requested || schedule.interval.is_some_and(is_due);
    if wants_another && entry.next.is_none() && entry.previous.is_none() {
        let slot = if entry.current.as_ref().is_some_and(|it| it.slot == 'a') {
            'b'
        } else {
            'a'
        };
        entry.next = Some(Password {
            slot,
            value: user_password.clone().unwrap_or_else(facts.password),
        });
        entry.request_id.clone_from(&schedule.request_id);
        return false;
    }
    is_requested
}

/// Returns the Database and the `accounts` section of its image's manifest, if the Database can
/// manage accounts now.
fn account_support<'a>(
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
            format!("spec.databaseName: Database {name} does not exist in this namespace"),
        )
    })?;
    let not_ready = || {
        refuse(
            Reason::AccountPending,
            format!("Database {name} is not accepting clients yet"),
        )
    };
    let desired = facts
        .desired
        .filter(|_| snapshot.objects.secret.is_some())
        .ok_or_else(not_ready)?;
    let manifest = &desired.manifest;
    let support = manifest.accounts.as_ref().ok_or_else(|| {
        let (engine, version) = (&manifest.engine, &manifest.version);
        refuse(Reason::Unsupported, format!("spec.databaseName: this image of {engine} {version} does not support accounts. Use the Secret {name}-binding for the application's credentials instead"))
    })?;
    if origin::is_closed(snapshot, manifest) {
        return Err(not_ready());
    }
    Ok((snapshot, support))
}

/// Validates a DatabaseAccount's spec and returns its password rotation schedule. An invalid spec
/// leaves the database user unchanged.
fn validate_spec(
    account: &DatabaseAccount,
    support: &Accounts,
    ledger: &Ledger,
) -> Result<Schedule, Refusal> {
    let (refused, username) = (
        |why: String| refuse(Reason::InvalidAccount, format!("spec.{why}")),
        account.username(),
    );
    support
        .check_username(&username)
        .map_err(|why| refused(format!("username: {why}")))?;
    match ledger.0.get(&username) {
        Some(other) if other.account != account.name_any() => {
            return Err(refused(format!(
                "username: DatabaseAccount {} already uses `{username}`. Choose another name",
                other.account
            )));
        }
        None if ledger.0.len() >= MAX_ACCOUNTS => {
            return Err(refused(format!(
                "databaseName: the Database has reached the limit of {MAX_ACCOUNTS} accounts. Delete an \
                 account first"
            )));
        }
        _ => {}
    }
    for (index, grant) in account.spec.grants.iter().enumerate() {
        support
            .check_grant(grant)
            .map_err(|why| refused(format!("grants[{index}].{why}")))?;
    }
    let rotation = &account.spec.rotation;
    if account.spec.password_secret_ref.is_some()
        && (rotation.interval.is_some() || rotation.request_id.is_some())
    {
        return Err(refused(
            "rotation: only overlap can be set together with passwordSecretRef. To rotate the \
             password, change it in that Secret"
                .to_owned(),
        ));
    }
    Schedule::read(rotation).map_err(|error| refused(error.to_string()))
}

/// Checks that a writable member and all other running members have applied the account's current
/// settings and passwords.
///
/// Unreachable members are not checked. A confirmation stays valid when a member must apply the
/// account again after a restart or a failover.
fn confirmed(snapshot: &Snapshot, username: &str, entry: &mut Entry) -> Result<(), Refusal> {
    let digest = entry.digest();
    // An in-place restore creates a new cluster, which must confirm the entry again.
    let mark = format!(
        "{digest} {}",
        origin::cluster_uid(&snapshot.database).map_or("", |it| it)
    );
    entry.confirmed.take_if(|known| *known != mark);
    let statuses = snapshot
        .agents
        .iter()
        .filter(|(member, _)| !cluster::is_proxy(snapshot, member))
        .filter_map(|(member, it)| Some((member, it.known()?)));
    let rotates = entry.current.is_some() && entry.next.is_some() && !entry.drop;
    let (mut unconfirmed, mut is_written) = (None, false);
    for (member, status) in statuses.filter(|(_, it)| it.engine.phase == EnginePhase::Running) {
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
            let note = if rotates {
                ". The old password stays valid until this is fixed"
            } else {
                ""
            };
            return Err(refuse(
                reason,
                format!("member {member} rejected the change to user {username}: {why}{note}"),
            ));
        }
        let last_call = status.config.accounts.as_ref();
        let error = last_call.and_then(|it| it.error.as_ref());
        // An earlier confirmation no longer proves that the password in the binding works.
        if let Some(error) = error
            && last_call.is_some_and(|it| it.writable && it.is_error_persistent)
        {
            return Err(refuse(
                Reason::AccountPending,
                format!(
                    "cannot confirm that user {username} can connect: {member} has repeatedly \
                     failed to apply the accounts: {error}"
                ),
            ));
        }
        unconfirmed = unconfirmed.or(applied.is_none().then_some((member, error)));
        is_written |= applied.is_some_and(|it| it.writable);
    }
    let why = match unconfirmed {
        _ if entry.confirmed.is_some() => return Ok(()),
        None if is_written => {
            entry.confirmed = Some(mark);
            return Ok(());
        }
        _ if snapshot.database.spec.paused => "the Database is paused".to_owned(),
        Some((member, Some(error))) => format!("the attempt on member {member} failed: {error}"),
        Some((member, None)) => format!("{member} has not confirmed the account change yet"),
        None if rotates => {
            "no member accepts writes. The old password stays valid meanwhile".to_owned()
        }
        None => "no member accepts writes".to_owned(),
    };
    Err(refuse(
        Reason::AccountPending,
        format!("the change to user {username} is pending: {why}"),
    ))
}
