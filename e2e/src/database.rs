//! A Database under test and the pod of an application that uses it through its binding.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::cluster::Fixture;
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;

/// Timeout for a change. It is long because builds may run on the same machine.
pub const LIMIT: Duration = Duration::from_mins(15);

/// Returns the Unix time in milliseconds, as clients log it. All nodes of the local cluster share
/// the host's clock.
///
/// # Errors
///
/// Fails if the clock is set before 1970.
pub fn now_milliseconds() -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(now.as_millis().try_into()?)
}

/// Returns a condition's `(status, reason, message)` if it refers to the object's current
/// generation.
pub fn condition(object: &Value, kind: &str) -> Option<(String, String, String)> {
    let generation = &object["metadata"]["generation"];
    let conditions = object["status"]["conditions"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    conditions
        .iter()
        .find(|condition| {
            condition["type"] == kind && condition["observedGeneration"] == *generation
        })
        .map(|condition| {
            (
                text(&condition["status"]),
                text(&condition["reason"]),
                text(&condition["message"]),
            )
        })
}

/// A Database under test.
#[derive(Clone, Debug)]
pub struct Database {
    /// kubectl in the namespace of the Database.
    pub kubectl: Kubectl,
    /// Name of the Database.
    pub name: String,
    /// Test profile of the database type.
    pub profile: Profile,
    /// The application's pause between two writes.
    pub pause: Duration,
    /// Name of the application's pod.
    client: String,
    /// Name of the binding Secret that the client pod mounts.
    binding: String,
}

impl Database {
    /// Returns a handle for a Database without creating the object.
    pub fn new(kubectl: &Kubectl, name: &str, profile: &Profile) -> Self {
        Self {
            kubectl: kubectl.clone(),
            name: name.to_owned(),
            profile: profile.clone(),
            pause: Duration::from_millis(20),
            client: format!("client-{name}"),
            binding: format!("{name}-binding"),
        }
    }

    /// Returns a handle for the same Database with a separate client pod called `name`.
    #[must_use]
    pub fn with_client(&self, name: &str) -> Self {
        Self {
            client: name.to_owned(),
            ..self.clone()
        }
    }

    /// Returns a handle whose client pod mounts `secret` as its binding and is named after it.
    #[must_use]
    pub fn with_binding(&self, secret: &str) -> Self {
        Self {
            binding: secret.to_owned(),
            ..self.with_client(secret)
        }
    }

    /// Name of the application's pod.
    pub fn client_pod(&self) -> &str {
        &self.client
    }

    /// Name of the binding Secret that the client pod mounts.
    pub fn binding(&self) -> &str {
        &self.binding
    }

    /// Returns the Database manifest with the given number of members.
    pub fn manifest(&self, members: u32) -> Value {
        json!({
            "apiVersion": "backlot.dev/v1beta1",
            "kind": "Database",
            "metadata": {"name": self.name},
            "spec": {
                "className": self.profile.class,
                "members": members,
                "resources": {"limits": {"memory": self.profile.memory}},
                "storage": {"size": self.profile.storage.as_deref().unwrap_or("512Mi")},
            },
        })
    }

    /// Creates the Database with the profile's number of members.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn create(&self) -> Result<()> {
        self.kubectl
            .apply(&self.manifest(self.profile.members).to_string())
            .map(drop)
    }

    /// Creates a Database, waits until it is ready, starts a client and writes records 1 to
    /// `records`.
    ///
    /// # Errors
    ///
    /// Fails if a step fails or times out.
    pub fn create_with_records(
        fixture: &Fixture,
        name: &str,
        profile: &Profile,
        records: u32,
    ) -> Result<Self> {
        let database = Self::new(&fixture.kubectl, name, profile);
        database.create()?;
        database.wait_ready(profile.members)?;
        database.start_client(&fixture.image("client")?)?;
        database.write(1, records)?;
        Ok(database)
    }

    /// Fetches the Database object.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn get(&self) -> Result<Value> {
        self.kubectl
            .get("database", &self.name)?
            .with_context(|| format!("there is no Database {}", self.name))
    }

    /// Applies a merge patch to the Database's `spec`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn edit(&self, spec: &Value) -> Result<()> {
        self.kubectl
            .patch("database", &self.name, &json!({"spec": spec}))
    }

    /// Returns a condition's `(status, reason, message)`, or `None` if the condition is missing or
    /// refers to an older generation.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn condition(&self, kind: &str) -> Result<Option<(String, String, String)>> {
        Ok(condition(&self.get()?, kind))
    }

    /// Waits until the Database is Ready with `members` members and no change is in progress.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub fn wait_ready(&self, members: u32) -> Result<()> {
        let wait = wait_for(
            &format!("{} Ready with {members} members", self.name),
            LIMIT,
            || {
                let object = self.get()?;
                let is =
                    |kind, status: &str| condition(&object, kind).is_some_and(|it| it.0 == status);
                let count = object["status"]["readyMembers"] == members
                    && object["status"]["desiredMembers"] == members;
                // A blocked change, such as a restart that the engine does not allow, leaves the
                // Database Ready but Degraded.
                let is_done = count
                    && is("Ready", "True")
                    && is("Progressing", "False")
                    && is("Degraded", "False");
                if is_done {
                    Ok(Some(()))
                } else {
                    bail!("{}", object["status"]["summary"])
                }
            },
        );
        wait.with_context(|| self.diagnostics())
    }

    /// Waits until a condition is true, and returns its message.
    ///
    /// # Errors
    ///
    /// Fails if the wait times out.
    pub fn wait_true(&self, kind: &str) -> Result<String> {
        let wait = wait_for(&format!("{} {kind}", self.name), LIMIT, || {
            match self.condition(kind)? {
                Some((status, _, message)) if status == "True" => Ok(Some(message)),
                other => bail!("{other:?}"),
            }
        });
        wait.with_context(|| self.diagnostics())
    }

    /// Creates a single-member copy of this Database, with `from` as its `spec.restoreFrom`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn restore(&self, name: &str, from: &Value) -> Result<Self> {
        let copy = Self::new(&self.kubectl, name, &self.profile);
        let mut manifest = copy.manifest(1);
        manifest["spec"]["restoreFrom"] = from.clone();
        manifest["spec"]["restoreFrom"]["databaseName"] = json!(self.name);

        self.kubectl.apply(&manifest.to_string())?;
        Ok(copy)
    }

    /// Returns the member names from the status.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn members(&self) -> Result<Vec<String>> {
        let object = self.get()?;
        let groups = object["status"]["groups"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let members = groups
            .iter()
            .flat_map(|group| group["members"].as_array().cloned().unwrap_or_default());
        Ok(members
            .filter_map(|member| member["name"].as_str().map(ToOwned::to_owned))
            .collect())
    }

    /// Returns the leader from the status, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn leader(&self) -> Result<Option<String>> {
        Ok(self.get()?["status"]["leader"]
            .as_str()
            .map(ToOwned::to_owned))
    }

    /// Returns whether a lost leader is replaced automatically. A leader that the operator assigned
    /// is not.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn has_failover(&self) -> Result<bool> {
        let group = self.get()?["status"]["groups"][0].clone();
        Ok(self.leader()?.is_some() && (group["leader"].is_null() || self.has_elections()?))
    }

    /// Returns whether the agents elect the leader.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn has_elections(&self) -> Result<bool> {
        Ok(self.get()?["status"]["groups"][0]["leaseMilliseconds"].is_u64())
    }

    /// The node that a member runs on.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn node_of(&self, member: &str) -> Result<String> {
        let pod = self.kubectl.get("pod", member)?.context("no pod")?;
        let node = pod["spec"]["nodeName"].as_str();
        node.map(ToOwned::to_owned).context("no node has the pod")
    }

    /// Simulates the loss of a machine and its disk by deleting a member's claims and pod. Returns
    /// the names of the claims.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn lose_volume(&self, member: &str) -> Result<Vec<String>> {
        let pod = self.kubectl.get("pod", member)?.context("no pod")?;
        let volumes = pod["spec"]["volumes"].as_array().cloned();
        let claim = |volume: Value| {
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
            claim.map(ToOwned::to_owned)
        };
        let claims = volumes.into_iter().flatten().filter_map(claim);
        let claims: Vec<String> = claims.collect();
        anyhow::ensure!(!claims.is_empty(), "{member} has no claims");
        for claim in &claims {
            self.kubectl
                .run(&["delete", "pvc", claim, "--wait=false"])?;
        }
        let delete = ["delete", "pod", member, "--grace-period=0", "--force"];
        self.kubectl.run(&delete)?;
        Ok(claims)
    }

    /// Recreates the client pod on any node except `node`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_client_away_from(&self, image: &str, node: &str) -> Result<()> {
        self.place_client(image, "NotIn", node)
    }

    /// Returns whether the client pod is scheduled on a node other than `node`.
    pub fn has_client_away_from(&self, node: &str) -> bool {
        self.node_of(&self.client).is_ok_and(|its| its != node)
    }

    /// Recreates the client pod on `node`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_client_on(&self, image: &str, node: &str) -> Result<()> {
        self.place_client(image, "In", node)
    }

    fn place_client(&self, image: &str, operator: &str, node: &str) -> Result<()> {
        self.kubectl
            .run(&["delete", "pod", &self.client, "--ignore-not-found"])?;
        let nodes = json!({"key": "metadata.name", "operator": operator, "values": [node]});
        let terms = json!({"nodeSelectorTerms": [{"matchFields": [nodes]}]});
        let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": terms});
        self.start_client_with(
            &self.client_image(image)?,
            &json!({"nodeAffinity": required}),
        )
    }

    /// Starts the client pod, with the binding Secret mounted according to the Service Binding
    /// specification.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_client(&self, image: &str) -> Result<()> {
        self.start_client_for(self, image)
    }

    /// Like [`Self::start_client`], for a Database that may be in another namespace.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_client_for(&self, database: &Self, image: &str) -> Result<()> {
        self.start_client_with(&database.client_image(image)?, &json!({}))
    }

    fn client_image(&self, common: &str) -> Result<Value> {
        if self.profile.client_needs_own_image() {
            return Ok(self.get()?["status"]["image"].clone());
        }
        Ok(json!(common))
    }

    /// Starts the client pod with exactly this `image` and pod `affinity`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or the pod does not become ready.
    pub fn start_client_with(&self, image: &Value, affinity: &Value) -> Result<()> {
        let name = &self.client;
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name},
            "spec": {
                "affinity": affinity,
                "automountServiceAccountToken": false,
                "terminationGracePeriodSeconds": 0,
                "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "fsGroup": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
                "containers": [{
                    "name": "client",
                    "image": image,
                    "command": ["sleep", "infinity"],
                    "securityContext": {"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}},
                    "volumeMounts": [{"name": "binding", "mountPath": "/bindings/db", "readOnly": true}, {"name": "tmp", "mountPath": "/tmp"}],
                }],
                "volumes": [
                    {"name": "binding", "secret": {"secretName": self.binding}},
                    {"name": "tmp", "emptyDir": {}},
                ],
            },
        });
        self.kubectl.apply(&pod.to_string())?;
        self.kubectl
            .run(&[
                "wait",
                "pod",
                name,
                "--for=condition=Ready",
                "--timeout=120s",
            ])
            .map(drop)
    }

    /// Runs the type's client script in the application's pod.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn client(&self, arguments: &[&str]) -> Result<String> {
        let name = &self.client;
        let mut all = vec!["exec", "-i", name, "--", "sh", "-s", "--"];
        all.extend(arguments);
        self.kubectl.run_with(&all, &self.profile.client()?)
    }

    /// Starts a background writer at record `first`. The writer retries each record until it is
    /// acknowledged.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_writing(&self, first: u32) -> Result<()> {
        let pause = self.pause.as_secs_f32();
        let script = format!(
            "cat >/tmp/client; rm -f /tmp/stop; : >/tmp/written; echo 'record={first}
            while [ ! -e /tmp/stop ]; do
                if sh /tmp/client write $record $record; then
                    echo $(date +%s%3N) $record >>/tmp/written
                    record=$((record + 1))
                fi
                sleep {pause}
            done' >/tmp/writer; setsid flock /tmp/writing sh /tmp/writer >/dev/null 2>&1 &"
        );
        let name = &self.client;
        let exec = ["exec", "-i", name, "--", "sh", "-c", &script];
        self.kubectl
            .run_with(&exec, &self.profile.client()?)
            .map(drop)
    }

    /// Runs the script `session` in the background, and logs each number that it prints with a
    /// timestamp.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn start_session(&self, session: &str) -> Result<()> {
        let script = "cat >/tmp/session; echo 'sh /tmp/session | while read -r number; do
                echo $(date +%s%3N) $number
            done >/tmp/written' >/tmp/writer; setsid sh /tmp/writer >/dev/null 2>&1 &";
        let exec = ["exec", "-i", &self.client, "--", "sh", "-c", script];
        self.kubectl.run_with(&exec, session).map(drop)
    }

    /// Returns the background writer's acknowledged records as `(Unix milliseconds, record)`.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn written(&self) -> Result<Vec<(u64, u32)>> {
        let name = &self.client;
        let text = self
            .kubectl
            .run(&["exec", name, "--", "cat", "/tmp/written"])?;
        let parse = |line: &str| {
            let (time, record) = line.split_once(' ')?;
            Some((time.parse().ok()?, record.parse().ok()?))
        };
        Ok(text.lines().filter_map(parse).collect())
    }

    /// Stops the background writer and returns its acknowledged records.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn stop_writing(&self) -> Result<Vec<(u64, u32)>> {
        let name = &self.client;
        // Wait for the writer to exit, or it would run concurrently with the next one.
        let stop = "touch /tmp/stop; flock -w 150 /tmp/writing true";
        self.kubectl.run(&["exec", name, "--", "sh", "-c", stop])?;
        self.written()
    }

    /// Writes records `from` to `to`. Retries during a failover, as an application would.
    ///
    /// # Errors
    ///
    /// Fails if no attempt succeeds within three minutes.
    pub fn write(&self, from: u32, to: u32) -> Result<()> {
        self.repeat("write", from, to)
    }

    /// Reads records `from` to `to` back, with retries.
    ///
    /// # Errors
    ///
    /// Fails if a record is still unreadable, missing or different after three minutes.
    pub fn verify(&self, from: u32, to: u32) -> Result<()> {
        self.repeat("verify", from, to)
    }

    fn repeat(&self, verb: &str, from: u32, to: u32) -> Result<()> {
        let (first, last) = (from.to_string(), to.to_string());
        wait_for(
            &format!("{verb} records {from} to {to} of {}", self.name),
            // A changed binding reaches a running pod within a minute, and a client may try that
            // long.
            Duration::from_mins(3),
            || self.client(&[verb, &first, &last]).map(|_| Some(())),
        )
    }

    /// Creates a DatabaseOperation named `name` for this Database, with `action` as its spec.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn order(&self, name: &str, action: &Value) -> Result<()> {
        let mut spec = action.clone();
        spec["databaseName"] = json!(self.name);
        let object = json!({
            "apiVersion": "backlot.dev/v1beta1",
            "kind": "DatabaseOperation",
            "metadata": {"name": name},
            "spec": spec,
        });
        self.kubectl.apply(&object.to_string()).map(drop)
    }

    /// Waits until a DatabaseOperation is complete.
    ///
    /// # Errors
    ///
    /// Fails if the operation fails or takes longer than two minutes.
    pub fn wait_complete(&self, operation: &str) -> Result<()> {
        self.kubectl
            .wait_complete("databaseoperation", operation, Duration::from_mins(2))
    }

    /// Deletes the Database and waits until it and its pods are gone.
    ///
    /// # Errors
    ///
    /// Fails if a kubectl command fails or a required object does not exist.
    pub fn delete(&self) -> Result<()> {
        self.kubectl.run(&[
            "delete",
            "database",
            &self.name,
            "--wait=true",
            "--timeout=180s",
        ])?;
        let selector = format!("backlot.dev/database={}", self.name);
        wait_for(&format!("pods of {} gone", self.name), LIMIT, || {
            Ok(self
                .kubectl
                .list("pods", &selector)?
                .is_empty()
                .then_some(()))
        })
    }

    /// Returns the Database, its pods and claims, events and recent logs, for a failure report.
    pub fn diagnostics(&self) -> String {
        let selector = format!("backlot.dev/database={}", self.name);
        let look = |arguments: &[&str]| {
            self.kubectl
                .run(arguments)
                .unwrap_or_else(|error| error.to_string())
        };
        let mut diagnostics = look(&["get", "database", &self.name, "-o", "yaml"]);
        diagnostics += &look(&["get", "pods,pvc", "-l", &selector, "-o", "wide"]);
        diagnostics += &look(&["get", "events", "--sort-by", ".lastTimestamp"]);
        diagnostics += &look(&[
            "logs", "-l", &selector, "-c", "engine", "--tail", "25", "--prefix",
        ]);
        diagnostics
    }
}
