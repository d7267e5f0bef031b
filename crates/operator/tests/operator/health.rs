//! The health that GitOps tools read, for every kind.

use std::io::Write as _;
use std::process::{Command, Stdio};

use backlot_api::link::{DatabaseLink, LocalDatabaseLink};
use backlot_api::{
    BackupStore, Database, DatabaseAccount, DatabaseBackup, DatabaseClass, DatabaseObject,
    DatabaseOperation, DatabaseRollout,
};
use backlot_core::health::{self, Conditions as _, HealthRules, RECONCILING, STALLED, Source};
use backlot_standard::manifest::Elections;
use jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::world::{World, from};

const CURRENT: &str = "Current Healthy";
const IN_PROGRESS: &str = "InProgress Progressing";
const FAILED: &str = "Failed Degraded";

/// An object, and what kstatus and the Argo CD check must report for it.
type Case = (Value, &'static str);

/// An object after a status write. Each condition is given as `Type/Status/Reason`.
fn object<K: HealthRules + DeserializeOwned>(spec: &Value, conditions: &str) -> K {
    let condition = |text: &str| {
        let parts: Vec<_> = text.split('/').collect();
        json!({"type": parts[0], "status": parts[1], "reason": parts[2], "message": "details",
            "observedGeneration": 1, "lastTransitionTime": "2020-01-01T00:00:00Z"})
    };
    let status = json!({"conditions": conditions.split(' ').map(condition).collect::<Vec<_>>()});
    let metadata = json!({"name": "it", "generation": 1});
    let mut object = from(json!({"metadata": metadata, "spec": spec, "status": status}));
    health::update(&mut object, Timestamp::now());
    object
}

/// Returns the health test cases that apply to every kind. `failure` lists the conditions of a
/// failed object of kind `K`.
fn states<K: HealthRules + Serialize + DeserializeOwned>(spec: &Value, failure: &str) -> Vec<Case> {
    let current: K = object(spec, &format!("{}/True/Done", K::PRIMARY));
    let working: K = object(spec, &format!("{}/False/Waiting", K::PRIMARY));
    let reject =
        |it: &K| health::with_rejection(it, Source::Main, Some("denied"), Timestamp::now());
    let rejected = reject(&current).unwrap();
    assert!(reject(&rejected).is_none() && rejected.true_condition("Ready").is_none());
    let mut definitions = backlot_api::definitions().into_iter();
    let definition = json!(definitions.find(|it| it.spec.names.kind == K::kind(&())));
    let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let (mut new, mut edited) = (json!(current), json!(current));
    new["status"] = schema["properties"]["status"]["default"].clone();
    assert_eq!(new["status"]["observedGeneration"], -1);
    edited["metadata"]["generation"] = json!(2);
    vec![
        (json!(reject(&from(new.clone()))), FAILED),
        (new, IN_PROGRESS),
        (edited, IN_PROGRESS),
        (json!(working), IN_PROGRESS),
        (json!(current), CURRENT),
        (json!(rejected), FAILED),
        (json!(object::<K>(spec, failure)), FAILED),
    ]
}

fn cases() -> Vec<Case> {
    let of_database = json!({"databaseName": "db", "type": "topic", "grants": []});
    let end = json!({"site": "east", "namespace": "shop", "name": "db"});
    let decision = json!({"epoch": 1, "writer": "Source", "phase": "Proposed", "startTime": "2020-01-01T00:00:00Z"});
    let local_link = json!({"linkName": "it", "linkUid": "1", "topology": "Mirror", "side": "Target", "peer": end, "decision": decision});
    let failed = "Complete/False/Broken Failed/True/Broken";
    let kinds = [
        states::<DatabaseAccount>(&of_database, "Ready/False/InvalidAccount"),
        states::<DatabaseBackup>(&of_database, failed),
        states::<BackupStore>(
            &json!({"claimName": "a", "secretRef": {"name": "a"}, "namespaceSelector": {}}),
            "Ready/False/StoreFailed",
        ),
        states::<Database>(
            &json!({"className": "a"}),
            "Ready/False/UpdateStopped Degraded/True/UpdateStopped",
        ),
        states::<DatabaseClass>(&json!({"versions": []}), "Ready/False/ImageRefused"),
        states::<DatabaseLink>(
            &json!({"source": end, "target": end}),
            "Ready/False/NeedsReseed",
        ),
        states::<DatabaseObject>(&of_database, "Ready/False/InvalidObject"),
        states::<LocalDatabaseLink>(&local_link, "Applied/False/NotEmpty"),
        states::<DatabaseOperation>(&of_database, failed),
        states::<DatabaseRollout>(
            &json!({"selector": {"className": "a"}, "change": {}}),
            "Complete/False/Harm Halted/True/Harm",
        ),
    ];
    // A quota has no conditions: it is healthy as soon as it exists.
    let definitions = backlot_api::definitions()
        .into_iter()
        .filter(|it| it.spec.names.kind != "DatabaseQuota");
    let with_status =
        definitions.filter(|it| json!(it.spec.versions[0].subresources)["status"].is_object());
    assert_eq!(with_status.count(), kinds.len(), "a kind is not covered");
    kinds.concat()
}

#[test]
fn every_kind_reports_its_health() {
    for (object, expected) in cases() {
        let status = &object["status"];
        let has = |type_: &str| {
            status["conditions"]
                .as_array()
                .into_iter()
                .flatten()
                .any(|it| it["type"] == type_)
        };
        let health = if status["observedGeneration"] != object["metadata"]["generation"]
            || has(RECONCILING)
        {
            IN_PROGRESS
        } else if has(STALLED) {
            FAILED
        } else {
            CURRENT
        };
        assert_eq!(health, expected, "{object}");
    }
}

#[test]
#[ignore = "compiles the Go module dev/health"]
fn kstatus_and_argo_cd_agree_for_every_kind() {
    let mut cases = cases();
    let stopped: Database = object(
        &json!({"className": "a", "stopped": true}),
        "Ready/False/Stopped",
    );
    let paused: Database = object(
        &json!({"className": "a", "paused": true}),
        "Ready/True/Ready Progressing/False/Paused",
    );
    cases.push((json!(paused), "InProgress Suspended"));
    assert_health(&cases, None);
    // kstatus never accepts Ready=False, so Flux needs expressions for a stopped Database.
    assert_health(&[(json!(stopped), "InProgress Healthy")], None);
    cases.push((json!(stopped), CURRENT));
    assert_health(&cases, Some("../../deploy/flux/health-checks.yaml"));
}

fn assert_health(cases: &[Case], flux_expressions: Option<&str>) {
    let mut go = Command::new("go")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../dev/health"))
        .args(["run", ".", "../../deploy/argocd/argocd-cm.yaml"])
        .args(flux_expressions)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    for (object, _) in cases {
        writeln!(go.stdin.as_mut().unwrap(), "{object}").unwrap();
    }
    let output = String::from_utf8(go.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(output.lines().count(), cases.len());
    for ((object, expected), health) in cases.iter().zip(output.lines()) {
        assert_eq!(health, *expected, "{object}");
    }
}

#[test]
fn an_operation_that_is_reconciling_is_not_over() {
    let operation: DatabaseOperation =
        object(&json!({"databaseName": "db"}), "Complete/False/Queued");
    assert!(operation.true_condition(RECONCILING).is_some() && !operation.is_over());
}

#[tokio::test(start_paused = true)]
async fn a_database_is_reconciling_until_the_last_member_has_changed() {
    let mut world = World::with_database(Elections::Engine, json!({"members": 3})).await;
    world.replaces_pods = true;
    let before = world.connection.writes().len();
    world.edit(|it| it.spec.resources = from(json!({"limits": {"memory": "3Gi"}})));
    world.settle().await;
    let writes = world.connection.writes().split_off(before);
    let last_pod = writes
        .iter()
        .rposition(|it| it.path.ends_with("/pods"))
        .unwrap();
    for write in writes[..last_pod]
        .iter()
        .filter(|it| it.path.ends_with("/status"))
    {
        let database: Database = from(write.body.clone().unwrap());
        assert!(
            database.true_condition(RECONCILING).is_some(),
            "{:?}",
            database.status
        );
    }
    assert!(!world.database().conditions().iter().any(health::is_managed));

    world.edit(|it| it.spec.config = from(json!({"no_such_setting": "1"})));
    world.settle().await;
    assert_eq!(
        world.database().true_condition(STALLED).unwrap().reason,
        "InvalidSetting"
    );
}

#[test]
fn a_database_is_not_current_while_its_backups_do_not_work() {
    for (protected, is_reconciling) in [("False/StoreNotFound", true), ("True/BackedUp", false)] {
        let conditions = format!("Ready/True/Ready Protected/{protected}");
        let database: Database = object(&json!({"className": "a"}), &conditions);
        assert_eq!(
            database.true_condition(RECONCILING).is_some(),
            is_reconciling
        );
    }
}
