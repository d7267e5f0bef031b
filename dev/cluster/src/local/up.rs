//! Starts a cluster. Every step is idempotent, so the same code creates and repairs a cluster.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::files::{lock_exclusive_with_notice, write};
use crate::kubectl::Kubectl;
use crate::layout::{Layout, NODES, checkout};
use crate::local::readiness::{Leases, nodes_ready, wait_for};
use crate::machine::cgroup::Hierarchies;
use crate::machine::slots::Slot;
use crate::machine::{network, requirements, shared};
use crate::programs::certificates::{ADMINISTRATORS, CertificateAuthority};
use crate::programs::control_plane::{ControlPlane, OWNER, Options};
use crate::programs::daemon::Started;
use crate::programs::images::PodImage;
use crate::programs::node::NodePrograms;
use crate::programs::version::Version;
use crate::programs::{build, sources};
use crate::progress::{note, seconds, step};

/// The components of a cluster whose configuration files have been written.
#[derive(Debug)]
pub struct Configured {
    /// The control groups of this machine.
    pub hierarchies: Hierarchies,
    /// The image that the nodes need.
    pub image: PodImage,
    /// The control plane.
    pub control_plane: ControlPlane,
    /// The nodes.
    pub nodes: Vec<NodePrograms>,
}

/// Starts the cluster, or restarts its stopped components.
///
/// # Errors
/// The host fails the preflight check, or a component fails to build, start or become ready.
pub fn up(layout: &Layout, options: Options) -> Result<()> {
    let started = Instant::now();
    println!("Cluster {} in {}", layout.name, layout.directory.display());
    let changes = requirements::check()?;
    if !layout.directory.exists() {
        print!("{changes}");
    }
    let _lock = lock_cluster(layout)?;
    let version = Version::of(layout)?;
    let programs = sources::cluster_programs(version, options)?;
    let slot = Slot::take(layout)?;
    sources::link_all(&programs, &layout.programs())?;
    version.record(layout)?;
    shared::save_sysctls()?;
    let cluster = configure(layout, slot, options)?;
    step("network namespaces", || {
        network::ensure_control_plane(layout, slot)
    })?;
    cluster.control_plane.start(layout, &cluster.hierarchies)?;
    let kubectl = layout.kubectl();
    let initial_leases = Leases::read(&kubectl)?;
    let started_nodes = step("nodes: containerd, kubelet and kube-proxy", || {
        let mut started_nodes = Vec::new();
        for (programs, (name, _)) in cluster.nodes.iter().zip(NODES) {
            if programs.start(&cluster.hierarchies, &cluster.image)? == Started::Now {
                started_nodes.push(name);
            }
        }
        Ok(started_nodes)
    })?;
    step("DNS and StorageClasses", || {
        apply_manifests(layout, &kubectl)
    })?;
    cluster
        .control_plane
        .start_addons(layout, &cluster.hierarchies)?;
    step("nodes ready", || {
        supervise_nodes(layout, &cluster, || {
            Ok(initial_leases.renewed(&kubectl, &started_nodes)? && nodes_ready(&kubectl)?)
        })
    })?;
    note(&format!(
        "ready after {}; to use it:  eval \"$(cargo xtask cluster env --name {})\"",
        seconds(started.elapsed()),
        layout.name
    ));
    Ok(())
}

/// Restarts node programs that exit, as a service manager would, until `ready` holds.
///
/// A kubelet can exit after it has opened its port. For example, all kubelets of a machine replace
/// the same device plugin socket when they start.
fn supervise_nodes(
    layout: &Layout,
    cluster: &Configured,
    ready: impl Fn() -> Result<bool>,
) -> Result<()> {
    let daemons = || cluster.nodes.iter().flat_map(NodePrograms::daemons);
    wait_for(
        "nodes and their storage drivers",
        Duration::from_mins(2),
        || {
            daemons()
                .try_for_each(|daemon| daemon.restart_if_exited(layout, &cluster.hierarchies))?;
            ready()
        },
    )
    // Print the logs now, because a test run deletes them together with the cluster.
    .inspect_err(|_| daemons().for_each(|daemon| eprintln!("{}", daemon.log_tail(layout))))
}

/// Locks the cluster against concurrent changes until the returned file is dropped.
///
/// # Errors
/// The lock file cannot be created or locked.
pub fn lock_cluster(layout: &Layout) -> Result<fs::File> {
    // The lock file is outside the cluster's directory, because `down` removes that directory.
    lock_exclusive_with_notice(&layout.directory.with_extension("lock"))
}

/// Writes certificates and configuration.
///
/// # Errors
/// A cgroup, certificate, configuration file or the sandbox image cannot be created.
pub fn configure(layout: &Layout, slot: Slot, options: Options) -> Result<Configured> {
    let hierarchies = Hierarchies::detect()?;
    hierarchies.create(&layout.cgroup().join(OWNER))?;
    let ca = CertificateAuthority::open(layout)?;
    let context = format!("backlot-{}", layout.name);
    let kubeconfig = ca.kubeconfig_text(
        "admin",
        "backlot:admin",
        ADMINISTRATORS,
        slot.api_server().into(),
        &context,
    )?;
    write(&layout.kubeconfig(), kubeconfig)?;
    let image = PodImage::ensure(layout)?;
    let control_plane = ControlPlane::configure(layout, &ca, slot, options)?;
    let nodes = layout
        .nodes()
        .iter()
        .map(|node| NodePrograms::configure(node, &ca, &image))
        .collect::<Result<_>>()?;
    Ok(Configured {
        hierarchies,
        image,
        control_plane,
        nodes,
    })
}

fn apply_manifests(layout: &Layout, kubectl: &Kubectl) -> Result<()> {
    let folder = checkout().join("dev/manifests");
    kubectl.apply(&folder.join("dns.yaml"))?;
    kubectl.apply(&folder.join("storage.yaml"))?;
    let definitions = layout.program(build::SNAPSHOT_DEFINITIONS);
    if !definitions.exists() {
        // The cluster has basic storage only.
        return Ok(());
    }
    kubectl.apply(&definitions)?;
    let classes = "crd/volumesnapshotclasses.snapshot.storage.k8s.io";
    wait_for("the volume snapshot CRDs", Duration::from_mins(1), || {
        Ok(kubectl
            .run(&["wait", "--for=condition=Established", classes])
            .is_ok())
    })?;
    kubectl.apply(&folder.join("snapshots.yaml"))
}
