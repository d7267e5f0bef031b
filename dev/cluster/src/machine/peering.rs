//! A line between two clusters, as between two data centres behind NAT: pods of each reach the other's API server and node
//! ports, at the address by which the machine knows it.
//!
//! Invariant: still nothing in a cluster opens a connection to the machine or beyond.

use anyhow::{Result, ensure};

use super::network::{ip, link_exists, set_forwarding};
use super::slots::running;
use crate::layout::{CONTROL_PLANE, Layout};
use crate::process::run;

/// Connects two clusters, or connects them again. It lasts until the next `up` of either.
pub fn peer(one: &Layout, other: &Layout) -> Result<()> {
    ensure!(one.name != other.name, "name two clusters");
    let (here, there, device) = (one.network(), other.network(), running(other)?.device());
    if !link_exists(&here, &device)? {
        ip(&format!(
            "-n {here} link add {device} type veth peer name {} netns {there}",
            running(one)?.device()
        ))?;
    }
    for (from, to) in [(one, running(other)?), (other, running(one)?)] {
        open_node_ports(from)?;
        let (network, device, address) = (from.network(), to.device(), to.api_server());
        ip(&format!("-n {network} link set {device} up"))?;
        ip(&format!(
            "-n {network} route replace {address} dev {device} src {}",
            running(from)?.api_server()
        ))?;
        for node in from.nodes() {
            ip(&format!(
                "-n {} route replace {address} via {CONTROL_PLANE}",
                node.network()
            ))?;
        }
    }
    Ok(())
}

/// Loses all between two clusters, without telling them.
pub fn cut(one: &Layout, other: &Layout) -> Result<()> {
    for (from, to) in [(one, other), (other, one)] {
        ip(&format!(
            "-n {} route replace blackhole {}",
            from.network(),
            running(to)?.api_server()
        ))?;
    }
    Ok(())
}

/// Lets the machine and peers reach node ports through the first node; answers at which address.
pub fn open_node_ports(layout: &Layout) -> Result<std::net::Ipv4Addr> {
    let (own, node, network) = (
        running(layout)?.api_server(),
        layout.node("node-1")?.address(),
        layout.network(),
    );
    let rules = format!(
        r#"add table ip peering
        flush table ip peering
        table ip peering {{
            chain inward {{
                type nat hook prerouting priority dstnat
                ip daddr {own} tcp dport 30000-32767 dnat to {node}
            }}
            chain onward {{
                type filter hook forward priority filter
                oifname "uplink" ct state != established drop
            }}
            chain outward {{
                type nat hook postrouting priority srcnat
                oifname "backlot*" snat to {own}
                ct status dnat snat to {CONTROL_PLANE}
            }}
        }}"#
    );
    run(
        "nsenter",
        [&format!("--net=/run/netns/{network}"), "--", "nft", &rules],
    )?;
    set_forwarding(&network, 1)?;
    Ok(own)
}
