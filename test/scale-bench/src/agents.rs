//! Simulates all agents in one process, with in-memory members behind the real protocol (SPEC.md
//! appendix A) over mutual TLS.
//!
//! The operator observes the same behavior as from real agents, except that engines start almost
//! immediately.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow};
use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use backlot_standard::manifest::Elections;
use backlot_standard::operation::{OperationRequest, OperationState};
use backlot_standard::verb::Verb;
use backlot_standard::view::SignedView;
use backlot_testkit::fake_agent::{AgentError, FakeImage, FakeMembers};
use backlot_testkit::simulated::{Started, Workload as _};
use futures::stream;
use kube::Client;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::identities::{Connections, Destination};

/// Duration of one simulation step. An engine starts in one or two steps.
const STEP: Duration = Duration::from_millis(100);
/// Changes within this interval are reported together, as by a real agent.
const COALESCE: Duration = Duration::from_millis(200);
/// Maximum interval between two status lines of a watch, as for a real agent.
const REPEAT: Duration = Duration::from_mins(1);
/// An operation that finishes within this time returns its result synchronously.
const QUICK: Duration = Duration::from_secs(2);

/// The members of all clusters.
pub struct Agents {
    image: FakeImage,
    clusters: Mutex<HashMap<String, Arc<Cluster>>>,
    views: AtomicUsize,
}

/// The members of one cluster.
struct Cluster {
    members: FakeMembers,
    started: Mutex<BTreeSet<String>>,
    wake: Notify,
    changed: watch::Sender<()>,
}

/// Starts serving the agent API in the background.
///
/// # Errors
///
/// Fails if the fake image is invalid or the agent port cannot be bound.
pub async fn serve(client: Client) -> Result<Arc<Agents>> {
    let image = FakeImage::new(Elections::Engine).map_err(|error| anyhow!("{error}"))?;
    let agents = Arc::new(Agents {
        image: without_rebalance(image),
        clusters: Mutex::default(),
        views: AtomicUsize::default(),
    });
    let routes = Router::new()
        .route("/v1/manifest", get(manifest))
        .route("/v1/watch", get(watch))
        .route("/v1/view", put(view))
        .route("/v1/operations", post(operation))
        .with_state(Arc::clone(&agents))
        .into_make_service_with_connect_info::<Destination>();
    let callers = Connections::listen(client).await?;
    tokio::spawn(async move { axum::serve(callers, routes).await });
    Ok(agents)
}

/// Removes the `rebalance` command from the fake image. Few database types have it, and it would
/// add an operation to the creation of each Database.
fn without_rebalance(mut image: FakeImage) -> FakeImage {
    image.verbs.remove(&Verb::Rebalance);
    image
}

impl Agents {
    /// Number of views that members have accepted. A real agent writes each one to its volume.
    pub fn views(&self) -> usize {
        self.views.load(Ordering::Relaxed)
    }

    /// Returns a member's cluster, and starts the member on its first request.
    fn find(&self, destination: &Destination) -> Arc<Cluster> {
        let mut clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || {
            let cluster = Arc::new(Cluster {
                members: FakeMembers::new(self.image.clone()),
                started: Mutex::default(),
                wake: Notify::new(),
                changed: watch::Sender::default(),
            });
            tokio::spawn(simulate(Arc::clone(&cluster)));
            cluster
        };
        let cluster = clusters
            .entry(destination.cluster_uid.clone())
            .or_insert_with(new);
        cluster.start(destination);
        Arc::clone(cluster)
    }
}

impl Cluster {
    fn start(&self, destination: &Destination) {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        if !started.insert(destination.member.clone()) {
            return;
        }
        let (name, cluster) = (&destination.member, &destination.cluster_uid);
        let pod = json!({
            "metadata": {"namespace": cluster, "name": name},
            "spec": {"containers": [{"name": "engine", "command": ["supervisor"], "env": [
                {"name": "BACKLOT_MEMBER", "value": name},
                {"name": "BACKLOT_CLUSTER_UID", "value": cluster},
            ]}]},
            "status": {"podIP": destination.address},
        });
        let volumes = BTreeMap::from([("data".to_owned(), format!("volume-{name}"))]);
        let pod = serde_json::from_value(pod).unwrap_or_default();
        self.members.clone().started(&Started { pod, volumes });
        self.wake.notify_one();
    }

    /// Notifies watchers and resumes the simulation after a request.
    fn notify(&self) {
        self.changed.send_replace(());
        self.wake.notify_one();
    }
}

/// Advances a cluster's engines after each wake-up until their state stops changing.
async fn simulate(cluster: Arc<Cluster>) {
    loop {
        cluster.wake.notified().await;
        loop {
            sleep(STEP).await;
            if !cluster.members.clone().step() {
                break;
            }
            cluster.changed.send_replace(());
        }
    }
}

async fn manifest(State(agents): State<Arc<Agents>>) -> Response {
    let image = &agents.image;
    Json(json!({"manifest": image.manifest, "verbs": image.verbs})).into_response()
}

/// Streams the member's status: immediately, on every change and periodically.
async fn watch(
    State(agents): State<Arc<Agents>>,
    ConnectInfo(destination): ConnectInfo<Destination>,
) -> Response {
    let cluster = agents.find(&destination);
    let changed = cluster.changed.subscribe();
    let lines = stream::unfold((changed, None), move |(mut changed, mut last)| {
        let (cluster, destination) = (Arc::clone(&cluster), destination.clone());
        async move {
            loop {
                changed.borrow_and_update();
                let status = cluster
                    .members
                    .status(&destination.cluster_uid, &destination.member)
                    .ok();
                if status.is_some() && status != last {
                    let mut line = serde_json::to_vec(&status).unwrap_or_default();
                    line.push(b'\n');
                    return Some((Ok::<_, axum::Error>(line), (changed, status)));
                }
                match timeout(REPEAT, changed.changed()).await {
                    Ok(events) => events.ok()?,
                    Err(_) => last = None,
                }
                sleep(COALESCE).await;
            }
        }
    });
    (
        [(header::CONTENT_TYPE, "application/x-ndjson")],
        Body::from_stream(lines),
    )
        .into_response()
}

async fn view(
    State(agents): State<Arc<Agents>>,
    ConnectInfo(destination): ConnectInfo<Destination>,
    Json(view): Json<SignedView>,
) -> Response {
    let cluster = agents.find(&destination);
    let taken = cluster
        .members
        .put_view(&destination.cluster_uid, &destination.member, &view);
    cluster.notify();
    match taken {
        Ok(generation) => {
            agents.views.fetch_add(1, Ordering::Relaxed);
            Json(json!({"generation": generation})).into_response()
        }
        Err(error) => refusal(error),
    }
}

async fn operation(
    State(agents): State<Arc<Agents>>,
    ConnectInfo(destination): ConnectInfo<Destination>,
    Json(request): Json<OperationRequest>,
) -> Response {
    let cluster = agents.find(&destination);
    let mut changed = cluster.changed.subscribe();
    let mut report =
        match cluster
            .members
            .operate(&destination.cluster_uid, &destination.member, &request)
        {
            Ok(report) => report,
            Err(error) => return refusal(error),
        };
    cluster.notify();
    let ended = async {
        while report.state == OperationState::Running && changed.changed().await.is_ok() {
            let newer = cluster.members.operation(
                &destination.cluster_uid,
                &destination.member,
                &report.id,
            );
            if let Ok(Some(newer)) = newer {
                report = newer;
            }
        }
    };
    let status = match timeout(QUICK, ended).await {
        Ok(()) => StatusCode::OK,
        Err(_) => StatusCode::ACCEPTED,
    };
    (status, Json(report)).into_response()
}

fn refusal(error: AgentError) -> Response {
    let (status, error) = match error {
        AgentError::Refused { status, error } => (status, error),
        AgentError::Unreachable | AgentError::Lost => (503, error.to_string()),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::CONFLICT);
    (status, Json(json!({"error": error}))).into_response()
}
