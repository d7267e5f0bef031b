//! Accounts of a Database: what is entered into its [`Ledger`], and what each Account is told (docs/accounts.md, ADR 21).
//!
//! Invariants: bindings and conditions are made only from a ledger that is stored; a user is dropped only for an Account that
//! is being deleted, and one whose Account has vanished is locked; an Account that is refused holds up no other.

mod lifecycle;
mod secret_refs;

use backlot_api::Reason;
use backlot_api::database::BindingReference;
use backlot_api::{DatabaseAccount, DatabaseAccountStatus, Shared, labels};
use backlot_standard::accounts::Overlap;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::lifecycle::objects;
use crate::model::reason::{Refusal, ready, refuse};
use crate::model::snapshot::{Snapshot, named};
use crate::model::{gates, names};
use crate::network::exposure;
use crate::planning::build::{self, Kind, Login, Object};
use crate::planning::desired::Wanted;
use crate::planning::plan::{Target, Write};
use crate::records::ledger::{Entry, Ledger};
use crate::security::credentials;
pub use secret_refs::slim_lent;

/// What decisions about the accounts of one Database may use.
pub struct Facts<'a> {
    /// The time.
    pub now: Timestamp,
    /// The Database, if there is one.
    pub snapshot: Option<&'a Snapshot>,
    /// What its members follow, if anything.
    pub wanted: Option<&'a Wanted>,
    /// All Accounts that name it.
    pub accounts: &'a [Shared<DatabaseAccount>],
    /// Secrets with its label; those of Accounts as [`veil`] leaves them.
    pub secrets: &'a [Shared<Secret>],
    /// Secrets of any namespace that are lent to these Accounts, as [`slim_lent`] leaves them.
    pub lent: &'a [Shared<Secret>],
    /// Makes a password.
    pub password: &'a dyn Fn() -> String,
}

/// What is to be done.
#[derive(Debug, Default)]
pub struct Step {
    /// Writes of Secrets.
    pub writes: Vec<Write>,
    /// Merge patches of Secrets in other namespaces.
    pub copies: Vec<Object>,
    /// Accounts with the finalizers that they are to have.
    pub finalizers: Vec<DatabaseAccount>,
    /// Accounts with the status that they are to have.
    pub statuses: Vec<DatabaseAccount>,
    /// Names of the Accounts whose ledger entry this step changes.
    pub changed_entries: Vec<String>,
    /// When something is to be done although nothing happens.
    pub due: Option<Timestamp>,
}

/// Decides.
pub fn step(facts: &Facts<'_>) -> Step {
    let snapshot = facts
        .snapshot
        .filter(|it| it.database.metadata.deletion_timestamp.is_none());
    let secret = snapshot.and_then(|it| it.objects.secret.as_deref());
    if let Some(why) = objects::unreadable(secret).or_else(|| credentials::outdated(snapshot?)) {
        return tell_all(facts, &refuse(why.reason, why.message));
    }
    let stored = Ledger::of(secret);
    let (mut step, mut ledger) = (Step::default(), stored.clone());
    ledger.0.retain(|username, entry| {
        named(facts.accounts, &entry.account).is_some_and(|it| it.username() == *username)
    });
    // Without a ledger, a name is of who has had it.
    let mut accounts: Vec<_> = facts.accounts.iter().collect();
    accounts.sort_by_key(|it| it.status.as_ref().is_none_or(|it| it.binding.is_none()));
    for account in accounts {
        let own = |ledger: &Ledger| {
            ledger
                .0
                .get(&account.username())
                .filter(|it| it.account == account.name_any())
                .cloned()
        };
        let is_held = account
            .finalizers()
            .iter()
            .any(|it| it == labels::DROP_USER);
        let is_deleted = account.metadata.deletion_timestamp.is_some();
        if is_deleted && own(&stored).is_none() || !is_deleted && !is_held {
            step.finalizers
                .extend((is_held == is_deleted).then(|| with_finalizer(account, !is_deleted)));
            continue;
        }
        let entry = own(&stored);
        let binding = entry
            .as_ref()
            .filter(|_| !is_deleted)
            .and_then(|it| binding(facts, account, it));
        let write = binding
            .clone()
            .and_then(|it| match named(facts.secrets, &it.name) {
                Some(live) => keep(facts, live, it).map(Write::Apply),
                None => Some(Write::Create(it)),
            });
        let is_bound = binding.is_some() && write.is_none();
        step.writes.extend(write);
        let outcome = lifecycle::advance(facts, (account, is_bound), &mut ledger, &mut step.due);
        // No overlap waits for copies: another namespace would decide how long an old password holds.
        let copied =
            binding.and_then(|it| secret_refs::copy(facts, account, &it, &mut step.copies));
        let outcome = outcome.and_then(|it| copied.map_or(Ok(it), Err));
        // The news of the ledger's write brings the next look.
        if own(&ledger) == entry {
            step.statuses
                .extend(told(facts, account, entry.as_ref(), outcome, is_bound));
        } else {
            step.changed_entries.push(account.name_any());
        }
    }
    if let Some(secret) = secret.filter(|_| ledger != stored) {
        let text = serde_json::to_vec(&ledger).unwrap_or_default();
        step.writes.push(Write::Patch {
            target: Target::of(Kind::Secret, secret),
            patch: json!({"data": {Ledger::ENTRY: ByteString(text)}}),
        });
    }
    step
}

/// Nothing is done but to say why.
fn tell_all(facts: &Facts<'_>, why: &Refusal) -> Step {
    let told = |it: &Shared<DatabaseAccount>| {
        with_status(
            facts,
            it,
            it.status.clone().unwrap_or_default(),
            Err(why.clone()),
        )
    };
    Step {
        statuses: facts.accounts.iter().filter_map(told).collect(),
        ..Step::default()
    }
}

fn with_finalizer(account: &DatabaseAccount, has_it: bool) -> DatabaseAccount {
    let mut account = account.clone();
    account
        .finalizers_mut()
        .retain(|it| it != labels::DROP_USER);
    account
        .finalizers_mut()
        .extend(has_it.then(|| labels::DROP_USER.to_owned()));
    account
}

fn secret_name(account: &DatabaseAccount) -> String {
    account.name_any() + names::ACCOUNT_ENDING
}

/// An Account's binding, once a password is confirmed.
fn binding(facts: &Facts<'_>, account: &DatabaseAccount, entry: &Entry) -> Option<Object> {
    let (snapshot, wanted, password) = (facts.snapshot?, facts.wanted?, entry.current.as_ref()?);
    let granted = entry
        .grants
        .iter()
        .find(|it| it.kind == "database")
        .map(|it| &it.name);
    let login = Login {
        username: Some(match wanted.manifest.accounts.as_ref()?.overlap {
            Overlap::Native => account.username(),
            Overlap::TwinUser => format!("{}_{}", account.username(), password.slot),
        }),
        password: Some(password.value.clone()),
        database: granted
            .or(wanted.manifest.binding.database.as_ref())
            .cloned(),
    };
    let groups = &snapshot.database.status.as_ref()?.groups;
    let (inside, outside) = exposure::addresses(snapshot, wanted, groups)?;
    let (own, secret) = (
        (secret_name(account), login),
        snapshot.objects.secret.as_ref()?,
    );
    let mut binding = build::binding_of(wanted, own, (&inside, outside.as_ref()), secret)?;
    binding.body["metadata"]["ownerReferences"] = json!([account.owner_ref(&())?]);
    Some(binding)
}

/// The patch that a binding needs, if any.
fn keep(facts: &Facts<'_>, live: &Secret, binding: Object) -> Option<Object> {
    let live = serde_json::to_value(live).ok()?;
    let binding = build::without_leftovers(binding, facts.wanted?, &live);
    let mut veiled = binding.body.clone();
    let entries = veiled["data"].as_object_mut()?.values_mut();
    entries
        .filter(|it| !it.is_null())
        .for_each(|it| *it = json!(digest(it)));
    (!build::covers(&live, &veiled)).then(|| binding.at(&live))
}

fn digest(value: &Value) -> ByteString {
    ByteString(gates::hash(value).into_bytes())
}

/// Leaves of an Account's binding what tells whether it is right: anybody can make many large Secrets with such a name.
pub fn veil(secret: &mut Secret) {
    let entries = secret.data.take().into_iter().flatten().take(48);
    secret.data = Some(
        entries
            .map(|(key, value)| (key, digest(&json!(value))))
            .collect(),
    );
}

/// The Account with another status, if it needs one.
fn told(
    facts: &Facts<'_>,
    account: &DatabaseAccount,
    entry: Option<&Entry>,
    outcome: Result<String, Refusal>,
    is_bound: bool,
) -> Option<DatabaseAccount> {
    let name = secret_name(account);
    let unbound = || {
        refuse(
            Reason::BindingPending,
            format!("Secret {name} is being written. If this lasts, another Secret has its name"),
        )
    };
    let outcome = outcome.and_then(|it| is_bound.then_some(it).ok_or_else(unbound));
    let status = DatabaseAccountStatus {
        binding: entry
            .and_then(|it| it.current.as_ref())
            .map(|_| BindingReference { name }),
        password_change_time: entry.and_then(|it| it.since).map(Time),
        ..DatabaseAccountStatus::default()
    };
    with_status(facts, account, status, outcome)
}

fn with_status(
    facts: &Facts<'_>,
    account: &DatabaseAccount,
    rest: DatabaseAccountStatus,
    outcome: Result<String, Refusal>,
) -> Option<DatabaseAccount> {
    let before = account.status.as_ref().map_or(&[][..], |it| &it.conditions);
    let generation = account.metadata.generation;
    let new = DatabaseAccountStatus {
        observed_generation: generation,
        conditions: ready(outcome, before, generation, facts.now),
        ..rest
    };
    (account.status.as_ref() != Some(&new)).then(|| DatabaseAccount {
        status: Some(new),
        ..account.clone()
    })
}
