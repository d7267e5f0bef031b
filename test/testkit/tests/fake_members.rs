//! Members in memory, driven as an operator drives them.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;

use backlot_standard::manifest::Elections;
use backlot_standard::operation::{
    OperationAction, OperationReport, OperationRequest, OperationState,
};
use backlot_standard::request::{CallReason, Member, MemberState, Plan};
use backlot_standard::result::{CanDisruptOutput, Exit, MembershipOutput, Role};
use backlot_standard::status::{EnginePhase, MemberStatus};
use backlot_standard::verb::Verb;
use backlot_standard::view::{ClusterView, ComponentView, GroupView, SignedView};
use backlot_testkit::api_server::ApiServer;
use backlot_testkit::fake_agent::{AgentError, FakeImage, FakeMembers, Misbehaviour};
use backlot_testkit::simulated::Cluster;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const UID: &str = "cluster-1";

/// One database for which the test acts as the operator.
struct Fixture {
    server: ApiServer,
    cluster: Cluster<FakeMembers>,
    members: FakeMembers,
    view: ClusterView,
}

impl Fixture {
    fn new(elections: Elections) -> Self {
        let server = ApiServer::new();
        let members = FakeMembers::new(FakeImage::new(elections).unwrap());
        let cluster = Cluster::new(&server, members.clone()).unwrap();
        let view = ClusterView {
            standard: "0.1".to_owned(),
            generation: 1,
            operator_epoch: 1,
            digest: String::new(),
            cluster_uid: UID.to_owned(),
            cluster_name: "x".to_owned(),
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
            engine_name: "x-1".to_owned(),
            groups: vec![GroupView {
                converted: false,
                component: "data".to_owned(),
                shard: 0,
                bootstrap_member: Some("x-0".to_owned()),
                founded: false,
                leader: (elections == Elections::Agent).then(|| "x-0".to_owned()),
                lease_milliseconds: None,
                epoch: 1,
                plan: Plan::default(),
            }],
            members: vec![],
            components: BTreeMap::from([("data".to_owned(), ComponentView::default())]),
            durability: None,
        };
        Self {
            server,
            cluster,
            members,
            view,
        }
    }

    fn with_three_members(elections: Elections) -> Self {
        let mut fixture = Self::new(elections);
        fixture.add("x-0");
        fixture.publish();
        assert_eq!(
            fixture.run("x-0", Verb::Found, "found").state,
            OperationState::Done
        );
        fixture.view.groups[0].founded = true;
        fixture.view.members[0].state = MemberState::Joined;
        for name in ["x-1", "x-2"] {
            fixture.add(name);
            fixture.publish();
            assert_eq!(
                fixture.status(name).blocked.unwrap().reason,
                "WaitingForAdmission"
            );
            fixture.view.members.last_mut().unwrap().state = MemberState::Joining;
            fixture.publish();
            assert_eq!(
                fixture.run(name, Verb::Join, &format!("join/{name}")).state,
                OperationState::Done
            );
            fixture
                .view
                .members
                .iter_mut()
                .find(|member| member.id == name)
                .unwrap()
                .state = MemberState::Joined;
        }
        fixture.publish();
        fixture
    }

    fn add(&mut self, name: &str) {
        self.server.create(&claim(name)).unwrap();
        self.server.create(&pod(name)).unwrap();
        let ordinal = u32::try_from(self.view.members.len()).unwrap();
        self.view.members.push(Member {
            advertised: None,
            id: name.to_owned(),
            numeric_id: ordinal + 1,
            name: name.to_owned(),
            address: String::new(),
            component: "data".to_owned(),
            shard: 0,
            ordinal,
            zone: String::new(),
            state: MemberState::New,
            vote: true,
            incarnation: String::new(),
            engine_id: None,
        });
    }

    /// Sends the view to all members with the next generation.
    fn publish(&mut self) {
        self.cluster.settle().unwrap();
        self.view.generation += 1;
        let signed = signed(&self.view);
        for member in &self.view.members {
            let _unreachable = self.members.put_view("default", &member.id, &signed);
        }
        self.cluster.settle().unwrap();
    }

    fn ask(
        &self,
        member: &str,
        act: OperationAction,
        id: &str,
        subject: Option<&str>,
    ) -> Result<OperationReport, AgentError> {
        let asked = json!({"members": subject.into_iter().collect::<Vec<_>>()});
        let request = OperationRequest {
            id: id.to_owned(),
            operator_epoch: 1,
            view_generation: self.view.generation,
            act,
            reason: CallReason::Create,
            subject: subject.map(str::to_owned),
            via: None,
            params: asked.as_object().unwrap().clone(),
        };
        self.members.operate("default", member, &request)
    }

    /// Repeats the request until the operation has finished.
    fn run(&mut self, member: &str, verb: Verb, id: &str) -> OperationReport {
        for _ in 0..20 {
            let report = self
                .ask(member, OperationAction::Verb(verb), id, None)
                .unwrap();
            if report.state != OperationState::Running {
                return report;
            }
            self.cluster.step().unwrap();
        }
        panic!("{id} does not end");
    }

    fn status(&self, member: &str) -> MemberStatus {
        self.members.status("default", member).unwrap()
    }

    fn output<T: DeserializeOwned>(report: OperationReport) -> T {
        serde_json::from_value(report.result.output.unwrap()).unwrap()
    }
}

fn signed(view: &ClusterView) -> SignedView {
    SignedView {
        payload: serde_json::to_string(view).unwrap(),
        signature: String::new(),
    }
}

fn from<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).unwrap()
}

fn claim(name: &str) -> PersistentVolumeClaim {
    from(json!({
        "metadata": {"name": format!("data-{name}"), "namespace": "default"},
        "spec": {"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": "1Gi"}}},
    }))
}

fn pod(name: &str) -> Pod {
    from(json!({
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "containers": [{"name": "engine", "image": "fake:1", "env": [
                {"name": "BACKLOT_MEMBER", "value": name}, {"name": "BACKLOT_CLUSTER_UID", "value": UID}]}],
            "volumes": [{"name": "volume-data", "persistentVolumeClaim": {"claimName": format!("data-{name}")}}],
        },
    }))
}

#[test]
fn cluster_bootstraps_once_and_replicates_to_joined_members() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    assert_eq!(fixture.members.joined(UID).len(), 3);
    fixture.members.write(UID, "k", "1").unwrap();
    for member in ["x-0", "x-1", "x-2"] {
        let status = fixture.status(member);
        assert_eq!(status.engine.phase, EnginePhase::Running);
        assert!(status.health.unwrap().ready);
        assert_eq!(fixture.members.read("default", member)["k"], "1");
    }
    let roles: Vec<Role> = ["x-0", "x-1", "x-2"]
        .map(|member| fixture.status(member).role.unwrap().role)
        .to_vec();
    assert_eq!(roles, [Role::Leader, Role::Follower, Role::Follower]);
    let again = fixture.run("x-0", Verb::Found, "found");
    assert_eq!(
        again.attempts, 1,
        "an operation that is done does not run again"
    );
    let repeated = fixture.run("x-0", Verb::Found, "found-2");
    assert!(!repeated.result.changed);
    assert_eq!(fixture.members.violations(), Vec::<String>::new());
}

#[test]
fn only_the_bootstrap_member_bootstraps_and_only_on_request() {
    let mut fixture = Fixture::new(Elections::Engine);
    fixture.add("x-0");
    fixture.add("x-1");
    fixture.publish();
    assert_eq!(
        fixture.status("x-0").blocked.unwrap().reason,
        "WaitingForBootstrap"
    );
    let refused = fixture.run("x-1", Verb::Found, "found");
    assert_eq!(
        (refused.state, refused.exit),
        (OperationState::Failed, Some(Exit::Conflict))
    );
    assert_eq!(fixture.members.violations().len(), 1);
}

#[test]
fn stale_views_and_operations_are_rejected() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    let status = |result: Result<u64, AgentError>| match result {
        Err(AgentError::Refused { status, .. }) => status,
        other => panic!("{other:?}"),
    };
    let mut old = fixture.view.clone();
    old.generation -= 1;
    assert_eq!(
        status(fixture.members.put_view("default", "x-0", &signed(&old))),
        409
    );
    old.generation += 5;
    old.cluster_uid = "other".to_owned();
    assert_eq!(
        status(fixture.members.put_view("default", "x-0", &signed(&old))),
        403
    );
    fixture.view.operator_epoch = 2;
    fixture.publish();
    let refused = fixture
        .ask("x-0", OperationAction::Verb(Verb::Join), "late", None)
        .unwrap_err();
    assert!(matches!(refused, AgentError::Refused { status: 409, .. }));
}

#[test]
fn restarted_member_keeps_its_data_and_replaced_volume_is_detected() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    fixture
        .server
        .delete::<Pod>("default", "x-2", None)
        .unwrap();
    fixture.cluster.settle().unwrap();
    fixture.members.write(UID, "k", "1").unwrap();
    fixture.server.create(&pod("x-2")).unwrap();
    fixture.cluster.settle().unwrap();
    assert_eq!(
        fixture.members.read("default", "x-2")["k"],
        "1",
        "it caught up"
    );
    let incarnation = fixture.status("x-2").incarnation.unwrap();
    fixture.view.members[2].incarnation = incarnation;
    fixture.publish();
    assert_eq!(fixture.status("x-2").blocked, None);

    fixture
        .server
        .delete::<PersistentVolumeClaim>("default", "data-x-2", None)
        .unwrap();
    fixture
        .server
        .delete::<Pod>("default", "x-2", None)
        .unwrap();
    fixture.cluster.settle().unwrap();
    assert_eq!(
        fixture.members.violations().len(),
        1,
        "the data of a joined member was deleted"
    );
    fixture.server.create(&claim("x-2")).unwrap();
    fixture.server.create(&pod("x-2")).unwrap();
    fixture.publish();
    assert_eq!(
        fixture.status("x-2").blocked.unwrap().reason,
        "VolumeReplaced"
    );
}

#[test]
fn leaving_forgetting_and_disrupting_follow_the_quorum() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    let allowed = |fixture: &Fixture, id: &str| -> Vec<String> {
        let report = fixture
            .ask(
                "x-0",
                OperationAction::Verb(Verb::CanDisrupt),
                id,
                Some("x-1"),
            )
            .unwrap();
        Fixture::output::<CanDisruptOutput>(report).allowed
    };
    assert_eq!(allowed(&fixture, "ask-1"), ["x-1"]);
    fixture
        .server
        .delete::<Pod>("default", "x-2", None)
        .unwrap();
    fixture.cluster.settle().unwrap();
    assert!(allowed(&fixture, "ask-2").is_empty());
    let forgotten = fixture
        .ask(
            "x-0",
            OperationAction::Verb(Verb::Forget),
            "forget",
            Some("x-2"),
        )
        .unwrap();
    assert_eq!(forgotten.state, OperationState::Done);
    let left = fixture.run("x-1", Verb::Leave, "leave");
    assert_eq!(left.state, OperationState::Done);
    let report = fixture
        .ask("x-0", OperationAction::Verb(Verb::Membership), "list", None)
        .unwrap();
    let members = Fixture::output::<MembershipOutput>(report).members;
    assert_eq!(
        members
            .iter()
            .map(|member| member.id.clone().unwrap())
            .collect::<Vec<_>>(),
        ["x-0"]
    );
    assert_eq!(fixture.members.violations(), Vec::<String>::new());
}

#[test]
fn settings_apply_live_or_wait_for_a_restart() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    let config = &mut fixture.view.components.get_mut("data").unwrap().config;
    config.insert("greeting".to_owned(), "hi".to_owned());
    config.insert("cacheSize".to_owned(), "2Mi".to_owned());
    fixture.publish();
    assert_eq!(fixture.status("x-1").config.pending_restart, ["cacheSize"]);
    let report = fixture
        .ask("x-1", OperationAction::Restart, "restart", None)
        .unwrap();
    assert_eq!(report.state, OperationState::Running);
    fixture.cluster.settle().unwrap();
    let report = fixture
        .members
        .operation("default", "x-1", "restart")
        .unwrap()
        .unwrap();
    assert_eq!(report.state, OperationState::Done);
    assert!(fixture.status("x-1").config.pending_restart.is_empty());
    assert_eq!(
        (
            fixture.members.count("x-1", "restart"),
            fixture.members.count("x-1", "start")
        ),
        (1, 2)
    );
}

#[test]
fn agents_promote_the_assigned_leader_again_after_a_restart() {
    let mut fixture = Fixture::with_three_members(Elections::Agent);
    assert!(fixture.status("x-0").role.unwrap().writable);
    fixture
        .ask("x-0", OperationAction::Restart, "restart", None)
        .unwrap();
    assert!(
        fixture.members.write(UID, "k", "1").is_err(),
        "a restarted engine takes no writes"
    );
    fixture.cluster.settle().unwrap();
    assert!(fixture.status("x-0").role.unwrap().writable);
    fixture.members.write(UID, "k", "1").unwrap();
    assert_eq!(fixture.members.violations(), Vec::<String>::new());
}

#[test]
fn injected_verb_faults_produce_realistic_reports() {
    let mut fixture = Fixture::with_three_members(Elections::Engine);
    let join = |fixture: &Fixture, id: &str| {
        fixture.ask("x-1", OperationAction::Verb(Verb::Join), id, None)
    };
    fixture
        .members
        .misbehave("x-1", Verb::Join, Misbehaviour::Refuse, 1);
    let refused = join(&fixture, "a").unwrap();
    assert_eq!(
        (refused.state, refused.exit),
        (OperationState::Failed, Some(Exit::Unsafe))
    );
    assert_eq!(refused.result.blockers.len(), 1);
    assert_eq!(
        join(&fixture, "a").unwrap().state,
        OperationState::Done,
        "repeating the request retries it"
    );

    fixture
        .members
        .misbehave("x-1", Verb::Join, Misbehaviour::LoseReply, 1);
    assert_eq!(join(&fixture, "b").unwrap_err(), AgentError::Lost);
    assert_eq!(join(&fixture, "b").unwrap().state, OperationState::Done);

    fixture
        .members
        .misbehave("x-1", Verb::Join, Misbehaviour::Garbage, 9);
    join(&fixture, "c").unwrap();
    fixture.cluster.settle().unwrap();
    let report = fixture
        .members
        .operation("default", "x-1", "c")
        .unwrap()
        .unwrap();
    assert_eq!((report.state, report.attempts), (OperationState::Failed, 5));
    fixture.members.clear_faults();

    fixture
        .members
        .misbehave("x-1", Verb::Join, Misbehaviour::Hang, 1);
    join(&fixture, "d").unwrap();
    fixture.cluster.settle().unwrap();
    assert_eq!(join(&fixture, "d").unwrap().state, OperationState::Running);

    fixture
        .members
        .misbehave("x-1", Verb::Join, Misbehaviour::Crash, 1);
    join(&fixture, "e").unwrap();
    assert_eq!(fixture.status("x-1").engine.phase, EnginePhase::Crashed);
    assert_eq!(fixture.status("x-1").health, None);
    fixture.cluster.settle().unwrap();
    assert_eq!(fixture.status("x-1").engine.phase, EnginePhase::Running);

    fixture.members.cut_off("default", "x-1");
    assert_eq!(join(&fixture, "f").unwrap_err(), AgentError::Unreachable);
}
