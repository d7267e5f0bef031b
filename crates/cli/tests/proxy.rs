//! The CLI selects the same proxy as kubectl.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;
use std::{fs, thread};

use serde_json::json;

#[test]
fn the_proxy_of_a_kubeconfig_is_used_whatever_no_proxy_contains() {
    for no_proxy in ["", "localhost,127.0.0.1", ",localhost,", "*"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = format!("http://{}", listener.local_addr().unwrap());
        let (sender, requests) = mpsc::channel();
        thread::spawn(move || {
            let (connection, _) = listener.accept().unwrap();
            let request = BufReader::new(&connection).lines().next();
            sender.send(request.unwrap().unwrap()).unwrap();
        });
        let cluster = json!({"server": "https://127.0.0.1:9", "proxy-url": proxy, "insecure-skip-tls-verify": true});
        let kubeconfig = json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "b"}}],
            "clusters": [{"name": "b", "cluster": cluster}],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, kubeconfig.to_string()).unwrap();
        let output = Command::new(env!("CARGO_BIN_EXE_backlot"))
            .args(["status", "orders"])
            .env("KUBECONFIG", file.path())
            .envs([("HTTPS_PROXY", &*proxy), ("NO_PROXY", no_proxy)])
            .output();
        let request = requests.try_recv().unwrap_or_default();
        assert!(
            request.starts_with("CONNECT 127.0.0.1:9 "),
            "{no_proxy}: {output:?}"
        );
    }
}
