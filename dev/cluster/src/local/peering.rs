//! A simulated WAN link between two clusters, like two data centres behind NAT. Pods can reach the
//! other cluster's API server and node ports at its host-facing address.
//!
//! Invariant: peering does not let a cluster open connections to the host or the internet.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::files::write;
use crate::layout::{CONTROL_PLANE, Layout};
use crate::machine::cgroup::Hierarchies;
use crate::machine::network::{ip, link_exists, set_forwarding};
use crate::machine::slots::running;
use crate::packages;
use crate::process::run;
use crate::programs::daemon::Daemon;

/// The round-trip latency that the WAN link adds.
pub const ROUND_TRIP: Duration = Duration::from_millis(30);

/// Connects or reconnects two clusters. The connection lasts until the next `up` of either cluster.
///
/// # Errors
/// The clusters are the same, one is not running, or the network cannot be configured.
pub fn peer(one: &Layout, other: &Layout) -> Result<()> {
    ensure!(
        one.name != other.name,
        "peering requires two different clusters"
    );
    if one.name < other.name {
        return peer(other, one);
    }
    ensure_wan_link(one, other)?;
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

/// Silently drops all traffic between two clusters.
///
/// # Errors
/// One of the clusters is not running, or `ip` fails.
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

/// Drops all traffic to and from one node port, until [`open_node_ports`] is called again.
///
/// # Errors
/// `nft` fails, for example because the node ports were never opened.
pub fn cut_port(layout: &Layout, port: u16) -> Result<()> {
    let rule = format!(
        "nft add rule ip peering onward meta l4proto tcp ct original proto-dst {port} drop"
    );
    run_in_control_plane(layout, &rule).map(drop)
}

/// Measures the round-trip time to the API server of `other`: the fastest of five TCP handshakes.
///
/// # Errors
/// curl cannot be installed, or the API server is unreachable.
pub fn round_trip(one: &Layout, other: &Layout) -> Result<Duration> {
    packages::ensure(&[("curl", "curl")])?;
    let server = running(other)?.api_server();
    let curl = format!(
        "curl -sSk -m 20 --noproxy * -o /dev/null -w %{{time_connect}} https://{server}:6443"
    );
    (0..5).try_fold(Duration::MAX, |fastest, _| {
        Ok(fastest.min(Duration::from_secs_f64(
            run_in_control_plane(one, &curl)?.trim().parse()?,
        )))
    })
}

/// Exposes node ports to the host and to peers through the first node, and returns their address.
///
/// # Errors
/// The cluster is not running, or NAT or forwarding cannot be configured.
pub fn open_node_ports(layout: &Layout) -> Result<std::net::Ipv4Addr> {
    let (external_address, node, network) = (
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
                ip daddr {external_address} tcp dport 30000-32767 dnat to {node}
            }}
            chain onward {{
                type filter hook forward priority filter
                oifname "uplink" ct state != established drop
            }}
            chain outward {{
                type nat hook postrouting priority srcnat
                oifname "backlot*" snat to {external_address}
                ct status dnat snat to {CONTROL_PLANE}
            }}
        }}"#
    );
    run_in_control_plane(layout, &format!("nft {rules}"))?;
    set_forwarding(&network, 1)?;
    Ok(external_address)
}

/// Creates a TAP device in each cluster and starts `wirefilter` in the first, to forward frames
/// with a delay. netem is not used, because some kernels lack it.
fn ensure_wan_link(one: &Layout, other: &Layout) -> Result<()> {
    let (local_netns, remote_netns) = (one.network(), other.network());
    let (local_device, remote_device) = (running(other)?.device(), running(one)?.device());
    if link_exists(&local_netns, &local_device)? && link_exists(&remote_netns, &remote_device)? {
        return Ok(());
    }
    packages::ensure(&[("wirefilter", "vde-wirefilter")])?;
    // `wirefilter` opens the devices itself, because pipes to it stall under load. The device URLs
    // contain colons, which `-v` treats as separators, so they are passed in files.
    for device in [&local_device, &remote_device] {
        write(&one.directory.join(device), format!("tap://{device}\n"))?;
    }
    let (delay, folder) = (ROUND_TRIP.as_millis() / 2, one.directory.display());
    // `wirefilter` exits when its input closes, which also removes the devices.
    let script = format!(
        "while [ -e /run/netns/{remote_netns} ]; do sleep 1; done | \
         wirefilter -d {delay} -v '{folder}/{local_device}:{folder}/{remote_device}'"
    );
    let forwarder = Daemon {
        owner: format!("line-{local_device}"),
        name: "wirefilter".to_owned(),
        network: local_netns.clone(),
        command: vec!["sh".to_owned(), "-c".to_owned(), script],
        configuration: String::new(),
    };
    let hierarchies = Hierarchies::detect()?;
    // An earlier process may still be connected to a deleted cluster.
    hierarchies.kill(&one.cgroup().join(&forwarder.owner))?;
    forwarder.ensure(one, &hierarchies)?;
    forwarder.wait_for(one, "its devices", Duration::from_secs(30), || {
        link_exists(&local_netns, &remote_device).unwrap_or(false)
    })?;
    ip(&format!(
        "-n {local_netns} link set {remote_device} netns {remote_netns}"
    ))
    .map(drop)
}

/// Runs a space-separated command in the control plane's network namespace.
fn run_in_control_plane(layout: &Layout, command: &str) -> Result<String> {
    let arguments = format!("--net=/run/netns/{} -- {command}", layout.network());
    run("nsenter", arguments.split(' '))
}
