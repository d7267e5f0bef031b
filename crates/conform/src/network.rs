//! The isolated network of a conformance run: IP address allocation and pod name resolution.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use anyhow::{Result, anyhow};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::engine::{Engine, LABEL};

/// Subnets that are tried: 10.N.0.0/16.
const SUBNETS: std::ops::RangeInclusive<u8> = 180..=239;

/// The network of one conformance run.
pub struct Network {
    /// File with the names of all pods, for `/etc/hosts` of every container.
    pub hosts_file: PathBuf,
    /// The address of one ready endpoint, by the DNS name of its Service.
    pub services: BTreeMap<String, String>,
    subnet: u8,
    addresses: u32,
}

impl Network {
    /// Creates the network `run` in the first free subnet.
    ///
    /// # Errors
    ///
    /// Fails if the hosts file cannot be written or no subnet can be used.
    pub fn create(engine: &Engine, run: &str, hosts_file: PathBuf) -> Result<Self> {
        fs::write(&hosts_file, "")?;
        fs::set_permissions(&hosts_file, fs::Permissions::from_mode(0o644))?;
        let mut last_error = anyhow!("no subnet is available for the test containers");
        for subnet in SUBNETS {
            // The kit assigns pod addresses. The container engine assigns client addresses from a
            // separate range.
            let create = format!(
                "network create --internal --label {LABEL}={run} --subnet 10.{subnet}.0.0/16 \
                 --ip-range 10.{subnet}.250.0/24 {run}"
            );
            match engine.run(create.split(' ')) {
                Ok(_) => {
                    return Ok(Self {
                        hosts_file,
                        services: BTreeMap::new(),
                        subnet,
                        addresses: 0,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(last_error.context("cannot create the container network"))
    }

    /// Allocates an IP address that no pod has used.
    pub fn next_address(&mut self) -> String {
        self.addresses += 1;
        // Skip the first addresses, which include the gateway.
        let number = self.addresses + 9;
        format!("10.{}.{}.{}", self.subnet, number / 250, number % 250 + 1)
    }

    /// Rewrites the hosts file to resolve exactly these pods, their headless Services and
    /// [`Self::services`].
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be written.
    pub fn name<'a>(&self, pods: impl Iterator<Item = (&'a Pod, &'a str)>) -> Result<()> {
        let mut text = "127.0.0.1 localhost\n::1 localhost ip6-localhost\n".to_owned();
        for (pod, address) in pods {
            let in_dns = dns_name(pod).unwrap_or_default();
            let (_, headless) = in_dns.split_once('.').unwrap_or_default();
            writeln!(text, "{address} {in_dns} {}", pod.name_any())?;
            if !headless.is_empty() {
                writeln!(text, "{address} {headless}")?;
            }
        }
        for (name, address) in &self.services {
            writeln!(text, "{address} {name}")?;
        }
        // Write in place, because the bind mounts refer to the inode.
        let mut file = fs::File::options().write(true).open(&self.hosts_file)?;
        file.write_all(text.as_bytes())?;
        Ok(file.set_len(text.len() as u64)?)
    }
}

fn dns_name(pod: &Pod) -> Option<String> {
    let (spec, namespace) = (pod.spec.as_ref()?, pod.namespace()?);
    let (host, service) = (spec.hostname.as_ref()?, spec.subdomain.as_ref()?);
    Some(format!(
        "{host}.{service}.{namespace}.svc.{}",
        crate::DOMAIN
    ))
}
