//! A node: container runtime, kubelet, kube-proxy and the node's half of the storage driver, in the
//! node's network namespace and control group.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::files::write;
use crate::layout::{CONTROL_PLANE, DNS_SERVICE, Node, PODS};
use crate::machine::cgroup::Hierarchies;
use crate::machine::requirements::network_plugins;
use crate::machine::{mounts, network, shared};
use crate::programs::certificates::Authority;
use crate::programs::control_plane::{answers, volumes};
use crate::programs::daemon::{Daemon, Started};
use crate::programs::images::{PodImage, ctr};
use crate::programs::version::Version;

/// The programs of one node.
#[derive(Debug)]
pub struct NodePrograms {
    node: Node,
    containerd: Daemon,
    kubelet: Daemon,
    proxy: Daemon,
    storage: Daemon,
}

const KUBELET_PORT: u16 = 10250;

impl NodePrograms {
    /// Writes the configuration and describes the programs.
    pub fn configure(node: &Node, authority: &Authority, image: &PodImage) -> Result<Self> {
        network_config(node)?;
        Ok(Self {
            node: node.clone(),
            containerd: containerd(node, image)?,
            kubelet: kubelet(node, authority)?,
            proxy: proxy(node, authority)?,
            storage: storage(node),
        })
    }

    /// Starts what does not run; containers that run go on. Says whether the kubelet was started.
    pub fn start(&self, hierarchies: &Hierarchies, image: &PodImage) -> Result<Started> {
        let (node, layout) = (&self.node, &self.node.layout);
        if hierarchies.members(&node.cgroup()).is_empty() {
            // It was off, however that came about.
            crash(node, hierarchies)?;
        }
        network::ensure_node(node)?;
        network::connect(node)?;
        hierarchies.create(&node.cgroup())?;
        share_pod_networks(node)?;
        self.containerd.ensure(layout, hierarchies)?;
        let is_up = || ctr(node, &["version"]).is_ok();
        self.containerd
            .wait_for(layout, "an answer", Duration::from_secs(30), is_up)?;
        image.ensure_on(node)?;
        self.proxy.ensure(layout, hierarchies)?;
        let started = self.kubelet.ensure(layout, hierarchies)?;
        for _ in 0..60 {
            if answers(&node.network(), KUBELET_PORT) {
                break;
            }
            thread::sleep(Duration::from_millis(250));
            // It ends when the runtime, busy with what ran before, is not ready for it yet.
            self.kubelet.ensure(layout, hierarchies)?;
        }
        self.storage.ensure(layout, hierarchies)?;
        Ok(started)
    }

    /// Every program, for the status.
    pub fn daemons(&self) -> [&Daemon; 4] {
        [&self.containerd, &self.kubelet, &self.proxy, &self.storage]
    }
}

/// Makes containerd mount the pods' network namespaces where a DaemonSet can follow them.
fn share_pod_networks(node: &Node) -> Result<()> {
    let directory = node.layout.pod_networks().join(node.name);
    let state = node
        .directory()
        .join("containerd-state/io.containerd.grpc.v1.cri");
    fs::create_dir_all(&directory)?;
    fs::create_dir_all(&state)?;
    mounts::make_shared(&node.layout.pod_networks())?;
    if !state.join("netns").exists() {
        std::os::unix::fs::symlink(directory, state.join("netns"))?;
    }
    Ok(())
}

/// Takes a node's processes, mounts and network away as a power cut would, and leaves what is on
/// its disks.
pub fn crash(node: &Node, hierarchies: &Hierarchies) -> Result<()> {
    hierarchies.kill(&node.cgroup())?;
    mounts::release(&node.directory())?;
    let pod_networks = node.layout.pod_networks().join(node.name);
    mounts::release(&pod_networks)?;
    if pod_networks.exists() {
        fs::remove_dir_all(&pod_networks)?;
    }
    shared::forget(node)?;
    // Nothing of these outlives a real machine's restart.
    let directory = node.directory();
    for gone in [
        "containerd-state",
        "runc",
        "containerd.sock",
        "containerd.sock.ttrpc",
    ] {
        let path = directory.join(gone);
        let removed = if path.is_dir() {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        match removed {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(error).with_context(|| format!("remove {}", path.display()));
            }
            _ => {}
        }
    }
    Ok(())
}

fn daemon(node: &Node, name: &str, command: Vec<String>, configuration: String) -> Daemon {
    Daemon {
        owner: node.name.to_owned(),
        name: name.to_owned(),
        network: node.network(),
        command,
        configuration,
    }
}

/// Every pod has a link of its own to the node, and no bridge: so all traffic passes the node's
/// routing, where kube-proxy's rules are.
fn network_config(node: &Node) -> Result<()> {
    let directory = node.directory();
    let config = json!({
        "cniVersion": "0.4.0",
        "name": node.network(),
        "plugins": [{
            "type": "ptp",
            "ipMasq": false,
            "ipam": {
                "type": "host-local",
                "dataDir": directory.join("addresses"),
                "ranges": [[{"subnet": node.pods()}]],
                "routes": [{"dst": "0.0.0.0/0"}],
            },
        }],
    });
    write(
        &directory.join("network/10-backlot.conflist"),
        serde_json::to_string_pretty(&config)?,
    )
}

fn containerd(node: &Node, image: &PodImage) -> Result<Daemon> {
    let directory = node.directory();
    let config = format!(
        r#"version = 2
root = "{root}"
state = "{state}"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.zfs", "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.aufs"]
[grpc]
  address = "{socket}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{image}"
  restrict_oom_score_adj = true
  # Separates the nodes' network namespaces.
  netns_mounts_under_state_dir = true
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    default_runtime_name = "runc"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
        SystemdCgroup = false
        Root = "{runc}"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{plugins}"
    conf_dir = "{network}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{registries}"
"#,
        root = directory.join("containerd").display(),
        state = directory.join("containerd-state").display(),
        runc = directory.join("runc").display(),
        socket = node.containerd_socket().display(),
        image = image.reference,
        registries = node.layout.registries().display(),
        plugins = network_plugins()?.display(),
        network = directory.join("network").display(),
    );
    let path = directory.join("containerd.toml");
    write(&path, &config)?;
    let command = vec![
        "containerd".to_owned(),
        "--config".to_owned(),
        path.display().to_string(),
    ];
    Ok(daemon(node, "containerd", command, config))
}

fn kubelet(node: &Node, authority: &Authority) -> Result<Daemon> {
    let directory = node.directory();
    let user = format!("system:node:{}", node.name);
    let kubeconfig = authority.kubeconfig(&user, "system:nodes", CONTROL_PLANE.into())?;
    let path = directory.join("kubelet.yaml");
    let config = kubelet_config(node, authority)?;
    write(&path, &config)?;
    let command = vec![
        node.layout.program("kubelet").display().to_string(),
        format!("--config={}", path.display()),
        format!("--kubeconfig={}", kubeconfig.display()),
        format!("--hostname-override={}", node.name),
        format!("--node-ip={}", node.address()),
        format!(
            "--node-labels=topology.kubernetes.io/zone={},topology.kubernetes.io/region=local",
            node.zone
        ),
        format!("--root-dir={}", node.kubelet().display()),
        format!("--cert-dir={}", directory.join("kubelet-pki").display()),
    ];
    Ok(daemon(node, "kubelet", command, config))
}

fn kubelet_config(node: &Node, authority: &Authority) -> Result<String> {
    let directory = node.directory();
    let server = authority.kubelet_server(node.name, node.address().into())?;
    let names = directory.join("resolv.conf");
    write(&names, "")?;
    fs::create_dir_all(node.kubelet())
        .with_context(|| format!("create {}", node.kubelet().display()))?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": node.address(),
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": authority.files().certificate},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": server.certificate,
        "tlsPrivateKeyFile": server.key,
        "containerRuntimeEndpoint": format!("unix://{}", node.containerd_socket().display()),
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": format!("/{}", node.cgroup().display()),
        "enforceNodeAllocatable": [],
        "failSwapOn": false,
        // The process may lack the right to lower its score.
        "oomScoreAdj": 0,
        "clusterDNS": [DNS_SERVICE],
        "clusterDomain": "cluster.local",
        "resolvConf": names,
        "podLogsDir": directory.join("pod-logs"),
        "volumePluginDir": directory.join("volume-plugins"),
        "maxPods": 110,
        "serializeImagePulls": false,
        // A pod that runs learns of its grown volume at its next sync; by default that is a minute
        // apart.
        "syncFrequency": "10s",
        "nodeStatusUpdateFrequency": "5s",
        "nodeStatusReportFrequency": "1m",
        "nodeLeaseDurationSeconds": 20,
        "makeIPTablesUtilChains": false,
        // All nodes share one disk and one memory, of which none knows what the others use: no node
        // evicts, none deletes images.
        "evictionHard": {"memory.available": "0%", "nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"},
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
    });
    Ok(serde_json::to_string_pretty(&config)?)
}

fn proxy(node: &Node, authority: &Authority) -> Result<Daemon> {
    let kubeconfig = authority.kubeconfig(
        "system:kube-proxy",
        "system:node-proxier",
        CONTROL_PLANE.into(),
    )?;
    let mut config = json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": "nftables",
        "clientConnection": {"kubeconfig": kubeconfig},
        "hostnameOverride": node.name,
        "clusterCIDR": PODS,
        "oomScoreAdj": 0,
        // The limits are of the machine and not for us to change.
        "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
    });
    if Version::of(&node.layout)?.minor < 31 {
        config["featureGates"] = json!({"NFTablesProxyMode": true});
    }
    let path = node.directory().join("kube-proxy.yaml");
    let config = serde_json::to_string_pretty(&config)?;
    write(&path, &config)?;
    let program = node.layout.program("kube-proxy").display().to_string();
    Ok(daemon(
        node,
        "kube-proxy",
        vec![program, format!("--config={}", path.display())],
        config,
    ))
}

fn storage(node: &Node) -> Daemon {
    let kubelet = node.kubelet();
    let command = vec![
        node.layout.program("csi").display().to_string(),
        format!("-directory={}", volumes(&node.layout).display()),
        format!("-node={}", node.name),
        format!("-socket={}", kubelet.join("plugins/csi.sock").display()),
        format!("-registry={}", kubelet.join("plugins_registry").display()),
    ];
    daemon(node, "csi-node", command, String::new())
}
