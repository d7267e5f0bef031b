//! A line between two clusters, as between two data centres behind NAT: pods of each reach the other's API server and node
//! ports, at the address by which the machine knows it.
//!
//! Invariant: still nothing in a cluster opens a connection to the machine or beyond.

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

/// What the line adds to the way there and back.
pub const ROUND_TRIP: Duration = Duration::from_millis(30);

/// Connects two clusters, or connects them again. It lasts until the next `up` of either.
pub fn peer(one: &Layout, other: &Layout) -> Result<()> {
    ensure!(one.name != other.name, "name two clusters");
    if one.name < other.name {
        return peer(other, one);
    }
    lay_line(one, other)?;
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

/// Loses all from and to one node port of a cluster, until its node ports are opened again.
pub fn cut_port(layout: &Layout, port: u16) -> Result<()> {
    let rule = format!(
        "nft add rule ip peering onward meta l4proto tcp ct original proto-dst {port} drop"
    );
    within(layout, &rule).map(drop)
}

/// The shortest of some handshakes with the other's API server.
pub fn round_trip(one: &Layout, other: &Layout) -> Result<Duration> {
    packages::ensure(&[("curl", "curl")])?;
    let server = running(other)?.api_server();
    let ask = format!(
        "curl -sSk -m 20 --noproxy * -o /dev/null -w %{{time_connect}} https://{server}:6443"
    );
    (0..5).try_fold(Duration::MAX, |least, _| {
        Ok(least.min(Duration::from_secs_f64(within(one, &ask)?.trim().parse()?)))
    })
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
    within(layout, &format!("nft {rules}"))?;
    set_forwarding(&network, 1)?;
    Ok(own)
}

/// A tap device in each cluster, and a program of the first that carries frames between them, late: not every kernel has netem.
fn lay_line(one: &Layout, other: &Layout) -> Result<()> {
    let (here, there) = (one.network(), other.network());
    let (near, far) = (running(other)?.device(), running(one)?.device());
    if link_exists(&here, &near)? && link_exists(&there, &far)? {
        return Ok(());
    }
    packages::ensure(&[("wirefilter", "vde-wirefilter")])?;
    // It opens the devices itself, as pipes to it jam under load. Their addresses have colons, so files name them.
    for device in [&near, &far] {
        write(&one.directory.join(device), format!("tap://{device}\n"))?;
    }
    let (delay, folder) = (ROUND_TRIP.as_millis() / 2, one.directory.display());
    // It ends with its input, and the devices go with it.
    let script = format!(
        "while [ -e /run/netns/{there} ]; do sleep 1; done | wirefilter -d {delay} -v '{folder}/{near}:{folder}/{far}'"
    );
    let line = Daemon {
        owner: format!("line-{near}"),
        name: "wirefilter".to_owned(),
        network: here.clone(),
        command: vec!["sh".to_owned(), "-c".to_owned(), script],
        configuration: String::new(),
    };
    let hierarchies = Hierarchies::of_this_machine()?;
    // One may still lead to a cluster that is gone.
    hierarchies.kill(&one.cgroup().join(&line.owner))?;
    line.ensure(one, &hierarchies)?;
    line.wait_for(one, "its devices", Duration::from_secs(30), || {
        link_exists(&here, &far).unwrap_or(false)
    })?;
    ip(&format!("-n {here} link set {far} netns {there}")).map(drop)
}

/// Runs a command, with spaces between its words, in the network of the control plane.
fn within(layout: &Layout, command: &str) -> Result<String> {
    let all = format!("--net=/run/netns/{} -- {command}", layout.network());
    run("nsenter", all.split(' '))
}
