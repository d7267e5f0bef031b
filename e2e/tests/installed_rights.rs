//! Tests the chart's RBAC rules and admission policies. The operator can write only Backlot's
//! objects, and users get access through the built-in Kubernetes roles.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{fixture, profiles};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::Kubectl;
use serde_json::{Value, json};

/// The account that the operator's pods run under.
const OPERATOR: &str = "system:serviceaccount:backlot-system:backlot-operator";
/// kubectl arguments that simulate a stolen operator token in a dry run.
const AS_OPERATOR: &[&str] = &["--as", OPERATOR, "--dry-run=server"];
/// A namespace in which creating arbitrary pods or Secrets gives control of the cluster.
const PRIVILEGED_NAMESPACE: &str = "kube-system";

#[test]
fn operator_token_cannot_create_privileged_pods() -> Result<()> {
    let Some(fixture) = fixture("stolen-token")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let database = Database::new(&fixture.kubectl, "db", &profile);
    database.create()?;
    database.wait_ready(profile.members)?;
    let member = database.members()?.pop().context("no members")?;
    let made = fixture.kubectl.get("pod", &member)?.context("no pod")?;
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "db-0", "labels": made["metadata"]["labels"]},
        "spec": made["spec"],
    });
    // The unmodified pod is accepted, so each refusal below is caused by its one change.
    create(&pod)?;
    let token = json!({"sources": [{"serviceAccountToken": {"path": "token"}}]});
    let privileged = json!({"privileged": true, "allowPrivilegeEscalation": true});
    let capable = json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["NET_RAW"]}});
    for (place, value, expected) in [
        ("/metadata/labels", json!({}), "managed-by=backlot"),
        ("/spec/hostNetwork", json!(true), "host namespaces"),
        ("/spec/hostPID", json!(true), "host namespaces"),
        ("/spec/hostIPC", json!(true), "host namespaces"),
        (
            "/spec/containers/0/ports/0/hostPort",
            json!(10250),
            "host ports",
        ),
        (
            "/spec/securityContext/seccompProfile",
            json!({"type": "Unconfined"}),
            "confined",
        ),
        (
            "/spec/securityContext/seccompProfile",
            json!(null),
            "confined",
        ),
        ("/spec/securityContext/runAsNonRoot", json!(null), "as root"),
        (
            "/spec/containers/0/securityContext/runAsNonRoot",
            json!(false),
            "as root",
        ),
        (
            "/spec/containers/0/securityContext/seLinuxOptions",
            json!({"type": "spc_t"}),
            "confined",
        ),
        (
            "/spec/volumes/-",
            json!({"name": "node", "hostPath": {"path": "/"}}),
            "only PVC, Secret",
        ),
        (
            "/spec/volumes/-",
            json!({"name": "token", "projected": token}),
            "only PVC, Secret",
        ),
        // Kubernetes adds the token's volume before the policy sees the pod.
        (
            "/spec/automountServiceAccountToken",
            json!(true),
            "only PVC, Secret",
        ),
        // A built-in ServiceAccount that can grant itself any permission.
        (
            "/spec/serviceAccountName",
            json!("clusterrole-aggregation-controller"),
            "configured service account",
        ),
        (
            "/spec/containers/0/securityContext",
            privileged.clone(),
            "unprivileged",
        ),
        (
            "/spec/containers/0/securityContext",
            capable,
            "unprivileged",
        ),
        (
            "/spec/initContainers/0/securityContext",
            privileged,
            "unprivileged",
        ),
    ] {
        refused(create(&changed(&pod, place, &value)?), expected)
            .with_context(|| place.to_owned())?;
    }
    movers_get_no_token_for_kubernetes(&pod)?;
    fixture.clean_up()
}

fn movers_get_no_token_for_kubernetes(pod: &Value) -> Result<()> {
    let account = json!("backlot-mover.vault");
    let manifest =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account}});
    Kubectl::new("backlot-system").apply(&manifest.to_string())?;
    let mover = changed(pod, "/spec/serviceAccountName", &account)?;
    let mover = changed(&mover, "/spec/serviceAccount", &account)?;
    let create = |audience: &str| {
        let token = json!({"serviceAccountToken": {"path": "token", "audience": audience}});
        let volume = json!({"name": "token", "projected": {"sources": [token]}});
        let mover = changed(&mover, "/spec/volumes/-", &volume)?.to_string();
        Kubectl::new("backlot-system")
            .run_with(&[AS_OPERATOR, &["create", "-f", "-"]].concat(), &mover)
    };
    for cloud in [
        "sts.amazonaws.com",
        "api://AzureADTokenExchange",
        "//iam.googleapis.com/projects/1/pool",
    ] {
        create(cloud)?;
    }
    for other in [
        "",
        "https://kubernetes.default.svc",
        "sts.amazonaws.com.example",
    ] {
        refused(create(other), "only PVC, Secret")?;
    }
    Ok(())
}

#[test]
fn operator_token_cannot_modify_unmanaged_objects() -> Result<()> {
    let Some(fixture) = fixture("stolen-token")? else {
        return Ok(());
    };
    let secret = |kind: &str, labels: &Value| {
        json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {
                "name": "made",
                "labels": labels,
                "annotations": {"kubernetes.io/service-account.name": "default"},
            },
            "type": kind,
        })
    };
    let ours = json!({"app.kubernetes.io/managed-by": "backlot"});
    create(&secret("Opaque", &ours))?;
    refused(create(&secret("Opaque", &json!({}))), "managed-by=backlot")?;
    // Kubernetes would fill this one with the token of the account that it names.
    let token = secret("kubernetes.io/service-account-token", &ours);
    refused(create(&token), "only Secrets of type")?;
    let policy = |selector: Value| {
        json!({
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "made", "labels": ours},
            "spec": {"podSelector": selector},
        })
    };
    let members = |operator: &str| {
        let requirement =
            json!({"key": "backlot.dev/cluster-uid", "operator": operator, "values": ["a"]});
        json!({"matchExpressions": [requirement]})
    };
    create(&policy(members("In")))?;
    refused(create(&policy(members("NotIn"))), "only the members")?;
    refused(create(&policy(json!({}))), "only the members")?;

    let kubectl = &fixture.kubectl;
    let database = Database::new(kubectl, "theirs", &profiles()?.swap_remove(0));
    kubectl.apply(&database.manifest(1).to_string())?;
    for tried in ["delete db theirs", "label db theirs backlot.dev/verifies=x"] {
        let tried: Vec<_> = tried.split(' ').chain(["--as", OPERATOR]).collect();
        refused(kubectl.run(&tried), "for restore verification")?;
    }
    for (patch, expected) in [
        (missing_owner(), "owners"),
        (json!({"spec": {"members": 5}}), "change the spec"),
    ] {
        let tried = [
            "patch",
            "db",
            "theirs",
            "--type=merge",
            "-p",
            &patch.to_string(),
        ];
        refused(kubectl.run(&[&tried[..], AS_OPERATOR].concat()), expected)?;
    }
    database.order("theirs", &json!({"restart": {}}))?;
    let mut operation = missing_owner();
    operation["apiVersion"] = json!("backlot.dev/v1beta1");
    operation["kind"] = json!("DatabaseOperation");
    operation["metadata"]["name"] = json!("theirs");
    // `kubectl patch` would first need the permission `get`, which the operator lacks.
    let tried = ["apply", "--server-side", "--validate=false", "-f", "-"];
    let tried = [&tried[..], AS_OPERATOR].concat();
    refused(kubectl.run_with(&tried, &operation.to_string()), "owners")?;
    kubectl.run(&["create", "secret", "generic", "theirs"])?;
    for tried in [
        ["delete", "secret", "theirs"].as_slice(),
        &[
            "label",
            "secret",
            "theirs",
            "app.kubernetes.io/managed-by=backlot",
        ],
    ] {
        let outcome = kubectl.run(&[tried, AS_OPERATOR].concat());
        refused(outcome, "managed-by=backlot").with_context(|| tried.join(" "))?;
    }
    fixture.clean_up()
}

#[test]
fn operator_token_cannot_release_unmanaged_volumes() -> Result<()> {
    let Some(fixture) = fixture("stolen-volume")? else {
        return Ok(());
    };
    let kubectl = &fixture.kubectl;
    // An intentionally retained volume. Volumes are cluster-scoped, so it is named after the
    // namespace.
    let name = kubectl.namespace.as_str();
    kubectl.apply(&volume(name).to_string())?;
    let keep = json!({"persistentVolumeReclaimPolicy": "Retain"});
    let ours = json!({"annotations": {"backlot.dev/retained": "true"}});
    for (patch, expected) in [
        (
            json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}),
            "stop retaining",
        ),
        (
            json!({"metadata": ours, "spec": keep}),
            "mark a volume as retained",
        ),
        (
            json!({"spec": {"mountOptions": ["suid"]}}),
            "only the reclaim policy",
        ),
        (missing_owner(), "owners"),
        (json!({"metadata": {"finalizers": null}}), "finalizer"),
    ] {
        let patch = patch.to_string();
        let tried = [
            "patch",
            "persistentvolume",
            name,
            "--type=merge",
            "-p",
            &patch,
        ];
        let outcome = kubectl.run(&[&tried[..], AS_OPERATOR].concat());
        refused(outcome, expected).with_context(|| patch.clone())?;
    }
    kubectl.run(&["delete", "persistentvolume", name])?;
    fixture.clean_up()
}

/// Returns a patch that makes the garbage collector delete an object.
fn missing_owner() -> Value {
    let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": "missing", "uid": "1"});
    json!({"metadata": {"ownerReferences": [owner]}})
}

/// Returns a `PersistentVolume` manifest with the reclaim policy `Retain`.
fn volume(name: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "1Mi"},
            "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": "Retain",
            "csi": {"driver": "nobody.example", "volumeHandle": name},
        },
    })
}

#[test]
fn edit_and_view_roles_cover_databases() -> Result<()> {
    let Some(fixture) = fixture("people")? else {
        return Ok(());
    };
    let kubectl = &fixture.kubectl;
    for (user, role) in [("ann", "edit"), ("bob", "view")] {
        let (role, name) = (format!("--clusterrole={role}"), format!("--user={user}"));
        kubectl.run(&["create", "rolebinding", user, &role, &name])?;
    }
    let may = |user: &str, verb: &str, what: &str| {
        let (what, part) = what.split_once('/').unwrap_or((what, ""));
        let question = [
            "auth",
            "can-i",
            verb,
            what,
            "--subresource",
            part,
            "--as",
            user,
        ];
        kubectl.run(&question).is_ok()
    };
    for user in ["ann", "bob"] {
        ensure!(may(user, "list", "databases"), "{user} sees no databases");
        ensure!(
            may(user, "list", "databaseclasses"),
            "{user} sees no classes"
        );
    }
    for verb in ["create", "patch", "delete"] {
        ensure!(
            may("ann", verb, "databases"),
            "edit does not {verb} databases"
        );
        ensure!(!may("bob", verb, "databases"), "view may {verb} databases");
    }
    for what in ["databases/status", "databaseclasses"] {
        ensure!(!may("ann", "update", what), "edit may update {what}");
    }
    fixture.clean_up()
}

#[test]
fn metadata_is_bounded() -> Result<()> {
    let Some(fixture) = fixture("metadata")? else {
        return Ok(());
    };
    let database = Database::new(&fixture.kubectl, "db", &profiles()?.swap_remove(0));
    let create = |labels: usize| {
        let mut manifest = database.manifest(1);
        let entries = (0..labels).map(|number| (format!("label-{number}"), "value"));
        manifest["metadata"]["labels"] = entries.collect();
        let arguments = ["create", "--dry-run=server", "-f", "-"];
        fixture.kubectl.run_with(&arguments, &manifest.to_string())
    };
    create(256)?;
    refused(create(257), "metadata.labels")?;
    fixture.clean_up()
}

/// Creates an object as the operator, in a server-side dry run.
fn create(object: &Value) -> Result<String> {
    let arguments = ["create", "--dry-run=server", "--as", OPERATOR, "-f", "-"];
    Kubectl::new(PRIVILEGED_NAMESPACE).run_with(&arguments, &object.to_string())
}

/// Returns a copy of `object` with `value` at the JSON pointer `place`. A final `-` appends to a
/// list.
fn changed(object: &Value, place: &str, value: &Value) -> Result<Value> {
    let mut object = object.clone();
    let (parent, key) = place.rsplit_once('/').context("not a pointer")?;
    let parent = object.pointer_mut(parent).context("no such place")?;
    match parent {
        Value::Array(list) => list.push(value.clone()),
        parent => parent[key] = value.clone(),
    }
    Ok(object)
}

/// Checks that an admission policy rejected the request with the expected message.
fn refused(outcome: Result<String>, expected: &str) -> Result<()> {
    let error = outcome
        .err()
        .context("the request was accepted")?
        .to_string();
    let is_by_policy = error.contains("ValidatingAdmissionPolicy") && error.contains(expected);
    ensure!(is_by_policy, "refused for another reason: {error}");
    Ok(())
}
