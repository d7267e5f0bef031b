//! Test fixture: real agent processes in a temporary directory, and an operator client.

use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use backlot_standard::layout::names;
use backlot_standard::operation::{OperationAction, OperationRequest};
use backlot_standard::request::{CallReason, Member, MemberState, Plan};
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::verb::Verb;
use backlot_standard::view::{ClusterView, ComponentView, GroupView};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::client::{Client, Response, TestCa};

pub const UID: &str = "uid-1";
pub const MEMBER: &str = "orders-0";
pub const HOST: &str = "127.0.0.1";
/// The verbs that a test member's image has by default.
const USUAL: &[&str] = &["render", "prepare", "found", "health", "role", "join"];
pub const SECRET: &str = "canary-7d1f0c9a";

/// A database member under test: its directory, its keys and, while it runs, its supervisor
/// process.
pub struct TestMember {
    directory: tempfile::TempDir,
    pub name: String,
    pub host: String,
    pub namespace: &'static str,
    pub ca: Arc<TestCa>,
    pub operator: Client,
    pub port: u16,
    pub ping_timeout_ms: u64,
    pub account_resync_ms: u64,
    /// An executable that replaces the agent's runtime.
    pub runtime_binary: Option<PathBuf>,
    supervisor: Option<Child>,
}

impl TestMember {
    /// A member of the fixture image with the given verbs, not started.
    pub fn new(verbs: &[&str]) -> Self {
        Self::of(Arc::new(TestCa::new()), verbs, MEMBER, (HOST, free_port()))
    }

    /// Another container of the same member, with the same volume, not started.
    pub fn twin(&self) -> Self {
        let twin = Self::of(self.ca.clone(), USUAL, MEMBER, (HOST, free_port()));
        std::fs::remove_dir_all(twin.path("data")).unwrap();
        std::os::unix::fs::symlink(self.path("data"), twin.path("data")).unwrap();
        twin
    }

    /// A member with this name and address, not started.
    pub fn of(ca: Arc<TestCa>, verbs: &[&str], name: &str, (host, port): (&str, u16)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for path in [
            "db/verbs",
            "data",
            "behave",
            "run/db",
            "backlot/agent",
            "backlot/identity",
            "backlot/credentials/admin",
        ] {
            std::fs::create_dir_all(root.join(path)).unwrap();
        }
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/image");
        std::fs::copy(
            fixtures.join("manifest.yaml"),
            root.join("db/manifest.yaml"),
        )
        .unwrap();
        std::fs::copy(fixtures.join("engine.sh"), root.join("db/engine.sh")).unwrap();
        for verb in verbs {
            assert!(Verb::from_name(verb).is_some());
            let path = root.join("db/verbs").join(verb);
            std::fs::copy(fixtures.join("verb.sh"), &path).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
        }
        std::fs::write(root.join("backlot/credentials/admin/current"), SECRET).unwrap();
        let (certificate, key) = ca.issue(&names::member(name, UID), false);
        std::fs::write(root.join("backlot/identity/ca.crt"), ca.pem()).unwrap();
        std::fs::write(root.join("backlot/identity/tls.crt"), certificate).unwrap();
        std::fs::write(root.join("backlot/identity/tls.key"), key.serialize_pem()).unwrap();
        let operator = Client::new(&ca, Some(ca.issue(&names::operator(UID), false)), port);
        Self {
            directory,
            name: name.to_owned(),
            host: host.to_owned(),
            namespace: "shop",
            ca,
            operator: operator.towards(name, host),
            port,
            ping_timeout_ms: 3000,
            account_resync_ms: 300_000,
            runtime_binary: None,
            supervisor: None,
        }
    }

    /// A member with the default verbs, not started.
    pub fn usual() -> Self {
        Self::new(USUAL)
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    /// Installs a script that a verb or the engine runs before its default behavior.
    pub fn behave(&self, verb: &str, script: &str) {
        std::fs::write(self.path("behave").join(verb), script).unwrap();
    }

    pub fn edit_manifest(&self, from: &str, to: &str) {
        let path = self.path("db/manifest.yaml");
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains(from));
        std::fs::write(path, text.replace(from, to)).unwrap();
    }

    /// Starts the supervisor and waits until the runtime answers.
    pub fn start(&mut self) {
        self.start_supervisor();
        self.wait("the API answers", || {
            self.operator
                .get("/livez")
                .is_ok_and(|answer| answer.status == 200)
        });
    }

    pub fn start_supervisor(&mut self) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.path("log"))
            .unwrap();
        // Ignore SIGINT, like a container runtime that was started in the background.
        let command = self.supervisor_command(&["sh", "-c", "trap '' INT; exec \"$@\"", "sh"]);
        self.spawn(command, log.into());
    }

    /// Builds the command that starts the agent's supervisor, prefixed with the program and
    /// arguments in `wrapper`.
    pub fn supervisor_command(&self, wrapper: &[&str]) -> Command {
        let agent = agent_binary();
        let mut words: Vec<&str> = wrapper.to_vec();
        words.push(&agent);
        let mut command = Command::new(words[0]);
        command
            .args(&words[1..])
            .args([
                "supervisor",
                "--root",
                self.directory.path().to_str().unwrap(),
            ])
            .args(["--listen", &format!("{}:{}", self.host, self.port)])
            .args(["--ping-timeout-ms", &self.ping_timeout_ms.to_string()])
            .args(["--account-resync-ms", &self.account_resync_ms.to_string()])
            .args(
                self.runtime_binary
                    .iter()
                    .flat_map(|runtime| [Path::new("--runtime"), runtime]),
            )
            .env("BACKLOT_MEMBER", &self.name)
            .env("BACKLOT_CLUSTER_UID", UID)
            .env("BACKLOT_NAMESPACE", self.namespace)
            .env("BACKLOT_POD_IP", &self.host);
        command
    }

    pub fn spawn(&mut self, mut command: Command, log: Stdio) {
        assert!(self.supervisor.is_none());
        self.supervisor = Some(command.stderr(log).spawn().unwrap());
    }

    /// The process that was spawned: the supervisor, or its wrapper.
    pub fn supervisor(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.supervisor.as_ref().unwrap().id()).unwrap())
    }

    /// The runtime's process.
    pub fn runtime(&self) -> Pid {
        let found = children(self.supervisor())
            .into_iter()
            .find(|(_, line)| line.contains("\0runtime\0"));
        found.map_or_else(|| panic!("no runtime\n{}", self.log()), |(pid, _)| pid)
    }

    /// The engine's process.
    pub fn engine(&self) -> Option<Pid> {
        children(self.supervisor())
            .into_iter()
            .find(|(_, line)| line.contains("engine.sh") && !line.contains("\0launch\0"))
            .map(|(pid, _)| pid)
    }

    /// The engine's parent process.
    pub fn launcher(&self) -> Pid {
        let mut all = children(self.supervisor()).into_iter();
        let found = all.find(|(_, line)| line.contains("\0launch\0"));
        found.map_or_else(|| panic!("no launcher\n{}", self.log()), |(pid, _)| pid)
    }

    /// Sends SIGTERM to the supervisor and returns its exit code.
    pub fn terminate(&mut self) -> Option<i32> {
        kill(self.supervisor(), Signal::SIGTERM).unwrap();
        self.exit_code()
    }

    /// Waits for the supervisor to exit.
    pub fn exit_code(&mut self) -> Option<i32> {
        let mut supervisor = self.supervisor.take().unwrap();
        let until = Instant::now() + Duration::from_mins(1);
        while Instant::now() < until {
            if let Some(status) = supervisor.try_wait().unwrap() {
                return status.code();
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        supervisor.kill().unwrap();
        supervisor.wait().unwrap();
        panic!("the supervisor did not exit\n{}", self.log());
    }

    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Recorded calls of a verb: name, operation id, attempt, reason and bootstrap flag.
    pub fn calls(&self, verb: &str) -> Vec<Vec<String>> {
        let text = std::fs::read_to_string(self.path("calls")).unwrap_or_default();
        let lines = text
            .lines()
            .map(|line| line.split('\t').map(str::to_owned).collect::<Vec<_>>());
        lines.filter(|fields| fields[0] == verb).collect()
    }

    pub fn status(&self) -> MemberStatus {
        // Retry, because connections drop when the runtime is killed, as at lease expiry.
        let mut answers = (0..50).filter_map(|_| {
            let answer = self.operator.get("/v1/status");
            answer
                .inspect_err(|_| std::thread::sleep(Duration::from_millis(100)))
                .ok()
        });
        let answer = answers.next().unwrap();
        assert_eq!(answer.status, 200, "{}", answer.body);
        serde_json::from_str(&answer.body).unwrap()
    }

    pub fn put_view(&self, view: &ClusterView) -> Response {
        let body = serde_json::to_vec(&self.ca.sign(view)).unwrap();
        self.operator.request("PUT", "/v1/view", "", &body).unwrap()
    }

    pub fn send_view(&self, view: &ClusterView) {
        let answer = self.put_view(view);
        assert_eq!(answer.status, 200, "{}", answer.body);
    }

    pub fn post(&self, request: &OperationRequest) -> Response {
        self.operator
            .request(
                "POST",
                "/v1/operations",
                "",
                &serde_json::to_vec(request).unwrap(),
            )
            .unwrap()
    }

    /// Requests an operation and waits for it to finish.
    pub fn operate(&self, request: &OperationRequest) -> Value {
        let answer = self.post(request);
        assert!(
            [200, 202].contains(&answer.status),
            "{} {}\n{}",
            answer.status,
            answer.body,
            self.log()
        );
        self.wait(&format!("{} ends", request.id), || {
            self.report(&request.id)["state"] != "running"
        });
        self.report(&request.id)
    }

    /// Requests an operation that finishes synchronously.
    pub fn operate_once(&self, request: &OperationRequest) -> Value {
        let answer = self.post(request);
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.json()
    }

    pub fn report(&self, id: &str) -> Value {
        self.operator
            .get(&format!("/v1/operations/{}", id.replace('/', "%2F")))
            .unwrap()
            .json()
    }

    pub fn wait_phase(&self, phase: EnginePhase) {
        self.wait(&format!("the engine is {phase:?}"), || {
            self.status().engine.phase == phase
        });
    }

    pub fn wait_blocked(&self, reason: &str) {
        self.wait(&format!("blocked {reason}"), || {
            self.status()
                .blocked
                .is_some_and(|blocked| blocked.reason == reason)
        });
    }

    pub fn wait(&self, what: &str, condition: impl Fn() -> bool) {
        let until = Instant::now() + Duration::from_mins(1);
        while !condition() {
            let status = || {
                self.operator
                    .get("/v1/status")
                    .map(|answer| answer.body)
                    .unwrap_or_default()
            };
            assert!(
                Instant::now() < until,
                "timed out waiting for: {what}\n{}\n{}",
                status(),
                self.log()
            );
            std::thread::sleep(Duration::from_millis(30));
        }
    }

    /// Starts the member and bootstraps its group.
    pub fn bootstrap(&mut self) {
        self.start();
        self.send_view(&view(1, false));
        let report = self.operate(&operation("found", OperationAction::Verb(Verb::Found)));
        assert_eq!(report["state"], "done", "{report}\n{}", self.log());
        self.send_view(&view(2, true));
        self.wait_phase(EnginePhase::Running);
    }
}

impl Drop for TestMember {
    fn drop(&mut self) {
        self.kill();
    }
}

impl TestMember {
    /// Kills every process of the member at once.
    pub fn kill(&mut self) {
        if let Some(mut supervisor) = self.supervisor.take() {
            let tree = backlot_agent::process::descendants(
                Pid::from_raw(i32::try_from(supervisor.id()).unwrap()),
                &[],
            );
            let _ = supervisor.kill();
            let _ = supervisor.wait();
            for pid in tree {
                let _ = kill(pid, Signal::SIGKILL);
            }
        }
    }
}

/// The agent under test: this build, or the one that `BACKLOT_AGENT` names.
pub fn agent_binary() -> String {
    std::env::var("BACKLOT_AGENT").unwrap_or(env!("CARGO_BIN_EXE_backlot-agent").to_owned())
}

/// Reserves a free TCP port for one test. The port is below the ephemeral range, so that the kernel
/// does not assign it to a client connection.
///
/// Tests run in separate processes, so the UDP port of the same number serves as the reservation.
pub fn free_port() -> u16 {
    let first = 20_000 + u16::try_from(std::process::id() % 10_000).unwrap();
    let reserve = |port| {
        let reservation = UdpSocket::bind(("127.0.0.1", port)).ok()?;
        TcpListener::bind(("0.0.0.0", port)).ok()?;
        std::mem::forget(reservation);
        Some(port)
    };
    (first..32_000).find_map(reserve).unwrap()
}

fn children(parent: Pid) -> Vec<(Pid, String)> {
    backlot_agent::process::descendants(parent, &[])
        .into_iter()
        .map(|pid| {
            (
                pid,
                std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default(),
            )
        })
        .collect()
}

pub fn member(ordinal: u32, state: MemberState) -> Member {
    Member {
        advertised: None,
        id: format!("orders-{ordinal}"),
        numeric_id: ordinal + 1,
        name: format!("orders-{ordinal}.orders.default.svc"),
        address: String::new(),
        component: "data".to_owned(),
        shard: 0,
        ordinal,
        zone: String::new(),
        state,
        vote: true,
        incarnation: String::new(),
        engine_id: None,
    }
}

/// Returns an operator configuration with a single member, which bootstraps the database.
pub fn view(generation: u64, founded: bool) -> ClusterView {
    let state = if founded {
        MemberState::Joined
    } else {
        MemberState::New
    };
    ClusterView {
        standard: "0.1".to_owned(),
        generation,
        operator_epoch: 5,
        digest: String::new(),
        cluster_uid: UID.to_owned(),
        cluster_name: "orders".to_owned(),
        namespace: None,
        hang_timeout_seconds: None,
        auto_grow_percent: None,
        log_archive: false,
        restoring: false,
        tls: None,
        accounts: vec![],
        sealed: None,
        recovery_key: None,
        link: None,
        import: None,
        rotation: None,
        monitor: None,
        engine_name: "orders-1".to_owned(),
        groups: vec![GroupView {
            converted: false,
            component: "data".to_owned(),
            shard: 0,
            bootstrap_member: Some(MEMBER.to_owned()),
            founded,
            leader: None,
            lease_milliseconds: None,
            epoch: 1,
            plan: Plan {
                current: 1,
                target: 1,
                joining: vec![],
                leaving: vec![],
            },
        }],
        members: vec![member(0, state)],
        components: std::collections::BTreeMap::from([(
            "data".to_owned(),
            ComponentView::default(),
        )]),
        durability: None,
    }
}

pub fn operation(id: &str, act: OperationAction) -> OperationRequest {
    OperationRequest {
        id: id.to_owned(),
        operator_epoch: 5,
        view_generation: 1,
        act,
        reason: CallReason::Create,
        subject: None,
        via: None,
        params: serde_json::Map::new(),
    }
}
