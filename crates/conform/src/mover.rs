//! Runs mover jobs in-process instead of in a pod. The operator creates the job as usual, and the
//! real mover code runs it with a directory as the store. This lets a check inject faults first.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use backlot_api::BackupStore;
use backlot_api::job::{self, Cluster, Job, Keyring, Outcome, Task};
use backlot_api::labels::JOB;
use backlot_mover::member::{Agent, Member};
use backlot_mover::store::Store;
use backlot_mover::{ClusterAccess, Surroundings};
use backlot_standard::layout::AGENT_PORT;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use serde_json::{from_value, json};

use crate::kit::{Kit, NAME};
use crate::pod::is_mover;
use crate::world::{NAMESPACE, SYSTEM};

/// Name of the BackupStore that conformance checks use, and of its Secret.
pub const STORE: &str = "kit";

/// A backup or restore pod that has started in the simulated cluster.
pub struct Mover<'a> {
    kit: &'a Kit,
    pod: String,
    task: Task,
    keys: Keyring,
}

impl Kit {
    /// Creates the BackupStore and its Secret, unless the store exists.
    ///
    /// # Errors
    ///
    /// Fails if the API server rejects either object.
    pub fn create_store(&self) -> Result<()> {
        let server = &self.world.server;
        if server.get::<BackupStore>("", STORE).is_some() {
            return Ok(());
        }
        let secret: Secret = from_value(json!({
            "metadata": {"name": STORE, "namespace": SYSTEM},
            "data": {"password": ByteString(b"the password of the kit's store".into())},
        }))?;
        let store: BackupStore = from_value(json!({
            "metadata": {"name": STORE},
            "spec": {"s3": {"bucket": "never-asked"}, "secretRef": {"name": STORE}, "namespaceSelector": {}},
        }))?;
        let created = server.create(&secret).and_then(|_| server.create(&store));
        created.map(drop).map_err(|refused| anyhow!("{refused}"))
    }

    /// Waits for the next mover pod.
    ///
    /// # Errors
    ///
    /// Fails if the job is malformed or the wait fails.
    pub fn mover(&self) -> Result<Mover<'_>> {
        self.wait("a backup or restore pod starts", self.timeout, || {
            self.running_mover()
        })
    }

    /// Runs the job of every mover (backup or restore pod) that starts until `is_done` returns
    /// true.
    ///
    /// # Errors
    ///
    /// Fails if a job or a wait fails.
    pub fn run_movers_until(&self, what: &str, is_done: impl Fn() -> bool) -> Result<()> {
        let next = || match self.running_mover()? {
            None => Ok(is_done().then_some(None)),
            mover => Ok(Some(mover)),
        };
        while let Some(mover) = self.wait(what, self.timeout, next)? {
            mover.work()?;
        }
        Ok(())
    }

    fn running_mover(&self) -> Result<Option<Mover<'_>>> {
        let runs = |pod: &Pod| {
            let phase = pod.status.as_ref().and_then(|it| it.phase.as_deref());
            // Ignore the store's probe pod, because the configured bucket is never used.
            let is_of_database =
                is_mover(pod) && pod.name_any().ends_with(&format!(".{NAMESPACE}.{NAME}"));
            is_of_database && phase == Some("Running") && pod.metadata.deletion_timestamp.is_none()
        };
        let pod = self.world.server.list(SYSTEM).into_iter().find(runs);
        let files = |pod: &Pod| {
            let secret: Secret = self.world.server.get(SYSTEM, pod.annotations().get(JOB)?)?;
            let mut files = secret.data?;
            files.remove(job::JOB).zip(files.remove(job::KEYS))
        };
        let Some((pod, (job, keys))) = pod.as_ref().zip(pod.as_ref().and_then(files)) else {
            return Ok(None);
        };
        Ok(Some(Mover {
            kit: self,
            pod: pod.name_any(),
            task: serde_json::from_slice::<Job>(&job.0)?.task,
            keys: serde_json::from_slice(&keys.0)?,
        }))
    }
}

impl Mover<'_> {
    /// Returns the member that the mover (backup or restore pod) contacts first.
    ///
    /// # Errors
    ///
    /// Fails if the job has no cluster, keys or members.
    pub fn member(&self) -> Result<Arc<dyn Member>> {
        let first = self.access()?.members.into_iter().next();
        first.context("the backup or restore job lists no database members")
    }

    /// Returns the job's clients for the members and the store.
    ///
    /// # Errors
    ///
    /// Fails if the job has no cluster or keys.
    pub fn access(&self) -> Result<ClusterAccess> {
        let cluster = self.task.clusters().first();
        self.connect(cluster.context("the backup or restore job does not specify a cluster")?)
    }

    /// Runs the job and completes the pod with its outcome.
    ///
    /// # Errors
    ///
    /// Fails if the job is unsupported or fails, or the pod status cannot be updated.
    pub fn work(self) -> Result<()> {
        let outcome = match &self.task {
            Task::Backup(cluster, order) => backlot_mover::back_up(cluster, order, &self),
            Task::Restore(cluster, choice) => backlot_mover::restore(cluster, choice, &self),
            Task::Verify(cluster, is_masked) => backlot_mover::verify(cluster, *is_masked, &self),
            Task::Archive(_)
            | Task::CheckPresence(..)
            | Task::List(_)
            | Task::Probe
            | Task::Monitor { .. } => {
                bail!("the conformance kit does not support this kind of backup store job")
            }
        };
        if let Outcome::Failed(why) | Outcome::Refused(why) | Outcome::Damaged(why) = &outcome {
            bail!("{why}. {}", self.kit.diagnostics());
        }
        let ended = json!({"exitCode": 0, "message": serde_json::to_string(&outcome)?});
        let status = from_value(json!({"phase": "Succeeded", "containerStatuses": [{
            "name": "mover", "image": "", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": ended},
        }]}))?;
        let world = &self.kit.world;
        // Hold the lock, because the kubelet also writes this status.
        let _cluster_lock = world.cluster();
        let end = |pod: &mut Pod| pod.status = Some(status);
        let updated = world.server.edit_status(SYSTEM, &self.pod, end);
        updated.map(drop).map_err(|refused| anyhow!("{refused}"))
    }
}

impl Surroundings for Mover<'_> {
    fn connect(&self, cluster: &Cluster) -> Result<ClusterAccess> {
        let world = &self.kit.world;
        let keys = self
            .keys
            .get(&cluster.uid)
            .context("the backup or restore job has no TLS keys for the database")?;
        let mut cluster = cluster.clone();
        for member in &mut cluster.members {
            let address = world.machine(|machine| machine.address_of(&member.name));
            member.address = format!("{}:{AGENT_PORT}", address.unwrap_or_default());
        }
        let folder = world.machine(|machine| machine.volume(STORE));
        fs::create_dir_all(&folder)?;
        Ok(ClusterAccess {
            members: Agent::all(world.runtime()?, &cluster, keys)?,
            store: Store::directory(world.runtime()?, &folder)?.below(&cluster.repository),
            password: keys.password.clone(),
            uid: cluster.uid,
        })
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }

    fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }
}
