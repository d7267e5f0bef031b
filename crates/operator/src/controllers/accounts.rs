//! Reconciles the DatabaseAccounts of each Database, as planned by `backlot_core::accounts`.
//!
//! The Database controller reads the resulting list of accounts from the cluster's Secret and sends
//! it to the members.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::{Database, DatabaseAccount, Shared};
use backlot_core::accounts::{self, Facts, Step};
use backlot_core::health::Source;
use backlot_core::lifecycle::validate;
use backlot_core::model::names;
use backlot_core::planning::plan::Write;
use backlot_core::records::ledger::Ledger;
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_kubeio::writes::WriteOutcome;
use backlot_standard::binding::Generate;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::agent_client::agents::Agents;
use crate::controllers::database::apply::Writer;
use crate::controllers::database::reconcile::{ReconcileError, until};
use crate::runtime::context::Operator;
use crate::runtime::status;
use crate::security::pki;

/// Retry delay while the DatabaseAccounts of a namespace have not been listed.
const CACHE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The DatabaseAccount controller. Its queue is keyed by Database.
pub struct AccountController<A>(pub Arc<Operator<A>>);

impl<A: Agents> AccountController<A> {
    /// Writes the planned account Secrets. Returns each failure with the name of its Secret.
    async fn write_secrets(
        &self,
        database: &Database,
        step: &Step,
    ) -> Vec<(String, ReconcileError)> {
        let writer = Writer::new(self.0.client.clone(), self.0.platform());
        let mut failures = vec![];
        for write in &step.writes {
            if let Err(error) = writer.write(database, write).await {
                let secret = match write {
                    Write::Create(binding) | Write::Apply(binding) => binding.name.clone(),
                    _ => names::cluster_secret(&database.name_any()),
                };
                failures.push((secret, error.into()));
            }
        }
        for copy in &step.copies {
            if let Err(error) = writer.apply_elsewhere(copy).await {
                failures.push((copy.name.clone(), error.into()));
            }
        }
        failures
    }

    /// Writes the finalizers or the status of one DatabaseAccount, if the plan changes them.
    async fn write_account(&self, stored: &DatabaseAccount, step: &Step) -> kube::Result<()> {
        let (client, key) = (&self.0.client, Key::of(stored));
        let is_this = |it: &&DatabaseAccount| it.name_any() == key.name;
        if let Some(account) = step.finalizers.iter().find(is_this) {
            let metadata = json!({"resourceVersion": account.resource_version(), "finalizers": account.finalizers()});
            let patch = Patch::Merge(json!({"metadata": metadata}));
            let api: Api<DatabaseAccount> = Api::namespaced(client.clone(), &key.namespace);
            api.patch(&key.name, &PatchParams::default(), &patch)
                .await?;
        }
        if let Some(decided) = step.statuses.iter().find(is_this) {
            status::write_if_changed(client, stored, decided.clone()).await?;
        }
        Ok(())
    }

    /// Updates one DatabaseAccount, and reports failed writes of its Secrets in its status.
    async fn update(
        &self,
        account: &DatabaseAccount,
        step: &Step,
        failures: &[(String, ReconcileError)],
    ) -> kube::Result<()> {
        let name = account.name_any();
        let written = self.write_account(account, step).await;
        let mut outcome = WriteOutcome::of(&written);
        for (secret, failure) in failures {
            let is_affected = match secret.strip_suffix(names::ACCOUNT_SUFFIX) {
                Some(owner) => owner == name,
                None => step.changed_entries.is_empty() || step.changed_entries.contains(&name),
            };
            if is_affected {
                outcome.merge(WriteOutcome::of_error(failure));
            }
        }
        written.and(status::report(&self.0.client, account, Source::Main, &outcome).await)
    }
}

impl<A: Agents> Controller for AccountController<A> {
    const NAME: &'static str = "account";
    const LEADER_ONLY: bool = true;
    type Error = ReconcileError;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, ReconcileError> {
        let (operator, caches) = (&self.0, &self.0.caches);
        // Check before reading the cache: an account that is not listed yet would be locked.
        let is_synced = caches.has_synced_accounts(&key.namespace);
        let accounts: Vec<Shared<DatabaseAccount>> = caches
            .accounts
            .group(key)
            .into_iter()
            .map(Shared::from)
            .collect();
        let secrets: Vec<Shared<Secret>> = caches
            .secrets
            .group(key)
            .into_iter()
            .map(Shared::from)
            .collect();
        let secret = secrets
            .iter()
            .find(|it| it.name_any() == names::cluster_secret(&key.name));
        if accounts.is_empty() && Ledger::of(secret.map(|it| &**it)).is_empty() {
            return Ok(None);
        }
        if !is_synced {
            return Ok(Some(CACHE_RETRY_DELAY));
        }
        let snapshot = operator.snapshot(key, epoch);
        let desired = snapshot.as_ref().and_then(validate::routed);
        let lent = accounts
            .iter()
            .flat_map(|it| caches.secrets_for_account(it));
        let lent: Vec<_> = lent.map(Shared::from).collect();
        let format = desired
            .as_ref()
            .map(|it| it.manifest.account_password_format());
        let generate = Generate {
            format: format.unwrap_or_default(),
            ..Generate::default()
        };
        let step = accounts::step(&Facts {
            now: Timestamp::now(),
            snapshot: snapshot.as_ref(),
            desired: desired.as_ref(),
            accounts: &accounts,
            secrets: &secrets,
            referenced_secrets: &lent,
            password: &|| pki::password(generate),
        });
        let mut failures = match &snapshot {
            Some(snapshot) => self.write_secrets(&snapshot.database, &step).await,
            None => vec![],
        };
        let mut updated = Ok(());
        for account in &accounts {
            updated = updated.and(self.update(account, &step, &failures).await);
        }
        if let Some((_, failure)) = failures.pop() {
            return Err(failure);
        }
        updated.map_err(Box::new)?;
        Ok(step.due.map(until))
    }
}
