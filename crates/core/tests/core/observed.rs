//! The compact format of `observed.yaml` in golden tests.

use std::collections::BTreeMap;

use backlot_api::database::{BootstrapMember, DatabaseStatus, GroupStatus, MemberRecord};
use backlot_api::{Database, labels};
use backlot_core::lifecycle::validate;
use backlot_core::model::snapshot::{Answers, ImageFacts, Objects, Observed, Snapshot};
use backlot_core::planning::build;
use backlot_standard::operation::OperationReport;
use backlot_standard::request::MemberState;
use backlot_standard::result::{
    CanDisruptOutput, ClusterHealth, DataState, EngineMember, HealthOutput, MembershipOutput,
    ProcessHealth, Role, RoleOutput,
};
use backlot_standard::status::{AgentBuild, ConfigStatus, EnginePhase, EngineStatus, MemberStatus};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::world::{NAME, Shape, from, operator};

/// The observed state of a golden test case.
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent facts, not states"
)]
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ObservedState {
    shape: Shape,
    /// Whether the Secret, Services, disruption budget and binding exist.
    #[serde(default)]
    objects: bool,
    /// Whether the Database has a status. If not, this is the first reconcile.
    #[serde(default)]
    status: bool,
    /// Whether the golden file's plan includes the Kubernetes objects that are created.
    #[serde(default)]
    pub objects_in_plan: bool,
    /// UID of the cluster that the objects belong to.
    #[serde(default = "own_uid")]
    cluster_uid: String,
    /// Ordinal of the member that the status names to bootstrap the cluster.
    bootstrap_member: Option<u32>,
    #[serde(default)]
    bootstrapped: bool,
    /// Ordinal of the member that the status names as leader.
    leader: Option<u32>,
    #[serde(default)]
    members: Vec<Member>,
    #[serde(default)]
    memberships: BTreeMap<String, Vec<String>>,
    #[serde(default)]
    can_disrupt: BTreeMap<String, bool>,
}

fn own_uid() -> String {
    "uid-database".to_owned()
}

/// A member, its volume, pod and agent.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Member {
    ordinal: u32,
    /// The recorded state, or `None` if the status does not list the member.
    state: Option<MemberState>,
    /// State of the member's volume claim: `bound`, `left` (retained after the member's removal) or
    /// `absent`.
    #[serde(default = "bound")]
    claim: String,
    /// State of the member's pod: `running`, `terminating`, `failed` or `absent`.
    #[serde(default = "running")]
    pod: String,
    /// Whether the member's agent is unreachable.
    #[serde(default)]
    silent: bool,
    #[serde(default = "waiting")]
    engine: EnginePhase,
    data: Option<DataState>,
    role: Option<Role>,
    #[serde(default)]
    pending_restart: Vec<String>,
    #[serde(default)]
    operations: Vec<OperationReport>,
    /// Whether the member reports a different volume than the Database's status lists for it.
    #[serde(default)]
    replaced: bool,
}

fn bound() -> String {
    "bound".to_owned()
}

fn running() -> String {
    "running".to_owned()
}

fn waiting() -> EnginePhase {
    EnginePhase::Waiting
}

impl Member {
    fn name(&self) -> String {
        name(self.ordinal)
    }

    fn record(&self) -> Option<MemberRecord> {
        let state = self.state?;
        let has_joined = !matches!(state, MemberState::New | MemberState::Joining);
        Some(MemberRecord {
            name: self.name(),
            ordinal: self.ordinal,
            state,
            revision: 1,
            incarnation: has_joined.then(|| incarnation(self.ordinal)),
            zone: None,
            engine_id: has_joined.then(|| format!("e-{}", self.ordinal)),
        })
    }

    fn report(&self, cluster_uid: &str) -> MemberStatus {
        let is_up = self.engine == EnginePhase::Running;
        let role = self.role.filter(|_| is_up);
        MemberStatus {
            standard: backlot_standard::STANDARD.into(),
            revision: 1,
            boot_id: format!("boot-{}", self.ordinal),
            agent: AgentBuild {
                version: "0".into(),
                sha256: "0".into(),
            },
            member: self.name(),
            cluster_uid: cluster_uid.into(),
            incarnation: Some(if self.replaced {
                "another".into()
            } else {
                incarnation(self.ordinal)
            }),
            address: format!("10.0.0.{}", self.ordinal),
            view_generation: Some(1),
            view_digest: None,
            seen_epoch: 0,
            engine: EngineStatus {
                phase: self.engine,
                starts: u32::from(is_up),
                started_at: None,
                last_exit: None,
            },
            data: self.data,
            role: role.map(|role| RoleOutput {
                role,
                writable: role == Role::Leader,
                term: Some(1),
                position: None,
            }),
            election: None,
            health: is_up.then(|| HealthOutput {
                process: ProcessHealth::Up,
                ready: role.is_some(),
                cluster: ClusterHealth::Ok,
                reasons: vec![],
                message: String::new(),
                stuck_seconds: None,
                data_version: None,
                minimum_memory_bytes: None,
                pending_restart: vec![],
            }),
            config: ConfigStatus {
                applied_generation: Some(1),
                pending_restart: self.pending_restart.clone(),
                ..ConfigStatus::default()
            },
            restored: false,
            log: None,
            archive: None,
            transfer: None,
            loading: None,
            link: None,
            import: None,
            nearly_full: BTreeMap::new(),
            warnings: vec![],
            full_at_bytes: BTreeMap::new(),
            blocked: None,
            operations: self.operations.clone(),
        }
    }
}

fn name(ordinal: u32) -> String {
    format!("{NAME}-{ordinal}")
}

fn incarnation(ordinal: u32) -> String {
    format!("inc-{ordinal}")
}

impl ObservedState {
    /// Builds the `Snapshot` of `database` that this test case describes.
    pub fn snapshot(&self, mut database: Database) -> Snapshot {
        database.metadata.uid = Some(own_uid());
        database.metadata.resource_version = Some("1".into());
        database.metadata.generation = Some(1);
        database.status = self.status.then(|| self.status(&database));
        let image = ImageFacts::Usable(Box::new(self.shape.image()));
        let agents = self
            .members
            .iter()
            .filter(|member| member.pod == "running")
            .map(|member| {
                let report = if member.silent {
                    Observed::Unknown("timeout".into())
                } else {
                    Observed::Known(member.report(&self.cluster_uid))
                };
                (member.name(), report)
            });
        let agents = agents.collect();
        let image_of_members = self.shape.image();
        let images = [(image_of_members.pinned.clone(), image_of_members)].into();
        let (objects, answers) = (Objects::default(), self.answers());
        let mut snapshot = Snapshot {
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
            database,
            class: None,
            image,
            images,
            objects,
            agents,
            answers,
            operator: operator(1),
        };
        self.add_objects(&mut snapshot);
        snapshot
    }

    fn status(&self, database: &Database) -> DatabaseStatus {
        let bootstrap_member = self.bootstrap_member.map(|ordinal| BootstrapMember {
            member: name(ordinal),
            incarnation: incarnation(ordinal),
            zone: None,
        });
        let group = GroupStatus {
            component: "data".into(),
            bootstrap_member,
            bootstrapped: self.bootstrapped,
            leader: self.leader.map(name),
            epoch: u64::from(self.leader.is_some()),
            members: self.members.iter().filter_map(Member::record).collect(),
            ..GroupStatus::default()
        };
        DatabaseStatus {
            observed_generation: database.metadata.generation,
            cluster_uid: Some(self.cluster_uid.clone()),
            class_version: Some("1".into()),
            groups: vec![group],
            ..DatabaseStatus::default()
        }
    }

    fn answers(&self) -> Answers {
        let member = |name: &String| EngineMember {
            id: Some(name.clone()),
            engine_id: format!("e-{}", name.trim_start_matches("orders-")),
            vote: true,
            up: Some(true),
        };
        let list = |names: &Vec<String>| {
            Observed::Known(MembershipOutput {
                version: String::new(),
                members: names.iter().map(member).collect(),
            })
        };
        let allowed = |name: &String, is_allowed: bool| {
            let allowed = if is_allowed {
                vec![name.clone()]
            } else {
                vec![]
            };
            Observed::Known(CanDisruptOutput { allowed })
        };
        Answers {
            memberships: self
                .memberships
                .iter()
                .map(|(name, names)| (name.clone(), list(names)))
                .collect(),
            disruptions: self
                .can_disrupt
                .iter()
                .map(|(name, may)| (name.clone(), allowed(name, *may)))
                .collect(),
            claims: self
                .members
                .iter()
                .filter(|member| member.claim == "absent")
                .map(|member| (member.name(), Observed::Absent))
                .collect(),
            zones: [("node-1".to_owned(), Observed::Known(String::new()))].into(),
            ..Answers::default()
        }
    }

    /// Adds the Database's objects with the names and labels that the operator would give them.
    fn add_objects(&self, snapshot: &mut Snapshot) {
        let meta = |name: &str, more: &Value| {
            let mut meta = json!({
                "name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "1",
                "labels": {
                    labels::CLUSTER_UID: self.cluster_uid, labels::DATABASE: NAME, labels::CLASS: "acme",
                    labels::COMPONENT: "data", labels::SHARD: "0",
                },
            });
            for (key, value) in more.as_object().unwrap() {
                match value.as_object() {
                    Some(entries) => entries
                        .iter()
                        .for_each(|(entry, value)| meta[key][entry] = value.clone()),
                    None => meta[key] = value.clone(),
                }
            }
            meta
        };
        for member in &self.members {
            let (name, ordinal) = (member.name(), member.ordinal);
            if member.claim != "absent" {
                self.add_claims(snapshot, member, &meta);
            }
            if member.pod != "absent" {
                let is_ending = member.pod == "terminating";
                let mut more = if is_ending {
                    json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})
                } else {
                    json!({})
                };
                more["ownerReferences"] = json!([{"kind": "Database", "name": NAME}]);
                more["labels"] = json!({"istio.io/dataplane-mode": "none"});
                let inherited = json!({"labels": more["labels"]}).to_string();
                more["annotations"] = json!({labels::INHERITED: inherited});
                let phase = if member.pod == "failed" {
                    "Failed"
                } else {
                    "Running"
                };
                snapshot.objects.pods.push(from(json!({
                    "metadata": meta(&name, &more),
                    "spec": {"nodeName": "node-1"},
                    "status": {"phase": phase, "podIP": format!("10.0.0.{ordinal}")},
                })));
            }
        }
        if self.objects {
            self.add_common_objects(snapshot, &meta);
        }
    }

    fn add_claims(
        &self,
        snapshot: &mut Snapshot,
        member: &Member,
        meta: &dyn Fn(&str, &Value) -> Value,
    ) {
        for (index, volume) in self.shape.image().manifest.volumes.iter().enumerate() {
            let claim = backlot_core::model::names::claim(&member.name(), &volume.name, index == 0);
            let ordinal = member.ordinal.to_string();
            let mut more =
                json!({"labels": {labels::ORDINAL: ordinal, labels::VOLUME: volume.name}});
            if member.claim == "left" {
                more["annotations"] = json!({labels::LEFT: "true"});
            }
            let name = format!("pv-{claim}");
            snapshot.objects.claims.push(from(json!({
                "metadata": meta(&claim, &more),
                "spec": {"volumeName": name, "resources": {"requests": {"storage": "1Gi"}}},
            })));
            let volume = json!({
                "metadata": {"name": name, "uid": format!("uid-{name}"), "resourceVersion": "1",
                    "labels": {labels::CLUSTER_UID: self.cluster_uid, labels::DATABASE: NAME}},
                "spec": {
                    "persistentVolumeReclaimPolicy": "Retain",
                    "claimRef": {"uid": format!("uid-{claim}")},
                },
            });
            snapshot.objects.volumes.insert(name, from(volume));
        }
    }

    fn add_common_objects(&self, snapshot: &mut Snapshot, meta: &dyn Fn(&str, &Value) -> Value) {
        let mut more = json!({});
        if self.bootstrapped || self.bootstrap_member.is_some() {
            let bootstrap_member = self.bootstrap_member.map(
                |ordinal| json!({"member": name(ordinal), "incarnation": incarnation(ordinal)}),
            );
            let mut group = json!({"component": "data", "shard": 0, "bootstrapped": self.bootstrapped, "epoch": 0});
            let joined = self
                .members
                .iter()
                .filter(|member| member.state == Some(MemberState::Joined));
            group["members"] = json!(joined.filter_map(Member::record).collect::<Vec<_>>());
            if let Some(bootstrap_member) = bootstrap_member {
                group["bootstrapMember"] = bootstrap_member;
            }
            if let Some(leader) = self.leader {
                (group["leader"], group["epoch"]) = (json!(name(leader)), json!(1));
            }
            let record = json!({"groups": [group], "immutable": {"data": {}}, "classVersion": "1"});
            more["annotations"] = json!({labels::BOOTSTRAPPED: record.to_string()});
        }
        let mut data = serde_json::Map::from_iter([("secret.app".to_owned(), json!("c2VjcmV0"))]);
        for ordinal in 0..9 {
            data.insert(format!("{}.crt", name(ordinal)), json!(""));
        }
        snapshot.objects.secret = Some(from(
            json!({"metadata": meta("orders-cluster", &more), "data": data}),
        ));
        let Ok(desired) = validate::check(snapshot) else {
            return;
        };
        let of = |object: &build::Object| {
            let mut body = object.body.clone();
            body["metadata"]["uid"] =
                json!(format!("uid-{:?}-{}", object.kind, object.name).to_lowercase());
            body
        };
        snapshot.objects.services = build::services(&desired, true, false)
            .iter()
            .map(|object| from(of(object)))
            .collect();
        let members: Vec<_> = self
            .members
            .iter()
            .filter(|member| member.state.is_some())
            .map(Member::name)
            .collect();
        let least = desired.components[0].members.saturating_sub(1) as usize;
        snapshot.objects.budgets = vec![from(of(&build::budget(
            &desired,
            &desired.components[0],
            least,
        )))];
        let policy = build::network_policy(&desired, &snapshot.operator);
        snapshot.objects.policies = vec![from(of(&policy))];
        let names: Vec<_> = members.iter().map(String::as_str).collect();
        let secret = snapshot.objects.secret.as_ref().unwrap();
        let inside = build::Addresses::inside(&desired, &names, "cluster.local").unwrap();
        snapshot.objects.binding = build::binding(&desired, &inside, None, secret)
            .ok()
            .map(|object| from(of(&object)));
    }
}
