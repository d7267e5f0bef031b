//! A container registry with TLS and a login, reachable from this machine and from a local cluster.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::{capture, run};
use backlot_dev_cluster::{CONTROL_PLANE, Layout, packages};
use serde_json::json;

use crate::kubectl::{Kubectl, wait_for};

/// The registry's only user.
pub const USER: &str = "publisher";
/// The password of the registry user [`USER`].
pub const PASSWORD: &str = "not-for-production";

/// A running `docker-registry`, which is stopped on drop. Its files are removed with the cluster.
pub struct Registry {
    /// `ADDRESS:PORT`.
    pub host: String,
    /// The self-signed certificate.
    pub certificate: PathBuf,
    process: Child,
}

impl Registry {
    /// Starts the registry in the control plane's network namespace, and makes the nodes trust it.
    ///
    /// # Errors
    ///
    /// Fails if a setup command fails or the registry does not listen within a minute.
    pub fn start(cluster: &Layout) -> Result<Self> {
        packages::ensure(&[
            ("docker-registry", "docker-registry"),
            ("htpasswd", "apache2-utils"),
            ("openssl", "openssl"),
        ])?;
        let address = control_plane_address(cluster)?;
        let host = format!("{address}:5000");
        for node in cluster.nodes() {
            let route = format!(
                "-n {} route replace {address} via {CONTROL_PLANE}",
                node.network()
            );
            run("ip", route.split(' '))?;
        }
        let (folder, trusted) = (
            cluster.directory.join("registry"),
            cluster.registries().join(&host),
        );
        fs::create_dir_all(&folder)?;
        fs::create_dir_all(&trusted)?;
        let certificate = trusted.join("ca.crt");
        let request = format!(
            "req -x509 -newkey rsa:2048 -nodes -subj /CN=registry -addext subjectAltName=IP:{address} -keyout key.pem -out"
        );
        capture(
            Command::new("openssl")
                .current_dir(&folder)
                .args(request.split(' '))
                .arg(&certificate),
        )?;
        fs::write(
            folder.join("htpasswd"),
            run("htpasswd", ["-Bbn", USER, PASSWORD])?,
        )?;
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": folder.join("data")}},
            "http": {"addr": host, "tls": {"certificate": certificate, "key": "key.pem"}},
            "auth": {"htpasswd": {"realm": "test", "path": "htpasswd"}},
        });
        fs::write(folder.join("config.json"), config.to_string())?;
        let log = File::create(cluster.logs().join("registry.log"))?;
        let process = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", cluster.network()))
            .args(["docker-registry", "serve", "config.json"])
            .current_dir(&folder)
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let registry = Self {
            host,
            certificate,
            process,
        };
        wait_for("the registry", Duration::from_mins(1), || {
            Ok(Some(TcpStream::connect(&registry.host)?))
        })?;
        Ok(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The address at which this machine reaches the control plane.
fn control_plane_address(cluster: &Layout) -> Result<String> {
    let kubectl = Kubectl::with(cluster.environment(), "default");
    let url = kubectl.run(&[
        "config",
        "view",
        "-o=jsonpath={.clusters[0].cluster.server}",
    ])?;
    let (address, _) = url
        .trim_start_matches("https://")
        .split_once(':')
        .context("the API server's URL has no port")?;
    Ok(address.to_owned())
}
