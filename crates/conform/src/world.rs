//! An in-process Kubernetes: testkit's API server and controllers, the conformance kit's kubelet,
//! and the real operator (ADR 9).
//!
//! Invariant: the operator is the production code with nothing disabled, so it treats the
//! containers exactly as it would treat pods.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use backlot_operator::runtime::metrics::Metrics;
use backlot_operator::settings::Settings;
use backlot_testkit::api_server::{ApiServer, Refused};
use backlot_testkit::simulated::Cluster;
use clap::Parser as _;
use jiff::{SignedDuration, Timestamp};
use tokio::runtime::{Handle, Runtime};

use crate::machine::Machine;

/// Namespace of the operator's own objects.
pub const SYSTEM: &str = "backlot-system";
/// Namespace of the Database under test.
pub const NAMESPACE: &str = "default";
/// Interval between simulation steps.
const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between steps while nothing changes. Leaves CPU time for the database under test.
const IDLE_STEP_INTERVAL: Duration = Duration::from_secs(3);

/// The simulated Kubernetes cluster and the operator that runs against it.
pub struct World {
    /// The in-memory API server.
    pub server: ApiServer,
    cluster: Arc<Mutex<Cluster<Machine>>>,
    stop: Arc<AtomicBool>,
    stepper: Option<JoinHandle<()>>,
    runtime: Option<Runtime>,
}

impl World {
    /// Starts the simulated cluster on `machine`, and the operator, which logs to `log`.
    ///
    /// # Errors
    ///
    /// Fails if the cluster, the async runtime or the log file cannot be created.
    pub fn start(server: ApiServer, machine: Machine, log: &Path) -> Result<Self> {
        // Leases, certificates and events are compared with the real clock.
        server.advance(Timestamp::now().duration_since(server.now()));
        server.create_namespace(SYSTEM);
        let defined = backlot_api::definitions()
            .iter()
            .try_for_each(|crd| server.define(crd));
        defined.map_err(|refused| anyhow!("{refused}"))?;
        let cluster = Cluster::new(&server, machine).map_err(|refused| anyhow!("{refused}"))?;
        let cluster = Arc::new(Mutex::new(cluster));
        let stop = Arc::new(AtomicBool::new(false));
        let stepper = {
            let (cluster, stop, server) = (Arc::clone(&cluster), Arc::clone(&stop), server.clone());
            std::thread::spawn(move || step_until(&cluster, &server, &stop))
        };
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()?;
        let log = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
        let filter = tracing_subscriber::EnvFilter::new(
            "info,backlot_operator=debug,kube_client=off,tower=off",
        );
        // Another run in the same process, as in tests, keeps the first one's log.
        let _ = tracing_subscriber::fmt()
            .json()
            .with_env_filter(filter)
            .with_writer(Mutex::new(log))
            .try_init();
        let settings = Settings::try_parse_from([
            "backlot-operator",
            "--agent-image",
            "backlot/agent:1",
            "--listen",
            "127.0.0.1:0",
        ])?;
        let client = {
            let _guard = runtime.enter();
            server.client()
        };
        runtime.spawn(backlot_operator::run_with(
            client,
            settings,
            Arc::new(Metrics::default()),
            std::future::pending(),
        ));
        Ok(Self {
            server,
            cluster,
            stop,
            stepper: Some(stepper),
            runtime: Some(runtime),
        })
    }

    /// Locks the cluster. The simulation pauses while the guard is held.
    pub fn cluster(&self) -> MutexGuard<'_, Cluster<Machine>> {
        self.cluster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on the simulated node, which runs the containers, while the simulation is
    /// paused.
    pub fn machine<T>(&self, work: impl FnOnce(&mut Machine) -> T) -> T {
        work(self.cluster().workload())
    }

    /// Returns the operator's async runtime.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has been stopped.
    pub fn runtime(&self) -> Result<&Handle> {
        let runtime = self
            .runtime
            .as_ref()
            .context("the simulated Kubernetes cluster has stopped")?;
        Ok(runtime.handle())
    }

    /// Stops the operator and the simulation. Containers keep running.
    pub fn stop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(stepper) = self.stepper.take() {
            let _ = stepper.join();
        }
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_timeout(Duration::from_secs(2));
        }
    }
}

fn step_until(cluster: &Mutex<Cluster<Machine>>, server: &ApiServer, stop: &AtomicBool) {
    let (mut last_tick, mut last_step) = (Instant::now(), Instant::now());
    let mut seen = None;
    while !stop.load(Ordering::Relaxed) {
        let mut cluster = cluster.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        server.advance(SignedDuration::try_from(now - last_tick).unwrap_or_default());
        last_tick = now;
        for (namespace, pod) in cluster.workload().ended() {
            let restarted = cluster.restart_containers(&namespace, &pod);
            record_failure(&mut cluster, restarted);
        }
        let has_pod_changed = cluster.workload().probe_pods();
        let revision = Some(server.revision());
        if has_pod_changed || revision != seen || now - last_step >= IDLE_STEP_INTERVAL {
            (seen, last_step) = (revision, now);
            let stepped = cluster.step();
            record_failure(&mut cluster, stepped.map(drop));
            cluster.workload().route_services(NAMESPACE);
        }
        drop(cluster);
        std::thread::sleep(STEP_INTERVAL);
    }
}

/// Records a simulation failure. Conflicts and missing objects are races with the operator, and are
/// retried in the next step.
fn record_failure(cluster: &mut Cluster<Machine>, result: Result<(), Refused>) {
    if let Err(refused) = result
        && !matches!(refused.status.as_u16(), 404 | 409)
    {
        cluster.workload().broken.get_or_insert_with(|| {
            format!("the simulated Kubernetes cluster rejected a request: {refused}")
        });
    }
}
