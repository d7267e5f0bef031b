//! Tests the fake engine binary by calling its verbs and starting it as an agent would.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

const PROGRAM: &str = env!("CARGO_BIN_EXE_fake-engine");
const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// Three members, each on its own loopback address. Each test uses a different port.
struct Fixture {
    folder: tempfile::TempDir,
    port: u16,
    led: bool,
    config: Value,
    engines: Vec<(usize, Child)>,
}

impl Fixture {
    fn new(port: u16, led: bool) -> Self {
        let folder = tempfile::tempdir().unwrap();
        for index in 0..3 {
            let root = folder.path().join(format!("x-{index}"));
            for part in ["db/verbs", "data", "run/db", "scratch", "secrets/admin"] {
                fs::create_dir_all(root.join(part)).unwrap();
            }
            let image = if led { "fake-led" } else { "fake" };
            let manifest = Path::new(env!("CARGO_MANIFEST_DIR"))
                .join(format!("../../dev/images/{image}/db/manifest.yaml"));
            fs::copy(manifest, root.join("db/manifest.yaml")).unwrap();
            fs::write(root.join("secrets/admin/current"), SECRET).unwrap();
            for verb in backlot_standard::verb::Verb::ALL {
                std::os::unix::fs::symlink(PROGRAM, root.join("db/verbs").join(verb.name()))
                    .unwrap();
            }
        }
        Self {
            folder,
            port,
            led,
            config: json!({}),
            engines: vec![],
        }
    }

    fn root(&self, member: usize) -> PathBuf {
        self.folder.path().join(format!("x-{member}"))
    }

    fn request(&self, member: usize, verb: &str, more: &Value) -> Value {
        let members: Vec<Value> = (0..3)
            .map(|index| {
                json!({"id": format!("x-{index}"), "numericId": index + 1, "name": format!("x-{index}.test"),
                    "address": format!("127.0.3.{}", index + 1), "component": "data", "shard": 0, "ordinal": index,
                    "state": "joined", "vote": true})
            })
            .collect();
        let mut request = json!({
            "standard": "0.1", "verb": verb, "operationId": "o", "attempt": 1, "deadlineSeconds": 10,
            "cluster": {"uid": "u1", "name": "x", "engineName": "x", "epoch": 1, "founded": true, "founding": false},
            "self": format!("x-{member}"), "members": members,
            "plan": {"current": 3, "target": 3, "joining": [], "leaving": []},
            "intent": {"role": "none", "leader": "x-0", "epoch": 2},
            "resources": {"memoryBytes": 0, "cpuMillis": 0, "volumes": {}},
            "config": self.config, "reason": "create", "params": {"members": ["x-1"]},
        });
        for (key, value) in more.as_object().into_iter().flatten() {
            request[key] = value.clone();
        }
        request
    }

    fn command(&self, member: usize, verb: &str, more: &Value) -> Command {
        let root = self.root(member);
        let request = self.request(member, verb, more);
        fs::write(root.join("request.json"), request.to_string()).unwrap();
        let _absent = fs::remove_file(root.join("result.json"));
        let mut command = Command::new(root.join("db/verbs").join(verb));
        command
            .env_clear()
            .env("DB_REQUEST", root.join("request.json"))
            .env("DB_RESULT", root.join("result.json"))
            .env("DB_SECRETS", root.join("secrets"))
            .env("FAKE_PORT", self.port.to_string())
            .stdin(Stdio::null());
        command
    }

    fn call_with(&self, member: usize, verb: &str, more: &Value) -> (i32, Value) {
        let Output { status, .. } = self.command(member, verb, more).output().unwrap();
        let result = fs::read(self.root(member).join("result.json")).unwrap_or_default();
        (
            status.code().unwrap_or(-1),
            serde_json::from_slice(&result).unwrap_or(Value::Null),
        )
    }

    fn call(&self, member: usize, verb: &str) -> Value {
        let (code, result) = self.call_with(member, verb, &Value::Null);
        assert_eq!(code, 0, "{verb}: {result}");
        result["output"].clone()
    }

    /// Starts a member's engine with the configuration that `render` returns, and waits until it
    /// listens.
    fn start(&mut self, member: usize) {
        let output = self.call(member, "render");
        for file in output["files"].as_array().unwrap() {
            let content = file["content"]
                .as_str()
                .unwrap()
                .replace("${secret:admin}", SECRET);
            fs::write(file["path"].as_str().unwrap(), content).unwrap();
        }
        let argv: Vec<&str> = output["argv"]
            .as_array()
            .unwrap()
            .iter()
            .map(|word| word.as_str().unwrap())
            .collect();
        let engine = Command::new(argv[0])
            .args(&argv[1..])
            .env_clear()
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        self.engines.push((member, engine));
        self.eventually("listens", |fixture| {
            TcpStream::connect(fixture.address(member)).is_ok()
        });
    }

    fn kill(&mut self, member: usize) {
        let index = self
            .engines
            .iter()
            .position(|(of, _)| *of == member)
            .unwrap();
        let (_, mut engine) = self.engines.remove(index);
        engine.kill().unwrap();
        engine.wait().unwrap();
    }

    fn address(&self, member: usize) -> String {
        format!("127.0.3.{}:{}", member + 1, self.port)
    }

    fn ask(&self, member: usize, command: &str) -> String {
        self.ask_with(SECRET, member, command)
    }

    fn ask_with(&self, password: &str, member: usize, command: &str) -> String {
        let mut asking = Command::new(PROGRAM);
        asking
            .args(["ask", &self.address(member), command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut asking = asking.spawn().unwrap();
        writeln!(asking.stdin.take().unwrap(), "{password}").unwrap();
        String::from_utf8_lossy(&asking.wait_with_output().unwrap().stdout)
            .trim()
            .to_owned()
    }

    fn eventually(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !holds(self) {
            assert!(Instant::now() < deadline, "timed out waiting for: {what}");
            std::thread::sleep(Duration::from_millis(30));
        }
    }

    /// Returns the PIDs of the orphan processes that this fixture's verb calls have started.
    fn left_behind(&self) -> Vec<u32> {
        let processes = fs::read_dir("/proc").unwrap().filter_map(|entry| {
            let pid = entry
                .ok()?
                .file_name()
                .into_string()
                .ok()?
                .parse::<u32>()
                .ok()?;
            let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
            let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
            let ours = String::from_utf8_lossy(&environment).contains(self.folder.path().to_str()?);
            (ours && String::from_utf8_lossy(&line).contains("linger")).then_some(pid)
        });
        processes.collect()
    }

    fn leader(&self) -> Option<usize> {
        (0..3).find(|member| self.ask(*member, "ROLE").starts_with("leader"))
    }

    /// Bootstraps a cluster of three members that all have the key `k`.
    fn found(&mut self) {
        assert_eq!(self.call(0, "prepare")["state"], "fresh");
        self.start(0);
        assert_eq!(self.call(0, "found")["engineId"], "e1");
        if self.led {
            assert!(
                self.ask(0, "SET k 1").starts_with("ERR"),
                "an engine that was not promoted takes no writes"
            );
            self.call(0, "promote");
        }
        assert_eq!(self.ask(0, "SET k 1"), "OK 1");
        for member in [1, 2] {
            self.start(member);
            self.call(member, "join");
        }
        self.eventually("followers hold the data", |fixture| {
            (1..3).all(|member| fixture.ask(member, "GET k") == "VALUE 1")
        });
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for (_, engine) in &mut self.engines {
            let _ended = engine.kill();
            let _reaped = engine.wait();
        }
    }
}

#[test]
fn cluster_bootstraps_replicates_and_survives_leader_failure() {
    let mut fixture = Fixture::new(17_101, false);
    fixture.found();
    let role = fixture.call(0, "role");
    assert_eq!(
        (&role["role"], &role["writable"]),
        (&json!("leader"), &json!(true))
    );
    assert_eq!(fixture.call(1, "health")["ready"], true);
    assert_eq!(
        fixture.call(1, "membership")["members"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    assert_eq!(fixture.call(1, "can-disrupt")["allowed"], json!(["x-1"]));
    fixture.kill(0);
    fixture.eventually("another leads", |fixture| {
        fixture.leader().is_some_and(|leader| leader != 0)
    });
    let leader = fixture.leader().unwrap();
    assert_eq!(fixture.ask(leader, "SET k 2"), "OK 2");
    assert_eq!(
        fixture.call(leader, "can-disrupt")["allowed"],
        json!([]),
        "two of three are left"
    );
    assert_eq!(fixture.call(0, "prepare")["state"], "existing");
    fixture.start(0);
    fixture.eventually("it catches up", |fixture| {
        fixture.ask(0, "GET k") == "VALUE 2"
    });
}

#[test]
fn a_write_without_a_majority_is_not_acknowledged() {
    let mut fixture = Fixture::new(17_102, false);
    fixture.found();
    fixture.kill(1);
    fixture.kill(2);
    assert!(fixture.ask(0, "SET k 2").starts_with("ERR"));
    fixture.eventually("it steps down", |fixture| {
        !fixture.ask(0, "ROLE").starts_with("leader")
    });
    assert_eq!(fixture.call(0, "health")["ready"], false);
}

#[test]
fn new_member_joins_only_after_catching_up() {
    let mut fixture = Fixture::new(17_109, false);
    fixture.start(1);
    let peer =
        |index: usize| json!({"member": format!("x-{index}"), "address": fixture.address(index)});
    for (offset, is_member) in [(0, false), (1, true)] {
        let message = json!({
            "term": 1, "leader": "x-0", "uid": "u1", "version": 3, "newest": 2,
            "members": {"e1": peer(0), "e2": peer(1), "e3": peer(2)},
            "offset": offset, "offsetTerm": offset, "record": {"term": 1, "key": "k", "value": "1"},
        });
        assert!(
            fixture
                .ask(1, &format!("APPEND {message}"))
                .starts_with("HOLDS")
        );
        let info: Value = serde_json::from_str(&fixture.ask(1, "INFO")).unwrap();
        assert_eq!(info["joined"], is_member, "with {} of 2 writes", offset + 1);
        let ballot =
            json!({"term": 1, "candidate": "x-0", "uid": "u1", "offset": 2, "offsetTerm": 1});
        let vote = fixture.ask(1, &format!("VOTE {ballot}"));
        assert_eq!(vote, "YES", "the leader needs the new member's vote");
    }
}

#[test]
fn a_member_that_left_is_never_started_again() {
    let mut fixture = Fixture::new(17_103, false);
    fixture.found();
    let (code, result) = fixture.call_with(2, "leave", &Value::Null);
    assert_eq!((code, &result["changed"]), (0, &json!(true)));
    let (code, result) = fixture.call_with(2, "leave", &Value::Null);
    assert_eq!(
        (code, &result["changed"]),
        (0, &json!(false)),
        "leave is idempotent"
    );
    assert_eq!(
        fixture.call(0, "membership")["members"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    fixture.kill(2);
    assert_eq!(fixture.call(2, "prepare")["state"], "retired");
    let other = json!({"cluster": {"uid": "u2", "name": "x", "engineName": "x", "epoch": 1, "founded": true, "founding": false}});
    let (_, result) = fixture.call_with(1, "prepare", &other);
    assert_eq!(result["output"]["state"], "foreign");
    fs::write(fixture.root(1).join("data/db/cluster.json"), "{").unwrap();
    assert_eq!(fixture.call(1, "prepare")["state"], "unreadable");
}

#[test]
fn live_settings_apply_immediately_and_others_need_a_restart() {
    let mut fixture = Fixture::new(17_104, false);
    fixture.found();
    fixture.config = json!({"greeting": "hi", "cacheSize": "2Mi"});
    let output = fixture.call(0, "reconfigure");
    assert_eq!(output["pendingRestart"], json!(["cacheSize"]));
    assert_eq!(fixture.ask(0, "HELLO"), "hi");
    fixture.kill(0);
    fixture.start(0);
    assert_eq!(fixture.call(0, "reconfigure")["pendingRestart"], json!([]));
}

#[test]
fn engine_with_agent_elections_accepts_writes_only_after_promote() {
    let mut fixture = Fixture::new(17_105, true);
    fixture.found();
    fixture.kill(0);
    fixture.start(0);
    assert!(fixture.ask(0, "SET k 2").starts_with("ERR"));
    let old = json!({"intent": {"role": "leader", "leader": "x-0", "epoch": 1}});
    assert_eq!(
        fixture.call_with(0, "promote", &old).0,
        23,
        "an older epoch is refused"
    );
    fixture.call(0, "promote");
    assert_eq!(fixture.ask(0, "SET k 2"), "OK 2");
    fixture.call(0, "demote");
    assert!(fixture.ask(0, "SET k 3").starts_with("ERR"));
}

#[test]
fn commands_require_authentication() {
    let mut fixture = Fixture::new(17_106, false);
    fixture.start(0);
    assert!(fixture.ask_with("wrong", 0, "GET k").starts_with("ERR"));
    let config = fs::read_to_string(fixture.root(0).join("run/db/fake.json")).unwrap();
    assert!(!config.contains(SECRET));
}

#[test]
fn verbs_inject_configured_faults_and_record_every_call() {
    let mut fixture = Fixture::new(17_107, false);
    fixture.config = json!({"misbehave": "prepare:refuse:1,membership:fail,role:crash,forget:pending,join:later,found:unknown"});
    assert_eq!(fixture.call_with(0, "prepare", &Value::Null).0, 22);
    assert_eq!(
        fixture.call(0, "prepare")["state"],
        "fresh",
        "the fault is injected only once"
    );
    for (verb, code) in [
        ("membership", 30),
        ("role", -1),
        ("forget", 10),
        ("join", 11),
        ("found", 31),
    ] {
        assert_eq!(fixture.call_with(0, verb, &Value::Null).0, code, "{verb}");
    }
    fs::write(
        fixture.root(0).join("data/db/misbehave"),
        "health:garbage\nrender:huge\nleave:lie",
    )
    .unwrap();
    assert_eq!(
        fixture.call_with(0, "health", &Value::Null),
        (0, Value::Null)
    );
    assert!(
        !fs::read(fixture.root(0).join("result.json"))
            .unwrap()
            .is_empty()
    );
    assert_eq!(
        fixture
            .command(0, "render", &Value::Null)
            .status()
            .unwrap()
            .code(),
        Some(0)
    );
    assert!(
        fs::metadata(fixture.root(0).join("result.json"))
            .unwrap()
            .len()
            > 1 << 30
    );
    assert_eq!(fixture.call_with(0, "leave", &Value::Null).0, 0);
    let calls = fs::read_to_string(fixture.root(0).join("data/calls.jsonl")).unwrap();
    assert_eq!(calls.lines().count(), 10);
    assert_eq!(
        serde_json::from_str::<Value>(calls.lines().next().unwrap()).unwrap()["verb"],
        "prepare"
    );
}

#[test]
fn a_verb_hangs_floods_and_leaves_processes_behind() {
    let fixture = Fixture::new(17_108, false);
    fs::create_dir_all(fixture.root(0).join("data/db")).unwrap();
    let inject = |how: &str| {
        fs::write(
            fixture.root(0).join("data/db/misbehave"),
            format!("health:{how}"),
        )
        .unwrap();
    };
    inject("hang");
    let mut hangs = fixture.command(0, "health", &Value::Null).spawn().unwrap();
    std::thread::sleep(Duration::from_millis(200));
    assert!(hangs.try_wait().unwrap().is_none());
    hangs.kill().unwrap();
    hangs.wait().unwrap();

    inject("flood");
    let mut floods = fixture
        .command(0, "health", &Value::Null)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut output = floods.stdout.take().unwrap();
    let mut read = vec![0; 1 << 20];
    std::io::Read::read_exact(&mut output, &mut read).unwrap();
    floods.kill().unwrap();
    floods.wait().unwrap();

    inject("orphan");
    let mut leaves = fixture
        .command(0, "health", &Value::Null)
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    assert!(leaves.wait().unwrap().success());
    // A process that has just been started shows its arguments a moment later.
    fixture.eventually("a process is left", |fixture| {
        fixture.left_behind().len() == 1
    });
    let left = fixture.left_behind();
    for pid in left {
        Command::new("kill").arg(pid.to_string()).status().unwrap();
    }
}
