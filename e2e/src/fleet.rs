//! Local clusters as sites of a fleet, set up by the steps of docs/concepts/fleet.md.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::process::{capture, run};
use backlot_dev_cluster::{Layout, open_node_ports, peer};
use serde_json::{Value, json};

use crate::cluster::{program, xtask};
use crate::database::Database;
use crate::kubectl::{Kubectl, wait_for};
use crate::profile::{Profile, checkout};

/// Namespace of the hub.
pub const HUB: &str = "backlot-hub";
/// Namespace of the operator.
pub const SYSTEM: &str = "backlot-system";
/// The version of a class that [`Site::offer_patch`] adds.
pub const PATCHED: &str = "patched";
const CONSOLE_PORT: u16 = 30443;
const DIAL_IN_PORT: u16 = 30444;

/// Returns the ID of the process in one of the hub's pods on a local cluster.
///
/// # Errors
///
/// Fails if the pod has no running process.
pub fn hub_process(pod: &Value) -> Result<String> {
    let uid = pod["metadata"]["uid"]
        .as_str()
        .context("the pod has no UID")?;
    let is_in_pod = |pid: &&str| {
        std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|it| it.contains(uid))
    };
    let all = run("pgrep", ["-x", "backlot-hub"])?;
    Ok(all
        .lines()
        .find(is_in_pod)
        .context("the pod has no process")?
        .to_owned())
}

/// A local cluster on which Backlot is installed.
pub struct Site {
    /// Name of the site in the fleet.
    pub name: &'static str,
    /// The cluster.
    pub cluster: Layout,
}

impl Site {
    /// Returns the sites `east`, on the local cluster `cluster`, and `west`, on a sibling cluster.
    /// Starts neither.
    ///
    /// # Errors
    ///
    /// Fails if the layout of a cluster cannot be determined.
    pub fn two(cluster: &str) -> Result<[Self; 2]> {
        let east = Self {
            name: "east",
            cluster: Layout::new(cluster)?,
        };
        let west = east.beside("west")?;
        Ok([east, west])
    }

    /// Returns a site on the sibling cluster `CLUSTER-name`.
    ///
    /// # Errors
    ///
    /// Fails if the layout of the cluster cannot be determined.
    pub fn beside(&self, name: &'static str) -> Result<Self> {
        let cluster = Layout::new(&format!("{}-{name}", self.cluster.name))?;
        Ok(Self { name, cluster })
    }

    /// Starts the cluster, and installs Backlot with these types and without a hub.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn start(&self, profiles: &[Profile]) -> Result<()> {
        xtask(&["cluster", "up", "--name", &self.cluster.name])?;
        let mut install = vec!["install", "--cluster", &self.cluster.name];
        install.extend(profiles.iter().flat_map(|it| ["--type", &it.class]));
        xtask(&install).map(drop)
    }

    /// Ensures that the hub runs at this site and that the site `other` is connected to it.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn connect_site(&self, other: &Self) -> Result<()> {
        if self.kubectl(HUB).get("deployment", HUB)?.is_none() {
            self.become_hub()?;
        }
        // A reinstallation removes the Deployment `backlot-dial` but keeps the Secrets.
        if self.kubectl(HUB).get("secret", other.name)?.is_none()
            || other
                .kubectl(SYSTEM)
                .get("deployment", "backlot-dial")?
                .is_none()
        {
            return other.dial_in(self);
        }
        peer(&self.cluster, &other.cluster)?;
        self.wait_for_site(other.name, "Connected")
    }

    /// Removes the hub.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn remove_hub(&self) -> Result<()> {
        self.helm(&json!({"hub": {"enabled": false}, "site": {"access": "None"}}))?;
        self.kubectl(HUB).remove_namespace()
    }

    /// kubectl in a namespace.
    pub fn kubectl(&self, namespace: &str) -> Kubectl {
        Kubectl::with(self.cluster.environment(), namespace)
    }

    /// Builds a `backlot` command from space-separated arguments.
    ///
    /// # Errors
    ///
    /// Fails if the path of the CLI is unknown.
    pub fn command_line(&self, arguments: &str) -> Result<Command> {
        let mut command = Command::new(program("backlot")?);
        command
            .envs(self.cluster.environment())
            .args(arguments.split(' '));
        Ok(command)
    }

    /// Runs `backlot` with space-separated arguments and returns its output.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn backlot(&self, arguments: &str) -> Result<String> {
        capture(&mut self.command_line(arguments)?)
    }

    /// Changes values of the chart, and waits for its pods.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn helm(&self, values: &Value) -> Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, values.to_string())?;
        let mut helm = Command::new("helm");
        helm.envs(self.cluster.environment())
            .args(["upgrade", "backlot"])
            .arg(checkout().join("deploy/chart"));
        capture(
            helm.args(["-n", SYSTEM, "--reset-then-reuse-values", "--wait", "-f"])
                .arg(file.path()),
        )
        .map(drop)
    }

    /// Enables the hub in this cluster, and waits until the cluster is connected as its first site.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn become_hub(&self) -> Result<()> {
        let service = |port| json!({"enabled": true, "type": "NodePort", "nodePort": port});
        self.helm(&json!({
            "hub": {"enabled": true, "localSite": self.name, "console": service(CONSOLE_PORT), "dialIn": service(DIAL_IN_PORT)},
            "site": {"access": "Edit"},
        }))?;
        self.wait_for_site(self.name, "Connected")
    }

    /// Registers this site at `hub` with a new token, and waits until the site has opened its
    /// outbound connection to the hub.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn dial_in(&self, hub: &Self) -> Result<()> {
        peer(&self.cluster, &hub.cluster)?;
        let token = run("od", ["-An", "-N16", "-tx1", "/dev/urandom"])?.replace([' ', '\n'], "");
        hub.add_site(self.name, &json!({"token": token}))?;
        let tls = hub
            .kubectl(HUB)
            .get("secret", "backlot-hub-tls")?
            .context("the hub has no certificate")?;
        let url = format!("https://{}:{DIAL_IN_PORT}", open_node_ports(&hub.cluster)?);
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "hub"}, "data": {"ca.crt": tls["data"]["ca.crt"]},
            "stringData": {"url": url, "site": self.name, "token": token, "serverName": "backlot-hub"}});
        self.kubectl(SYSTEM).apply(&secret.to_string())?;
        self.helm(&json!({"site": {"access": "Edit", "dialSecret": "hub"}}))?;
        hub.wait_for_site(self.name, "Connected")
    }

    /// Creates or replaces the Secret of a site on this hub.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn add_site(&self, site: &str, entries: &Value) -> Result<()> {
        let metadata = json!({"name": site, "labels": {"backlot.dev/site": site}});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": entries});
        self.kubectl(HUB).apply(&secret.to_string()).map(drop)
    }

    /// Waits until this hub's table row for `site` contains `words`.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn wait_for_site(&self, site: &str, words: &str) -> Result<()> {
        wait_for(
            &format!("site {site}: {words}"),
            Duration::from_mins(3),
            || {
                let row = self.kubectl(HUB).run(&["get", "fleetsite", site])?;
                ensure!(row.contains(words), row);
                Ok(Some(()))
            },
        )
    }

    /// Returns the pod of the hub's leading replica.
    ///
    /// # Errors
    ///
    /// Fails if no existing pod holds the Lease.
    pub fn leading_hub_pod(&self) -> Result<Value> {
        let kubectl = self.kubectl(HUB);
        let lease = kubectl.get("lease", HUB)?.unwrap_or_default();
        let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let (pod, _) = holder.rsplit_once('-').context("the hub has no leader")?;
        kubectl.get("pod", pod)?.context("the leader's pod is gone")
    }

    /// Returns the URL at which the host reaches this hub's console.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn console(&self) -> Result<String> {
        Ok(format!(
            "https://{}:{CONSOLE_PORT}",
            open_node_ports(&self.cluster)?
        ))
    }

    /// Returns a token of the ServiceAccount `default/dba`, which has full access to this hub's
    /// fleet.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn dba(&self) -> Result<String> {
        let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "dba"},
            "roleRef": {"kind": "ClusterRole", "name": "backlot-fleet-edit"},
            "subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "dba"}, {"kind": "Group", "name": "dba"}]});
        self.kubectl("default").apply(&binding.to_string())?;
        self.token("default", "dba")
    }

    /// Returns a token of a ServiceAccount, and creates the account if necessary.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn token(&self, namespace: &str, account: &str) -> Result<String> {
        let kubectl = self.kubectl(namespace);
        if kubectl.get("serviceaccount", account)?.is_none() {
            kubectl.run(&["create", "serviceaccount", account])?;
        }
        Ok(kubectl
            .run(&["create", "token", account])?
            .trim()
            .to_owned())
    }

    /// Returns a kubeconfig for this cluster with the credentials `user`.
    ///
    /// # Errors
    ///
    /// Fails if the cluster's kubeconfig cannot be read.
    pub fn kubeconfig(&self, user: Value) -> Result<Value> {
        let mut file: Value = serde_json::from_slice(&std::fs::read(self.cluster.kubeconfig())?)?;
        file["users"][0]["user"] = user;
        Ok(file)
    }

    /// Creates a Database, and its namespace.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn create(
        &self,
        namespace: &str,
        name: &str,
        profile: &Profile,
        members: u32,
    ) -> Result<Database> {
        let database = Database::new(&self.kubectl(namespace), name, profile);
        database.kubectl.make_namespace()?;
        database.kubectl.run(&[
            "label",
            "namespace",
            namespace,
            "backlot.dev/hub-may-create=true",
        ])?;
        database
            .kubectl
            .apply(&database.manifest(members).to_string())?;
        Ok(database)
    }

    /// Adds another build of a type's image to its class as [`PATCHED`], and returns that image.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn offer_patch(&self, profile: &Profile) -> Result<String> {
        let (class, kubectl) = (&profile.class, self.kubectl(SYSTEM));
        let image = xtask(&[
            "image",
            "load",
            &format!("{class}@rebuild"),
            "--cluster",
            &self.cluster.name,
        ])?;
        let present = kubectl.get("databaseclass", class)?.context("no class")?;
        let original = &present["spec"]["versions"][0];
        let versions = json!([original, {"version": PATCHED, "image": image}]);
        let spec = json!({"defaultVersion": PATCHED, "versions": versions});
        self.helm(&json!({"classes": {class: spec}}))?;
        let inspected =
            format!("--for=jsonpath={{.status.versions[?(@.version=='{PATCHED}')].pinnedImage}}");
        kubectl.run(&["wait", "databaseclass", class, &inspected, "--timeout=3m"])?;
        Ok(image)
    }

    /// Creates a DatabaseRollout on this hub.
    ///
    /// # Errors
    ///
    /// Fails if a command against the site fails or times out.
    pub fn roll_out(&self, name: &str, spec: &Value) -> Result<()> {
        let rollout = json!({"apiVersion": "backlot.dev/v1beta1", "kind": "DatabaseRollout", "metadata": {"name": name}, "spec": spec});
        self.kubectl(HUB).apply(&rollout.to_string()).map(drop)
    }
}
