//! Infrastructure outside Kubernetes: daemons in the cluster's network, and an external host with a
//! DNS server.

use std::fs;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use backlot_dev_cluster::process::{capture, run};
use backlot_dev_cluster::{CONTROL_PLANE, Layout, packages};
use serde_json::json;
use tempfile::TempDir;

use crate::cluster::Fixture;
use crate::database::Database;
use crate::kubectl::Kubectl;

/// Address of the external host.
pub const MACHINE: &str = "10.0.0.50";
/// Prefix of load balancer addresses (RFC 5737). Nodes accept them through kube-proxy rules, as
/// with a pass-through load balancer.
const BALANCERS: &str = "192.0.2";
/// `exposure.domain` of `cargo xtask install`.
const DOMAIN: &str = "db.test";
/// The newest external-dns version that builds with Go 1.26.
const EXTERNAL_DNS: &str = "v0.21.0";
/// The experimental CRDs of this release still serve the `TLSRoute` version that external-dns
/// reads.
const GATEWAY_API: &str = "sigs.k8s.io/gateway-api@v1.5.1";
/// Installed from conda-forge, because Debian has no Gateway API implementation.
const TRAEFIK: &str = "3.7.1";

/// A process in a network namespace, which is killed on drop.
pub struct Daemon(Child);

impl Daemon {
    /// Starts the process and sends its output to the cluster's log directory.
    ///
    /// # Errors
    ///
    /// Fails if a required program cannot be run or exits with an error.
    pub fn start(cluster: &Layout, name: &str, command: &mut Command) -> Result<Self> {
        let log = fs::File::create(cluster.logs().join(format!("{name}.log")))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn();
        Ok(Self(child.with_context(|| format!("start {name}"))?))
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// A command whose first argument is the program to run in this network namespace.
pub fn within(network: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/{network}"));
    command
}

fn ip(arguments: &str) -> Result<()> {
    run("ip", arguments.split(' ')).map(drop)
}

/// A host on the node network without routes to pods or Services. It runs BIND, whose zone
/// external-dns updates.
pub struct Outside {
    cluster: Layout,
    network: String,
    daemons: Vec<Daemon>,
    files: TempDir,
}

impl Outside {
    /// Creates the host and publishes DNS records for the fixture's namespace.
    ///
    /// # Errors
    ///
    /// Fails if a required program cannot be run or exits with an error.
    pub fn new(fixture: &Fixture) -> Result<Self> {
        packages::ensure(&[("named", "bind9")])?;
        let cluster = Layout::new(&fixture.cluster)?;
        let (wire, network) = (cluster.network(), format!("{}-outside", cluster.network()));
        // Remove the leftovers of a killed test.
        drop(ip(&format!("-n {wire} link delete outside")));
        drop(ip(&format!("netns delete {network}")));
        ip(&format!("netns add {network}"))?;
        let mut outside = Self {
            cluster,
            network: network.clone(),
            daemons: vec![],
            files: TempDir::new()?,
        };
        let router = outside.cluster.node("node-1")?.address();
        for arguments in [
            format!("-n {wire} link add outside type veth peer name eth0 netns {network}"),
            format!("-n {wire} link set outside master br0 up"),
            format!("-n {network} address add {MACHINE}/24 dev eth0"),
            format!("-n {network} link set eth0 up"),
            format!("-n {network} link set lo up"),
            format!("-n {network} route add {BALANCERS}.0/24 via {router}"),
        ] {
            ip(&arguments)?;
        }
        outside.daemons = vec![
            outside.bind()?,
            outside.gateway(fixture)?,
            outside.external_dns(fixture)?,
        ];
        Ok(outside)
    }

    fn bind(&self) -> Result<Daemon> {
        let folder = self.files.path();
        let zone = format!("$TTL 5\n@ SOA ns admin 1 60 60 60 5\n@ NS ns\nns A {MACHINE}\n");
        fs::write(folder.join("zone"), zone)?;
        let settings = format!(
            r#"options {{ directory "{}"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; listen-on-v6 {{ none; }}; }};
            controls {{ }};
            zone "{DOMAIN}" {{ type primary; file "zone"; allow-update {{ any; }}; allow-transfer {{ any; }}; }};"#,
            folder.display()
        );
        fs::write(folder.join("named.conf"), settings)?;
        Daemon::start(
            &self.cluster,
            "named",
            within(&self.network)
                .args(["named", "-g", "-c"])
                .arg(folder.join("named.conf")),
        )
    }

    /// Starts the Gateway that `cargo xtask install` configures, in the control plane's network
    /// namespace.
    fn gateway(&self, fixture: &Fixture) -> Result<Daemon> {
        let traefik = packages::from_conda_forge("traefik", TRAEFIK)?;
        let module = run("go", ["mod", "download", "-json", GATEWAY_API])?;
        let module: serde_json::Value = serde_json::from_str(&module)?;
        let kinds = format!(
            "{}/config/crd/experimental",
            module["Dir"].as_str().context("no module")?
        );
        for file in fs::read_dir(kinds)?
            .flatten()
            .map(|it| it.path().display().to_string())
        {
            if file.contains("k8s.io_") && !file.contains("_vap_") && !file.contains("x-k8s.io_") {
                fixture
                    .kubectl
                    .run(&["apply", "--server-side", "-f", &file])?;
            }
        }
        fixture
            .kubectl
            .run(&["wait", "crd", "--all", "--for=condition=Established"])?;
        let listener = json!({"name": "tls", "protocol": "TLS", "port": 8443, "tls": {"mode": "Passthrough"}, "allowedRoutes": {"namespaces": {"from": "All"}}});
        let objects = [
            (
                "GatewayClass",
                json!({"controllerName": "traefik.io/gateway-controller"}),
            ),
            (
                "Gateway",
                json!({"gatewayClassName": "outside", "listeners": [listener]}),
            ),
        ];
        for (kind, spec) in objects {
            let object = json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": {"name": "outside"}, "spec": spec});
            Kubectl::new("backlot-system").apply(&object.to_string())?;
        }
        let mut command = within(&self.cluster.network());
        command
            .arg(traefik)
            .env("KUBECONFIG", self.cluster.kubeconfig())
            .args([
                "--entrypoints.tls.address=:8443",
                "--global.checknewversion=false",
            ])
            .arg(format!(
                "--providers.kubernetesgateway.statusaddress.ip={CONTROL_PLANE}"
            ));
        Daemon::start(&self.cluster, "traefik", &mut command)
    }

    fn external_dns(&self, fixture: &Fixture) -> Result<Daemon> {
        let program = packages::from_go("sigs.k8s.io/external-dns", EXTERNAL_DNS)?;
        let options = format!(
            "--source=service --source=gateway-tlsroute --namespace={} --annotation-prefix=external-dns.kubernetes.io/ --policy=sync --interval=2s \
             --txt-owner-id=test --provider=rfc2136 --rfc2136-host={MACHINE} --rfc2136-port=53 --rfc2136-zone={DOMAIN} \
             --rfc2136-insecure --rfc2136-tsig-axfr --metrics-address=127.0.0.1:0",
            fixture.kubectl.namespace
        );
        let mut command = within(&self.cluster.network());
        command
            .arg(program)
            .args(options.split(' '))
            .arg("--kubeconfig")
            .arg(self.cluster.kubeconfig());
        Daemon::start(&self.cluster, "external-dns", &mut command)
    }

    /// Adds routes from the external host to the pod networks.
    ///
    /// # Errors
    ///
    /// Fails if a required program cannot be run or exits with an error.
    pub fn route_to_pods(&self) -> Result<()> {
        let mut nodes = self.cluster.nodes().into_iter();
        nodes.try_for_each(|node| {
            ip(&format!(
                "-n {} route add {} via {}",
                self.network,
                node.pods(),
                node.address()
            ))
        })
    }

    /// Assigns an address to each `LoadBalancer` Service, as a cloud provider would.
    ///
    /// # Errors
    ///
    /// Fails if a required program cannot be run or exits with an error.
    pub fn assign_load_balancer_ips(database: &Database) -> Result<()> {
        let services = database.kubectl.list(
            "services",
            &format!("backlot.dev/database={}", database.name),
        )?;
        for (index, service) in services
            .iter()
            .enumerate()
            .filter(|(_, it)| it["spec"]["type"] == "LoadBalancer")
        {
            let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": format!("{BALANCERS}.{}", index + 1)}]}}});
            let name = service["metadata"]["name"].as_str().context("no name")?;
            database.kubectl.run(&[
                "patch",
                "service",
                name,
                "--subresource=status",
                "--type=merge",
                "-p",
                &status.to_string(),
            ])?;
        }
        Ok(())
    }

    /// Runs a script with the client pod's file system and the external host's network and DNS
    /// server. The binding's `external-*` entries replace their internal counterparts.
    ///
    /// # Errors
    ///
    /// Fails if a required program cannot be run or exits with an error.
    pub fn run(&self, application: &Database, script: &str) -> Result<String> {
        let (kubectl, pod) = (&application.kubectl, application.client_pod());
        let own = kubectl.run(&["exec", pod, "--", "readlink", "/proc/1/ns/mnt"])?;
        let mut processes = fs::read_dir("/proc")?.flatten();
        let process = processes.find(|it| {
            fs::read_link(it.path().join("ns/mnt")).is_ok_and(|link| link.as_os_str() == own.trim())
        });
        let process = process.context("the pod has no process")?.file_name();
        // A private mount namespace leaves the pod unchanged.
        let script = format!(
            r"echo nameserver {MACHINE} > /tmp/resolver && mount --bind /tmp/resolver /etc/resolv.conf &&
            outside=$(mktemp -d) && cp -L /bindings/db/* $outside && cd $outside &&
            for key in external-*; do mv $key ${{key#external-}}; done && mount --bind $outside /bindings/db && {script}"
        );
        let mut command = within(&self.network);
        command
            .args(["--mount", "--pid", "--target"])
            .arg(process)
            .env("PATH", "/usr/local/bin:/usr/bin:/bin");
        capture(command.args(["unshare", "--mount", "sh", "-c", &script]))
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        self.daemons.clear();
        drop(ip(&format!("netns delete {}", self.network)));
    }
}
