//! Bringing a cluster up: every step makes what is absent and leaves what is there, so it heals a
//! cluster as it founds one.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::files::{exclusive_for_long, write};
use crate::kubectl::Kubectl;
use crate::layout::{Layout, NODES, checkout};
use crate::local::readiness::{Leases, nodes_ready, wait_for};
use crate::machine::cgroup::Hierarchies;
use crate::machine::slots::Slot;
use crate::machine::{network, requirements, shared};
use crate::programs::certificates::{ADMINISTRATORS, Authority};
use crate::programs::control_plane::{ControlPlane, OWNER, Options};
use crate::programs::daemon::Started;
use crate::programs::images::PodImage;
use crate::programs::node::NodePrograms;
use crate::programs::version::Version;
use crate::programs::{build, sources};
use crate::progress::{note, seconds, step};

/// A cluster whose configuration is written: what can be started and asked for its state.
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

/// Starts the cluster, or whatever of it does not run.
pub fn up(layout: &Layout, options: Options) -> Result<()> {
    let started = Instant::now();
    println!("Cluster {} in {}", layout.name, layout.directory.display());
    let changes = requirements::check()?;
    if !layout.directory.exists() {
        print!("{changes}");
    }
    let _lock = hold(layout)?;
    let version = Version::of(layout)?;
    let programs = sources::cluster_programs(version, options)?;
    let slot = Slot::take(layout)?;
    sources::link_all(&programs, &layout.programs())?;
    version.record(layout)?;
    shared::remember()?;
    let cluster = configure(layout, slot, options)?;
    step("network namespaces", || {
        network::ensure_control_plane(layout, slot)
    })?;
    cluster.control_plane.start(layout, &cluster.hierarchies)?;
    let kubectl = layout.kubectl();
    let before = Leases::read(&kubectl)?;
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
            Ok(before.renewed(&kubectl, &started_nodes)? && nodes_ready(&kubectl)?)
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
    // A test run removes the cluster, and the logs with it.
    .inspect_err(|_| daemons().for_each(|daemon| eprintln!("{}", daemon.end_of_log(layout))))
}

/// Lets one run at a time change the cluster.
pub fn hold(layout: &Layout) -> Result<fs::File> {
    // Beside the folder and not in it, since `down` removes the folder.
    exclusive_for_long(&layout.directory.with_extension("lock"))
}

/// Writes certificates and configuration.
pub fn configure(layout: &Layout, slot: Slot, options: Options) -> Result<Configured> {
    let hierarchies = Hierarchies::of_this_machine()?;
    hierarchies.create(&layout.cgroup().join(OWNER))?;
    let authority = Authority::open(layout)?;
    let context = format!("backlot-{}", layout.name);
    let kubeconfig = authority.kubeconfig_text(
        "admin",
        "backlot:admin",
        ADMINISTRATORS,
        slot.api_server().into(),
        &context,
    )?;
    write(&layout.kubeconfig(), kubeconfig)?;
    let image = PodImage::ensure(layout)?;
    let control_plane = ControlPlane::configure(layout, &authority, slot, options)?;
    let nodes = layout
        .nodes()
        .iter()
        .map(|node| NodePrograms::configure(node, &authority, &image))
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
    wait_for(
        "the definitions of snapshots",
        Duration::from_mins(1),
        || {
            Ok(kubectl
                .run(&["wait", "--for=condition=Established", classes])
                .is_ok())
        },
    )?;
    kubectl.apply(&folder.join("snapshots.yaml"))
}
