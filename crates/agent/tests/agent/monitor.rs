//! Tests that only the certificate pinned in the view can read metrics, and has no other access.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;

use backlot_standard::layout::names;
use rcgen::KeyPair;

use crate::client::{Client, TestCa, der};
use crate::support::{MEMBER, TestMember, UID, free_port, view};

/// A loopback address used only by these tests, because other tests may occupy the metrics port on
/// the default address.
const HOST: &str = "127.0.0.77";

#[test]
fn only_the_monitor_reads_metrics_and_it_reads_nothing_else() {
    let verbs = ["render", "prepare", "found", "health", "role"];
    let mut member = TestMember::of(Arc::new(TestCa::new()), &verbs, MEMBER, (HOST, free_port()));
    let exporter = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = exporter.local_addr().unwrap().port();
    member.edit_manifest("ports:", &format!("metrics: {{port: m, path: /own}}\nports:\n  - {{name: m, port: {port}, purpose: metrics}}"));
    member.bootstrap();
    let (certificate, key) = TestCa::new().issue("monitor", true);
    let client = |identity, port| Client::new(&member.ca, identity, port).towards(MEMBER, HOST);
    let own = || {
        Some((
            certificate.clone(),
            KeyPair::from_pem(&key.serialize_pem()).unwrap(),
        ))
    };
    let (monitor, mut view) = (client(own(), member.port + 1), view(3, true));
    assert!(monitor.get("/metrics").is_err());
    let digest = ring::digest::digest(&ring::digest::SHA256, &der(&certificate));
    view.monitor = Some(hex::encode(digest.as_ref()));
    member.send_view(&view);
    member.wait("metrics", || {
        monitor
            .get("/metrics")
            .is_ok_and(|it| it.body.contains("backlot_engine_up 1"))
    });

    let exporter = std::thread::spawn(move || {
        ["200 OK", "302 Found"].map(|status| {
            let (mut stream, mut request) = (exporter.accept().unwrap().0, [0; 1024]);
            let read = stream.read(&mut request).unwrap();
            write!(
                stream,
                "HTTP/1.1 {status}\r\ncontent-length: 4\r\n\r\nx 1\n"
            )
            .unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        })
    });
    assert_eq!(
        monitor
            .get("/metrics/engine?target=elsewhere")
            .unwrap()
            .body,
        "x 1\n"
    );
    assert_eq!(monitor.get("/metrics/engine").unwrap().status, 502);
    assert!(exporter.join().unwrap()[0].starts_with("GET /own HTTP"));

    assert_eq!(monitor.get("/v1/view").unwrap().status, 404);
    assert!(client(own(), member.port).get("/v1/view").is_err());
    for untrusted in [
        None,
        Some(member.ca.issue(&names::member(MEMBER, UID), false)),
    ] {
        assert!(client(untrusted, member.port + 1).get("/metrics").is_err());
    }
    (view.generation, view.monitor) = (4, None);
    member.send_view(&view);
    assert!(monitor.get("/metrics").is_err());
}
