//! A node's daemons: containerd, the kubelet, kube-proxy, the NetworkPolicy controller and the CSI
//! node plugin. They run in the node's network namespace and cgroup.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::files::write;
use crate::layout::{CONTROL_PLANE, DNS_SERVICE, Node, PODS, SERVICES};
use crate::machine::cgroup::Hierarchies;
use crate::machine::requirements::network_plugins;
use crate::machine::{mounts, network, shared};
use crate::programs::certificates::{ADMINISTRATORS, CertificateAuthority};
use crate::programs::control_plane::{is_listening, volumes};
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
    network_policy: Daemon,
    storage: Daemon,
}

const KUBELET_PORT: u16 = 10250;

impl NodePrograms {
    /// Writes the configuration files and defines the daemons, without starting them.
    ///
    /// # Errors
    /// The CNI plugins are missing, or a certificate or configuration file cannot be created.
    pub fn configure(node: &Node, ca: &CertificateAuthority, image: &PodImage) -> Result<Self> {
        write_cni_config(node)?;
        Ok(Self {
            node: node.clone(),
            containerd: containerd(node, image)?,
            kubelet: kubelet(node, ca)?,
            proxy: proxy(node, ca)?,
            network_policy: network_policy(node, ca)?,
            storage: storage(node),
        })
    }

    /// Starts any stopped daemons without affecting running containers. Returns whether the kubelet
    /// had to be started.
    ///
    /// # Errors
    /// The node's network, cgroup or sandbox image cannot be set up, or a daemon fails to start.
    pub fn start(&self, hierarchies: &Hierarchies, image: &PodImage) -> Result<Started> {
        let (node, layout) = (&self.node, &self.node.layout);
        if hierarchies.members(&node.cgroup()).is_empty() {
            // The node has no processes. Clear any runtime state from its previous run.
            crash(node, hierarchies)?;
        }
        network::ensure_node(node)?;
        network::connect(node)?;
        hierarchies.create(&node.cgroup())?;
        share_pod_networks(node)?;
        self.containerd.ensure(layout, hierarchies)?;
        let is_up = || ctr(node, &["version"]).is_ok();
        self.containerd
            .wait_for(layout, "readiness", Duration::from_secs(30), is_up)?;
        image.ensure_on(node)?;
        self.proxy.ensure(layout, hierarchies)?;
        let started = self.kubelet.ensure(layout, hierarchies)?;
        for _ in 0..60 {
            if is_listening(&node.network(), KUBELET_PORT) {
                break;
            }
            thread::sleep(Duration::from_millis(250));
            // The kubelet exits if containerd is still recovering earlier containers. Restart it.
            self.kubelet.ensure(layout, hierarchies)?;
        }
        self.storage.ensure(layout, hierarchies)?;
        self.network_policy.ensure(layout, hierarchies)?;
        Ok(started)
    }

    /// Returns all daemons of the node.
    pub fn daemons(&self) -> [&Daemon; 5] {
        [
            &self.containerd,
            &self.kubelet,
            &self.proxy,
            &self.network_policy,
            &self.storage,
        ]
    }
}

/// Makes containerd mount the pods' network namespaces in a shared directory, so that a DaemonSet
/// can see and enter them.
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

/// Removes a node's processes, mounts and pod networks as a power failure would. Its data is kept.
///
/// # Errors
/// A process, mount or runtime file cannot be removed.
pub fn crash(node: &Node, hierarchies: &Hierarchies) -> Result<()> {
    hierarchies.kill(&node.cgroup())?;
    mounts::release(&node.directory())?;
    let pod_networks = node.layout.pod_networks().join(node.name);
    mounts::release(&pod_networks)?;
    if pod_networks.exists() {
        fs::remove_dir_all(&pod_networks)?;
    }
    shared::remove_node_files(node)?;
    // On a real node, these files do not survive a reboot.
    let directory = node.directory();
    for runtime_file in [
        "containerd-state",
        "runc",
        "containerd.sock",
        "containerd.sock.ttrpc",
    ] {
        let path = directory.join(runtime_file);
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

/// Writes the CNI configuration. Pods use point-to-point links instead of a bridge, so that all
/// traffic is routed by the node and passes kube-proxy's rules.
fn write_cni_config(node: &Node) -> Result<()> {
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

fn kubelet(node: &Node, ca: &CertificateAuthority) -> Result<Daemon> {
    let directory = node.directory();
    let user = format!("system:node:{}", node.name);
    let kubeconfig = ca.kubeconfig(&user, "system:nodes", CONTROL_PLANE.into())?;
    let path = directory.join("kubelet.yaml");
    let config = kubelet_config(node, ca)?;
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

fn kubelet_config(node: &Node, ca: &CertificateAuthority) -> Result<String> {
    let directory = node.directory();
    let server = ca.kubelet_server(node.name, node.address().into())?;
    let resolv_conf = directory.join("resolv.conf");
    write(&resolv_conf, "")?;
    fs::create_dir_all(node.kubelet())
        .with_context(|| format!("create {}", node.kubelet().display()))?;
    let config = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "address": node.address(),
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": ca.files().certificate},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": server.certificate,
        "tlsPrivateKeyFile": server.key,
        "containerRuntimeEndpoint": format!("unix://{}", node.containerd_socket().display()),
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": format!("/{}", node.cgroup().display()),
        "enforceNodeAllocatable": [],
        "failSwapOn": false,
        // The kubelet may lack the permission to lower its OOM score.
        "oomScoreAdj": 0,
        "clusterDNS": [DNS_SERVICE],
        "clusterDomain": "cluster.local",
        "resolvConf": resolv_conf,
        "podLogsDir": directory.join("pod-logs"),
        "volumePluginDir": directory.join("volume-plugins"),
        "maxPods": 110,
        "serializeImagePulls": false,
        // A running pod sees an expanded volume at its next sync. The default interval is a minute.
        "syncFrequency": "10s",
        "nodeStatusUpdateFrequency": "5s",
        "nodeStatusReportFrequency": "1m",
        "nodeLeaseDurationSeconds": 20,
        "makeIPTablesUtilChains": false,
        // Disable eviction and image garbage collection: the nodes share the host's disk and
        // memory, and cannot account for each other's usage.
        "evictionHard": {"memory.available": "0%", "nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"},
        "imageGCHighThresholdPercent": 100,
        "imageGCLowThresholdPercent": 99,
    });
    Ok(serde_json::to_string_pretty(&config)?)
}

fn proxy(node: &Node, ca: &CertificateAuthority) -> Result<Daemon> {
    let kubeconfig = ca.kubeconfig(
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
        // The conntrack limits apply to the whole host, so kube-proxy must not change them.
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

fn network_policy(node: &Node, ca: &CertificateAuthority) -> Result<Daemon> {
    let name = "network-policy";
    let kubeconfig = ca.kubeconfig(name, ADMINISTRATORS, CONTROL_PLANE.into())?;
    let command = vec![
        node.layout.program(name).display().to_string(),
        format!("-kubeconfig={}", kubeconfig.display()),
        format!("-node={}", node.name),
        format!("-services={SERVICES}"),
    ];
    Ok(daemon(node, name, command, String::new()))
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
