//! Every member's agent in one process: the wire format of the standard's appendix A over mutual TLS,
//! and behind it members in memory.
//!
//! Invariant: what the operator sees is what an agent shows; only engines are ready at once.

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

use crate::identities::{Called, Callers};

/// Time that one step of an engine takes; it starts in one or two.
const STEP: Duration = Duration::from_millis(100);
/// Changes within this time are told together, as an agent does.
const COALESCE: Duration = Duration::from_millis(200);
/// A watcher gets a line at least this often, as from an agent.
const REPEAT: Duration = Duration::from_mins(1);
/// An operation that ends within this time is answered with its end, as by an agent.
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

/// Answers for ever.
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
        .into_make_service_with_connect_info::<Called>();
    let callers = Callers::listen(client).await?;
    tokio::spawn(async move { axum::serve(callers, routes).await });
    Ok(agents)
}

/// Few types have that verb; with it, each creation has one more operation.
fn without_rebalance(mut image: FakeImage) -> FakeImage {
    image.verbs.remove(&Verb::Rebalance);
    image
}

impl Agents {
    /// Views that members have taken and kept so far: each is a write to its volume.
    pub fn views(&self) -> usize {
        self.views.load(Ordering::Relaxed)
    }

    /// The cluster of a member, which is started when it is called for the first time.
    fn find(&self, called: &Called) -> Arc<Cluster> {
        let mut clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || {
            let cluster = Arc::new(Cluster {
                members: FakeMembers::new(self.image.clone()),
                started: Mutex::default(),
                wake: Notify::new(),
                changed: watch::Sender::default(),
            });
            tokio::spawn(live(Arc::clone(&cluster)));
            cluster
        };
        let cluster = clusters
            .entry(called.cluster_uid.clone())
            .or_insert_with(new);
        cluster.start(called);
        Arc::clone(cluster)
    }
}

impl Cluster {
    fn start(&self, called: &Called) {
        let mut started = self.started.lock().unwrap_or_else(PoisonError::into_inner);
        if !started.insert(called.member.clone()) {
            return;
        }
        let (name, cluster) = (&called.member, &called.cluster_uid);
        let pod = json!({
            "metadata": {"namespace": cluster, "name": name},
            "spec": {"containers": [{"name": "engine", "command": ["keeper"], "env": [
                {"name": "BACKLOT_MEMBER", "value": name},
                {"name": "BACKLOT_CLUSTER_UID", "value": cluster},
            ]}]},
            "status": {"podIP": called.address},
        });
        let volumes = BTreeMap::from([("data".to_owned(), format!("volume-{name}"))]);
        let pod = serde_json::from_value(pod).unwrap_or_default();
        self.members.clone().started(&Started { pod, volumes });
        self.wake.notify_one();
    }

    /// Something was asked of a member: it shows at once, and the engines go on.
    fn asked(&self) {
        self.changed.send_replace(());
        self.wake.notify_one();
    }
}

/// Lets time pass for a cluster's engines while that changes anything.
async fn live(cluster: Arc<Cluster>) {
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

/// Lines of status: at once, at every change, and once in a while.
async fn watch(
    State(agents): State<Arc<Agents>>,
    ConnectInfo(called): ConnectInfo<Called>,
) -> Response {
    let cluster = agents.find(&called);
    let changed = cluster.changed.subscribe();
    let lines = stream::unfold((changed, None), move |(mut changed, mut last)| {
        let (cluster, called) = (Arc::clone(&cluster), called.clone());
        async move {
            loop {
                changed.borrow_and_update();
                let status = cluster
                    .members
                    .status(&called.cluster_uid, &called.member)
                    .ok();
                if status.is_some() && status != last {
                    let mut line = serde_json::to_vec(&status).unwrap_or_default();
                    line.push(b'\n');
                    return Some((Ok::<_, axum::Error>(line), (changed, status)));
                }
                match timeout(REPEAT, changed.changed()).await {
                    Ok(news) => news.ok()?,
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
    ConnectInfo(called): ConnectInfo<Called>,
    Json(view): Json<SignedView>,
) -> Response {
    let cluster = agents.find(&called);
    let taken = cluster
        .members
        .put_view(&called.cluster_uid, &called.member, &view);
    cluster.asked();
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
    ConnectInfo(called): ConnectInfo<Called>,
    Json(wanted): Json<OperationRequest>,
) -> Response {
    let cluster = agents.find(&called);
    let mut changed = cluster.changed.subscribe();
    let mut report = match cluster
        .members
        .operate(&called.cluster_uid, &called.member, &wanted)
    {
        Ok(report) => report,
        Err(error) => return refusal(error),
    };
    cluster.asked();
    let ended = async {
        while report.state == OperationState::Running && changed.changed().await.is_ok() {
            let newer = cluster
                .members
                .operation(&called.cluster_uid, &called.member, &report.id);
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
