//! Writes the status of all custom resources, including conditions that report writes rejected by
//! the Kubernetes API (ADR 32).

use backlot_core::health::{self, HealthRules, Source};
use backlot_kubeio::events::Events;
use backlot_kubeio::writes::{self, WriteOutcome};
use jiff::Timestamp;
use kube::Client;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Writes the status of `decided` with up-to-date health conditions.
pub(crate) async fn write<K>(client: &Client, decided: &K) -> kube::Result<K>
where
    K: HealthRules + Serialize + DeserializeOwned,
{
    let mut decided = Box::new(decided.clone());
    health::update(&mut *decided, Timestamp::now());
    writes::replace_status(client, &*decided).await
}

/// Writes the status like [`write`], but skips the API request if the status would equal that of
/// `stored`.
pub(crate) async fn write_if_changed<K>(
    client: &Client,
    stored: &K,
    mut decided: K,
) -> kube::Result<()>
where
    K: HealthRules + Serialize + DeserializeOwned,
{
    health::update(&mut decided, Timestamp::now());
    if decided != *stored {
        writes::replace_status(client, &decided).await?;
    }
    Ok(())
}

/// Reports in the status and events of `owner` that Kubernetes rejected a write by the controller
/// `source`, or clears that report.
pub(crate) async fn report<K>(
    client: &Client,
    owner: &K,
    source: Source,
    outcome: &WriteOutcome,
) -> kube::Result<()>
where
    K: HealthRules + Serialize + DeserializeOwned,
{
    let events = Events::new(client.clone(), "operator");
    let revise = |rejection: Option<&str>| {
        health::with_rejection(owner, source, rejection, Timestamp::now())
    };
    Box::pin(writes::report(client, &events, outcome, revise)).await
}
