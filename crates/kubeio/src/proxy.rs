//! Selects the proxy for an API server as kubectl does (Go's `http.ProxyFromEnvironment`).
//!
//! kube 5.0 compares `NO_PROXY` with the address of the proxy instead of that of the server.

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::Matcher;
use kube::Config;

/// Applies `HTTPS_PROXY` and `NO_PROXY`, unless the kubeconfig sets another `proxy-url`.
#[must_use]
pub fn from_environment(config: Config) -> Config {
    let variable = |name: &str| {
        let spellings = [name.to_owned(), name.to_lowercase()].into_iter();
        let mut values = spellings.filter_map(|it| std::env::var(it).ok());
        values.find(|it| !it.is_empty()).unwrap_or_default()
    };
    select(config, &variable("HTTPS_PROXY"), &variable("NO_PROXY"))
}

fn select(mut config: Config, proxy: &str, no_proxy: &str) -> Config {
    if config.proxy_url.is_some() && config.proxy_url != proxy.parse().ok() {
        return config;
    }
    let matcher = Matcher::builder().https(proxy).no(no_proxy).build();
    let is_direct = no_proxy == "*"
        || is_loopback(&config.cluster_url)
        || matcher.intercept(&config.cluster_url).is_none();
    let scheme = if proxy.contains("://") { "" } else { "http://" };
    config.proxy_url = format!("{scheme}{proxy}")
        .parse()
        .ok()
        .filter(|_| !is_direct);
    config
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
            ("api.lab.example", ".lab.example", false),
            ("127.0.0.1", "", false),
            ("[::1]", "", false),
        ] {
            for inferred in [None, PROXY.parse().ok()] {
                let mut config = Config::new(format!("https://{server}:6443").parse().unwrap());
                config.proxy_url = inferred;
                let selected = select(config, PROXY, no_proxy).proxy_url;
                let expected = PROXY.parse().ok().filter(|_| is_proxied);
                assert_eq!(selected, expected, "{server} {no_proxy}");
            }
        }
    }

    #[test]
    fn the_proxy_of_a_kubeconfig_is_kept() {
        let mut config = Config::new(Uri::from_static("https://127.0.0.1:6443"));
        let own = Some(Uri::from_static("socks5://localhost:1080"));
        config.proxy_url.clone_from(&own);
        assert_eq!(select(config, PROXY, "").proxy_url, own);
    }
}
