//! Reconciles the DatabaseAccounts of a Database with its [`Ledger`] of users, and computes their
//! bindings and status (docs/concepts/accounts.md, ADR 21).
//!
//! Invariants:
//! - Bindings and conditions are derived only from a ledger that has been persisted.
//! - A user is dropped only while its DatabaseAccount is being deleted. If the resource has
//!   disappeared, the user is locked instead.
//! - A rejected account does not block other accounts.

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
use crate::planning::desired::Desired;
use crate::planning::plan::{Target, Write};
use crate::records::ledger::{Entry, Ledger};
use crate::security::credentials;
pub use secret_refs::trim_referenced_secret;

/// The inputs for reconciling the accounts of one Database.
pub struct Facts<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The observed state of the Database, if it exists.
    pub snapshot: Option<&'a Snapshot>,
    /// The desired state of the Database, if known.
    pub desired: Option<&'a Desired>,
    /// All DatabaseAccounts that reference the Database.
    pub accounts: &'a [Shared<DatabaseAccount>],
    /// Secrets with the Database's label. In the accounts' connection (binding) Secrets,
    /// [`hash_secret_values`] has replaced the values with hashes.
    pub secrets: &'a [Shared<Secret>],
    /// User-owned Secrets, in any namespace, whose labels name one of the accounts.
    /// [`trim_referenced_secret`] has removed the unused fields.
    pub referenced_secrets: &'a [Shared<Secret>],
    /// Generates a random password.
    pub password: &'a dyn Fn() -> String,
}

/// The writes that one reconcile of the accounts must perform.
#[derive(Debug, Default)]
pub struct Step {
    /// The Secret creations and updates to send to the Kubernetes API.
    pub writes: Vec<Write>,
    /// Merge patches that copy account credentials into Secrets in other namespaces.
    pub copies: Vec<Object>,
    /// Accounts whose finalizers must be updated.
    pub finalizers: Vec<DatabaseAccount>,
    /// Accounts whose status must be updated.
    pub statuses: Vec<DatabaseAccount>,
    /// Names of the DatabaseAccounts whose state in the cluster Secret this reconcile changes.
    pub changed_entries: Vec<String>,
    /// When to reconcile again if no event arrives.
    pub due: Option<Timestamp>,
}

/// Plans one reconcile of a Database's accounts.
pub fn step(facts: &Facts<'_>) -> Step {
    let snapshot = facts
        .snapshot
        .filter(|it| it.database.metadata.deletion_timestamp.is_none());
    let secret = snapshot.and_then(|it| it.objects.secret.as_deref());
    if let Some(why) = objects::unreadable(secret).or_else(|| credentials::outdated(snapshot?)) {
        return refuse_all(facts, &refuse(why.reason, why.message));
    }
    let stored = Ledger::of(secret);
    let (mut step, mut ledger) = (Step::default(), stored.clone());
    ledger.0.retain(|username, entry| {
        named(facts.accounts, &entry.account).is_some_and(|it| it.username() == *username)
    });
    // Bound accounts go first, so that they keep their usernames if the ledger was lost.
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
        let has_finalizer = account
            .finalizers()
            .iter()
            .any(|it| it == labels::DROP_USER);
        let is_deleted = account.metadata.deletion_timestamp.is_some();
        if is_deleted && own(&stored).is_none() || !is_deleted && !has_finalizer {
            step.finalizers.extend(
                (has_finalizer == is_deleted).then(|| with_finalizer(account, !is_deleted)),
            );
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
                Some(live) => binding_patch(facts, live, it).map(Write::Apply),
                None => Some(Write::Create(it)),
            });
        let is_bound = binding.is_some() && write.is_none();
        step.writes.extend(write);
        let outcome = lifecycle::advance(facts, (account, is_bound), &mut ledger, &mut step.due);
        // The overlap does not wait for copies. Otherwise another namespace could extend the life
        // of an old password.
        let copied =
            binding.and_then(|it| secret_refs::copy(facts, account, &it, &mut step.copies));
        let outcome = outcome.and_then(|it| copied.map_or(Ok(it), Err));
        // If the entry changed, the ledger write triggers another reconcile, which sets the status.
        if own(&ledger) == entry {
            step.statuses.extend(updated_account(
                facts,
                account,
                entry.as_ref(),
                outcome,
                is_bound,
            ));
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

/// Reports the error `why` in the status of every DatabaseAccount and changes nothing else.
fn refuse_all(facts: &Facts<'_>, why: &Refusal) -> Step {
    let updated_account = |it: &Shared<DatabaseAccount>| {
        with_status(
            facts,
            it,
            it.status.clone().unwrap_or_default(),
            Err(why.clone()),
        )
    };
    Step {
        statuses: facts.accounts.iter().filter_map(updated_account).collect(),
        ..Step::default()
    }
}

fn with_finalizer(account: &DatabaseAccount, is_present: bool) -> DatabaseAccount {
    let mut account = account.clone();
    account
        .finalizers_mut()
        .retain(|it| it != labels::DROP_USER);
    account
        .finalizers_mut()
        .extend(is_present.then(|| labels::DROP_USER.to_owned()));
    account
}

fn secret_name(account: &DatabaseAccount) -> String {
    account.name_any() + names::ACCOUNT_SUFFIX
}

/// Builds the Secret with an account's connection details. Returns `None` until the members have
/// confirmed that they applied a password.
fn binding(facts: &Facts<'_>, account: &DatabaseAccount, entry: &Entry) -> Option<Object> {
    let (snapshot, desired, password) = (facts.snapshot?, facts.desired?, entry.current.as_ref()?);
    let granted = entry
        .grants
        .iter()
        .find(|it| it.kind == "database")
        .map(|it| &it.name);
    let login = Login {
        username: Some(match desired.manifest.accounts.as_ref()?.overlap {
            Overlap::Native => account.username(),
            Overlap::TwinUser => format!("{}_{}", account.username(), password.slot),
        }),
        password: Some(password.value.clone()),
        database: granted
            .or(desired.manifest.binding.database.as_ref())
            .cloned(),
    };
    let groups = &snapshot.database.status.as_ref()?.groups;
    let (inside, outside) = exposure::addresses(snapshot, desired, groups)?;
    let (own, secret) = (
        (secret_name(account), login),
        snapshot.objects.secret.as_ref()?,
    );
    let mut binding = build::binding_of(desired, own, (&inside, outside.as_ref()), secret).ok()?;
    binding.body["metadata"]["ownerReferences"] = json!([account.owner_ref(&())?]);
    Some(binding)
}

/// Returns the patch that brings an account's binding Secret up to date, if one is needed.
fn binding_patch(facts: &Facts<'_>, live: &Secret, binding: Object) -> Option<Object> {
    let live = serde_json::to_value(live).ok()?;
    let binding = build::without_leftovers(binding, facts.desired?, &live);
    let mut hashed = binding.body.clone();
    let entries = hashed["data"].as_object_mut()?.values_mut();
    entries
        .filter(|it| !it.is_null())
        .for_each(|it| *it = json!(digest(it)));
    (!build::covers(&live, &hashed)).then(|| binding.into_patch(&live))
}

fn digest(value: &Value) -> ByteString {
    ByteString(gates::hash(value).into_bytes())
}

/// Replaces the values of a connection (binding) Secret with hashes, which suffice to detect
/// changes. This limits the memory of the operator's watch cache, because any user can create many
/// large Secrets with a matching name.
pub fn hash_secret_values(secret: &mut Secret) {
    let entries = secret.data.take().into_iter().flatten().take(48);
    secret.data = Some(
        entries
            .map(|(key, value)| (key, digest(&json!(value))))
            .collect(),
    );
}

/// Returns the account with its new status, or `None` if the status is unchanged.
fn updated_account(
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
            format!(
                "Secret {name} is being written. If this persists, check for an unrelated Secret with that name, and for NameConflict or BindingTooLarge in the status of the Database"
            ),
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
