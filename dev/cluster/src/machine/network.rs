//! The cluster's isolated network: network namespaces connected by a bridge.
//!
//! The bridge is in the control plane's namespace, and a veth pair attaches each node to it.
//! Another veth pair connects to the host, for kubectl. That pair forwards no traffic and no
//! namespace has a default route, so the cluster cannot reach external networks. All functions are
//! idempotent.

use std::path::Path;

use anyhow::Result;

use crate::layout::{CONTROL_PLANE, Layout, Node, SERVICES};
use crate::machine::slots::Slot;
use crate::process::run;

/// Creates the control plane's namespace and its veth pair to the host.
///
/// # Errors
/// `ip` or `sysctl` fails.
pub fn ensure_control_plane(layout: &Layout, slot: Slot) -> Result<()> {
    let network = layout.network();
    ensure_namespace(&network)?;
    if !link_exists(&network, "br0")? {
        ip(&format!("-n {network} link add br0 type bridge"))?;
    }
    ip(&format!(
        "-n {network} address replace {CONTROL_PLANE}/24 dev br0"
    ))?;
    ip(&format!("-n {network} link set br0 up"))?;
    let device = slot.device();
    if !link_exists(&network, "uplink")? {
        // The host's end of the pair may be left over from a deleted namespace.
        let _ = ip(&format!("link delete {device}"));
        ip(&format!(
            "link add {device} type veth peer name uplink netns {network}"
        ))?;
    }
    ip(&format!(
        "-n {network} address replace {}/30 dev uplink",
        slot.api_server()
    ))?;
    ip(&format!("-n {network} link set uplink up"))?;
    ip(&format!(
        "address replace {}/30 dev {device}",
        slot.machine()
    ))?;
    ip(&format!("link set {device} up"))?;
    set_forwarding(&network, 0)
}

/// Creates a node's namespace and attaches it to the bridge.
///
/// # Errors
/// `ip` or `sysctl` fails.
pub fn ensure_node(node: &Node) -> Result<()> {
    let (outer, inner) = (node.layout.network(), node.network());
    ensure_namespace(&inner)?;
    if !link_exists(&inner, "eth0")? {
        let _ = ip(&format!("-n {outer} link delete {}", node.name));
        ip(&format!(
            "-n {outer} link add {} type veth peer name eth0 netns {inner}",
            node.name
        ))?;
    }
    ip(&format!("-n {outer} link set {} master br0", node.name))?;
    ip(&format!(
        "-n {inner} address replace {}/24 dev eth0",
        node.address()
    ))?;
    set_forwarding(&inner, 1)
}

/// Brings a node's link up and restores its routes, which are lost when the link goes down.
///
/// # Errors
/// `ip` fails.
pub fn connect(node: &Node) -> Result<()> {
    let (outer, inner) = (node.layout.network(), node.network());
    ip(&format!("-n {outer} link set {} up", node.name))?;
    ip(&format!("-n {inner} link set eth0 up"))?;
    ip(&format!(
        "-n {outer} route replace {} via {}",
        node.pods(),
        node.address()
    ))?;
    // Processes on the node need a route to the Service CIDR, because kube-proxy's rules rewrite
    // the destination only after a successful route lookup.
    ip(&format!(
        "-n {inner} route replace {SERVICES} via {CONTROL_PLANE}"
    ))?;
    set_routes(node, |other| {
        format!("{} via {}", other.pods(), other.address())
    })
}

/// Silently drops traffic from `node` to pods on other nodes.
///
/// # Errors
/// `ip` fails.
pub fn mute(node: &Node) -> Result<()> {
    set_routes(node, |other| format!("blackhole {}", other.pods()))
}

/// Sets the node's routes to the pod CIDRs of the other nodes.
fn set_routes(node: &Node, route: impl Fn(&Node) -> String) -> Result<()> {
    let nodes = node.layout.nodes();
    let mut others = nodes.iter().filter(|other| other.name != node.name);
    others.try_for_each(|other| {
        let (inner, route) = (node.network(), route(other));
        ip(&format!("-n {inner} route replace {route}")).map(drop)
    })
}

/// Disconnects a node by taking its bridge port down.
///
/// # Errors
/// `ip` fails.
pub fn disconnect(node: &Node) -> Result<()> {
    ip(&format!(
        "-n {} link set {} down",
        node.layout.network(),
        node.name
    ))
    .map(drop)
}

/// Removes the cluster's network namespaces and their veth pairs.
///
/// # Errors
/// `ip` fails.
pub fn remove(layout: &Layout, slot: Option<Slot>) -> Result<()> {
    if let Some(slot) = slot
        && Path::new("/sys/class/net").join(slot.device()).exists()
    {
        ip(&format!("link delete {}", slot.device()))?;
    }
    existing(layout)
        .iter()
        .try_for_each(|name| ip(&format!("netns delete {name}")).map(drop))
}

/// The namespaces of the cluster that exist.
pub fn existing(layout: &Layout) -> Vec<String> {
    let mut names: Vec<String> = layout.nodes().iter().map(Node::network).collect();
    names.push(layout.network());
    names.retain(|name| namespace_exists(name));
    names
}

fn namespace_exists(name: &str) -> bool {
    Path::new("/run/netns").join(name).exists()
}

fn ensure_namespace(name: &str) -> Result<()> {
    if namespace_exists(name) && ip(&format!("-n {name} link show lo")).is_err() {
        // After a crash of the machine, or of `ip netns add`, only the empty file is left.
        ip(&format!("netns delete {name}"))?;
    }
    if !namespace_exists(name) {
        ip(&format!("netns add {name}"))?;
    }
    ip(&format!("-n {name} link set lo up")).map(drop)
}

/// Whether `device` exists in the network namespace `network`.
///
/// # Errors
/// `ip` fails, for example because the namespace does not exist.
pub fn link_exists(network: &str, device: &str) -> Result<bool> {
    let links = ip(&format!("-n {network} -o link show"))?;
    Ok(links.lines().any(|line| {
        let name = line.split(": ").nth(1).unwrap_or_default();
        name.split('@').next() == Some(device)
    }))
}

/// Sets `net.ipv4.ip_forward` in `network`. The setting must be written from inside that namespace.
///
/// # Errors
/// `nsenter` or `sysctl` fails.
pub fn set_forwarding(network: &str, value: u8) -> Result<()> {
    let network = format!("--net=/run/netns/{network}");
    let setting = format!("net/ipv4/ip_forward={value}");
    run("nsenter", [&network, "--", "sysctl", "-q", "-w", &setting]).map(drop)
}

/// Runs `ip` with arguments that are separated by single spaces.
///
/// # Errors
/// `ip` cannot be started or fails.
pub fn ip(arguments: &str) -> Result<String> {
    run("ip", arguments.split(' '))
}
