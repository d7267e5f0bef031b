//! Registers `west` under further names to test the other connection methods, and checks the hub's
//! permissions there. Also stops the operator of `west`, and the hub's leading replica.

use std::time::{Duration, Instant};

use anyhow::Result;
use backlot_dev_cluster::process::run;
use backlot_e2e::cluster::xtask;
use backlot_e2e::fleet::{HUB, SYSTEM, hub_process};
use backlot_e2e::kubectl::wait_for;
use serde_json::json;

use crate::fixture::{Fleet, assert_contains, fails_with, wait_for_output};

pub fn add_and_remove(fleet: &Fleet) -> Result<()> {
    let (hub, west, kubectl) = (&fleet.east, &fleet.west, fleet.east.kubectl(HUB));
    let token = west.token(SYSTEM, "backlot-site")?;
    // The credential plugin is Debian's `echo`. Its libraries are copied too, because the hub image
    // has none.
    let copy = "cp /bin/echo /lib/*/libc.so.6 /plugins && cp /lib/*/ld-linux* /plugins/loader";
    let plugin = json!({"image": xtask(&["image", "load", "client", "--cluster", &hub.cluster.name])?, "command": ["sh", "-c", copy]});
    let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "loader",
        "args": ["--library-path", "/plugins", "/plugins/echo", json!({"status": {"token": token}}).to_string()]});
    kubectl.apply(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "clusterprofiles.multicluster.x-k8s.io"},
        "spec": {"group": "multicluster.x-k8s.io", "scope": "Namespaced", "names": {"kind": "ClusterProfile", "plural": "clusterprofiles"},
            "versions": [{"name": "v1alpha1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}]},
    }).to_string())?;
    hub.helm(&json!({"hub": {"plugins": [plugin], "clusterProfiles": {"namespace": HUB, "providers": [{"name": "echo", "execConfig": exec}]}}}))?;
    hub.wait_for_site("west", "Connected")?;
    let process = || fleet.kubectl("get pods -o jsonpath={..containerStatuses[*].containerID}");
    let before = process()?;
    for (user, state) in [
        (json!({"token": token}), "Connected"),
        (json!({"token": "revoked"}), "Unauthorized"),
        (json!({"exec": exec}), "Connected"),
    ] {
        hub.add_site(
            "by-secret",
            &json!({"kubeconfig": west.kubeconfig(user)?.to_string()}),
        )?;
        hub.wait_for_site("by-secret", state)?;
        assert_contains(&hub.backlot("fleet --site by-secret")?, "2 of 6");
    }
    let cluster = &west.kubeconfig(json!({}))?["clusters"][0]["cluster"];
    kubectl.apply(&json!({"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ClusterProfile", "metadata": {"name": "by-profile"},
        "spec": {"clusterManager": {"name": "test"}}, "status": {"accessProviders": [{"name": "echo", "cluster": cluster}]}}).to_string())?;
    wait_for_output("2 of 8", || hub.backlot("fleet --site by-profile"))?;
    kubectl.run(&["delete", "secret/by-secret", "clusterprofile/by-profile"])?;
    wait_for_output("4 of 4", || hub.backlot("fleet"))?;
    assert_eq!(process()?, before, "the hub has restarted");
    Ok(())
}

pub fn hub_can_only_edit(fleet: &Fleet) -> Result<()> {
    let (kubectl, account) = (
        fleet.west.kubectl("shop"),
        format!("--as=system:serviceaccount:{SYSTEM}:backlot-site"),
    );
    let patch = |it: serde_json::Value| {
        kubectl.run(&[
            "patch",
            "db/orders",
            "--type=merge",
            "--dry-run=server",
            &account,
            "-p",
            &it.to_string(),
        ])
    };
    patch(json!({"spec": {"members": 3}}))?;
    for harm in [
        json!({"spec": {"deletionPolicy": "Delete"}}),
        json!({"spec": {"backup": null}}),
        json!({"spec": {"exposure": {"type": "NodePort"}}}),
        json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "gone", "uid": "0"}]}}),
    ] {
        fails_with(patch(harm), "A hub may set only")?;
    }
    let annotation = json!({"metadata": {"annotations": {"another.example/prune": "true"}}});
    fails_with(patch(annotation), "only Backlot's own annotations")?;
    let create = ["create", "--dry-run=server", &account, "-f", "-"];
    let mut manifest = fleet.databases[1].manifest(1);
    fails_with(
        kubectl.run_with(&create, &manifest.to_string()),
        "forbid-adoption",
    )?;
    let annotations = json!({"backlot.dev/forbid-adoption": "true"});
    manifest["metadata"]["annotations"] = annotations.clone();
    let manifest = manifest.to_string();
    kubectl.run_with(&create, &manifest)?;
    fails_with(
        fleet.west.kubectl("default").run_with(&create, &manifest),
        "hub-may-create",
    )?;
    let create_with = |kind: &str, spec: serde_json::Value| {
        let object = json!({"apiVersion": "backlot.dev/v1beta1", "kind": kind, "metadata": {"name": "new", "annotations": annotations}, "spec": spec});
        kubectl.run_with(&create, &object.to_string())
    };
    let from = json!({"storeName": "shop", "databaseName": "orders"});
    let class = &fleet.profile.class;
    create_with("Database", json!({"className": class, "restoreFrom": from}))?;
    let backup = json!({"storeName": "shop"});
    create_with("Database", json!({"className": class, "backup": backup}))?;
    for harm in [
        json!({"storeName": "shop", "databaseName": "billing/ledger"}),
        json!({"storeName": "shop", "databaseName": "orders", "maskStatements": "x"}),
    ] {
        let spec = json!({"className": class, "restoreFrom": harm});
        fails_with(create_with("Database", spec), "A hub may not")?;
    }
    create_with(
        "DatabaseOperation",
        json!({"databaseName": "orders", "switchover": {}}),
    )?;
    for (action, harm) in [
        ("switchover", json!({"acceptDataLoss": true})),
        ("recoverQuorum", json!({"acceptDataLoss": true})),
        ("restore", json!({"from": from, "clusterUid": "0"})),
        ("rebuild", json!({"member": "orders-0"})),
    ] {
        let spec = json!({"databaseName": "orders", action: harm});
        fails_with(
            create_with("DatabaseOperation", spec),
            "A hub may request only",
        )?;
    }
    for [verb, what] in [["get", "secrets"], ["get", "pods"], ["delete", "db/orders"]] {
        fails_with(kubectl.run(&[verb, what, &account]), "Forbidden")?;
    }
    Ok(())
}

pub fn dead_operator_is_noticed(fleet: &Fleet) -> Result<()> {
    let scale = |replicas| {
        let operator = fleet.west.kubectl(SYSTEM);
        operator.run(&["scale", "deployment/backlot-operator", replicas])
    };
    scale("--replicas=0")?;
    fleet.east.wait_for_site("west", "Down")?;
    let unknown = || fleet.kubectl("get fdb -A --field-selector=status.health=Unknown");
    wait_for_output("ledger.west", unknown)?;
    assert_contains(&unknown()?, "Warning: the operator of site west is down");
    scale("--replicas=2")?;
    fleet.east.wait_for_site("west", "Running")?;
    wait_for_output("0 of 4", || fleet.east.backlot("fleet --not-ready"))
}

/// Freezes the leading replica, which then neither answers nor closes its connections.
pub fn standby_takes_over(fleet: &Fleet) -> Result<()> {
    let hub = &fleet.east;
    let old = hub.leading_hub_pod()?;
    let process = hub_process(&old)?;
    let signal = |name: &str| run("kill", [name, &process]);
    signal("-STOP")?;
    let started = Instant::now();
    let outcome = wait_for("another leader", Duration::from_mins(2), || {
        Ok((hub.leading_hub_pod()?["metadata"]["uid"] != old["metadata"]["uid"]).then_some(()))
    })
    .and_then(|()| wait_for_output("4 of 4", || hub.backlot("fleet --timeout 5s")));
    println!(
        "the standby served the whole fleet after {} s",
        started.elapsed().as_secs()
    );
    signal("-CONT")?;
    outcome?;
    // The former leader now exits. Requests can fail until it is back as a standby, and the
    // Deployment can still look complete when it has not exited yet.
    let name = old["metadata"]["name"].as_str().unwrap_or_default();
    let container = |pod: &serde_json::Value| pod["status"]["containerStatuses"][0].clone();
    wait_for(
        "the former leader's restart",
        Duration::from_mins(2),
        || {
            let now = container(&hub.kubectl(HUB).get("pod", name)?.unwrap_or_default());
            let has_restarted = now["restartCount"] != container(&old)["restartCount"];
            Ok((has_restarted && now["ready"] == true).then_some(()))
        },
    )?;
    hub.wait_for_site("west", "Connected")
}
