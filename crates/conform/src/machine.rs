//! The conformance kit's kubelet: runs the pods of a simulated cluster as containers, with the real
//! agent as their init process.
//!
//! Containers are restricted like pods: a read-only root, no capabilities, a user unknown to the
//! image, volumes owned by the pod's group, and an isolated network. Invariant: all containers and
//! networks carry the run's label, so that cleanup finds them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::simulated::{Started, Workload};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt as _;
use serde_json::Value;

use crate::directories::Directories;
use crate::engine::{Engine, LABEL};
use crate::network::Network;
use crate::probe::Probe;
use crate::{pod, processes};

/// Interval between container state polls, and between readiness probes of a member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of processes per container.
const PIDS_LIMIT: &str = "4096";

type Key = (String, String);

/// The repository under which the test class lists the image given by `--upgrade-from`.
pub const PREVIOUS_IMAGE: &str = "backlot/previous-image";

/// Runs pods as local containers.
pub struct Machine {
    /// The container engine.
    pub engine: Engine,
    /// Name of the conformance run, used as the network name and as the prefix of container names.
    pub run: String,
    image: String,
    /// The image for pods that name [`PREVIOUS_IMAGE`].
    pub previous_image: Option<String>,
    agent: PathBuf,
    directories: Directories,
    server: ApiServer,
    probe: Probe,
    network: Network,
    pods: BTreeMap<Key, Running>,
    last_poll: Instant,
    /// IP addresses to assign at the next start, by pod name.
    pub requested_addresses: BTreeMap<String, String>,
    /// Pods whose containers must not be restarted for now.
    pub held: Vec<String>,
    /// Completed container stops: pod name, duration in seconds and exit code.
    pub ends: Vec<(String, f64, i32)>,
    /// The first failure of the test environment itself, as opposed to the image. Once it is set,
    /// every wait in a check fails.
    pub broken: Option<String>,
}

struct Running {
    uid: String,
    container: String,
    address: String,
    pod: Pod,
    is_up: bool,
    first_process: Option<i32>,
    probed: Option<(Instant, bool)>,
    stopping: Option<(Instant, Child)>,
}

impl Machine {
    /// Creates the conformance run's network and directories.
    ///
    /// # Errors
    ///
    /// Fails if the network, a directory or the probe client cannot be created.
    pub fn new(
        engine: Engine,
        run: &str,
        image: &str,
        agent: &Path,
        directories: &Directories,
        server: &ApiServer,
    ) -> Result<Self> {
        directories.create()?;
        let network = Network::create(&engine, run, directories.memory.join("hosts"))?;
        Ok(Self {
            engine,
            run: run.to_owned(),
            image: image.to_owned(),
            previous_image: None,
            agent: agent.to_owned(),
            directories: directories.clone(),
            server: server.clone(),
            probe: Probe::new()?,
            network,
            pods: BTreeMap::new(),
            last_poll: Instant::now(),
            requested_addresses: BTreeMap::new(),
            held: vec![],
            ends: vec![],
            broken: None,
        })
    }

    /// Returns the name of a pod's container.
    ///
    /// # Errors
    ///
    /// Fails if the pod has no container.
    pub fn container(&self, pod: &str) -> Result<&str> {
        let found = self.pods.iter().find(|((_, name), _)| name == pod);
        found
            .map(|(_, running)| running.container.as_str())
            .with_context(|| format!("pod {pod} has no container"))
    }

    /// Returns the current IP address of a pod.
    pub fn address_of(&self, pod: &str) -> Option<String> {
        self.pods
            .iter()
            .find(|((_, name), _)| name == pod)
            .map(|(_, running)| running.address.clone())
    }

    /// Whether a pod passes its readiness probe at this moment.
    pub fn is_ready_now(&self, pod: &str) -> bool {
        self.address_of(pod)
            .is_some_and(|address| self.probe.is_ready(&address))
    }

    /// Returns the host directory of a volume.
    pub fn volume(&self, volume: &str) -> PathBuf {
        self.directories.disk.join(volume)
    }

    /// Returns the log directory.
    pub fn logs(&self) -> &Path {
        &self.directories.logs
    }

    /// Returns the host directory of a pod's in-memory volumes.
    ///
    /// # Errors
    ///
    /// Fails if the pod has no container.
    pub fn memory(&self, pod: &str) -> Result<PathBuf> {
        let found = self.pods.iter().find(|((_, name), _)| name == pod);
        let (_, running) = found.with_context(|| format!("pod {pod} has no container"))?;
        Ok(self.directories.memory.join("pods").join(&running.uid))
    }

    /// Simulates the return of a removed member: starts a container from its deleted pod, with
    /// `folders` as its volumes. The simulated Kubernetes cluster does not know the container.
    ///
    /// # Errors
    ///
    /// Fails if the container cannot be started.
    pub fn start_stale_member(
        &mut self,
        pod: &Pod,
        folders: &BTreeMap<String, PathBuf>,
    ) -> Result<String> {
        let container = format!("{}-ghost", self.run);
        let spec = serde_json::to_value(&pod.spec)?;
        let address = self.address(pod).unwrap_or_default();
        let arguments = self.run_arguments(pod, &spec, &container, &address, folders)?;
        self.engine.run(arguments)?;
        Ok(container)
    }

    /// File with the names of all members, for `/etc/hosts` of every container.
    pub fn hosts_file(&self) -> PathBuf {
        self.network.hosts_file.clone()
    }

    /// Returns the pods whose container has exited and is due for a restart.
    pub fn ended(&mut self) -> Vec<Key> {
        if self.last_poll.elapsed() < POLL_INTERVAL {
            return vec![];
        }
        self.last_poll = Instant::now();
        // An `inspect` costs about 0.1 CPU seconds, so skip containers known to be running.
        let may_have_exited = |running: &&mut Running| {
            running.is_up && !running.first_process.is_some_and(processes::is_running)
        };
        let mut candidates = self.pods.values_mut().filter(may_have_exited);
        let inspected = candidates.try_for_each(|running| {
            let pid = self.engine.first_process(&running.container)?;
            (running.is_up, running.first_process) = (pid != 0, Some(pid));
            Ok(())
        });
        self.record_failure(inspected);
        let dead = self.pods.iter().filter(|((_, name), running)| {
            !running.is_up
                && running.stopping.is_none()
                && !self.held.contains(name)
                && is_restarted(&running.pod)
        });
        dead.map(|(key, _)| key.clone()).collect()
    }

    /// Runs the readiness probes that are due. Returns whether the status of a pod may need an
    /// update.
    pub fn probe_pods(&mut self) -> bool {
        let mut has_changed = false;
        for ((_, name), running) in &mut self.pods {
            let before = running.probed;
            if before.is_some_and(|(at, _)| at.elapsed() < POLL_INTERVAL) {
                continue;
            }
            let is_running = running.is_up && running.stopping.is_none();
            let is_ready = is_running && self.probe.is_ready(&running.address);
            running.probed = Some((Instant::now(), is_ready));
            has_changed |= before.is_none_or(|(_, was_ready)| was_ready != is_ready)
                || !(is_running || self.held.contains(name));
        }
        has_changed
    }

    /// Kills a member's container to simulate a node crash.
    ///
    /// # Errors
    ///
    /// Fails if the container is missing or cannot be killed.
    pub fn kill(&self, pod: &str) -> Result<()> {
        self.engine
            .run(["kill", "--signal", "KILL", self.container(pod)?])
            .map(drop)
    }

    fn record_failure<T>(&mut self, result: Result<T>) -> Option<T> {
        result
            .map_err(|error| {
                self.broken
                    .get_or_insert_with(|| format!("{error:#}"))
                    .clone()
            })
            .ok()
    }

    fn start(&mut self, started: &Started) -> Result<()> {
        let pod = &started.pod;
        let key = (pod.namespace().unwrap_or_default(), pod.name_any());
        let uid = pod.uid().unwrap_or_default();
        if let Some(running) = self.pods.get_mut(&key)
            && running.uid == uid
        {
            running.is_up = true;
            running.first_process = None;
            running.probed = None;
            let container = running.container.clone();
            return self.engine.run(["start", &container]).map(drop);
        }
        let address = pod
            .status
            .as_ref()
            .and_then(|status| status.pod_ip.clone())
            .unwrap_or_default();
        let pod_name = key.1.clone();
        let container = format!(
            "{}-{}-{}",
            self.run,
            key.1,
            &uid[uid.len().saturating_sub(8)..]
        );
        let spec = serde_json::to_value(&pod.spec)?;
        let folder = self.directories.memory.join("pods").join(&uid);
        let running = Running {
            uid,
            container: container.clone(),
            address,
            pod: pod.clone(),
            is_up: true,
            first_process: None,
            probed: None,
            stopping: None,
        };
        self.pods.insert(key, running);
        self.write_hosts()?;
        let persistent = started
            .volumes
            .iter()
            .map(|(name, volume)| (name.clone(), self.volume(volume)))
            .collect();
        let volumes = pod::make_volumes(&spec, &persistent, &folder, &self.agent)?;
        pod::fill_secrets(
            &self.server,
            &started.pod.namespace().unwrap_or_default(),
            &spec,
            &folder,
        )?;
        let address = self.address_of(&pod_name).unwrap_or_default();
        let arguments = self.run_arguments(&started.pod, &spec, &container, &address, &volumes)?;
        self.engine
            .run(arguments)
            .map(drop)
            .with_context(|| format!("cannot start container {container}"))
    }

    fn run_arguments(
        &self,
        pod: &Pod,
        spec: &Value,
        container: &str,
        address: &str,
        volumes: &BTreeMap<String, PathBuf>,
    ) -> Result<Vec<String>> {
        let hosts = format!("{}:/etc/hosts", self.hosts_file().display());
        let label = format!("{LABEL}={}", self.run);
        let fixed = [
            "run",
            "--detach",
            "--read-only",
            "--cap-drop=all",
            "--security-opt=no-new-privileges",
        ];
        let named = [
            "--name",
            container,
            "--label",
            &label,
            "--network",
            &self.run,
            "--ip",
            address,
            "--hostname",
            &pod.name_any(),
        ];
        let limits = ["--pids-limit", PIDS_LIMIT, "--volume", &hosts];
        let all = fixed
            .iter()
            .chain(self.engine.own_run_options())
            .chain(&named)
            .chain(&limits);
        let mut arguments: Vec<String> = all.map(|&argument| argument.to_owned()).collect();
        let namespace = pod.namespace().unwrap_or_default();
        let named = spec["containers"][0]["image"].as_str().unwrap_or_default();
        let previous = self.previous_image.as_ref();
        let previous = previous.filter(|_| named.starts_with(PREVIOUS_IMAGE));
        arguments.extend(pod::arguments(
            spec,
            &namespace,
            address,
            volumes,
            previous.unwrap_or(&self.image),
        )?);
        Ok(arguments)
    }

    /// Resolves the name of each Service to one of its ready endpoints, in place of kube-proxy.
    pub fn route_services(&mut self, namespace: &str) {
        let route = |slice: EndpointSlice| {
            let service = slice
                .metadata
                .labels?
                .remove("kubernetes.io/service-name")?;
            let mut endpoints = slice.endpoints.into_iter();
            let mut ready =
                endpoints.find(|it| it.conditions.iter().all(|it| it.ready != Some(false)))?;
            Some((
                format!("{service}.{namespace}.svc.{}", crate::DOMAIN),
                ready.addresses.pop()?,
            ))
        };
        let services = self
            .server
            .list(namespace)
            .into_iter()
            .filter_map(route)
            .collect();
        if self.network.services != services {
            self.network.services = services;
            if let Err(error) = self.write_hosts() {
                self.broken.get_or_insert(format!("{error:#}"));
            }
        }
    }

    fn write_hosts(&self) -> Result<()> {
        let pods = self.pods.values();
        self.network
            .name(pods.map(|it| (&it.pod, it.address.as_str())))
    }

    /// Saves a container's log, then removes the container and its in-memory volumes.
    fn remove(&mut self, key: &Key) -> Result<()> {
        let Some(running) = self.pods.remove(key) else {
            return Ok(());
        };
        self.save_log(&running.container);
        self.engine.remove(&[&running.container])?;
        drop(fs::remove_dir_all(
            self.directories.memory.join("pods").join(&running.uid),
        ));
        self.write_hosts()
    }

    /// Writes a container's log to the log directory.
    fn save_log(&self, container: &str) {
        let path = self.directories.logs.join(format!("{container}.log"));
        if let Ok(file) = fs::File::create(path)
            && let Ok(other) = file.try_clone()
        {
            drop(
                self.engine
                    .command(["logs", container])
                    .stdout(file)
                    .stderr(other)
                    .status(),
            );
        }
    }

    /// Saves the logs of all containers that exist.
    pub fn save_logs(&self) {
        self.pods
            .values()
            .for_each(|running| self.save_log(&running.container));
    }

    fn request_stop(&mut self, pod: &Pod) -> Result<bool> {
        let key = (pod.namespace().unwrap_or_default(), pod.name_any());
        let Some(running) = self.pods.get_mut(&key) else {
            return Ok(true);
        };
        let grace = pod
            .metadata
            .deletion_grace_period_seconds
            .unwrap_or(30)
            .max(0);
        match &mut running.stopping {
            None => {
                let child =
                    self.engine
                        .command(["stop", "--time", &grace.to_string(), &running.container]);
                let mut child = child;
                let child = child
                    .stdout(std::process::Stdio::null())
                    .stderr(std::process::Stdio::null())
                    .spawn()?;
                running.stopping = Some((Instant::now(), child));
                Ok(false)
            }
            Some((since, child)) => {
                if child.try_wait()?.is_none() {
                    return Ok(false);
                }
                let seconds = since.elapsed().as_secs_f64();
                let container = running.container.clone();
                let code =
                    self.engine
                        .run(["inspect", "--format", "{{.State.ExitCode}}", &container])?;
                self.ends
                    .push((key.1.clone(), seconds, code.trim().parse().unwrap_or(-1)));
                Ok(true)
            }
        }
    }
}

impl Workload for Machine {
    fn started(&mut self, started: &Started) {
        if !pod::is_mover(&started.pod) {
            let outcome = self.start(started);
            self.record_failure(outcome);
        }
    }

    fn ready(&mut self, pod: &Pod) -> bool {
        let key = (pod.namespace().unwrap_or_default(), pod.name_any());
        self.pods.get(&key).is_some_and(|running| {
            running.is_up && running.stopping.is_none() && matches!(running.probed, Some((_, true)))
        })
    }

    fn finished(&mut self, pod: &Pod) -> Option<i32> {
        let key = (pod.namespace().unwrap_or_default(), pod.name_any());
        let running = self.pods.get(&key)?;
        if running.is_up || is_restarted(pod) {
            return None;
        }
        let code = self
            .engine
            .run([
                "inspect",
                "--format",
                "{{.State.ExitCode}}",
                &running.container,
            ])
            .ok()?;
        code.trim().parse().ok()
    }

    fn address(&mut self, pod: &Pod) -> Option<String> {
        let requested = self.requested_addresses.remove(&pod.name_any());
        Some(requested.unwrap_or_else(|| self.network.next_address()))
    }

    fn stop(&mut self, pod: &Pod) -> bool {
        let outcome = self.request_stop(pod);
        self.record_failure(outcome).unwrap_or(true)
    }

    fn stopped(&mut self, namespace: &str, pod: &str) {
        let key = (namespace.to_owned(), pod.to_owned());
        let uid = self.pods.get(&key).map(|running| running.uid.clone());
        // A new pod may already have the same name.
        let present = self
            .server
            .get::<Pod>(namespace, pod)
            .filter(|pod| pod.uid() == uid);
        let is_gone = present.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some());
        if is_gone {
            let outcome = self.remove(&key);
            self.record_failure(outcome);
        } else if let Some(running) = self.pods.get_mut(&key) {
            // The pod still exists, so its container will be restarted.
            running.is_up = false;
        }
    }

    fn volume_deleted(&mut self, volume: &str) {
        drop(fs::remove_dir_all(self.volume(volume)));
    }

    fn step(&mut self) -> bool {
        let pods: Vec<(Pod, String)> = self
            .pods
            .values()
            .map(|one| (one.pod.clone(), one.uid.clone()))
            .collect();
        for (pod, uid) in pods {
            let folder = self.directories.memory.join("pods").join(uid);
            let outcome = serde_json::to_value(&pod.spec)
                .map_err(anyhow::Error::from)
                .and_then(|spec| {
                    pod::fill_secrets(
                        &self.server,
                        &pod.namespace().unwrap_or_default(),
                        &spec,
                        &folder,
                    )
                });
            self.record_failure(outcome);
        }
        false
    }
}

/// Whether the kubelet restarts the pod's containers when they exit.
fn is_restarted(pod: &Pod) -> bool {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.restart_policy.as_deref())
        != Some("Never")
}
