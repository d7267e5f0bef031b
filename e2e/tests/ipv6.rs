//! EndpointSlices follow dual-stack and IPv6-only pods, and are emptied when the Database stops.
//!
//! This test changes the pod network, so it needs the cluster to itself. Services and DNS remain
//! IPv4.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use backlot_dev_cluster::Layout;
use backlot_dev_cluster::process::capture;
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::fleet::SYSTEM;
use backlot_e2e::kubectl::{Kubectl, wait_for};
use backlot_e2e::outside::within;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_mins(3);

/// The original CNI configuration of each node, which is restored on drop.
struct PodNetwork(Vec<(PathBuf, String)>);

impl PodNetwork {
    /// Routes one IPv6 subnet to each node.
    fn prepare(cluster: &Layout) -> Result<Self> {
        let (nodes, mut originals) = (cluster.nodes(), vec![]);
        for (index, node) in nodes.iter().enumerate() {
            let run = |command: &str| capture(within(&node.network()).args(command.split(' ')));
            run("sysctl -qw net.ipv6.conf.all.forwarding=1")?;
            run(&format!("ip addr replace fd10::1{index}/64 dev eth0 nodad"))?;
            for other in (0..nodes.len()).filter(|other| *other != index) {
                run(&format!(
                    "ip route replace fd44:{other}::/64 via fd10::1{other}"
                ))?;
            }
            let path = node.directory().join("network/10-backlot.conflist");
            originals.push((path.clone(), fs::read_to_string(path)?));
        }
        Ok(Self(originals))
    }

    /// Gives new pods an IPv6 address, in addition to their IPv4 address or instead of it.
    fn enable_ipv6(&self, is_dual_stack: bool) -> Result<()> {
        for (index, (path, original)) in self.0.iter().enumerate() {
            let mut config: Value = serde_json::from_str(original)?;
            let range = json!([{"subnet": format!("fd44:{index}::/64")}]);
            for (key, entry) in [("ranges", range), ("routes", json!({"dst": "::/0"}))] {
                let entries = config["plugins"][0]["ipam"][key]
                    .as_array_mut()
                    .context(key)?;
                if !is_dual_stack {
                    entries.clear();
                }
                entries.insert(0, entry);
            }
            fs::write(path, config.to_string())?;
        }
        Ok(())
    }
}

impl Drop for PodNetwork {
    fn drop(&mut self) {
        for (path, original) in &self.0 {
            if let Err(error) = fs::write(path, original) {
                eprintln!("cannot restore {}: {error}", path.display());
            }
        }
    }
}

fn restart_operator() -> Result<()> {
    let (kubectl, name) = (Kubectl::new(SYSTEM), "deployment/backlot-operator");
    kubectl.run(&["rollout", "restart", name])?;
    kubectl
        .run(&["rollout", "status", name, "--timeout=5m"])
        .map(drop)
}

/// Waits until the leader's slice has this address family and number of endpoints.
fn wait_for_slice(kubectl: &Kubectl, family: &str, endpoints: usize) -> Result<Value> {
    wait_for(&format!("{endpoints} {family} endpoints"), TIMEOUT, || {
        let slice = kubectl.get("endpointslice", "db")?.context("no slice")?;
        let count = slice["endpoints"].as_array().map_or(0, Vec::len);
        ensure!(
            slice["addressType"] == family && count == endpoints,
            "{slice}"
        );
        Ok(Some(slice))
    })
}

fn stop(database: &Database, family: &str) -> Result<()> {
    let kubectl = &database.kubectl;
    database.edit(&json!({"stopped": true}))?;
    wait_for("the Database is stopped", TIMEOUT, || {
        Ok(database.condition("Ready")?.filter(|it| it.1 == "Stopped"))
    })?;
    wait_for_slice(kubectl, family, 0)?;
    let read_only = kubectl.get("endpointslice", "db-ro")?.unwrap_or_default();
    ensure!(read_only["endpoints"][0].is_null(), "{read_only}");
    Ok(())
}

#[test]
fn routes_follow_the_address_family_of_pods() -> Result<()> {
    for profile in profiles()? {
        let Some(fixture) = fixture(&format!("ipv6-{}", profile.class))? else {
            return Ok(());
        };
        let (kubectl, cluster) = (&fixture.kubectl, Layout::new(&fixture.cluster)?);
        let network = PodNetwork::prepare(&cluster)?;
        network.enable_ipv6(true)?;
        // The operator needs IPv4 for the API server, and IPv6 for the member.
        restart_operator()?;
        let database = Database::new(kubectl, "db", &profile);
        kubectl.apply(&database.manifest(1).to_string())?;
        database.wait_ready(1)?;
        // Kubernetes manages the slices of a type without a leader.
        if database.leader()?.is_some() {
            wait_for_slice(kubectl, "IPv4", 1)?;
            stop(&database, "IPv4")?;

            network.enable_ipv6(false)?;
            database.edit(&json!({"stopped": false}))?;
            let slice = wait_for_slice(kubectl, "IPv6", 1)?;
            database.wait_ready(1)?;
            let address = slice["endpoints"][0]["addresses"][0]
                .as_str()
                .context("no address")?;
            let ports = slice["ports"].as_array().context("no ports")?;
            let connects = |port: &Value| {
                let script = format!(": </dev/tcp/{address}/{}", port["port"]);
                capture(within(&cluster.nodes()[0].network()).args(["bash", "-c", &script])).is_ok()
            };
            ensure!(
                ports.iter().any(connects),
                "the engine does not listen on {address}"
            );
            stop(&database, "IPv6")?;
        }
        drop(network);
        fixture.clean_up()?;
    }
    Ok(())
}
