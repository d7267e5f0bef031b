//! Detects an operator that is down.
//!
//! An idle operator writes nothing, so the status of a Database looks the same whether or not it is
//! still maintained. The operator's PodDisruptionBudget counts its ready replicas. It contains
//! nothing confidential, so the chart lets every authenticated user read it.

use std::time::Duration;

use backlot_api::fleet::OperatorState;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Api, Client};
use tokio::time::Instant;

/// Name of the operator's Deployment and PodDisruptionBudget.
pub const NAME: &str = "backlot-operator";
/// The namespace into which the installation guide installs the operator.
pub const DEFAULT_NAMESPACE: &str = "backlot-system";
/// How long no replica must be ready. It covers the restart of a single replica.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Tracks the state of the operator in one Kubernetes cluster over repeated checks.
#[derive(Default)]
pub struct Liveness {
    state: OperatorState,
    unready_since: Option<(Instant, Timestamp)>,
}

impl Liveness {
    /// Checks the operator in the first of `namespaces` that has one. An operator without a ready
    /// replica counts as down at once at the first check, and otherwise after a grace period.
    ///
    /// # Errors
    ///
    /// Fails if an API request fails for another reason than a missing object or permission.
    pub async fn check(&mut self, client: &Client, namespaces: &[String]) -> kube::Result<()> {
        let ready_replicas = ready_replicas(client, namespaces).await?;
        // Uninstalling the chart also deletes the budget.
        let is_gone = ready_replicas.is_none() && self.state != OperatorState::Unknown;
        if ready_replicas == Some(0) || is_gone {
            let now = (Instant::now(), Timestamp::now());
            let (since, _) = self.unready_since.get_or_insert(now);
            if self.state != OperatorState::Running || since.elapsed() >= GRACE_PERIOD {
                self.state = OperatorState::Down;
            }
        } else if ready_replicas.is_some() {
            (self.state, self.unready_since) = (OperatorState::Running, None);
        }
        Ok(())
    }

    /// Returns the result of the checks so far.
    pub fn state(&self) -> OperatorState {
        self.state
    }

    /// Returns the time of the first failed check, if the operator is down.
    pub fn down_since(&self) -> Option<Timestamp> {
        let (_, since) = self.unready_since?;
        let since = Timestamp::from_second(since.as_second()).ok();
        since.filter(|_| self.state == OperatorState::Down)
    }
}

async fn ready_replicas(client: &Client, namespaces: &[String]) -> kube::Result<Option<i32>> {
    for namespace in namespaces {
        let api = Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace);
        match api.get(NAME).await {
            Err(kube::Error::Api(it)) if it.is_forbidden() || it.is_not_found() => {}
            budget => return Ok(Some(budget?.status.map_or(0, |it| it.current_healthy))),
        }
    }
    Ok(None)
}
