//! Sends configuration (cluster views) and operations to members. Failed operations are retried
//! with exponential backoff.

use backlot_core::model::snapshot::{Observed, Snapshot};
use backlot_core::planning::plan::Operation;
use backlot_kubeio::cache::Key;
use backlot_standard::operation::{OperationRequest, OperationState};
use backlot_standard::view::{ClusterView, SignedView};

use crate::agent_client::agents::Agents;
use crate::agent_client::connection::CallError;
use crate::agent_client::views;
use crate::runtime::context::Operator;
use crate::runtime::memory::Finished;
use crate::security::pki::{self, PkiError};

/// Adds recently completed operations from the operator's memory to the member statuses in
/// `snapshot`, because agents list only their most recent operations.
pub(crate) fn add_finished<A>(operator: &Operator<A>, key: &Key, snapshot: &mut Snapshot) {
    let finished = operator.memory(key, |memory| std::mem::take(&mut memory.finished));
    for Finished { member, report } in finished {
        if let Some(Observed::Known(status)) = snapshot.agents.get_mut(&member)
            && !status.operations.iter().any(|known| known.id == report.id)
        {
            status.operations.push(report);
        }
    }
}

/// Sends an operation to a member, unless it is already running or waiting for a retry. `view` is
/// the generation of the member configuration for which it was planned.
pub(crate) async fn request<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    operation: &Operation,
    view: u64,
) {
    let (member, id) = (&operation.member, &operation.request.id);
    let status = snapshot.agents.get(member).and_then(Observed::known);
    let is_running = status.is_some_and(|status| {
        let mut reports = status.operations.iter();
        reports.any(|report| report.id == *id && report.state == OperationState::Running)
    });
    if is_running || !operator.memory(key, |memory| memory.retries.is_due(id)) {
        return;
    }
    let request = OperationRequest {
        view_generation: view,
        ..operation.request.clone()
    };
    match operator.agents.operate(key, member, &request).await {
        Ok(report) => {
            let (state, exit) = (report.state, report.exit);
            tracing::info!(database = %key, member, id, ?state, ?exit, "operation");
            operator.memory(key, |memory| {
                let has_failed = state == OperationState::Failed;
                memory.retries.record(id, has_failed);
                if state == OperationState::Done {
                    let member = member.clone();
                    memory.finished.push(Finished { member, report });
                }
            });
        }
        Err(CallError::Late) => {}
        Err(error) => {
            tracing::info!(database = %key, member, id, %error, "the member's agent did not accept the requested operation");
            operator.seen_epoch.raise(error.seen_epoch());
            operator.memory(key, |memory| memory.retries.record(id, true));
        }
    }
}

/// Sends the current membership and settings to every reachable member that reports a different
/// configuration generation.
pub(crate) async fn send_view<A: Agents>(
    operator: &Operator<A>,
    key: &Key,
    snapshot: &Snapshot,
    view: &ClusterView,
) -> Result<(), PkiError> {
    let Some(signed) = signed(snapshot, view)? else {
        return Ok(());
    };
    let signed = &signed;
    let outdated = views::known(snapshot)
        .filter(|(_, status)| status.view_generation != Some(view.generation));
    let puts = outdated.map(|(member, _)| async move {
        let refusal = match operator.agents.put_view(key, member, signed).await {
            Ok(()) => None,
            Err(CallError::Late) => return,
            Err(error) => {
                tracing::info!(database = %key, member, %error, "failed to send the configuration to a member");
                operator.seen_epoch.raise(error.seen_epoch());
                error.refusal()
            }
        };
        operator.memory(key, |memory| memory.views.record_response(member, refusal));
    });
    futures::future::join_all(puts).await;
    Ok(())
}

/// Signs the members' configuration with the cluster's CA key. Returns `None` while the key is
/// missing.
fn signed(snapshot: &Snapshot, view: &ClusterView) -> Result<Option<SignedView>, PkiError> {
    let secret = snapshot.objects.secret.as_ref();
    let data = secret.and_then(|secret| secret.data.as_ref());
    let key = data
        .and_then(|data| data.get(pki::CA_KEY))
        .and_then(|key| std::str::from_utf8(&key.0).ok());
    let Some(key) = key else { return Ok(None) };
    pki::sign(serde_json::to_string(view).unwrap_or_default(), key).map(Some)
}
