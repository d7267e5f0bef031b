//! Selects the proxy for an API server as kubectl does (Go's `http.ProxyFromEnvironment`).
//!
//! kube 5.0 compares `NO_PROXY` with the address of the proxy instead of that of the server.

use std::net::IpAddr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, io};

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;

/// Sets the HTTP proxy in `config`. Uses the kubeconfig's `proxy_url` if given, and otherwise
/// `HTTPS_PROXY` and `NO_PROXY`.
#[must_use]
pub fn configure(mut config: Config, proxy_url: Option<&str>) -> Config {
    config.proxy_url = match proxy_url.filter(|it| !it.is_empty()) {
        // kube has already rejected a malformed URL.
        Some(url) => url.parse().ok(),
        None => select(
            &config.cluster_url,
            &variable("HTTPS_PROXY"),
            &variable("NO_PROXY"),
        ),
    };
    config
}

/// Restarts this process if `NO_PROXY` has empty entries, which kube rejects. Call it first in
/// `main`.
///
/// `NO_PROXY=$NO_PROXY,host` produces them, and safe Rust cannot change its own environment.
///
/// # Errors
///
/// Fails if the program cannot be executed again.
pub fn normalize_environment() -> io::Result<()> {
    let original = variable("NO_PROXY");
    let entries: Vec<_> = original
        .split(',')
        .filter(|it| !it.trim().is_empty())
        .collect();
    let normalized = entries.join(",");
    if normalized == original {
        return Ok(());
    }
    let mut program = Command::new(env::current_exe()?);
    program.envs([("NO_PROXY", &normalized), ("no_proxy", &normalized)]);
    Err(program.args(env::args_os().skip(1)).exec())
}

fn variable(name: &str) -> String {
    let spellings = [name.to_owned(), name.to_lowercase()].into_iter();
    let mut values = spellings.filter_map(|it| env::var(it).ok());
    values.find(|it| !it.is_empty()).unwrap_or_default()
}

fn select(server: &Uri, proxy: &str, no_proxy: &str) -> Option<Uri> {
    // The matcher does not support ports. Entries with another port keep it and match nothing.
    let port = format!(":{}", server.port_u16().unwrap_or(443));
    let hosts: Vec<_> = no_proxy
        .split(',')
        .map(|entry| {
            entry
                .trim()
                .trim_end_matches(&port)
                .trim_matches(['[', ']'])
        })
        .map(|host| host.strip_prefix("*.").unwrap_or(host))
        .collect();
    let matcher = Matcher::builder().https(proxy).no(hosts.join(",")).build();
    if hosts.contains(&"*") || is_loopback(server) || matcher.intercept(server).is_none() {
        return None;
    }
    let scheme = if proxy.contains("://") { "" } else { "http://" };
    format!("{scheme}{proxy}").parse().ok()
}

fn is_loopback(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: &str = "http://user:password@proxy.corp.example:3128/";

    #[test]
    fn no_proxy_is_compared_with_the_server() {
        for (server, no_proxy, is_proxied) in [
            ("10.0.0.1", "", true),
            ("10.0.0.1", ".corp.example", true),
            ("10.0.0.1", "other,10.0.0.0/8", false),
            ("10.0.0.1", "*", false),
            ("10.0.0.1", "10.0.0.1:6443", false),
            ("10.0.0.1", "10.0.0.1:443", true),
            ("api.lab.example", "*.lab.example", false),
            ("api.lab.example", ".lab.example", false),
            ("127.0.0.1", "", false),
            ("[::1]", "", false),
        ] {
            let url = format!("https://{server}:6443").parse().unwrap();
            let expected = PROXY.parse().ok().filter(|_| is_proxied);
            assert_eq!(
                select(&url, PROXY, no_proxy),
                expected,
                "{server} {no_proxy}"
            );
        }
    }
}
