//! What the chart permits: the operator's own account writes only what the operator makes, and
//! people use databases with the roles that Kubernetes has for them.

use anyhow::{Context as _, Result, ensure};
use backlot_e2e::cluster::{profiles, scene};
use backlot_e2e::database::Database;
use backlot_e2e::kubectl::Kubectl;
use serde_json::{Value, json};

/// The account that the operator's pods run under.
const OPERATOR: &str = "system:serviceaccount:backlot-system:backlot-operator";
/// What a thief of its token can try, with nothing changed.
const AS_OPERATOR: &[&str] = &["--as", OPERATOR, "--dry-run=server"];
/// Whoever may create any pod or Secret here owns the cluster.
const PRECIOUS: &str = "kube-system";

#[test]
fn a_stolen_token_of_the_operator_makes_no_pod_that_takes_the_node_or_another_account() -> Result<()>
{
    let Some(scene) = scene("stolen-token")? else {
        return Ok(());
    };
    let profile = profiles()?.into_iter().next().context("no types")?;
    let database = Database::new(&scene.kubectl, "db", &profile);
    database.create()?;
    database.wait_ready(profile.members)?;
    let member = database.members()?.pop().context("no members")?;
    let made = scene.kubectl.get("pod", &member)?.context("no pod")?;
    let pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "db-0", "labels": made["metadata"]["labels"]},
        "spec": made["spec"],
    });
    // The pod as the operator makes it is the measure: only the one change is refused.
    create(&pod)?;
    let token = json!({"sources": [{"serviceAccountToken": {"path": "token"}}]});
    let privileged = json!({"privileged": true, "allowPrivilegeEscalation": true});
    let capable = json!({"allowPrivilegeEscalation": false, "capabilities": {"add": ["NET_RAW"]}});
    for (place, value, said) in [
        ("/metadata/labels", json!({}), "managed-by=backlot"),
        ("/spec/hostNetwork", json!(true), "share no namespace"),
        ("/spec/hostPID", json!(true), "share no namespace"),
        ("/spec/hostIPC", json!(true), "share no namespace"),
        (
            "/spec/volumes/-",
            json!({"name": "node", "hostPath": {"path": "/"}}),
            "no volumes but",
        ),
        (
            "/spec/volumes/-",
            json!({"name": "token", "projected": token}),
            "no volumes but",
        ),
        // Kubernetes adds the token's volume before the policy sees the pod.
        (
            "/spec/automountServiceAccountToken",
            json!(true),
            "no volumes but",
        ),
        // An account of Kubernetes' own that may give itself every right.
        (
            "/spec/serviceAccountName",
            json!("clusterrole-aggregation-controller"),
            "no service account",
        ),
        (
            "/spec/containers/0/securityContext",
            privileged.clone(),
            "no privileges",
        ),
        (
            "/spec/containers/0/securityContext",
            capable,
            "no privileges",
        ),
        (
            "/spec/initContainers/0/securityContext",
            privileged,
            "no privileges",
        ),
    ] {
        refused(create(&changed(&pod, place, &value)?), said).with_context(|| place.to_owned())?;
    }
    movers_get_no_token_for_kubernetes(&pod)?;
    scene.clean_up()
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
        refused(create(other), "no volumes but")?;
    }
    Ok(())
}

#[test]
fn a_stolen_token_of_the_operator_changes_nothing_that_backlot_did_not_make() -> Result<()> {
    let Some(scene) = scene("stolen-token")? else {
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

    let kubectl = &scene.kubectl;
    let database = Database::new(kubectl, "theirs", &profiles()?.swap_remove(0));
    kubectl.apply(&database.manifest(1).to_string())?;
    for tried in ["delete db theirs", "label db theirs backlot.dev/verifies=x"] {
        let tried: Vec<_> = tried.split(' ').chain(["--as", OPERATOR]).collect();
        refused(kubectl.run(&tried), "in which backups are tried")?;
    }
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
    scene.clean_up()
}

#[test]
fn a_stolen_token_of_the_operator_lets_go_of_nobodys_volume() -> Result<()> {
    let Some(scene) = scene("stolen-volume")? else {
        return Ok(());
    };
    let kubectl = &scene.kubectl;
    // Kept on purpose. Volumes are in no namespace: it has the name of this one.
    let name = kubectl.namespace.as_str();
    kubectl.apply(&volume(name).to_string())?;
    let keep = json!({"persistentVolumeReclaimPolicy": "Retain"});
    let ours = json!({"annotations": {"backlot.dev/retained": "true"}});
    for (patch, said) in [
        (
            json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}),
            "lets go only",
        ),
        (
            json!({"metadata": ours, "spec": keep}),
            "calls only volumes its own",
        ),
        (
            json!({"spec": {"mountOptions": ["suid"]}}),
            "only the reclaim policy",
        ),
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
        refused(outcome, said).with_context(|| patch.clone())?;
    }
    kubectl.run(&["delete", "persistentvolume", name])?;
    scene.clean_up()
}

/// A volume that outlives its claim.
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
fn who_may_edit_a_namespace_may_edit_its_databases_and_who_may_view_it_sees_them() -> Result<()> {
    let Some(scene) = scene("people")? else {
        return Ok(());
    };
    let kubectl = &scene.kubectl;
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
    scene.clean_up()
}

/// Has the API server judge an object that the operator's account would create; none is made.
fn create(object: &Value) -> Result<String> {
    let arguments = ["create", "--dry-run=server", "--as", OPERATOR, "-f", "-"];
    Kubectl::new(PRECIOUS).run_with(&arguments, &object.to_string())
}

/// The object with `value` at `place`, a JSON pointer; `-` after the last element of a list.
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

/// Fails unless the policy of the chart refused it, with these words.
fn refused(outcome: Result<String>, said: &str) -> Result<()> {
    let error = outcome.err().context("it was permitted")?.to_string();
    let is_by_policy = error.contains("ValidatingAdmissionPolicy") && error.contains(said);
    ensure!(is_by_policy, "refused for another reason: {error}");
    Ok(())
}
