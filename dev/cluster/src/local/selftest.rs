//! `cargo xtask cluster selftest`: starts two temporary clusters and checks the behaviour that
//! `dev/README.md` documents. The clusters are removed even if a check fails.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::files::write;
use crate::kubectl::Kubectl;
use crate::layout::{Layout, checkout};
use crate::local::down::{down, leftover_resources};
use crate::local::faults::{heal, kill_node, partition, restore_node, signal_api_server};
use crate::local::readiness::{is_ready, wait_for};
use crate::local::up::up;
use crate::process::run;
use crate::programs::control_plane::Options;
use crate::programs::images::PodImage;
use crate::progress::{note, seconds, step};

const MINUTE: Duration = Duration::from_mins(1);

/// Cluster names reserved for the self-test.
const NAMES: [&str; 2] = ["selftest-a", "selftest-b"];

/// Runs all checks.
///
/// # Errors
/// A check fails, or the clusters cannot be started or completely removed.
pub fn selftest() -> Result<()> {
    let started = Instant::now();
    let [first, second] = [Layout::new(NAMES[0])?, Layout::new(NAMES[1])?];
    // Clean up after an interrupted run.
    for layout in [&first, &second] {
        if !leftover_resources(layout)?.is_empty() {
            down(layout)?;
        }
    }
    let result = check(&first, &second);
    let removed = down(&first).and(down(&second));
    result?;
    removed?;
    step("no resources remain on the host", || {
        let traces = traces("selftest-");
        ensure!(
            traces.is_empty(),
            "leftover resources:\n{}",
            traces.join("\n")
        );
        Ok(())
    })?;
    note(&format!(
        "self-test passed in {}",
        seconds(started.elapsed())
    ));
    Ok(())
}

fn check(first: &Layout, second: &Layout) -> Result<()> {
    up(first, Options::default())?;
    let test = SelfTest {
        layout: first,
        kubectl: first.kubectl(),
    };
    println!("Checks");
    test.start_pods()?;
    step("a Service is reached from every node", || {
        test.wait_for_service()
    })?;
    step("a NetworkPolicy admits only the selected pod", || {
        test.check_network_policy()
    })?;
    step(
        "DNS resolves names and rejects unknown names quickly",
        || test.check_dns(),
    )?;
    step(
        "root is read-only, tmpfs is writable, logs are readable",
        || test.check_pod_security(),
    )?;
    step(
        "a volume has a size, fills up and grows while in use",
        || test.check_volume(),
    )?;
    step("a network volume follows its pod to another node", || {
        test.check_network_volume()
    })?;
    up_with_a_kubelet_crash(second)?;
    step("two clusters are isolated from each other", || {
        let pods = second
            .kubectl()
            .run(&["get", "pods", "-A", "--no-headers"])?;
        ensure!(
            pods.trim().is_empty(),
            "the second cluster shows pods: {pods}"
        );
        Ok(())
    })?;
    down(second)?;
    step("the first cluster outlives the second one", || {
        test.check_service()
    })?;
    test.check_component_crash()?;
    test.check_node_failure()?;
    test.partition()?;
    test.check_paused_api()
}

/// Kills the first node's kubelet after it has opened its port. The cluster must still start.
fn up_with_a_kubelet_crash(layout: &Layout) -> Result<()> {
    let next_program = layout.directory.join("run/node-1/csi-node.json");
    std::thread::scope(|scope| {
        let crash = scope.spawn(|| {
            wait_for("the first node", Duration::from_mins(2), || {
                Ok(next_program.exists())
            })?;
            kill_program(layout, "node-1/kubelet")
        });
        up(layout, Options::default())?;
        crash.join().map_err(|_| anyhow!("a thread panicked"))?
    })?;
    super::status::status(layout)
}

/// Sends SIGKILL to a program of the cluster, given as `OWNER/NAME`.
fn kill_program(layout: &Layout, program: &str) -> Result<()> {
    let record = fs::read(layout.directory.join(format!("run/{program}.json")))?;
    let pid = serde_json::from_slice::<serde_json::Value>(&record)?["pid"].to_string();
    run("kill", ["-KILL", &pid]).map(drop)
}

/// Lists host resources that contain `name`. Reads the kernel's tables directly, so that the check
/// is independent of `down`.
fn traces(name: &str) -> Vec<String> {
    let mut found = Vec::new();
    for table in ["/proc/mounts", "/proc/net/dev"] {
        let lines = fs::read_to_string(table).unwrap_or_default();
        found.extend(
            lines
                .lines()
                .filter(|line| line.contains(name))
                .map(String::from),
        );
    }
    found.extend(
        run("losetup", ["--list"])
            .unwrap_or_default()
            .lines()
            .filter(|line| line.contains(name))
            .map(String::from),
    );
    for process in fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(Result::ok)
    {
        let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains(name) {
            found.push(format!("process {line}"));
        }
    }
    let folders = [
        "/run/netns",
        "/run/backlot",
        "/var/lib/cni/results",
        "/var/log/containers",
        "/sys/fs/cgroup",
    ];
    let mut pending: Vec<_> = folders.map(std::path::PathBuf::from).to_vec();
    while let Some(folder) = pending.pop() {
        for entry in fs::read_dir(folder)
            .into_iter()
            .flatten()
            .filter_map(Result::ok)
        {
            let path = entry.path();
            let target = fs::read_link(&path).unwrap_or_default();
            if format!("{} {}", path.display(), target.display()).contains(name) {
                found.push(path.display().to_string());
            } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(path);
            }
        }
    }
    found
}

struct SelfTest<'a> {
    layout: &'a Layout,
    kubectl: Kubectl,
}

impl SelfTest<'_> {
    fn start_pods(&self) -> Result<()> {
        step("three pods with volumes, one per zone", || {
            let image = PodImage::ensure(self.layout)?;
            let manifest = fs::read_to_string(checkout().join("dev/manifests/selftest.yaml"))?;
            self.apply(&manifest.replace("IMAGE", &image.reference))?;
            self.kubectl
                .run(&["rollout", "status", "statefulset/member", "--timeout=90s"])
                .map(drop)
        })
    }

    fn apply(&self, manifest: &str) -> Result<()> {
        let file = self.layout.directory.join("selftest.yaml");
        write(&file, manifest)?;
        self.kubectl.apply(&file)
    }

    fn pod(&self, pod: &str, arguments: &[&str]) -> Result<String> {
        let mut command = vec!["exec", pod, "--", "/pod"];
        command.extend(arguments);
        Ok(self.kubectl.run(&command)?.trim().to_owned())
    }

    /// Checks that the command fails in `pod` with an error that contains `expected`.
    fn expect_exec_failure(&self, pod: &str, arguments: &[&str], expected: &str) -> Result<()> {
        match self.pod(pod, arguments) {
            Ok(output) => bail!("{arguments:?} in {pod} succeeded: {output}"),
            Err(error) if error.to_string().contains(expected) => Ok(()),
            Err(error) => Err(error.context(format!(
                "{arguments:?} in {pod} did not fail with {expected:?}"
            ))),
        }
    }

    /// Checks that every pod reaches all three pods through the Service, which covers both
    /// same-node and cross-node traffic.
    fn check_service(&self) -> Result<()> {
        for pod in MEMBERS {
            let mut responders = std::collections::BTreeSet::new();
            for _ in 0..60 {
                responders.insert(self.pod(pod, &["fetch", "http://members/"])?);
                if responders.len() == MEMBERS.len() {
                    break;
                }
            }
            ensure!(
                responders.iter().eq(MEMBERS.iter()),
                "{pod} reached only {responders:?}"
            );
        }
        Ok(())
    }

    /// Retries the Service check, because endpoint changes take a few seconds to reach the nodes.
    fn wait_for_service(&self) -> Result<()> {
        wait_for("the Service to route to all members", MINUTE, || {
            self.check_service().map(|()| true)
        })
    }

    fn check_network_policy(&self) -> Result<()> {
        let pod = |name| json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": name}});
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "one"},
            "spec": {"podSelector": pod("member-0"), "ingress": [{"from": [{"podSelector": pod("member-1")}]}]},
        });
        self.apply(&policy.to_string())?;
        let fetch = |client| self.pod(client, &["fetch", "http://member-0.member:8080/"]);
        wait_for("the policy", MINUTE, || Ok(fetch("member-2").is_err()))?;
        fetch("member-1")?;
        self.kubectl.run(&["delete", "networkpolicy", "one"])?;
        self.wait_for_service()
    }

    fn check_dns(&self) -> Result<()> {
        let address =
            self.kubectl
                .run(&["get", "pod", "member-1", "-o", "jsonpath={.status.podIP}"])?;
        let resolved = self.pod(
            "member-0",
            &["resolve", "member-1.member.default.svc.cluster.local"],
        )?;
        ensure!(
            resolved == address,
            "member-1 has address {address}, but its name resolves to {resolved}"
        );
        let started = Instant::now();
        self.expect_exec_failure(
            "member-0",
            &["resolve", "nowhere.example.com"],
            "no such host",
        )?;
        ensure!(
            started.elapsed() < Duration::from_secs(3),
            "the lookup of an unknown name took {} s to fail",
            started.elapsed().as_secs()
        );
        Ok(())
    }

    fn check_pod_security(&self) -> Result<()> {
        self.expect_exec_failure(
            "member-0",
            &["write", "/file", "x"],
            "read-only file system",
        )?;
        self.pod("member-0", &["write", "/tmp/file", "x"])?;
        let log = self.kubectl.run(&["logs", "member-0"])?;
        ensure!(log.contains("member-0 serves"), "unexpected log: {log:?}");
        Ok(())
    }

    fn check_volume(&self) -> Result<()> {
        self.pod("member-0", &["write", "/data/kept", "precious"])?;
        self.expect_exec_failure(
            "member-0",
            &["fill", "/data/large", "900000000"],
            "no space left on device",
        )?;
        let patch = r#"{"spec":{"resources":{"requests":{"storage":"1Gi"}}}}"#;
        self.kubectl
            .run(&["patch", "pvc", "data-member-0", "--patch", patch])?;
        wait_for("the volume to grow", MINUTE, || {
            Ok(self.pod("member-0", &["size", "/data"])?.parse::<u64>()? > 900_000_000)
        })?;
        self.pod("member-0", &["fill", "/data/large", "900000000"])?;
        let content = self.pod("member-0", &["read", "/data/kept"])?;
        ensure!(content == "precious", "unexpected content: {content:?}");
        Ok(())
    }

    /// Checks that a pod on another node can read the data that a deleted pod wrote.
    fn check_network_volume(&self) -> Result<()> {
        let image = PodImage::ensure(self.layout)?.reference;
        let claim = serde_json::json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "wanderer"}, "spec": {
            "accessModes": ["ReadWriteOnce"], "storageClassName": "network", "resources": {"requests": {"storage": "300Mi"}},
        }});
        self.apply(&claim.to_string())?;
        for (pod, node, arguments) in [
            ("writer", "node-1", ["write", "/data/note", "seen"]),
            ("reader", "node-2", ["read", "/data/note", ""]),
        ] {
            let manifest = serde_json::json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": {
                "nodeName": node, "restartPolicy": "Never",
                "containers": [{"name": "pod", "image": image, "args": arguments, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "wanderer"}}],
            }});
            self.apply(&manifest.to_string())?;
            self.kubectl.run(&[
                "wait",
                "--for=jsonpath={.status.phase}=Succeeded",
                &format!("pod/{pod}"),
                "--timeout=60s",
            ])?;
            if pod == "writer" {
                self.kubectl.run(&["delete", "pod", pod])?;
            }
        }
        let read = self.kubectl.run(&["logs", "reader"])?;
        ensure!(read == "seen", "the reader saw {read:?}");
        self.kubectl
            .run(&["delete", "pod/reader", "pvc/wanderer"])
            .map(drop)
    }

    /// Checks that `up` restarts killed components without restarting running containers.
    fn check_component_crash(&self) -> Result<()> {
        let restarts = self.restarts()?;
        step(
            "kill etcd, API server, a kubelet and a container runtime",
            || {
                for record in [
                    "control-plane/etcd",
                    "control-plane/kube-apiserver",
                    "node-1/kubelet",
                    "node-1/containerd",
                ] {
                    kill_program(self.layout, record)?;
                }
                Ok(())
            },
        )?;
        up(self.layout, Options::default())?;
        step("the pods were not restarted", || {
            self.check_service()?;
            let now = self.restarts()?;
            ensure!(now == restarts, "restarts changed from {restarts} to {now}");
            Ok(())
        })
    }

    fn restarts(&self) -> Result<String> {
        self.kubectl.run(&[
            "get",
            "pods",
            "-o",
            "jsonpath={.items[*].status.containerStatuses[0].restartCount}",
        ])
    }

    fn check_node_failure(&self) -> Result<()> {
        let name =
            self.kubectl
                .run(&["get", "pod", "member-0", "-o", "jsonpath={.spec.nodeName}"])?;
        let node = self.layout.node(&name)?;
        kill_node(&node)?;
        step("the dead node is not ready", || {
            self.wait_for_readiness(&name, false)
        })?;
        step("a Service excludes the dead node", || {
            wait_for("the Service to exclude the dead node", MINUTE, || {
                for _ in 0..5 {
                    self.pod("member-1", &["fetch", "http://members/"])?;
                }
                Ok(true)
            })
        })?;
        restore_node(&node)?;
        step("the node's pod restarts with its volume", || {
            wait_for("the pod", MINUTE, || {
                let content = self.pod("member-0", &["read", "/data/kept"])?;
                ensure!(content == "precious", "unexpected content: {content:?}");
                Ok(true)
            })?;
            self.kubectl.run(&[
                "wait",
                "--for=condition=Ready",
                "pod/member-0",
                "--timeout=60s",
            ])?;
            self.wait_for_service()
        })
    }

    fn partition(&self) -> Result<()> {
        let node = self.layout.node("node-3")?;
        partition(&node)?;
        step("the partitioned node is not ready", || {
            self.wait_for_readiness(node.name, false)
        })?;
        heal(&node)?;
        step("a Service is reached from every node again", || {
            self.wait_for_service()
        })
    }

    fn check_paused_api(&self) -> Result<()> {
        let nodes = || self.kubectl.run(&["get", "nodes", "--request-timeout=2s"]);
        signal_api_server(self.layout, Signal::SIGSTOP)?;
        let paused = nodes().is_err();
        signal_api_server(self.layout, Signal::SIGCONT)?;
        ensure!(paused, "the API server responded while paused");
        wait_for("the API server", MINUTE, || nodes().map(|_| true))
    }

    fn wait_for_readiness(&self, node: &str, expect_ready: bool) -> Result<()> {
        wait_for(&format!("{node} to change readiness"), MINUTE, || {
            Ok(is_ready(&self.kubectl.json(&["get", "nodes"])?, node) == expect_ready)
        })
    }
}

const MEMBERS: [&str; 3] = ["member-0", "member-1", "member-2"];
