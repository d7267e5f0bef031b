//! A Database under test and the pod of an application that uses it through its binding.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use crate::cluster::Scene;
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::Profile;

/// Longest wait for a change to be done; generous, because the machine also builds.
pub const LIMIT: Duration = Duration::from_mins(15);

/// The time as clients note it: milliseconds since 1970. All nodes of the local cluster have this machine's clock.
pub fn now_milliseconds() -> Result<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(now.as_millis().try_into()?)
}

/// The `(status, reason, message)` of a condition that is about the object's current generation.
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
    /// kubectl in its namespace.
    pub kubectl: Kubectl,
    /// Its name.
    pub name: String,
    /// Its type.
    pub profile: Profile,
    /// The application's pause between two writes.
    pub pause: Duration,
    /// Name of the application's pod.
    client: String,
    /// Name of the Secret that it has.
    binding: String,
}

impl Database {
    /// A Database of a type; nothing is created yet.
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

    /// The same Database for a second application, whose pod has this name.
    #[must_use]
    pub fn with_client(&self, name: &str) -> Self {
        Self {
            client: name.to_owned(),
            ..self.clone()
        }
    }

    /// The same Database for an application that has another Secret for a binding, and the name of that.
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

    /// Name of the Secret that it has.
    pub fn binding(&self) -> &str {
        &self.binding
    }

    /// The object with this many members.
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

    /// Creates it with the type's number of members.
    pub fn create(&self) -> Result<()> {
        self.kubectl
            .apply(&self.manifest(self.profile.members).to_string())
            .map(drop)
    }

    /// One that is ready, with a client that has written records 1 to `records`.
    pub fn in_use(scene: &Scene, name: &str, profile: &Profile, records: u32) -> Result<Self> {
        let database = Self::new(&scene.kubectl, name, profile);
        database.create()?;
        database.wait_ready(profile.members)?;
        database.start_client(&scene.image("client")?)?;
        database.write(1, records)?;
        Ok(database)
    }

    /// The object as it is.
    pub fn get(&self) -> Result<Value> {
        self.kubectl
            .get("database", &self.name)?
            .with_context(|| format!("there is no Database {}", self.name))
    }

    /// Merges into `spec`.
    pub fn edit(&self, spec: &Value) -> Result<()> {
        self.kubectl
            .patch("database", &self.name, &json!({"spec": spec}))
    }

    /// A condition's `(status, reason, message)` for the present generation; `None` while it is of
    /// an older one.
    pub fn condition(&self, kind: &str) -> Result<Option<(String, String, String)>> {
        Ok(condition(&self.get()?, kind))
    }

    /// Waits until it is Ready with this many members and nothing is in progress.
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
                // An obstacle, such as a restart that the engine does not allow, leaves it Ready
                // and makes it Degraded.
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
        wait.with_context(|| self.story())
    }

    /// Waits until a condition is true, and answers its message.
    pub fn wait_true(&self, kind: &str) -> Result<String> {
        let wait = wait_for(&format!("{} {kind}", self.name), LIMIT, || {
            match self.condition(kind)? {
                Some((status, _, message)) if status == "True" => Ok(Some(message)),
                other => bail!("{other:?}"),
            }
        });
        wait.with_context(|| self.story())
    }

    /// Creates another Database of one member, which begins as `from` says.
    pub fn restore(&self, name: &str, from: &Value) -> Result<Self> {
        let copy = Self::new(&self.kubectl, name, &self.profile);
        let mut manifest = copy.manifest(1);
        manifest["spec"]["restoreFrom"] = from.clone();
        manifest["spec"]["restoreFrom"]["databaseName"] = json!(self.name);

        self.kubectl.apply(&manifest.to_string())?;
        Ok(copy)
    }

    /// Members' names by status.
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

    /// The member that takes writes, for types that have one.
    pub fn leader(&self) -> Result<Option<String>> {
        Ok(self.get()?["status"]["leader"]
            .as_str()
            .map(ToOwned::to_owned))
    }

    /// Whether another member leads when the leader is lost: not where the operator has named it.
    pub fn has_failover(&self) -> Result<bool> {
        let group = self.get()?["status"]["groups"][0].clone();
        Ok(self.leader()?.is_some() && (group["leader"].is_null() || self.has_elections()?))
    }

    /// Whether its members' agents elect the leader.
    pub fn has_elections(&self) -> Result<bool> {
        Ok(self.get()?["status"]["groups"][0]["leaseMilliseconds"].is_u64())
    }

    /// The node that a member runs on.
    pub fn node_of(&self, member: &str) -> Result<String> {
        let pod = self.kubectl.get("pod", member)?.context("no pod")?;
        let node = pod["spec"]["nodeName"].as_str();
        node.map(ToOwned::to_owned).context("no node has the pod")
    }

    /// Deletes a member's claims and its pod at once, as when a machine burns down with its disk. Answers the
    /// claims.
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

    /// Starts the application's pod anew, on another node than this one.
    pub fn start_client_away_from(&self, image: &str, node: &str) -> Result<()> {
        self.place_client(image, "NotIn", node)
    }

    /// Whether the application's pod is there, on another node than this one.
    pub fn has_client_away_from(&self, node: &str) -> bool {
        self.node_of(&self.client).is_ok_and(|its| its != node)
    }

    /// Starts the application's pod anew, on this node.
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

    /// Starts the application's pod: the binding Secret is mounted as the Service Binding
    /// specification says.
    pub fn start_client(&self, image: &str) -> Result<()> {
        self.start_client_for(self, image)
    }

    /// The same for a Database that may be in another namespace.
    pub fn start_client_for(&self, database: &Self, image: &str) -> Result<()> {
        self.start_client_with(&database.client_image(image)?, &json!({}))
    }

    fn client_image(&self, common: &str) -> Result<Value> {
        if self.profile.client_needs_own_image() {
            return Ok(self.get()?["status"]["image"].clone());
        }
        Ok(json!(common))
    }

    fn start_client_with(&self, image: &Value, affinity: &Value) -> Result<()> {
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
    pub fn client(&self, arguments: &[&str]) -> Result<String> {
        let name = &self.client;
        let mut all = vec!["exec", "-i", name, "--", "sh", "-s", "--"];
        all.extend(arguments);
        self.kubectl.run_with(&all, &self.profile.client()?)
    }

    /// Has the application write one record after the other, from `first` on, until it is stopped. Each is
    /// tried until it is confirmed.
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

    /// Has the application run a type's script `session`, and notes when it prints each number.
    pub fn start_session(&self, session: &str) -> Result<()> {
        let script = "cat >/tmp/session; echo 'sh /tmp/session | while read -r number; do
                echo $(date +%s%3N) $number
            done >/tmp/written' >/tmp/writer; setsid sh /tmp/writer >/dev/null 2>&1 &";
        let exec = ["exec", "-i", &self.client, "--", "sh", "-c", script];
        self.kubectl.run_with(&exec, session).map(drop)
    }

    /// The records that were confirmed since, each with the time in milliseconds.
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

    /// Ends the writing; answers what was written.
    pub fn stop_writing(&self) -> Result<Vec<(u64, u32)>> {
        let name = &self.client;
        // A writer that is still there when the next one starts would go on beside it.
        let stop = "touch /tmp/stop; flock -w 150 /tmp/writing true";
        self.kubectl.run(&["exec", name, "--", "sh", "-c", stop])?;
        self.written()
    }

    /// Writes records `from` to `to`; repeats while the database is changing hands, as an
    /// application would.
    pub fn write(&self, from: u32, to: u32) -> Result<()> {
        self.repeat("write", from, to)
    }

    /// Reads records `from` to `to` back; fails when one is missing or differs.
    pub fn verify(&self, from: u32, to: u32) -> Result<()> {
        self.repeat("verify", from, to)
    }

    fn repeat(&self, verb: &str, from: u32, to: u32) -> Result<()> {
        let (first, last) = (from.to_string(), to.to_string());
        wait_for(
            &format!("{verb} records {from} to {to} of {}", self.name),
            // A changed binding reaches a running pod within a minute, and a client may try that long.
            Duration::from_mins(3),
            || self.client(&[verb, &first, &last]).map(|_| Some(())),
        )
    }

    /// Orders a one-shot act.
    pub fn order(&self, name: &str, act: &Value) -> Result<()> {
        let mut spec = act.clone();
        spec["databaseName"] = json!(self.name);
        let object = json!({
            "apiVersion": "backlot.dev/v1beta1",
            "kind": "DatabaseOperation",
            "metadata": {"name": name},
            "spec": spec,
        });
        self.kubectl.apply(&object.to_string()).map(drop)
    }

    /// Waits until an act is done; fails when it never will be.
    pub fn wait_complete(&self, operation: &str) -> Result<()> {
        self.kubectl
            .wait_complete("databaseoperation", operation, Duration::from_mins(2))
    }

    /// Deletes the Database and waits until it and its pods are gone.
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

    /// What a person would look at when something went wrong.
    pub fn story(&self) -> String {
        let selector = format!("backlot.dev/database={}", self.name);
        let look = |arguments: &[&str]| {
            self.kubectl
                .run(arguments)
                .unwrap_or_else(|error| error.to_string())
        };
        let mut story = look(&["get", "database", &self.name, "-o", "yaml"]);
        story += &look(&["get", "pods,pvc", "-l", &selector, "-o", "wide"]);
        story += &look(&["get", "events", "--sort-by", ".lastTimestamp"]);
        story += &look(&[
            "logs", "-l", &selector, "-c", "engine", "--tail", "25", "--prefix",
        ]);
        story
    }
}
