//! The control plane: etcd, the API server, the controller manager and the scheduler. DNS and the
//! storage controllers also run here, because they need no node.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::files::write;
use crate::layout::{CONTROL_PLANE, Layout, SERVICES};
use crate::machine::cgroup::Hierarchies;
use crate::machine::slots::Slot;
use crate::process::run;
use crate::programs::certificates::{ADMINISTRATORS, CertificateAuthority};
use crate::programs::daemon::Daemon;
use crate::progress::step;

/// The [`Daemon::owner`] of the control plane's programs.
pub const OWNER: &str = "control-plane";

/// Options for starting the control plane.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Options {
    /// Enable fsync in etcd. Writes are slower but survive a power failure.
    #[arg(long)]
    pub fsync: bool,
    /// Do not build or start volume expansion and snapshots. A later `up` without this adds them.
    #[arg(long)]
    pub basic_storage: bool,
}

/// The daemons of the control plane.
#[derive(Debug)]
pub struct ControlPlane {
    etcd: Daemon,
    /// The API server.
    pub api_server: Daemon,
    controllers: [Daemon; 2],
    dns: Daemon,
    storage: Vec<Daemon>,
}

impl ControlPlane {
    /// Writes the configuration files and defines the daemons, without starting them.
    ///
    /// # Errors
    /// A certificate or configuration file cannot be created.
    pub fn configure(
        layout: &Layout,
        ca: &CertificateAuthority,
        slot: Slot,
        options: Options,
    ) -> Result<Self> {
        Ok(Self {
            etcd: etcd(layout, options),
            api_server: api_server(layout, ca, slot.api_server().into())?,
            controllers: [controller_manager(layout, ca)?, scheduler(layout, ca)?],
            dns: dns(layout, ca)?,
            storage: storage(layout, ca)?,
        })
    }

    /// Starts etcd, the API server, the controller manager and the scheduler.
    ///
    /// # Errors
    /// A daemon fails to start or to become ready.
    pub fn start(&self, layout: &Layout, hierarchies: &Hierarchies) -> Result<()> {
        step("etcd", || {
            self.etcd.ensure(layout, hierarchies)?;
            self.etcd
                .wait_for(layout, "the client port", Duration::from_mins(1), || {
                    is_listening(&layout.network(), 2379)
                })
        })?;
        step("kube-apiserver", || {
            self.api_server.ensure(layout, hierarchies)?;
            // An earlier `pause-api` may have left the API server suspended.
            if let Some(pid) = self.api_server.pid(layout) {
                kill(Pid::from_raw(pid), Signal::SIGCONT)?;
            }
            let kubectl = layout.kubectl();
            let ready = || {
                kubectl
                    .run(&["get", "--raw=/readyz", "--request-timeout=5s"])
                    .is_ok()
            };
            self.api_server
                .wait_for(layout, "readiness", Duration::from_mins(2), ready)
        })?;
        step("kube-controller-manager and kube-scheduler", || {
            self.controllers
                .iter()
                .try_for_each(|daemon| daemon.ensure(layout, hierarchies).map(drop))
        })
    }

    /// Starts DNS and the storage controllers.
    ///
    /// # Errors
    /// A daemon fails to start or to become ready.
    pub fn start_addons(&self, layout: &Layout, hierarchies: &Hierarchies) -> Result<()> {
        step("CoreDNS", || {
            self.dns.ensure(layout, hierarchies)?;
            self.dns
                .wait_for(layout, "the readiness port", Duration::from_mins(1), || {
                    is_listening(&layout.network(), 8181)
                })
        })?;
        step("storage: driver and its controllers", || {
            for daemon in &self.storage {
                daemon.ensure(layout, hierarchies)?;
                if daemon.name == "csi-controller" {
                    let socket = layout.directory.join("csi/controller.sock");
                    daemon.wait_for(layout, "the socket", Duration::from_secs(20), || {
                        socket.exists()
                    })?;
                }
            }
            Ok(())
        })
    }

    /// Returns all daemons of the control plane.
    pub fn daemons(&self) -> Vec<&Daemon> {
        let mut all = vec![&self.etcd, &self.api_server, &self.dns];
        all.extend(&self.controllers);
        all.extend(&self.storage);
        all
    }
}

/// Whether a process listens on the TCP port `port` in the network namespace `network`.
pub fn is_listening(network: &str, port: u16) -> bool {
    let listening = run(
        "nsenter",
        [
            &format!("--net=/run/netns/{network}"),
            "--",
            "ss",
            "-Hltn",
            &format!("sport = :{port}"),
        ],
    );
    listening.is_ok_and(|lines| !lines.trim().is_empty())
}

fn daemon(layout: &Layout, name: &str, program: &str, arguments: Vec<String>) -> Daemon {
    let mut command = vec![layout.program(program).display().to_string()];
    command.extend(arguments);
    Daemon {
        owner: OWNER.to_owned(),
        name: name.to_owned(),
        network: layout.network(),
        command,
        configuration: String::new(),
    }
}

fn etcd(layout: &Layout, options: Options) -> Daemon {
    let data = layout.directory.join("etcd");
    let mut arguments = vec![
        format!("--data-dir={}", data.display()),
        "--listen-client-urls=http://127.0.0.1:2379".to_owned(),
        "--advertise-client-urls=http://127.0.0.1:2379".to_owned(),
        "--listen-peer-urls=http://127.0.0.1:2380".to_owned(),
        "--initial-advertise-peer-urls=http://127.0.0.1:2380".to_owned(),
        "--initial-cluster=default=http://127.0.0.1:2380".to_owned(),
        "--quota-backend-bytes=8589934592".to_owned(),
        "--log-level=warn".to_owned(),
    ];
    if !options.fsync {
        arguments.push("--unsafe-no-fsync".to_owned());
    }
    daemon(layout, "etcd", "etcd", arguments)
}

fn api_server(
    layout: &Layout,
    ca: &CertificateAuthority,
    external_address: IpAddr,
) -> Result<Daemon> {
    let server = ca.api_server(external_address)?;
    let client = ca.client("kubelet-client", "kube-apiserver", ADMINISTRATORS)?;
    let root = ca.files();
    let (signing_key, verification_key) = ca.token_keys()?;
    let front_proxy = ca.front_proxy()?;
    let proxy = front_proxy.client("client", "front-proxy", "front-proxy")?;
    write(
        &layout.authentication(),
        r#"{"apiVersion": "apiserver.config.k8s.io/v1beta1", "kind": "AuthenticationConfiguration"}"#,
    )?;
    let policy = layout.logs().with_file_name("audit-policy.yaml");
    std::fs::write(
        &policy,
        include_str!("../../../../deploy/audit-policy.yaml"),
    )?;
    let file = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
    let arguments = vec![
        "--etcd-servers=http://127.0.0.1:2379".to_owned(),
        format!("--advertise-address={CONTROL_PLANE}"),
        "--secure-port=6443".to_owned(),
        format!("--service-cluster-ip-range={SERVICES}"),
        "--authorization-mode=Node,RBAC".to_owned(),
        "--enable-admission-plugins=NodeRestriction".to_owned(),
        "--allow-privileged=true".to_owned(),
        // Route to webhooks and aggregated API servers by pod IP, because the control plane has no
        // kube-proxy.
        "--enable-aggregator-routing=true".to_owned(),
        "--kubelet-preferred-address-types=InternalIP".to_owned(),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
        "--audit-log-maxsize=20".to_owned(),
        "--audit-log-maxbackup=1".to_owned(),
        "--requestheader-allowed-names=front-proxy".to_owned(),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
        "--requestheader-group-headers=X-Remote-Group".to_owned(),
        "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
        file(
            "requestheader-client-ca-file",
            &front_proxy.files().certificate,
        ),
        file("proxy-client-cert-file", &proxy.certificate),
        file("proxy-client-key-file", &proxy.key),
        file("authentication-config", &layout.authentication()),
        file("audit-policy-file", &policy),
        file("audit-log-path", &layout.logs().join("audit.log")),
        file("client-ca-file", &root.certificate),
        file("tls-cert-file", &server.certificate),
        file("tls-private-key-file", &server.key),
        file("kubelet-certificate-authority", &root.certificate),
        file("kubelet-client-certificate", &client.certificate),
        file("kubelet-client-key", &client.key),
        file("service-account-key-file", &verification_key),
        file("service-account-signing-key-file", &signing_key),
    ];
    Ok(daemon(
        layout,
        "kube-apiserver",
        "kube-apiserver",
        arguments,
    ))
}

/// Client rate limits. The much lower defaults would distort measurements of the operator.
const RATE_LIMIT_FLAGS: [&str; 2] = ["--kube-api-qps=300", "--kube-api-burst=600"];

fn controller_manager(layout: &Layout, ca: &CertificateAuthority) -> Result<Daemon> {
    let config = ca.kubeconfig(
        "system:kube-controller-manager",
        "system:kube-controller-manager",
        CONTROL_PLANE.into(),
    )?;
    let root = ca.files();
    let mut arguments = vec![
        format!("--kubeconfig={}", config.display()),
        "--bind-address=127.0.0.1".to_owned(),
        "--leader-elect=false".to_owned(),
        "--use-service-account-credentials=true".to_owned(),
        "--node-monitor-period=2s".to_owned(),
        "--node-monitor-grace-period=20s".to_owned(),
        format!(
            "--service-account-private-key-file={}",
            ca.token_keys()?.0.display()
        ),
        format!("--root-ca-file={}", root.certificate.display()),
        format!("--cluster-signing-cert-file={}", root.certificate.display()),
        format!("--cluster-signing-key-file={}", root.key.display()),
    ];
    arguments.extend(RATE_LIMIT_FLAGS.map(String::from));
    Ok(daemon(
        layout,
        "kube-controller-manager",
        "kube-controller-manager",
        arguments,
    ))
}

fn scheduler(layout: &Layout, ca: &CertificateAuthority) -> Result<Daemon> {
    let config = ca.kubeconfig(
        "system:kube-scheduler",
        "system:kube-scheduler",
        CONTROL_PLANE.into(),
    )?;
    let mut arguments = vec![
        format!("--kubeconfig={}", config.display()),
        "--bind-address=127.0.0.1".to_owned(),
        "--leader-elect=false".to_owned(),
    ];
    arguments.extend(RATE_LIMIT_FLAGS.map(String::from));
    Ok(daemon(
        layout,
        "kube-scheduler",
        "kube-scheduler",
        arguments,
    ))
}

fn dns(layout: &Layout, ca: &CertificateAuthority) -> Result<Daemon> {
    let kubeconfig = ca.kubeconfig("backlot:dns", ADMINISTRATORS, CONTROL_PLANE.into())?;
    let corefile = layout.directory.join("Corefile");
    // There is no upstream resolver. Other names return NXDOMAIN, because clients retry on REFUSED.
    let content = format!(
        ".:53 {{
    bind {CONTROL_PLANE}
    errors
    health {CONTROL_PLANE}:8080
    ready {CONTROL_PLANE}:8181
    cache 5
    kubernetes cluster.local in-addr.arpa ip6.arpa {{
        kubeconfig {}
        ttl 5
    }}
    template ANY ANY . {{
        rcode NXDOMAIN
    }}
}}
",
        kubeconfig.display()
    );
    write(&corefile, &content)?;
    let dns = daemon(
        layout,
        "coredns",
        "coredns",
        vec!["-conf".to_owned(), corefile.display().to_string()],
    );
    Ok(Daemon {
        configuration: content,
        ..dns
    })
}

fn storage(layout: &Layout, ca: &CertificateAuthority) -> Result<Vec<Daemon>> {
    let socket = layout.directory.join("csi/controller.sock");
    let kubeconfig = ca.kubeconfig("backlot:storage", ADMINISTRATORS, CONTROL_PLANE.into())?;
    let driver = vec![
        format!("-directory={}", volumes(layout).display()),
        format!("-socket={}", socket.display()),
    ];
    let sidecar = |extra_flags: &[&str]| {
        let mut arguments = vec![
            format!("--csi-address={}", socket.display()),
            format!("--kubeconfig={}", kubeconfig.display()),
            "--kube-api-qps=100".to_owned(),
            "--kube-api-burst=200".to_owned(),
            "--retry-interval-start=200ms".to_owned(),
            "--retry-interval-max=10s".to_owned(),
        ];
        arguments.extend(extra_flags.iter().map(ToString::to_string));
        arguments
    };
    let mut daemons = vec![
        daemon(layout, "csi-controller", "csi", driver),
        daemon(
            layout,
            "csi-provisioner",
            "csi-provisioner",
            sidecar(&["--strict-topology=true", "--extra-create-metadata=true"]),
        ),
    ];
    if !layout.program("csi-resizer").exists() {
        // The cluster has basic storage only.
        return Ok(daemons);
    }
    daemons.extend([
        daemon(layout, "csi-resizer", "csi-resizer", sidecar(&[])),
        daemon(layout, "csi-snapshotter", "csi-snapshotter", sidecar(&[])),
        // The snapshot controller does not connect to a driver, so omit `--csi-address`.
        daemon(
            layout,
            "snapshot-controller",
            "snapshot-controller",
            sidecar(&[]).split_off(1),
        ),
    ]);
    Ok(daemons)
}

/// The folder of all volumes.
pub fn volumes(layout: &Layout) -> PathBuf {
    layout.directory.join("volumes")
}
