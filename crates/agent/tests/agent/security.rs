//! Tests for authentication, authorization and the confidentiality of secrets.

use backlot_standard::layout::names;
use backlot_standard::operation::OperationAction;
use backlot_standard::status::EnginePhase;
use backlot_standard::verb::Verb;
use serde_json::json;

use crate::client::{Client, TestCa};
use crate::support::{MEMBER, SECRET, TestMember, UID, agent_binary, operation, view};

#[test]
fn a_client_without_certificate_gets_only_the_probes() {
    let mut member = TestMember::usual();
    member.start();
    let anonymous = Client::new(&member.ca, None, member.port);
    assert_eq!(anonymous.get("/livez").unwrap().status, 200);
    let ready = anonymous.get("/readyz").unwrap();
    assert_eq!((ready.status, ready.body.lines().count()), (503, 1));
    let denied = [
        ("GET", "/v1/status"),
        ("GET", "/v1/watch"),
        ("GET", "/v1/view"),
        ("PUT", "/v1/view"),
        ("GET", "/v1/manifest"),
        ("POST", "/v1/operations"),
        ("GET", "/v1/operations/x"),
        ("GET", "/metrics"),
        ("GET", "/"),
        ("POST", "/livez"),
    ];
    for (method, path) in denied {
        assert_eq!(
            anonymous.request(method, path, "", b"{}").unwrap().status,
            403,
            "{method} {path}"
        );
    }
}

#[test]
fn certificates_are_checked_by_ca_and_name_but_not_by_date() {
    let mut member = TestMember::usual();
    member.start();
    let other_ca = TestCa::new();
    let client = |ca: &TestCa, name: &str, expired: bool| {
        Client::new(&member.ca, Some(ca.issue(name, expired)), member.port)
    };
    let forged = client(&other_ca, &names::operator(UID), false);
    assert!(forged.get("/livez").is_err());
    let status = |name: &str, expired: bool, path: &str| {
        client(&member.ca, name, expired).get(path).unwrap().status
    };
    assert_eq!(status(&names::operator(UID), true, "/v1/status"), 200);
    assert_eq!(status(&names::operator("other"), false, "/v1/status"), 403);
    assert_eq!(
        status(&names::member("orders-1", UID), false, "/v1/status"),
        403
    );
    assert_eq!(
        status(&names::member("orders-1", "other"), false, "/v1/view"),
        403
    );
    member.send_view(&view(1, false));
    assert_eq!(
        status(&names::member("orders-1", UID), true, "/v1/view"),
        200
    );
}

#[test]
fn a_member_may_forward_a_view() {
    let mut member = TestMember::usual();
    member.start();
    let peer = Client::new(
        &member.ca,
        Some(member.ca.issue(&names::member("orders-1", UID), false)),
        member.port,
    );
    let body = serde_json::to_vec(&member.ca.sign(&view(4, false))).unwrap();
    assert_eq!(
        peer.request("PUT", "/v1/view", "", &body).unwrap().status,
        200
    );
    assert_eq!(peer.get("/v1/view").unwrap().body.as_bytes(), body);
    assert_eq!(member.status().view_generation, Some(4));
}

#[test]
fn old_operators_and_foreign_views_are_refused() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let put = |generation, epoch, uid: &str| {
        let mut view = view(generation, true);
        view.operator_epoch = epoch;
        view.cluster_uid = uid.to_owned();
        member.put_view(&view).status
    };
    assert_eq!(put(1, 5, UID), 409);
    assert_eq!(put(3, 4, UID), 409);
    assert_eq!(put(3, 5, "other"), 403);
    let forged = serde_json::to_vec(&TestCa::new().sign(&view(9, true))).unwrap();
    assert_eq!(
        member
            .operator
            .request("PUT", "/v1/view", "", &forged)
            .unwrap()
            .status,
        403
    );
    assert_eq!(
        member
            .operator
            .request("PUT", "/v1/view", "", b"{")
            .unwrap()
            .status,
        400
    );
    assert_eq!(member.status().view_generation, Some(2));
    let post = |epoch, generation, id: &str| {
        let mut request = operation(id, OperationAction::Verb(Verb::Join));
        request.operator_epoch = epoch;
        request.view_generation = generation;
        member.post(&request).status
    };
    assert_eq!(post(4, 2, "a"), 409);
    assert_eq!(post(5, 3, "a"), 409);
    assert_eq!(post(5, 2, "a b"), 400);
    assert_eq!(post(5, 2, &"x".repeat(201)), 400);
    assert!(member.calls("join").is_empty());
    // The rejection of a stale epoch contains the epoch to exceed.
    let mut old = view(3, true);
    old.operator_epoch = 4;
    assert_eq!(member.put_view(&old).json()["seenEpoch"], 5);
    let mut request = operation("a", OperationAction::Verb(Verb::Join));
    request.operator_epoch = 4;
    assert_eq!(member.post(&request).json()["seenEpoch"], 5);
    assert_eq!(member.status().seen_epoch, 5);
    // After a request with epoch 6, epoch 5 is stale for both operations and views.
    assert!([200, 202].contains(&post(6, 2, "a")));
    assert_eq!(post(5, 2, "b"), 409);
    assert_eq!(put(3, 5, UID), 409);
    assert_eq!(put(3, 6, UID), 200);
}

#[test]
fn a_renewed_identity_is_loaded_without_a_restart() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let engine = member.engine();
    let renewed = TestCa::new();
    let (certificate, key) = renewed.issue(&names::member(MEMBER, UID), false);
    let both = format!("{}{}", member.ca.pem(), renewed.pem());
    for (name, content) in [
        ("ca.crt", both),
        ("tls.crt", certificate),
        ("tls.key", key.serialize_pem()),
    ] {
        // Like the kubelet, replace the file instead of overwriting it.
        let path = member.path("backlot/identity").join(name);
        std::fs::write(path.with_extension("new"), content).unwrap();
        std::fs::rename(path.with_extension("new"), path).unwrap();
    }
    // The agent serves the new certificate and accepts operator certificates from both CAs.
    for ca in [&*member.ca, &renewed] {
        let operator = Client::new(
            &renewed,
            Some(ca.issue(&names::operator(UID), false)),
            member.port,
        );
        assert_eq!(operator.get("/v1/status").unwrap().status, 200);
    }
    let operator = Client::new(
        &renewed,
        Some(renewed.issue(&names::operator(UID), false)),
        member.port,
    );
    let body = serde_json::to_vec(&renewed.sign(&view(7, true))).unwrap();
    assert_eq!(
        operator
            .request("PUT", "/v1/view", "", &body)
            .unwrap()
            .status,
        200
    );
    assert_eq!(member.engine(), engine);

    // An open connection is closed when the CA of its certificate is removed.
    let old = member.ca.issue(&names::operator(UID), false);
    let mut kept = Client::new(&renewed, Some(old), member.port)
        .open()
        .unwrap();
    let mut is_answered = || {
        let mut text = [0; 8192];
        let asked =
            std::io::Write::write_all(&mut kept, b"GET /v1/status HTTP/1.1\r\nhost: x\r\n\r\n");
        let read = asked.and_then(|()| std::io::Read::read(&mut kept, &mut text));
        read.is_ok() && text.starts_with(b"HTTP/1.1 200")
    };
    assert!(is_answered() && is_answered());
    std::fs::write(member.path("backlot/identity/ca.crt"), renewed.pem()).unwrap();
    assert_eq!(operator.get("/v1/status").unwrap().status, 200);
    assert!(!is_answered());
}

/// Opens idle connections from many addresses.
fn idle_connections(port: u16) -> Vec<std::net::TcpStream> {
    let mut executor = tokio::runtime::Builder::new_current_thread();
    let executor = executor.enable_all().build().unwrap();
    let from = (2..=30).flat_map(|host| [[127, 0, 0, host]; 20]);
    let connect = |from: [u8; 4]| async move {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind((from, 0).into()).unwrap();
        let stream = socket.connect(([127, 0, 0, 1], port).into()).await;
        stream.unwrap().into_std().unwrap()
    };
    from.map(|from| executor.block_on(connect(from))).collect()
}

#[test]
fn idle_connections_block_neither_probes_nor_authenticated_clients() {
    let mut member = TestMember::usual();
    member.ping_timeout_ms = 20_000;
    member.bootstrap();
    let probe = || {
        let root = member.path("");
        let mut command = std::process::Command::new(agent_binary());
        command.arg("probe").arg("--root").arg(root);
        command.status().unwrap().success()
    };
    member.wait("ready", || {
        member.operator.get("/readyz").unwrap().status == 200
    });
    let mut open = idle_connections(member.port);
    let anonymous = Client::new(&member.ca, None, member.port);
    for _ in 0..3 {
        assert_eq!(member.operator.get("/v1/status").unwrap().status, 200);
        assert_eq!(anonymous.get("/readyz").unwrap().status, 200);
        assert!(probe());
        open.extend(idle_connections(member.port));
    }
    // The liveness probe fails only while the runtime is unresponsive.
    let runtime = member.runtime();
    nix::sys::signal::kill(runtime, nix::sys::signal::Signal::SIGSTOP).unwrap();
    assert!(!probe());
    nix::sys::signal::kill(runtime, nix::sys::signal::Signal::SIGCONT).unwrap();
    assert!(probe());
}

#[test]
fn the_connections_of_one_member_do_not_block_other_clients() {
    let mut member = TestMember::usual();
    member.bootstrap();
    let client = |name: &str| {
        let certificate = member.ca.issue(&names::member(name, UID), false);
        Client::new(&member.ca, Some(certificate), member.port)
    };
    let hostile = client("hostile-1");
    let open = |_| {
        let mut connection = hostile.open().unwrap();
        let request = b"GET /livez HTTP/1.1\r\nhost: x\r\n\r\n";
        std::io::Write::write_all(&mut connection, request).unwrap();
        connection
    };
    let _kept_open: Vec<_> = (0..70).map(open).collect();
    assert_eq!(member.operator.get("/v1/status").unwrap().status, 200);
    assert_eq!(client("honest-2").get("/livez").unwrap().status, 200);
}

#[test]
fn a_forged_view_on_the_volume_is_ignored() {
    let mut member = TestMember::usual();
    member.bootstrap();
    assert_eq!(member.terminate(), Some(0));
    let forged = TestCa::new().sign(&view(u64::MAX, true));
    let stored = member.path("data/.backlot/view.json");
    std::fs::write(stored, serde_json::to_vec(&forged).unwrap()).unwrap();
    let mut asked = operation("planted", OperationAction::Restart);
    asked.operator_epoch = u64::MAX;
    let report = json!({"id": "planted", "state": "done", "attempts": 1});
    let line = json!({"request": asked, "report": report}).to_string();
    let journal = member.path("data/.backlot/operations.jsonl");
    std::fs::write(journal, format!("{line}\n")).unwrap();
    member.start();
    member.wait_blocked("WaitingForView");
    // The forged generation and epoch do not make the genuine view stale.
    member.send_view(&view(2, true));
    member.wait_phase(EnginePhase::Running);
}

#[test]
fn secrets_are_in_no_environment_argument_log_or_answer() {
    let mut member = TestMember::new(&["render", "prepare", "found", "health", "role", "join"]);
    let dump = "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2>/dev/null | tr '\\0' '\\n' >>$DB_ROOT/seen || true
                cat $DB_REQUEST $DB_CONFIG $DB_MEMBERS >>$DB_ROOT/seen
                cmp -s $DB_SECRETS/admin/current $DB_ROOT/backlot/credentials/admin/current || exit 30";
    member.behave("join", dump);
    member.behave("found", dump);
    member.bootstrap();
    assert_eq!(
        member.operate(&operation("join", OperationAction::Verb(Verb::Join)))["state"],
        "done"
    );
    member.wait_phase(EnginePhase::Running);
    // A rotated secret is seen by the next call.
    std::fs::write(
        member.path("backlot/credentials/admin/fresh"),
        format!("{SECRET}-2"),
    )
    .unwrap();
    std::fs::rename(
        member.path("backlot/credentials/admin/fresh"),
        member.path("backlot/credentials/admin/current"),
    )
    .unwrap();
    assert_eq!(
        member.operate(&operation("join-2", OperationAction::Verb(Verb::Join)))["state"],
        "done"
    );
    for path in [
        "/v1/status",
        "/v1/manifest",
        "/v1/operations/join",
        "/metrics",
        "/v1/view",
    ] {
        assert!(
            !member.operator.get(path).unwrap().body.contains(SECRET),
            "{path}"
        );
    }
    assert_eq!(member.terminate(), Some(0));
    let seen = std::fs::read_to_string(member.path("seen")).unwrap_or_default();
    assert!(seen.contains("DB_SECRETS"), "the dump is empty");
    assert!(!seen.contains(SECRET) && !member.log().contains(SECRET));
    let on_volume = std::process::Command::new("grep")
        .args(["-r", SECRET])
        .arg(member.path("data"))
        .status()
        .unwrap();
    assert_eq!(on_volume.code(), Some(1));
}

#[test]
fn the_watch_sends_only_changes() {
    use std::io::{BufRead, BufReader, Write};
    let mut member = TestMember::usual();
    member.bootstrap();
    let mut lines = {
        let mut stream = member.operator.open().unwrap();
        write!(stream, "GET /v1/watch HTTP/1.1\r\nhost: m\r\n\r\n").unwrap();
        BufReader::new(stream)
            .lines()
            .map_while(Result::ok)
            .filter(|line| line.starts_with('{'))
    };
    let first: serde_json::Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert_eq!(first["viewGeneration"], 2);
    member.send_view(&view(3, true));
    let second: serde_json::Value = serde_json::from_str(&lines.next().unwrap()).unwrap();
    assert!(second["revision"].as_u64() > first["revision"].as_u64());
    assert_eq!(second["viewGeneration"], 3);
    // The position changes on every poll, which alone must not produce an update.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    let known = member.status();
    let mut stream = member.operator.open().unwrap();
    stream
        .sock
        .set_read_timeout(Some(std::time::Duration::from_millis(1500)))
        .unwrap();
    write!(
        stream,
        "GET /v1/watch?bootId={}&revision={} HTTP/1.1\r\nhost: m\r\n\r\n",
        known.boot_id, known.revision
    )
    .unwrap();
    let quiet = BufReader::new(stream)
        .lines()
        .map_while(Result::ok)
        .filter(|line| line.starts_with('{'))
        .count();
    assert_eq!(quiet, 0);
}

#[test]
fn the_inspection_serves_the_manifest_to_the_operator_only() {
    let member = TestMember::usual();
    let mut inspection = std::process::Command::new(agent_binary())
        .args(["inspect", "--root", member.path("").to_str().unwrap()])
        .args(["--listen", &format!("127.0.0.1:{}", member.port)])
        .env("BACKLOT_CLUSTER_UID", UID)
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let anonymous = Client::new(&member.ca, None, member.port);
    member.wait("the API responds", || {
        anonymous
            .get("/readyz")
            .is_ok_and(|answer| answer.status == 200)
    });
    assert_eq!(anonymous.get("/v1/manifest").unwrap().status, 403);
    let answer = member.operator.get("/v1/manifest").unwrap().json();
    assert_eq!(answer["manifest"]["engine"], "fixture");
    assert_eq!(
        answer["verbs"],
        serde_json::json!(["render", "prepare", "found", "join", "role", "health"])
    );
    assert_eq!(member.operator.get("/v1/status").unwrap().status, 404);
    nix::sys::signal::kill(
        nix::unistd::Pid::from_raw(i32::try_from(inspection.id()).unwrap()),
        nix::sys::signal::Signal::SIGTERM,
    )
    .unwrap();
    assert!(inspection.wait().unwrap().success());
}
