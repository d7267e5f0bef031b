//! Looks after the Accounts of each Database; what is to be done is decided in `backlot_core::accounts`.
//!
//! Members are told by the Database's own reconcile, which finds the ledger in the cluster's Secret.

use std::sync::Arc;
use std::time::Duration;

use backlot_api::{Account, Shared};
use backlot_core::accounts::{self, Facts, Step};
use backlot_core::ledger::Ledger;
use backlot_core::{names, validate};
use backlot_kubeio::cache::Key;
use backlot_kubeio::controller::Controller;
use backlot_standard::binding::Generate;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::agents::Agents;
use crate::apply::Writer;
use crate::context::Operator;
use crate::pki;
use crate::reconcile::{Failure, until};

/// Pause while the Accounts of a namespace are not known.
const UNKNOWN: Duration = Duration::from_secs(10);

/// The controller of Accounts; its keys are those of Databases.
pub struct Accounts<A>(pub Arc<Operator<A>>);

impl<A: Agents> Accounts<A> {
    async fn tell(&self, key: &Key, step: &Step) -> Vec<kube::Result<Account>> {
        let api: Api<Account> = Api::namespaced(self.0.client.clone(), &key.namespace);
        let mut results = vec![];
        for account in &step.finalizers {
            let metadata = json!({"resourceVersion": account.resource_version(), "finalizers": account.finalizers()});
            let patch = Patch::Merge(json!({"metadata": metadata}));
            results.push(
                api.patch(&account.name_any(), &PatchParams::default(), &patch)
                    .await,
            );
        }
        for account in &step.statuses {
            results.push(
                api.replace_status(&account.name_any(), &PostParams::default(), account)
                    .await,
            );
        }
        results
    }
}

impl<A: Agents> Controller for Accounts<A> {
    const NAME: &'static str = "account";
    const LEADER_ONLY: bool = true;
    type Error = Failure;

    async fn reconcile(&self, key: &Key, epoch: u64) -> Result<Option<Duration>, Failure> {
        let (operator, caches) = (&self.0, &self.0.caches);
        // Asked before they are read: those that are not listed yet would be locked.
        let are_known = caches.know_accounts(&key.namespace);
        let accounts: Vec<Shared<Account>> = caches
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
        if !are_known {
            return Ok(Some(UNKNOWN));
        }
        let snapshot = operator.snapshot(key, epoch);
        let wanted = snapshot.as_ref().and_then(validate::routed);
        let lent = accounts.iter().flat_map(|it| caches.lent_to(it));
        let lent: Vec<_> = lent.map(Shared::from).collect();
        let step = accounts::step(&Facts {
            now: Timestamp::now(),
            snapshot: snapshot.as_ref(),
            wanted: wanted.as_ref(),
            accounts: &accounts,
            secrets: &secrets,
            lent: &lent,
            password: &|| pki::password(Generate::default()),
        });
        let (writer, mut failure) = (Writer::new(operator.client.clone()), None);
        for (snapshot, write) in snapshot.iter().cycle().zip(&step.writes) {
            failure = writer
                .write(&snapshot.database, write)
                .await
                .err()
                .map(Failure::from)
                .or(failure);
        }
        for copy in &step.copies {
            failure = writer
                .apply_elsewhere(copy)
                .await
                .err()
                .map(Failure::from)
                .or(failure);
        }
        let refused = self
            .tell(key, &step)
            .await
            .into_iter()
            .find_map(Result::err);
        let failure = failure.or(refused.map(|error| Box::new(error).into()));
        failure.map_or(Ok(step.due.map(until)), Err)
    }
}
